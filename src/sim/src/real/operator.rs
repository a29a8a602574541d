//! The simulated operator: an authorized client that reconfigures the ensemble concurrently with
//! the workload and the faults.

use std::collections::BTreeMap;

use base::ids::{Epoch, SessionId, Zxid};
use base::rng::Rng;
use datatree::tree::path;
use proto::OpCode;
use proto::membership::Membership;

use super::clients::{Connection, Passwords};
use super::system::sockets;
use super::{CLIENT_PORT, ELECTION_PORT, MS, Phase, QUORUM_PORT, SUPER, Time, World};
use crate::requests;
use crate::truth::Truth;
use crate::workload::{Request, Response};

/// How long the operator waits for a response before trying another server.
const RESPONSE_TIMEOUT: Time = 2000 * MS;
const TIMEOUT_MS: i32 = 4000;

pub(crate) struct Operator {
    /// The number of initial voters, which are numbered before the observers.
    voters: usize,
    servers: usize,
    /// The latest offset of each server's quorum port.
    ports: Vec<u16>,
    rng: Rng,
    connection: Option<Connection>,
    passwords: Passwords,
    acts_at: Time,
    gives_up_at: Time,
    next_xid: i32,
}

#[derive(Debug, Default)]
struct Change {
    joining: Option<String>,
    leaving: Option<String>,
    all: Option<String>,
}

impl World {
    pub(super) fn operate(&mut self) {
        if !self.scenario.reconfigures {
            return;
        }
        let restores = (self.phase != Phase::Faults).then(|| members(&self.truth));
        self.operator.act(self.now, restores);
    }

    /// The voters of the last committed configuration.
    pub(super) fn voters(&self) -> Vec<usize> {
        let members = members(&self.truth);
        if members.is_empty() {
            return (0..self.scenario.voters).collect();
        }
        let members: Membership = members.parse().expect("a committed configuration is valid");
        members.voter_ids().map(|id| id.0 as usize - 1).collect()
    }

    /// Whether the initial membership is active again.
    pub(super) fn has_first_members(&self) -> bool {
        self.operator.are_first(members(&self.truth))
    }
}

/// The last committed configuration. Empty before the first reconfiguration.
fn members(truth: &Truth) -> &str {
    let text = truth.tree.get(path::CONFIG).and_then(|node| node.data());
    std::str::from_utf8(text.unwrap_or_default()).expect("a configuration is text")
}

impl Operator {
    pub(crate) fn new(voters: usize, observers: usize, rng: Rng) -> Operator {
        Operator {
            voters,
            servers: voters + observers,
            ports: vec![0; voters + observers],
            rng,
            connection: None,
            passwords: BTreeMap::new(),
            acts_at: 1000 * MS,
            gives_up_at: 0,
            next_xid: 1,
        }
    }

    /// The server's configuration line, with the initial role and the latest port.
    pub(crate) fn line(&self, at: usize) -> String {
        line(at, at >= self.voters, self.ports[at])
    }

    fn are_first(&self, members: &str) -> bool {
        (0..self.servers).all(|at| members.contains(&self.line(at)))
    }

    /// Sends the next request when due. `restores` holds the current membership if the initial
    /// membership should be restored.
    fn act(&mut self, now: Time, restores: Option<&str>) {
        if let Some(connection) = &mut self.connection {
            let passed = connection.pass(now, 0, Epoch(0), &mut self.passwords);
            let mut is_answered = passed.is_err();
            while let Some(response) = connection.next(now) {
                is_answered |= matches!(response, Response::Reply { .. });
            }

            let is_done = is_answered || connection.is_over() || now >= self.gives_up_at;
            if is_done {
                self.connection = None;
                self.acts_at = now + self.rng.between(30, 900) * MS;
            }
            return;
        }

        if now < self.acts_at || restores.is_some_and(|members| self.are_first(members)) {
            return;
        }

        let change = match restores {
            Some(members) => self.beginning(members),
            None => self.change(),
        };

        let server = self.rng.index(self.servers);
        self.acts_at = now + 100 * MS;
        let Ok(mut connection) = Connection::open(server) else {
            return;
        };

        let connect = Request::Connect {
            session: SessionId::NONE,
            timeout_ms: TIMEOUT_MS,
            last_zxid: Zxid::ZERO,
            read_only: false,
        };
        connection.send(now, 0, &connect, &self.passwords);
        connection.send(now, 0, &Request::Auth(SUPER.to_owned()), &self.passwords);
        let reconfigure = Request::Do {
            xid: self.next_xid,
            op: OpCode::RECONFIG,
            body: requests::reconfig(
                change.joining.as_deref(),
                change.leaving.as_deref(),
                change.all.as_deref(),
            ),
        };
        connection.send(now, 0, &reconfigure, &self.passwords);

        self.next_xid += 1;
        self.gives_up_at = now + RESPONSE_TIMEOUT;
        self.connection = Some(connection);
        trace!("the operator asks server {} for {change:?}", server + 1);
    }

    /// One step back towards the initial membership. A single reconfiguration would be rejected if
    /// too many of the initial members are not voters now.
    fn beginning(&mut self, members: &str) -> Change {
        // An observer counts towards no quorum, so a lone voter cannot promote one. The observer
        // has to leave first.
        let observer = members.lines().find(|line| line.contains("observer"));
        let has_lone_voter = members.matches("participant").count() == 1;
        if has_lone_voter && let Some(line) = observer {
            return Change {
                leaving: line.split(['.', '=']).nth(1).map(str::to_owned),
                ..Change::default()
            };
        }

        if self.rng.chance(700) {
            let at = self.rng.index(self.servers);
            return Change {
                joining: Some(self.line(at)),
                ..Change::default()
            };
        }

        let lines: Vec<String> = (0..self.servers).map(|at| self.line(at)).collect();
        Change {
            all: Some(lines.join(",")),
            ..Change::default()
        }
    }

    /// A random reconfiguration: one server joins, leaves, or changes its role or port, or the
    /// whole membership is replaced.
    fn change(&mut self) -> Change {
        if self.rng.chance(150) {
            let mut lines = Vec::new();
            for at in 0..self.servers {
                if self.rng.chance(700) {
                    lines.push(self.changed(at));
                }
            }
            return Change {
                all: Some(lines.join(",")),
                ..Change::default()
            };
        }

        let at = self.rng.index(self.servers);
        if self.rng.chance(400) {
            Change {
                leaving: Some((at + 1).to_string()),
                ..Change::default()
            }
        } else {
            Change {
                joining: Some(self.changed(at)),
                ..Change::default()
            }
        }
    }

    fn changed(&mut self, at: usize) -> String {
        let observes = self.rng.chance(200);
        if self.rng.chance(200) {
            self.ports[at] = self.rng.below(4) as u16;
        }
        line(at, observes, self.ports[at])
    }
}

/// A server's configuration line. `port` is an offset to the quorum port.
pub(crate) fn line(at: usize, observes: bool, port: u16) -> String {
    let role = if observes { "observer" } else { "participant" };
    let [quorum, client] = [QUORUM_PORT + port, CLIENT_PORT].map(|port| sockets::address(at, port));
    format!("server.{}={quorum}:{ELECTION_PORT}:{role};{client}", at + 1)
}
