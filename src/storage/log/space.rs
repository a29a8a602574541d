//! The space that the log needs on its disk, and the state beside it: how much may still be appended, so that the next start
//! has enough.

use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;

use super::LogHandle;
use crate::storage::StorageError;
use crate::storage::room::{self, Left, Room};

/// The space that a merge of the state needs for a while.
#[derive(Clone)]
pub(in crate::storage) enum Merge {
    /// Deletes and checkpoints may use these bytes: they make the merge smaller.
    Needs(u64),
    /// A merge is under way, and space is short. The tables in `dir` grow to `end_bytes`, and nobody else gets that space.
    Begun { dir: PathBuf, end_bytes: u64 },
}

impl LogHandle {
    /// How much may still be appended before the disk is full.
    pub fn left(&self) -> Left {
        let shared = &*self.shared;
        if !self.has_state_beside() {
            return shared.room.left(self.unwritten(), 0, 0);
        }
        let (begun, next) = self.merge_bytes();
        let (taken, behind) = (self.unwritten() + begun, self.bytes_behind());
        // A checkpoint writes the path of each deleted node, and the log is not purged before. So deletes leave that space.
        let (appended, before) = (self.appended_bytes(), &shared.bytes_before_reserve);
        let deletes = behind.min(appended.saturating_sub(before.load(Ordering::Relaxed)));
        let left = shared.room.left(taken + deletes, behind - deletes, next);
        if left.bytes >= left.reserved {
            before.store(appended, Ordering::Relaxed);
        }
        left
    }

    /// How much may still be appended before the state's disk is full, if that is another one. This does not ask that disk,
    /// which may hang.
    pub fn left_for_state(&self) -> Option<Left> {
        let left = (*self.shared.left_for_state.lock())?;
        Some(left.before_checkpoint_of(self.bytes_behind()))
    }

    /// The bytes that a merge under way still has to write, and those that the next merge needs.
    pub(in crate::storage) fn merge_bytes(&self) -> (u64, u64) {
        let merge = self.shared.merge.lock().clone();
        match merge {
            Merge::Needs(bytes) => (0, bytes),
            Merge::Begun { dir, end_bytes } => {
                (end_bytes.saturating_sub(room::bytes_of(&dir, ".sst")), 0)
            }
        }
    }

    /// Whether `bytes` may be written to `dir` without this server having to refuse writes.
    pub(in crate::storage) fn has_place_at(&self, dir: &Path, bytes: u64) -> bool {
        let is_beside = room::is_same_disk(dir, &self.shared.store().dir);
        !is_beside || self.left().has_place_beside(bytes)
    }

    /// Bytes that are not in tables yet and have to be written there, now or by the next start.
    pub(in crate::storage) fn unwritten(&self) -> u64 {
        let memtables = rocksdb::properties::CUR_SIZE_ALL_MEM_TABLES;
        let memtables = self.shared.store().db.property_int_value(memtables);
        memtables.ok().flatten().unwrap_or(0)
    }

    /// Whether `bytes` more leave the space that the next start needs.
    pub fn has_room(&self, bytes: usize) -> bool {
        let room = &self.shared.room;
        room.is_startable(self.unwritten(), bytes as u64)
    }

    /// An error if `bytes` more would take the space that the next start needs. For a member, which cannot refuse the
    /// leader's transactions: it stops before it writes them, and can start again any number of times.
    pub fn check_room(&self, bytes: usize) -> Result<(), StorageError> {
        let shared = &*self.shared;
        match self.has_room(bytes) {
            false => {
                shared.room.outgrown();
                Err(StorageError::NoSpace {
                    place: shared.store().dir.clone(),
                    why: "the rest is kept for a restart".to_owned(),
                })
            }
            true => Ok(()),
        }
    }

    pub(in crate::storage) fn keep_ballast(&self) {
        self.shared.room.keep_ballast();
    }

    /// Notes whether the state, in `dir`, is on the disk of the log.
    pub(in crate::storage) fn has_state_at(&self, dir: &Path) {
        let is_beside = room::is_same_disk(dir, &self.shared.store().dir);
        let beside = &self.shared.has_state_beside;
        beside.store(is_beside, Ordering::Relaxed);
    }

    pub(in crate::storage) fn has_state_beside(&self) -> bool {
        self.shared.has_state_beside.load(Ordering::Relaxed)
    }

    /// Notes how many of the appended bytes the state holds.
    pub(in crate::storage) fn in_state(&self, bytes: i64) {
        self.shared.bytes_in_state.store(bytes, Ordering::Relaxed);
    }

    /// Notes how much space a merge of the state needs for a while, and what that leaves of `room`, the state's disk.
    pub(in crate::storage) fn set_aside(&self, merge: Merge, room: &Room) {
        *self.shared.merge.lock() = merge;
        if !self.has_state_beside() {
            let (begun, next) = self.merge_bytes();
            let left = room.left(begun, 0, next);
            *self.shared.left_for_state.lock() = Some(left);
        }
    }

    /// Bytes that the state does not hold: a restart would replay them.
    pub(in crate::storage) fn bytes_behind(&self) -> u64 {
        let in_state = self.shared.bytes_in_state.load(Ordering::Relaxed);
        self.appended_bytes().saturating_add_signed(-in_state)
    }
}
