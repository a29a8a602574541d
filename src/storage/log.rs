//! The transaction log, with one key per group commit.
//!
//! Key = last zxid of the group (big-endian), value = the group. An append is one write and one sync. Once it returns,
//! the group survives a power failure. The options were chosen by measurement: recycled WAL files are overwritten in
//! place, so a sync does not update an inode. Recycling requires point-in-time recovery, which silently drops
//! everything after a bad record. The ack mark and WAL tracking turn such a loss into an error.
//!
//! The first failed write poisons the log: RocksDB does not recover while open, and the contents of the disk are
//! unknown. One of the modules that use RocksDB directly. Corresponds to Java's `FileTxnLog`.

use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use base::ids::Zxid;
use base::injected_bug::{InjectedBug, is_enabled};
use base::locks::{Mutex, RwLock};
use base::logging::RepeatFilter;
use rocksdb::{DB, DBRawIterator, Env, ErrorKind, ReadOptions, ReadTier, WriteBatch, WriteOptions};

use crate::StorageConfig;
use crate::db::{self, DbMetrics};
use crate::disk_budget::{self, DiskBudget, Headroom};
use crate::error::{DirectoryKind, StorageError};
use crate::group::{self, Txns};
use crate::layout::Locks;
use crate::mark::{self, AckMark};

/// How long a stalled write waits for flushes. The timeout guards against a hung disk.
const STALL_MAX: Duration = Duration::from_secs(60);
const STALL_STEP: Duration = Duration::from_millis(1);
const KEY_MAX: [u8; 9] = [0xff; 9];
/// How far the ack mark on disk may lag behind the log.
const MARK_AGE_MAX: Duration = Duration::from_secs(1);
const MARK_STACK_BYTES: usize = 256 << 10;
/// How much of the log the first append of an epoch rewrites: four WAL blocks. See `Store::end_of_epoch`.
const REPEATED_BYTES_MAX: usize = 128 << 10;
/// An idle log flushes its memtable once `file_bytes / IDLE_FLUSH_DIVISOR` bytes have been appended.
const IDLE_FLUSH_DIVISOR: u64 = 16;

mod options;
mod purge;
mod reader;
mod space;
#[cfg(any(test, feature = "testing"))]
mod testing;

pub use purge::Purge;
pub use reader::{LogReader, Runs};
pub(super) use space::CompactionSpace;

/// The log's single writer.
pub struct Log {
    shared: Arc<Shared>,
    write: WriteOptions,
    force_sync: bool,
    /// Whether an append is durable on return. False with `forceSync=no`, or if this server sends no acknowledgements.
    sync_on_append: bool,
    slow: Duration,
    slowness: RepeatFilter,
    warming: Option<JoinHandle<()>>,
    marking: Option<Marking>,
}

/// The thread that syncs the ack mark. Closing the channel stops the thread.
struct Marking {
    stop: mpsc::Sender<()>,
    thread: JoinHandle<()>,
}

/// A shared handle to the log, for reading, purging and metrics on other threads.
#[derive(Clone)]
pub struct LogHandle {
    shared: Arc<Shared>,
    /// Readers stay within these zxids, and so away from the damaged parts of a salvaged log.
    readable: RangeInclusive<i64>,
}

struct Shared {
    /// Swapped out when a snapshot is installed.
    store: RwLock<Arc<Store>>,
    poisoned: AtomicBool,
    last: AtomicI64,
    /// The most recently synced ack mark.
    marked: AtomicI64,
    /// The state includes everything up to this zxid, so the log must not be truncated below it.
    in_state: AtomicI64,
    stopping: AtomicBool,
    appended_bytes: AtomicU64,
    /// `appended_bytes` at the last flush by [`LogHandle::flush_idle`].
    bytes_at_idle_flush: AtomicU64,
    /// How many of the appended bytes have been checkpointed. Negative if the state lacks transactions logged before
    /// the log was opened.
    bytes_in_state: AtomicI64,
    /// `appended_bytes` when the disk last had space for all kinds of writes, without using the reserve.
    bytes_before_reserve: AtomicU64,
    merge: Mutex<CompactionSpace>,
    /// Whether the state is on the same disk as the log.
    shares_disk_with_state: AtomicBool,
    /// If the state is on another disk: that disk's headroom when last checked.
    state_disk_headroom: Mutex<Option<Headroom>>,
    room: DiskBudget,
    slow_syncs: AtomicU64,
    /// Mirrors `Log::sync_on_append`.
    sync_on_append: AtomicBool,
    file_bytes: u64,
    #[cfg(test)]
    fail_next: AtomicBool,
    /// `None` for a read-only view.
    _locks: Option<Arc<Locks>>,
}

struct Store {
    db: DB,
    dir: PathBuf,
    mark: AckMark,
    /// Transactions up to this zxid may have been purged.
    purged: AtomicI64,
}

impl Log {
    /// Opens the log in `dir` and checks that no acknowledged transaction is missing.
    pub(super) fn open(
        dir: &Path,
        config: &StorageConfig,
        locks: Arc<Locks>,
        room: DiskBudget,
    ) -> Result<Self, StorageError> {
        let (mark, acknowledged) = AckMark::open(dir, mark::Use::Write)?;
        let purged = mark::read_purged(dir)?;
        let db_dir = crate::store_dir(dir)?;
        let options = options::options(&db_dir, config.log_file_bytes);
        // Opening for writing deletes whatever follows a bad record of the WAL, so check the end first.
        if !crate::is_new_store(&db_dir)
            && let Ok(db) = DB::open_for_read_only(&options, &db_dir, false)
        {
            check_end(&db, &db_dir, purged, acknowledged)?;
        }
        let db = DB::open(&options, &db_dir).map_err(|e| open_failed(&db_dir, &e))?;
        let last = check_end(&db, &db_dir, purged, acknowledged)?;
        let mut write = WriteOptions::default();
        write.set_sync(config.force_sync && !is_enabled(InjectedBug::LogNotSynced));
        // A write that would stall returns an error instead. See `stalled`.
        write.set_no_slowdown(true);
        let store = Store::new(db, dir, mark, purged);
        let shared = Shared::new(store, last, config, room, Some(locks));
        Ok(Self {
            shared,
            write,
            force_sync: config.force_sync,
            sync_on_append: config.force_sync,
            slow: Duration::from_millis(config.fsync_warning_threshold_ms),
            slowness: RepeatFilter::default(),
            warming: None,
            marking: None,
        })
    }

    /// Starts the thread that syncs the ack mark, so that appends never wait for that sync. Kernel writeback alone
    /// takes half a minute, and corruption from a power failure in that window would look like the end of the log.
    pub(super) fn start_mark_sync(&mut self) {
        let shared = Arc::clone(&self.shared);
        let (stop, stopped) = mpsc::channel::<()>();
        let work = move || {
            let mut synced = Ok(());
            while synced.is_ok() {
                let wait = stopped.recv_timeout(MARK_AGE_MAX);
                synced = shared.sync_mark();
                if wait != Err(RecvTimeoutError::Timeout) {
                    break;
                }
            }
            if let Err(e) = synced {
                tracing::error!("the log accepts no more writes: {e}");
            }
        };
        let thread = std::thread::Builder::new().name("log-mark".to_owned());
        let thread = thread.stack_size(MARK_STACK_BYTES).spawn(work);
        self.marking = thread.ok().map(|thread| Marking { stop, thread });
    }

    /// Pre-fills the first WALs in the background, so that early syncs are as fast as later ones.
    ///
    /// A sync is faster (measured: 62 us versus 84 us) when it overwrites already allocated blocks. That only happens
    /// from the third WAL on, when recycling starts. So the first two WALs are filled with padding and retired
    /// immediately, which takes about a tenth of a second. Does nothing when disk space is low.
    pub(super) fn warm(&mut self) {
        if !self.shared.room.is_ample() {
            return;
        }
        let shared = Arc::clone(&self.shared);
        let work = move || {
            if let Err(e) = shared.warm() {
                tracing::warn!("log warm-up failed, so the first syncs will be slower: {e}");
            }
        };
        let thread = std::thread::Builder::new().name("log-warm".to_owned());
        self.warming = thread.spawn(work).ok();
    }

    pub fn handle(&self) -> LogHandle {
        LogHandle::new(Arc::clone(&self.shared))
    }

    pub fn last_zxid(&self) -> i64 {
        self.shared.last.load(Ordering::Acquire)
    }

    /// Appends and syncs one group, encoded as described in `group`. Returns the write latency.
    ///
    /// Any error is fatal: the caller must not acknowledge the group and must stop the process.
    pub fn append(&mut self, last_zxid: i64, group: &[u8]) -> Result<Duration, StorageError> {
        let shared = &*self.shared;
        assert!(
            group::is_valid(group, self.last_zxid(), last_zxid),
            "a group that ends with 0x{last_zxid:x} does not follow 0x{:x}",
            self.last_zxid()
        );
        shared.check_poison()?;
        let begin = Instant::now();
        let store = shared.store();
        shared.put(&store, last_zxid, group, &self.write)?;
        let took = begin.elapsed();
        if self.sync_on_append {
            shared.guard(store.mark.advance(last_zxid))?;
        }
        shared.last.store(last_zxid, Ordering::Release);
        let len = group.len() as u64;
        if shared.appended_bytes.fetch_add(len, Ordering::Relaxed) == 0 {
            shared.room.clear_out_of_space();
        }
        if took > self.slow {
            self.shared.slow_syncs.fetch_add(1, Ordering::Relaxed);
            if self.slowness.should_log("", Instant::now()) {
                self.warn_slow(took);
            }
        }
        Ok(took)
    }

    /// Sets whether [`Log::append`] syncs. An observer sends no acknowledgements, so it need not sync. Turning syncing
    /// on also makes all earlier appends durable before returning.
    pub fn set_sync_on_append(&mut self, sync_on_append: bool) -> Result<(), StorageError> {
        let sync_on_append = sync_on_append && self.force_sync;
        if sync_on_append == self.sync_on_append {
            return Ok(());
        }
        let shared = &*self.shared;
        if sync_on_append {
            self.handle().sync()?;
            shared.guard(shared.store().mark.advance(self.last_zxid()))?;
        }
        shared
            .sync_on_append
            .store(sync_on_append, Ordering::Release);
        self.write.set_sync(sync_on_append);
        self.sync_on_append = sync_on_append;
        Ok(())
    }

    /// Uses Java's exact message, including the missing space, because alert rules match on it.
    #[cold]
    fn warn_slow(&self, took: Duration) {
        tracing::warn!(
            "fsync-ing the write ahead log in {} took {}ms which will adversely effect operation \
             latency.File size is {} bytes. See the ZooKeeper troubleshooting guide",
            std::thread::current().name().unwrap_or("log"),
            took.as_millis(),
            self.shared.file_bytes,
        );
    }

    /// Removes all transactions after `zxid`, splitting a group if necessary. Durable on return. Checkpointed
    /// transactions are committed and must not be removed.
    pub fn truncate(&mut self, zxid: i64) -> Result<(), StorageError> {
        let shared = &*self.shared;
        shared.check_poison()?;
        let in_state = shared.in_state.load(Ordering::Acquire);
        assert!(
            zxid >= in_state,
            "truncation to 0x{zxid:x} is below the state's checkpoint at 0x{in_state:x}"
        );
        if zxid >= self.last_zxid() {
            return Ok(());
        }
        let mut batch = WriteBatch::default();
        batch.delete_range(&key(zxid + 1)[..], &KEY_MAX[..]);
        let store = shared.store();
        let reader = shared.groups(zxid + 1);
        if let Some((_, cut)) = reader.current()? {
            let mut txns = Txns::new(cut);
            let mut kept = None;
            while let Some((at, _)) = txns.next().map_err(|_| store.malformed(zxid))? {
                if at > zxid {
                    break;
                }
                kept = Some((at, cut.len() - txns.rest_len()));
            }
            if let Some((last, len)) = kept {
                batch.put(key(last), &cut[..len]);
            }
        }
        drop(reader);
        if !self.sync_on_append {
            // Otherwise the mark could reach the disk before the transactions it covers.
            self.handle().sync()?;
        }
        shared.guard(store.mark.lower(zxid))?;
        let mut write = WriteOptions::default();
        write.set_sync(true);
        let cut = store.db.write_opt(batch, &write);
        shared.guard(cut.map_err(|e| failed("truncating the log", &store.dir, &e)))?;
        let purged = store.purged.load(Ordering::Acquire);
        let last = last_key(&store.db, &store.dir)?.unwrap_or(0).max(purged);
        shared.last.store(last, Ordering::Release);
        Ok(())
    }

    /// Replaces this log with `other`, for all handles. Existing readers continue to read the old log to its end.
    pub(super) fn replace(&mut self, other: Log) {
        self.stop_warming();
        let (shared, other) = (&*self.shared, &*other.shared);
        assert!(
            other.in_state.load(Ordering::Acquire) <= other.last.load(Ordering::Acquire),
            "the new state is ahead of the new log"
        );
        *shared.store.write() = other.store();
        for (mine, others) in [
            (&shared.last, &other.last),
            (&shared.marked, &other.marked),
            (&shared.in_state, &other.in_state),
        ] {
            mine.store(others.load(Ordering::Acquire), Ordering::Release);
        }
    }

    fn stop_warming(&mut self) {
        self.shared.stopping.store(true, Ordering::Relaxed);
        if let Some(thread) = self.warming.take() {
            // The thread logs its own errors.
            let _ = thread.join();
        }
        self.shared.stopping.store(false, Ordering::Relaxed);
    }
}

impl Drop for Log {
    fn drop(&mut self) {
        self.stop_warming();
        if let Some(Marking { stop, thread }) = self.marking.take() {
            drop(stop);
            let _ = thread.join();
        }
    }
}

impl LogHandle {
    fn new(shared: Arc<Shared>) -> LogHandle {
        let readable = 0..=i64::MAX;
        LogHandle { shared, readable }
    }

    /// Opens a read-only, point-in-time view of a log that another process may be writing.
    pub(super) fn view(dir: &Path, config: &StorageConfig) -> Result<LogHandle, StorageError> {
        // Read the mark before the log, because the writer advances the mark after each sync.
        let (mark, acknowledged) = AckMark::open(dir, mark::Use::Read)?;
        let purged = mark::read_purged(dir)?;
        let db_dir = dir.join("db");
        let options = options::options(&db_dir, config.log_file_bytes);
        let db = db::view(DirectoryKind::Log, &db_dir, options)?;
        let last = check_end(&db, &db_dir, purged, acknowledged)?;
        // The writer may have purged more while the database was being opened.
        let purged = mark::read_purged(dir)?.max(purged);
        let store = Store::new(db, dir, mark, purged);
        let room = DiskBudget::of(dir);
        let shared = Shared::new(store, last, config, room, None);
        Ok(LogHandle::new(shared))
    }

    /// Opens what is readable of a log that is not in use and may be damaged. The marks are not checked.
    pub(super) fn salvage(dir: &Path, needs_all_tables: bool) -> Result<LogHandle, StorageError> {
        let db_dir = dir.join("db");
        let mut options = options::options(&db_dir, StorageConfig::new(dir).log_file_bytes);
        // WAL tracking must stay on: otherwise a read-only RocksDB crashes on a manifest that tracks a WAL.
        options.set_paranoid_checks(needs_all_tables);
        let db = db::view(DirectoryKind::Log, &db_dir, options)?;
        LogHandle::unmarked(db, dir, mark::read_purged(dir).unwrap_or(0))
    }

    /// A log in memory that stands in for the one in `dir`, and begins and ends at `zxid`.
    pub(super) fn empty(dir: &Path, zxid: i64) -> Result<LogHandle, StorageError> {
        let mut options = rocksdb::Options::default();
        options.create_if_missing(true);
        options.set_env(&Env::mem_env().map_err(|e| open_failed(dir, &e))?);
        let db = DB::open(&options, "/empty").map_err(|e| open_failed(dir, &e))?;
        LogHandle::unmarked(db, dir, zxid)
    }

    fn unmarked(db: DB, dir: &Path, purged: i64) -> Result<LogHandle, StorageError> {
        let store = Store::new(db, dir, AckMark::unused()?, purged);
        let (config, room) = (StorageConfig::new(dir), DiskBudget::of(dir));
        Ok(LogHandle::new(Shared::new(
            store, purged, &config, room, None,
        )))
    }

    /// The last zxid of the most recent successful `append`.
    pub fn last_zxid(&self) -> i64 {
        self.shared.last.load(Ordering::Acquire)
    }

    /// Transactions up to this zxid may have been purged.
    pub fn purged_zxid(&self) -> i64 {
        self.shared.store().purged.load(Ordering::Acquire)
    }

    /// Bytes appended since the log was opened.
    pub fn appended_bytes(&self) -> u64 {
        self.shared.appended_bytes.load(Ordering::Relaxed)
    }

    pub fn memory_bytes(&self) -> usize {
        db::memory_bytes(&self.shared.store().db)
    }

    pub fn metrics(&self) -> DbMetrics {
        db::metrics(&self.shared.store().db)
    }

    /// The number of syncs that took longer than `fsync.warningthresholdms`.
    pub fn slow_syncs(&self) -> u64 {
        self.shared.slow_syncs.load(Ordering::Relaxed)
    }

    pub(super) fn state_reached(&self, zxid: i64) {
        self.shared.in_state.fetch_max(zxid, Ordering::AcqRel);
    }

    /// Flushes the memtable of an idle log, which frees memory and makes the whole log purgeable. Returns false if the
    /// memtable is too small to flush or the disk lacks space.
    pub(super) fn flush_idle(&self) -> Result<bool, StorageError> {
        let shared = &*self.shared;
        shared.check_poison()?;
        let store = shared.store();
        let size = db::property(&store.db, rocksdb::properties::CUR_SIZE_ACTIVE_MEM_TABLE);
        // The memtable's size counts a whole block even for a few bytes. Avoid tiny tables: they are never compacted
        // and would pile up.
        let appended = self.appended_bytes();
        let new = appended - shared.bytes_at_idle_flush.load(Ordering::Relaxed);
        if size.min(new) < shared.file_bytes / IDLE_FLUSH_DIVISOR
            || !shared.room.has_space_for(size)
        {
            return Ok(false);
        }
        let flushed = store.db.flush();
        shared.guard(flushed.map_err(|e| failed("flushing the log", &store.dir, &e)))?;
        shared
            .bytes_at_idle_flush
            .store(appended, Ordering::Relaxed);
        Ok(true)
    }

    /// Whether appended groups are durable without [`LogHandle::sync`].
    pub fn sync_on_append(&self) -> bool {
        self.shared.sync_on_append.load(Ordering::Acquire)
    }

    /// Makes all appends durable. Needed only if [`LogHandle::sync_on_append`] is false.
    pub fn sync(&self) -> Result<(), StorageError> {
        let shared = &*self.shared;
        shared.check_poison()?;
        let store = shared.store();
        let synced = store.db.flush_wal(true);
        shared.guard(synced.map_err(|e| failed("syncing the log", &store.dir, &e)))
    }
}

impl Shared {
    fn new(
        store: Store,
        last: i64,
        config: &StorageConfig,
        room: DiskBudget,
        locks: Option<Arc<Locks>>,
    ) -> Arc<Shared> {
        Arc::new(Shared {
            store: RwLock::new(Arc::new(store)),
            poisoned: AtomicBool::new(false),
            last: AtomicI64::new(last),
            marked: AtomicI64::new(last),
            in_state: AtomicI64::new(0),
            stopping: AtomicBool::new(false),
            appended_bytes: AtomicU64::new(0),
            bytes_at_idle_flush: AtomicU64::new(0),
            bytes_in_state: AtomicI64::new(0),
            bytes_before_reserve: AtomicU64::new(0),
            merge: Mutex::new(CompactionSpace::Needs(0)),
            shares_disk_with_state: AtomicBool::new(false),
            state_disk_headroom: Mutex::new(None),
            room,
            slow_syncs: AtomicU64::new(0),
            sync_on_append: AtomicBool::new(config.force_sync),
            file_bytes: config.log_file_bytes as u64,
            #[cfg(test)]
            fail_next: AtomicBool::new(false),
            _locks: locks,
        })
    }

    fn store(&self) -> Arc<Store> {
        Arc::clone(&self.store.read())
    }

    fn put(
        &self,
        store: &Store,
        zxid: i64,
        group: &[u8],
        write: &WriteOptions,
    ) -> Result<(), StorageError> {
        #[cfg(test)]
        if self.fail_next.swap(false, Ordering::Relaxed) {
            let source = std::io::Error::from_raw_os_error(libc::EIO);
            return self.guard(Err(StorageError::io("appending", &store.dir, source)));
        }
        let last = self.last.load(Ordering::Relaxed);
        let mut waited = Duration::ZERO;
        loop {
            let put = if Zxid(zxid).epoch() == Zxid(last).epoch() {
                store.db.put_opt(key(zxid), group, write)
            } else {
                store.end_of_epoch().and_then(|mut batch| {
                    batch.put(key(zxid), group);
                    store.db.write_opt(batch, write)
                })
            };
            match put {
                Err(e) if e.kind() == ErrorKind::Incomplete => {
                    self.guard(store.stalled(&mut waited))?
                }
                put => {
                    return self
                        .guard(put.map_err(|e| failed("appending to the log", &store.dir, &e)));
                }
            }
        }
    }

    fn warm(&self) -> Result<(), rocksdb::Error> {
        const WALS: usize = 2;
        let store = self.store();
        let nothing = vec![0; 256 << 10];
        // RocksDB only retires a WAL when flushing a non-empty memtable, so write a tombstone. Its key never had a
        // value, and sorts just above the last key so that the resulting table overlaps no other.
        let last = self.last.load(Ordering::Acquire);
        let tombstone = [&key(last)[..], &[0]].concat();
        let mut write = WriteOptions::default();
        write.set_no_slowdown(true);
        for _ in 0..WALS {
            for _ in 0..self.file_bytes / nothing.len() as u64 {
                if self.stopping.load(Ordering::Relaxed) {
                    return Ok(());
                }
                let mut batch = WriteBatch::default();
                batch.put_log_data(&nothing);
                batch.delete(&tombstone);
                store.db.write_opt(batch, &write)?;
            }
            store.db.flush()?;
        }
        Ok(())
    }

    fn sync_mark(&self) -> Result<(), StorageError> {
        let last = self.last.load(Ordering::Acquire);
        if last != self.marked.load(Ordering::Relaxed) {
            self.guard(self.store().mark.sync())?;
            self.marked.store(last, Ordering::Release);
        }
        Ok(())
    }

    /// Passes `result` through, poisoning the log on error.
    fn guard<T>(&self, result: Result<T, StorageError>) -> Result<T, StorageError> {
        if result.is_err() {
            self.poisoned.store(true, Ordering::Release);
        }
        result
    }

    fn check_poison(&self) -> Result<(), StorageError> {
        if self.poisoned.load(Ordering::Acquire) {
            let place = self.store().dir.clone();
            return Err(StorageError::Poisoned { place });
        }
        Ok(())
    }
}

impl Store {
    fn new(db: DB, dir: &Path, mark: AckMark, purged: i64) -> Store {
        Store {
            db,
            dir: dir.to_path_buf(),
            mark,
            purged: AtomicI64::new(purged),
        }
    }

    /// Returns a batch that repeats the last groups, to be written with the first group of a new epoch.
    ///
    /// Zxids jump between epochs, so they would not reveal a WAL gap that ends at an epoch boundary. The repeated
    /// groups either fill such a gap or make it end within an epoch. Flushed groups are not repeated: they do not
    /// depend on the WAL, and overlapping tables would be rewritten by compaction.
    #[cold]
    fn end_of_epoch(&self) -> Result<WriteBatch, rocksdb::Error> {
        let mut read = ReadOptions::default();
        read.set_read_tier(ReadTier::Memtable);
        let mut iter = self.db.raw_iterator_opt(read);
        iter.seek_to_last();
        let mut batch = WriteBatch::default();
        while let Some((key, group)) = iter.item()
            && batch.size_in_bytes() + group.len() <= REPEATED_BYTES_MAX
        {
            batch.put(key, group);
            let first = Txns::new(group).next();
            if !matches!(first, Ok(Some((zxid, _))) if Zxid(zxid).counter() == 1) {
                break;
            }
            iter.prev();
        }
        iter.status().map(|()| batch)
    }

    /// Handles a write that RocksDB rejected because of a write stall. If flushes are merely lagging, waiting helps. If
    /// a flush has failed, RocksDB itself would wait forever.
    #[cold]
    fn stalled(&self, waited: &mut Duration) -> Result<(), StorageError> {
        let failed = self
            .db
            .property_int_value(rocksdb::properties::BACKGROUND_ERRORS);
        if !matches!(failed, Ok(Some(0))) || *waited > STALL_MAX {
            let why = format!(
                "RocksDB write stall: memtable flushes have failed or are stuck (waited {waited:?})"
            );
            return Err(self.room_error(why));
        }
        std::thread::sleep(STALL_STEP);
        *waited += STALL_STEP;
        Ok(())
    }

    /// The error for a failed or stuck flush. The usual cause is a full disk.
    fn room_error(&self, why: String) -> StorageError {
        let place = self.dir.clone();
        if disk_budget::is_full(&place) {
            return StorageError::NoSpace { place, why };
        }
        let doing = "appending to the log";
        StorageError::Io { doing, place, why }
    }

    fn malformed(&self, zxid: i64) -> StorageError {
        damaged(
            &self.dir,
            format!("the group at zxid 0x{zxid:x} is malformed"),
        )
    }
}

fn key(zxid: i64) -> [u8; 8] {
    zxid.to_be_bytes()
}

fn last_key(db: &DB, dir: &Path) -> Result<Option<i64>, StorageError> {
    let mut iter = db.raw_iterator();
    iter.seek_to_last();
    match iter.key().map(<[u8; 8]>::try_from) {
        Some(Ok(bytes)) => Ok(Some(i64::from_be_bytes(bytes))),
        Some(Err(_)) => Err(damaged(dir, "a key is not a zxid".to_owned())),
        None => checked(&iter, dir).map(|()| None),
    }
}

/// Returns the log's last zxid, or an error if the log ends before the last acknowledged zxid.
fn check_end(db: &DB, dir: &Path, purged: i64, acknowledged: i64) -> Result<i64, StorageError> {
    let last = last_key(db, dir)?.unwrap_or(0).max(purged);
    if last < acknowledged {
        let why = format!("it ends at zxid 0x{last:x}, but 0x{acknowledged:x} was acknowledged");
        return Err(damaged(dir, why));
    }
    Ok(last)
}

/// An iterator also stops at corruption. Returns that error, if any.
fn checked(iter: &DBRawIterator<'_>, dir: &Path) -> Result<(), StorageError> {
    iter.status()
        .map_err(|e| failed("reading the log", dir, &e))
}

fn damaged(place: &Path, why: String) -> StorageError {
    StorageError::damaged("the log", place, why)
}

fn failed(doing: &'static str, dir: &Path, error: &rocksdb::Error) -> StorageError {
    let why = error.to_string();
    let misses_table = why.contains("No such file") && why.contains("for random read");
    let corrupt = error.kind() == ErrorKind::Corruption || misses_table;
    StorageError::store(doing, "the log", dir, corrupt, why)
}

fn open_failed(dir: &Path, error: &rocksdb::Error) -> StorageError {
    db::open_failed(DirectoryKind::Log, dir, error)
}
