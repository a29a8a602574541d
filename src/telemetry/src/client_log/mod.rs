//! The client log: who had each session, how its connections and the session ended, and when this
//! server could not respond. `ferrokeeper session` and `ferrokeeper history` read the log.
//! Transactions cannot carry these facts without diverging from Java's format, and Java has no
//! equivalent.
//!
//! Nothing is recorded per request. Entries wait in memory, under a leaf lock, for a thread that no
//! client waits for.

mod entry;
mod files;

use std::io;
use std::path::Path;
use std::sync::Arc;

use base::locks::Mutex;
pub use entry::{
    ClientEvent, ClientLogEntry, ConnectionRecord, ConnectionState, Outage, SessionRecord,
    SessionState,
};
pub use files::read;

use crate::metrics::LabeledCounters;

/// Memory limit for entries waiting to be written. While the disk is stalled or full, further
/// entries are dropped.
const WAITING_BYTES_MAX: usize = 4 << 20;
/// Limit on the users, or the paths, of one entry.
pub const NAMES_BYTES_MAX: usize = 2 << 10;

pub struct ClientLog {
    waiting: Mutex<Waiting>,
    /// Counts how the connections of sessions have ended.
    pub disconnects: LabeledCounters<ConnectionState>,
    /// Counts the expired sessions, by the end of their last connection to this server.
    pub(crate) expiries: LabeledCounters<ConnectionState>,
}

impl Default for ClientLog {
    fn default() -> ClientLog {
        let mut ends = ConnectionState::ALL.to_vec();
        ends.retain(|state| *state != ConnectionState::Open);
        ClientLog {
            waiting: Mutex::default(),
            disconnects: LabeledCounters::new(&ends),
            expiries: LabeledCounters::new(&ends),
        }
    }
}

#[derive(Default)]
struct Waiting {
    entries: Vec<ClientLogEntry>,
    bytes: usize,
    /// The entries that are being written, which readers may not find in the files yet.
    writing: Arc<Vec<ClientLogEntry>>,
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
    pub fn entries(&self, data_dir: &Path) -> impl Iterator<Item = ClientLogEntry> + use<> {
        let waiting = self.waiting.lock();
        let unwritten = [&waiting.writing[..], &waiting.entries[..]].concat();
        drop(waiting);
        read(data_dir).chain(unwritten)
    }

    /// Logs the last connection of an expired session, counts the expiry by that connection's
    /// state, and queues the entry as an incident.
    pub fn push_expired(&self, mut entry: ClientLogEntry) {
        let connection = entry.describe_connection().unwrap_or_default();
        tracing::info!(
            "session {} has expired. At this server, {connection}",
            entry.session
        );

        if let ClientEvent::Connection(record) = entry.event {
            self.expiries.add(record.state, 1);
        }
        entry.is_of_expiry = true;
        self.push(entry);
    }

    /// Queues an entry for the next write. Drops the entry if the queue is full.
    pub fn push(&self, entry: ClientLogEntry) {
        let names = match &entry.event {
            ClientEvent::Session(record) => &record.paths,
            _ => &entry.users,
        };
        let bytes =
            size_of::<ClientLogEntry>() + names.iter().map(|name| size(name)).sum::<usize>();

        let mut waiting = self.waiting.lock();
        if waiting.bytes < WAITING_BYTES_MAX {
            waiting.bytes += bytes;
            waiting.entries.push(entry);
        }
    }
}

impl SessionRecord {
    pub fn set_ephemerals(&mut self, count: usize, paths: impl Iterator<Item = String>) {
        self.ephemerals = count;
        self.paths = bounded(paths, NAMES_BYTES_MAX);
    }
}

/// The first names, as far as they fit.
pub fn bounded(names: impl Iterator<Item = String>, bytes_max: usize) -> Vec<String> {
    let mut bytes = 0;
    let fits = |name: &String| {
        bytes += size(name);
        bytes <= bytes_max
    };
    names.take_while(fits).collect()
}

/// The bytes that a name is charged for. JSON takes six bytes for a control character.
fn size(name: &str) -> usize {
    size_of::<String>() + name.len() + 5 * name.matches(char::is_control).count()
}

#[cfg(test)]
mod tests {
    use base::ids::SessionId;
    use base::time::WallTime;

    use super::*;

    #[test]
    fn unwritten_entries_are_bounded_and_a_failed_write_frees_them() {
        let client_log = ClientLog::default();
        let nowhere = Path::new("/dev/null");
        let refusal = |ms| {
            ClientLogEntry::new(
                WallTime::from_millis(ms),
                SessionId(1),
                ClientEvent::Refused,
            )
        };
        (0..100_000).for_each(|ms| client_log.push(refusal(ms)));
        let fitting = WAITING_BYTES_MAX.div_ceil(size_of::<ClientLogEntry>());
        assert_eq!(client_log.entries(nowhere).count(), fitting);
        assert!(client_log.write(nowhere).is_err());
        client_log.push(refusal(1));
        assert_eq!(client_log.entries(nowhere).count(), 1);
    }

    #[test]
    fn names_are_bounded() {
        let count = |letter: &str| bounded(std::iter::repeat(letter.repeat(900)), 2000).len();
        assert_eq!([count("x"), count("\u{1}")], [2, 0]);
    }
}
