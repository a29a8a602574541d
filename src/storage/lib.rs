//! Storage: makes the tree and its history durable.
//!
//! The in-memory tree is the primary copy, backed by two stores. The **log** holds every acknowledged transaction since
//! the last checkpoint, synced before the acknowledgement. The **state** holds the tree as of one exact zxid, the
//! **marker**, and is updated by background checkpoints. A restart loads the state, then replays the log after the
//! marker. Invariants:
//!
//! - A successful `Log::append` survives a power failure (with `force_sync`, and while `Log::set_sync_on_append` is
//!   on).
//! - The state is never ahead of the log, and the log has no gap after the marker.
//! - The server reports lost or corrupt data as an error, never as a shorter log or a partial tree.
//! - A snapshot install replaces both stores atomically: see `install`.
//! - Damaged stores stay in place until a snapshot replaces them (`repair`), and are then kept (`quarantine`). The
//!   tools read what is left of them (`salvage`).
//! - After a failed write nothing more is written, and the process must restart.
//!
//! All calls block, so they belong on dedicated threads. The stores know nothing of trees, sessions or sockets: a
//! transaction is opaque bytes with a zxid. Only `snapshot` and `java` depend on the tree. Corresponds to Java's
//! `FileTxnSnapLog`.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use base::ids::Zxid;
use datatree::tree::stored::StoredNode;

mod background;
mod batch;
mod db;
mod disk_budget;
mod epochs;
mod error;
pub mod group;
mod identity;
mod install;
pub mod java;
mod layout;
mod lock;
mod log;
mod manifest;
mod mark;
mod memory;
pub mod quarantine;
mod record;
pub mod repair;
pub mod salvage;
pub mod snapshot;
mod state;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
#[cfg(test)]
mod tests;
pub mod view;

pub use background::{lower_background_priority, set_background_threads};
use base::hooks;
use base::injected_bug::{InjectedBug, is_enabled};
pub use batch::CheckpointBatch;
pub use db::DbMetrics;
use disk_budget::DiskBudget;
pub use disk_budget::{Headroom, disk_space};
pub use epochs::Epochs;
pub use error::{DirectoryKind, StorageError, fatal};
pub use install::{Install, StoreDirs};
pub use layout::{Importing, Locks, check_no_newer_java_data, is_any_there};
pub use log::{Log, LogHandle, LogReader, Purge, Runs};
pub use memory::release_memory;
use state::Pace;
pub use state::{Checkpoint, State};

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
    pub fsync_warning_threshold_ms: u64,
    /// The size of one WAL and one memtable of the log, and the granularity of purges.
    pub log_file_bytes: usize,
    /// Pre-fill the first WALs (twice `log_file_bytes`), so that a new server syncs as fast as a long-running one.
    /// Skipped when disk space is low.
    pub warm_log: bool,
    pub replay: Replay,
    /// Allow a Java server's files in the directories, as import and export require.
    pub allow_java_files: bool,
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
            fsync_warning_threshold_ms: 1000,
            log_file_bytes: hooks::scaled(16 << 20),
            warm_log: true,
            replay: Replay::All,
            allow_java_files: false,
        }
    }

    /// Shrinks the log's three memtables to half of `bytes`. The other half is for the table that a checkpoint sorts,
    /// and for block caches and indexes.
    #[must_use]
    pub fn within_memory(self, bytes: usize) -> Self {
        let memtable_mib = (bytes / 6 / (1 << 20)).max(1);
        Self {
            log_file_bytes: self.log_file_bytes.min(memtable_mib << 20),
            ..self
        }
    }
}

/// Receives the stored data on open, in this order: ACLs, sessions, nodes (sorted by path), the marker, then the
/// transactions after the marker. An error aborts startup.
pub trait Restore {
    fn acl(&mut self, id: u32, bytes: &[u8]) -> Result<(), String>;
    fn session(&mut self, id: i64, timeout_ms: i32);
    fn node(&mut self, path: &str, node: StoredNode<'_>) -> Result<(), String>;
    fn marker(&mut self, zxid: i64);
    fn txn(&mut self, zxid: i64, bytes: &[u8]) -> Result<(), String>;
}

/// The opened stores. The log and the state move to separate threads. The directories stay locked until both are
/// dropped.
pub struct Storage {
    pub log: Log,
    pub state: State,
    pub epochs: Epochs,
    pub places: StoreDirs,
    pub opened: Opened,
}

/// Statistics from opening the stores, for logging and metrics.
#[derive(Clone, Copy, Debug)]
pub struct Opened {
    pub marker: i64,
    pub last_zxid: i64,
    pub replayed: u64,
    pub took: Duration,
    /// The server previously stopped because the leader sent more than the disk could hold. See
    /// [`LogHandle::check_space`].
    pub ran_out_of_space: bool,
}

/// Opens or creates the stores and passes their contents to `into`.
pub fn open(config: &StorageConfig, into: &mut dyn Restore) -> Result<Storage, StorageError> {
    let layout = layout::prepare(config)?;
    let epochs = Epochs::open(&layout.state)?;
    let dirs = install::current(&layout.log, &layout.state)?;
    open_stores(config, layout, dirs, epochs, into)
}

fn open_stores(
    config: &StorageConfig,
    layout: layout::Layout,
    (log_dir, state_dir): (PathBuf, PathBuf),
    epochs: Epochs,
    into: &mut dyn Restore,
) -> Result<Storage, StorageError> {
    let begin = Instant::now();
    memory::tune_malloc(config.log_file_bytes);
    background::init_thread_pools();
    let room = DiskBudget::of(&layout.log);
    let config = &StorageConfig {
        log_file_bytes: config.log_file_bytes.min(room.file_bytes()),
        ..config.clone()
    };
    if !config.force_sync {
        tracing::warn!("forceSync is off: acknowledged writes are lost when the machine fails");
    }
    let locks = Arc::new(layout.locks);
    let ran_out_of_space = room.ran_out_of_space();
    room.begin(disk_budget::bytes_of(&log_dir.join("db"), ".log"));
    let mut log = Log::open(&log_dir, config, Arc::clone(&locks), room)?;
    let state = State::open(
        &state_dir,
        DiskBudget::of(&layout.state),
        log.handle(),
        Arc::clone(&locks),
        Pace::Background,
    )?;
    let marker = state.durable_zxid();
    check_pair(&log_dir, &log.handle(), marker)?;

    state.restore(into)?;
    let replayed = match config.replay {
        Replay::All => replay(&log_dir, &log.handle(), &state, into)?,
        Replay::None => {
            check_whole(&log_dir, &log.handle(), marker)?;
            if log.last_zxid() > marker {
                state.set_replay_bytes(log.handle().bytes_from(marker + 1));
            }
            0
        }
    };
    // A server that cannot repair itself must not leave a report for a later start as a member.
    repair::take_report(&layout.log, &layout.state);
    log.start_mark_sync();
    state.ensure_ballast();
    if config.warm_log {
        log.warm();
    }
    memory::release_memory();
    let opened = Opened {
        marker,
        last_zxid: log.last_zxid(),
        replayed,
        took: begin.elapsed(),
        ran_out_of_space,
    };
    Ok(Storage {
        log,
        state,
        epochs,
        places: StoreDirs {
            repairs: repair::Repairs::read(&layout.state),
            damage: Arc::default(),
            log: layout.log,
            state: layout.state,
            config: config.clone(),
            locks,
        },
        opened,
    })
}

/// A state ahead of the log, or a gap between the two, means that one of them was replaced or is corrupt.
fn check_pair(dir: &Path, log: &LogHandle, marker: i64) -> Result<(), StorageError> {
    let (purged, last) = (log.purged_zxid(), log.last_zxid());
    let why = if last < marker {
        format!("the log ends at zxid 0x{last:x}, the state is already at 0x{marker:x}")
    } else if marker < purged {
        format!("the state is at zxid 0x{marker:x}, the log begins after 0x{purged:x}")
    } else {
        return Ok(());
    };
    Err(StorageError::damaged("the pair of log and state", dir, why))
}

/// Fails if the log has a gap after the state's marker.
fn check_whole(dir: &Path, log: &LogHandle, marker: i64) -> Result<(), StorageError> {
    match log.hole_after(marker)? {
        Some((last, next)) => Err(hole(dir, last, next)),
        None => Ok(()),
    }
}

fn hole(dir: &Path, last: i64, next: i64) -> StorageError {
    StorageError::damaged(
        "the log",
        dir,
        format!("transactions are missing between 0x{last:x} and 0x{next:x}"),
    )
}

fn replay(
    dir: &Path,
    log: &LogHandle,
    state: &State,
    into: &mut dyn Restore,
) -> Result<u64, StorageError> {
    let (mut replayed, mut bytes) = (0, 0);
    let mut last = state.durable_zxid();
    let mut reader = log.read_from(last + 1);
    let mut reported = Instant::now();
    while let Some((zxid, txn)) = reader.next()? {
        if !Zxid(zxid).follows(Zxid(last)) {
            return Err(hole(dir, last, zxid));
        }
        last = zxid;
        into.txn(zxid, txn).map_err(|why| StorageError::Restore {
            place: dir.to_path_buf(),
            why: format!("transaction 0x{zxid:x}: {why}"),
        })?;
        replayed += 1;
        bytes += txn.len() as u64;
        if reported.elapsed() >= PROGRESS_INTERVAL {
            reported = Instant::now();
            let end = log.last_zxid();
            tracing::info!(
                "replaying the log: {replayed} transactions, at zxid 0x{zxid:x} of 0x{end:x}"
            );
        }
    }
    state.set_replay_bytes(bytes);
    Ok(replayed)
}

/// Returns a store's RocksDB directory. A new directory is made durable before anything is written to it.
fn store_dir(dir: &Path) -> Result<PathBuf, StorageError> {
    let dir = dir.join("db");
    if !dir.is_dir() {
        std::fs::create_dir(&dir)
            .and_then(|()| base::atomic_file::sync_parent(&dir))
            .map_err(|e| StorageError::io("creating", &dir, e))?;
    }
    manifest::check(&dir)?;
    Ok(dir)
}

/// Whether a store's directory holds no data yet. RocksDB writes CURRENT before it creates a WAL or a table, so a
/// directory with neither is at most a half-created store and can be created again.
fn is_new_store(dir: &Path) -> bool {
    let Ok(entries) = std::fs::read_dir(dir) else {
        return false;
    };
    !entries.flatten().any(|entry| {
        let name = entry.file_name().to_string_lossy().into_owned();
        name.ends_with(".sst")
            || name.ends_with(".log")
            || is_enabled(InjectedBug::HalfMadeStoreRefused)
    })
}
