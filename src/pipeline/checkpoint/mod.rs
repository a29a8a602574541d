//! Keeps the on-disk tree up to date. A background thread captures the changes as of one zxid and writes them while
//! requests continue. Request threads do no checkpoint work, and never wait longer than it takes to copy a few znodes.
//!
//! The frequency depends on how much a restart would have to replay: a checkpoint is due when the log has grown enough
//! since the last one, so that frequently changed znodes are written only once.

mod full_tree;
mod log_age;
pub mod recovery;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::time::{Duration, Instant};

use base::hooks;
use base::ids::Zxid;
use base::injected_bug::{InjectedBug, is_enabled};
use base::locks::{Mutex, RwLock};
use base::memory::MemoryBudget;
use base::timestamp::wall_ms;
use datatree::ops::encoded;
use datatree::tree::Tree;
use datatree::tree::acl::{self, AclList};
use datatree::tree::changes::Image;
pub use full_tree::write_aside;
use log_age::Ages;
use recovery::Restoring;
use storage::{
    Checkpoint, CheckpointBatch, Install, Log, LogHandle, Purge, State, StorageError,
    lower_background_priority, release_memory,
};

use crate::commit::CommitProcessor;
use crate::prep::DiskSpace;
use crate::stats::Stats;

/// Bounds on the log growth that triggers a checkpoint. Within these, the threshold is the size of the tree, since a
/// large tree is slow to load anyway.
const LOG_BYTES: (u64, u64) = (64 << 20, 1 << 30);
/// With fewer transactions than this, the threshold is `FEW_TXNS_FACTOR` times the size of the tree, up to
/// `FEW_TXNS_LOG_BYTES`, so that checkpoints add little to the cost of large values. Large multis then replay longer.
const FEW_TXNS: i64 = 10_000;
const FEW_TXNS_FACTOR: u64 = 16;
const FEW_TXNS_LOG_BYTES: u64 = 256 << 20;
/// A checkpoint is also due after this long without writes, and at the latest after `AGE_MAX`.
const AGE_AT_REST: Duration = Duration::from_secs(10);
const AGE_MAX: Duration = Duration::from_secs(60);
/// How often the thread checks whether a checkpoint is due.
const LOOK: Duration = Duration::from_millis(250);
/// How often an idle server tries to release memory and disk space.
const TIDY: Duration = Duration::from_secs(5);
/// Minimum log growth that triggers a checkpoint, however full the disk is.
const LOG_BYTES_NEARLY_FULL: u64 = 1 << 20;
/// Approximate size of a stored znode, excluding path and data.
const RECORD_BYTES: u64 = 100;
/// If the log's disk hangs for longer than this, the process stops.
const LOG_WAIT_MAX: Duration = Duration::from_secs(60);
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
/// A checkpoint that is waiting for disk space restarts once 1/`SHRUNK_PART` of the tree has been deleted.
const SHRUNK_PART: u64 = 16;

/// A checkpoint alternates between working and sleeping for this long, until it has run for `RESTING_MAX`.
const WORK_AT_ONCE: Duration = Duration::from_millis(1);
const RESTING_MAX: Duration = Duration::from_secs(20);

pub struct Checkpoints {
    /// Tells the background thread that the last transaction is applied.
    stop: SyncSender<()>,
    /// Number of times the tree was replaced. Changes under the tree's lock.
    installs: AtomicU64,
    /// A checkpoint was requested.
    asked: AtomicBool,
    last: Mutex<Option<LastCheckpoint>>,
    stats: Arc<Stats>,
}

/// Writes checkpoints of a tree and purges the log that they cover.
pub struct Checkpointer<'a> {
    pub(super) checkpoints: &'a Checkpoints,
    pub(super) tree: &'a RwLock<Tree>,
    pub(super) memory: &'a MemoryBudget,
    pub(super) commit: &'a CommitProcessor,
    pub(super) disk_space: &'a DiskSpace,
    pub(super) state: &'a State,
    pub(super) log: &'a LogHandle,
}

/// The last complete checkpoint.
#[derive(Debug, Clone, Copy)]
pub struct LastCheckpoint {
    pub zxid: Zxid,
    pub unix_ms: i64,
}

/// How much log to retain beyond what a restart needs.
#[derive(Clone, Copy, Debug)]
pub struct Retained {
    /// For members that lag by no more than this.
    pub txns_min: u64,
    /// For backups, as long as there is disk space. `None`: forever.
    pub ms_min: Option<u64>,
}

/// The background thread's end of the stop channel.
pub struct Pending(Receiver<()>);

impl Pending {
    fn stops_within(&self, time: Duration) -> bool {
        self.0.recv_timeout(time) != Err(RecvTimeoutError::Timeout)
    }
}

pub(super) fn channel(stats: Arc<Stats>) -> (Checkpoints, Pending) {
    let (stop, stopped) = sync_channel(1);
    let checkpoints = Checkpoints {
        stop,
        installs: AtomicU64::new(0),
        asked: AtomicBool::new(false),
        last: Mutex::default(),
        stats,
    };
    (checkpoints, Pending(stopped))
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

    /// Requests a checkpoint soon that covers at least the current tree.
    pub fn request_checkpoint(&self) {
        self.asked.store(true, Ordering::Release);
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
            self.commit.forget_logged_after(Zxid::ZERO);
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
        let (mut restoring, committed) = {
            let tree = self.tree.read();
            assert!(tree.is_placeholder(), "only a released tree is reloaded");
            let restoring = Restoring::new(tree.extended_types(), tree.digest().is_some());
            (restoring, tree.applied_zxid())
        };
        self.state.restore(&mut restoring)?;
        let mut tree = restoring.finish();
        if is_fuzzy {
            tree.mark_from_snapshot();
        }
        recovery::remove_orphans(&mut tree);
        recovery::replay(&mut tree, self.log, committed)?;
        *self.tree.write() = tree;
        Ok(())
    }

    /// The background thread: writes checkpoints, and removes the log that is no longer needed.
    pub fn run(&self, pending: &Pending, retained: Retained) -> Result<(), StorageError> {
        lower_background_priority();
        let mut due = Due::new(self.log);
        let mut ages = Ages::new(self.log.last_zxid(), Instant::now());
        let mut tidied = Instant::now();
        let mut batch = CheckpointBatch::new(0);
        let mut charge = self.memory.rocksdb.reserve(0);
        loop {
            charge
                .resize(self.log.memory_bytes() + self.state.memory_bytes() + batch.memory_bytes());
            if pending.stops_within(LOOK) {
                self.checkpoint(&mut batch, Pace::Quick)?;
                return Ok(());
            }
            let mut purge = false;
            due.look(self.log);
            self.state.schedule_compactions(self.tree_bytes());
            if self.is_due(&due) {
                self.free_space()?;
                if !self.checkpoint(&mut batch, Pace::beside(pending))? {
                    return Ok(());
                }
                if due.is_at_rest() {
                    batch = CheckpointBatch::new(0);
                    release_memory();
                }
                due = Due::new(self.log);
                purge = true;
            } else if tidied.elapsed() >= TIDY {
                tidied = Instant::now();
                purge = self.state.flush_if_idle()?;
                self.state.ensure_ballast();
            }
            if purge {
                self.purge(retained, &mut ages)?;
            }
            self.free_space()?;
        }
    }

    fn purge(&self, kept: Retained, ages: &mut Ages) -> Result<(), StorageError> {
        let log = self.log;
        let old = match kept.ms_min {
            Some(ms) if ms == 0 || is_enabled(InjectedBug::PurgedTooYoung) => i64::MAX,
            Some(ms) => {
                let by_time = || log.last_before(wall_ms().saturating_sub_unsigned(ms));
                let (age, now) = (Duration::from_millis(ms), Instant::now());
                let outdated = ages.outdated(age, log.last_zxid(), now, by_time)?;
                outdated.max(log.surplus())
            }
            None => log.surplus(),
        };
        self.purge_up_to(self.state.durable_zxid().min(old), kept.txns_min)
    }

    /// Removes the part of the log that is needed neither for a restart nor by another member.
    fn purge_up_to(&self, zxid: i64, retained_txns: u64) -> Result<(), StorageError> {
        let may_purge = |mut purge: Purge| {
            // A learner that needs this part will have to rejoin. The alternative is to reject all writes.
            purge.is_pressing |= self.disk_space.is_log_disk_low();
            self.commit.may_purge(purge)
        };
        self.log.purge(zxid, retained_txns, may_purge).map(drop)
    }

    /// If the log's disk is nearly full, purges all of the log that a restart does not need.
    pub(super) fn free_space(&self) -> Result<(), StorageError> {
        if self.disk_space.is_log_disk_low() {
            self.purge_up_to(self.state.durable_zxid(), 0)
        } else {
            Ok(())
        }
    }

    fn is_due(&self, due: &Due) -> bool {
        let behind = self.state.log_bytes_behind();
        let tree = self.tree.read();
        let (last, changes) = (tree.applied_zxid(), tree.change_count());
        let (data_bytes, held_bytes) = (tree.data_bytes(), tree.checkpoint_bytes());
        drop(tree);
        // A new epoch counts as many transactions.
        let txns = last.0 - self.state.durable_zxid();
        let is_new = txns > 0 || changes > 0;
        // On a small disk, checkpoint and purge before the log uses up the remaining space.
        let space = (self.disk_space.left_above_reserve().max(0) as u64).max(LOG_BYTES_NEARLY_FULL);
        let log_bytes = log_bytes_max(data_bytes, txns).min(space);
        let asked = self.checkpoints.asked.swap(false, Ordering::AcqRel);
        if asked {
            return true;
        }
        let holds_much = held_bytes > self.memory.tree.limit() / CHANGES_PART;
        is_new && (behind >= log_bytes || due.by_age || holds_much) && !self.state.is_behind()
    }

    fn tree_bytes(&self) -> u64 {
        stored_bytes(&self.tree.read())
    }

    /// Returns `false` if the checkpoint does not fit on disk and the server is stopping.
    fn checkpoint(
        &self,
        batch: &mut CheckpointBatch,
        mut pace: Pace<'_>,
    ) -> Result<bool, StorageError> {
        let began = Instant::now();
        let (mut image, installs, tree_bytes) = {
            let mut tree = self.tree.write();
            if tree.is_placeholder() {
                // The log still has everything after the last checkpoint.
                return Ok(true);
            }
            let installs = self.checkpoints.installs();
            (tree.begin_image(), installs, stored_bytes(&tree))
        };
        match self.write(&mut image, installs, tree_bytes, batch, &mut pace) {
            Ok(()) => {
                let took = began.elapsed().as_millis() as i64;
                self.checkpoints.stats.metrics.snapshottime.record(took);
                *self.checkpoints.last.lock() = Some(LastCheckpoint {
                    zxid: image.zxid,
                    unix_ms: wall_ms(),
                });
            }
            Err(Unwritten::Replaced) => {}
            Err(Unwritten::GivenUp) => {
                self.give_up(&mut image, installs);
                self.checkpoints.request_checkpoint();
            }
            Err(Unwritten::Stopped) => return Ok(false),
            Err(Unwritten::Failed(error)) => return Err(error),
        }
        Ok(true)
    }

    fn write(
        &self,
        image: &mut Image,
        installs: u64,
        tree_bytes: u64,
        batch: &mut CheckpointBatch,
        pace: &mut Pace<'_>,
    ) -> Result<(), Unwritten> {
        let zxid = image.zxid.0;
        await_log(self.log, zxid);
        batch.renew(zxid);
        let table_bytes = table_bytes(self.tree.read().data_bytes())
            .min(self.memory.rocksdb.limit() / TABLE_MEMORY_PART);
        let mut writer = Writer {
            checkpointer: self,
            checkpoint: self.state.begin(zxid, installs)?,
            batch,
            table_bytes,
            tree_bytes,
            is_begun: false,
        };
        for path in &image.removed {
            writer.batch.delete_node(path);
            writer.write_if_full(pace)?;
        }
        for (id, list) in &image.acls {
            match list {
                Some(list) => writer.batch.put_acl(*id, &acl_bytes(list)),
                None => writer.batch.delete_acl(*id),
            }
        }
        for &(id, timeout_ms) in &image.sessions {
            match timeout_ms {
                Some(timeout_ms) => writer.batch.put_session(id.0, timeout_ms),
                None => writer.batch.delete_session(id.0),
            }
        }
        loop {
            let began = Instant::now();
            writer.preallocate();
            let (more, is_behind) = {
                let tree = self.tree.read();
                if self.checkpoints.installs() != installs {
                    return Err(Unwritten::Replaced);
                }
                let more = tree.take_nodes(image, hooks::scaled(NODES_AT_ONCE), |path, node| {
                    writer.batch.put_node(path, node);
                });
                (more, tree.has_saved_nodes())
            };
            writer.write_if_full(pace)?;
            if !more {
                return writer.finish(pace);
            }
            // Copies of changed znodes pile up in memory while the checkpoint sleeps.
            if !is_behind {
                pace.rest(began.elapsed());
            }
        }
    }

    /// Abandons the image, leaving its changes to the next checkpoint.
    fn give_up(&self, image: &mut Image, installs: u64) {
        loop {
            let mut tree = self.tree.write();
            if self.checkpoints.installs() != installs || !tree.give_up(image, NODES_AT_ONCE) {
                return;
            }
        }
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

/// Why a checkpoint did not complete.
enum Unwritten {
    /// The tree was replaced in the meantime.
    Replaced,
    /// Out of disk space, and either znodes have been deleted since the start, so that a new checkpoint may fit, or
    /// deletes need the space taken by this checkpoint's tables.
    GivenUp,
    /// Out of disk space, and the server is stopping.
    Stopped,
    Failed(StorageError),
}

impl From<StorageError> for Unwritten {
    fn from(error: StorageError) -> Unwritten {
        Unwritten::Failed(error)
    }
}

/// The approximate size of a tree on disk, in the state or as a snapshot.
pub fn stored_bytes(tree: &Tree) -> u64 {
    tree.data_bytes() + tree.acl_bytes() + tree.node_count() as u64 * RECORD_BYTES
}

/// Waits for the log to reach `zxid`. In an ensemble, other members may have committed transactions that the local disk
/// is still writing.
fn await_log(log: &LogHandle, zxid: i64) {
    let since = Instant::now();
    while log.last_zxid() < zxid && since.elapsed() < LOG_WAIT_MAX {
        std::thread::sleep(Duration::from_millis(1));
    }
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

enum Pace<'a> {
    /// During shutdown: as fast as possible.
    Quick,
    /// Requests have priority: sleep as long as the work took, until `RESTING_MAX` has passed.
    Beside {
        worked: Duration,
        began: Instant,
        pending: &'a Pending,
    },
}

impl Pace<'_> {
    fn beside(pending: &Pending) -> Pace<'_> {
        Pace::Beside {
            worked: Duration::ZERO,
            began: Instant::now(),
            pending,
        }
    }

    /// Sleeps before a retry. Returns `false` if the server is stopping.
    fn waits_for_space(&self) -> bool {
        match self {
            Pace::Quick => false,
            Pace::Beside { pending, .. } => !pending.stops_within(LOOK),
        }
    }

    fn rest(&mut self, took: Duration) {
        let Pace::Beside { worked, began, .. } = self else {
            return;
        };
        *worked += took;
        if *worked >= WORK_AT_ONCE && began.elapsed() < RESTING_MAX {
            std::thread::sleep(*worked);
            *worked = Duration::ZERO;
        }
    }
}

struct Writer<'a> {
    checkpointer: &'a Checkpointer<'a>,
    checkpoint: Checkpoint<'a>,
    batch: &'a mut CheckpointBatch,
    table_bytes: usize,
    /// The size of the tree when the image was started.
    tree_bytes: u64,
    /// At least one batch has been written.
    is_begun: bool,
}

pub(super) fn table_bytes(tree_bytes: u64) -> usize {
    hooks::scaled((tree_bytes / TABLE_PART).clamp(TABLE_BYTES.0, TABLE_BYTES.1) as usize)
}

impl Writer<'_> {
    fn preallocate(&mut self) {
        self.batch.preallocate(NODES_AT_ONCE, self.table_bytes);
    }

    fn write_if_full(&mut self, pace: &Pace<'_>) -> Result<(), Unwritten> {
        if self.batch.size_bytes() >= self.table_bytes {
            return self.put(pace);
        }
        Ok(())
    }

    /// Writes the batch. A full disk is not fatal: the log still has all changes, deletes continue, and an operator may
    /// free space.
    fn put(&mut self, pace: &Pace<'_>) -> Result<(), Unwritten> {
        let mut failures = 0;
        while let Err(error) = self.checkpoint.put(self.batch) {
            let StorageError::NoSpace { place, why } = error else {
                return Err(error.into());
            };
            failures += 1;
            self.checkpointer.free_space()?;
            if failures == 2 {
                let place = place.display();
                tracing::error!("checkpoint failed, the log keeps growing: {why} ({place})");
            }
            if failures > 1 && !pace.waits_for_space() {
                return Err(Unwritten::Stopped);
            }
            let deleted = self
                .tree_bytes
                .saturating_sub(self.checkpointer.tree_bytes());
            let is_in_the_way = self.is_begun && self.checkpointer.disk_space.is_exhausted();
            if failures > 1 && (is_in_the_way || deleted > self.tree_bytes / SHRUNK_PART) {
                return Err(Unwritten::GivenUp);
            }
        }
        self.is_begun = true;
        Ok(())
    }

    fn finish(mut self, pace: &Pace<'_>) -> Result<(), Unwritten> {
        if !self.batch.is_empty() || !self.is_begun {
            self.put(pace)?;
        }
        self.checkpoint.finish()?;
        Ok(())
    }
}

pub(super) fn acl_bytes(list: &AclList) -> Vec<u8> {
    encoded(&Vec::from_iter(list.iter().map(acl::to_wire)))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::collections::BTreeMap;

    use base::child_process::in_mount_namespace;
    use base::ids::SessionId;
    use datatree::ops::Write;
    use datatree::ops::put;
    use datatree::tree::stored::StoredNode;
    use proto::Acl;
    use proto::client::{CreateRequest, DeleteRequest, SetDataRequest};
    use proto::{Buffer, Id, Text};
    use storage::testing::SmallDisk;
    use storage::{Headroom, Storage, StorageConfig};

    use super::*;
    use crate::Pipeline;
    use crate::testing::{group_of, pipeline_of};

    fn content(tree: &Tree) -> BTreeMap<String, String> {
        tree.all()
            .map(|(id, node)| (tree.path_of(id), format!("{:?}", StoredNode::of(node))))
            .collect()
    }

    #[test]
    fn few_large_transactions_postpone_a_checkpoint() {
        let mib = |txns| [1, 10, 100, 500].map(|tree| log_bytes_max(tree << 20, txns) >> 20);
        assert_eq!(mib(100), [64, 160, 256, 500]);
        assert_eq!(mib(100_000), [64, 64, 100, 500]);
    }

    /// Creates, sets or deletes a random znode.
    fn change(pipeline: &Pipeline, random: &mut u32) {
        *random = random.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
        let (kind, parent, child) = (*random >> 28, *random >> 20 & 15, *random >> 12 & 63);
        let path = match child {
            0..8 => format!("/{parent}"),
            _ => format!("/{parent}/{child}"),
        };
        let (path, mut body) = (Text::from(&*path), Vec::new());
        let op = match kind {
            0..6 => {
                let id = Id {
                    scheme: Text::from("world"),
                    id: Text::from("anyone"),
                };
                let record = CreateRequest {
                    path,
                    data: Buffer::from(b"new"),
                    acl: Some(vec![Acl { perms: 31, id }]),
                    flags: 0,
                };
                put(&mut body, &record);
                Write::Create
            }
            6..13 => {
                let data = vec![*random as u8; 100 + child as usize];
                let record = SetDataRequest {
                    path,
                    data: Buffer::from(&data[..]),
                    version: -1,
                };
                put(&mut body, &record);
                Write::SetData
            }
            _ => {
                put(&mut body, &DeleteRequest { path, version: -1 });
                Write::Delete
            }
        };
        pipeline.stages().submit_own(SessionId::NONE, op, &body);
    }

    #[test]
    fn checkpoint_during_writes_plus_log_replay_restores_tree() {
        let dir = tempfile::tempdir().unwrap();
        let config = StorageConfig {
            warm_log: false,
            ..StorageConfig::new(dir.path())
        };
        let mut random = 1;
        let mut expected = BTreeMap::new();
        for round in 0..3 {
            let mut restoring = Restoring::new(true, true);
            let Storage {
                log, state, opened, ..
            } = storage::open(&config, &mut restoring).unwrap();
            let handle = log.handle();
            let tree = restoring.finish();
            if round > 0 {
                assert_eq!(content(&tree), expected, "round {round}");
                assert!(opened.marker > 0, "no checkpoint came to its end");
            }
            let (pipeline, pending) = pipeline_of(tree);
            let disk = {
                let pipeline = Arc::clone(&pipeline);
                std::thread::spawn(move || pipeline.sync.run(log).map(drop))
            };
            let checkpointed = AtomicBool::new(false);
            std::thread::scope(|scope| {
                scope.spawn(|| {
                    let mut is_last = false;
                    while !std::mem::replace(&mut is_last, checkpointed.load(Ordering::Acquire)) {
                        for _ in 0..500 {
                            change(&pipeline, &mut random);
                        }
                        while pipeline.outstanding() > 0 {
                            std::thread::yield_now();
                        }
                    }
                    pipeline.sync.stop();
                });
                while pipeline.tree().node_count() < 100 {
                    std::thread::yield_now();
                }
                let mut batch = CheckpointBatch::new(0);
                let checkpointer = pipeline.checkpointer(&state, &handle);
                for _ in 0..5 {
                    let pace = Pace::beside(&pending);
                    checkpointer.checkpoint(&mut batch, pace).unwrap();
                }
                checkpointed.store(true, Ordering::Release);
            });
            disk.join().unwrap().unwrap();
            expected = content(&pipeline.tree());
        }
    }

    #[test]
    fn released_tree_is_not_checkpointed_and_comes_back_whole() {
        let dir = tempfile::tempdir().unwrap();
        let config = StorageConfig {
            warm_log: false,
            ..StorageConfig::new(dir.path())
        };
        let store = storage::open(&config, &mut Restoring::new(true, true)).unwrap();
        let (log, state) = store.split();
        let (handle, mut log) = (log.handle(), Some(log));
        let (pipeline, _pending) = pipeline_of(Tree::new(true));
        let checkpointer = pipeline.checkpointer(&state, &handle);
        let checkpoint = || {
            let mut batch = CheckpointBatch::new(0);
            assert!(checkpointer.checkpoint(&mut batch, Pace::Quick).unwrap());
            state.durable_zxid()
        };
        let mut random = 1;
        let mut write = || {
            (0..300).for_each(|_| change(&pipeline, &mut random));
            pipeline.sync.write_all(&mut log);
        };
        write();
        assert_eq!(checkpoint(), 300);
        write();
        let expected = content(&pipeline.tree());

        let in_progress = state.begin(600, pipeline.checkpoints.installs()).unwrap();
        checkpointer.release_tree(Zxid(600));
        assert!(!in_progress.finish().unwrap());
        assert_eq!(checkpoint(), 300);
        {
            let tree = pipeline.tree();
            let root_acl = tree.acl(tree.get("/").unwrap());
            assert!(!pipeline.context.rules.providers.check(root_acl, 1, &[]));
        }
        checkpointer.reload_tree(false).unwrap();
        assert_eq!(content(&pipeline.tree()), expected);
        assert_eq!(checkpoint(), 600);

        drop((log, handle, state));
        let mut restoring = Restoring::new(true, true);
        storage::open(&config, &mut restoring).unwrap();
        assert_eq!(content(&restoring.finish()), expected);
    }

    const MIB: usize = 1 << 20;

    fn create(pipeline: &Pipeline, path: &str, bytes: usize) {
        let mut data = vec![0; bytes];
        getrandom::fill(&mut data).unwrap();
        let id = Id {
            scheme: Text::from("world"),
            id: Text::from("anyone"),
        };
        let record = CreateRequest {
            path: Text::from(path),
            data: Buffer::from(&data[..]),
            acl: Some(vec![Acl { perms: 31, id }]),
            flags: 0,
        };
        let mut body = Vec::new();
        put(&mut body, &record);
        pipeline
            .stages()
            .submit_own(SessionId::NONE, Write::Create, &body);
    }

    #[test]
    #[ignore = "needs a mount namespace"]
    fn checkpoint_on_full_disk_restarts_after_deletes() {
        in_mount_namespace(|| {
            let disk = SmallDisk::mount(40);
            let config = StorageConfig {
                warm_log: false,
                ..StorageConfig::new(disk.dir.path())
            };
            let store = storage::open(&config, &mut Restoring::new(true, false)).unwrap();
            let (log, state) = store.split();
            let (handle, mut log) = (log.handle(), Some(log));
            let (pipeline, pending) = pipeline_of(Tree::new(true));
            let long = ["/a", "/b", "/c", "/d"];
            long.iter().for_each(|path| create(&pipeline, path, MIB));
            create(&pipeline, "/kept", 10);
            pipeline.sync.write_all(&mut log);
            handle.flush();
            handle.settle();
            disk.leave(4 * MIB as u64);

            let mut batch = CheckpointBatch::new(0);
            let checkpointer = pipeline.checkpointer(&state, &handle);
            std::thread::scope(|scope| {
                let (pipeline, log) = (&pipeline, &mut log);
                scope.spawn(move || {
                    while pipeline.tree().change_count() > 0 {
                        std::thread::yield_now();
                    }
                    for path in long.map(Text::from) {
                        let mut body = Vec::new();
                        put(&mut body, &DeleteRequest { path, version: -1 });
                        pipeline
                            .stages()
                            .submit_own(SessionId::NONE, Write::Delete, &body);
                    }
                    pipeline.sync.write_all(log);
                });
                let goes_on = checkpointer.checkpoint(&mut batch, Pace::beside(&pending));
                assert!(goes_on.unwrap());
            });
            assert_eq!(state.durable_zxid(), 0, "there was space");
            assert!(checkpointer.checkpoint(&mut batch, Pace::Quick).unwrap());
            assert_eq!(state.durable_zxid(), 9);

            drop((log, handle, state));
            let mut restoring = Restoring::new(true, true);
            storage::open(&config, &mut restoring).unwrap();
            assert_eq!(content(&restoring.finish()), content(&pipeline.tree()));
        });
    }

    #[test]
    #[ignore = "needs a mount namespace"]
    fn checkpoint_on_full_disk_drops_tables_when_deletes_are_rejected() {
        in_mount_namespace(|| {
            let disk = SmallDisk::mount(100);
            let config = StorageConfig {
                warm_log: false,
                ..StorageConfig::new(disk.dir.path())
            };
            let store = storage::open(&config, &mut Restoring::new(true, false)).unwrap();
            let (log, state) = store.split();
            let (handle, mut log) = (log.handle(), Some(log));
            let (pipeline, pending) = pipeline_of(Tree::new(true));
            for n in 0..2 * NODES_AT_ONCE {
                create(&pipeline, &format!("/{n}"), 10 * MIB / NODES_AT_ONCE);
                pipeline.sync.write_all(&mut log);
            }
            handle.flush();
            handle.settle();
            disk.leave(16 * MIB as u64);
            let before = handle.left();
            let (bytes, reserved) = (-1, 1);
            pipeline.prep.disk_space.note(
                0,
                Headroom {
                    bytes,
                    reserved,
                    ..Headroom::default()
                },
                None,
            );

            let checkpointer = pipeline.checkpointer(&state, &handle);
            let goes_on =
                checkpointer.checkpoint(&mut CheckpointBatch::new(0), Pace::beside(&pending));
            assert!(goes_on.unwrap());
            assert_eq!(state.durable_zxid(), 0, "there was space");
            assert!(handle.left().bytes > before.bytes / 2);
        });
    }

    #[test]
    fn stored_size_includes_acls() {
        let mut tree = Tree::new(true);
        let empty = stored_bytes(&tree);
        let entry = datatree::auth::AclEntry::new(31, "digest", "x".repeat(MIB));
        let id = tree.create(datatree::tree::NewNode {
            path: "/a",
            data: None,
            acl: AclList::from([entry]),
            kind: datatree::tree::Kind::Persistent,
            parent_cversion: -1,
            zxid: 1,
            time: 0,
        });
        assert!(stored_bytes(&tree) > MIB as u64);
        tree.delete(id.unwrap(), 2);
        assert_eq!(stored_bytes(&tree), empty);
    }

    #[test]
    #[ignore = "needs a mount namespace"]
    fn checkpoint_on_full_disk_purges_obsolete_log() {
        in_mount_namespace(|| {
            let disk = SmallDisk::mount(40);
            let config = StorageConfig {
                warm_log: false,
                log_file_bytes: MIB,
                ..StorageConfig::new(disk.dir.path())
            };
            let store = storage::open(&config, &mut Restoring::new(true, false)).unwrap();
            let (mut log, state) = store.split();
            let handle = log.handle();
            let old = 10;
            for zxid in 1..=old {
                log.append(zxid, &group_of(zxid, MIB)).unwrap();
            }
            handle.flush();
            handle.settle();
            state.write(CheckpointBatch::new(old)).unwrap();

            let mut tree = Tree::new(true);
            tree.set_last_zxid(Zxid(old));
            let (pipeline, _pending) = pipeline_of(tree);
            for path in ["/a", "/b"] {
                create(&pipeline, path, MIB + MIB / 2);
            }
            pipeline.sync.write_all(&mut Some(log));
            disk.leave(5 * MIB as u64 / 2);
            let (bytes, reserved) = (0, 1);
            pipeline.prep.disk_space.note(
                0,
                Headroom {
                    bytes,
                    reserved,
                    ..Headroom::default()
                },
                None,
            );
            let mut batch = CheckpointBatch::new(0);
            let checkpointer = pipeline.checkpointer(&state, &handle);
            let written = checkpointer.checkpoint(&mut batch, Pace::Quick);
            assert!(written.unwrap(), "there was no space");
            assert_eq!(state.durable_zxid(), old + 2);
        });
    }
}
