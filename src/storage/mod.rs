//! Storage: makes the tree and its history durable.
//!
//! The tree in memory is the primary copy. Two stores make it durable: the **log** holds every acknowledged transaction
//! since the last checkpoint, synced before the acknowledgement; the **state** holds the tree as of one exact zxid, the
//! marker, brought up to date in the background. A restart reads the state, then the log after its marker. Rules that
//! hold at every instant:
//!
//! - What `Log::append` returned `Ok` for survives a power failure (with `force_sync`, and while the log is eager).
//! - The state is never ahead of the log, and the log has no gap behind the state's marker.
//! - Lost or damaged data is an error that says so, never a shorter log or a partial tree.
//! - A tree from elsewhere replaces both stores at once, or not at all: see `install`.
//! - After a failed write nothing is written any more; the process stops and starts again.
//!
//! All calls block: they belong on threads of their own. The stores know no tree, no session and no socket: to them a
//! transaction is bytes with a zxid. Only `snapshot` and `java` know the tree. Answers to Java's `FileTxnSnapLog`.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::ids::Zxid;

mod background;
mod batch;
mod epochs;
mod error;
mod figures;
pub mod group;
mod install;
pub mod java;
mod layout;
mod lock;
mod mark;
mod memory;
mod record;
mod room;
pub(crate) mod small;

/// Options of both stores: as few threads, files and log lines as RocksDB can do with.
macro_rules! quiet {
    ($options:ident) => {
        $options.set_log_level(LogLevel::Warn);
        $options.set_max_log_file_size(1 << 20);
        $options.set_keep_log_file_num(2);
        $options.set_stats_dump_period_sec(0);
        $options.set_stats_persist_period_sec(0);
        $options.set_manifest_preallocation_size(64 << 10);
        $options.set_max_manifest_file_size(4 << 20);
        $options.set_skip_stats_update_on_db_open(true);
        $options.set_table_cache_num_shard_bits(0);
    };
}
use quiet;

mod log;
pub mod snapshot;
mod state;
#[cfg(test)]
pub(crate) mod tests;
pub mod view;

pub use background::{set_background_threads, step_back};
pub use batch::CheckpointBatch;
pub use epochs::Epochs;
pub use error::{DirectoryKind, StorageError};
pub use figures::Figures;
pub use install::{Install, Places};
pub use layout::{Importing, check_java_did_not_go_on};
pub use log::{Log, LogHandle, LogReader, Purge, Runs};
pub use memory::give_back;
pub use record::NodeRecord;
use room::Room;
pub use room::{Left, disk_space};
use state::Pace;

use crate::hooks;
use crate::mistake::{Mistake, makes};
pub use state::{Checkpoint, State};

/// Where and how to store.
#[derive(Clone, Debug)]
pub struct StorageConfig {
    pub data_dir: PathBuf,
    pub data_log_dir: PathBuf,
    /// `forceSync`: sync before `append` returns. Off is unsafe.
    pub force_sync: bool,
    /// `zookeeper.datadir.autocreate`.
    pub autocreate: bool,
    /// `fsync.warningthresholdms`.
    pub fsync_warning_threshold_ms: u64,
    /// The size of one WAL and of one memtable of the log; also the unit in which the log is purged.
    pub log_file_bytes: usize,
    /// Fill the first WALs ahead (twice `log_file_bytes`), so that a new server syncs as quickly as an old one. Not
    /// done when space is short.
    pub warm_log: bool,
    pub replay: Replay,
    /// The directories may hold the files of a Java server, which are taken over.
    pub beside_java: bool,
}

/// Which part of the log behind the state's marker is applied when a store is opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Replay {
    /// For a server alone: everything that it logged is committed.
    All,
    /// For a member of an ensemble: it learns later what is committed. Until then the transactions stay in the log, to
    /// be read from the marker on.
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
            beside_java: false,
        }
    }
}

/// Receives what is read while opening. Calls come in this order: ACLs, sessions, nodes (parents before children), the
/// marker, then the transactions after it. An error stops the start.
pub trait Restore {
    fn acl(&mut self, id: u32, bytes: &[u8]) -> Result<(), String>;
    fn session(&mut self, id: i64, timeout_ms: i32);
    fn node(&mut self, path: &str, node: NodeRecord<'_>) -> Result<(), String>;
    fn marker(&mut self, zxid: i64);
    fn txn(&mut self, zxid: i64, bytes: &[u8]) -> Result<(), String>;
}

/// An open store. Log and state go to threads of their own; the directories stay locked until the
/// last of them is dropped.
pub struct Storage {
    pub log: Log,
    pub state: State,
    pub epochs: Epochs,
    pub places: Places,
    pub opened: Opened,
}

/// Figures of opening, for the log line and the metrics.
#[derive(Clone, Copy, Debug)]
pub struct Opened {
    pub marker: i64,
    pub last_zxid: i64,
    pub replayed: u64,
    pub took: Duration,
    /// The server stopped because the leader sent more than the disk had space for: see [`LogHandle::check_room`].
    pub was_outgrown: bool,
}

impl Storage {
    pub fn split(self) -> (Log, State) {
        (self.log, self.state)
    }
}

/// Opens the store, or creates a new one, and hands its content to `into`.
pub fn open(config: &StorageConfig, into: &mut dyn Restore) -> Result<Storage, StorageError> {
    let begin = Instant::now();
    memory::tame_malloc();
    background::make_room();
    let layout = layout::prepare(config)?;
    let room = Room::of(&layout.log);
    let config = &StorageConfig {
        log_file_bytes: config.log_file_bytes.min(room.file_bytes()),
        ..config.clone()
    };
    if !config.force_sync {
        tracing::warn!("forceSync is off: acknowledged writes are lost when the machine fails");
    }
    let epochs = Epochs::open(&layout.state)?;
    let locks = Arc::new(layout.locks);
    let (log_dir, state_dir) = install::current(&layout.log, &layout.state)?;
    let was_outgrown = room.was_outgrown();
    room.begin(room::bytes_of(&log_dir.join("db"), ".log"));
    let mut log = Log::open(&log_dir, config, Arc::clone(&locks), room)?;
    let state = State::open(
        &state_dir,
        Room::of(&layout.state),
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
                state.found_behind(log.handle().bytes_from(marker + 1));
            }
            0
        }
    };
    log.keep_mark();
    state.keep_ballast();
    if config.warm_log {
        log.warm();
    }
    memory::give_back();
    let opened = Opened {
        marker,
        last_zxid: log.last_zxid(),
        replayed,
        took: begin.elapsed(),
        was_outgrown,
    };
    Ok(Storage {
        log,
        state,
        epochs,
        places: Places {
            log: layout.log,
            state: layout.state,
            config: config.clone(),
            locks,
        },
        opened,
    })
}

/// A state ahead of the log, or a gap between them, means that one of them was replaced or is damaged.
fn check_pair(dir: &Path, log: &LogHandle, marker: i64) -> Result<(), StorageError> {
    let (purged, last) = (log.purged_zxid(), log.last_zxid());
    let why = if last < marker {
        format!("the log ends at zxid 0x{last:x}, the state is already at 0x{marker:x}")
    } else if marker < purged {
        format!("the state is at zxid 0x{marker:x}, the log begins after 0x{purged:x}")
    } else {
        return Ok(());
    };
    Err(StorageError::Damaged {
        what: "the pair of log and state",
        place: dir.to_path_buf(),
        why,
        advice: error::ADVICE_PAIR,
    })
}

/// An error if the log has a hole behind the state's marker.
fn check_whole(dir: &Path, log: &LogHandle, marker: i64) -> Result<(), StorageError> {
    match log.hole_after(marker)? {
        Some((last, next)) => Err(hole(dir, last, next)),
        None => Ok(()),
    }
}

fn hole(dir: &Path, last: i64, next: i64) -> StorageError {
    StorageError::Damaged {
        what: "the log",
        place: dir.to_path_buf(),
        why: format!("transactions are missing between 0x{last:x} and 0x{next:x}"),
        advice: error::ADVICE_DAMAGED,
    }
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
    }
    state.found_behind(bytes);
    Ok(replayed)
}

/// The directory of a store's own files; its name is durable before anything is written there.
fn store_dir(dir: &Path) -> Result<PathBuf, StorageError> {
    let dir = dir.join("db");
    if !dir.is_dir() {
        std::fs::create_dir(&dir)
            .and_then(|()| small::sync_parent(&dir))
            .map_err(|e| StorageError::io("creating", &dir, e))?;
    }
    Ok(dir)
}

/// Whether a store's directory holds nothing yet. RocksDB writes the file CURRENT before it creates a log or a table.
/// So without any of those the creation of the store was cut short, and is done again.
fn is_new_store(dir: &Path) -> bool {
    let Ok(entries) = std::fs::read_dir(dir) else {
        return false;
    };
    !entries.flatten().any(|entry| {
        let name = entry.file_name().to_string_lossy().into_owned();
        name.ends_with(".sst") || name.ends_with(".log") || makes(Mistake::HalfMadeStoreRefused)
    })
}
