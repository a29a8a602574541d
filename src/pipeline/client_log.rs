//! The client log: maps each session to its client's address and identities, so that an operator can tell from the
//! transaction log which client made a change. Transactions cannot carry this without diverging from Java's format.

use std::fmt::Write as _;
use std::net::SocketAddr;

use base::ids::SessionId;
use base::locks::Mutex;
use base::logging;
use datatree::auth::{Id, without_hash};

/// Memory limit for entries waiting to be written. While the disk is stalled, further entries are dropped.
const WAITING_BYTES_MAX: usize = 2 << 20;

#[derive(Default)]
pub struct ClientLog {
    waiting: Mutex<Waiting>,
}

/// Lines are formatted later, off the request path.
#[derive(Default)]
struct Waiting {
    /// Session, address, and the authenticated users, if any.
    clients: Vec<(SessionId, SocketAddr, String)>,
    bytes: usize,
}

impl ClientLog {
    pub(crate) fn note(&self, session: SessionId, remote: SocketAddr, ids: &[Id]) {
        let mut waiting = self.waiting.lock();
        if waiting.bytes >= WAITING_BYTES_MAX {
            return;
        }
        let mut users = String::new();
        for (n, Id { scheme, id }) in ids.iter().filter(|id| is_user(id)).enumerate() {
            // Omit the password hash that follows the name.
            let user = without_hash(scheme, id);
            users.push_str(if n == 0 { " " } else { ", " });
            let _ = logging::one_line(&mut users, &format!("{scheme}:{user}"));
        }
        let client = (session, remote, users);
        waiting.bytes += size_of_val(&client) + client.2.len();
        waiting.clients.push(client);
    }

    /// Returns one line for each client recorded since the last call.
    pub fn take(&self) -> String {
        let waiting = std::mem::take(&mut *self.waiting.lock());
        let mut lines = String::new();
        for (session, remote, users) in waiting.clients {
            let _ = writeln!(lines, "{session} {remote}{users}");
        }
        lines
    }
}

/// Excludes the `ip` identity, which every connection has.
fn is_user(id: &Id) -> bool {
    *id.scheme != *"ip"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_line_per_client() {
        let client_log = ClientLog::default();
        let remote = SocketAddr::from(([10, 0, 0, 7], 4711));
        let ids = [
            Id::new("ip", "10.0.0.7"),
            Id::new("digest", "bob:hash="),
            Id::new("sasl", "eve\n0x1 forged"),
        ];
        client_log.note(SessionId(0x10), remote, &ids);
        client_log.note(SessionId(0x11), remote, &ids[..1]);
        let expected = "0x10 10.0.0.7:4711 digest:bob, sasl:eve\\n0x1 forged\n0x11 10.0.0.7:4711\n";
        assert_eq!(client_log.take(), expected);
        assert_eq!(client_log.take(), "");
    }

    #[test]
    fn unwritten_entries_are_bounded() {
        let client_log = ClientLog::default();
        let remote = SocketAddr::from(([10, 0, 0, 7], 4711));
        (0..100_000).for_each(|n| client_log.note(SessionId(n), remote, &[]));
        assert!(client_log.take().len() < WAITING_BYTES_MAX + 100);
    }
}
