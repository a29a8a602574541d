//! How much can still be appended while leaving enough space for the next snapshot, and to restart.

use std::sync::atomic::Ordering;

use super::LogHandle;
use crate::StorageError;
use crate::disk::budget::{DiskBudget, Headroom};

impl LogHandle {
    /// How much may still be appended before the disk is full.
    pub fn left(&self) -> Headroom {
        let snapshot_bytes = self.shared.snapshot_bytes.load(Ordering::Relaxed);
        self.shared.budget.headroom(snapshot_bytes)
    }

    /// How much may still be appended before the disk of dataDir is full, if that is a different
    /// disk. Uses a cached value, because that disk may hang.
    pub fn state_disk_headroom(&self) -> Option<Headroom> {
        *self.shared.state_disk_headroom.lock()
    }

    /// Whether appending `bytes` leaves enough space to restart.
    pub fn has_space(&self, bytes: usize) -> bool {
        self.shared.budget.can_restart_after(bytes as u64)
    }

    /// Fails if appending `bytes` would use the space needed to restart. An ensemble member cannot
    /// reject the leader's transactions, so it stops before writing them and can then restart any
    /// number of times.
    pub fn check_space(&self, bytes: usize) -> Result<(), StorageError> {
        if self.has_space(bytes) {
            return Ok(());
        }
        self.shared.budget.mark_out_of_space();
        Err(StorageError::NoSpace {
            place: self.shared.config.data_log_dir.clone(),
            why: "the remaining space is reserved for a restart".to_owned(),
        })
    }

    pub(crate) fn budget(&self) -> &DiskBudget {
        &self.shared.budget
    }

    /// Reserves space for a snapshot, on the log's disk or on `other_disk`.
    pub(crate) fn reserve(&self, snapshot_bytes: u64, other_disk: Option<&DiskBudget>) {
        match other_disk.map(|budget| budget.headroom(snapshot_bytes)) {
            None => self
                .shared
                .snapshot_bytes
                .store(snapshot_bytes, Ordering::Relaxed),
            left => *self.shared.state_disk_headroom.lock() = left,
        }
    }
}
