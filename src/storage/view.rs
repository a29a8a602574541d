//! A read-only view of the stores for another process. The view takes no lock, so a server may be writing concurrently.
//!
//! A view is consistent: the state is exact at its marker, and the log has everything after the marker. The state is
//! opened first. Opening is retried if the server purges the log past the marker or deletes a file between two steps.
//! The view may include transactions that were appended but not yet synced. On a standalone server, a crash could leave
//! the same data. On an ensemble member, the caller must exclude uncommitted transactions.

use std::path::{Path, PathBuf};
use std::time::Duration;

use proto::additions::identity::{EnsembleId, MemberRecord};

use crate::disk_budget::{self, DiskBudget};
use crate::epochs::Epochs;
use crate::layout;
use crate::log::LogHandle;
use crate::salvage::Salvaged;
use crate::state::StateView;
use crate::{Restore, StorageConfig, StorageError, identity, install};

/// Maximum number of attempts to open a view. An attempt fails if it races with a purge or a snapshot install.
const ATTEMPTS: usize = 20;
const PAUSE: Duration = Duration::from_millis(100);

pub struct View {
    pub log: LogHandle,
    pub epochs: Epochs,
    /// Set if the data may be incomplete.
    pub salvaged: Option<Salvaged>,
    /// `None` if no checkpoint could be salvaged.
    pub(super) state: Option<StateView>,
    pub(super) state_dir: PathBuf,
}

impl View {
    pub fn open(config: &StorageConfig) -> Result<View, StorageError> {
        let mut attempts = 0;
        loop {
            attempts += 1;
            match attempt(config) {
                // Retrying does not help.
                Err(error @ (StorageError::Foreign { .. } | StorageError::NewerFormat { .. })) => {
                    return Err(error);
                }
                Err(_) if attempts < ATTEMPTS => std::thread::sleep(PAUSE),
                result => return result,
            }
        }
    }

    /// The number of files that a view would keep open.
    pub fn table_count(config: &StorageConfig) -> Result<usize, StorageError> {
        let (log_root, state_root) = layout::find(config)?;
        let dirs: [PathBuf; 2] = install::in_use(&log_root, &state_root)?.into();
        let entries = dirs
            .iter()
            .flat_map(|dir| std::fs::read_dir(dir.join("db")));
        let paths = entries.flatten().flatten().map(|entry| entry.path());
        Ok(paths
            .filter(|path| path.extension().is_some_and(|end| end == "sst"))
            .count())
    }

    /// The zxid that the state reflects.
    pub fn marker(&self) -> i64 {
        self.state.as_ref().map_or(0, StateView::marker)
    }

    /// Passes the state to `into`, ending with the marker. The caller reads the log after the marker.
    pub fn restore(&self, into: &mut dyn Restore) -> Result<(), StorageError> {
        match &self.state {
            Some(state) => state.restore(into)?,
            None => into.marker(0),
        }
        Ok(())
    }

    /// Whether `bytes` can be written to `dir` without forcing the server to reject writes.
    pub fn has_spare_space(&self, dir: &Path, bytes: u64) -> bool {
        if !disk_budget::is_same_disk(dir, &self.state_dir) {
            return self.log.has_spare_space_at(dir, bytes);
        }
        // The server reserves space for a checkpoint and for a subsequent compaction, which writes no more than it
        // reads.
        let tables = disk_budget::bytes_of(&self.state_dir.join("db"), ".sst");
        let bytes = bytes + tables + 2 * self.log_bytes_behind();
        let left = DiskBudget::of(&self.state_dir).left(0, 0, 0);
        left.has_spare_space(bytes) && self.log.has_spare_space_at(dir, bytes)
    }

    /// Approximate log bytes not yet checkpointed.
    fn log_bytes_behind(&self) -> u64 {
        if self.log.last_zxid() > self.marker() {
            self.log.bytes_from(self.marker() + 1) + self.log.unwritten()
        } else {
            0
        }
    }

    /// See [`data_identity`].
    pub fn identity(&self) -> Option<EnsembleId> {
        identity_in(self.epochs.record())
    }

    /// The last zxid of a member's log that is known to be committed.
    pub fn committed(&self) -> i64 {
        self.epochs.committed().unwrap_or(0).max(self.marker())
    }
}

/// The identity of the ensemble or standalone server whose history the stores hold, if that is settled.
pub fn data_identity(config: &StorageConfig) -> Result<Option<EnsembleId>, StorageError> {
    Ok(identity_in(&identity::read(&layout::find(config)?.1)?))
}

fn identity_in(record: &MemberRecord) -> Option<EnsembleId> {
    let confirmed = record.identity.filter(|identity| identity.is_confirmed);
    let of_standalone = record.standalone.map(|run| run.id);
    of_standalone.or(confirmed.map(|identity| identity.id))
}

pub(super) fn attempt(config: &StorageConfig) -> Result<View, StorageError> {
    let (log_root, state_root) = layout::find(config)?;
    let (log_dir, state_dir) = install::in_use(&log_root, &state_root)?;
    let state = StateView::open(&state_dir)?;
    // Read before the log: if the marks say that the tree is no longer fuzzy, the log then has the necessary
    // transactions.
    let epochs = Epochs::open(&state_root)?;
    let log = LogHandle::view(&log_dir, config)?;
    crate::check_pair(&log_dir, &log, state.marker())?;
    crate::check_whole(&log_dir, &log, state.marker())?;
    Ok(View {
        log,
        epochs,
        salvaged: None,
        state: Some(state),
        state_dir,
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::salvage::Scan;
    use crate::testing::golden_txns;
    use crate::{group, open};

    #[test]
    fn view_sees_appends_and_changes_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let config = StorageConfig::new(dir.path());
        assert!(View::open(&config).is_err(), "there is nothing yet");
        let mut store = open(&config, &mut Scan::default()).unwrap();
        let txns = golden_txns();
        let mut zxids = Vec::new();
        for (zxid, txn) in txns.iter().take(5) {
            let mut bytes = Vec::new();
            group::push(&mut bytes, txn);
            store.log.append(*zxid, &bytes).unwrap();
            zxids.push(*zxid);
        }
        for _ in 0..2 {
            let view = View::open(&config).unwrap();
            view.restore(&mut Scan::default()).unwrap();
            assert_eq!(view.marker(), 0);
            let mut found = Vec::new();
            let mut reader = view.log.read_from(0);
            while let Some((zxid, _)) = reader.next().unwrap() {
                found.push(zxid);
            }
            assert_eq!(found, zxids);
        }
        // The writer continues while the view is open, and a new view sees the append.
        let (zxid, txn) = &txns[5];
        let mut bytes = Vec::new();
        group::push(&mut bytes, txn);
        store.log.append(*zxid, &bytes).unwrap();
        assert_eq!(View::open(&config).unwrap().log.last_zxid(), *zxid);
    }

    #[test]
    fn view_rejects_log_with_gap() {
        let dir = tempfile::tempdir().unwrap();
        let config = StorageConfig {
            warm_log: false,
            ..StorageConfig::new(dir.path())
        };
        let mut store = open(&config, &mut Scan::default()).unwrap();
        let txns = golden_txns();
        for (zxid, txn) in &txns[..3] {
            let mut bytes = Vec::new();
            group::push(&mut bytes, txn);
            store.log.append(*zxid, &bytes).unwrap();
        }
        store.log.handle().lose(txns[1].0);
        let error = attempt(&config).err().unwrap().to_string();
        assert!(error.contains("are missing"), "{error}");
    }
}
