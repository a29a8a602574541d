//! The client driver: connects the workload's clients to the servers.

use super::clients::Connection;
use super::kind::Kind;
use super::{MS, Time, World, failover};
use crate::checkers::{Verdict, holders, violated};
use crate::workload::{Action, Client, Role};

pub(crate) struct ClientDriver {
    pub client: Client,
    connection: Option<Connection>,
    pub wakes_at: Option<Time>,
    /// A connection that the client has given up, and until when the server does not learn of that.
    half_open: Option<(Connection, Time)>,
    /// The client can reach only this server, and does not learn that the server closes the
    /// connection.
    pub confined_to: Option<usize>,
    /// The server of the next connection, instead of the one that the client picks.
    moves_to: Option<usize>,
    last_server: usize,
    /// The connection must survive the current failover or disturbance.
    pub is_protected: bool,
    /// In the last failover, the client sent a handshake to a frozen member. That member moves the
    /// session when it wakes up, which costs the client one more reconnect, as with Java.
    pub has_stale_handshake: bool,
}

impl ClientDriver {
    /// The server at which the client has a session.
    pub(crate) fn server(&self) -> Option<usize> {
        let connection = self.connection.as_ref()?;
        self.client.is_connected().then_some(connection.server)
    }

    pub(crate) fn is_connecting_to(&self, server: usize) -> bool {
        let target = self.connection.as_ref().map(|connection| connection.server);
        target == Some(server) && !self.client.is_connected()
    }
}

impl World {
    pub(super) fn add_client(&mut self, role: Role) {
        let number = self.drivers.len() as u64 + 1;
        let rng = self.rng.fork();
        let client = Client::new(role, number, self.nodes.len(), self.scenario.behaviour, rng);
        self.drivers.push(ClientDriver {
            client,
            connection: None,
            wakes_at: Some(self.now + self.rng.below(300) * MS),
            half_open: None,
            confined_to: None,
            moves_to: None,
            last_server: number as usize,
            is_protected: false,
            has_stale_handshake: false,
        });
    }

    /// Puts some clients of this server on the server's side of a partition, until the network
    /// heals.
    pub(super) fn confine_clients(&mut self, server: usize) {
        for driver in &mut self.drivers {
            if driver.server() == Some(server) && self.rng.chance(600) {
                driver.confined_to = Some(server);
                // The worst time for a response is just before the failure timeout or the lease
                // ends.
                driver.client.pings_at = self.now + self.rng.pick(&[400, 750, 850]) * MS;
                driver.wakes_at = Some(self.now);
            }
        }
    }

    /// Moves the clients of servers whose packets are blocked to the server `to`. The old
    /// connections stay half open.
    pub(super) fn move_clients(&mut self, to: usize) {
        for at in 0..self.drivers.len() {
            let server = self.drivers[at].server();
            let is_blocked = self
                .wires
                .blocked()
                .iter()
                .any(|(from, _)| Some(*from) == server);
            if !is_blocked {
                continue;
            }

            let driver = &mut self.drivers[at];
            driver.client.disconnected();
            driver.half_open = driver
                .connection
                .take()
                .map(|old| (old, self.now + 3000 * MS));
            driver.moves_to = Some(to);
            driver.wakes_at = Some(self.now);
        }
    }

    pub(super) fn drive_client(&mut self, at: usize) -> Verdict {
        let mut acts = Vec::new();
        let driver = &mut self.drivers[at];
        driver.half_open.take_if(|(_, until)| *until <= self.now);

        if self.keeps_one_holder {
            holders::check(&self.truth, &driver.client, self.now)?;
        }
        if driver.is_protected && driver.client.has_timed_out(self.now) {
            return failover::noticed(at, "times out");
        }

        if driver.wakes_at.is_some_and(|due| due <= self.now) {
            let next = driver.client.wake(self.now, &mut self.history, &mut acts);
            driver.wakes_at = next;
            self.act(at, std::mem::take(&mut acts));
        }

        let (low, high) = self.scenario.link_delay;
        let delay = self.rng.between(low, high);
        let driver = &mut self.drivers[at];
        let Some(connection) = &mut driver.connection else {
            return Ok(());
        };
        let epoch = self.nodes[connection.server].epoch;
        let passed = connection.pass(self.now, delay, epoch, &mut self.passwords);
        passed.or_else(|e| violated("responses", e))?;

        while let Some(connection) = &mut self.drivers[at].connection
            && let Some(response) = connection.next(self.now)
        {
            trace!("client {} <- {response:?}", at + 1);
            if self.drivers[at].is_protected {
                failover::check_response(at, &response)?;
            }

            let was_connected = self.drivers[at].client.is_connected();
            self.drivers[at].client.on_response(
                self.now,
                response,
                &self.truth,
                Some(self.newest),
                &mut self.history,
                &mut acts,
            )?;
            self.act(at, std::mem::take(&mut acts));

            let driver = &mut self.drivers[at];
            if !was_connected && driver.client.is_connected() {
                // The client was waiting for the handshake response, and can now send requests.
                driver.wakes_at = Some(self.now);
            }
        }

        let driver = &mut self.drivers[at];
        if driver.connection.as_ref().is_some_and(Connection::is_over) {
            if driver.is_protected {
                return failover::noticed(at, "is disconnected");
            }
            driver.connection = None;
            if driver.confined_to.is_none() {
                driver.client.disconnected();
                driver.wakes_at = driver.wakes_at.map(|at| at.min(self.now + 700 * MS));
            }
        }
        Ok(())
    }

    fn act(&mut self, at: usize, acts: Vec<Action>) {
        for act in acts {
            match act {
                Action::Connect(server) => {
                    let is_worker = self.drivers[at].client.role == Role::Worker;
                    let moves_to = self.drivers[at].moves_to.take().filter(|_| is_worker);
                    let mut server = moves_to.unwrap_or(server);

                    let next = self.server_after(self.drivers[at].last_server);
                    let driver = &mut self.drivers[at];
                    if self.scenario.kind == Kind::Sessions
                        && !matches!(driver.client.role, Role::Probe(_))
                    {
                        server = driver.confined_to.unwrap_or(next);
                        driver.last_server = server;
                    }

                    let is_reachable = self.drivers[at].confined_to.is_none_or(|to| to == server);
                    let open = (is_reachable && self.admits_clients(server))
                        .then(|| Connection::open(server));
                    self.drivers[at].connection = open.and_then(Result::ok);
                    let is_open = self.drivers[at].connection.is_some();
                    trace!("client {} connects to {}: {is_open}", at + 1, server + 1);
                }
                Action::Send(request) => {
                    trace!("client {} -> {request:?}", at + 1);
                    let (low, high) = self.scenario.link_delay;
                    let delay = self.rng.between(low, high);
                    if let Some(connection) = &mut self.drivers[at].connection {
                        connection.send(self.now, delay, &request, &self.passwords);
                    }
                }
                Action::Disconnect => {
                    let driver = &mut self.drivers[at];
                    driver.is_protected = false;
                    if let Some(old) = driver.connection.take()
                        && self.rng.chance(500)
                    {
                        driver.half_open = Some((old, self.now + self.rng.below(3000) * MS));
                    }
                }
            }
        }
    }
}
