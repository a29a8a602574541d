//! The state: the tree as of one exact zxid, updated by incremental checkpoints.
//!
//! One column family holds ACLs, sessions and nodes, each under its own prefix, plus the marker: the zxid that the
//! content reflects. A checkpoint writes sorted tables (SST files) outside the database and ingests them in one atomic,
//! durable step. So memory use is independent of the checkpoint's size, and a crash leaves the state at either the old
//! or the new marker, with the rest in the log. The state is never ahead of the log, so TRUNC never affects the state.
//!
//! Keys are paths, so parents sort first and RocksDB's prefix compression applies. Universal compaction merges many
//! tables at a time, so scattered changes in a large tree are rewritten a few times rather than once per level. One of
//! the modules that use RocksDB directly. Corresponds to Java's `FileSnap`.

mod load;
#[cfg(test)]
mod testing;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use base::locks::{Mutex, Rank, RwLock};
use rocksdb::{
    DB, DBCompactionStyle, DBCompressionType, ErrorKind, IngestExternalFileOptions, Options,
    SstFileWriter, UniversalCompactOptions, properties,
};

use crate::batch::{CheckpointBatch, MARKER};
use crate::db::{self, DbMetrics};
use crate::disk_budget::DiskBudget;
use crate::error::{DirectoryKind, StorageError};
use crate::layout::Locks;
use crate::log::{CompactionSpace, LogHandle};
use crate::{Restore, disk_budget, memory};

/// Rate limit for compactions and checkpoints, which keeps the log's sync latency low.
const BYTES_PER_SECOND: i64 = 40 << 20;
/// The number of tables that triggers a compaction.
const COMPACTION_TRIGGER_TABLES: i32 = 12;
/// Size amplification limit: all tables are compacted once the newer ones reach this percentage of the oldest one's
/// size.
const ADDED_PERCENT_MAX: i32 = 100;
/// Less garbage (overwritten and deleted nodes) than this does not justify an early compaction.
const WASTED_BYTES_MIN: u64 = 1 << 20;
/// When disk space is tight, a compaction is due once garbage exceeds `1 / WASTED_PART` of the tree's size.
const WASTED_PART: u64 = 4;
/// Disk space is tight below this multiple of the tree's size: a checkpoint, the log that precedes it and a compaction
/// each need one.
const TIGHT_TREES: u64 = 3;
/// Backpressure: checkpoints wait while more tables than this await compaction.
const WAITING_TABLES_MAX: u64 = 96;

/// Whether the state's writes are rate-limited.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Pace {
    /// Rate-limited, so that the log's syncs take priority.
    Background,
    /// Unlimited, for startup or an install: nothing is being appended, and the caller is waiting for the state.
    Fast,
}

/// The tree on disk.
pub struct State {
    /// Swapped out when a snapshot is installed. Writers hold the lock while they write to the store.
    store: RwLock<Store>,
    log: LogHandle,
    /// The budget of the state's disk, which may also be the log's disk.
    room: DiskBudget,
    /// The approximate uncompressed size of the tree.
    tree_bytes: AtomicU64,
    poisoned: AtomicBool,
    progress: Mutex<Progress>,
    _locks: Arc<Locks>,
}

struct Store {
    db: DB,
    options: Options,
    dir: PathBuf,
    /// Where tables are written before ingestion.
    tables_dir: PathBuf,
    /// How often the tree was replaced in this process: by a snapshot, or by a placeholder for one.
    installs: u64,
}

struct Progress {
    /// The zxid of the last durable checkpoint.
    marker: i64,
    log_bytes_at_tick: u64,
    merges: CompactionPolicy,
    /// Checkpoints must wait, because a running compaction needs the space.
    holds_checkpoints: bool,
    /// The approximate size of the tree at the marker. The tables still hold those nodes, even if they have since been
    /// deleted.
    stored_bytes: u64,
    /// Uncompressed bytes overwritten or deleted since the last full compaction. Unknown at startup, where all tables
    /// count as garbage.
    wasted_bytes: u64,
}

/// When RocksDB compacts the state's tables.
#[derive(Clone, Copy, PartialEq, Eq)]
enum CompactionPolicy {
    /// There is no space for a compaction.
    Never,
    /// When [`COMPACTION_TRIGGER_TABLES`] tables have accumulated.
    Rarely,
    /// Compact all tables now, because a later compaction would not fit on the disk.
    AtOnce,
}

impl CompactionPolicy {
    fn tell(self, db: &DB) -> Result<(), rocksdb::Error> {
        let (tables, percent) = match self {
            CompactionPolicy::AtOnce => (2, 0),
            CompactionPolicy::Never | CompactionPolicy::Rarely => {
                (COMPACTION_TRIGGER_TABLES, ADDED_PERCENT_MAX)
            }
        };
        let (never, tables) = (
            (self == CompactionPolicy::Never).to_string(),
            tables.to_string(),
        );
        let added = format!("{{max_size_amplification_percent={percent};}}");
        db.set_options(&[
            ("disable_auto_compactions", &never),
            ("level0_file_num_compaction_trigger", &tables),
            ("compaction_options_universal", &added),
        ])
    }
}

impl State {
    pub(super) fn open(
        dir: &Path,
        room: DiskBudget,
        log: LogHandle,
        locks: Arc<Locks>,
        pace: Pace,
    ) -> Result<Self, StorageError> {
        log.set_state_dir(dir);
        if !log.shares_disk_with_state() {
            room.begin(0);
        }
        let db_dir = crate::store_dir(dir)?;
        let mut options = options(&db_dir, pace);
        // Decide before opening, because compactions start as soon as the database is open.
        let merges = room.has_space_for(disk_budget::bytes_of(&db_dir, ".sst"));
        options.set_disable_auto_compactions(!merges);
        let tables_dir = dir.join("tables");
        let db = match DB::open(&options, &db_dir) {
            Err(e) if misses_a_table(&e) && !is_empty(&tables_dir) => {
                open_without_last(&mut options, &db_dir)
            }
            opened => opened,
        };
        let db = db.map_err(|e| open_failed(&db_dir, &e))?;
        let marker = read_marker(&db, &db_dir)?;
        log.state_reached(marker);
        empty_dir(&tables_dir).map_err(|e| StorageError::io("emptying", &tables_dir, e))?;
        let progress = Progress {
            marker,
            log_bytes_at_tick: 0,
            merges: if merges {
                CompactionPolicy::Rarely
            } else {
                CompactionPolicy::Never
            },
            holds_checkpoints: false,
            stored_bytes: 0,
            wasted_bytes: disk_budget::bytes_of(&db_dir, ".sst"),
        };
        let store = Store {
            db,
            options,
            dir: db_dir,
            tables_dir,
            installs: 0,
        };
        Ok(Self {
            store: Rank::Store.rw_lock(store),
            log,
            room,
            tree_bytes: AtomicU64::new(0),
            poisoned: AtomicBool::new(false),
            progress: Rank::AboveLeaves.mutex(progress),
            _locks: locks,
        })
    }

    /// The zxid that the on-disk state reflects. The log may be purged up to this zxid.
    pub fn durable_zxid(&self) -> i64 {
        self.progress.lock().marker
    }

    pub fn metrics(&self) -> DbMetrics {
        db::metrics(&self.store.read().db)
    }

    pub fn memory_bytes(&self) -> usize {
        db::memory_bytes(&self.store.read().db)
    }

    /// Bytes of the log that a restart would replay.
    pub fn log_bytes_behind(&self) -> u64 {
        self.log.bytes_behind()
    }

    /// Records the size of the log to replay at this startup. Otherwise repeated short runs would let that log grow
    /// each time.
    pub(super) fn set_replay_bytes(&self, bytes: u64) {
        self.log.in_state(-(bytes as i64));
    }

    /// Whether the next checkpoint should wait, because compaction is lagging or needs the disk space.
    pub fn is_behind(&self) -> bool {
        let are_many = self.waiting_tables() > WAITING_TABLES_MAX;
        let progress = self.progress.lock();
        progress.holds_checkpoints || are_many && progress.merges != CompactionPolicy::Never
    }

    /// Enables compactions while there is space for them, and reserves that space so that writes cannot use it.
    /// `tree_bytes` is the approximate size of the tree. Call before each checkpoint and a few times per second.
    pub fn schedule_compactions(&self, tree_bytes: u64) {
        self.tree_bytes.store(tree_bytes, Ordering::Relaxed);
        self.prepare_compaction(&self.store.read(), 0);
    }

    /// The approximate size of the tree, as last passed to [`State::schedule_compactions`].
    pub fn tree_bytes(&self) -> u64 {
        self.tree_bytes.load(Ordering::Relaxed)
    }

    /// Whether `bytes` of other files fit on this disk without causing writes to be rejected.
    pub fn has_spare_space(&self, bytes: u64) -> bool {
        let left = if self.log.shares_disk_with_state() {
            self.log.left()
        } else {
            let (begun, next) = self.log.compaction_bytes();
            let left = self.room.left(begun, 0, next);
            left.before_checkpoint_of(self.log.bytes_behind())
        };
        left.has_spare_space(bytes)
    }

    /// Bytes that the log has yet to flush to the state's disk.
    fn log_bytes_unwritten(&self) -> u64 {
        if self.log.shares_disk_with_state() {
            self.log.unwritten()
        } else {
            0
        }
    }

    /// Chooses the compaction policy and reserves the space for a compaction. `added` bytes of tables are about to be
    /// ingested.
    ///
    /// Only a compaction reclaims the space of deleted nodes, and it must rewrite all live nodes first. So the space is
    /// reserved even when no compaction is due.
    fn prepare_compaction(&self, store: &Store, added: u64) {
        let files_bytes = store.int_property(properties::TOTAL_SST_FILES_SIZE);
        // A compaction writes no more than it reads, however large the uncompressed tree is.
        let tree_bytes = self.tree_bytes().max(self.progress.lock().stored_bytes);
        let tree_bytes = tree_bytes.min(files_bytes + added);
        let set_aside = |has_begun| {
            let end_bytes = files_bytes + added + tree_bytes;
            let is_tight = !self.room.has_space_for(TIGHT_TREES * end_bytes);
            let merge = if has_begun && is_tight {
                CompactionSpace::Begun {
                    dir: store.dir.clone(),
                    end_bytes,
                }
            } else {
                CompactionSpace::Needs(tree_bytes)
            };
            self.log.set_aside(merge, &self.room);
        };
        // Query this first: a compaction that starts between the two queries is no longer pending.
        let is_pending = store.int_property(properties::COMPACTION_PENDING) > 0;
        if store.int_property(properties::NUM_RUNNING_COMPACTIONS) > 0 {
            let mut progress = self.progress.lock();
            progress.holds_checkpoints = progress.merges == CompactionPolicy::AtOnce;
            return set_aside(true);
        }
        let mut progress = self.progress.lock();
        if progress.merges == CompactionPolicy::AtOnce && !is_pending {
            progress.wasted_bytes = 0;
        }
        let wasted = progress.wasted_bytes.min(files_bytes);
        let trees = if wasted > tree_bytes / WASTED_PART {
            TIGHT_TREES
        } else {
            // With little garbage, compact only if the same amount again would leave no space for the compaction.
            1
        };
        let is_urgent =
            wasted > WASTED_BYTES_MIN && !self.room.has_space_for(wasted + trees * tree_bytes);
        progress.holds_checkpoints = false;
        // An urgent compaction runs before the next checkpoint, so it need not leave space for that checkpoint.
        let needed = if is_urgent {
            tree_bytes + self.log_bytes_unwritten()
        } else {
            tree_bytes + self.log.bytes_behind()
        };
        let was_off = progress.merges == CompactionPolicy::Never;
        // Hysteresis, so that compactions do not flap on and off near the limit.
        let wanted = needed + if was_off && !is_urgent { needed / 4 } else { 0 };
        let merges = match (self.room.has_space_for(wanted), is_urgent) {
            (false, _) => CompactionPolicy::Never,
            (true, false) => CompactionPolicy::Rarely,
            (true, true) => CompactionPolicy::AtOnce,
        };
        if merges != progress.merges {
            match merges.tell(&store.db) {
                Ok(()) if was_off => tracing::info!("compaction of the state resumed"),
                Ok(()) if merges == CompactionPolicy::Never => tracing::warn!(
                    "compaction of the state paused: it needs {} MiB free in {}",
                    needed >> 20,
                    store.dir.display()
                ),
                Ok(()) => {}
                Err(e) => {
                    return tracing::warn!("cannot change the state's compaction policy: {e}");
                }
            }
            progress.merges = merges;
            progress.holds_checkpoints = merges == CompactionPolicy::AtOnce;
        }
        set_aside(merges == CompactionPolicy::AtOnce);
    }

    /// The number of level-0 tables, which overlap others and await compaction.
    pub fn waiting_tables(&self) -> u64 {
        let tables = properties::num_files_at_level(0);
        self.store.read().int_property(&tables)
    }

    /// Begins a checkpoint that advances the state to `zxid`, which must be committed and synced in the log. Call from
    /// a single background thread. `installs` is the number of replacements that preceded the checkpointed tree.
    /// If that tree has since been replaced, the checkpoint writes nothing.
    pub fn begin(&self, zxid: i64, installs: u64) -> Result<Checkpoint<'_>, StorageError> {
        self.check_poison()?;
        let store = self.store.read();
        if store.installs == installs {
            let marker = self.durable_zxid();
            assert!(
                zxid >= marker && zxid <= self.log.last_zxid(),
                "checkpoint 0x{zxid:x} is not between the marker 0x{marker:x} and the log's end 0x{:x}",
                self.log.last_zxid()
            );
            self.log.state_reached(zxid);
        }
        Ok(Checkpoint {
            state: self,
            zxid,
            installs,
            log_bytes: self.log.appended_bytes(),
            tables: Vec::new(),
            put_bytes: 0,
        })
    }

    /// Creates the ballast files on both disks if they are missing and there is space.
    pub fn ensure_ballast(&self) {
        self.log.ensure_ballast();
        if !self.log.shares_disk_with_state() {
            self.room.ensure_ballast();
        }
    }

    /// Writes a checkpoint that consists of a single batch. Returns `false` if the tree has since been replaced.
    pub fn write(&self, mut batch: CheckpointBatch) -> Result<bool, StorageError> {
        let mut checkpoint = self.begin(batch.zxid(), batch.installs())?;
        checkpoint.put(&mut batch)?;
        checkpoint.finish()
    }

    /// Calls `others` to replace the log, then swaps in the store of `other`. The lock keeps checkpoints from starting
    /// in between. Checkpoints of the old tree detect the swap and write nothing.
    pub(super) fn replace(&self, other: State, others: impl FnOnce()) {
        let mut store = self.store.write();
        others();
        let installs = store.installs + 1;
        *store = other.store.into_inner();
        store.installs = installs;
        let mut progress = self.progress.lock();
        *progress = other.progress.into_inner();
        progress.stored_bytes = store.int_property(properties::TOTAL_SST_FILES_SIZE);
        progress.log_bytes_at_tick = self.log.appended_bytes();
        self.log.in_state(progress.log_bytes_at_tick as i64);
    }

    /// Makes a checkpoint in progress write nothing, because its tree is being replaced. On return, the state does not
    /// change until the next checkpoint begins.
    pub fn abandon_checkpoint(&self) {
        self.store.write().installs += 1;
    }

    /// Frees memory and disk space if the server is idle. Call every few seconds. Returns whether the log should be
    /// purged.
    pub fn flush_if_idle(&self) -> Result<bool, StorageError> {
        let idle = {
            let mut progress = self.progress.lock();
            let appended = self.log.appended_bytes();
            let was = std::mem::replace(&mut progress.log_bytes_at_tick, appended);
            was == appended && progress.marker == self.log.last_zxid()
        };
        let tidied = idle && self.log.flush_idle()?;
        if tidied {
            memory::release_memory();
        }
        Ok(tidied)
    }

    /// Passes the contents to `into`: ACLs, sessions, nodes (parents first), then the marker.
    pub fn restore(&self, into: &mut dyn Restore) -> Result<(), StorageError> {
        let store = self.store.read();
        let bytes = load::restore((&store.db, &store.dir), self.durable_zxid(), into)?;
        self.progress.lock().stored_bytes = bytes;
        // Reserve compaction space now, because clients may write before the first call of `schedule_compactions`.
        let bytes = bytes.min(store.int_property(properties::TOTAL_SST_FILES_SIZE));
        self.log
            .set_aside(CompactionSpace::Needs(bytes), &self.room);
        Ok(())
    }

    fn guard<T>(&self, result: Result<T, StorageError>) -> Result<T, StorageError> {
        if result.is_err() {
            self.poisoned.store(true, Ordering::Release);
        }
        result
    }

    fn check_poison(&self) -> Result<(), StorageError> {
        if self.poisoned.load(Ordering::Acquire) {
            let place = self.store.read().dir.clone();
            return Err(StorageError::Poisoned { place });
        }
        Ok(())
    }
}

/// A read-only view of a state that another process may be writing.
pub(super) struct StateView {
    db: DB,
    dir: PathBuf,
    marker: i64,
}

impl StateView {
    /// Keeps all tables open, so that they stay readable if the writer deletes them.
    pub(super) fn open(dir: &Path) -> Result<StateView, StorageError> {
        let dir = dir.join("db");
        let db = db::view(DirectoryKind::State, &dir, options(&dir, Pace::Fast))?;
        let marker = read_marker(&db, &dir)?;
        Ok(StateView { db, dir, marker })
    }

    pub(super) fn marker(&self) -> i64 {
        self.marker
    }

    pub(super) fn restore(&self, into: &mut dyn Restore) -> Result<(), StorageError> {
        load::restore((&self.db, &self.dir), self.marker, into).map(drop)
    }
}

fn read_marker(db: &DB, dir: &Path) -> Result<i64, StorageError> {
    match db.get(MARKER) {
        Ok(None) => Ok(0),
        Ok(Some(bytes)) => match bytes.try_into() {
            Ok(bytes) => Ok(i64::from_be_bytes(bytes)),
            Err(_) => Err(damaged(dir, "its marker is malformed".to_owned())),
        },
        Err(e) => Err(open_failed(dir, &e)),
    }
}

impl Store {
    fn int_property(&self, name: &rocksdb::properties::PropName) -> u64 {
        db::property(&self.db, name)
    }
}

/// A checkpoint in progress. Dropping it before [`Checkpoint::finish`] leaves the state unchanged.
pub struct Checkpoint<'a> {
    state: &'a State,
    zxid: i64,
    installs: u64,
    log_bytes: u64,
    tables: Vec<PathBuf>,
    /// The uncompressed size of the tables.
    put_bytes: u64,
}

impl Checkpoint<'_> {
    /// Writes `batch` as one table and clears the batch. If several batches contain a key, the last one wins. Tables
    /// that do not overlap are never compacted. Fails if the table would use space that the log or a running compaction
    /// may need, in which case the same batch can be retried.
    pub fn put(&mut self, batch: &mut CheckpointBatch) -> Result<(), StorageError> {
        let state = self.state;
        state.check_poison()?;
        assert_eq!(
            batch.zxid(),
            self.zxid,
            "the batch belongs to another checkpoint"
        );
        let store = state.store.read();
        if store.installs == self.installs {
            batch.sort();
            let table = store.tables_dir.join(format!("{}", self.tables.len()));
            let in_log = state.log_bytes_unwritten();
            state.prepare_compaction(&store, 0);
            let (in_merge, _) = state.log.compaction_bytes();
            let needed = batch.size_bytes() as u64 + in_log + in_merge;
            if !state.room.has_space_for(needed) {
                let why = "writing a table would use space reserved for the log or for compaction"
                    .to_owned();
                return Err(StorageError::NoSpace { place: table, why });
            }
            let is_first = self.tables.is_empty();
            let written = write_table(batch, is_first, &store.options, &table)
                .map_err(|e| failed("writing a table of the state", &store.dir, &e));
            if let Err(StorageError::NoSpace { .. }) = written {
                // The table has not been ingested, so the error need not poison the state.
                let _ = std::fs::remove_file(&table);
                return written;
            }
            state.guard(written)?;
            self.tables.push(table);
            self.put_bytes += batch.size_bytes() as u64;
        }
        batch.clear();
        Ok(())
    }

    /// Atomically and durably applies the checkpoint. Returns `false` if the tree has since been replaced.
    ///
    /// Fails after a failed compaction, unless the compaction merely ran out of space, which RocksDB retries.
    pub fn finish(mut self) -> Result<bool, StorageError> {
        if self.tables.is_empty() {
            self.put(&mut CheckpointBatch::new(self.zxid))?;
        }
        let state = self.state;
        let store = state.store.read();
        if store.installs != self.installs {
            return Ok(false);
        }
        // `begin` checked the same, but the log may have been truncated since.
        assert!(
            (state.durable_zxid()..=state.log.last_zxid()).contains(&self.zxid),
            "checkpoint 0x{:x} is behind the state or ahead of the log",
            self.zxid
        );
        if !state.log.sync_on_append() {
            // Otherwise a power failure could leave the state ahead of the log.
            state.log.sync()?;
        }
        let added = disk_budget::bytes_of(&store.tables_dir, "");
        state.prepare_compaction(&store, added);
        let mut ingest = IngestExternalFileOptions::default();
        ingest.set_move_files(true);
        // On error the tables must stay on disk. See `open_without_last`.
        let tables = std::mem::take(&mut self.tables);
        let taken = store.db.ingest_external_file_opts(&ingest, tables);
        state.guard(taken.map_err(|e| failed("adding to the state", &store.dir, &e)))?;
        let mut progress = state.progress.lock();
        let tree_bytes = state.tree_bytes();
        progress.wasted_bytes +=
            (progress.stored_bytes + self.put_bytes).saturating_sub(tree_bytes);
        (progress.marker, progress.stored_bytes) = (self.zxid, tree_bytes);
        drop(progress);
        state.log.in_state(self.log_bytes as i64);
        Ok(true)
    }
}

impl Drop for Checkpoint<'_> {
    fn drop(&mut self) {
        for table in &self.tables {
            // If this fails, the next startup empties the directory.
            let _ = std::fs::remove_file(table);
        }
    }
}

fn write_table(
    batch: &CheckpointBatch,
    with_marker: bool,
    options: &Options,
    table: &Path,
) -> Result<(), rocksdb::Error> {
    let mut writer = SstFileWriter::create(options);
    writer.open(table)?;
    if with_marker {
        writer.put(MARKER, batch.zxid().to_be_bytes())?;
    }
    for (key, value) in batch.changes() {
        match value {
            Some(value) => writer.put(key, value)?,
            None => writer.delete(key)?,
        }
    }
    writer.finish()
}

fn damaged(place: &Path, why: String) -> StorageError {
    StorageError::damaged("the state", place, why)
}

fn failed(doing: &'static str, dir: &Path, error: &rocksdb::Error) -> StorageError {
    let corrupt = error.kind() == ErrorKind::Corruption;
    StorageError::store(doing, "the state", dir, corrupt, error.to_string())
}

fn misses_a_table(error: &rocksdb::Error) -> bool {
    let text = error.to_string();
    text.contains("No such file") && text.contains(".sst")
}

/// Opens the database without the last checkpoint. After a disk error during ingestion, the manifest may reference
/// tables that RocksDB has removed, and the database no longer opens. The previous checkpoint is complete, and the log
/// has the rest. If the state and the log do not line up, startup fails.
fn open_without_last(options: &mut Options, dir: &Path) -> Result<DB, rocksdb::Error> {
    tracing::warn!(
        "the last checkpoint in {} was not completed: going back to the one before",
        dir.display()
    );
    let options = options.get_options_from_string("best_efforts_recovery=true")?;
    DB::open(&options, dir)
}

fn open_failed(dir: &Path, error: &rocksdb::Error) -> StorageError {
    db::open_failed(DirectoryKind::State, dir, error)
}

fn options(dir: &Path, pace: Pace) -> Options {
    // Compactions are rare and wide. A full compaction runs once the added data is as large as the original.
    let mut merge = UniversalCompactOptions::default();
    merge.set_max_size_amplification_percent(ADDED_PERCENT_MAX);
    // Unless the maximum merge width is far above the usual number of tables, RocksDB leaves out the newest tables. The
    // compaction would then rewrite nodes that those tables delete.
    merge.set_max_merge_width(1 << 10);

    let mut options = db::options(dir);
    // Checkpoints ingest tables directly, so only small writes go through a memtable.
    options.set_write_buffer_size(64 << 10);
    options.set_compression_type(DBCompressionType::Lz4);
    options.set_compaction_style(DBCompactionStyle::Universal);
    options.set_universal_compaction_options(&merge);
    options.set_level_zero_file_num_compaction_trigger(COMPACTION_TRIGGER_TABLES);
    options.set_level_zero_stop_writes_trigger(1 << 20);
    options.set_target_file_size_base(16 << 20);
    if pace == Pace::Background {
        options.set_ratelimiter(BYTES_PER_SECOND, 100_000, 10);
    }
    options
}

fn is_empty(dir: &Path) -> bool {
    std::fs::read_dir(dir).map_or(true, |mut entries| entries.next().is_none())
}

fn empty_dir(dir: &Path) -> std::io::Result<()> {
    match std::fs::remove_dir_all(dir) {
        Err(e) if e.kind() != std::io::ErrorKind::NotFound => Err(e),
        _ => std::fs::create_dir(dir),
    }
}
