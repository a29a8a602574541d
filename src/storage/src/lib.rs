//! Storage: makes the tree and its history durable.
//!
//! The in-memory tree is the primary copy. **`version-2` is authoritative**: it has a **snapshot** and the **log** of every
//! acknowledged transaction since, in ZooKeeper's format, so Java can start from there at any time. The **state** in
//! RocksDB holds the tree as of one exact transaction, the **marker**, and is updated by background checkpoints. An
//! ordinary start loads the state, then replays the log after the marker. Invariants:
//!
//! - A successful `Log::append` survives a power failure (with `force_sync`, and while `Log::set_sync_on_append` is
//!   on).
//! - A state whose marker `version-2` does not contain is never served: see `view`.
//! - The server reports lost or corrupt data as an error or an alarm, and never serves a partial tree.
//! - Damaged files stay in place until a snapshot replaces them (`repair`, `install`), and are then kept (`quarantine`).
//!   The tools read what is left of them (`salvage`).
//! - After a failed write nothing more is written, and the process must restart.
//!
//! All calls block, so they belong on dedicated threads. Corresponds to Java's `FileTxnSnapLog`.

mod disk;
mod epochs;
mod error;
mod files;
pub mod group;
mod install;
pub mod java;
mod log;
mod os;
pub mod snapshot;
mod start;
mod state;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
#[cfg(test)]
mod tests;

use std::path::PathBuf;
use std::time::Duration;

use base::hooks;
use base::ids::{SessionId, Zxid};
use datatree::tree::Tree;
use datatree::tree::stored::StoredNode;
pub use disk::budget::{Headroom, disk_space};
pub use disk::layout::{Locks, is_any_there};
pub use disk::quarantine;
pub use epochs::Epochs;
pub use error::{DirectoryKind, RecordError, StorageError, fatal, restart_after_damage};
pub use files::load::{replay, tree_at};
pub use files::{Files, LastRepair, Repairs, StagedSnapshot};
pub use install::Install;
pub use log::{Log, LogHandle, LogReader, LostFile, Purge, Runs};
pub use os::memory::release_memory;
pub use os::priority::{lower_background_priority, set_background_threads};
use snapshot::Limits;
pub use start::{Opened, Storage, open, repair, view};
pub use state::{Checkpoint, CheckpointBatch, DbMetrics, StateStore, StateView};

/// The file in dataLogDir with which the operator declares that an empty server is new, and has not lost data.
pub const INITIALIZE: &str = "initialize";
/// How often a long startup logs its progress.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);

/// Data directories and storage settings.
#[derive(Clone, Debug)]
pub struct StorageConfig {
    pub data_dir: PathBuf,
    pub data_log_dir: PathBuf,
    /// `forceSync`: sync before `append` returns. Turning this off is unsafe.
    pub force_sync: bool,
    /// `zookeeper.datadir.autocreate`.
    pub autocreate: bool,
    /// `fsync.warningthresholdms`.
    pub fsync_warning_threshold: Duration,
    /// The size at which the log continues in a new file.
    pub log_file_bytes: usize,
    pub replay: Replay,
    /// `extendedTypesEnabled`.
    pub extended_types: bool,
    /// `digest.enabled`.
    pub has_digest: bool,
    /// For one transaction, and for one field of a snapshot.
    pub limits: Limits,
    /// `snapshot.trust.empty`.
    pub trusts_missing_snapshot: bool,
}

/// How much of the log after the state's marker is replayed on open.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Replay {
    /// For a standalone server, where every logged transaction is committed.
    All,
    /// For an ensemble member, which learns later what is committed. Until then the transactions after the marker stay
    /// in the log.
    None,
}

impl StorageConfig {
    /// Java's defaults for one directory.
    pub fn new(data_dir: impl Into<PathBuf>) -> Self {
        let data_dir = data_dir.into();
        Self {
            data_log_dir: data_dir.clone(),
            data_dir,
            force_sync: true,
            autocreate: true,
            fsync_warning_threshold: Duration::from_secs(1),
            log_file_bytes: hooks::scaled(64 << 20),
            replay: Replay::All,
            extended_types: false,
            has_digest: true,
            // Generous, so that files stay readable after `jute.maxbuffer` was lowered.
            limits: Limits {
                field_bytes_max: 256 << 20,
            },
            trusts_missing_snapshot: false,
        }
    }

    fn logs_after(&self, zxid: Zxid) -> Result<java::LogFiles, java::JavaError> {
        java::logs_after(&self.data_log_dir, zxid, self.limits)
    }

    fn tree(&self, new: fn(bool) -> Tree) -> Tree {
        let tree = new(self.extended_types);
        if self.has_digest {
            tree
        } else {
            tree.without_digest()
        }
    }
}

/// Receives the state, in this order: ACLs, sessions, nodes (sorted by path), the marker.
pub trait StateVisitor {
    fn acl(&mut self, id: u32, bytes: &[u8]) -> Result<(), RecordError>;
    fn session(&mut self, id: SessionId, timeout_ms: i32);
    fn node(&mut self, path: &str, node: StoredNode<'_>) -> Result<(), RecordError>;
    fn marker(&mut self, zxid: Zxid);
}
