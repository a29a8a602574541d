//! Keeps the on-disk tree up to date. A background thread captures the changes as of one zxid and writes them while
//! requests continue. Request threads do no checkpoint work, and never wait longer than it takes to copy a few znodes.
//!
//! The frequency depends on how much a restart would have to replay: a checkpoint is due when the log has grown enough
//! since the last one, so that frequently changed znodes are written only once. The same thread runs `snapshots`.

mod log_age;
pub mod recovery;
mod snapshots;

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::time::{Duration, Instant};

use base::hooks;
use base::ids::Zxid;
use base::locks::{Mutex, RwLock};
use base::memory::MemoryBudget;
use base::time::{AsMillis, WallTime};
use datatree::ops::encoded;
use datatree::tree::Tree;
use datatree::tree::acl::{self, AclList};
use datatree::tree::changes::Image;
pub use snapshots::Policy;
use snapshots::Snapshots;
use storage::{
    Checkpoint, CheckpointBatch, Install, Log, LogHandle, StateStore, StorageError,
    lower_background_priority, release_memory,
};
use telemetry::alarms::{Alarm, AlarmKind, Alarms};

use crate::commit::CommitProcessor;
use crate::prep::DiskSpace;
use crate::stats::Stats;

/// Bounds on the log growth that triggers a checkpoint. Within these, the threshold is the size of the tree, since a
/// large tree is slow to load anyway.
const LOG_BYTES: (u64, u64) = (64 << 20, 1 << 30);
/// With fewer transactions than this, the threshold is `FEW_TXNS_FACTOR` times the size of the tree, up to
/// `FEW_TXNS_LOG_BYTES`, so that checkpoints add little to the cost of large values. Large multis then replay longer.
const FEW_TXNS: i64 = 10_000;
const FEW_TXNS_FACTOR: u64 = 32;
const FEW_TXNS_LOG_BYTES: u64 = 256 << 20;
/// A checkpoint is also due after this long without writes, and at the latest after `AGE_MAX`.
const AGE_AT_REST: Duration = Duration::from_secs(10);
const AGE_MAX: Duration = Duration::from_secs(60);
/// How often the thread checks whether a checkpoint is due.
const LOOK: Duration = Duration::from_millis(250);
/// How often the thread looks for files that have vanished.
const CHECK_FILES: Duration = Duration::from_secs(2);
const ALARM_DURATION: Duration = Duration::from_secs(24 * 3600);
/// Znodes marked per acquisition of the tree's lock, before a checkpoint of the whole tree.
const MARKED_AT_ONCE: u32 = 4096;
/// Approximate size of a stored znode, excluding path and data.
const RECORD_BYTES: u64 = 100;
const LOG_POLL: Duration = Duration::from_millis(5);
/// Znodes copied per acquisition of the tree's lock.
const NODES_AT_ONCE: usize = 64;
/// Bounds on the size of a table, which is sorted in memory and written at once. The buffer is kept until the server is
/// idle. Every table is compacted with the others later, so larger checkpoints use larger tables.
const TABLE_BYTES: (u64, u64) = (8 << 20, 32 << 20);
/// Within those bounds, a table is 1/`TABLE_PART` of the tree's size.
const TABLE_PART: u64 = 16;
/// However, a table is at most 1/`TABLE_MEMORY_PART` of RocksDB's memory account.
const TABLE_MEMORY_PART: usize = 4;
/// A checkpoint is also due once the list of changes takes 1/`CHANGES_PART` of the tree's memory account.
const CHANGES_PART: usize = 32;

/// A checkpoint alternates between working and sleeping for this long, until it has run for `RESTING_MAX`.
const WORK_AT_ONCE: Duration = Duration::from_millis(1);
const RESTING_MAX: Duration = Duration::from_secs(20);

const NO_SPACE_FOR_STATE: &str = "giving up the state in RocksDB, for lack of disk space. A \
    start takes longer until dataDir has space again";

pub struct Checkpoints {
    /// Tells the background thread that the last transaction is applied.
    stop: SyncSender<()>,
    /// Number of times the tree was replaced. Changes under the tree's lock.
    installs: AtomicU64,
    wants_checkpoint: AtomicBool,
    wants_snapshot: AtomicBool,
    last: Mutex<Option<LastCheckpoint>>,
    stats: Arc<Stats>,
}

/// Writes checkpoints and snapshots of a tree.
pub struct Checkpointer<'a> {
    pub(super) checkpoints: &'a Checkpoints,
    pub(super) tree: &'a RwLock<Tree>,
    pub(super) memory: &'a MemoryBudget,
    pub(super) commit: &'a CommitProcessor,
    pub(super) disk_space: &'a DiskSpace,
    pub(super) alarms: &'a Alarms,
    pub(super) state: &'a StateStore,
    pub(super) log: &'a LogHandle,
}

/// The last complete checkpoint.
#[derive(Debug, Clone, Copy)]
pub struct LastCheckpoint {
    pub zxid: Zxid,
    pub time: WallTime,
}

/// The background thread's end of the stop channel.
pub struct StopReceiver {
    receiver: Receiver<()>,
    is_stopping: Cell<bool>,
}

impl StopReceiver {
    fn stops_within(&self, time: Duration) -> bool {
        let stops = self.is_stopping.get()
            || self.receiver.recv_timeout(time) != Err(RecvTimeoutError::Timeout);
        self.is_stopping.set(stops);
        stops
    }

    fn is_stopping(&self) -> bool {
        self.is_stopping
            .update(|was| was || self.receiver.try_recv().is_ok());
        self.is_stopping.get()
    }
}

/// Raises the alarm `files_lost`.
pub fn raise_files_lost(alarms: &Alarms, text: String) {
    alarms.raise(Alarm::new(AlarmKind::FilesLost, text).lasting(ALARM_DURATION));
    hooks::reached("files lost");
}

/// Creates the pipeline's handle on the checkpoint thread, and that thread's end of the stop channel.
pub(super) fn channel(stats: Arc<Stats>) -> (Checkpoints, StopReceiver) {
    let (stop, receiver) = sync_channel(1);
    let checkpoints = Checkpoints {
        stop,
        installs: AtomicU64::new(0),
        wants_checkpoint: AtomicBool::new(false),
        wants_snapshot: AtomicBool::new(false),
        last: Mutex::default(),
        stats,
    };
    let stop_receiver = StopReceiver {
        receiver,
        is_stopping: Cell::new(false),
    };
    (checkpoints, stop_receiver)
}

impl Checkpoints {
    /// Requests a final checkpoint. Call after the last transaction of a clean shutdown, so that the next start has
    /// nothing to replay.
    pub fn make_last(&self) {
        // The background thread may have exited after an error, which it has already reported.
        let _ = self.stop.send(());
    }

    pub fn last(&self) -> Option<LastCheckpoint> {
        *self.last.lock()
    }

    /// Number of times the tree was replaced.
    pub fn installs(&self) -> u64 {
        self.installs.load(Ordering::Relaxed)
    }

    /// Requests a snapshot soon that covers at least the current tree.
    pub fn request_snapshot(&self) {
        self.wants_snapshot.store(true, Ordering::Release);
    }

    /// Requests a checkpoint soon that covers at least the current tree.
    pub fn request_checkpoint(&self) {
        self.wants_checkpoint.store(true, Ordering::Release);
    }
}

impl Checkpointer<'_> {
    /// Replaces this server's tree, on disk and in memory, with the tree staged in `install`. Runs on the log writer;
    /// the old tree stays readable until the last step. A member may still be applying transactions that were committed
    /// before it lost its leader. After an error the process must stop.
    pub fn install(&self, new: Tree, install: Install, log: &mut Log) -> Result<(), StorageError> {
        let old = {
            let _no_delivery = self.commit.no_delivery();
            let mut tree = self.tree.write();
            install.switch(log, self.state)?;
            self.checkpoints.installs.fetch_add(1, Ordering::Relaxed);
            std::mem::replace(&mut *tree, new)
        };
        // Freeing a large tree is slow, so do it outside the lock.
        drop(old);
        Ok(())
    }

    /// Frees the tree to make space for a snapshot, and leaves a placeholder. The stores keep everything up to
    /// `committed`. Runs on the log writer, and is followed by [`Checkpointer::install`] or
    /// [`Checkpointer::reload_tree`].
    pub fn release_tree(&self, committed: Zxid) {
        let old = {
            let _no_delivery = self.commit.no_delivery();
            let mut tree = self.tree.write();
            assert!(!tree.is_placeholder() && tree.applied_zxid() <= committed);
            self.state.abandon_checkpoint();
            self.checkpoints.installs.fetch_add(1, Ordering::Relaxed);
            let placeholder = tree.placeholder(committed);
            std::mem::replace(&mut *tree, placeholder)
        };
        drop(old);
        release_memory();
    }

    /// Undoes [`Checkpointer::release_tree`] by loading the state and replaying the log, as a restart would.
    /// `is_fuzzy`: see [`storage::Epochs::is_fuzzy_at`]. After an error the process must stop.
    pub fn reload_tree(&self, is_fuzzy: bool) -> Result<(), StorageError> {
        release_memory();
        let committed = {
            let tree = self.tree.read();
            assert!(tree.is_placeholder(), "only a released tree is reloaded");
            tree.applied_zxid()
        };
        let mut tree = self.state.reload(committed, is_fuzzy)?;
        recovery::remove_orphans(&mut tree);
        *self.tree.write() = tree;
        Ok(())
    }

    /// The background thread: writes checkpoints and snapshots, and removes the files that are no longer needed.
    pub fn run(&self, stop: &StopReceiver, policy: Policy) -> Result<(), StorageError> {
        lower_background_priority();
        let files = self.state.files();
        let mut charge = self.memory.rocksdb.reserve(0);
        let mut is_last = false;
        self.reserve_snapshot();
        if files.damage().is_none() {
            files.verify(self.state.durable_zxid(), || !stop.is_stopping())?;
        }
        let mut worker = Worker::new(self, stop, policy);
        while !is_last {
            charge.resize(self.state.memory_bytes() + worker.batch.memory_bytes());
            is_last = stop.stops_within(LOOK);
            worker.round(is_last)?;
        }
        // The last checkpoint may have found damage.
        if !files.is_complete() {
            worker.round(true)?;
        }
        Ok(())
    }

    /// Reserves disk space for a snapshot of the current tree.
    fn reserve_snapshot(&self) {
        let tree_bytes = stored_bytes(&self.tree.read());
        self.disk_space.set_reserved_tree(tree_bytes);
        self.state.files().set_tree_bytes(tree_bytes);
    }

    fn is_due(&self, due: &Due) -> bool {
        let requested = &self.checkpoints.wants_checkpoint;
        if requested.swap(false, Ordering::AcqRel) || self.state.is_empty() {
            return true;
        }
        let behind = self.state.log_bytes_behind();
        let tree = self.tree.read();
        // A new epoch counts as many transactions.
        let txns = tree.applied_zxid().0 - self.state.durable_zxid().0;
        let is_new = txns > 0 || tree.change_count() > 0;
        let log_bytes = log_bytes_max(tree.data_bytes(), txns);
        let holds_much = tree.checkpoint_bytes() > self.memory.tree.limit() / CHANGES_PART;
        drop(tree);
        is_new && (behind >= log_bytes || due.by_age || holds_much) && !self.state.is_behind()
    }

    /// Gives up the state, on a disk that only has space for `version-2`.
    fn run_without_state(&self) -> Result<(), StorageError> {
        if !self.state.is_empty() {
            tracing::warn!("{NO_SPACE_FOR_STATE}");
            self.state.close();
        }
        if self.state.is_worth_deleting() {
            self.delete_spare_state()?;
        }
        let mut tree = self.tree.write();
        if !tree.is_placeholder() {
            let installs = self.checkpoints.installs();
            let mut image = tree.begin_image();
            drop(tree);
            self.skip(&mut image, installs);
        }
        Ok(())
    }

    /// Handles an error of the state. A later checkpoint writes the whole tree.
    fn give_up_state(&self, error: StorageError) -> Result<(), StorageError> {
        self.state.close();
        match (error.damage(), error) {
            (Some(damage), _) => self.report_lost(&damage),
            (None, StorageError::NoSpace { .. }) => tracing::warn!("{NO_SPACE_FOR_STATE}"),
            // Memory may have the only complete copy.
            (None, error) if !self.state.files().is_complete() => {
                self.report_lost(&error.to_string())
            }
            // The process stops, and the next one must not meet the same files.
            (None, error) => return self.delete_spare_state().and(Err(error)),
        }
        Ok(())
    }

    /// Deletes the files of a closed state, unless they may be the only complete copy.
    fn delete_spare_state(&self) -> Result<(), StorageError> {
        let applied = self.tree.read().applied_zxid();
        let logged = applied.min(self.log.last_zxid());
        if self.state.files().verify(logged, || true)? {
            self.state.discard()?;
        }
        Ok(())
    }

    fn report_lost(&self, what: &str) {
        let text = format!(
            "{what}. The server writes the data again from memory. Check the disk, and any job that deletes old files"
        );
        raise_files_lost(self.alarms, text);
    }

    fn checkpoint(
        &self,
        batch: &mut CheckpointBatch,
        mut pace: Pace<'_>,
    ) -> Result<(), StorageError> {
        let began = Instant::now();
        let Some((mut image, installs)) = self.begin_image(&mut pace) else {
            return Ok(());
        };
        match self.write(&mut image, installs, batch, &mut pace) {
            Ok(true) => {
                let took = began.elapsed().millis_i64();
                self.checkpoints.stats.metrics.snapshottime.record(took);
                *self.checkpoints.last.lock() = Some(LastCheckpoint {
                    zxid: image.zxid,
                    time: WallTime::now(),
                });
            }
            Ok(false) => {}
            Err(error) => {
                self.give_up_state(error)?;
                self.skip(&mut image, installs);
            }
        }
        Ok(())
    }

    /// Begins an image of all that the state lacks, and returns the number of installs too. `None` if the tree is being
    /// replaced.
    fn begin_image(&self, pace: &mut Pace<'_>) -> Option<(Image, u64)> {
        let installs = self.checkpoints.installs();
        let mut unmarked = Some(0);
        loop {
            let began = Instant::now();
            let mut tree = self.tree.write();
            if tree.is_placeholder() || self.checkpoints.installs() != installs {
                return None;
            }
            match unmarked.filter(|_| self.state.is_empty()) {
                Some(from) => unmarked = tree.mark_all(from, MARKED_AT_ONCE),
                None => return Some((tree.begin_image(), installs)),
            }
            drop(tree);
            pace.rest(began.elapsed());
        }
    }

    /// Returns `false` if the tree was replaced in the meantime.
    fn write(
        &self,
        image: &mut Image,
        installs: u64,
        batch: &mut CheckpointBatch,
        pace: &mut Pace<'_>,
    ) -> Result<bool, StorageError> {
        let zxid = image.zxid;
        if !self.await_log(image.zxid, installs) {
            return Ok(false);
        }
        batch.renew(zxid);
        let table_bytes = table_bytes(self.tree.read().data_bytes())
            .min(self.memory.rocksdb.limit() / TABLE_MEMORY_PART);
        let mut writer = Writer {
            checkpoint: self.state.begin(zxid, installs)?,
            batch,
            table_bytes,
        };
        for path in &image.removed {
            writer.batch.delete_node(path);
            writer.write_if_full()?;
        }
        for (id, list) in &image.acls {
            match list {
                Some(list) => writer.batch.put_acl(*id, &acl_bytes(list)),
                None => writer.batch.delete_acl(*id),
            }
        }
        for &(id, timeout_ms) in &image.sessions {
            match timeout_ms {
                Some(timeout_ms) => writer.batch.put_session(id, timeout_ms),
                None => writer.batch.delete_session(id),
            }
        }
        loop {
            let began = Instant::now();
            writer.preallocate();
            let (more, is_behind) = {
                let tree = self.tree.read();
                if self.checkpoints.installs() != installs {
                    return Ok(false);
                }
                let more = tree.take_nodes(image, hooks::scaled(NODES_AT_ONCE), |path, node| {
                    writer.batch.put_node(path, node);
                });
                (more, tree.has_saved_nodes())
            };
            writer.write_if_full()?;
            if !more {
                return writer.finish();
            }
            // Copies of changed znodes pile up in memory while the checkpoint sleeps.
            if !is_behind {
                pace.rest(began.elapsed());
            }
        }
    }

    /// Waits until `zxid` is durable, because a member's tree may be ahead of its log. Returns `false` if the tree was
    /// replaced in the meantime.
    fn await_log(&self, zxid: Zxid, installs: u64) -> bool {
        while self.log.last_zxid() < zxid && self.checkpoints.installs() == installs {
            std::thread::sleep(LOG_POLL);
        }
        self.checkpoints.installs() == installs
    }

    /// Drops the rest of an image, which an empty state does not need.
    fn skip(&self, image: &mut Image, installs: u64) {
        loop {
            let tree = self.tree.read();
            if self.checkpoints.installs() != installs
                || !tree.take_nodes(image, NODES_AT_ONCE, |_, _| {})
            {
                return;
            }
        }
    }
}

/// What the background thread keeps between its rounds.
pub(crate) struct Worker<'a> {
    checkpointer: &'a Checkpointer<'a>,
    stop: &'a StopReceiver,
    snapshots: Snapshots<'a>,
    due: Due,
    check_at: Instant,
    batch: CheckpointBatch,
}

impl<'a> Worker<'a> {
    pub(crate) fn new(
        checkpointer: &'a Checkpointer<'a>,
        stop: &'a StopReceiver,
        policy: Policy,
    ) -> Self {
        Worker {
            checkpointer,
            stop,
            snapshots: Snapshots::new(checkpointer, stop, policy),
            due: Due::new(checkpointer.log),
            check_at: Instant::now(),
            batch: CheckpointBatch::new(Zxid::ZERO),
        }
    }

    /// Does all that is due.
    pub(crate) fn round(&mut self, is_last: bool) -> Result<(), StorageError> {
        let checkpointer = self.checkpointer;
        let Checkpointer { state, log, .. } = checkpointer;
        if state.files().damage().is_some() || checkpointer.tree.read().is_placeholder() {
            return Ok(());
        }
        checkpointer.reserve_snapshot();
        if is_last || self.check_at <= Instant::now() {
            self.check_at = Instant::now() + CHECK_FILES;
            self.snapshots.check_files()?;
            state
                .check()
                .or_else(|error| checkpointer.give_up_state(error))?;
            state.files().ensure_ballast();
        } else if checkpointer.disk_space.warning().is_some() {
            self.snapshots.free_space()?;
        }
        self.snapshots.advance(&mut self.batch)?;
        self.due.look(log);
        // A new state would replace the files of a closed one, which may be the only complete copy.
        if !state.fits() || (state.is_empty() && !state.files().is_complete()) {
            checkpointer.run_without_state()?;
        } else if is_last || checkpointer.is_due(&self.due) {
            let was_empty = state.is_empty();
            checkpointer.checkpoint(&mut self.batch, Pace::new(self.stop))?;
            if was_empty || self.due.is_at_rest() {
                self.batch = CheckpointBatch::new(Zxid::ZERO);
                release_memory();
            }
            self.due = Due::new(log);
        }
        Ok(())
    }
}

/// The growth of the log at which a checkpoint is due, if that growth consists of `txns` transactions.
fn log_bytes_max(tree_bytes: u64, txns: i64) -> u64 {
    let bytes = tree_bytes.clamp(LOG_BYTES.0, LOG_BYTES.1);
    if txns < FEW_TXNS {
        bytes.max(FEW_TXNS_LOG_BYTES.min(FEW_TXNS_FACTOR * tree_bytes))
    } else {
        bytes
    }
}

/// The approximate size of a tree on disk, in the state or as a snapshot.
pub fn stored_bytes(tree: &Tree) -> u64 {
    tree.data_bytes() + tree.acl_bytes() + tree.node_count() as u64 * RECORD_BYTES
}

/// Tracks whether a checkpoint is due.
struct Due {
    since: Instant,
    /// When the log was last seen to grow.
    grew: Instant,
    log_bytes: u64,
    by_age: bool,
}

impl Due {
    fn new(log: &LogHandle) -> Due {
        let now = Instant::now();
        Due {
            since: now,
            grew: now,
            log_bytes: log.appended_bytes(),
            by_age: false,
        }
    }

    fn look(&mut self, log: &LogHandle) {
        let now = Instant::now();
        let log_bytes = log.appended_bytes();
        if log_bytes != self.log_bytes {
            self.log_bytes = log_bytes;
            self.grew = now;
        }
        self.by_age = self.is_at_rest() || now - self.since >= AGE_MAX;
    }

    fn is_at_rest(&self) -> bool {
        self.grew.elapsed() >= AGE_AT_REST
    }
}

/// Requests have priority: sleeps as long as the work took, until `RESTING_MAX` has passed or the server stops.
struct Pace<'a> {
    worked: Duration,
    began: Instant,
    stop: &'a StopReceiver,
}

impl Pace<'_> {
    fn new(stop: &StopReceiver) -> Pace<'_> {
        Pace {
            worked: Duration::ZERO,
            began: Instant::now(),
            stop,
        }
    }

    fn rest(&mut self, took: Duration) {
        self.worked += took;
        if self.worked >= WORK_AT_ONCE && self.began.elapsed() < RESTING_MAX {
            self.stop.stops_within(std::mem::take(&mut self.worked));
        }
    }
}

struct Writer<'a> {
    checkpoint: Checkpoint<'a>,
    batch: &'a mut CheckpointBatch,
    table_bytes: usize,
}

pub(super) fn table_bytes(tree_bytes: u64) -> usize {
    hooks::scaled((tree_bytes / TABLE_PART).clamp(TABLE_BYTES.0, TABLE_BYTES.1) as usize)
}

impl Writer<'_> {
    fn preallocate(&mut self) {
        self.batch.preallocate(NODES_AT_ONCE, self.table_bytes);
    }

    fn write_if_full(&mut self) -> Result<(), StorageError> {
        if self.batch.size_bytes() >= self.table_bytes {
            self.checkpoint.put(self.batch)?;
        }
        Ok(())
    }

    fn finish(mut self) -> Result<bool, StorageError> {
        if !self.batch.is_empty() {
            self.checkpoint.put(self.batch)?;
        }
        self.checkpoint.finish()
    }
}

pub(super) fn acl_bytes(list: &AclList) -> Vec<u8> {
    encoded(&Vec::from_iter(list.iter().map(acl::to_wire)))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn few_large_transactions_postpone_a_checkpoint() {
        let mib = |txns| [1, 10, 100, 500].map(|tree| log_bytes_max(tree << 20, txns) >> 20);
        assert_eq!(mib(100), [64, 256, 256, 500]);
        assert_eq!(mib(100_000), [64, 64, 100, 500]);
    }

    #[test]
    fn stored_size_includes_acls() {
        let mut tree = Tree::new(true);
        let empty = stored_bytes(&tree);
        let entry = datatree::auth::AclEntry::new(31, "digest", "x".repeat(1000));
        let id = tree.create(datatree::tree::NewNode {
            path: "/a",
            data: None,
            acl: AclList::from([entry]),
            kind: datatree::tree::Kind::Persistent,
            parent_cversion: -1,
            zxid: Zxid(1),
            time: WallTime::ZERO,
        });
        assert!(stored_bytes(&tree) > 1000);
        tree.delete(id.unwrap(), Zxid(2));
        assert_eq!(stored_bytes(&tree), empty);
    }
}
