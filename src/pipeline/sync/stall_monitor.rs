//! Keeps one member's stalled disk from stalling the ensemble. A leader proposes the transactions that are waiting for
//! its disk anyway, and the followers commit them. A follower keeps reporting live sessions to its leader.
//!
//! Normally the log writer proposes a group just before writing it, so that groups grow while the disk is busy. While
//! there are writes, a monitor thread checks whether the current one is taking too long for that. Corresponds to Java's
//! `ProposalRequestProcessor`, which never waits for `SyncRequestProcessor`.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use base::locks::{Condvar, Mutex};

use super::group::Group;
use crate::commit::Replication;
use crate::journal::Journal;
use crate::prep::GROUP_BYTES_MAX;
use crate::prep::queue::{Proposed, Queue, Sealed};

/// If a write takes longer than this, the next group is proposed without waiting for the write.
pub const STALL_THRESHOLD: Duration = Duration::from_millis(20);

/// Controls when the monitor thread runs.
#[derive(Default)]
pub struct StallMonitor {
    /// No write has started since the last check.
    is_quiet: AtomicBool,
    thread: Mutex<Thread>,
    changed: Condvar,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Thread {
    #[default]
    Looks,
    /// Parked until a write starts.
    Sleeps,
    Ends,
}

impl StallMonitor {
    /// Called when a write starts.
    pub fn begins(&self) {
        if self.is_quiet.load(Ordering::Relaxed) {
            self.note();
        }
    }

    #[cold]
    fn note(&self) {
        let mut thread = self.thread.lock();
        self.is_quiet.store(false, Ordering::Relaxed);
        if *thread == Thread::Sleeps {
            *thread = Thread::Looks;
            self.changed.notify_one();
        }
    }

    pub fn close(&self) {
        *self.thread.lock() = Thread::Ends;
        self.changed.notify_one();
    }

    /// Simulates a period without writes.
    #[cfg(test)]
    pub fn fall_asleep(&self) {
        self.is_quiet.store(true, Ordering::Relaxed);
        *self.thread.lock() = Thread::Sleeps;
    }

    #[cfg(test)]
    pub fn is_asleep(&self) -> bool {
        *self.thread.lock() == Thread::Sleeps
    }

    /// Blocks until the next check is due. Returns false on shutdown.
    fn wait(&self, log_is_busy: bool) -> bool {
        let mut thread = self.thread.lock();
        if self.is_quiet.swap(true, Ordering::Relaxed) && !log_is_busy && *thread != Thread::Ends {
            *thread = Thread::Sleeps;
            while *thread == Thread::Sleeps {
                self.changed.wait(&mut thread);
            }
        }
        if *thread != Thread::Ends {
            self.changed.wait_for(&mut thread, STALL_THRESHOLD);
        }
        *thread != Thread::Ends
    }
}

impl Journal {
    /// The monitor thread. Runs until [`StallMonitor::close`].
    pub(crate) fn run_ahead(&self, replication: &Replication) {
        let mut busy = Duration::ZERO;
        while self.ahead.wait(!busy.is_zero()) {
            busy = self.look_ahead(replication);
        }
    }

    /// Checks for a stall. Returns how long the current write has taken so far.
    fn look_ahead(&self, replication: &Replication) -> Duration {
        let busy = self.is_busy_for();
        if busy >= STALL_THRESHOLD {
            replication.quorum.log_is_late();
            self.propose_ahead(replication);
        }
        busy
    }

    /// Proposes the open group and leaves it in the queue for the log writer.
    pub(crate) fn propose_ahead(&self, replication: &Replication) {
        // Another thread is about to propose.
        let Some(_proposing) = self.disk.proposing.try_lock() else {
            return;
        };
        let group = self.take_unknown();
        if let Some(proposed) = group.and_then(|group| self.propose(replication, group)) {
            self.queue.lock().put_ahead(proposed);
            // The stalled write may have finished by now, leaving the sync thread idle.
            self.work.notify_one();
        }
    }

    /// Takes the next group that has not been proposed yet.
    fn take_unknown(&self) -> Option<Group> {
        let mut queue = self.queue.lock();
        if queue.ahead_bytes() >= GROUP_BYTES_MAX {
            return None;
        }
        let prep = queue.prep.as_mut().filter(|prep| !prep.group.is_empty())?;
        let group = std::mem::take(&mut prep.group);
        self.taken(&mut queue, &group);
        Some(group)
    }
}

impl Queue {
    fn put_ahead(&mut self, next: Proposed) {
        let is_ahead = |sealed: &&Sealed| matches!(sealed, Sealed::Proposed(_));
        let ahead = self.sealed.iter().take_while(is_ahead).count();
        let last = ahead.checked_sub(1).and_then(|at| self.sealed.get_mut(at));
        match last {
            Some(Sealed::Proposed(last)) if next.before.is_empty() => last.group.absorb(next.group),
            _ => self.sealed.insert(ahead, Sealed::Proposed(next)),
        }
    }

    fn ahead_bytes(&self) -> usize {
        let bytes = self.sealed.iter().map(|sealed| match sealed {
            Sealed::Proposed(proposed) => proposed.group.bytes.len(),
            _ => 0,
        });
        bytes.sum()
    }
}
