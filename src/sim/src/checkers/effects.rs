//! The effects of client writes, whichever members forwarded or resent them. Each write stores a
//! value that no other write stores, so these checks do not rely on the numbers that servers
//! assign.
//!
//! - **Exactly once**: a write takes effect once if the client is told so, never if the client gets
//!   an error, and at most once if the connection is lost first.
//! - **Order**: a session's writes take effect in the order sent, and a connection loses only its
//!   last writes.
//! - **Moved sessions**: a client that has resumed its session and synced has seen all effects of
//!   earlier connections.

use std::collections::BTreeMap;

use base::ids::{SessionId, Zxid};
use proto::{ErrorCode, EventType};

use super::{Verdict, violated};
use crate::truth::Truth;

const ONCE: &str = "exactly once";
const ORDER: &str = "order of writes";
const MOVED: &str = "moved session";

#[derive(Default)]
pub struct Effects {
    /// By value. A client's values count up.
    writes: BTreeMap<u64, Write>,
    sessions: BTreeMap<SessionId, Session>,
    /// Servers may reject a write without a transaction, which looks like a lost write if the
    /// response is lost too.
    pub has_local_refusals: bool,
}

#[derive(Clone, Copy)]
struct Write {
    session: SessionId,
    /// A client's connections count up.
    connection: u64,
    /// [`Session::failures`] when the write was sent.
    failures_before: u64,
    fate: Fate,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fate {
    Undecided,
    Applied(Zxid),
    Failed(ErrorCode),
}

#[derive(Default)]
struct Session {
    /// The values that have taken effect, in that order.
    applied: Vec<u64>,
    /// The number of error transactions, which do not say what the write was.
    failures: u64,
    /// The newest connection on which a sync has completed.
    synced_connection: u64,
}

impl Effects {
    pub fn sent(&mut self, value: u64, session: SessionId, connection: u64) {
        let write = Write {
            session,
            connection,
            failures_before: self.sessions.entry(session).or_default().failures,
            fate: Fate::Undecided,
        };
        self.writes.insert(value, write);
    }

    /// Checks the newest committed transaction.
    pub fn committed(&mut self, truth: &Truth) -> Verdict {
        let Some(txn) = truth.committed.last() else {
            return Ok(());
        };
        let Some(session) = self.sessions.get_mut(&txn.session) else {
            return Ok(());
        };

        session.failures += u64::from(txn.error != ErrorCode::OK);
        let first = truth.changes.partition_point(|(at, ..)| *at < txn.zxid);
        truth.changes[first..]
            .iter()
            .filter(|(.., kind)| *kind != EventType::NODE_CHILDREN_CHANGED)
            .filter_map(|(_, path, _)| truth.node(path, txn.zxid)?.data[..].try_into().ok())
            .try_for_each(|data| self.applied(u64::from_be_bytes(data), txn.zxid))
    }

    fn applied(&mut self, value: u64, zxid: Zxid) -> Verdict {
        let Some(write) = self.writes.get(&value).copied() else {
            return Ok(());
        };

        let id = write.session;
        let wrong = |name, why: String| {
            let what = format!("session {id}: write {value:#x} takes effect at {zxid}, {why}");
            violated(name, what)
        };

        let session = self.sessions.entry(id).or_default();
        match write.fate {
            Fate::Undecided => {}
            Fate::Applied(before) => return wrong(ONCE, format!("and did so at {before}")),
            Fate::Failed(error) => return wrong(ONCE, format!("after the client got {error}")),
        }
        if write.connection < session.synced_connection {
            return wrong(MOVED, "after the client has resumed and synced".to_owned());
        }
        if let Some(later) = session.applied.last().filter(|last| **last > value) {
            return wrong(ORDER, format!("after write {later:#x}"));
        }

        let is_skipped = |earlier: &Write| {
            earlier.connection == write.connection
                && earlier.fate == Fate::Undecided
                && earlier.failures_before == session.failures
        };
        if !self.has_local_refusals && self.writes.get(&(value - 1)).is_some_and(is_skipped) {
            return wrong(ORDER, "but the previous write has not".to_owned());
        }

        session.applied.push(value);
        let fate = Fate::Applied(zxid);
        self.writes.insert(value, Write { fate, ..write });
        Ok(())
    }

    /// Checks the response to a write.
    pub fn answered(&mut self, value: u64, zxid: Zxid, error: ErrorCode) -> Verdict {
        let write = self.writes.get_mut(&value).expect("the write was sent");
        match (write.fate, error) {
            (Fate::Applied(at), ErrorCode::OK) if at == zxid => {}
            (Fate::Undecided, error) if error != ErrorCode::OK => write.fate = Fate::Failed(error),
            (fate, _) => {
                let id = write.session;
                let what = format!("session {id}: write {value:#x} is {fate:x?}");
                return violated(ONCE, format!("{what}, and gets {error} at {zxid}"));
            }
        }
        Ok(())
    }

    /// Checks the response to a sync.
    pub fn synced(&mut self, id: SessionId, connection: u64, zxid: Zxid) -> Verdict {
        let session = self.sessions.entry(id).or_default();
        if std::mem::replace(&mut session.synced_connection, connection) == connection {
            return Ok(());
        }

        let mut newest_first = session.applied.iter().rev().map(|v| self.writes[v]);
        let earlier = newest_first.find(|write| write.connection < connection);
        match earlier.map(|write| write.fate) {
            Some(Fate::Applied(at)) if at > zxid => violated(
                MOVED,
                format!("session {id} has resumed, and syncs to {zxid} without its write at {at}"),
            ),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SESSION: SessionId = SessionId(7);

    /// Writes 1 and 2 were sent on the first connection, and write 3 on the second.
    fn three_writes() -> Effects {
        let mut effects = Effects::default();
        for (value, connection) in [(1, 1), (2, 1), (3, 2)] {
            effects.sent(value, SESSION, connection);
        }
        effects
    }

    fn checker(verdict: Verdict) -> Option<&'static str> {
        verdict.err().map(|violation| violation.checker)
    }

    #[test]
    fn a_write_takes_effect_as_often_as_the_client_is_told() {
        let mut effects = three_writes();
        let ok = ErrorCode::OK;
        let error = ErrorCode::NODE_EXISTS;
        assert_eq!(checker(effects.answered(1, Zxid(5), ok)), Some(ONCE));
        assert_eq!(effects.applied(1, Zxid(5)), Ok(()));
        assert_eq!(checker(effects.applied(1, Zxid(6))), Some(ONCE));
        assert_eq!(checker(effects.answered(1, Zxid(6), error)), Some(ONCE));
        assert_eq!(effects.answered(1, Zxid(5), ok), Ok(()));
        assert_eq!(effects.answered(2, Zxid(6), error), Ok(()));
        assert_eq!(checker(effects.applied(2, Zxid(7))), Some(ONCE));
    }

    #[test]
    fn only_the_last_writes_of_a_connection_may_be_lost() {
        let mut effects = three_writes();
        assert_eq!(checker(effects.applied(2, Zxid(5))), Some(ORDER));
        assert_eq!(effects.applied(3, Zxid(5)), Ok(()));
        assert_eq!(checker(effects.applied(1, Zxid(6))), Some(ORDER));
    }

    #[test]
    fn a_sync_on_a_new_connection_decides_the_earlier_writes() {
        let mut effects = three_writes();
        assert_eq!(effects.applied(1, Zxid(5)), Ok(()));
        assert_eq!(checker(effects.synced(SESSION, 2, Zxid(4))), Some(MOVED));
        assert_eq!(checker(effects.applied(2, Zxid(6))), Some(MOVED));
        assert_eq!(effects.applied(3, Zxid(6)), Ok(()));
    }
}
