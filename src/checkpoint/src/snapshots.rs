//! Keeps `version-2` complete and bounded: writes snapshots, purges old files, and writes again
//! what has vanished. Corresponds to the snapshot thread of Java's `SyncRequestProcessor`, and to
//! `DatadirCleanupManager`.

use std::time::{Duration, Instant};

use base::hooks;
use base::ids::Zxid;
use base::time::WallTime;
use storage::snapshot::SnapshotWriter;
use storage::{
    CheckpointBatch, Files, LostFile, Purge, StagedSnapshot, StorageError, Urgency, warn_or_exit,
};

use super::failures::{Failures, Task};
use super::jitter::Jitter;
use super::log_age::Ages;
use super::{
    Checkpointer, CpuThrottle, POLL_INTERVAL, REST_FACTOR, StopReceiver, attempt, retry_time,
};

/// A snapshot is due when the log since the last one exceeds both this size and twice the tree.
const LOG_BYTES: u64 = 256 << 20;
/// The daily snapshot is due after this long. Jitter applies to `AGE_JITTERED` of that, and so adds
/// up to 15 minutes.
const AGE_MAX: Duration = Duration::from_hours(24);
const AGE_JITTERED: Duration = Duration::from_hours(1);
/// Bytes per acquisition of the tree's lock, and per write.
const PIECE_BYTES: usize = 8 << 10;
const WRITE_BYTES: usize = 256 << 10;
/// In a simulation, writes go on for this long after each piece.
const PIECE_TIME: Duration = Duration::from_micros(5);
/// A purge pauses this long between its steps, until it has taken `PACED_PURGE_MAX`.
const PURGE_PAUSE: Duration = Duration::from_millis(4);
const PACED_PURGE_MAX: Duration = Duration::from_secs(5);
/// How long transactions that were lost from the log may take to reach the tree.
const APPLY_WAIT_MAX: Duration = Duration::from_secs(5);
const PURGE: &str = "purge old files";

/// When snapshots are written, and how much history is retained while there is disk space.
#[derive(Clone, Copy, Debug)]
pub struct Policy {
    /// The end of the log when the server started. A snapshot is written unless one covers this.
    pub log_end_at_start: Zxid,
    /// `snapCount`.
    pub snapshot_txns: Option<u64>,
    /// `snapSizeLimitInKb`.
    pub snapshot_log_bytes: Option<u64>,
    /// `snapshot.atStop`.
    pub snapshot_at_stop: bool,
    pub retained_snapshots: usize,
    /// The log keeps this many transactions, for members that lag.
    pub retained_txns: u64,
    /// The log keeps transactions of up to this age, for backups. `None`: forever.
    pub retained_age: Option<Duration>,
}

/// Whether a snapshot is followed by a purge of the history that the [`Policy`] no longer retains.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AfterSnapshot {
    Purge,
    Keep,
}

/// The checkpoint thread's work on `version-2`.
pub(super) struct Snapshots<'a> {
    checkpointer: &'a Checkpointer<'a>,
    files: &'a Files,
    stop: &'a StopReceiver,
    policy: Policy,
    ages: Ages,
    pub(super) jitter: Jitter,
    /// When the daily snapshot is due: a day after the first write that no snapshot covers. Uses
    /// the monotonic clock, because each such snapshot purges, and a wrong wall clock would erase
    /// the history.
    pub(super) daily_at: Instant,
    /// No daily snapshot, and none for `snapCount` or `snapSizeLimitInKb`, begins before this time.
    rests_until: Instant,
    /// After a failed snapshot: when the next one may begin.
    retry_at: Instant,
    failures: Failures<'a>,
}

impl<'a> Snapshots<'a> {
    pub(super) fn new(
        checkpointer: &'a Checkpointer<'a>,
        stop: &'a StopReceiver,
        policy: Policy,
    ) -> Self {
        let jitter = Jitter::draw(checkpointer.context.role());
        Snapshots {
            checkpointer,
            files: checkpointer.state.files(),
            stop,
            policy,
            ages: Ages::new(checkpointer.log.last_zxid(), Instant::now()),
            jitter,
            daily_at: Instant::now() + daily_interval(jitter),
            rests_until: Instant::now(),
            retry_at: Instant::now(),
            failures: Failures::new(&checkpointer.context.alarms),
        }
    }

    /// Writes vanished files again, or leaves them to the next snapshot.
    pub(super) fn check_files(&self) {
        let vanished = attempt(
            "check or write the files in version-2",
            self.files.restore(),
        );
        if !vanished.is_empty() {
            self.checkpointer
                .report_lost(&format!("{} vanished from version-2", vanished.join(", ")));
        }
        self.free_space();
    }

    /// Writes a snapshot if one is due, and purges what that snapshot has made obsolete. Fails only
    /// if the log does.
    ///
    /// A snapshot is urgent if there is none, or if a lost file of the log has transactions after
    /// the newest one. Such a file is given up once a snapshot covers the file. The snapshot after
    /// a start purges nothing. After a failure the next attempt is delayed, unless the disk is
    /// nearly full.
    pub(super) fn advance(&mut self, batch: &mut CheckpointBatch) -> Result<(), StorageError> {
        let log_generation = self.checkpointer.log.generation();
        let lost = self.lost_file()?;
        if Instant::now() < self.retry_at && !self.stop.is_stopping() {
            return Ok(());
        }

        // A snapshot is urgent if there is none, or if none covers the lost file.
        let needed = Some(lost.as_ref().map_or(Zxid::ZERO, |lost| lost.last));
        let (urgency, due) = if self.files.newest_snapshot() < needed {
            (Urgency::Urgent, Some(AfterSnapshot::Purge))
        } else {
            (Urgency::Background, self.take_due())
        };

        if due.is_some() || self.is_startup_snapshot_due() {
            let began = Instant::now();
            let written = self.write(batch, urgency, log_generation);
            match &written {
                Ok(_) => self.failures.clear(Task::Snapshot),
                Err(error) => self.failures.record(Task::Snapshot, error, Instant::now()),
            }

            // On a full disk writes may be waiting for this snapshot, and the disk budget refuses a
            // hopeless attempt.
            if written.is_err() && !self.checkpointer.context.disk_space.is_low() {
                self.retry_at = retry_time(began);
            }

            // A few restarts must not purge the history from which an operator would undo a
            // mistake.
            if attempt("write a snapshot", written) && due == Some(AfterSnapshot::Purge) {
                let purged = self.apply_retention(log_generation);
                if self.attempt_purge(purged) {
                    self.failures.clear(Task::Purge);
                }
                self.free_space();
            }

            // The snapshot has used up its reservation. Renewing that before the purge could reject
            // writes.
            self.checkpointer.reserve_snapshot();
            self.free_space();
        } else {
            self.failures.clear(Task::Snapshot);
        }

        // A damaged file is given up only once a snapshot covers its transactions.
        if let Some(lost) = lost
            && self.files.newest_snapshot() >= needed
        {
            attempt(
                "quarantine a damaged log",
                self.files.give_up(&lost, log_generation),
            );
        }
        Ok(())
    }

    /// Logs and counts the failure of a purge. Returns whether the purge has succeeded.
    fn attempt_purge(&self, purged: Result<(), StorageError>) -> bool {
        if let Err(error) = &purged {
            warn_or_exit(PURGE, error);
            self.failures.record(Task::Purge, error, Instant::now());
        }
        purged.is_ok()
    }

    /// Purges the oldest snapshots with their logs, while they take more space than is spare.
    pub(super) fn free_space(&self) {
        let log_generation = self.checkpointer.log.generation();
        let Some(newest) = self.files.newest_snapshot() else {
            return;
        };
        // A stop may have interrupted the check of that snapshot.
        if self.stop.is_stopping() {
            return;
        }

        let is_too_large = || attempt(PURGE, self.files.is_history_too_large(newest));
        if !is_too_large() {
            return;
        }

        for oldest_kept in attempt(PURGE, self.files.snapshots()) {
            self.attempt_purge(self.purge(oldest_kept, log_generation, || false));
            if !is_too_large() {
                break;
            }
        }
    }

    /// Returns a damaged or deleted file of the log, once the tree has all of that file's
    /// transactions. Raises the alarm `files_lost` if no snapshot covers the file, and announces
    /// that this part of the log is gone.
    ///
    /// If the tree does not reach the unreadable transaction within `APPLY_WAIT_MAX`, the tree
    /// needs the file. Memory cannot repair that damage, so the call fails.
    fn lost_file(&self) -> Result<Option<LostFile>, StorageError> {
        let Checkpointer { log, may_purge, .. } = self.checkpointer;
        let Some(lost) = log.lost_file()? else {
            return Ok(None);
        };

        let began = Instant::now();
        while self.applied() < lost.zxid {
            if began.elapsed() > APPLY_WAIT_MAX {
                return Err(StorageError::Damaged {
                    what: "the log",
                    place: lost.path,
                    why: format!("transaction {} cannot be read", lost.zxid),
                });
            }
            std::thread::sleep(POLL_INTERVAL);
        }

        if self.files.newest_snapshot() < Some(lost.last) {
            let why = format!(
                "transaction {} in {} was damaged or deleted",
                lost.zxid,
                lost.path.display()
            );
            self.checkpointer.report_lost(&why);
        }

        let up_to = lost.last.min(self.applied());
        may_purge(Purge {
            up_to,
            is_pressing: true,
        });
        Ok((up_to == lost.last).then_some(lost))
    }

    /// Whether the snapshot after a start is due. Java writes one too, so operators delete the logs
    /// after a restart.
    fn is_startup_snapshot_due(&self) -> bool {
        self.files.newest_snapshot() < Some(self.policy.log_end_at_start)
            && self.applied() >= self.policy.log_end_at_start
            && self.files.spare_bytes() > self.files.tree_bytes()
            && !self.stop.is_stopping()
    }

    /// Decides whether a regular or a requested snapshot is due, and consumes the request. Returns
    /// whether a purge follows that snapshot, or `None` if no snapshot is due.
    ///
    /// A regular snapshot is due if the log has grown large, or if the disk needs the space. The
    /// daily snapshot and those for `snapCount` and `snapSizeLimitInKb` also wait for
    /// `rests_until`. Nothing is due during a stop, or if the newest snapshot already covers the
    /// tree.
    fn take_due(&mut self) -> Option<AfterSnapshot> {
        let Checkpointer {
            log, checkpoints, ..
        } = self.checkpointer;
        let requested = checkpoints.requested_snapshot.lock().take();
        let newest = self.files.newest_snapshot().unwrap_or_default();
        if self.applied() <= newest || self.stop.is_stopping() {
            self.daily_at = Instant::now() + daily_interval(self.jitter);
            return None;
        }

        // A snapshot does not cover what a learner has logged but not applied.
        let unapplied = log.bytes_from(self.applied().next());
        let bytes = log.bytes_from(newest.next()).saturating_sub(unapplied);

        let is_scheduled = self.daily_at <= Instant::now()
            || self
                .policy
                .snapshot_txns
                .is_some_and(|txns| log.txns_after(newest) >= self.jitter.raise(txns))
            || self
                .policy
                .snapshot_log_bytes
                .is_some_and(|limit| bytes >= self.jitter.raise(limit));

        let bytes_max = LOG_BYTES.max(2 * self.files.tree_bytes());
        let is_regular = bytes >= self.jitter.raise(bytes_max)
            || self.files.needs_snapshot_for_space(newest, bytes)
            || (is_scheduled && self.rests_until <= Instant::now());
        is_regular.then_some(AfterSnapshot::Purge).or(requested)
    }

    /// Writes a snapshot of the live tree, and usually a checkpoint with that snapshot. Returns
    /// false if the snapshot was abandoned, because the tree was replaced or the server is
    /// stopping. A stop waits only for an urgent snapshot.
    fn write(
        &mut self,
        batch: &mut CheckpointBatch,
        urgency: Urgency,
        log_generation: u64,
    ) -> Result<bool, StorageError> {
        let began = Instant::now();
        let installs = self.checkpointer.context.installs();
        let mut staged = self.files.begin_snapshot(urgency)?;
        let Some(zxid) = self.copy_tree(&mut staged, urgency)? else {
            return Ok(false);
        };

        // A start ignores a state that is older than the newest snapshot. An empty state takes
        // long, and can wait.
        if !self.checkpointer.state.is_empty() && !self.checkpointer.is_state_worth_replacing() {
            self.checkpointer
                .checkpoint(batch, CpuThrottle::new(self.stop));
        }

        // A released tree may be reloading, from the files that this snapshot would make obsolete.
        if self.checkpointer.context.installs() != installs {
            return Ok(false);
        }
        self.files.add_snapshot(staged, zxid, log_generation)?;

        let took = began.elapsed();
        self.jitter = Jitter::draw(self.checkpointer.context.role());
        self.daily_at = began + daily_interval(self.jitter);
        self.rests_until = Instant::now() + took * REST_FACTOR;
        tracing::info!("Snapshot taken in {} ms, at zxid {zxid}", took.as_millis());
        Ok(true)
    }

    /// Serialises the live tree into `staged`, and holds the tree's lock for only one piece at a
    /// time. Returns the zxid at which the copy began, once the log has all changes that the copy
    /// may include. Returns `None` if the tree was replaced meanwhile, or if a stop has interrupted
    /// a background snapshot.
    fn copy_tree(
        &self,
        staged: &mut StagedSnapshot,
        urgency: Urgency,
    ) -> Result<Option<Zxid>, StorageError> {
        let context = self.checkpointer.context;
        let first = context.tree.read();
        let installs = context.installs();
        let zxid = first.applied_zxid();
        let mut writer = SnapshotWriter::file(&first);
        drop(first);

        let mut throttle = CpuThrottle::new(self.stop);
        let mut bytes = Vec::new();
        loop {
            let began = Instant::now();
            let tree = context.tree.read();
            if context.installs() != installs || tree.is_placeholder() {
                return Ok(None);
            }
            let more = writer.fill(&tree, hooks::scaled(PIECE_BYTES), &mut bytes);
            let end = tree.applied_zxid();
            drop(tree);
            hooks::charge(|| PIECE_TIME);
            let took = began.elapsed();

            if !more || bytes.len() >= WRITE_BYTES {
                staged.write(&bytes)?;
                bytes.clear();
            }

            if !more {
                // The copy may have changes up to `end`, and a snapshot must not be ahead of the
                // log.
                return Ok(self.checkpointer.await_log(end, installs).then_some(zxid));
            }
            if urgency == Urgency::Background {
                if self.stop.is_stopping() {
                    return Ok(None);
                }
                throttle.rest(took);
            }
        }
    }

    /// Purges the snapshots and logs that the policy no longer needs, unless the log was truncated
    /// or replaced after `log_generation` was read.
    ///
    /// The oldest snapshot that stays must meet all three limits: enough snapshots remain, the log
    /// before that snapshot is older than `retained_age`, and at least `retained_txns` transactions
    /// follow.
    fn apply_retention(&mut self, log_generation: u64) -> Result<(), StorageError> {
        let log = self.checkpointer.log;
        let outdated = match self.policy.retained_age {
            None => return Ok(()),
            Some(age) if age.is_zero() => Zxid::MAX,
            Some(age) => {
                let by_time = || log.last_before(WallTime::now() - age);
                self.ages
                    .find_outdated(age, log.last_zxid(), Instant::now(), by_time)
            }
        };

        let snapshots = self.files.snapshots()?.into_iter().rev();
        let mut candidates = snapshots.skip(self.policy.retained_snapshots - 1);
        let suffices =
            |zxid: &Zxid| *zxid <= outdated && log.txns_after(*zxid) >= self.policy.retained_txns;

        if let Some(oldest_kept) = candidates.find(suffices) {
            hooks::reached("purge");
            let began = Instant::now();
            let pause = || {
                began.elapsed() < PACED_PURGE_MAX
                    && self.checkpointer.context.disk_space.warning().is_none()
                    && self.files.spare_bytes() > self.files.tree_bytes()
                    && !self.stop.stops_within(PURGE_PAUSE)
            };
            self.purge(oldest_kept, log_generation, pause)?;
        }
        Ok(())
    }

    /// Deletes the snapshots and logs before the snapshot `oldest_kept`. Does nothing while a
    /// learner needs that part of the log, unless the alternative is to reject writes. `pause`: see
    /// [`Files::purge`].
    fn purge(
        &self,
        oldest_kept: Zxid,
        log_generation: u64,
        pause: impl Fn() -> bool,
    ) -> Result<(), StorageError> {
        let purge = Purge {
            up_to: oldest_kept,
            is_pressing: self.checkpointer.context.disk_space.is_low(),
        };
        // A later snapshot is not ours, and replaces nothing.
        let is_ours = Some(oldest_kept) <= self.files.newest_snapshot();
        if is_ours && (self.checkpointer.may_purge)(purge) {
            self.files.purge(oldest_kept, log_generation, pause)?;
        }
        Ok(())
    }

    fn applied(&self) -> Zxid {
        self.checkpointer.context.tree.read().applied_zxid()
    }
}

/// The time until the daily snapshot.
fn daily_interval(jitter: Jitter) -> Duration {
    AGE_MAX - AGE_JITTERED + jitter.extend(AGE_JITTERED)
}
