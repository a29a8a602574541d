//! A running server's `version-2`: adds snapshots, purges old files, and notices files that vanish.
//!
//! A background thread calls these methods while the log writer may install a snapshot. So each
//! step that changes files takes the [`LogHandle::generation`] in which the step was planned, and
//! does nothing if that generation has ended.

pub(crate) mod load;
pub(crate) mod pace;
mod repairs;

use std::fs;
use std::io::{self, Write};
use std::path::PathBuf;
use std::sync::Arc;

use base::atomic_file;
use base::atomics::{AtomicBool, AtomicU64, Ordering};
use base::ids::Zxid;
use base::locks::{Mutex, Rank};
use pace::{PacedFile, Urgency};
pub use repairs::{LastRepair, Repairs};

use crate::disk::budget::DiskBudget;
use crate::disk::layout::{Layout, Locks};
use crate::disk::{budget, mark, quarantine};
use crate::epochs::small_files::SmallFiles;
use crate::os::{self, reclaim};
use crate::quarantine::Reason;
use crate::repair::{Damage, HistoryWithoutLog};
use crate::{Epochs, LogHandle, LostFile, StorageConfig, StorageError, java};

/// The least space that a snapshot must free to be worth writing, however full the disk is.
const FREED_BYTES_MIN: u64 = 1 << 20;

/// A shared handle to a running server's `version-2`.
#[derive(Clone)]
pub struct Files(pub(crate) Arc<SharedFiles>);

pub(crate) struct SharedFiles {
    pub config: StorageConfig,
    pub layout: Layout,
    pub log: LogHandle,
    /// The newest snapshot, unless that has vanished. The lock is held while files are changed.
    pub snapshot: Mutex<Option<Zxid>>,
    pub damage: Mutex<Option<Damage>>,
    small: SmallFiles,
    repairs: Repairs,
    /// The budget of dataDir, unless the log is on the same disk.
    other_disk: Option<DiskBudget>,
    /// The budget of the state, if `version-2` is a link to another disk.
    pub state_disk: Option<DiskBudget>,
    tree_bytes: AtomicU64,
    /// On `other_disk`: how much larger the tree is than the newest snapshot.
    grown_bytes: AtomicU64,
    /// What the next snapshot has yet to write.
    reserved_bytes: AtomicU64,
    /// The log has begun a file for a snapshot that is not complete yet.
    has_rolled_log: AtomicBool,
    locks: Arc<Locks>,
}

impl Files {
    pub(crate) fn new(
        config: &StorageConfig,
        log: LogHandle,
        epochs: &Epochs,
        locks: Arc<Locks>,
    ) -> Result<Files, StorageError> {
        let layout = Layout::of(config);
        let snapshot = java::snapshots(&config.data_dir)?.pop();
        let data_disk = DiskBudget::of_files(&layout.data);
        let is_one_disk = budget::is_same_disk(&data_disk.dir, &log.budget().dir);
        let state_disk = (!data_disk.covers_own()).then(|| DiskBudget::of(&layout.data.own));

        Ok(Files(Arc::new(SharedFiles {
            config: config.clone(),
            log,
            snapshot: Rank::Store.mutex(snapshot.map(|(zxid, _)| zxid)),
            damage: Mutex::default(),
            small: epochs.files.clone(),
            repairs: Repairs::read(&layout.data.own),
            other_disk: (!is_one_disk).then_some(data_disk),
            state_disk,
            tree_bytes: AtomicU64::new(0),
            grown_bytes: AtomicU64::new(0),
            reserved_bytes: AtomicU64::new(0),
            has_rolled_log: AtomicBool::new(false),
            layout,
            locks,
        })))
    }

    pub fn repairs(&self) -> &Repairs {
        &self.0.repairs
    }

    /// Whether the quarantine has a copy for this reason.
    pub fn has_copy(&self, reason: Reason) -> bool {
        reason.dir(&self.0.config.data_dir).exists()
    }

    /// What is wrong with the server's files, while an interim log stands in for them.
    pub fn damage(&self) -> Option<String> {
        Some(self.0.damage.lock().as_ref()?.text.clone())
    }

    /// What dataDir still has, if that damage is only a missing log which the settings expect.
    pub fn history_without_log(&self) -> Option<HistoryWithoutLog> {
        self.0.damage.lock().as_ref()?.without_log.clone()
    }

    /// The zxid of the newest snapshot. `None` if Java could not start from the files, so that a
    /// snapshot is urgent.
    pub fn newest_snapshot(&self) -> Option<Zxid> {
        *self.0.snapshot.lock()
    }

    /// Whether `version-2` has all data, as far as is known. After a loss, a snapshot makes it
    /// complete again.
    pub fn is_complete(&self) -> bool {
        self.newest_snapshot().is_some() && !self.0.log.has_lost_file()
    }

    /// The zxids of the snapshots, oldest first.
    pub fn snapshots(&self) -> Result<Vec<Zxid>, StorageError> {
        let found = java::snapshots(&self.0.config.data_dir)?;
        Ok(found.into_iter().map(|(zxid, _)| zxid).collect())
    }

    /// Begins a snapshot of the live tree, and a new file of the log. Further attempts after a
    /// failure share that file.
    pub fn begin_snapshot(&self, urgency: Urgency) -> Result<StagedSnapshot, StorageError> {
        if !self.data_disk().has_space_for(self.tree_bytes()) {
            return Err(StorageError::NoSpace {
                place: self.0.layout.data.files.clone(),
                why: format!("a snapshot needs {} MiB", self.tree_bytes() >> 20),
            });
        }

        let staged = StagedSnapshot::create(self, "next-snapshot.tmp", urgency)?;
        // An append that cannot create its file stops the server, so the log stays in the open file
        // while that is likely.
        if self.0.layout.log.is_writable() && !self.0.has_rolled_log.swap(true, Ordering::Relaxed) {
            self.0.log.end_file()?;
        }
        Ok(staged)
    }

    /// Gives a complete snapshot its name. The log must have all transactions that the snapshot
    /// reflects.
    pub fn add_snapshot(
        &self,
        staged: StagedSnapshot,
        zxid: Zxid,
        generation: u64,
    ) -> Result<(), StorageError> {
        // The log is durable before the snapshot has its name. Otherwise a power failure could take
        // transactions that a start must replay to make the fuzzy snapshot consistent.
        self.0.log.sync()?;
        self.change_in_generation(generation, |newest| {
            staged.publish(zxid)?;
            *newest = Some(zxid);
            Ok(())
        })
    }

    /// Deletes the snapshots before `oldest_kept`, and their logs. Their blocks are freed in steps,
    /// for as long as `pause` returns `true`.
    pub fn purge(
        &self,
        oldest_kept: Zxid,
        generation: u64,
        pause: impl Fn() -> bool,
    ) -> Result<(), StorageError> {
        let SharedFiles { config, log, .. } = &*self.0;
        let obsolete =
            java::obsolete(&config.data_dir, &config.data_log_dir, oldest_kept)?.concat();
        let large = obsolete
            .iter()
            .filter_map(|path| Some((reclaim::open(path)?, path)));
        let open = Vec::from_iter(large.take(reclaim::FILES_MAX));

        self.change_in_generation(generation, |_| {
            // The log forgets the files first, so that a reader does not report their deletion as
            // damage.
            log.forget(oldest_kept);
            java::purge(&config.data_dir, &config.data_log_dir, oldest_kept)?;
            Ok(())
        })?;

        for (file, path) in open {
            // After an error the blocks are freed all the same, but at once.
            let _ = reclaim::free_in_steps(file, path, &pause);
        }
        Ok(())
    }

    /// Writes the small files and the newest log again if they have vanished. Returns what had
    /// vanished.
    ///
    /// Also creates and locks deleted directories again. A vanished snapshot is only forgotten,
    /// which makes a new snapshot urgent.
    pub fn restore(&self) -> Result<Vec<&'static str>, StorageError> {
        let SharedFiles { config, layout, .. } = &*self.0;
        let failed = |e| StorageError::io("rewriting files", &config.data_dir, e);
        let mut newest = self.0.snapshot.lock();

        for dir in [&layout.data, &layout.log] {
            dir.create().map_err(failed)?;
            dir.restrict();
            self.0.locks.renew(dir);
        }

        let mut vanished = Vec::new();
        let snapshots = java::snapshots(&config.data_dir)?;
        match snapshots.iter().find(|(zxid, _)| Some(*zxid) == *newest) {
            Some((_, path)) => mark::restore_snapshot_mark(&layout.data, path),
            None => vanished.extend(newest.take().map(|_| "the newest snapshot")),
        }

        if self.0.log.restore_files()? {
            vanished.push("the newest log");
        }
        vanished.extend(self.0.small.restore().map_err(failed)?);
        layout.mark_used().map_err(failed)?;
        Ok(vanished)
    }

    /// Checks the files that a start from the state has not read: the newest snapshot's checksum,
    /// and the log from there to `up_to`. Returns whether they are known to be intact. `goes_on`
    /// cancels the check by returning false.
    ///
    /// Damage is recorded, so that [`Files::is_complete`] becomes false and a new snapshot is
    /// urgent. An error, such as a shortage of descriptors, records no damage.
    pub fn verify(&self, up_to: Zxid, goes_on: impl Fn() -> bool) -> Result<bool, StorageError> {
        let SharedFiles { config, log, .. } = &*self.0;
        let generation = log.generation();
        let Some(mut last) = self.newest_snapshot() else {
            return Ok(false);
        };
        if !self.is_complete() {
            return Ok(false);
        }

        let mut is_broken = true;
        for (zxid, path) in java::snapshots(&config.data_dir)? {
            is_broken &= zxid != last || java::has_broken_seal(&path, &goes_on)?;
        }
        if is_broken {
            self.change_in_generation(generation, |newest| {
                *newest = None;
                Ok(())
            })?;
            return Ok(false);
        }

        let mut files = config.logs_after(last)?;
        while last < up_to && goes_on() {
            let next = files.next_entry().or_else(|error| match &error {
                java::JavaError::Io { source, .. } if os::is_shortage(source) => Err(error),
                _ => Ok(None),
            })?;
            let Some((_, entry)) = next else {
                self.change_in_generation(generation, |_| {
                    log.note_unreadable(last.next());
                    Ok(())
                })?;
                return Ok(false);
            };
            last = entry.zxid;
        }

        Ok(goes_on() && self.snapshots()?.last().copied() == self.newest_snapshot())
    }

    /// Gives up a file of the log that no start needs any more. Java may still read that file, and
    /// fail, so the file goes into the quarantine.
    pub fn give_up(&self, lost: &LostFile, generation: u64) -> Result<(), StorageError> {
        let SharedFiles { config, log, .. } = &*self.0;
        self.change_in_generation(generation, |_| {
            log.forget_lost(lost);
            if !lost.path.is_file() {
                return Ok(());
            }

            // The file is durable in the quarantine before it loses its name here.
            let moved = quarantine::keep_file(&config.data_log_dir, &lost.path)
                .and_then(|()| atomic_file::remove(&lost.path));
            moved.map_err(|e| StorageError::io("quarantining", &lost.path, e))
        })
    }

    pub(crate) fn snapshot_path(&self, zxid: Zxid) -> PathBuf {
        self.0.layout.data.files.join(format!("snapshot.{zxid:x}"))
    }

    /// Runs a step that changes files, unless the log was truncated or replaced since `generation`.
    /// The step runs under the lock, and may update the zxid of the newest snapshot.
    fn change_in_generation(
        &self,
        generation: u64,
        step: impl FnOnce(&mut Option<Zxid>) -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        let mut newest = self.0.snapshot.lock();
        if self.0.log.generation() != generation {
            return Ok(());
        }
        step(&mut newest)
    }
}

/// Disk space. Only a snapshot lets the log be purged, so writes must leave space for the next one.
impl Files {
    /// Reserves space for a snapshot of a tree of about this size. Call a few times per second.
    pub fn set_tree_bytes(&self, bytes: u64) {
        self.0.tree_bytes.store(bytes, Ordering::Relaxed);
        // The snapshot after the next must fit too. On the log's disk, the purged log makes up for
        // the tree's growth.
        if self.0.other_disk.is_some() {
            let newest = self.newest_snapshot().map(|zxid| self.snapshot_path(zxid));
            let grown = bytes.saturating_sub(budget::bytes_of(newest));
            self.0.grown_bytes.store(grown, Ordering::Relaxed);
        }
        self.reserve(bytes);
    }

    pub fn tree_bytes(&self) -> u64 {
        self.0.tree_bytes.load(Ordering::Relaxed)
    }

    /// How much can be written to dataDir before writes are rejected.
    pub fn spare_bytes(&self) -> u64 {
        let reserved = self.0.reserved_bytes.load(Ordering::Relaxed);
        self.data_disk().headroom(reserved).spare_bytes()
    }

    /// Whether the files that the snapshot `newest` does not need take more space than is spare.
    pub fn is_history_too_large(&self, newest: Zxid) -> Result<bool, StorageError> {
        let SharedFiles { config, log, .. } = &*self.0;
        let is_log_apart = self.0.other_disk.is_some();
        Ok(budget::exceeds_spare_space(
            java::obsolete(&config.data_dir, &config.data_log_dir, newest)?,
            self.spare_bytes(),
            is_log_apart.then(|| log.left().spare_bytes()),
        ))
    }

    /// Whether a snapshot would free more space than is spare: the `log_bytes` since the snapshot
    /// `newest`, or what the tree has shrunk by.
    pub fn needs_snapshot_for_space(&self, newest: Zxid, log_bytes: u64) -> bool {
        let snapshot_bytes = budget::bytes_of([self.snapshot_path(newest)]);
        let shrunk_bytes = snapshot_bytes.saturating_sub(self.tree_bytes());
        log_bytes >= self.0.log.left().spare_bytes().max(FREED_BYTES_MIN)
            || shrunk_bytes >= self.spare_bytes().max(FREED_BYTES_MIN)
    }

    /// Creates the ballast files on both disks if they are missing and there is space.
    pub fn ensure_ballast(&self) {
        let reserved = self.0.reserved_bytes.load(Ordering::Relaxed);
        self.data_disk().ensure_ballast(reserved);
        if self.0.other_disk.is_some() {
            self.0.log.budget().ensure_ballast(0);
            // Refreshes the cached headroom.
            self.0.log.reserve(reserved, self.0.other_disk.as_ref());
        }
    }

    pub(crate) fn data_disk(&self) -> &DiskBudget {
        self.0.other_disk.as_ref().unwrap_or(self.0.log.budget())
    }

    /// Sets the disk space that is held back for snapshots to `bytes`, plus the tree's growth if
    /// dataDir has a disk of its own.
    fn reserve(&self, bytes: u64) {
        let bytes = bytes + self.0.grown_bytes.load(Ordering::Relaxed);
        self.0.reserved_bytes.store(bytes, Ordering::Relaxed);
        self.0.log.reserve(bytes, self.0.other_disk.as_ref());
    }
}

/// A snapshot under a name that no server reads. Removed on drop.
pub struct StagedSnapshot {
    files: Files,
    path: PathBuf,
    file: PacedFile,
    bytes: u64,
}

impl StagedSnapshot {
    pub(crate) fn create(
        files: &Files,
        name: &str,
        urgency: Urgency,
    ) -> Result<StagedSnapshot, StorageError> {
        let dir = &files.0.layout.data;
        let created = dir.create_staged(name);
        let (path, file) =
            created.map_err(|e| StorageError::io("creating a snapshot", &dir.own, e))?;
        Ok(StagedSnapshot {
            files: files.clone(),
            path,
            file: PacedFile::new(file, files, urgency),
            bytes: 0,
        })
    }

    pub fn write(&mut self, bytes: &[u8]) -> Result<(), StorageError> {
        self.bytes += bytes.len() as u64;
        self.files
            .reserve(self.files.tree_bytes().saturating_sub(self.bytes));

        self.file.write_all(bytes).map_err(|e| self.failed(e))
    }

    /// Durably renames the snapshot into `version-2`, and returns its path.
    pub(crate) fn publish(self, zxid: Zxid) -> Result<PathBuf, StorageError> {
        let dir = &self.files.0.layout.data;
        let path = self.files.snapshot_path(zxid);

        // The content is durable before the rename, so a power failure leaves a complete snapshot
        // or none.
        self.file
            .sync_all()
            .and_then(|()| dir.create())
            .and_then(|()| fs::rename(&self.path, &path))
            .and_then(|()| atomic_file::sync_parent(&path))
            .map_err(|e| self.failed(e))?;

        mark::note_snapshot(dir, &path);
        self.files.0.has_rolled_log.store(false, Ordering::Relaxed);
        Ok(path)
    }

    fn failed(&self, error: io::Error) -> StorageError {
        StorageError::io("writing a snapshot", &self.path, error)
    }
}

impl Drop for StagedSnapshot {
    fn drop(&mut self) {
        // If this fails, the next start removes the file.
        let _ = fs::remove_file(&self.path);
    }
}
