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

use std::fs::File;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use base::hooks;
use base::ids::{SessionId, Zxid};
use datatree::tree::Tree;
use datatree::tree::stored::StoredNode;
use proto::additions::identity::MemberRecord;

mod background;
mod batch;
mod db;
mod disk_budget;
mod epochs;
mod error;
mod files;
pub mod group;
mod identity;
mod install;
pub mod java;
mod layout;
mod load;
mod lock;
mod log;
mod manifest;
mod mark;
mod memory;
pub mod quarantine;
mod record;
pub mod repair;
pub mod salvage;
mod small_files;
pub mod snapshot;
mod state;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
#[cfg(test)]
mod tests;
pub mod view;

pub use background::{lower_background_priority, set_background_threads};
pub use batch::CheckpointBatch;
pub use db::DbMetrics;
use disk_budget::DiskBudget;
pub use disk_budget::{Headroom, disk_space};
pub use epochs::Epochs;
pub use error::{DirectoryKind, RecordError, StorageError, fatal};
pub use files::{Files, StagedSnapshot};
pub use install::Install;
use java::log_file::{HEADER_BYTES, Tail};
use layout::Layout;
pub use layout::{Locks, is_any_there};
pub use load::{replay, tree_at};
pub use log::{Log, LogHandle, LogReader, LostFile, Purge, Runs};
pub use memory::release_memory;
use quarantine::Reason;
use snapshot::Limits;
pub use state::{Checkpoint, State, StateView};
use view::View;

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
pub trait Restore {
    fn acl(&mut self, id: u32, bytes: &[u8]) -> Result<(), RecordError>;
    fn session(&mut self, id: SessionId, timeout_ms: i32);
    fn node(&mut self, path: &str, node: StoredNode<'_>) -> Result<(), RecordError>;
    fn marker(&mut self, zxid: Zxid);
}

/// The opened stores. The log and the state move to separate threads. The directories stay locked until all are dropped.
pub struct Storage {
    pub log: Log,
    pub state: State,
    pub epochs: Epochs,
    pub files: Files,
    pub opened: Opened,
}

/// What opening the stores has found, for logging, alarms and metrics.
#[derive(Clone, Copy, Debug, Default)]
pub struct Opened {
    pub replayed: u64,
    pub took: Duration,
    /// The server previously stopped because the leader sent more than the disk could hold. See
    /// [`LogHandle::check_space`].
    pub ran_out_of_space: bool,
    /// See [`View::rolled_back_from`].
    pub rolled_back_from: Option<Zxid>,
    /// The zxid of the state that the rollback has moved into the quarantine.
    pub newer_state: Option<Zxid>,
    /// The log was cut at an unreadable entry that may have been acknowledged. The quarantine has the whole file.
    pub may_have_cut_writes: bool,
}

/// Opens or creates the stores, and loads the tree. No data is changed unless the tree can be loaded.
/// The exception is an empty `version-2` beside the file [`INITIALIZE`]: then the old state goes into the quarantine.
pub fn open(config: &StorageConfig) -> Result<(Storage, Tree), StorageError> {
    let began = Instant::now();
    background::init_thread_pools();
    if !config.force_sync {
        tracing::warn!("forceSync is off: acknowledged writes are lost when the machine fails");
    }
    let locks = Arc::new(layout::claim(config)?);
    let layout = Layout::of(config);
    if config.data_log_dir.join(INITIALIZE).exists()
        && !layout::has_files(config)
        && (is_any_there(config) || mark::AckMark::read(&layout.log) > Some(Zxid::ZERO))
    {
        quarantine::move_all(
            config,
            "version-2 was empty, and the file `initialize` declared the server new",
        )?;
    }
    let mut view = View::attempt(config)?;
    if matches!(view.origin, view::Origin::Files(_)) && layout::has_files(config) {
        tracing::info!(
            "loading the tree from version-2, because there is no state that belongs to those files"
        );
    }
    let (mut tree, is_stored) = view.load()?;
    let marker = view.marker();
    let last = view.log.last_zxid();
    if !is_stored && tree.exact_from() > marker {
        hooks::reached("start from a fuzzy snapshot");
    }
    let mut opened = Opened {
        replayed: view.log.txns_after(marker) - view.log.txns_after(tree.applied_zxid()),
        took: began.elapsed(),
        ran_out_of_space: view.log.budget().ran_out_of_space(),
        rolled_back_from: view.rolled_back_from,
        newer_state: view.newer_state,
        may_have_cut_writes: view.may_cut_writes(),
    };

    let failed = |e| StorageError::io("preparing the files", &config.data_dir, e);
    prepare_files(&layout, &view).map_err(failed)?;
    // Only now is the end of the log durable.
    if config.replay == Replay::All {
        opened.replayed += replay(&mut tree, &view.log, last)?;
        opened.took = began.elapsed();
    }
    update_record(&mut view)?;
    if !is_stored {
        state::remove(&layout.data)?;
        if let Some((_, snapshot)) = java::snapshots(&config.data_dir)?.pop() {
            mark::note_snapshot(&layout.data, &snapshot);
        }
    }
    view.log.state_reached(marker);
    let files = Files::new(config, view.log.clone(), &view.epochs, Arc::clone(&locks))?;
    let mut storage = Storage {
        log: Log::open(view.log, &layout, Arc::clone(&locks))?,
        state: State::new(&files, is_stored.then_some(marker)),
        epochs: view.epochs,
        files,
        opened,
    };
    if config.replay == Replay::All && tree.exact_from() > last {
        let exact = tree.exact_from();
        tracing::warn!(
            "the snapshot shows changes up to zxid {exact}, but the log ends at {last}: some may be missing"
        );
        // Clients have seen these changes, so the zxid must not go backwards.
        tree.set_last_zxid(exact);
        storage.files.stage(&tree)?.add()?;
        storage.state.discard()?;
        storage.log.restart_after(exact, &layout, || Ok(()))?;
    } else if !is_stored && storage.files.newest_snapshot().is_none() {
        storage.files.stage(&tree)?.add()?;
    }
    layout.mark_used().map_err(failed)?;
    memory::release_memory();
    Ok((storage, tree))
}

/// Removes what a crash has left behind, and makes the log durable: a killed server may have written without a sync.
fn prepare_files(layout: &Layout, view: &View) -> io::Result<()> {
    layout::remove(&repair::interim_dir(&view.config))?;
    for dir in [&layout.log, &layout.data] {
        dir.remove_staged()?;
        DiskBudget::of_files(dir).free_space_for_start();
        dir.create()?;
        dir.restrict();
        dir.sync_names()?;
    }
    for end in &view.ends {
        if matches!(end.tail, Tail::Cut | Tail::Zeros) && end.offset > HEADER_BYTES {
            File::open(&end.path)?.sync_all()?;
        } else {
            tracing::warn!(
                "cutting an incomplete write from {} at byte {}",
                end.path.display(),
                end.offset
            );
            hooks::reached("torn log");
            if end.may_be_damage {
                quarantine::copy_file(&view.config.data_log_dir, &end.path)?;
            }
            log::cut(&end.path, end.offset)?;
        }
    }
    Ok(())
}

/// Records that somebody else has worked on the files. Data of unknown age counts as imported: see `zab::peer::voters`.
fn update_record(view: &mut View) -> Result<(), StorageError> {
    let last = view.log.last_zxid();
    if let Some(reached) = view.rolled_back_from {
        let why = format!("version-2 was set back from zxid {reached}, and ended at {last}");
        tracing::warn!("{why}");
        hooks::reached("rollback");
        if view.newer_state.is_some() {
            quarantine::keep(&view.config, Reason::RolledBack, &why)?;
        }
    }
    let may_lack_writes = view.rolled_back_from.is_some() || view.may_cut_writes();
    if may_lack_writes || !view.epochs.has_record() {
        let has_had_data = last > Zxid::ZERO || may_lack_writes;
        view.epochs.set_record(MemberRecord {
            is_imported: has_had_data && view.config.replay == Replay::None,
            ..MemberRecord::default()
        })?;
    }
    // The commit mark belongs to other files.
    if view.has_unknown_snapshot || view.epochs.has_java_run() {
        view.epochs.forget_committed()?;
    }
    view.epochs.take_over(last)
}
