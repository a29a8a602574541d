//! The second stage: groups of transactions become durable, one write and one fsync each. Answers to
//! `SyncRequestProcessor`.
//!
//! Who holds the log writes. Under load that is the disk's thread: what came while it was busy is the next group, so
//! the slower the disk, the larger the groups. When only one connection has something to write, its own task writes,
//! applies and answers: waking a thread takes about as long as the fsync of a quick disk. What a member brings is written
//! in a task beside that of its link, which others wait for (see `ahead`).

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use crate::locks::{Mutex, MutexGuard};
use crate::mistake::{Mistake, makes};

use super::group::Group;
use super::queue::{Queue, Sealed};
use super::{Final, Journal};
use crate::storage::{Log, StorageError};

/// The log, for whoever has something to write, and what went wrong with it.
#[derive(Default)]
pub struct Disk {
    /// `None` before the disk's thread began, after it ended, and after an error.
    log: Mutex<Option<Log>>,
    /// The log after an error. It is not dropped, which may take as long as a disk hangs.
    given_up: Mutex<Option<Log>>,
    /// Held from when a group is taken until others know of it: so there is one order. Asked for behind the log.
    pub proposing: Mutex<()>,
    /// Since when the log is being written, on the pipeline's clock; 0: it is not.
    writing_since_us: AtomicU64,
    /// By a thread that others wait for.
    is_written_here: AtomicBool,
    failed: Mutex<Option<StorageError>>,
    /// Groups that were applied, for their memory.
    spare: Mutex<Vec<Group>>,
    /// How long it took of late.
    usual_us: AtomicU64,
}

pub type Proposing<'a> = MutexGuard<'a, ()>;

/// A thread that writes keeps its other connections waiting, so it writes only while the disk is at least this fast.
const WRITTEN_HERE_US_MAX: u64 = 250;
/// A single write counts for no more than this: a machine that stalls once says nothing about the next writes.
const COUNTED_US_MAX: u64 = 2 * WRITTEN_HERE_US_MAX;

/// When the disk held up a thread for longer than this, its clients may have sent something that was not read.
const UNHEARD_MIN: Duration = Duration::from_millis(100);

/// How long a member waits for space, and how often it looks for some.
const SPACE_WAIT_MAX: Duration = Duration::from_secs(3);
const SPACE_LOOK: Duration = Duration::from_millis(20);

/// Groups that are kept for their memory, and how much of it each.
const SPARE_GROUPS_MAX: usize = 4;
const SPARE_BYTES_MAX: usize = 1 << 20;

impl Disk {
    fn is_quick(&self) -> bool {
        self.usual_us.load(Ordering::Relaxed) <= WRITTEN_HERE_US_MAX
    }

    fn took(&self, time: Duration) {
        // Written by who holds the log.
        let before = self.usual_us.load(Ordering::Relaxed);
        let now = (before * 7 + (time.as_micros() as u64).min(COUNTED_US_MAX)) / 8;
        self.usual_us.store(now, Ordering::Relaxed);
    }

    /// The log, unless somebody writes it.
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
    /// Runs until [`Journal::stop`] and everything submitted before it is done. An error means that nothing may be
    /// acknowledged any more: the process has to end.
    pub(in crate::pipeline) fn run(&self, log: Log, next: &dyn Final) -> Result<Log, StorageError> {
        *self.disk.log.lock() = Some(log);
        let written = std::thread::scope(|scope| {
            // A member applies a transaction when it is committed, and on the thread that learns of it.
            let replication = self.replication.get();
            let name = replication.map_or("apply", |_| "ahead");
            std::thread::Builder::new()
                .name(name.to_owned())
                .stack_size(APPLY_STACK_BYTES)
                .spawn_scoped(scope, move || match replication {
                    Some(replication) => self.run_ahead(replication),
                    None => self.run_apply(next),
                })
                .expect("a server that starts gets its threads");
            let written = self.write_groups(next);
            self.durable.close();
            self.ahead.close();
            written
        });
        let log = self.disk.log.lock().take();
        written.map(|()| log.expect("nobody else takes it"))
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

    /// Waits for work; `false` when there is none and will be none.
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

    /// Waits for more transactions, which share the next fsync: until none has come for a while, or the delay is over.
    fn gather(&self, queue: &mut MutexGuard<'_, Queue>) {
        let deadline = Instant::now() + Duration::from_millis(self.gathering.flush_delay_ms);
        let pause = Duration::from_millis(self.gathering.write_queue_poll_ms);
        let is_full = |group: &mut Group| group.txns.len() >= self.gathering.batch_max;
        // A sealed group is complete, and clients wait for it.
        while queue.sealed.is_empty() && !queue.gathered().is_some_and(is_full) && !queue.stopping {
            let until = deadline.min(Instant::now() + pause);
            if self.work.wait_until(queue, until).timed_out() {
                break;
            }
        }
    }

    /// Writes the next group, and applies it or hands it over. The log is held all the time, so groups keep their order. After an
    /// error the log is gone for everybody.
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
        // Held until it is clear what is next: what is sealed meanwhile comes before what gathers then.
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

    /// On disk when it returns.
    pub(super) fn append_group(&self, log: &mut Log, group: &Group) -> Result<(), StorageError> {
        // Prep refuses writes when the disk is nearly full; transactions from a leader cannot be refused.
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
            self.look_at_space(log);
        }
        Ok(())
    }

    /// Transactions from a leader wait for space, while old parts of the log are purged.
    fn await_space(&self, log: &Log, bytes: usize) -> Result<(), StorageError> {
        let began = Instant::now();
        let wait = || {
            while !log.handle().has_room(bytes) && began.elapsed() < SPACE_WAIT_MAX {
                self.look_at_space(log);
                std::thread::sleep(SPACE_LOOK);
            }
        };
        self.on_disk(wait);
        log.handle().check_room(bytes)
    }

    /// Does some work on the disk. Others see how long it takes, and go on without this thread: see `ahead`.
    pub(super) fn on_disk<T>(&self, work: impl FnOnce() -> T) -> (T, Duration) {
        let began = Instant::now();
        let since_us = (began - self.epoch).as_micros() as u64;
        let writing = &self.disk.writing_since_us;
        writing.store(since_us.max(1), Ordering::Relaxed);
        self.ahead.begins();
        let done = work();
        writing.store(0, Ordering::Relaxed);
        let took = began.elapsed();
        if took >= UNHEARD_MIN && self.disk.is_written_here.load(Ordering::Relaxed) {
            let now_ms = self.epoch.elapsed().as_millis() as i64;
            self.unheard.own_clients(now_ms, took.as_millis() as i64);
        }
        (done, took)
    }

    /// For how long the disk has kept a thread from reading what its clients send.
    pub fn keeps_from_clients_for(&self) -> Duration {
        let busy = match self.disk.is_written_here.load(Ordering::Relaxed) {
            true => self.is_busy_for(),
            false => Duration::ZERO,
        };
        if busy < UNHEARD_MIN {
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
        crate::pipeline::tests::before_gathered();
        let gathered = queue.gathered()?;
        let empty = self.disk.spare.lock().pop().unwrap_or_default();
        let group = std::mem::replace(gathered, empty);
        self.taken(queue, &group);
        Some(group)
    }

    pub(super) fn taken(&self, queue: &mut Queue, group: &Group) {
        queue.lone.taken(&group.brought_by);
        self.group_bytes.store(0, Ordering::Relaxed);
        self.space.take(group.bytes.len());
    }

    pub(super) fn may_write_here(&self) -> bool {
        self.gathering.flush_delay_ms == 0 && self.disk.is_quick()
    }

    /// Has submitted transactions written, by the caller if that is quicker. The caller must hold no lock.
    pub(in crate::pipeline) fn see_to(&self, wake: Wake, next: &dyn Final) {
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
                // Of a member, what was sealed went first.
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

    /// The same for a task that must not wait for the disk.
    pub(in crate::pipeline) fn see_to_soon(&self, wake: Wake, next: &dyn Final) {
        match (wake, self.replication.get()) {
            (Wake::WriteHere, Some(replication)) if !makes(Mistake::LinkWaitsForDisk) => {
                replication.quorum.write_soon()
            }
            _ => self.see_to(wake, next),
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

    /// Writes all groups and does all jobs.
    pub(in crate::pipeline) fn write_all(&self, log: &mut Option<Log>, next: &dyn Final) {
        while self.queue.lock().has_work() {
            self.write_group(log, self.disk.proposing.lock(), next)
                .expect("the disk of a test is healthy");
        }
    }

    /// Writes the next group or does the next job.
    pub(in crate::pipeline) fn write_one(
        &self,
        log: &mut Option<Log>,
        next: &dyn Final,
    ) -> Result<(), StorageError> {
        self.write_group(log, self.disk.proposing.lock(), next)
    }

    /// Until the disk's thread has the log.
    pub fn await_disk(&self) {
        while self.disk.log.lock().is_none() {
            std::thread::yield_now();
        }
    }
}

/// Who writes the transactions that were submitted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Wake {
    #[default]
    Nobody,
    Disk,
    WriteHere,
}

/// How often a thread without work looks around.
const IDLE_CHECK: Duration = Duration::from_secs(1);
const APPLY_STACK_BYTES: usize = 512 << 10;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_slow_write_among_many_is_no_slow_disk() {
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
