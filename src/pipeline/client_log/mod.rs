//! The client log: who had each session, how its connections and the session ended, and when this server could not
//! respond. `ferrokeeper session` and `ferrokeeper history` read the log. Transactions cannot carry these facts without
//! diverging from Java's format, and Java has no equivalent.
//!
//! Nothing is recorded per request. Entries wait in memory, under a leaf lock, for a thread that no client waits for.
//!
//! A frozen process and a dead network are equally silent, but the kernel of a frozen process still acknowledges
//! packets. So the FIN that ends an expired session's connection doubles as a **probe**: the socket stays open for a
//! moment, to see whether the FIN is acknowledged. A living session is never probed.

mod entry;
mod files;

use std::io;
use std::path::Path;
use std::sync::Arc;

use base::ids::SessionId;
use base::locks::Mutex;
use base::timestamp::{iso_date, wall_ms};
use datatree::auth::{scheme, without_hash};
use datatree::session::Session;
pub use entry::{
    ConnectionRecord, ConnectionState, Entry, Event, Outage, SessionRecord, SessionState,
};
pub use files::read;

use crate::connection::client::{Client, State};
use crate::drain::DrainClass;
use crate::flow::liveness::Connection;

/// Memory limit for entries waiting to be written. While the disk is stalled or full, further entries are dropped.
const WAITING_BYTES_MAX: usize = 4 << 20;
/// Limit on the users, or the paths, of one entry.
const NAMES_BYTES_MAX: usize = 2 << 10;
/// Limit on the users that a disconnected session keeps in memory.
const KEPT_USERS_BYTES_MAX: usize = 256;
/// Each probe holds a file descriptor.
const PROBES_MAX: usize = 1024;
/// Enough for a delayed acknowledgement and a retransmission.
const PROBE_MS: i64 = 1000;

#[derive(Default)]
pub struct ClientLog {
    waiting: Mutex<Waiting>,
    probes: Mutex<Vec<FinProbe>>,
}

#[derive(Default)]
struct Waiting {
    entries: Vec<Entry>,
    bytes: usize,
    /// The entries that are being written, which readers may not find in the files yet.
    writing: Arc<Vec<Entry>>,
}

struct FinProbe {
    client: Arc<Client>,
    entry: Entry,
    due_ms: i64,
}

impl ClientLog {
    /// Appends the waiting entries to the files. After an error those entries are lost.
    pub fn write(&self, data_dir: &Path) -> io::Result<()> {
        let mut waiting = self.waiting.lock();
        let entries = Arc::new(std::mem::take(&mut *waiting).entries);
        waiting.writing = entries.clone();
        drop(waiting);
        let written = files::write(data_dir, &entries);
        self.waiting.lock().writing = Arc::default();
        written
    }

    /// All entries, some perhaps twice. Blocks on the disk.
    pub fn entries(&self, data_dir: &Path) -> impl Iterator<Item = Entry> + use<> {
        let waiting = self.waiting.lock();
        let unwritten = [&waiting.writing[..], &waiting.entries[..]].concat();
        drop(waiting);
        read(data_dir).chain(unwritten)
    }

    /// Records an event of a connection that is not its end.
    pub(crate) fn note(&self, session: SessionId, event: Event, client: &Client, state: &State) {
        self.push(client_entry(session, event, client, state));
    }

    /// Call at the end of the outage.
    pub(crate) fn outage(&self, outage: Outage, length_ms: i64) {
        self.push(Entry::new(wall_ms(), 0, Event::Outage(outage, length_ms)));
    }

    /// Call before the session's connection is closed.
    pub(crate) fn session_ended(&self, session: &Session, record: SessionRecord, unix_ms: i64) {
        let last_connection = session.last_connection.lock().take();
        if record.state == SessionState::Expired
            && session.conn().is_none()
            && let Some(Ok(entry)) = last_connection.map(|entry| entry.downcast())
        {
            self.expired(*entry);
        }
        self.push(Entry::new(unix_ms, session.id.0, Event::Session(record)));
    }

    /// Call before the connection's requests are dropped. `shared` returns the same client.
    pub(crate) fn disconnected(
        &self,
        client: &Client,
        shared: impl FnOnce() -> Option<Arc<Client>>,
        now_ms: i64,
    ) {
        let end = client.state().end_reason();
        if end == ConnectionState::SessionClosed {
            return;
        }
        let (Some(session), Some(entry)) = (client.session(), client.entry(end, now_ms)) else {
            return;
        };
        if end != ConnectionState::Silent {
            let users = bounded(entry.users.iter().cloned(), KEPT_USERS_BYTES_MAX);
            *session.last_connection.lock() = Some(Box::new(Entry {
                users,
                ..entry.clone()
            }));
            return self.push(entry);
        }
        let was_heard = now_ms - client.heard_at_ms() < i64::from(session.timeout_ms()) / 2;
        let state = match (client.sink.unsent(), shared()) {
            // The client did its part, but the leader never learned of that.
            _ if was_heard => ConnectionState::NoQuorum,
            // All that was sent is acknowledged, so the client's receive window is closed.
            (Some(unsent @ 1..), _) if unsent == client.sink.under_way() => {
                ConnectionState::NotReading
            }
            (Some(1..), _) => ConnectionState::Unreachable,
            (Some(0), Some(client)) if self.probes.lock().len() < PROBES_MAX => {
                return self.begin_probe(client, entry, now_ms + PROBE_MS);
            }
            _ => end,
        };
        self.expired_while_connected(entry, state);
    }

    fn begin_probe(&self, client: Arc<Client>, entry: Entry, due_ms: i64) {
        client.sink.end();
        self.push(entry.clone());
        self.probes.lock().push(FinProbe {
            client,
            entry,
            due_ms,
        });
    }

    /// Call about once a second.
    pub(crate) fn check_probes(&self, now_ms: i64) {
        let probes = std::mem::take(&mut *self.probes.lock());
        for probe in probes {
            if probe.client.sink.under_way() == 0 {
                self.expired_while_connected(probe.entry, ConnectionState::Frozen);
            } else if now_ms >= probe.due_ms {
                self.expired_while_connected(probe.entry, ConnectionState::Unreachable);
            } else {
                self.probes.lock().push(probe);
            }
        }
    }

    fn expired_while_connected(&self, mut entry: Entry, state: ConnectionState) {
        if let Event::Connection(record) = &mut entry.event {
            record.state = state;
        }
        self.expired(entry);
    }

    /// Takes the last connection of an expired session.
    fn expired(&self, mut entry: Entry) {
        let connection = entry.describe_connection().unwrap_or_default();
        tracing::info!(
            "session {} has expired. At this server, {connection}",
            SessionId(entry.session)
        );
        entry.is_of_expiry = true;
        self.push(entry);
    }

    fn push(&self, entry: Entry) {
        let names = match &entry.event {
            Event::Session(record) => &record.paths,
            _ => &entry.users,
        };
        let bytes = size_of::<Entry>() + names.iter().map(|name| size(name)).sum::<usize>();
        let mut waiting = self.waiting.lock();
        if waiting.bytes < WAITING_BYTES_MAX {
            waiting.bytes += bytes;
            waiting.entries.push(entry);
        }
    }
}

impl Client {
    /// An entry with the connection's record. `None` if the connection has no session.
    pub fn entry(&self, state: ConnectionState, now_ms: i64) -> Option<Entry> {
        let locked = self.state();
        let session = locked.session.as_ref()?.id;
        let event = Event::Connection(ConnectionRecord {
            state,
            since_unix_ms: self.since_ms,
            heard_unix_ms: wall_ms() - (now_ms - self.heard_at_ms()),
            was_waiting: !locked.queue.is_empty(),
        });
        Some(client_entry(session, event, self, &locked))
    }
}

fn client_entry(session: SessionId, event: Event, client: &Client, state: &State) -> Entry {
    let unix_ms = match event {
        // Address and time identify the connection.
        Event::Connected => client.since_ms,
        _ => wall_ms(),
    };
    let users = state.ids.iter().filter(|id| &*id.scheme != scheme::IP);
    let users = users.map(|id| format!("{}:{}", id.scheme, without_hash(&id.scheme, &id.id)));
    Entry {
        address: Some(client.remote),
        users: bounded(users, NAMES_BYTES_MAX),
        is_tool: state.drain_class == DrainClass::Tool,
        ..Entry::new(unix_ms, session.0, event)
    }
}

impl Entry {
    /// `None` unless the event is a connection's record.
    pub fn describe_connection(&self) -> Option<String> {
        let Event::Connection(record) = &self.event else {
            return None;
        };
        let (address, state) = (self.address?, record.state.describe());
        let heard = iso_date(record.heard_unix_ms);
        Some(format!(
            "the connection from {address} {state}; last heard {heard}"
        ))
    }
}

impl SessionRecord {
    pub fn new(session: &Session, state: SessionState) -> SessionRecord {
        SessionRecord {
            state,
            timeout_ms: session.timeout_ms(),
            ..SessionRecord::default()
        }
    }

    pub fn set_ephemerals(&mut self, count: usize, paths: impl Iterator<Item = String>) {
        (self.ephemerals, self.paths) = (count, bounded(paths, NAMES_BYTES_MAX));
    }
}

/// The first names, as far as they fit.
fn bounded(names: impl Iterator<Item = String>, bytes_max: usize) -> Vec<String> {
    let mut bytes = 0;
    let fits = |name: &String| {
        bytes += size(name);
        bytes <= bytes_max
    };
    names.take_while(fits).collect()
}

/// JSON takes six bytes for a control character.
fn size(name: &str) -> usize {
    size_of::<String>() + name.len() + 5 * name.matches(char::is_control).count()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unwritten_entries_are_bounded_and_a_failed_write_frees_them() {
        let (client_log, nowhere) = (ClientLog::default(), Path::new("/dev/null"));
        (0..100_000).for_each(|ms| client_log.outage(Outage::Pause, ms));
        let fitting = WAITING_BYTES_MAX.div_ceil(size_of::<Entry>());
        assert_eq!(client_log.entries(nowhere).count(), fitting);
        assert!(client_log.write(nowhere).is_err());
        client_log.outage(Outage::Pause, 1);
        assert_eq!(client_log.entries(nowhere).count(), 1);
    }

    #[test]
    fn names_are_bounded() {
        let count = |letter: &str| bounded(std::iter::repeat(letter.repeat(900)), 2000).len();
        assert_eq!([count("x"), count("\u{1}")], [2, 0]);
    }
}
