//! Pairs the requests of one connection with their responses.
//!
//! Exchanges come out in the order of the requests. Java's responses to authentication overtake
//! earlier ones, but the new identity counts only for later requests.

use std::collections::VecDeque;
use std::mem;
use std::net::SocketAddr;

use base::ids::{ConnId, Xid};
use datatree::ops::{self, Route};
use proto::OpCode;
use proto::client::{ConnectResponse, ReplyHeader, RequestHeader, WatcherEvent};
use proto::four_letter::Command;

use crate::stream::{Piece, Stream};
use crate::{Content, Event, Exchange, Message, Obstacle, Port, Segment};

const TLS_HANDSHAKE: [u8; 2] = [0x16, 0x03];

#[derive(PartialEq)]
enum Phase {
    /// The client has sent nothing yet.
    Opened,
    AwaitsConnectRequest,
    AwaitsConnectResponse,
    Established,
    /// TLS, or a four-letter command.
    Ignored,
}

struct Request {
    header: RequestHeader,
    body: Vec<u8>,
    response: Option<(ReplyHeader, Vec<u8>)>,
}

pub(crate) struct Conversation {
    conn: ConnId,
    client: SocketAddr,
    server: SocketAddr,
    port: Port,
    phase: Phase,
    from_client: Stream,
    from_server: Stream,
    outstanding: VecDeque<Request>,
    events: Vec<Event>,
    has_gap: bool,
    completed: Vec<Content>,
}

impl Conversation {
    pub(crate) fn new(
        conn: ConnId,
        client: SocketAddr,
        server: SocketAddr,
        port: Port,
        is_new: bool,
    ) -> Conversation {
        Conversation {
            conn,
            client,
            server,
            port,
            phase: if is_new || port == Port::Secure {
                Phase::Opened
            } else {
                Phase::Established
            },
            from_client: Stream::default(),
            from_server: Stream::default(),
            outstanding: VecDeque::new(),
            events: Vec::new(),
            has_gap: false,
            completed: Vec::new(),
        }
    }

    pub(crate) fn push(&mut self, segment: &Segment, out: &mut Vec<Message>) {
        if self.phase == Phase::Opened && !segment.payload.is_empty() {
            self.phase = self.detect_protocol(&segment.payload);
        }
        if self.phase != Phase::Ignored {
            let is_from_client = segment.from == self.client;
            let requests = feed(&mut self.from_client, segment, is_from_client);
            let responses = feed(&mut self.from_server, segment, !is_from_client);
            self.read(requests, responses);
        }
        self.flush(out);
    }

    pub(crate) fn close(mut self, out: &mut Vec<Message>) {
        let requests = self.from_client.finish();
        let responses = self.from_server.finish();
        self.read(requests, responses);

        let unanswered = self.drop_requests(self.outstanding.len());
        self.skip(Obstacle::Unanswered, unanswered);
        self.completed.push(Content::Closed);
        self.flush(out);
    }

    fn detect_protocol(&mut self, first: &[u8]) -> Phase {
        if self.port == Port::Secure || first.starts_with(&TLS_HANDSHAKE) {
            self.completed.push(Content::Unreadable(Obstacle::Tls));
            Phase::Ignored
        } else if Command::decode(first).is_some() {
            Phase::Ignored
        } else {
            Phase::AwaitsConnectRequest
        }
    }

    fn read(&mut self, requests: Vec<Piece>, responses: Vec<Piece>) {
        for piece in requests {
            if !matches!(piece, Piece::Frame(frame) if self.read_request(&frame).is_ok()) {
                self.note_gap();
            }
        }
        for piece in responses {
            if !matches!(piece, Piece::Frame(frame) if self.read_response(&frame).is_ok()) {
                self.note_gap();
            }
        }
    }

    fn read_request(&mut self, mut frame: &[u8]) -> Result<(), jute::Error> {
        if self.phase == Phase::AwaitsConnectRequest {
            self.phase = Phase::AwaitsConnectResponse;
            return Ok(());
        }

        let header = jute::read(&mut frame)?;
        self.outstanding.push_back(Request {
            header,
            body: frame.to_vec(),
            response: None,
        });
        Ok(())
    }

    fn read_response(&mut self, mut frame: &[u8]) -> Result<(), jute::Error> {
        if mem::replace(&mut self.phase, Phase::Established) != Phase::Established {
            let response: ConnectResponse<'_> = jute::from_slice(frame)?;
            self.completed.push(Content::Handshake(response.session_id));
            return Ok(());
        }

        let header: ReplyHeader = jute::read(&mut frame)?;
        if Xid(header.xid) == Xid::NOTIFICATION {
            self.events
                .push(jute::from_slice::<WatcherEvent<'_>>(frame)?.into());
        } else {
            self.pair(header, frame);
        }
        Ok(())
    }

    /// Matches a response to the oldest unanswered request with that xid, and emits the exchanges
    /// that are now complete. If the response to a read or a write skips earlier requests, those
    /// count as lost.
    fn pair(&mut self, header: ReplyHeader, body: &[u8]) {
        let awaits =
            |request: &Request| request.header.xid == header.xid && request.response.is_none();
        let Some(at) = self.outstanding.iter().position(awaits) else {
            if Xid(header.xid) != Xid::PING {
                self.skip(Obstacle::LostPackets, 1);
            }
            return;
        };

        self.outstanding[at].response = Some((header, body.to_vec()));
        if at > 0 && is_answered_in_order(self.outstanding[at].header.op) {
            let lost = self.drop_requests(at);
            self.skip(Obstacle::LostPackets, lost);
        }

        while let Some((response, response_body)) = self
            .outstanding
            .front_mut()
            .and_then(|first| first.response.take())
            && let Some(request) = self.outstanding.pop_front()
        {
            let events = if is_answered_in_order(request.header.op) {
                mem::take(&mut self.events)
            } else {
                Vec::new()
            };
            self.completed.push(Content::Exchange(Exchange {
                request: request.header,
                request_body: request.body,
                response,
                response_body,
                events,
            }));
        }
    }

    /// Records that bytes of the connection are missing or unreadable. The first gap also marks the
    /// connection as unreadable.
    fn note_gap(&mut self) {
        self.phase = Phase::Established;
        if !mem::replace(&mut self.has_gap, true) {
            self.completed
                .push(Content::Unreadable(Obstacle::LostPackets));
        }
        self.skip(Obstacle::LostPackets, 0);
    }

    /// Drops the oldest requests, and returns how many of them were not pings.
    fn drop_requests(&mut self, count: usize) -> usize {
        self.outstanding
            .drain(..count)
            .filter(|request| request.header.op != OpCode::PING)
            .count()
    }

    fn skip(&mut self, why: Obstacle, responses: usize) {
        let events = mem::take(&mut self.events).len();
        self.completed.push(Content::Skipped {
            why,
            responses,
            events,
        });
    }

    fn flush(&mut self, out: &mut Vec<Message>) {
        let Conversation {
            conn,
            client,
            server,
            ..
        } = *self;
        out.extend(self.completed.drain(..).map(|content| Message {
            conn,
            client,
            server,
            content,
        }));
    }
}

impl From<WatcherEvent<'_>> for Event {
    fn from(event: WatcherEvent<'_>) -> Event {
        Event {
            kind: event.kind,
            path: event.path.or_empty().to_owned(),
        }
    }
}

/// Gives a stream its part of a segment: the sender's data, or the receiver's acknowledgement.
fn feed(stream: &mut Stream, segment: &Segment, is_sender: bool) -> Vec<Piece> {
    if !is_sender {
        segment
            .acknowledged
            .map_or_else(Vec::new, |sequence| stream.acknowledge(sequence))
    } else if segment.is_syn {
        stream.begin(segment.sequence);
        Vec::new()
    } else {
        stream.receive(segment.sequence, &segment.payload)
    }
}

fn is_answered_in_order(op: OpCode) -> bool {
    matches!(ops::route(op), Route::Read(_) | Route::Write(_))
}
