//! Describes connections for the [`ClientLog`], and finds out why a connection fell silent.
//!
//! A frozen process and a dead network are equally silent, but the kernel of a frozen process still
//! acknowledges packets. So the FIN that ends an expired session's connection doubles as a
//! probe: the socket stays open for a moment, to see whether the FIN is acknowledged. A living
//! session is never probed.

use std::sync::Arc;
use std::time::Duration;

use base::ids::SessionId;
use base::locks::Mutex;
use base::time::{SessionTime, WallTime};
use datatree::auth::{scheme, without_hash};
use telemetry::client_log::{
    ClientEvent, ClientLog, ClientLogEntry, ConnectionRecord, ConnectionState, NAMES_BYTES_MAX,
    bounded,
};

use crate::client::{Client, ClientState};
use crate::drain::DrainClass;
use crate::flow::liveness::Connection;

/// Limit on the users that a disconnected session keeps in memory.
const KEPT_USERS_BYTES_MAX: usize = 256;
/// Limits the probes, because each holds a file descriptor.
const PROBES_MAX: usize = 1024;
/// How long a probe waits: enough for a delayed acknowledgement and a retransmission.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// Records how connections end.
#[derive(Default)]
pub(crate) struct Disconnects {
    probes: Mutex<Vec<FinProbe>>,
}

/// A connection of an expired session that waits to see whether the client acknowledges the FIN.
struct FinProbe {
    client: Arc<Client>,
    entry: ClientLogEntry,
    deadline: SessionTime,
}

impl Disconnects {
    /// Records the end of a connection in the client log. Call before the connection's requests are
    /// dropped. `shared` returns the same client in an `Arc`, for a probe to keep.
    ///
    /// If the session has expired while connected, the entry says why the client was silent. The
    /// socket's unsent bytes often show that. If there are none, a FIN is sent as a probe, and
    /// [`Disconnects::check_probes`] records the outcome.
    pub(crate) fn record(
        &self,
        log: &ClientLog,
        client: &Client,
        shared: impl FnOnce() -> Option<Arc<Client>>,
        now: SessionTime,
    ) {
        let end = client.state().end_reason();
        if end == ConnectionState::SessionClosed {
            return log.disconnects.add(end, 1);
        }

        let (Some(session), Some(entry)) = (client.session(), client.entry(end, now)) else {
            return;
        };
        log.disconnects.add(end, 1);

        if end != ConnectionState::Silent {
            let users = bounded(entry.users.iter().cloned(), KEPT_USERS_BYTES_MAX);
            session.set_last_connection(ClientLogEntry {
                users,
                ..entry.clone()
            });
            return log.push(entry);
        }

        let was_heard = now < client.heard_at() + session.timeout() / 2;
        let state = match (client.sink.unsent(), shared()) {
            // The client did its part, but the leader never learned of that.
            _ if was_heard => ConnectionState::NoQuorum,
            // All that was sent is acknowledged, so the client's receive window is closed.
            (Some(unsent @ 1..), _) if unsent == client.sink.under_way() => {
                ConnectionState::NotReading
            }
            (Some(1..), _) => ConnectionState::Unreachable,
            (Some(0), Some(client)) if self.probes.lock().len() < PROBES_MAX => {
                client.sink.end();
                log.push(entry.clone());
                return self.probes.lock().push(FinProbe {
                    client,
                    entry,
                    deadline: now + PROBE_TIMEOUT,
                });
            }
            _ => end,
        };

        log_expiry_while_connected(log, entry, state);
    }

    /// Records the outcome of the probes that have one. Call about once a second. An acknowledged
    /// FIN means that the client's process is frozen, and a timeout that the client is unreachable.
    pub(crate) fn check_probes(&self, log: &ClientLog, now: SessionTime) {
        let probes = std::mem::take(&mut *self.probes.lock());
        for probe in probes {
            if probe.client.sink.under_way() == 0 {
                log_expiry_while_connected(log, probe.entry, ConnectionState::Frozen);
            } else if now >= probe.deadline {
                log_expiry_while_connected(log, probe.entry, ConnectionState::Unreachable);
            } else {
                self.probes.lock().push(probe);
            }
        }
    }
}

/// Logs the expiry of a connected session, with `state` as the reason for the client's silence.
fn log_expiry_while_connected(log: &ClientLog, mut entry: ClientLogEntry, state: ConnectionState) {
    if let ClientEvent::Connection(record) = &mut entry.event {
        record.state = state;
    }
    log.push_expired(entry);
}

impl Client {
    /// An entry with the connection's record. `None` if the connection has no session.
    pub fn entry(&self, state: ConnectionState, now: SessionTime) -> Option<ClientLogEntry> {
        let locked = self.state();
        let session = locked.session()?.id;
        let event = ClientEvent::Connection(ConnectionRecord {
            state,
            since: self.since,
            heard_at: WallTime::now() - (now - self.heard_at()),
            was_waiting: !locked.queue.is_empty(),
        });
        Some(client_entry(session, event, self, &locked))
    }
}

/// An entry of the client log that names the connection's address and users.
pub fn client_entry(
    session: SessionId,
    event: ClientEvent,
    client: &Client,
    state: &ClientState,
) -> ClientLogEntry {
    let time = match event {
        // Address and time identify the connection.
        ClientEvent::Connected => client.since,
        _ => WallTime::now(),
    };

    let users = state.ids().iter().filter(|id| &*id.scheme != scheme::IP);
    let users = users.map(|id| format!("{}:{}", id.scheme, without_hash(&id.scheme, &id.id)));
    ClientLogEntry {
        address: Some(client.remote),
        users: bounded(users, NAMES_BYTES_MAX),
        is_tool: state.drain_class == DrainClass::Tool,
        ..ClientLogEntry::new(time, session, event)
    }
}
