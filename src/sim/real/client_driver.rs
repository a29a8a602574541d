//! The client driver: connects the workload's clients to the servers.

use super::clients::Connection;
use super::{MS, Time, World};
use crate::checkers::{Verdict, violated};
use crate::workload::{Action, Client, Role};

pub struct ClientDriver {
    pub client: Client,
    connection: Option<Connection>,
    pub wakes_at: Option<Time>,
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
        });
    }

    pub(super) fn drive_client(&mut self, at: usize) -> Verdict {
        let mut acts = Vec::new();
        let driver = &mut self.drivers[at];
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
            driver.connection = None;
            driver.client.disconnected();
        }
        Ok(())
    }

    fn act(&mut self, at: usize, acts: Vec<Action>) {
        for act in acts {
            match act {
                Action::Connect(server) => {
                    let open = self
                        .admits_clients(server)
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
                Action::Disconnect => self.drivers[at].connection = None,
            }
        }
    }
}
