//! A read-only view of the stores for another process. It takes no lock, and a server may be writing them meanwhile.
//!
//! A view is consistent: the state is exact at its marker, and the log has everything after it. The state is opened
//! first. If the log was purged beyond the marker meanwhile, or if the server deleted a file between two steps, opening
//! starts again. The view may contain transactions that the server appended but did not sync yet. For a server alone, a
//! crash would leave the same. For a member, the caller has to leave out what is not committed.

use std::path::{Path, PathBuf};
use std::time::Duration;

use super::epochs::Epochs;
use super::layout;
use super::log::LogHandle;
use super::room::{self, Room};
use super::state::StateView;
use super::{Restore, StorageConfig, StorageError, install};

/// How often opening is tried. An attempt fails if the server purges or installs at that moment.
const ATTEMPTS: usize = 20;
const PAUSE: Duration = Duration::from_millis(100);

pub struct View {
    pub log: LogHandle,
    pub epochs: Epochs,
    state: StateView,
    state_dir: PathBuf,
}

impl View {
    pub fn open(config: &StorageConfig) -> Result<View, StorageError> {
        let mut attempts = 0;
        loop {
            attempts += 1;
            match attempt(config) {
                // Trying again does not help.
                Err(error @ (StorageError::Foreign { .. } | StorageError::NewerFormat { .. })) => {
                    return Err(error);
                }
                Err(_) if attempts < ATTEMPTS => std::thread::sleep(PAUSE),
                result => return result,
            }
        }
    }

    /// The zxid that the state is exact for.
    pub fn marker(&self) -> i64 {
        self.state.marker()
    }

    /// Hands the state to `into`, up to and including the marker. The caller reads the log behind it.
    pub fn restore(&self, into: &mut dyn Restore) -> Result<(), StorageError> {
        self.state.restore(into)
    }

    /// Whether `bytes` may be written to `dir` without the server having to refuse writes.
    pub fn has_place_beside(&self, dir: &Path, bytes: u64) -> bool {
        if !room::is_same_disk(dir, &self.state_dir) {
            return self.log.has_place_at(dir, bytes);
        }
        // The server keeps the space for a checkpoint, and for a merge after it, which writes no more than it reads.
        let tables = room::bytes_of(&self.state_dir.join("db"), ".sst");
        let bytes = bytes + tables + 2 * self.log_bytes_behind();
        let left = Room::of(&self.state_dir).left(0, 0, 0);
        left.has_place_beside(bytes) && self.log.has_place_at(dir, bytes)
    }

    /// Bytes of the log that the state does not hold, roughly.
    fn log_bytes_behind(&self) -> u64 {
        match self.log.last_zxid() > self.marker() {
            true => self.log.bytes_from(self.marker() + 1) + self.log.unwritten(),
            false => 0,
        }
    }

    /// The last zxid of a member's log that is known to be committed.
    pub fn committed(&self) -> i64 {
        self.epochs.committed().unwrap_or(0).max(self.marker())
    }
}

fn attempt(config: &StorageConfig) -> Result<View, StorageError> {
    let (log_root, state_root) = layout::find(config)?;
    let (log_dir, state_dir) = install::in_use(&log_root, &state_root)?;
    let state = StateView::open(&state_dir)?;
    // Before the log: if these say that the tree is mended, the log has the transactions for that.
    let epochs = Epochs::open(&state_root)?;
    let log = LogHandle::view(&log_dir, config)?;
    super::check_pair(&log_dir, &log, state.marker())?;
    super::check_whole(&log_dir, &log, state.marker())?;
    Ok(View {
        log,
        epochs,
        state,
        state_dir,
    })
}

/// Whether a directory has stores of this program.
pub fn is_there(data_dir: &Path) -> bool {
    has_store(data_dir, "state")
}

/// Whether there is a state or a log. From a whole log the state can be made again.
pub fn is_any_there(config: &StorageConfig) -> bool {
    is_there(&config.data_dir) || has_store(&config.data_log_dir, "log")
}

fn has_store(dir: &Path, name: &str) -> bool {
    let store = dir.join("ferrokeeper").join(name);
    store.join("FORMAT").exists()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::super::java::golden_txns;
    use super::super::{group, open};
    use super::*;

    #[derive(Default)]
    struct Nothing(i64);

    impl Restore for Nothing {
        fn acl(&mut self, _: u32, _: &[u8]) -> Result<(), String> {
            Ok(())
        }
        fn session(&mut self, _: i64, _: i32) {}
        fn node(&mut self, _: &str, _: super::super::NodeRecord<'_>) -> Result<(), String> {
            Ok(())
        }
        fn marker(&mut self, zxid: i64) {
            self.0 = zxid;
        }
        fn txn(&mut self, _: i64, _: &[u8]) -> Result<(), String> {
            Ok(())
        }
    }

    #[test]
    fn another_handle_sees_what_the_writer_appended_and_changes_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let config = StorageConfig::new(dir.path());
        assert!(View::open(&config).is_err(), "there is nothing yet");
        let mut store = open(&config, &mut Nothing::default()).unwrap();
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
            let mut nothing = Nothing(-1);
            view.restore(&mut nothing).unwrap();
            assert_eq!((nothing.0, view.marker()), (0, 0));
            let mut found = Vec::new();
            let mut reader = view.log.read_from(0);
            while let Some((zxid, _)) = reader.next().unwrap() {
                found.push(zxid);
            }
            assert_eq!(found, zxids);
        }
        // While the view is open the writer goes on, and a new view shows that.
        let (zxid, txn) = &txns[5];
        let mut bytes = Vec::new();
        group::push(&mut bytes, txn);
        store.log.append(*zxid, &bytes).unwrap();
        assert_eq!(View::open(&config).unwrap().log.last_zxid(), *zxid);
    }

    #[test]
    fn a_view_has_no_hole() {
        let dir = tempfile::tempdir().unwrap();
        let config = StorageConfig {
            warm_log: false,
            ..StorageConfig::new(dir.path())
        };
        let mut store = open(&config, &mut Nothing::default()).unwrap();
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
