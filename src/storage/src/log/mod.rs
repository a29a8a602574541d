//! The transaction log: the files `version-2/log.*`, in ZooKeeper's format (`java::log_file`).
//!
//! An append is one write and one sync. Once the append returns, the group survives a power
//! failure. The first failed write poisons the log, because the contents of the disk are unknown.
//! Corresponds to Java's `FileTxnLog`.

mod reader;
mod space;
mod table;
#[cfg(all(test, feature = "loom"))]
mod weak_memory;
mod writer;

use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use base::atomic_file;
use base::atomics::{AtomicBool, AtomicU64, Ordering};
use base::ids::{AtomicZxid, Zxid};
use base::locks::{Mutex, Rank};
use base::time::WallTime;
pub use reader::{LogReader, Runs};
pub(crate) use table::SegmentTable;
use telemetry::logging::RepeatFilter;
use writer::LogAppender;
pub(crate) use writer::cut;

use crate::disk::budget::{DiskBudget, Headroom};
use crate::disk::layout::{Directory, Layout, Locks};
use crate::disk::mark::AckMark;
use crate::{StorageConfig, StorageError, group, os};

/// How far the ack mark on disk may lag behind the log.
const MARK_AGE_MAX: Duration = Duration::from_secs(1);
const MARK_STACK_BYTES: usize = 256 << 10;

/// The writing side of the log. Only its owner can append and truncate.
pub struct Log {
    handle: LogHandle,
    slowness: RepeatFilter,
    /// The thread that syncs the ack mark, until the channel is closed.
    mark_sync: Option<(mpsc::Sender<()>, JoinHandle<()>)>,
    _locks: Arc<Locks>,
}

/// A shared handle to the log, for reading, maintenance and metrics on other threads.
#[derive(Clone)]
pub struct LogHandle {
    shared: Arc<SharedLog>,
}

struct SharedLog {
    config: StorageConfig,
    /// The appender, locked during file I/O. `None` in a read-only view, and after a failed write.
    writer: Mutex<Option<LogAppender>>,
    table: Mutex<SegmentTable>,
    /// The end of the table, for readers that take no lock. Publishes the table, the files and
    /// `generation`.
    last: AtomicZxid,
    /// Counts truncations and replacements. Changes under the table's lock, and before any file
    /// does. A reader acquires it before it looks at the log, to compare it afterwards.
    generation: AtomicU64,
    /// The highest zxid that was lost to damage or deletion, and is not repaired yet; or 0.
    unreadable: AtomicZxid,
    /// The state includes everything up to this zxid, so the log must not be truncated below it.
    /// Publishes nothing.
    in_state: AtomicZxid,
    /// Whether an append is durable on return. False with `forceSync=no`, or if this server sends
    /// no acknowledgements. The change to true publishes that the earlier appends are durable.
    sync_on_append: AtomicBool,
    appended_bytes: AtomicU64,
    slow_syncs: AtomicU64,
    budget: DiskBudget,
    /// The space on the log's disk that is reserved for the next snapshot.
    snapshot_bytes: AtomicU64,
    /// If dataDir is on another disk: that disk's headroom when last checked.
    state_disk_headroom: Mutex<Option<Headroom>>,
}

/// A part of the log that is about to become unavailable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Purge {
    pub up_to: Zxid,
    /// The purge cannot wait for a learner, because the disk is nearly full or the files are gone
    /// already.
    pub is_pressing: bool,
}

impl Log {
    /// Makes a view writable. The view's files are durable, and have no torn tail.
    pub(super) fn open(
        handle: LogHandle,
        layout: &Layout,
        locks: Arc<Locks>,
    ) -> Result<Log, StorageError> {
        handle.open_writer(layout)?;

        // A thread syncs the ack mark, so that appends never wait for that. Kernel writeback alone
        // takes half a minute, and corruption from a power failure in that window would look like
        // the end of the log.
        let (stop, stopped) = mpsc::channel();
        let log = handle.clone();
        let thread = std::thread::Builder::new()
            .name("log-mark".to_owned())
            .stack_size(MARK_STACK_BYTES)
            .spawn(move || log.sync_mark_until(&stopped));

        Ok(Log {
            handle,
            slowness: RepeatFilter::default(),
            mark_sync: thread.ok().map(|thread| (stop, thread)),
            _locks: locks,
        })
    }

    pub fn handle(&self) -> LogHandle {
        self.handle.clone()
    }

    pub fn last_zxid(&self) -> Zxid {
        self.handle.last_zxid()
    }

    /// Appends and syncs one group, encoded as described in `group`. Returns the write latency.
    ///
    /// Any error is fatal: the caller must not acknowledge the group and must stop the process.
    pub fn append(&mut self, last_zxid: Zxid, group: &[u8]) -> Result<Duration, StorageError> {
        let shared = &*self.handle.shared;
        assert!(
            group::is_valid(group, self.last_zxid(), last_zxid),
            "a group that ends with {last_zxid} does not follow {}",
            self.last_zxid()
        );

        let began = Instant::now();
        let syncs = self.handle.sync_on_append();
        self.handle.write("appending to the log", |writer| {
            writer.append(group, syncs, &shared.table)?;
            // The mark follows the sync. A mark beyond the durable end would make a torn tail look
            // like damage.
            if syncs {
                writer.mark.set(last_zxid)?;
            }
            Ok(())
        })?;
        let took = began.elapsed();

        shared.last.store(last_zxid, Ordering::Release);
        let len = group.len() as u64;
        if shared.appended_bytes.fetch_add(len, Ordering::Relaxed) == 0 {
            shared.budget.clear_out_of_space();
        }

        if took > shared.config.fsync_warning_threshold {
            shared.slow_syncs.fetch_add(1, Ordering::Relaxed);
            if self.slowness.admit("", Instant::now()) {
                self.warn_slow(took);
            }
        }
        Ok(took)
    }

    /// Sets whether [`Log::append`] syncs. An observer sends no acknowledgements, so it need not
    /// sync. Turning syncing on also makes all earlier appends durable before returning.
    pub fn set_sync_on_append(&mut self, sync_on_append: bool) -> Result<(), StorageError> {
        let shared = &*self.handle.shared;
        let sync_on_append = sync_on_append && shared.config.force_sync;
        if sync_on_append && !self.handle.sync_on_append() {
            self.handle.write("syncing the log", |writer| {
                // The earlier appends are synced before the mark covers them.
                writer.end_file()?;
                writer.mark.set(self.last_zxid())
            })?;
        }

        shared
            .sync_on_append
            .store(sync_on_append, Ordering::Release);
        Ok(())
    }

    /// Logs a slow sync. Uses Java's exact message, including the missing space, because alert
    /// rules match on it.
    #[cold]
    fn warn_slow(&self, took: Duration) {
        let bytes = self
            .handle
            .shared
            .table
            .lock()
            .segments
            .last()
            .map_or(0, |last| last.end);

        tracing::warn!(
            "fsync-ing the write ahead log in {} took {}ms which will adversely effect operation \
             latency.File size is {bytes} bytes. See the ZooKeeper troubleshooting guide",
            std::thread::current().name().unwrap_or("log"),
            took.as_millis(),
        );
    }

    /// Removes all transactions after `zxid`, which is an entry or the base. Durable on return.
    /// Checkpointed transactions are committed and must not be removed.
    pub fn truncate(&mut self, zxid: Zxid) -> Result<(), StorageError> {
        let shared = &*self.handle.shared;
        let in_state = shared.in_state.load(Ordering::Relaxed);
        assert!(
            zxid >= in_state,
            "truncation to {zxid} is below the state's checkpoint at {in_state}"
        );

        let Some(removed) = self.handle.read_from(zxid.next()).next_entry()? else {
            return Ok(());
        };

        self.handle.write("truncating the log", |writer| {
            writer.end_file()?;

            // The new generation makes readers stop, instead of reporting the removed entries as
            // damage.
            let mut table = shared.table.lock();
            shared.generation.fetch_add(1, Ordering::AcqRel);
            let affected = table.segments_from(removed.zxid).iter();
            let mut paths = Vec::from_iter(affected.map(|segment| segment.path.clone()));
            paths.dedup();
            table.newest = None;
            table
                .segments
                .retain(|segment| segment.first < removed.zxid);
            if let Some(split) = table.segments.last_mut().filter(|last| last.last > zxid) {
                split.index.split_off(&removed.zxid);
                split.last = zxid;
                split.end = removed.offset;
            }
            let last = table.last();
            drop(table);
            shared.last.store(last, Ordering::Release);

            // The mark is lowered first, or the shorter log would look like a restored copy.
            writer.mark.set(last)?;
            writer.mark.sync()?;

            // The newest file goes first, so that a crash leaves a prefix of the log.
            for path in paths[1..].iter().rev() {
                atomic_file::remove(path)?;
            }
            cut(&writer.layout.log, &paths[0], removed.offset)?;
            self.handle.open_newest()
        })
    }

    /// Makes all handles forget the files, lets `replace` remove them, and continues the log after
    /// `zxid`.
    pub(super) fn restart_after(
        &mut self,
        zxid: Zxid,
        layout: &Layout,
        replace: impl FnOnce() -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        let shared = &*self.handle.shared;
        // The new generation makes readers stop, instead of reporting the removed files as damage.
        let mut table = shared.table.lock();
        shared.generation.fetch_add(1, Ordering::AcqRel);
        *table = SegmentTable::after(zxid);
        drop(table);

        replace()?;

        shared.last.store(zxid, Ordering::Release);
        shared.in_state.store(zxid, Ordering::Relaxed);
        shared.unreadable.store(Zxid::ZERO, Ordering::Relaxed);
        self.handle.open_writer(layout)
    }
}

impl Drop for Log {
    fn drop(&mut self) {
        if let Some((stop, thread)) = self.mark_sync.take() {
            drop(stop);
            let _ = thread.join();
        }
    }
}

impl LogHandle {
    /// A read-only view of the transactions in `table`.
    pub(super) fn new(table: SegmentTable, config: &StorageConfig) -> LogHandle {
        let shared = Arc::new(SharedLog {
            config: config.clone(),
            writer: Rank::AboveLeaves.mutex(None),
            last: AtomicZxid::new(table.last()),
            table: Mutex::new(table),
            generation: AtomicU64::new(0),
            unreadable: AtomicZxid::new(Zxid::ZERO),
            in_state: AtomicZxid::new(Zxid::ZERO),
            sync_on_append: AtomicBool::new(config.force_sync),
            appended_bytes: AtomicU64::new(0),
            slow_syncs: AtomicU64::new(0),
            budget: DiskBudget::of_files(&Directory::for_logs(&config.data_log_dir)),
            snapshot_bytes: AtomicU64::new(0),
            state_disk_headroom: Mutex::new(None),
        });
        LogHandle { shared }
    }

    /// The last zxid of the most recent successful `append`.
    pub fn last_zxid(&self) -> Zxid {
        self.shared.last.load(Ordering::Acquire)
    }

    /// Transactions up to this zxid may have been purged.
    pub fn purged_zxid(&self) -> Zxid {
        self.shared.table.lock().base
    }

    /// A counter that changes when the log is truncated or replaced.
    pub fn generation(&self) -> u64 {
        self.shared.generation.load(Ordering::Acquire)
    }

    /// Bytes appended since the log was opened.
    pub fn appended_bytes(&self) -> u64 {
        self.shared.appended_bytes.load(Ordering::Relaxed)
    }

    /// The number of syncs that took longer than `fsync.warningthresholdms`.
    pub fn slow_syncs(&self) -> u64 {
        self.shared.slow_syncs.load(Ordering::Relaxed)
    }

    /// The approximate size of the log from `zxid` on.
    pub fn bytes_from(&self, zxid: Zxid) -> u64 {
        let table = self.shared.table.lock();
        let segments = table.segments_from(zxid).iter();
        segments.map(|segment| segment.bytes_from(zxid)).sum()
    }

    /// The number of transactions that the log has after `zxid`.
    pub fn txns_after(&self, zxid: Zxid) -> u64 {
        let table = self.shared.table.lock();
        let segments = table.segments_from(zxid.next()).iter();
        segments
            .map(|segment| segment.last.0.abs_diff(zxid.0.max(segment.first.0 - 1)))
            .sum()
    }

    /// Returns a zxid up to which the log is older than `time`, by the timestamp of each segment's
    /// first transaction. The search ends at the first segment that is not older, because the
    /// clocks of different leaders may be skewed.
    pub fn last_before(&self, time: WallTime) -> Zxid {
        let table = self.shared.table.lock();
        let old = table
            .segments
            .iter()
            .take_while(|segment| segment.began_at < time);
        old.last().map_or(Zxid::ZERO, |segment| segment.first)
    }

    /// Whether appended groups are durable without [`LogHandle::sync`].
    pub fn sync_on_append(&self) -> bool {
        self.shared.sync_on_append.load(Ordering::Acquire)
    }

    /// Makes all appends durable, without delaying further appends.
    pub fn sync(&self) -> Result<(), StorageError> {
        if self.sync_on_append() {
            return Ok(());
        }
        let newest = self.shared.table.lock().newest.clone();
        let synced = newest.map_or(Ok(()), |file| file.sync_data());
        self.write("syncing the log", |_| synced)
    }

    /// Makes the next append begin a file.
    pub(super) fn end_file(&self) -> Result<(), StorageError> {
        self.sync()?;
        self.write("syncing the log", LogAppender::end_file)
    }

    /// Records that the state includes the transactions up to `zxid`, which forbids a truncation
    /// below that zxid.
    pub(super) fn set_state_zxid(&self, zxid: Zxid) {
        self.shared.in_state.fetch_max(zxid, Ordering::Relaxed);
    }

    /// Makes the transactions up to `zxid` count as purged, so that no new reader gets them.
    /// Deletes no file.
    pub(super) fn forget(&self, zxid: Zxid) {
        let mut table = self.shared.table.lock();
        table.base = table.base.max(zxid).min(table.last());
        let position = table.position(table.base);
        table.segments.drain(..position);
    }

    /// Runs `work` under the writer's lock. An error poisons the log.
    fn write<T>(
        &self,
        doing: &'static str,
        work: impl FnOnce(&mut LogAppender) -> io::Result<T>,
    ) -> Result<T, StorageError> {
        let place = &self.shared.config.data_log_dir;
        let mut writer = self.shared.writer.lock();
        let poisoned = || StorageError::Poisoned {
            place: place.clone(),
        };

        work(writer.as_mut().ok_or_else(poisoned)?).map_err(|e| {
            *writer = None;
            StorageError::io(doing, place, e)
        })
    }

    /// Makes the log writable: sets the ack mark to the log's end, and creates the appender. The
    /// first append begins a new file.
    fn open_writer(&self, layout: &Layout) -> Result<(), StorageError> {
        let failed = |e| StorageError::io("opening the log", &layout.log.files, e);
        self.open_newest().map_err(failed)?;
        let mark = AckMark::create(&layout.log, self.last_zxid()).map_err(failed)?;

        let file_bytes = self.shared.config.log_file_bytes as u64;
        let file_bytes = file_bytes.min(self.shared.budget.log_file_bytes_max());
        let writer = LogAppender::new(layout.clone(), mark, file_bytes);
        *self.shared.writer.lock() = Some(writer);
        Ok(())
    }

    fn open_newest(&self) -> io::Result<()> {
        let table = &self.shared.table;
        let path = table.lock().segments.last().map(|last| last.path.clone());
        let file = path.map(File::open).transpose()?;
        table.lock().newest = file.map(Arc::new);
        Ok(())
    }

    /// Syncs the ack mark periodically, and once more when the channel closes.
    fn sync_mark_until(&self, stopped: &mpsc::Receiver<()>) {
        const DOING: &str = "syncing the ack mark";
        let mut synced = None;
        let mut is_running = true;
        while is_running {
            is_running = stopped.recv_timeout(MARK_AGE_MAX) == Err(RecvTimeoutError::Timeout);

            let last = self.last_zxid();
            let has_changed = synced.replace(last) != Some(last);
            // The sync runs outside the writer's lock, so that no append waits. The second `write`
            // poisons the log.
            if has_changed
                && let Ok(Some(file)) = self.write(DOING, |writer| Ok(writer.mark.file.clone()))
                && let Err(e) = file.sync_data()
                && let Err(e) = self.write::<()>(DOING, |_| Err(e))
            {
                tracing::error!("the log accepts no more writes: {e}");
            }
        }
    }
}

/// A file of the log that cannot be read completely.
#[derive(Clone, Debug)]
pub struct LostFile {
    pub path: PathBuf,
    /// A transaction that cannot be read.
    pub zxid: Zxid,
    /// The file's last transaction. No more are appended to the file.
    pub last: Zxid,
}

/// Files that are deleted or damaged under a running server.
impl LogHandle {
    /// Writes the newest log file and the ack mark again if they were deleted. Returns whether the
    /// log file had to be rewritten.
    ///
    /// The newest file can be copied from the descriptor that the table keeps open. An older file
    /// that was deleted or emptied cannot, and is recorded for [`LogHandle::lost_file`].
    pub(super) fn restore_files(&self) -> Result<bool, StorageError> {
        let shared = &*self.shared;
        let restored = self.write("syncing the log", |writer| {
            let Some((file, path, end)) = self.deleted_newest() else {
                return Ok(writer.mark.restore(&writer.layout.log).map(|()| false));
            };

            writer.end_file()?;
            // A failed copy has changed nothing, and does not poison the log.
            Ok(writer.rewrite(&file, end, &path).map(|copy| {
                shared.table.lock().newest = Some(Arc::new(copy));
                true
            }))
        })?;

        let table = shared.table.lock();
        let generation = self.generation();
        let segments = table.segments_from(table.base.next()).iter();
        let expected = Vec::from_iter(segments.map(|s| (s.path.clone(), s.last)));
        drop(table);

        let lost = expected
            .iter()
            .rfind(|(path, _)| !crate::java::log_file::has_header(path));
        // After a truncation or an install, the file may be gone on purpose.
        if let Some((_, last)) = lost
            && self.generation() == generation
        {
            self.note_unreadable(*last);
        }

        restored.map_err(|e| StorageError::io("rewriting the log", &shared.config.data_log_dir, e))
    }

    /// The newest file with its path and its end, if that path no longer leads to the file.
    fn deleted_newest(&self) -> Option<(Arc<File>, PathBuf, u64)> {
        let table = self.shared.table.lock();
        let file = table.newest.clone()?;
        let segment = table.segments.last()?;
        let path = segment.path.clone();
        let end = segment.end;
        drop(table);

        let is_deleted = match path.metadata() {
            Ok(found) => found.ino() != file.metadata().ok()?.ino(),
            Err(e) => os::is_not_found(&e),
        };
        is_deleted.then_some((file, path, end))
    }

    pub(super) fn note_unreadable(&self, zxid: Zxid) {
        self.shared.unreadable.fetch_max(zxid, Ordering::Relaxed);
    }

    pub(super) fn has_lost_file(&self) -> bool {
        self.shared.unreadable.load(Ordering::Relaxed) != Zxid::ZERO
    }

    /// Returns the newest file that a reader has failed on, or that is gone. If that file is still
    /// taking appends, this call ends the file, so that [`LostFile::last`] is final. If the table
    /// has no file for the lost zxid, the path is dataLogDir.
    pub fn lost_file(&self) -> Result<Option<LostFile>, StorageError> {
        let zxid = self.shared.unreadable.load(Ordering::Relaxed);
        if zxid == Zxid::ZERO {
            return Ok(None);
        }

        let find = || {
            let table = self.shared.table.lock();
            let segments = table.segments_from(zxid);
            let path = &segments.first().filter(|found| found.first <= zxid)?.path;
            let last = segments.iter().rfind(|segment| segment.path == *path)?.last;
            let path = path.clone();
            Some((LostFile { path, zxid, last }, last == table.last()))
        };

        if find().is_some_and(|(_, is_newest)| is_newest) {
            self.end_file()?;
        }

        let unlisted = || LostFile {
            path: self.shared.config.data_log_dir.clone(),
            zxid,
            last: zxid,
        };
        Ok(Some(find().map_or_else(unlisted, |(lost, _)| lost)))
    }

    /// Drops a lost file and all earlier files from the table. The log then counts as intact again,
    /// unless a later transaction is unreadable too.
    pub(super) fn forget_lost(&self, lost: &LostFile) {
        self.forget(lost.last);
        let mut table = self.shared.table.lock();
        table.segments.retain(|segment| segment.path != lost.path);
        if table.segments.is_empty() {
            table.newest = None;
        }
        let cleared = |zxid| if zxid <= lost.last { Zxid::ZERO } else { zxid };
        self.shared.unreadable.update(Ordering::Relaxed, cleared);
    }
}
