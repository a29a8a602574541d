//! The log of acknowledged transactions, with one key for each group commit.
//!
//! Key = last zxid of the group (big-endian), value = the group. An append is one write and one sync; when it returns,
//! the group survives a power failure. The options were chosen by measurement: recycled WAL files are overwritten in
//! place, so a sync changes no inode. That needs point-in-time recovery, which silently drops everything behind a bad
//! record; the ack mark and the tracked WALs turn that into an error.
//!
//! After the first failed write nothing is appended any more: RocksDB does not recover while it is open, and it is
//! unknown what is on the disk. One of the modules that name RocksDB. Answers to Java's `FileTxnLog`.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use parking_lot::{Mutex, RwLock};
use rocksdb::{DB, DBRawIterator, ErrorKind, ReadOptions, ReadTier, WriteBatch, WriteOptions};

use super::StorageConfig;
use super::error::{ADVICE_DAMAGED, DirectoryKind, StorageError};
use super::figures::Figures;
use super::group::{self, Txns};
use super::layout::Locks;
use super::mark::{self, AckMark};
use super::room::{self, Left, Room};
use crate::ids::Zxid;
use crate::logging::Trouble;

/// How long a write waits for flushes; the limit is for a disk that hangs.
const STALL_MAX: Duration = Duration::from_secs(60);
const STALL_STEP: Duration = Duration::from_millis(1);
const KEY_MAX: [u8; 9] = [0xff; 9];
/// How much older than the log the ack mark on the disk may be.
const MARK_AGE_MAX: Duration = Duration::from_secs(1);
const MARK_STACK_BYTES: usize = 256 << 10;
/// How much of the log the first append of an epoch writes again: four blocks of a WAL. See `Store::end_of_epoch`.
const REPEATED_BYTES_MAX: usize = 128 << 10;
/// An idle log writes a table once this part of a file's bytes was appended.
const TIDIED_PART: u64 = 16;

mod options;
mod purge;
mod reader;
mod space;

pub use purge::Purge;
pub use reader::{LogReader, Runs};
pub(super) use space::Merge;

/// The writing end of the log. There is only one.
pub struct Log {
    shared: Arc<Shared>,
    write: WriteOptions,
    force_sync: bool,
    /// Whether an append is durable when it returns: not with `forceSync=no`, and not if this server acknowledges
    /// nothing.
    is_eager: bool,
    slow: Duration,
    slowness: Trouble,
    warming: Option<JoinHandle<()>>,
    marking: Option<Marking>,
}

/// A thread that syncs the ack mark. It ends when its channel is closed.
struct Marking {
    stop: mpsc::Sender<()>,
    thread: JoinHandle<()>,
}

/// The part of the log that other threads may use: for reading, purging and figures.
#[derive(Clone)]
pub struct LogHandle {
    shared: Arc<Shared>,
}

struct Shared {
    /// Replaced as a whole when a tree from elsewhere is installed.
    store: RwLock<Arc<Store>>,
    poisoned: AtomicBool,
    last: AtomicI64,
    /// The ack mark that was synced last.
    marked: AtomicI64,
    /// The state holds everything up to here, so the log cannot be truncated below it.
    in_state: AtomicI64,
    stopping: AtomicBool,
    appended_bytes: AtomicU64,
    /// How many bytes were appended when [`LogHandle::tidy`] wrote a table last.
    bytes_at_tidy: AtomicU64,
    /// How many of the appended bytes the state holds. Below zero if it lacks some from before the log was opened.
    bytes_in_state: AtomicI64,
    /// How many bytes were appended when there was space for all writes last.
    bytes_before_reserve: AtomicU64,
    merge: Mutex<Merge>,
    /// Whether the state is on the same disk.
    has_state_beside: AtomicBool,
    /// If it is not: what was left on its disk when it looked last.
    left_for_state: Mutex<Option<Left>>,
    room: Room,
    slow_syncs: AtomicU64,
    /// As `Log::is_eager`.
    is_eager: AtomicBool,
    file_bytes: u64,
    #[cfg(test)]
    fail_next: AtomicBool,
    /// `None` for a reader.
    _locks: Option<Arc<Locks>>,
}

struct Store {
    db: DB,
    dir: PathBuf,
    mark: AckMark,
    /// Everything up to here may be purged.
    purged: AtomicI64,
}

impl Log {
    /// Opens the log in `dir` and checks that nothing acknowledged is missing.
    pub(super) fn open(
        dir: &Path,
        config: &StorageConfig,
        locks: Arc<Locks>,
        room: Room,
    ) -> Result<Self, StorageError> {
        let (mark, acknowledged) = AckMark::open(dir, mark::Use::Write)?;
        let purged = mark::read_purged(dir)?;
        let db_dir = super::store_dir(dir)?;
        let db = DB::open(&options::options(&db_dir, config.log_file_bytes), &db_dir)
            .map_err(|e| open_failed(&db_dir, &e))?;
        let last = check_end(&db, &db_dir, purged, acknowledged)?;
        let mut write = WriteOptions::default();
        write.set_sync(config.force_sync);
        // A write that would stall returns an error instead, see `stalled`.
        write.set_no_slowdown(true);
        let store = Store {
            db,
            dir: dir.to_path_buf(),
            mark,
            purged: AtomicI64::new(purged),
        };
        let shared = Shared::new(store, last, config, room, Some(locks));
        Ok(Self {
            shared,
            write,
            force_sync: config.force_sync,
            is_eager: config.force_sync,
            slow: Duration::from_millis(config.fsync_warning_threshold_ms),
            slowness: Trouble::default(),
            warming: None,
            marking: None,
        })
    }

    /// Starts the thread that syncs the ack mark. Appends never wait for it. Without it the kernel takes half a minute,
    /// and damage by a power failure in that time would look like the end of the log.
    pub(super) fn keep_mark(&mut self) {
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
                tracing::error!("the log takes no more writes: {e}");
            }
        };
        let thread = std::thread::Builder::new().name("log-mark".to_owned());
        let thread = thread.stack_size(MARK_STACK_BYTES).spawn(work);
        self.marking = thread.ok().map(|thread| Marking { stop, thread });
    }

    /// Makes the first WALs as quick as the later ones, in the background.
    ///
    /// A sync is quick (62 us against 84 us here) when it overwrites blocks that the file already has. That is so from
    /// the third WAL on, when recycling begins. So the first two are filled with nothing and retired at once: about a
    /// tenth of a second of background writing. Does nothing when space is short.
    pub(super) fn warm(&mut self) {
        if !self.shared.room.is_ample() {
            return;
        }
        let shared = Arc::clone(&self.shared);
        let work = move || {
            if let Err(e) = shared.warm() {
                tracing::warn!("the first syncs will be slower: {e}");
            }
        };
        let thread = std::thread::Builder::new().name("log-warm".to_owned());
        self.warming = thread.spawn(work).ok();
    }

    #[cfg(test)]
    pub(super) fn is_warmed(&self) -> bool {
        self.warming.is_some()
    }

    pub fn handle(&self) -> LogHandle {
        let shared = Arc::clone(&self.shared);
        LogHandle { shared }
    }

    pub fn last_zxid(&self) -> i64 {
        self.shared.last.load(Ordering::Acquire)
    }

    /// Appends one group and syncs it; see `group` for its bytes. Returns how long the disk took.
    ///
    /// Any error is final: the caller must not acknowledge the group and has to stop the process.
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
        if self.is_eager {
            shared.guard(store.mark.advance(last_zxid))?;
        }
        shared.last.store(last_zxid, Ordering::Release);
        let len = group.len() as u64;
        if shared.appended_bytes.fetch_add(len, Ordering::Relaxed) == 0 {
            shared.room.forget_outgrown();
        }
        if took > self.slow {
            self.shared.slow_syncs.fetch_add(1, Ordering::Relaxed);
            if self.slowness.is_news("", Instant::now()) {
                self.warn_slow(took);
            }
        }
        Ok(took)
    }

    /// Sets whether [`Log::append`] waits for the disk. An observer acknowledges nothing, so it need not wait. When
    /// this returns after switching it on, everything that was appended before is durable.
    pub fn set_eager(&mut self, is_eager: bool) -> Result<(), StorageError> {
        let is_eager = is_eager && self.force_sync;
        if is_eager == self.is_eager {
            return Ok(());
        }
        let shared = &*self.shared;
        if is_eager {
            self.handle().sync()?;
            shared.guard(shared.store().mark.advance(self.last_zxid()))?;
        }
        shared.is_eager.store(is_eager, Ordering::Release);
        self.write.set_sync(is_eager);
        self.is_eager = is_eager;
        Ok(())
    }

    /// Java's words, because alert rules look for them. The missing blank is Java's, too.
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

    /// Removes all transactions after `zxid`, also from within a group. Durable when it returns. Transactions that the
    /// state holds were committed and cannot be removed.
    pub fn truncate(&mut self, zxid: i64) -> Result<(), StorageError> {
        let shared = &*self.shared;
        shared.check_poison()?;
        let in_state = shared.in_state.load(Ordering::Acquire);
        assert!(
            zxid >= in_state,
            "0x{zxid:x} is below the state's 0x{in_state:x}"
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
        if !self.is_eager {
            // Otherwise the mark could be on the disk before the transactions that it covers.
            self.handle().sync()?;
        }
        shared.guard(store.mark.lower(zxid))?;
        let mut write = WriteOptions::default();
        write.set_sync(true);
        let cut = store.db.write_opt(batch, &write);
        shared.guard(cut.map_err(|e| failed("cutting the log", &store.dir, &e)))?;
        let purged = store.purged.load(Ordering::Acquire);
        let last = last_key(&store.db, &store.dir)?.unwrap_or(0).max(purged);
        shared.last.store(last, Ordering::Release);
        Ok(())
    }

    /// Replaces this log by another one, for all its handles. Readers that exist read the old log to its end.
    pub(super) fn replace(&mut self, other: Log) {
        self.stop_warming();
        let (shared, other) = (&*self.shared, &*other.shared);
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
            // The thread logs its errors itself.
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
    /// A read-only view of a log that another process may be writing, as of now.
    pub(super) fn view(dir: &Path, config: &StorageConfig) -> Result<LogHandle, StorageError> {
        // The mark is read before the log: the writer raises it after each sync.
        let (mark, acknowledged) = AckMark::open(dir, mark::Use::Read)?;
        let purged = mark::read_purged(dir)?;
        let db_dir = dir.join("db");
        let mut options = options::options(&db_dir, config.log_file_bytes);
        options.create_if_missing(false);
        // With all tables open, they stay readable when the writer deletes them.
        options.set_max_open_files(-1);
        let db = DB::open_for_read_only(&options, &db_dir, false)
            .map_err(|e| open_failed(&db_dir, &e))?;
        let last = check_end(&db, &db_dir, purged, acknowledged)?;
        // The writer may have purged more meanwhile, so a part may be missing already.
        let purged = mark::read_purged(dir)?.max(purged);
        let store = Store {
            db,
            dir: dir.to_path_buf(),
            mark,
            purged: AtomicI64::new(purged),
        };
        let room = Room::of(dir);
        let shared = Shared::new(store, last, config, room, None);
        Ok(LogHandle { shared })
    }

    /// The last zxid that `append` has returned for.
    pub fn last_zxid(&self) -> i64 {
        self.shared.last.load(Ordering::Acquire)
    }

    /// Everything up to here may be purged.
    pub fn purged_zxid(&self) -> i64 {
        self.shared.store().purged.load(Ordering::Acquire)
    }

    /// Bytes appended since the log was opened.
    pub fn appended_bytes(&self) -> u64 {
        self.shared.appended_bytes.load(Ordering::Relaxed)
    }

    pub fn figures(&self) -> Figures {
        Figures::of(&self.shared.store().db)
    }

    /// Syncs that took longer than `fsync.warningthresholdms`.
    pub fn slow_syncs(&self) -> u64 {
        self.shared.slow_syncs.load(Ordering::Relaxed)
    }

    pub(super) fn state_reached(&self, zxid: i64) {
        self.shared.in_state.fetch_max(zxid, Ordering::AcqRel);
    }

    /// For an idle log: writes its memtable to a table. That frees memory, and a purge can then take all of the log.
    /// Returns whether there was enough to do so.
    pub(super) fn tidy(&self) -> Result<bool, StorageError> {
        let shared = &*self.shared;
        shared.check_poison()?;
        let size = rocksdb::properties::CUR_SIZE_ACTIVE_MEM_TABLE;
        let store = shared.store();
        let size = store.db.property_int_value(size).ok().flatten();
        let size = size.unwrap_or(0);
        // The memtable counts a whole block for a few bytes, and small tables would pile up: nothing merges them.
        let appended = self.appended_bytes();
        let new = appended - shared.bytes_at_tidy.load(Ordering::Relaxed);
        if size.min(new) < shared.file_bytes / TIDIED_PART || !shared.room.has_place_for(size) {
            return Ok(false);
        }
        let flushed = store.db.flush();
        shared.guard(flushed.map_err(|e| failed("flushing the log", &store.dir, &e)))?;
        shared.bytes_at_tidy.store(appended, Ordering::Relaxed);
        Ok(true)
    }

    /// Whether appended groups are durable without [`LogHandle::sync`].
    pub fn is_eager(&self) -> bool {
        self.shared.is_eager.load(Ordering::Acquire)
    }

    /// Makes everything that was appended durable. Only needed if [`LogHandle::is_eager`] is false.
    pub fn sync(&self) -> Result<(), StorageError> {
        let shared = &*self.shared;
        shared.check_poison()?;
        let store = shared.store();
        let synced = store.db.flush_wal(true);
        shared.guard(synced.map_err(|e| failed("syncing the log", &store.dir, &e)))
    }

    /// Waits until RocksDB has moved files down to the levels that a purge can delete from.
    #[cfg(test)]
    pub(crate) fn settle(&self) {
        let wait = rocksdb::WaitForCompactOptions::default();
        self.shared
            .store()
            .db
            .wait_for_compact(&wait)
            .expect("a healthy store");
    }

    /// Makes a hole: removes the group that ends with `zxid`.
    #[cfg(test)]
    pub(crate) fn lose(&self, zxid: i64) {
        self.shared
            .store()
            .db
            .delete(key(zxid))
            .expect("a healthy store");
    }

    /// Writes all memtables to tables.
    #[cfg(test)]
    pub(crate) fn flush(&self) {
        self.shared.store().db.flush().expect("a healthy store");
    }

    #[cfg(test)]
    pub(super) fn marked_zxid(&self) -> i64 {
        self.shared.marked.load(Ordering::Acquire)
    }

    #[cfg(test)]
    pub(super) fn fail_next_write(&self) {
        self.shared.fail_next.store(true, Ordering::Relaxed);
    }
}

impl Shared {
    fn new(
        store: Store,
        last: i64,
        config: &StorageConfig,
        room: Room,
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
            bytes_at_tidy: AtomicU64::new(0),
            bytes_in_state: AtomicI64::new(0),
            bytes_before_reserve: AtomicU64::new(0),
            merge: Mutex::new(Merge::Needs(0)),
            has_state_beside: AtomicBool::new(false),
            left_for_state: Mutex::new(None),
            room,
            slow_syncs: AtomicU64::new(0),
            is_eager: AtomicBool::new(config.force_sync),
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
            let put = match Zxid(zxid).epoch() == Zxid(last).epoch() {
                true => store.db.put_opt(key(zxid), group, write),
                false => store.end_of_epoch().and_then(|mut batch| {
                    batch.put(key(zxid), group);
                    store.db.write_opt(batch, write)
                }),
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
        // RocksDB only retires a WAL together with a memtable that is not empty. This key never had a value, and no
        // file with it overlaps another: it lies right above the last one.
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

    /// Passes a result on, and blocks all writes after an error.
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
    /// The last groups once more, to be written with the first group of an epoch.
    ///
    /// Zxids jump between epochs, so they would not show a hole in a WAL that ends there. With these groups the hole is
    /// filled, or ends within an epoch. Groups in tables need no WAL, and tables that overlap would be rewritten.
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

    /// To be called when RocksDB refused a write without writing any of it. Either flushes are behind, then waiting
    /// helps; or a flush failed, then RocksDB itself would wait for ever.
    #[cold]
    fn stalled(&self, waited: &mut Duration) -> Result<(), StorageError> {
        let failed = self
            .db
            .property_int_value(rocksdb::properties::BACKGROUND_ERRORS);
        if !matches!(failed, Ok(Some(0))) || *waited > STALL_MAX {
            let why = format!("it does not get its tables written (waited {waited:?})");
            return Err(self.room_error(why));
        }
        std::thread::sleep(STALL_STEP);
        *waited += STALL_STEP;
        Ok(())
    }

    /// The error for a table that cannot be written: the usual cause is a full disk.
    fn room_error(&self, why: String) -> StorageError {
        let place = self.dir.clone();
        if room::is_full(&place) {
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

/// The last zxid of a log in which nothing acknowledged is missing.
fn check_end(db: &DB, dir: &Path, purged: i64, acknowledged: i64) -> Result<i64, StorageError> {
    let last = last_key(db, dir)?.unwrap_or(0).max(purged);
    if last < acknowledged {
        let why = format!("it ends at zxid 0x{last:x}, but 0x{acknowledged:x} was acknowledged");
        return Err(damaged(dir, why));
    }
    Ok(last)
}

/// An iterator also ends at damage: this returns the error.
fn checked(iter: &DBRawIterator<'_>, dir: &Path) -> Result<(), StorageError> {
    iter.status()
        .map_err(|e| failed("reading the log", dir, &e))
}

fn damaged(place: &Path, why: String) -> StorageError {
    StorageError::Damaged {
        what: "the log",
        place: place.to_path_buf(),
        why,
        advice: ADVICE_DAMAGED,
    }
}

fn failed(doing: &'static str, dir: &Path, error: &rocksdb::Error) -> StorageError {
    let corrupt = error.kind() == ErrorKind::Corruption;
    StorageError::store(doing, "the log", dir, corrupt, error.to_string())
}

fn open_failed(dir: &Path, error: &rocksdb::Error) -> StorageError {
    let is_io = error.kind() == ErrorKind::IOError;
    StorageError::opening(DirectoryKind::Log, dir, is_io, error.to_string())
}
