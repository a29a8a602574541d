//! Checks in the protocol simulator that no lock has two holders (P5 in `zab/PROTOCOL.md`). Each
//! server has one client, which holds a lock for as long as assumption A2 allows: the client pings
//! late, gets a byte at the very end of each lease, and does not notice a crash.
//!
//! No session really expires. Instead, the time at which the leader would expire a session is
//! checked after each input, as if the network failed at that moment. Sessions are not logged
//! either: all servers apply a fence at once.

use std::time::Duration;

use base::ids::SessionId;
use zab::PlainLeases;

use crate::checkers::holders::TIMEOUT_MS_MIN;
use crate::network::NodeIx;
use crate::workload::{MS, Time};
use crate::world::{Event, World};

const SESSION_TIMEOUT: Duration = Duration::from_millis(TIMEOUT_MS_MIN);
const TIMEOUT: Time = TIMEOUT_MS_MIN * MS;
/// Each server on the way of a touch counts whole milliseconds.
const ROUNDING: Time = 10 * MS;

#[derive(Default)]
pub(crate) struct Holder {
    /// The process that has the connection.
    incarnation: u32,
    holds_until: Time,
}

fn session(node: NodeIx) -> SessionId {
    SessionId(node as i64 + 1)
}

impl World {
    pub(crate) fn leases_at_start(&self, node: NodeIx) -> PlainLeases {
        let now = self.servers[node].clock(self.now);
        let mut leases = PlainLeases::default();
        for other in 0..self.servers.len() {
            leases.sessions.apply(session(other), SESSION_TIMEOUT, now);
        }
        leases
    }

    /// The client pings, or resumes its session.
    pub(crate) fn touch(&mut self, node: NodeIx) {
        let server = &mut self.servers[node];
        let now = server.clock(self.now);
        let is_connected =
            server.holder.incarnation == server.incarnation && self.now < server.holder.holds_until;
        let process = server.process.as_mut();
        let Some(process) = process.filter(|process| is_connected || process.serving.is_some())
        else {
            return self.schedule(self.now + 100 * MS, Event::Touch(node));
        };

        process.leases.sessions.touch(session(node), now);
        if !is_connected {
            server.holder = Holder {
                incarnation: server.incarnation,
                holds_until: self.now + TIMEOUT / 2,
            };
            for server in &mut self.servers {
                let now = server.clock(self.now);
                if let Some(process) = &mut server.process {
                    process
                        .leases
                        .sessions
                        .apply(session(node), SESSION_TIMEOUT, now);
                }
            }
        }

        // Half the timeout on the fastest clock.
        let pause_max = TIMEOUT / 2 * 1_000_000 / (1_000_000 + self.scenario.clock_skew_ppm);
        let pause = self.rng.between(TIMEOUT / 3, pause_max - ROUNDING);
        self.schedule(self.now + pause, Event::Touch(node));
    }

    /// Call after each step of this server's machine.
    pub(crate) fn check_holders(&mut self, node: NodeIx) {
        let server = &mut self.servers[node];
        let Some(process) = &server.process else {
            return;
        };

        let is_connected =
            server.holder.incarnation == server.incarnation && self.now < server.holder.holds_until;
        if let Some(contact) = process.leases.contact()
            && is_connected
        {
            let lease_end = server.when(contact + leases::lease(SESSION_TIMEOUT));
            server.holder.holds_until = server.holder.holds_until.max(lease_end + TIMEOUT * 2 / 3);
        }

        if let Some(what) = self.early_expiry(node) {
            self.oracle.fail("two holders", what);
        }
    }

    fn early_expiry(&self, node: NodeIx) -> Option<String> {
        let leader = &self.servers[node];
        let process = leader.process.as_ref()?;
        // A deposed leader commits no expiry.
        let serving = process.serving.as_ref()?;
        if serving.leader.is_none() || Some(serving.epoch) != self.oracle.leadership.newest() {
            return None;
        }

        self.servers.iter().enumerate().find_map(|(other, server)| {
            let times = process.leases.sessions.get(session(other))?;
            let expiry = leader.when(process.leases.machine.expiry(times)?);
            let early = server
                .holder
                .holds_until
                .saturating_sub(expiry.max(self.now));
            (early > 0).then(|| {
                format!(
                    "server {node} would expire the client of server {other} {} ms early",
                    early / MS
                )
            })
        })
    }
}
