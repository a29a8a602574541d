//! On a member: the transactions that are proposed but not delivered yet. They stay in memory at
//! least until they are durable. Those that are not in memory (after a restart, or during a long
//! synchronisation) are read back from the log.

use std::collections::VecDeque;

use base::hooks;
use base::ids::Zxid;
use base::locks::{Mutex, Rank};
use base::memory::Account;
use storage::{LogHandle, StorageError};

use crate::group::{GROUP_BYTES_MAX, Group};

/// Bytes read from the log at once. Each read loads a whole group, so this must not be a tiny
/// fraction of a group.
const READ_BYTES_MAX: usize = GROUP_BYTES_MAX / 4;
/// Beyond this size, the cache drops a leader's transactions once they are durable.
const CACHED_BYTES_MAX: usize = 2 * GROUP_BYTES_MAX;

/// The undelivered transactions: a cache of groups, backed by the log.
pub(super) struct Uncommitted {
    log: LogHandle,
    cache: Mutex<Cache>,
}

struct Cache {
    /// In log order, possibly with gaps.
    entries: VecDeque<CachedGroup>,
    /// The end of the log, including what is not written yet.
    last: Zxid,
    /// The total size of all groups so far.
    pushed_bytes: u64,
}

struct CachedGroup {
    /// The log's last zxid before this group.
    after: Zxid,
    /// [`Cache::pushed_bytes`] before this group.
    position: u64,
    group: Group,
}

impl Uncommitted {
    pub(crate) fn new(log: LogHandle) -> Uncommitted {
        // Dropping a group releases its permits.
        let cache = Rank::AboveLeaves.mutex(Cache {
            entries: VecDeque::new(),
            last: log.last_zxid(),
            pushed_bytes: 0,
        });
        Uncommitted { log, cache }
    }

    /// Caches the group that is appended to the log next.
    pub(crate) fn push(&self, group: Group) {
        let mut cache = self.cache.lock();
        let after = std::mem::replace(&mut cache.last, group.last);
        let position = cache.pushed_bytes;
        cache.pushed_bytes += group.memory_bytes() as u64;
        cache.entries.push_back(CachedGroup {
            after,
            position,
            group,
        });
    }

    /// Evicts old groups that can be read back from the log, which ends at `durable`. The newest
    /// groups are kept, up to half of `memory` or [`CACHED_BYTES_MAX`], whichever is less. A group
    /// prepared here is always kept, because the group carries the completion handles.
    pub(crate) fn trim(&self, durable: Zxid, memory: &Account) {
        let bytes_max = hooks::scaled(CACHED_BYTES_MAX.min(memory.limit() / 2));
        let mut cache = self.cache.lock();
        let kept_from = cache.pushed_bytes.saturating_sub(bytes_max as u64);
        let oldest = cache.entries.front();
        let is_over_limit = oldest.is_some_and(|oldest| oldest.position < kept_from);
        if !is_over_limit {
            return;
        }

        cache.entries.retain(|entry| {
            let is_recent = entry.position >= kept_from;
            let is_durable = entry.group.last <= durable;
            is_recent || !is_durable || entry.group.is_prepared
        });
    }

    /// Takes the next group after `applied` from the cache, but no transaction beyond `up_to`. If
    /// the next transactions are not cached, `Err` is the zxid up to which the log must be read.
    ///
    /// For example, the cache has one group with zxids 8 to 12, and `up_to` is 10. If `applied` is
    /// 5, the result is `Err(7)`. If `applied` is 7, the result is 8 to 10, and the cache keeps 11
    /// and 12.
    pub(crate) fn take_cached(&self, applied: Zxid, up_to: Zxid) -> Result<Group, Zxid> {
        let entries = &mut self.cache.lock().entries;
        while entries
            .front()
            .is_some_and(|entry| entry.group.last <= applied)
        {
            entries.pop_front();
        }

        let Some(front) = entries.front_mut() else {
            return Err(up_to);
        };
        if front.after > applied {
            return Err(front.after.min(up_to));
        }

        if front.group.last <= up_to {
            return Ok(entries.pop_front().expect("the front entry exists").group);
        }
        let part = front.group.take_up_to(up_to).ok_or(up_to)?;
        front.after = part.last;
        Ok(part)
    }

    /// Reads the transactions that follow `after` from the log, up to `up_to` or about
    /// [`READ_BYTES_MAX`]. Panics if the log has none or has a hole, because they are committed.
    pub(crate) fn read(&self, after: Zxid, up_to: Zxid) -> Result<Group, StorageError> {
        let mut group = Group {
            last: after,
            ..Group::default()
        };
        let reader = self.log.read_after(after);
        let mut reader = reader.expect("only applied entries are purged");

        while group.bytes.len() < hooks::scaled(READ_BYTES_MAX) {
            match reader.next()? {
                Some((zxid, txn)) if zxid <= up_to => {
                    let last = group.last;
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

    /// Drops each group that ends after `zxid`, which becomes the end of the log. If a dropped
    /// group began earlier, that part is read from the log when needed.
    pub(crate) fn truncate_after(&self, zxid: Zxid) {
        let mut cache = self.cache.lock();
        cache.entries.retain(|entry| entry.group.last <= zxid);
        cache.last = zxid;
    }
}
