//! The sync stage: takes groups of transactions from prep's queue, makes each durable with one
//! write and one fsync, and reports that to commit. Corresponds to Java's `SyncRequestProcessor`.
//!
//! The thread that holds the log's lock is the log writer. Under load that is the sync thread:
//! transactions that arrive during one write form the next group, so the slower the disk, the
//! larger the groups. If only one connection is writing, its own task writes, applies and responds
//! inline, because waking a thread takes about as long as an fsync on a fast disk. A member writes
//! only on the sync thread, so that a stalled disk blocks nothing else: see `proposals`.

mod disk;
mod proposals;

use std::sync::Arc;
use std::time::{Duration, Instant};

use base::atomics::{AtomicUsize, Ordering};
use base::locks::{Condvar, Mutex, MutexGuard, Rank};
use connection::Connections;
use context::Context;
use disk::DiskTimer;
pub use proposals::Proposal;
use storage::{Log, StorageError};
use telemetry::client_log::Outage;
use telemetry::slow_log::STALL_FRACTION;

use crate::commit::CommitProcessor;
use crate::group::Group;
use crate::prep::{JobLength, LogJob, PrepProcessor, Queue, Sealed, Wake};

/// If an inline write blocks a thread for longer than this, heartbeats from the thread's clients
/// may have gone unread.
const PAUSE_MIN: Duration = Duration::from_millis(100);
/// A write that takes this long is recorded as an outage.
const OUTAGE_MIN: Duration = Duration::from_secs(1);
/// How long a member waits for disk space, and how often it polls.
const SPACE_WAIT_MAX: Duration = Duration::from_secs(3);
const SPACE_POLL: Duration = Duration::from_millis(20);
/// How often the idle sync thread wakes up to poll the free disk space.
const IDLE_CHECK: Duration = Duration::from_secs(1);
/// Nobody waits for an observer's log. So an observer applies first, and writes larger groups after
/// this delay.
const OBSERVER_FLUSH_DELAY: Duration = Duration::from_millis(5);
const HELPER_STACK_BYTES: usize = 512 << 10;

/// Writes transactions to the log, a group at a time.
pub(crate) struct SyncProcessor {
    context: Arc<Context>,
    connections: Arc<Connections>,
    prep: Arc<PrepProcessor>,
    commit: Arc<CommitProcessor>,
    /// `None` before the sync thread starts, after it exits, and after an error.
    log: Mutex<Option<Log>>,
    /// Holds the log after an error. Dropping the log could block for as long as the disk hangs.
    failed_log: Mutex<Option<Log>>,
    /// The error of an inline write, for the sync thread to report.
    inline_error: Mutex<Option<StorageError>>,
    /// On a member: the memory of the proposals that are not durable yet.
    backlog_bytes: AtomicUsize,
    /// Wakes the sync thread. Used with the prep lock.
    has_work: Condvar,
    pub(crate) disk: DiskTimer,
}

/// The interface for other stages and for the ensemble's driver.
impl SyncProcessor {
    pub(crate) fn new(
        context: Arc<Context>,
        connections: Arc<Connections>,
        prep: Arc<PrepProcessor>,
        commit: Arc<CommitProcessor>,
    ) -> SyncProcessor {
        SyncProcessor {
            context,
            connections,
            prep,
            commit,
            log: Rank::Log.mutex(None),
            failed_log: Mutex::default(),
            inline_error: Mutex::default(),
            backlog_bytes: AtomicUsize::new(0),
            has_work: Condvar::new(),
            disk: DiskTimer::default(),
        }
    }

    /// Runs the sync thread, and beside that a standalone server's apply thread. Gives the log back
    /// once [`SyncProcessor::stop`] is called and everything submitted before that is done. After
    /// an error nothing may be acknowledged any more, and the process must exit.
    pub(crate) fn run(&self, log: Log) -> Result<Log, StorageError> {
        *self.log.lock() = Some(log);

        let written = std::thread::scope(|scope| {
            // A member needs no apply thread: the thread that learns of a commit applies the
            // transactions.
            if !self.is_member() {
                std::thread::Builder::new()
                    .name("apply".to_owned())
                    .stack_size(HELPER_STACK_BYTES)
                    .spawn_scoped(scope, || self.commit.run_apply())
                    .expect("cannot spawn a thread at startup");
            }
            let written = self.write_until_stopped();
            self.commit.stop_apply();
            written
        });

        let log = self.log.lock().take();
        written.map(|()| log.expect("the log is taken only once"))
    }

    pub(crate) fn stop(&self) {
        self.prep.queue().is_stopping = true;
        self.has_work.notify_all();
    }

    /// Wakes the sync thread for the queued transactions. A leader first proposes them if that is
    /// due. A standalone server writes inline instead, if `wake` asks for that and the disk is
    /// fast. The caller must hold no lock.
    pub(crate) fn schedule_flush(&self, wake: Wake) {
        let is_inline = match wake {
            Wake::Nobody => return,
            Wake::WriteHere => self.may_write_inline(),
            Wake::SyncThread => false,
        };
        let may_write_here = is_inline && !self.is_member();
        if may_write_here && self.write_inline() {
            return;
        }

        if let Some(quorum) = self.commit.quorum() {
            let queue = self.prep.queue();
            // A single writer proposes here, so that sending overlaps the wake-up of the sync
            // thread.
            let proposes = (is_inline && !queue.is_writer_busy) || queue.is_proposal_due();
            drop(queue);
            if proposes {
                quorum.propose();
            }
        }

        self.has_work.notify_one();
    }

    /// Queues a job to run after everything appended so far, and before everything appended later.
    pub(crate) fn log_job(&self, length: JobLength, job: LogJob) {
        let mut queue = self.prep.queue();
        queue.push_job(length, job);
        self.has_work.notify_one();
    }

    /// How long the current write has taken so far.
    pub(crate) fn busy_for(&self) -> Duration {
        let elapsed = |since| self.context.started_at().elapsed().saturating_sub(since);
        self.disk.writing_since().map_or(Duration::ZERO, elapsed)
    }

    /// How long the current inline write has kept its thread from reading client sockets. Zero
    /// below `PAUSE_MIN`.
    pub(crate) fn inline_write_stall(&self) -> Duration {
        let busy = self.disk.is_inline().then(|| self.busy_for());
        busy.filter(|busy| *busy >= PAUSE_MIN).unwrap_or_default()
    }

    /// Polls the free disk space. The caller must be the only user of the log.
    pub(crate) fn poll_free_space(&self, log: &Log) {
        let tree_bytes = self.context.tree.try_read().map(|tree| tree.stored_bytes());
        let disk_space = &self.context.disk_space;
        disk_space.poll(
            self.context.now(),
            &log.handle(),
            tree_bytes,
            self.backlog_bytes(),
        );
    }
}

/// The log writer.
impl SyncProcessor {
    /// Handles one item of the queue after another. Returns when the stage has stopped, or with the
    /// first error of any log writer, including an inline one.
    fn write_until_stopped(&self) -> Result<(), StorageError> {
        while self.await_work() {
            storage::release_thread_memory_if_asked(connection::free_spare_buffer);
            let mut log = self.log.lock();
            if let Some(error) = self.inline_error.lock().take() {
                return Err(error);
            }
            self.write_or_fail(&mut log)?;
        }
        Ok(())
    }

    /// Waits for work, for the error of an inline write, or for `IDLE_CHECK`. If there is work, may
    /// wait a little longer so that the group grows: for the configured flush delay, or on an
    /// observer. Returns `false` once the stage is stopping and no work is left.
    fn await_work(&self) -> bool {
        let mut queue = self.prep.queue();
        queue.is_writer_busy = false;

        while !queue.has_work() {
            if self.inline_error.lock().is_some() {
                return true;
            }
            if queue.is_stopping {
                return false;
            }
            if self.has_work.wait_for(&mut queue, IDLE_CHECK).timed_out() {
                // Reused buffers only ever grow, so an idle server frees them: of the spare groups,
                // one at each check.
                queue.shrink_to_fit();
                drop(self.commit.spare_group());
                return true;
            }
        }

        if let Some(delay) = self.context.settings.group_commit.flush_delay {
            self.delay_flush(&mut queue, delay);
        } else if queue.sealed.is_empty() && self.is_observer() {
            drop(queue);
            std::thread::sleep(OBSERVER_FLUSH_DELAY);
        }
        true
    }

    /// Waits for more transactions to share the next fsync, until none has arrived for a while or
    /// the flush delay is over.
    fn delay_flush(&self, queue: &mut MutexGuard<'_, Queue>, delay: Duration) {
        let settings = self.context.settings.group_commit;
        let deadline = Instant::now() + delay;
        let is_full = |group: &mut Group| group.txns.len() >= settings.batch_max;

        // Do not delay a sealed group: it is complete, and clients are waiting.
        let may_grow = |queue: &mut Queue| {
            queue.sealed.is_empty()
                && !queue.open_group().is_some_and(is_full)
                && !queue.is_stopping
        };
        while may_grow(queue) {
            let until = deadline.min(Instant::now() + settings.write_queue_poll);
            if self.has_work.wait_until(queue, until).timed_out() {
                break;
            }
        }
    }

    fn is_member(&self) -> bool {
        self.commit.quorum().is_some()
    }

    fn is_observer(&self) -> bool {
        self.commit
            .quorum()
            .is_some_and(|quorum| !quorum.acknowledges())
    }

    fn may_write_inline(&self) -> bool {
        self.context.settings.group_commit.flush_delay.is_none() && self.disk.is_fast()
    }

    /// Writes the next group on the calling thread. Returns false if the sync thread must be woken
    /// instead: because the log is busy or unavailable, or to report that this write has failed.
    fn write_inline(&self) -> bool {
        let Some(mut log) = self.log.try_lock().filter(|log| log.is_some()) else {
            return false;
        };

        self.disk.set_inline(true);
        let written = self.write_or_fail(&mut log);
        self.disk.set_inline(false);

        if let Err(error) = written {
            *self.inline_error.lock() = Some(error);
            return false;
        }
        true
    }

    /// Writes the next group or runs the next job. If the queue is empty, the sync thread polls the
    /// free disk space instead.
    ///
    /// The log stays locked throughout, which keeps groups in order. After an error the log is
    /// taken out of `log`, so that no writer can use the log again.
    fn write_or_fail(&self, log: &mut Option<Log>) -> Result<(), StorageError> {
        let written = match (self.take_next(), log.as_mut()) {
            (Some(Sealed::Job(job, JobLength::Short)), Some(log)) => self.timed(|| job(log)).0,
            (Some(Sealed::Job(job, JobLength::WholeTree)), Some(log)) => job(log),
            (Some(Sealed::Group(group)), Some(log)) => self.write(log, group),
            (None, Some(log)) if !self.disk.is_inline() => {
                self.poll_free_space(log);
                Ok(())
            }
            _ => Ok(()),
        };

        if written.is_err() {
            *self.failed_log.lock() = log.take();
        }
        written
    }

    /// Takes the next item for the log. A leader first proposes prep's group, which returns to the
    /// queue by `append_own`.
    fn take_next(&self) -> Option<Sealed> {
        let mut queue = self.prep.queue();
        queue.is_writer_busy = true;
        if let Some(quorum) = self.commit.quorum()
            && queue.has_prepared()
        {
            MutexGuard::unlocked(&mut queue, || quorum.propose());
        }

        // Hold the lock until the next item is chosen. Otherwise a group sealed in between could be
        // overtaken by the open group.
        queue.sealed.pop_front().or_else(|| {
            #[cfg(test)]
            crate::tests::before_open_group();
            let spare = || self.commit.spare_group();
            let group = if self.is_member() {
                queue.take_proposed(spare)
            } else {
                self.prep.take_group(&mut queue, spare)
            };
            group.map(Sealed::Group)
        })
    }

    /// Makes a group durable, and passes the group to commit.
    fn write(&self, log: &mut Log, group: Group) -> Result<(), StorageError> {
        let after = log.last_zxid();
        self.append_group(log, &group)?;
        if self.is_member() {
            self.prep.queue().is_writer_busy = false;
        }

        let is_more_waiting = self.prep.waiting_bytes() > 0;
        self.commit.on_logged(after, group, is_more_waiting);
        Ok(())
    }

    /// Appends a group to the log. The group is durable when this returns. The log asserts that the
    /// group's zxids follow its own.
    fn append_group(&self, log: &mut Log, group: &Group) -> Result<(), StorageError> {
        let disk_space = &self.context.disk_space;
        // Prep rejects writes when the disk is nearly full, but transactions from a leader cannot
        // be rejected.
        if disk_space.is_exhausted() && !group.is_prepared {
            self.await_space(log, group.bytes.len())?;
        }

        let (appended, took) = self.timed(|| log.append(group.last, &group.bytes));
        appended?;
        if self.is_member() {
            self.backlog_bytes
                .fetch_sub(group.memory_bytes(), Ordering::Relaxed);
        }

        self.disk.record_latency(took);
        self.context.stats.record_fsync(group.txns.len(), took);
        if disk_space.is_poll_due(self.context.now()) {
            self.poll_free_space(log);
        }
        Ok(())
    }

    /// Waits until purging old log files has freed `bytes` for a leader's transactions. Fails if
    /// the space is still missing after [`SPACE_WAIT_MAX`].
    fn await_space(&self, log: &Log, bytes: usize) -> Result<(), StorageError> {
        let began = Instant::now();
        self.timed(|| {
            while !log.handle().has_space(bytes) && began.elapsed() < SPACE_WAIT_MAX {
                self.poll_free_space(log);
                std::thread::sleep(SPACE_POLL);
            }
        });
        log.handle().check_space(bytes)
    }

    /// Runs disk I/O, and returns the result and the duration. The start time is published
    /// meanwhile, so that other threads can detect a stall.
    ///
    /// Afterwards a slow write is reported, each time by its own threshold: to the slow log, to
    /// session expiry if the write was inline and so kept heartbeats unread, and as an outage. The
    /// outage excludes the time for which the whole process was paused.
    fn timed<T>(&self, work: impl FnOnce() -> T) -> (T, Duration) {
        let began = Instant::now();
        self.disk.begin_write(began - self.context.started_at());
        let done = work();
        self.disk.end_write();
        let took = began.elapsed();

        if took >= self.context.settings.live.slow_threshold() / STALL_FRACTION {
            self.context.slow_log.add_disk_stall(began..began + took);
        }
        if took >= PAUSE_MIN && self.disk.is_inline() {
            self.connections
                .liveness
                .record_disk_stall(self.context.now(), took);
        }
        if took >= OUTAGE_MIN {
            let events = &self.context.events;
            let stalled = took - events.paused_during(began..began + took);
            if stalled >= OUTAGE_MIN {
                events.record_outage(Outage::DiskStall, stalled);
            }
        }

        (done, took)
    }
}

#[cfg(any(test, feature = "testing"))]
impl SyncProcessor {
    /// Writes all groups and runs all jobs.
    pub(crate) fn write_all(&self, log: &mut Option<Log>) {
        while self.prep.queue().has_work() {
            self.write_one(log).expect("the disk of a test is healthy");
        }
        self.prep.queue().is_writer_busy = false;
    }

    /// Writes the next group or runs the next job.
    pub(crate) fn write_one(&self, log: &mut Option<Log>) -> Result<(), StorageError> {
        self.write_or_fail(log)
    }

    /// Blocks until the sync thread has installed the log.
    pub(crate) fn await_disk(&self) {
        while self.log.lock().is_none() {
            std::thread::yield_now();
        }
    }
}
