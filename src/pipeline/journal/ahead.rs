//! A member's disk is one of many, and nobody else waits while it stalls: what waits for a leader's disk is proposed all
//! the same, and the others commit it. A follower goes on telling its leader which clients are alive.
//!
//! Usually who writes the log proposes a group right before it writes it, so that groups grow while the disk is busy.
//! Here a thread looks, as long as something is written, whether a write has taken too long for that. Answers to what
//! `ProposalRequestProcessor` does without waiting for `SyncRequestProcessor`.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crate::locks::{Condvar, Mutex};

use super::Journal;
use super::group::Group;
use super::prep::GROUP_BYTES_MAX;
use super::queue::{Proposed, Queue, Sealed};
use super::replication::Replication;

/// When a write takes longer, the next group is proposed without waiting for it.
pub const PATIENCE: Duration = Duration::from_millis(20);

/// When the thread looks.
#[derive(Default)]
pub struct Ahead {
    /// No write began since it looked last.
    is_quiet: AtomicBool,
    thread: Mutex<Thread>,
    changed: Condvar,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Thread {
    #[default]
    Looks,
    /// Until a write begins.
    Sleeps,
    Ends,
}

impl Ahead {
    /// A write begins.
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

    /// As after a while in which nothing was written.
    #[cfg(test)]
    pub fn fall_asleep(&self) {
        self.is_quiet.store(true, Ordering::Relaxed);
        *self.thread.lock() = Thread::Sleeps;
    }

    #[cfg(test)]
    pub fn is_asleep(&self) -> bool {
        *self.thread.lock() == Thread::Sleeps
    }

    /// Until it is time to look again. False at the end.
    fn wait(&self, log_is_busy: bool) -> bool {
        let mut thread = self.thread.lock();
        if self.is_quiet.swap(true, Ordering::Relaxed) && !log_is_busy && *thread != Thread::Ends {
            *thread = Thread::Sleeps;
            while *thread == Thread::Sleeps {
                self.changed.wait(&mut thread);
            }
        }
        if *thread != Thread::Ends {
            self.changed.wait_for(&mut thread, PATIENCE);
        }
        *thread != Thread::Ends
    }
}

impl Journal {
    /// Until [`Ahead::close`].
    pub(super) fn run_ahead(&self, replication: &Replication) {
        let mut busy = Duration::ZERO;
        while self.ahead.wait(!busy.is_zero()) {
            busy = self.look_ahead(replication);
        }
    }

    /// For how long the log has been busy.
    fn look_ahead(&self, replication: &Replication) -> Duration {
        let busy = self.is_busy_for();
        if busy >= PATIENCE {
            replication.quorum.log_is_late();
            self.propose_ahead(replication);
        }
        busy
    }

    /// Proposes the group that gathers, and leaves it in the queue for the thread that writes the log.
    pub(super) fn propose_ahead(&self, replication: &Replication) {
        // Another thread is about to propose.
        let Some(_proposing) = self.disk.proposing.try_lock() else {
            return;
        };
        let group = self.take_unknown();
        if let Some(proposed) = group.and_then(|group| self.propose(replication, group)) {
            self.queue.lock().put_ahead(proposed);
            // Maybe nobody writes any more.
            self.work.notify_one();
        }
    }

    /// The next group that is not proposed yet.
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
