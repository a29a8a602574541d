//! Log purging: finds and deletes the prefix of the log that neither a restart nor another member needs.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use base::ids::Zxid;
use proto::txn::TxnHeader;
use rocksdb::ReadOptions;

use super::{KEY_MAX, LogHandle, Store, checked, failed, key};
use crate::group::Txns;
use crate::{StorageError, disk_budget, mark};

/// Size cap for time-based log retention. Retention is also capped at half of the disk space available to the log. A
/// member reads the whole log at startup.
const OLD_BYTES_MAX: u64 = 4 << 30;

impl LogHandle {
    /// Deletes log files whose transactions are all at or below `durable_zxid` (the state's durable marker), but
    /// retains the last `retain_txns` transactions up to that zxid. Returns whether anything was deleted. Call from a
    /// background thread.
    ///
    /// `release` is called before anything is deleted and can veto the purge.
    ///
    /// Only whole files are deleted. A range tombstone would overlap everything and make RocksDB rewrite tables that it
    /// otherwise just moves. Old transactions in a surviving file are harmless.
    pub fn purge(
        &self,
        durable_zxid: i64,
        retain_txns: u64,
        release: impl FnOnce(Purge) -> bool,
    ) -> Result<bool, StorageError> {
        let shared = &*self.shared;
        shared.check_poison()?;
        if shared.room.is_used_up() {
            // A purge writes a little before it frees space, and a failed write is fatal.
            return Ok(false);
        }
        let store = shared.store();
        let Some(up_to) = store.purge_end(durable_zxid, retain_txns)? else {
            return Ok(false);
        };
        assert!(
            up_to <= key(durable_zxid),
            "a purge reaches beyond the state"
        );
        let range = [rocksdb::Range::new(&[], &up_to)];
        // A purge costs two syncs of a small file, so skip purges that free little.
        let bytes = store.db.get_approximate_sizes(&range).iter().sum::<u64>();
        let zxid = i64::from_be_bytes(up_to);
        let purge = Purge {
            up_to: Zxid(zxid),
            is_pressing: disk_budget::is_scarce(&store.dir, bytes),
        };
        if bytes < shared.file_bytes / 2 || !release(purge) {
            return Ok(false);
        }
        match store.purge(zxid) {
            // A snapshot install has replaced this log and removed its directory.
            Err(_) if !Arc::ptr_eq(&store, &shared.store()) => Ok(false),
            purged => purged.map(|()| true),
        }
    }

    /// The zxid up to which the log exceeds the size cap for time-based retention.
    pub fn surplus(&self) -> i64 {
        let store = self.shared.store();
        let bytes = store.bytes_behind(0);
        let free = disk_budget::free_bytes(&store.dir).unwrap_or(u64::MAX - bytes);
        let (begun, next) = if self.shares_disk_with_state() {
            self.compaction_bytes()
        } else {
            (0, 0)
        };
        let space = (bytes + free).saturating_sub(begun + next);
        self.last_beyond(OLD_BYTES_MAX.min(space / 2))
    }

    /// Approximate size of the log from `zxid` on. The last few files are not counted.
    pub fn bytes_from(&self, zxid: i64) -> u64 {
        self.shared.store().bytes_behind(zxid.max(0))
    }

    /// The lowest zxid from which the log's tables take at most `bytes_max` bytes.
    pub(crate) fn last_beyond(&self, bytes_max: u64) -> i64 {
        let store = self.shared.store();
        if store.bytes_behind(0) <= bytes_max {
            return 0;
        }
        let (mut too_many, mut behind) = (0, i64::MAX);
        while behind - too_many > 1 {
            let middle = too_many + (behind - too_many) / 2;
            if store.bytes_behind(middle) > bytes_max {
                too_many = middle
            } else {
                behind = middle
            }
        }
        behind
    }

    /// The zxid of the last group logged before `time_ms`, by the timestamps that the leader assigned. The clocks of
    /// different leaders may be slightly skewed.
    pub fn last_before(&self, time_ms: i64) -> Result<i64, StorageError> {
        let store = self.shared.store();
        let mut read = ReadOptions::default();
        read.fill_cache(false);
        let mut iter = store.db.raw_iterator_opt(read);
        // Each probe reads a whole group. The first probe is at the start, because often nothing is old enough.
        let (mut before, mut middle, mut behind) = (0, 1, self.last_zxid() + 1);
        while behind - before > 1 {
            iter.seek(key(middle));
            let found = iter.item().and_then(|(found, group)| {
                let zxid = i64::from_be_bytes(found.try_into().ok()?);
                let (_, first) = Txns::new(group).next().ok()??;
                (zxid < behind).then_some((zxid, TxnHeader::time_of(first)?))
            });
            match found {
                Some((zxid, time)) if time < time_ms => before = zxid,
                _ => behind = middle,
            }
            middle = before + (behind - before) / 2;
        }
        checked(&iter, &store.dir)?;
        Ok(before)
    }
}

/// The purge that [`LogHandle::purge`] is about to perform.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Purge {
    /// Everything up to this zxid will be deleted.
    pub up_to: Zxid,
    /// The files to delete are larger than the remaining free space.
    pub is_pressing: bool,
}

impl Store {
    /// Approximate size of the tables from `zxid` on.
    fn bytes_behind(&self, zxid: i64) -> u64 {
        let first = key(zxid);
        let range = [rocksdb::Range::new(&first[..], &KEY_MAX[..])];
        self.db.get_approximate_sizes(&range).iter().sum()
    }

    /// The key of the newest group that may be purged. The retained transactions may be large, so they are counted by
    /// their zxids, which are consecutive within an epoch, and not read.
    fn purge_end(&self, durable: i64, mut retain: u64) -> Result<Option<[u8; 8]>, StorageError> {
        let mut read = ReadOptions::default();
        read.fill_cache(false);
        let mut iter = self.db.raw_iterator_opt(read);
        iter.seek_for_prev(key(durable));
        while let Some(Ok(found)) = iter.key().map(<[u8; 8]>::try_from) {
            if retain == 0 {
                return Ok(Some(found));
            }
            let zxid = i64::from_be_bytes(found);
            let skipped = u64::from(Zxid(zxid).counter()).clamp(1, retain);
            retain -= skipped;
            iter.seek_for_prev(key(zxid - skipped as i64));
        }
        checked(&iter, &self.dir)?;
        Ok(None)
    }

    fn purge(&self, up_to: i64) -> Result<(), StorageError> {
        // Files that survived an earlier purge may hold transactions below the mark. Never lower the mark.
        if up_to > self.purged.load(Ordering::Acquire) {
            mark::write_purged(&self.dir, up_to)?;
            self.purged.store(up_to, Ordering::Release);
        }
        let deleted = self.db.delete_file_in_range(&[][..], &key(up_to)[..]);
        deleted.map_err(|e| failed("purging the log", &self.dir, &e))
    }
}
