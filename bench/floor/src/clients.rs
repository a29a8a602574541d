//! The client side of a bare server: responses in the order of each session, and the only state
//! that a workload depends on, which is the sequential znodes of the lock recipe. Every other
//! request succeeds and changes nothing.

use std::collections::VecDeque;
use std::net::TcpListener;

use anyhow::{Result, ensure};
use ferrokeeper_bench::conn::Conn;
use ferrokeeper_bench::poller::Poller;
use ferrokeeper_bench::wire;
use ferrokeeper_bench::wire::{err, op};

use super::queue::Queue;
use super::replica::Replica;
use super::{FIRST_CLIENT, register};
use crate::responses::{self, event};

const STAT: [u8; 68] = [0; 68];
/// Stands for a write in `Client::waiting`.
const WRITE: &[u8] = &[];

pub(crate) struct Clients {
    member: u8,
    /// Indexed by poller token.
    slots: Vec<Option<Client>>,
    free_tokens: Vec<usize>,
    /// The tokens of the clients that `apply` has left output for.
    unflushed: Vec<usize>,
    accepted: u32,
    znodes: Znodes,
    /// The sessions with a persistent watch, each of which gets all of `notifications`.
    watchers: Vec<u64>,
    notifications: Vec<u8>,
}

struct Client {
    conn: Conn,
    /// The member number (8 bits), a serial number (32 bits) and the token (24 bits).
    session: u64,
    state: State,
    /// The oldest write without a response, and all requests after it.
    waiting: Queue,
}

#[derive(PartialEq)]
enum State {
    Connected,
    Open,
    Closed,
}

struct Znodes {
    data: Vec<u8>,
    /// Oldest first. All are ephemeral, and are assumed to have the same parent.
    sequential: VecDeque<Sequential>,
    next_sequence: u64,
}

struct Sequential {
    path: String,
    owner: u64,
    /// In the lock recipe, only the successor watches a znode.
    watcher: Option<u64>,
}

impl Clients {
    pub(crate) fn new(member: u8, data: &[u8]) -> Clients {
        Clients {
            member,
            slots: (0..FIRST_CLIENT).map(|_| None).collect(),
            free_tokens: Vec::new(),
            unflushed: Vec::new(),
            accepted: 0,
            znodes: Znodes {
                data: data.to_vec(),
                sequential: VecDeque::new(),
                next_sequence: 0,
            },
            watchers: Vec::new(),
            notifications: Vec::new(),
        }
    }

    pub(crate) fn accept(&mut self, listener: &TcpListener, poller: &Poller) -> Result<()> {
        while let Ok((stream, _)) = listener.accept() {
            let token = self.free_tokens.pop().unwrap_or_else(|| {
                self.slots.push(None);
                self.slots.len() - 1
            });
            self.accepted = self.accepted.wrapping_add(1);
            self.slots[token] = Some(Client {
                conn: register(poller, stream, token)?,
                session: u64::from(self.member) << 56
                    | u64::from(self.accepted) << 24
                    | token as u64,
                state: State::Connected,
                waiting: Queue::default(),
            });
        }
        Ok(())
    }

    /// Submits a client's writes, and responds to the reads that no write precedes. A session ends
    /// with its connection.
    pub(crate) fn receive(
        &mut self,
        token: usize,
        closed: bool,
        scratch: &mut [u8],
        replica: &mut Replica,
        poller: &Poller,
    ) {
        let Some(client) = &mut self.slots[token] else {
            return;
        };
        let session = client.session;
        let open = client.conn.receive(scratch, |conn, mut request| {
            if client.state == State::Connected {
                client.state = State::Open;
                request = const { &header(op::CREATE_SESSION) };
            }
            let (_, kind, body) = parse(request)?;
            // A malformed write must end this connection, and not all members that apply it.
            if matches!(kind, op::CREATE | op::DELETE | op::SET_DATA) {
                wire::str_at(body, 0)?;
            }
            if is_write(kind) {
                replica.submit(session, request);
                client.waiting.push(WRITE);
                return Ok(());
            }
            if kind == op::ADD_WATCH {
                self.watchers.push(session);
            }
            if client.waiting.front().is_some() {
                client.waiting.push(request);
                return Ok(());
            }
            self.znodes.read(session, request, &mut conn.out)
        });
        if closed || !open.unwrap_or(false) || client.conn.flush(poller, token).is_err() {
            if client.state == State::Open {
                replica.submit(session, &header(op::CLOSE));
            }
            self.remove(token);
        }
    }

    /// Applies a committed write. If its session is at this member, responds to it and to the reads
    /// that waited for it.
    pub(crate) fn apply(&mut self, session: u64, request: &[u8]) -> Result<()> {
        let (xid, kind, body) = parse(request)?;
        let path = || wire::str_at(body, 0).map(|(path, _)| path);
        let is_sequential =
            kind == op::CREATE && body.ends_with(&wire::EPHEMERAL_SEQUENTIAL.to_be_bytes());
        match kind {
            op::CREATE if is_sequential => self.znodes.create_sequential(session, path()?),
            op::SET_DATA if !self.watchers.is_empty() => {
                responses::notification(&mut self.notifications, event::DATA_CHANGED, path()?);
            }
            op::DELETE => {
                let path = path()?;
                self.delete_first(|znode| znode.path == path);
            }
            op::CLOSE => {
                while self.delete_first(|znode| znode.owner == session) {}
                self.watchers.retain(|watcher| *watcher != session);
            }
            _ => {}
        }

        let Some(client) = output_to(&mut self.slots, &mut self.unflushed, session) else {
            return Ok(());
        };
        let out = &mut client.conn.out;
        match kind {
            op::CREATE_SESSION => responses::connect_response(out),
            op::CREATE => {
                let path = match self.znodes.sequential.back() {
                    Some(znode) if is_sequential => &znode.path,
                    _ => path()?,
                };
                responses::write_reply(out, xid, 0, |out| wire::put_bytes(out, path.as_bytes()));
            }
            op::SET_DATA => responses::write_reply(out, xid, 0, |out| out.extend_from_slice(&STAT)),
            // The client only reads whether the first result is a success.
            op::MULTI => responses::write_reply(out, xid, 0, |out| wire::put_i32(out, op::CREATE)),
            _ => responses::write_reply(out, xid, 0, |_| ()),
        }
        if kind == op::CLOSE {
            client.state = State::Closed;
        }
        client.waiting.pop();
        while let Some(request) = client.waiting.front().filter(|next| *next != WRITE) {
            if self.znodes.read(session, request, out).is_err() {
                client.state = State::Closed;
            }
            client.waiting.pop();
        }
        Ok(())
    }

    /// Sends the output of `apply`. Errors are left to `receive`, which sees the connection close.
    pub(crate) fn flush(&mut self, poller: &Poller) {
        if !self.notifications.is_empty() {
            for &session in &self.watchers {
                if let Some(client) = output_to(&mut self.slots, &mut self.unflushed, session) {
                    client.conn.out.extend_from_slice(&self.notifications);
                }
            }
            self.notifications.clear();
        }
        for at in 0..self.unflushed.len() {
            let token = self.unflushed[at];
            if let Some(client) = &mut self.slots[token] {
                let _ = client.conn.flush(poller, token);
                if client.state == State::Closed {
                    self.remove(token);
                }
            }
        }
        self.unflushed.clear();
    }

    /// Deletes the oldest sequential znode that matches, and notifies its watcher. Returns whether
    /// there was one.
    fn delete_first(&mut self, matches: impl Fn(&Sequential) -> bool) -> bool {
        let at = self.znodes.sequential.iter().position(matches);
        let Some(znode) = at.and_then(|at| self.znodes.sequential.remove(at)) else {
            return false;
        };
        if let Some(session) = znode.watcher
            && let Some(client) = output_to(&mut self.slots, &mut self.unflushed, session)
        {
            responses::notification(&mut client.conn.out, event::DELETED, &znode.path);
        }
        true
    }

    fn remove(&mut self, token: usize) {
        self.slots[token] = None;
        self.free_tokens.push(token);
    }
}

/// The client of a session, if it is connected to this member. Schedules a flush, unless output is
/// pending already.
fn output_to<'a>(
    slots: &'a mut [Option<Client>],
    unflushed: &mut Vec<usize>,
    session: u64,
) -> Option<&'a mut Client> {
    let token = session as usize & 0xff_ffff;
    let client = slots.get_mut(token)?.as_mut();
    let client = client.filter(|client| client.session == session)?;
    if client.conn.out.is_empty() {
        unflushed.push(token);
    }
    Some(client)
}

impl Znodes {
    fn create_sequential(&mut self, owner: u64, prefix: &str) {
        self.sequential.push_back(Sequential {
            path: format!("{prefix}{:010}", self.next_sequence),
            owner,
            watcher: None,
        });
        self.next_sequence += 1;
    }

    fn read(&mut self, session: u64, request: &[u8], out: &mut Vec<u8>) -> Result<()> {
        let (xid, kind, body) = parse(request)?;
        let with_stat = |out: &mut Vec<u8>, data: &[u8]| {
            responses::write_reply(out, xid, 0, |out| {
                if kind == op::GET_DATA {
                    wire::put_bytes(out, data);
                }
                out.extend_from_slice(&STAT);
            });
        };
        match kind {
            op::GET_DATA | op::EXISTS if body.ends_with(&[0]) => with_stat(out, &self.data),
            // With a watch.
            op::GET_DATA | op::EXISTS => {
                let (path, _) = wire::str_at(body, 0)?;
                match self.sequential.iter_mut().rfind(|znode| znode.path == path) {
                    Some(znode) => {
                        znode.watcher = Some(session);
                        with_stat(out, &[]);
                    }
                    None => responses::write_reply(out, xid, err::NO_NODE, |_| ()),
                }
            }
            op::GET_CHILDREN => {
                let (parent, _) = wire::str_at(body, 0)?;
                let is_parent = |znode: &Sequential| {
                    znode.path.rsplit_once('/').map(|(above, _)| above) == Some(parent)
                };
                if self.sequential.front().is_some_and(is_parent) {
                    responses::write_reply(out, xid, 0, |out| {
                        wire::put_i32(out, self.sequential.len() as i32);
                        for znode in &self.sequential {
                            let name = znode.path.as_bytes().get(parent.len() + 1..);
                            wire::put_bytes(out, name.unwrap_or_default());
                        }
                    });
                } else {
                    responses::write_reply(out, xid, err::NO_NODE, |_| ());
                }
            }
            _ => responses::write_reply(out, xid, 0, |_| ()),
        }
        Ok(())
    }
}

fn is_write(kind: i32) -> bool {
    matches!(
        kind,
        op::CREATE | op::DELETE | op::SET_DATA | op::MULTI | op::CREATE_SESSION | op::CLOSE
    )
}

/// The xid, the opcode and the body of a request.
fn parse(request: &[u8]) -> Result<(i32, i32, &[u8])> {
    ensure!(request.len() >= 8, "a request without a header");
    let xid = wire::i32_at(request, 0)?;
    let kind = wire::i32_at(request, 4)?;
    Ok((xid, kind, &request[8..]))
}

/// A request with xid 0 and no body.
const fn header(kind: i32) -> [u8; 8] {
    (kind.cast_unsigned() as u64).to_be_bytes()
}
