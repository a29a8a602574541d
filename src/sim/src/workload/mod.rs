//! The simulated clients. They read, write, create ephemerals, take locks, watch, sync and move
//! between servers. After a connection loss they reconnect with their session and watches, as real
//! client libraries do. They either close their session or just vanish. Each client checks
//! responses as they arrive. Clients do no I/O: they know servers only by number, and return each
//! action as an [`Action`].

mod generate;
mod large_nodes;
mod responses;

use std::collections::VecDeque;

use base::ids::{Epoch, SessionId, Zxid};
use base::rng::Rng;
use proto::{ErrorCode, EventType, OpCode};

use crate::checkers::effects::Effects;
use crate::checkers::linearizability::{self, Call, Operation};
use crate::checkers::session_order::SessionOrder;
use crate::checkers::watches::{ClientWatches, RecursiveWatch};
use crate::network::NodeIx;
use crate::requests;

/// Microseconds of simulated time.
pub(crate) type Time = u64;
pub(crate) const MS: Time = 1000;

/// A message from a client.
#[derive(Clone, Debug)]
pub enum Request {
    Connect {
        session: SessionId,
        timeout_ms: i32,
        last_zxid: Zxid,
        /// The client accepts a read-only server.
        read_only: bool,
    },
    /// Digest credentials, as `user:password`.
    Auth(String),
    Ping,
    Do {
        xid: i32,
        op: OpCode,
        body: Vec<u8>,
    },
}

/// A message to a client.
#[derive(Clone, Debug)]
pub enum Response {
    /// The session is [`SessionId::NONE`] if the requested session has expired.
    Connected {
        session: SessionId,
        timeout_ms: i32,
        is_read_only: bool,
    },
    Pong,
    Reply {
        xid: i32,
        zxid: Zxid,
        error: ErrorCode,
        /// The path of the created znode, if any.
        path: Option<String>,
        body: Vec<u8>,
        /// The epoch of the responding server.
        epoch: Epoch,
    },
    Event {
        zxid: Zxid,
        kind: EventType,
        path: String,
    },
}

pub enum Action {
    /// Connects to that server. Any previous connection is already closed.
    Connect(NodeIx),
    Send(Request),
    Disconnect,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    Worker,
    /// Keeps a session, and only pings.
    Holder,
    /// Writes once through this server.
    Probe(NodeIx),
}

#[derive(Clone, Debug)]
enum RequestKind {
    /// Index into the history.
    Write(usize),
    Pair(usize, usize),
    /// A getData. Included in the linearizability check only after a sync.
    Read {
        path: String,
        watch: bool,
        counts: Option<usize>,
    },
    Exists {
        path: String,
        watch: bool,
    },
    Children {
        watch: bool,
    },
    Sync,
    /// Creates a znode in the lock queue.
    Queue,
    /// Lists the lock queue.
    Rank,
    /// Deletes the client's znode from the lock queue.
    Release,
    Ephemeral,
    Watches,
    /// Reads the server's feature flags.
    Flags,
    Other(large_nodes::Expected),
    Probe,
    Close,
}

struct Outstanding {
    xid: i32,
    what: RequestKind,
    op: OpCode,
}

/// The operations of all clients, for the checks of linearizability and of the effects of writes.
#[derive(Default)]
pub struct History {
    pub operations: Vec<Operation>,
    pub effects: Effects,
}

impl History {
    fn begin(&mut self, key: u32, call: Call, now: Time) -> usize {
        self.operations.push(Operation {
            key,
            call,
            from: now,
            response: None,
            hint: i64::MAX,
        });
        self.operations.len() - 1
    }

    /// Records that the operation definitely had no effect.
    fn forget(&mut self, at: usize) {
        self.operations[at].call = Call::Read;
    }

    fn end(&mut self, at: usize, now: Time, zxid: Zxid, response: linearizability::Response) {
        self.operations[at].response = Some((now, response));
        self.operations[at].hint = zxid.0;
    }
}

pub struct Client {
    pub role: Role,
    rng: Rng,
    servers: usize,
    number: u64,
    values: u64,
    pub session: SessionId,
    pub timeout_ms: i32,
    last_zxid: Zxid,
    next_xid: i32,
    link: Link,
    /// The number of the current connection.
    connection: u64,
    is_read_only: bool,
    /// A connection was lost with outstanding requests, and the client has not synced since.
    is_in_doubt: bool,
    /// When a [`Role::Holder`] pings next.
    pub pings_at: Time,
    outstanding: VecDeque<Outstanding>,
    watches: ClientWatches,
    recursive_watch: Option<RecursiveWatch>,
    order: SessionOrder,
    /// When the client last received a message from the server.
    pub heard_at: Time,
    asked_at: Time,
    /// The client's znode in the lock queue.
    ticket: Option<String>,
    /// The lock holder may have changed.
    look_again: bool,
    /// The server has reported support for ClickHouse Keeper's extensions.
    has_extensions: bool,
    pub is_done: bool,
    pub leaving: Option<Leave>,
    behaviour: Behaviour,
}

/// Parameters of client behaviour. Probabilities are per mille.
#[derive(Clone, Copy, Debug)]
pub struct Behaviour {
    /// The probability of sending a request when the client is allowed to.
    pub busy: u64,
    /// The probability of switching to another server.
    pub moves: u64,
    /// The range of session timeouts that clients ask for.
    pub timeout_ms: (u64, u64),
    /// Xids restart with each connection.
    pub restarts_xids: bool,
    /// The client creates many ephemeral znodes with long names.
    pub many_ephemerals: bool,
    /// The probability that a request belongs to the large-node workload.
    pub large_nodes: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Link {
    Down,
    Connecting,
    Up,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Leave {
    /// With a closeSession.
    Properly,
    /// Disconnects without closing the session, and never returns.
    Vanish,
}

pub(crate) const KEYS: u32 = 4;
const LOCK_KEY: u32 = 50;
const OUTSTANDING_MAX: usize = 3;
/// The data size of a large znode.
pub(crate) const LARGE_BYTES: usize = 3000;
const LONG_NAME_BYTES: usize = 1500;
/// The maximum number of ephemerals per client, not counting the client's znode in the lock queue.
const EPHEMERALS_MAX: u64 = 5;

fn path_of(key: u32) -> String {
    if key == LOCK_KEY {
        "/lock".to_owned()
    } else {
        format!("/k{key}")
    }
}

impl Client {
    pub fn new(
        role: Role,
        number: u64,
        servers: usize,
        behaviour: Behaviour,
        mut rng: Rng,
    ) -> Client {
        Client {
            role,
            servers,
            number,
            values: 0,
            session: SessionId::NONE,
            timeout_ms: rng.between(behaviour.timeout_ms.0, behaviour.timeout_ms.1) as i32,
            last_zxid: Zxid::ZERO,
            next_xid: 1,
            link: Link::Down,
            connection: 0,
            is_read_only: false,
            is_in_doubt: false,
            pings_at: 0,
            outstanding: VecDeque::new(),
            watches: ClientWatches::default(),
            recursive_watch: None,
            order: SessionOrder::default(),
            heard_at: 0,
            asked_at: 0,
            ticket: None,
            look_again: false,
            has_extensions: false,
            is_done: false,
            leaving: None,
            behaviour,
            rng,
        }
    }

    fn timeout(&self) -> Time {
        self.timeout_ms as Time * MS
    }

    /// When the client gives up a silent server, as Java's client does.
    fn gives_up_at(&self) -> Time {
        self.heard_at + self.timeout() * 2 / 3
    }

    pub fn has_timed_out(&self, now: Time) -> bool {
        self.is_connected() && now >= self.gives_up_at()
    }

    /// Whether the application still relies on the session's ephemeral znodes.
    pub fn holds_locks(&self, now: Time) -> bool {
        self.is_connected() && !self.is_done && !self.is_read_only && now < self.gives_up_at()
    }

    /// Appends the actions that are due to `acts`, and returns the next wakeup time.
    pub fn wake(
        &mut self,
        now: Time,
        history: &mut History,
        acts: &mut Vec<Action>,
    ) -> Option<Time> {
        if self.is_done {
            return None;
        }
        if self.leaving == Some(Leave::Vanish) {
            self.is_done = true;
            acts.push(Action::Disconnect);
            return None;
        }

        match self.link {
            Link::Down => {
                if self.leaving.is_some() && self.session == SessionId::NONE {
                    self.is_done = true;
                    return None;
                }

                let server = match self.role {
                    Role::Probe(server) => server,
                    Role::Worker | Role::Holder => self.rng.index(self.servers),
                };
                self.link = Link::Connecting;
                self.connection += 1;
                self.heard_at = now;

                acts.push(Action::Connect(server));
                acts.push(Action::Send(Request::Connect {
                    session: self.session,
                    timeout_ms: self.timeout_ms,
                    last_zxid: self.last_zxid,
                    read_only: self.number == 1,
                }));
                Some(now + 700 * MS)
            }
            Link::Connecting => {
                if now >= self.heard_at + 700 * MS {
                    self.drop_link(acts);
                    return Some(now + self.rng.between(1, 100) * MS);
                }
                Some(self.heard_at + 700 * MS)
            }
            Link::Up => {
                let next = self.work(now, history, acts);
                Some(next.min(self.gives_up_at().max(now + MS)))
            }
        }
    }

    fn drop_link(&mut self, acts: &mut Vec<Action>) {
        acts.push(Action::Disconnect);
        self.disconnected();
    }

    /// Handles a connection loss. Outstanding requests may still take effect.
    pub fn disconnected(&mut self) {
        self.link = Link::Down;
        self.pings_at = 0;
        self.is_in_doubt |= !self.outstanding.is_empty();
        self.outstanding.clear();
        self.recursive_watch = None;
        self.look_again = false;
        self.has_extensions = false;
        if self.behaviour.restarts_xids {
            self.next_xid = 1;
        }
    }

    fn work(&mut self, now: Time, history: &mut History, acts: &mut Vec<Action>) -> Time {
        if self.has_timed_out(now) {
            self.drop_link(acts);
            return now + self.rng.between(1, 50) * MS;
        }

        if self.leaving == Some(Leave::Properly) {
            let is_closing = self
                .outstanding
                .iter()
                .any(|o| matches!(o.what, RequestKind::Close));
            if !is_closing {
                if self.rng.chance(400) {
                    // This create may upgrade a local session, with the close pipelined right
                    // behind.
                    let path = self.ephemeral("last");
                    let body = requests::create(&path, b"", requests::EPHEMERAL);
                    self.send(RequestKind::Ephemeral, OpCode::CREATE, body, now, acts);
                }
                self.send(
                    RequestKind::Close,
                    OpCode::CLOSE_SESSION,
                    Vec::new(),
                    now,
                    acts,
                );
            }
            return now + 500 * MS;
        }

        if let Role::Probe(_) = self.role {
            if self.outstanding.is_empty() {
                self.values += 1;
                let path = format!("/probe-{}-{}", self.number, self.values);
                let body = requests::create(&path, b"", requests::PERSISTENT);
                self.send(RequestKind::Probe, OpCode::CREATE, body, now, acts);
            }
            return now + 300 * MS;
        }

        if self.role == Role::Holder {
            if now >= self.pings_at {
                self.pings_at = now + self.timeout() / 3;
                acts.push(Action::Send(Request::Ping));
            }
            return self.pings_at;
        }

        if self.outstanding.len() < OUTSTANDING_MAX && self.rng.chance(self.behaviour.busy) {
            self.send_random_request(now, history, acts);
        } else if now > self.asked_at + self.timeout() / 4 {
            self.asked_at = now;
            acts.push(Action::Send(Request::Ping));
        }

        if self.rng.chance(self.behaviour.moves) {
            self.drop_link(acts);
            return now + self.rng.between(1, 30) * MS;
        }
        now + self.rng.between(3, 60) * MS
    }

    fn send(
        &mut self,
        what: RequestKind,
        op: OpCode,
        body: Vec<u8>,
        now: Time,
        acts: &mut Vec<Action>,
    ) {
        let xid = self.next_xid;
        self.next_xid += 1;
        self.asked_at = now;
        self.outstanding.push_back(Outstanding { xid, what, op });
        acts.push(Action::Send(Request::Do { xid, op, body }));
    }

    fn ephemeral(&self, name: impl std::fmt::Display) -> String {
        let rest = if self.behaviour.many_ephemerals {
            LONG_NAME_BYTES
        } else {
            0
        };
        format!("/e{}-{name}{:x>rest$}", self.number, "")
    }

    pub fn is_connected(&self) -> bool {
        self.link == Link::Up
    }
}
