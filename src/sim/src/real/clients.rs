//! Client connections to the real client port: encodes requests and decodes responses.

use std::collections::{BTreeMap, VecDeque};
use std::io;

use base::ids::{Epoch, SessionId, Xid};
use base::injected_bug::{InjectedBug, is_enabled};
use jute::{Buffer, Trailing};
use proto::client::{
    ConnectRequest, ConnectResponse, CreateResponse, ErrorResponse, MultiHeader, ReplyHeader,
    RequestHeader, WatcherEvent,
};
use proto::{ErrorCode, OpCode};

use super::system::sockets::{self, Stream};
use super::wires::Pipe;
use super::{CLIENT_PORT, Time};
use crate::requests::{self, bytes as record};
use crate::workload::{Request, Response};

/// The xid of auth requests.
const AUTH_XID: i32 = -4;

/// A client's connection.
pub(crate) struct Connection {
    pub server: usize,
    stream: Stream,
    up: Pipe,
    received: Vec<u8>,
    responses: VecDeque<(Time, Response)>,
    last: Time,
    is_connected: bool,
    asked: VecDeque<OpCode>,
    ended: bool,
}

/// Session passwords, for reconnecting.
pub(crate) type Passwords = BTreeMap<SessionId, Vec<u8>>;

fn frame(parts: &[Vec<u8>]) -> Vec<u8> {
    let len: usize = parts.iter().map(Vec::len).sum();
    let mut bytes = (len as u32).to_be_bytes().to_vec();
    parts.iter().for_each(|part| bytes.extend(part));
    bytes
}

pub(crate) fn encode(request: &Request, passwords: &Passwords) -> Vec<u8> {
    match request {
        Request::Connect {
            session,
            timeout_ms,
            last_zxid,
            read_only,
        } => {
            let password = passwords.get(session).cloned().unwrap_or(vec![0; 16]);
            frame(&[record(&ConnectRequest {
                protocol_version: 0,
                last_zxid_seen: *last_zxid,
                time_out: *timeout_ms,
                session_id: *session,
                passwd: Buffer::from(password),
                read_only: Trailing(Some(*read_only)),
            })])
        }
        Request::Auth(credentials) => {
            let xid = AUTH_XID;
            let op = OpCode::AUTH;
            frame(&[
                record(&RequestHeader { xid, op }),
                requests::auth(credentials),
            ])
        }
        Request::Ping => frame(&[record(&RequestHeader {
            xid: Xid::PING.0,
            op: OpCode::PING,
        })]),
        Request::Do { xid, op, body } => {
            frame(&[record(&RequestHeader { xid: *xid, op: *op }), body.clone()])
        }
    }
}

impl Connection {
    pub(crate) fn open(server: usize) -> io::Result<Connection> {
        let stream = Stream::connect(sockets::address(server, CLIENT_PORT))?;
        Ok(Connection {
            server,
            stream,
            up: Pipe::default(),
            received: Vec::new(),
            responses: VecDeque::new(),
            last: 0,
            is_connected: false,
            asked: VecDeque::new(),
            ended: false,
        })
    }

    pub(crate) fn send(
        &mut self,
        now: Time,
        delay: Time,
        request: &Request,
        passwords: &Passwords,
    ) {
        if let Request::Do { op, .. } = request {
            self.asked.push_back(*op);
        }
        self.up.put(now + delay, encode(request, passwords));
    }

    /// Sends the data that is due, and reads what has arrived. `epoch` is the server's epoch.
    pub(crate) fn pass(
        &mut self,
        now: Time,
        delay: Time,
        epoch: Epoch,
        passwords: &mut Passwords,
    ) -> Result<(), String> {
        self.ended |= !self.up.empty(&self.stream, now, usize::MAX);
        self.ended = self.ended || !self.stream.read(&mut self.received, usize::MAX);
        if self.received.is_empty() {
            return Ok(());
        }

        let received = std::mem::take(&mut self.received);
        let mut rest = &received[..];
        let mut responses = Vec::new();
        while let Ok(Some((frame, after))) = jute::frame::split(rest, usize::MAX >> 1) {
            rest = after;
            responses.push(self.response(frame, epoch, passwords)?);
        }
        if is_enabled(InjectedBug::EventsLate) {
            responses.sort_by_key(|response| matches!(response, Response::Event { .. }));
        }

        self.last = self.last.max(now + delay);
        let last = self.last;
        self.responses
            .extend(responses.into_iter().map(|response| (last, response)));
        self.received = rest.to_vec();
        Ok(())
    }

    /// The next response that is due.
    pub(crate) fn next(&mut self, now: Time) -> Option<Response> {
        match self.responses.front() {
            Some((due, _)) if *due <= now => {
                self.responses.pop_front().map(|(_, response)| response)
            }
            _ => None,
        }
    }

    /// Whether the server has closed the connection and all responses were delivered.
    pub(crate) fn is_over(&self) -> bool {
        self.ended && self.responses.is_empty()
    }

    fn response(
        &mut self,
        mut frame: &[u8],
        epoch: Epoch,
        passwords: &mut Passwords,
    ) -> Result<Response, String> {
        let unreadable = |e: jute::Error| format!("a response cannot be read: {e}");

        if !self.is_connected {
            self.is_connected = true;
            let response: ConnectResponse<'_> = jute::read(&mut frame).map_err(unreadable)?;
            let session = response.session_id;
            if session != SessionId::NONE {
                passwords.insert(session, response.passwd.or_empty().to_vec());
            }
            return Ok(Response::Connected {
                session,
                timeout_ms: response.time_out,
                is_read_only: response.read_only.0 == Some(true),
            });
        }

        let header: ReplyHeader = jute::read(&mut frame).map_err(unreadable)?;
        if header.xid == Xid::PING.0 || header.xid == AUTH_XID {
            return Ok(Response::Pong);
        }
        if header.xid == Xid::NOTIFICATION.0 {
            let event: WatcherEvent<'_> = jute::read(&mut frame).map_err(unreadable)?;
            return Ok(Response::Event {
                zxid: header.zxid,
                kind: event.kind,
                path: event.path.or_empty().to_owned(),
            });
        }

        let op = self.asked.pop_front();
        let mut error = header.err;
        let mut path = None;
        if error == ErrorCode::OK {
            match op {
                Some(OpCode::CREATE) => {
                    let created: CreateResponse<'_> =
                        jute::from_slice(frame).map_err(unreadable)?;
                    path = Some(created.path.or_empty().to_owned());
                }
                Some(OpCode::MULTI) => error = first_error(frame).map_err(unreadable)?,
                _ => {}
            }
        }

        Ok(Response::Reply {
            xid: header.xid,
            zxid: header.zxid,
            error,
            path,
            body: frame.to_vec(),
            epoch,
        })
    }
}

/// The first error in a multi response. If one operation fails, all results are errors.
fn first_error(mut body: &[u8]) -> Result<ErrorCode, jute::Error> {
    loop {
        let part: MultiHeader = jute::read(&mut body)?;
        if part.done || part.op != OpCode::ERROR {
            return Ok(ErrorCode::OK);
        }
        let ErrorResponse { err } = jute::read(&mut body)?;
        if err != ErrorCode::OK {
            return Ok(err);
        }
    }
}
