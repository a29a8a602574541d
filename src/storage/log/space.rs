//! Disk space accounting for the log and the state: how much can still be appended while leaving enough space to
//! restart.

use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;

use super::LogHandle;
use crate::StorageError;
use crate::disk_budget::{self, DiskBudget, Headroom};

/// The temporary disk space that a compaction of the state needs.
#[derive(Clone)]
pub(crate) enum CompactionSpace {
    /// Space reserved for the next compaction. Deletes and checkpoints may use it, because they make the compaction
    /// smaller.
    Needs(u64),
    /// A compaction is running and space is low. The tables in `dir` will grow to `end_bytes`, and nothing else may use
    /// that space.
    Begun { dir: PathBuf, end_bytes: u64 },
}

impl LogHandle {
    /// How much may still be appended before the disk is full.
    pub fn left(&self) -> Headroom {
        let shared = &*self.shared;
        if !self.shares_disk_with_state() {
            return shared.room.left(self.unwritten(), 0, 0);
        }
        let (begun, next) = self.compaction_bytes();
        let (taken, behind) = (self.unwritten() + begun, self.bytes_behind());
        // A checkpoint writes the path of each deleted node before the log can be purged, so deletes must leave space
        // for that.
        let (appended, before) = (self.appended_bytes(), &shared.bytes_before_reserve);
        let deletes = behind.min(appended.saturating_sub(before.load(Ordering::Relaxed)));
        let left = shared.room.left(taken + deletes, behind - deletes, next);
        if left.bytes >= left.reserved {
            before.store(appended, Ordering::Relaxed);
        }
        left
    }

    /// How much may still be appended before the state's disk is full, if that is a different disk. Uses a cached
    /// value, because that disk may hang.
    pub fn state_disk_headroom(&self) -> Option<Headroom> {
        let left = (*self.shared.state_disk_headroom.lock())?;
        Some(left.before_checkpoint_of(self.bytes_behind()))
    }

    /// The bytes that a running compaction has yet to write, and the bytes that the next compaction needs.
    pub(crate) fn compaction_bytes(&self) -> (u64, u64) {
        let merge = self.shared.merge.lock().clone();
        match merge {
            CompactionSpace::Needs(bytes) => (0, bytes),
            CompactionSpace::Begun { dir, end_bytes } => (
                end_bytes.saturating_sub(disk_budget::bytes_of(&dir, ".sst")),
                0,
            ),
        }
    }

    /// Whether `bytes` can be written to `dir` without forcing this server to reject writes.
    pub(crate) fn has_spare_space_at(&self, dir: &Path, bytes: u64) -> bool {
        let is_beside = disk_budget::is_same_disk(dir, &self.shared.store().dir);
        !is_beside || self.left().has_spare_space(bytes)
    }

    /// Memtable bytes that still have to be flushed, either now or at the next startup.
    pub(crate) fn unwritten(&self) -> u64 {
        let memtables = rocksdb::properties::CUR_SIZE_ALL_MEM_TABLES;
        crate::db::property(&self.shared.store().db, memtables)
    }

    /// Whether appending `bytes` leaves enough space to restart.
    pub fn has_space(&self, bytes: usize) -> bool {
        let room = &self.shared.room;
        room.is_startable(self.unwritten(), bytes as u64)
    }

    /// Fails if appending `bytes` would use the space needed to restart. An ensemble member cannot reject the leader's
    /// transactions, so it stops before writing them and can then restart any number of times.
    pub fn check_space(&self, bytes: usize) -> Result<(), StorageError> {
        let shared = &*self.shared;
        if !self.has_space(bytes) {
            shared.room.mark_out_of_space();
            Err(StorageError::NoSpace {
                place: shared.store().dir.clone(),
                why: "the remaining space is reserved for a restart".to_owned(),
            })
        } else {
            Ok(())
        }
    }

    pub(crate) fn ensure_ballast(&self) {
        self.shared.room.ensure_ballast();
    }

    /// Records whether the state directory `dir` is on the same disk as the log.
    pub(crate) fn set_state_dir(&self, dir: &Path) {
        let is_beside = disk_budget::is_same_disk(dir, &self.shared.store().dir);
        let beside = &self.shared.shares_disk_with_state;
        beside.store(is_beside, Ordering::Relaxed);
    }

    pub(crate) fn shares_disk_with_state(&self) -> bool {
        self.shared.shares_disk_with_state.load(Ordering::Relaxed)
    }

    /// Records how many of the appended bytes have been checkpointed.
    pub(crate) fn in_state(&self, bytes: i64) {
        self.shared.bytes_in_state.store(bytes, Ordering::Relaxed);
    }

    /// Reserves space for a compaction of the state, and caches the resulting headroom of `room`, the state's disk.
    pub(crate) fn set_aside(&self, merge: CompactionSpace, room: &DiskBudget) {
        *self.shared.merge.lock() = merge;
        if !self.shares_disk_with_state() {
            let (begun, next) = self.compaction_bytes();
            let left = room.left(begun, 0, next);
            *self.shared.state_disk_headroom.lock() = Some(left);
        }
    }

    /// Log bytes not yet checkpointed, which a restart would replay.
    pub(crate) fn bytes_behind(&self) -> u64 {
        let in_state = self.shared.bytes_in_state.load(Ordering::Relaxed);
        self.appended_bytes().saturating_add_signed(-in_state)
    }
}
