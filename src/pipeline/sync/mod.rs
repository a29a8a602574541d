//! The sync stage: makes groups of transactions durable, with one write and one fsync each. Corresponds to Java's
//! `SyncRequestProcessor`.
//!
//! The thread that holds the log's lock is the log writer. Under load that is the sync thread: transactions that arrive
//! during one write form the next group, so the slower the disk, the larger the groups. If only one connection is
//! writing, its own task writes, applies and responds inline, because waking a thread takes about as long as an fsync
//! on a fast disk. Inline writes for another member run in a separate task, so that they do not block the link's task
//! (see `stall_monitor`).

pub mod group;
pub mod space;
pub mod stall_monitor;

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use base::injected_bug::{InjectedBug, is_enabled};
use base::locks::{Mutex, MutexGuard};
use storage::{Log, StorageError};

use crate::journal::{Final, Journal};
use crate::prep::queue::{Queue, Sealed};
use crate::sync::group::Group;

/// The log, shared by all potential writers, and its error state.
#[derive(Default)]
pub struct Disk {
    /// `None` before the sync thread starts, after it exits, and after an error.
    log: Mutex<Option<Log>>,
    /// Holds the log after an error. Dropping the log could block for as long as the disk hangs.
    given_up: Mutex<Option<Log>>,
    /// Held from taking a group until the group is proposed, to keep proposals in order. Acquired after the log's lock.
    pub proposing: Mutex<()>,
    /// Start of the current write, on the pipeline's clock; 0 if there is none.
    writing_since_us: AtomicU64,
    /// The current write is inline, on a thread that also serves connections.
    is_written_here: AtomicBool,
    failed: Mutex<Option<StorageError>>,
    /// Applied groups, kept to reuse their buffers.
    spare: Mutex<Vec<Group>>,
    /// Moving average of the write latency.
    usual_us: AtomicU64,
}

pub type Proposing<'a> = MutexGuard<'a, ()>;

/// An inline write blocks the thread's other connections, so it is allowed only while the disk is at least this fast.
const WRITTEN_HERE_US_MAX: u64 = 250;
/// Cap on a single latency sample: one stall says nothing about the next writes.
const COUNTED_US_MAX: u64 = 2 * WRITTEN_HERE_US_MAX;

/// If an inline write blocks a thread for longer than this, heartbeats from the thread's clients may have gone unread.
const PAUSE_MIN: Duration = Duration::from_millis(100);

/// How long a member waits for disk space, and how often it polls.
const SPACE_WAIT_MAX: Duration = Duration::from_secs(3);
const SPACE_LOOK: Duration = Duration::from_millis(20);

/// Limits on the number and the size of the groups that are kept for reuse.
const SPARE_GROUPS_MAX: usize = 4;
const SPARE_BYTES_MAX: usize = 1 << 20;

impl Disk {
    fn is_quick(&self) -> bool {
        self.usual_us.load(Ordering::Relaxed) <= WRITTEN_HERE_US_MAX
    }

    fn took(&self, time: Duration) {
        // Only the log writer updates this, so there is no race.
        let before = self.usual_us.load(Ordering::Relaxed);
        let now = (before * 7 + (time.as_micros() as u64).min(COUNTED_US_MAX)) / 8;
        self.usual_us.store(now, Ordering::Relaxed);
    }

    /// Locks the log, unless another thread is writing.
    pub fn try_log(&self) -> Option<MutexGuard<'_, Option<Log>>> {
        self.log.try_lock()
    }

    pub fn recycle(&self, mut group: Group) {
        group.clear();
        let mut spare = self.spare.lock();
        if spare.len() < SPARE_GROUPS_MAX && group.bytes.capacity() <= SPARE_BYTES_MAX {
            spare.push(group);
        }
    }
}

impl Journal {
    /// The sync thread. Runs until [`Journal::stop`] is called and everything submitted before that is done. After an
    /// error nothing may be acknowledged any more, and the process must exit.
    pub(crate) fn run(&self, log: Log, next: &dyn Final) -> Result<Log, StorageError> {
        *self.disk.log.lock() = Some(log);
        let written = std::thread::scope(|scope| {
            // A member needs no apply thread: the thread that learns of a commit applies the transactions.
            let replication = self.replication.get();
            let name = replication.map_or("apply", |_| "ahead");
            std::thread::Builder::new()
                .name(name.to_owned())
                .stack_size(APPLY_STACK_BYTES)
                .spawn_scoped(scope, move || match replication {
                    Some(replication) => self.run_ahead(replication),
                    None => self.run_apply(next),
                })
                .expect("cannot spawn a thread at startup");
            let written = self.write_groups(next);
            self.durable.close();
            self.ahead.close();
            written
        });
        let log = self.disk.log.lock().take();
        written.map(|()| log.expect("the log is taken only once"))
    }

    fn write_groups(&self, next: &dyn Final) -> Result<(), StorageError> {
        while self.await_work() {
            let mut log = self.disk.log.lock();
            if let Some(error) = self.disk.failed.lock().take() {
                return Err(error);
            }
            self.write_group(&mut log, self.disk.proposing.lock(), next)?;
            drop(log);
        }
        Ok(())
    }

    /// Waits for work. Returns `false` once the journal is stopping and no work is left.
    fn await_work(&self) -> bool {
        let mut queue = self.queue.lock();
        while !queue.has_work() {
            if self.disk.failed.lock().is_some() {
                return true;
            }
            if queue.stopping {
                return false;
            }
            self.work.wait_for(&mut queue, IDLE_CHECK);
        }
        if self.gathering.flush_delay_ms > 0 {
            self.gather(&mut queue);
        }
        true
    }

    /// Waits for more transactions to share the next fsync, until none has arrived for a while or the flush delay is
    /// over.
    fn gather(&self, queue: &mut MutexGuard<'_, Queue>) {
        let deadline = Instant::now() + Duration::from_millis(self.gathering.flush_delay_ms);
        let pause = Duration::from_millis(self.gathering.write_queue_poll_ms);
        let is_full = |group: &mut Group| group.txns.len() >= self.gathering.batch_max;
        // Do not delay a sealed group: it is complete, and clients are waiting for it.
        while queue.sealed.is_empty() && !queue.gathered().is_some_and(is_full) && !queue.stopping {
            let until = deadline.min(Instant::now() + pause);
            if self.work.wait_until(queue, until).timed_out() {
                break;
            }
        }
    }

    /// Writes the next group, then applies it or hands it off. The log stays locked throughout, which keeps groups in
    /// order. After an error the log is unavailable to all writers.
    fn write_group(
        &self,
        held: &mut Option<Log>,
        proposing: Proposing<'_>,
        next: &dyn Final,
    ) -> Result<(), StorageError> {
        let written = self.write_next(held, proposing, next);
        if written.is_err() {
            *self.disk.given_up.lock() = held.take();
        }
        written
    }

    fn write_next(
        &self,
        held: &mut Option<Log>,
        proposing: Proposing<'_>,
        next: &dyn Final,
    ) -> Result<(), StorageError> {
        // Hold the lock until the next item is chosen. Otherwise a group sealed in between could be overtaken by the
        // open group.
        let mut queue = self.queue.lock();
        let group = match queue.sealed.pop_front() {
            Some(Sealed::Proposed(proposed)) => {
                drop((queue, proposing));
                return match (self.replication.get(), held) {
                    (Some(replication), Some(log)) => {
                        self.write_proposed(replication, log, proposed)
                    }
                    _ => Ok(()),
                };
            }
            Some(Sealed::Job(job)) => {
                drop((queue, proposing));
                return match held {
                    Some(log) => self.on_disk(|| job(log)).0,
                    None => Ok(()),
                };
            }
            Some(Sealed::Received(group)) => {
                self.space.take(group.bytes.len());
                Some(group)
            }
            None => self.take_gathered(&mut queue),
        };
        drop(queue);
        let Some(group) = group else {
            self.end_epoch();
            return Ok(());
        };
        let Some(log) = held else { return Ok(()) };
        if let Some(replication) = self.replication.get() {
            return self.write_as_member(replication, log, group, proposing);
        }
        drop(proposing);
        self.append_group(log, &group)?;
        self.apply_durable(group, next);
        Ok(())
    }

    /// The group is durable when this returns.
    pub(crate) fn append_group(&self, log: &mut Log, group: &Group) -> Result<(), StorageError> {
        // Prep rejects writes when the disk is nearly full, but transactions from a leader cannot be rejected.
        if self.space.left() < 0 && !group.is_prepared {
            self.await_space(log, group.bytes.len())?;
        }
        let (appended, took) = self.on_disk(|| log.append(group.last.0, &group.bytes));
        appended?;
        self.disk.took(took);
        self.stats.synced(group.txns.len(), took);
        if self
            .space
            .wants_a_look(self.epoch.elapsed().as_micros() as u64)
        {
            self.poll_free_space(log);
        }
        Ok(())
    }

    /// Blocks transactions from a leader until purging old log files has freed enough space.
    fn await_space(&self, log: &Log, bytes: usize) -> Result<(), StorageError> {
        let began = Instant::now();
        let wait = || {
            while !log.handle().has_space(bytes) && began.elapsed() < SPACE_WAIT_MAX {
                self.poll_free_space(log);
                std::thread::sleep(SPACE_LOOK);
            }
        };
        self.on_disk(wait);
        log.handle().check_space(bytes)
    }

    /// Runs disk I/O and publishes its start time, so that other threads can detect a stall: see `stall_monitor`.
    pub(crate) fn on_disk<T>(&self, work: impl FnOnce() -> T) -> (T, Duration) {
        let began = Instant::now();
        let since_us = (began - self.epoch).as_micros() as u64;
        let writing = &self.disk.writing_since_us;
        writing.store(since_us.max(1), Ordering::Relaxed);
        self.ahead.begins();
        let done = work();
        writing.store(0, Ordering::Relaxed);
        let took = began.elapsed();
        if took >= PAUSE_MIN && self.disk.is_written_here.load(Ordering::Relaxed) {
            let now_ms = self.epoch.elapsed().as_millis() as i64;
            self.pauses.own_clients(now_ms, took.as_millis() as i64);
        }
        (done, took)
    }

    /// How long the current inline write has kept its thread from reading client sockets. Zero below `PAUSE_MIN`.
    pub fn keeps_from_clients_for(&self) -> Duration {
        let busy = if self.disk.is_written_here.load(Ordering::Relaxed) {
            self.is_busy_for()
        } else {
            Duration::ZERO
        };
        if busy < PAUSE_MIN {
            Duration::ZERO
        } else {
            busy
        }
    }

    /// How long the current write has taken so far.
    pub fn is_busy_for(&self) -> Duration {
        match self.disk.writing_since_us.load(Ordering::Relaxed) {
            0 => Duration::ZERO,
            since => (self.epoch.elapsed()).saturating_sub(Duration::from_micros(since)),
        }
    }

    fn take_gathered(&self, queue: &mut Queue) -> Option<Group> {
        #[cfg(test)]
        crate::tests::before_gathered();
        let gathered = queue.gathered()?;
        let empty = self.disk.spare.lock().pop().unwrap_or_default();
        let group = std::mem::replace(gathered, empty);
        self.taken(queue, &group);
        Some(group)
    }

    pub(crate) fn taken(&self, queue: &mut Queue, group: &Group) {
        queue.lone.taken(&group.brought_by);
        self.group_bytes.store(0, Ordering::Relaxed);
        self.space.take(group.bytes.len());
    }

    pub(crate) fn may_write_here(&self) -> bool {
        self.gathering.flush_delay_ms == 0 && self.disk.is_quick()
    }

    /// Flushes submitted transactions: inline or on the sync thread, as `wake` says. The caller must hold no lock.
    pub(crate) fn schedule_flush(&self, wake: Wake, next: &dyn Final) {
        if wake == Wake::Nobody {
            return;
        }
        if wake == Wake::WriteHere
            && let Some(mut held) = self.disk.log.try_lock()
            && held.is_some()
            && let Some(proposing) = self.disk.proposing.try_lock()
        {
            self.disk.is_written_here.store(true, Ordering::Relaxed);
            let written = self.write_group(&mut held, proposing, next);
            self.disk.is_written_here.store(false, Ordering::Relaxed);
            match written {
                Ok(()) if self.replication.get().is_none() => return,
                // On a member a sealed item may have been written first, so there may be work left.
                Ok(()) => {
                    drop(held);
                    if !self.queue.lock().has_work() {
                        return;
                    }
                }
                Err(e) => *self.disk.failed.lock() = Some(e),
            }
        }
        self.work.notify_one();
    }

    /// Like [`Journal::schedule_flush`], for a task that must not block on the disk.
    pub(crate) fn schedule_flush_nonblocking(&self, wake: Wake, next: &dyn Final) {
        match (wake, self.replication.get()) {
            (Wake::WriteHere, Some(replication)) if !is_enabled(InjectedBug::LinkWaitsForDisk) => {
                replication.quorum.write_soon()
            }
            _ => self.schedule_flush(wake, next),
        }
    }

    pub fn stop(&self) {
        self.queue.lock().stopping = true;
        self.work.notify_all();
    }
}

#[cfg(test)]
impl Journal {
    pub fn disk_takes(&self, usually: Duration) {
        let usually = usually.as_micros() as u64;
        self.disk.usual_us.store(usually, Ordering::Relaxed);
    }

    pub fn disk_usually_takes(&self) -> Duration {
        Duration::from_micros(self.disk.usual_us.load(Ordering::Relaxed))
    }

    /// Writes all groups and runs all jobs.
    pub(crate) fn write_all(&self, log: &mut Option<Log>, next: &dyn Final) {
        while self.queue.lock().has_work() {
            self.write_group(log, self.disk.proposing.lock(), next)
                .expect("the disk of a test is healthy");
        }
    }

    /// Writes the next group or runs the next job.
    pub(crate) fn write_one(
        &self,
        log: &mut Option<Log>,
        next: &dyn Final,
    ) -> Result<(), StorageError> {
        self.write_group(log, self.disk.proposing.lock(), next)
    }

    /// Blocks until the sync thread has installed the log.
    pub fn await_disk(&self) {
        while self.disk.log.lock().is_none() {
            std::thread::yield_now();
        }
    }
}

/// Which thread flushes the submitted transactions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Wake {
    #[default]
    Nobody,
    Disk,
    WriteHere,
}

/// How often the idle sync thread wakes up to check for work.
const IDLE_CHECK: Duration = Duration::from_secs(1);
const APPLY_STACK_BYTES: usize = 512 << 10;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn single_slow_write_does_not_mark_disk_slow() {
        let disk = Disk::default();
        let write = |us| {
            disk.took(Duration::from_micros(us));
            disk.is_quick()
        };
        assert!((0..50).all(|_| write(200)));
        assert!(write(12_000), "a stall");
        assert!((0..50).all(|_| write(200)));
        assert!(!(0..50).all(|_| write(300)), "this is how it is now");
        assert!((0..50).any(|_| write(200)), "and this is how it was");
    }
}
