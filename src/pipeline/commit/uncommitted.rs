//! On a member: the transactions that are logged but not delivered yet. Their groups stay in memory up to a limit.
//! Those that are not in memory (after a restart, or during a long synchronisation) are read back from the log.

use std::collections::VecDeque;

use base::hooks;
use base::ids::Zxid;
use base::locks::Mutex;
use base::memory::Account;
use storage::{LogHandle, StorageError};

use crate::group::{GROUP_BYTES_MAX, Group};

/// Bytes read from the log at once. Each read loads a whole group, so this must not be a tiny fraction of a group.
const READ_BYTES_MAX: usize = GROUP_BYTES_MAX / 4;
/// Bytes of a leader's transactions that stay in memory after they are logged. Later ones are read back from the log.
const CACHED_BYTES_MAX: usize = 2 * GROUP_BYTES_MAX;

pub(super) struct Uncommitted {
    log: LogHandle,
    /// In log order, possibly with gaps.
    cached: Mutex<VecDeque<Logged>>,
}

struct Logged {
    /// The log's last zxid before this group.
    after: Zxid,
    /// [`LogHandle::appended_bytes`] before this group.
    position: u64,
    group: Group,
}

impl Uncommitted {
    pub(crate) fn new(log: LogHandle) -> Uncommitted {
        let cached = Mutex::default();
        Uncommitted { log, cached }
    }

    /// Caches the group that was just written behind `after`, if the group fits. A group prepared here is always kept,
    /// because it carries the completion handles. The cache takes at most half of `memory`.
    pub(crate) fn push(&self, after: Zxid, group: Group, memory: &Account) {
        let end = self.log.appended_bytes();
        let mut cached = self.cached.lock();
        if let Some(previous) = cached.back().map(|logged| logged.group.last) {
            assert!(
                previous <= after,
                "the log ended at {after}, but {previous} is cached as logged"
            );
        }
        let bytes = cached.front().map_or(0, |first| end - first.position);
        let bytes_max = || hooks::scaled(CACHED_BYTES_MAX.min(memory.limit() / 2));
        if group.is_prepared || bytes == 0 || bytes <= bytes_max() as u64 {
            cached.push_back(Logged {
                after,
                position: end.saturating_sub(group.bytes.len() as u64),
                group,
            });
        }
    }

    /// Takes the next transactions after `applied` from memory. If they are not cached, `Err` is the zxid up to which
    /// the log must be read.
    pub(crate) fn take_cached(&self, applied: Zxid, up_to: Zxid) -> Result<Group, Zxid> {
        let mut cached = self.cached.lock();
        while cached.front().is_some_and(|l| l.group.last <= applied) {
            cached.pop_front();
        }
        let Some(front) = cached.front_mut() else {
            return Err(up_to);
        };
        if front.after > applied {
            return Err(front.after.min(up_to));
        }
        if front.group.last <= up_to {
            return Ok(cached.pop_front().expect("the front entry exists").group);
        }
        let part = front.group.take_up_to(up_to).ok_or(up_to)?;
        front.after = part.last;
        Ok(part)
    }

    /// Reads the next transactions after `after` from the log.
    pub(crate) fn read(&self, after: Zxid, up_to: Zxid) -> Result<Group, StorageError> {
        let mut group = Group {
            last: after,
            ..Group::default()
        };
        let reader = self.log.read_after(after.0);
        let mut reader = reader.expect("only applied entries are purged");
        while group.bytes.len() < hooks::scaled(READ_BYTES_MAX) {
            match reader.next()? {
                Some((zxid, txn)) if zxid <= up_to.0 => {
                    let (zxid, last) = (Zxid(zxid), group.last);
                    assert!(
                        zxid.follows(last),
                        "the log has a hole: {last}, then {zxid}"
                    );
                    group.push(zxid, txn);
                }
                _ => break,
            }
        }
        assert!(
            !group.is_empty(),
            "{up_to} is committed, but the log has nothing between it and {after}"
        );
        Ok(group)
    }

    pub(crate) fn forget_after(&self, zxid: Zxid) {
        let mut cached = self.cached.lock();
        cached.retain(|logged| logged.group.last <= zxid);
    }
}
