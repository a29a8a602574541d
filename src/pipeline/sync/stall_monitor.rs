//! Keeps the leader's stalled disk from stalling the ensemble. The leader proposes the transactions that are waiting
//! for its disk anyway, and the followers commit them.
//!
//! Normally the log writer proposes a group just before writing it, so that groups grow while the disk is busy. While
//! there are writes, a monitor thread checks whether the current one is taking too long for that. Corresponds to Java's
//! `ProposalRequestProcessor`, which never waits for `SyncRequestProcessor`.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use base::locks::{Condvar, Mutex};

/// If a write takes longer than this, the next group is proposed without waiting for the write.
pub(super) const STALL_THRESHOLD: Duration = Duration::from_millis(20);

/// Controls when the monitor thread runs.
#[derive(Default)]
pub(crate) struct StallMonitor {
    /// No write has started since the last check.
    is_quiet: AtomicBool,
    thread: Mutex<Thread>,
    changed: Condvar,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Thread {
    #[default]
    Checking,
    /// Parked until a write starts.
    Parked,
    Closed,
}

impl StallMonitor {
    /// Called when a write starts.
    pub(crate) fn write_begins(&self) {
        if self.is_quiet.load(Ordering::Relaxed) {
            self.unpark();
        }
    }

    #[cold]
    fn unpark(&self) {
        let mut thread = self.thread.lock();
        self.is_quiet.store(false, Ordering::Relaxed);
        if *thread == Thread::Parked {
            *thread = Thread::Checking;
            self.changed.notify_one();
        }
    }

    pub(crate) fn close(&self) {
        *self.thread.lock() = Thread::Closed;
        self.changed.notify_one();
    }

    /// Blocks until the next check is due. Returns false on shutdown.
    pub(crate) fn wait(&self, log_is_busy: bool) -> bool {
        let mut thread = self.thread.lock();
        if self.is_quiet.swap(true, Ordering::Relaxed) && !log_is_busy && *thread != Thread::Closed
        {
            *thread = Thread::Parked;
            while *thread == Thread::Parked {
                self.changed.wait(&mut thread);
            }
        }
        if *thread != Thread::Closed {
            self.changed.wait_for(&mut thread, STALL_THRESHOLD);
        }
        *thread != Thread::Closed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn write_unparks_idle_monitor() {
        let monitor = StallMonitor::default();
        assert!(monitor.wait(false), "the first quiet period");
        std::thread::scope(|scope| {
            let waiting = scope.spawn(|| monitor.wait(false));
            while *monitor.thread.lock() != Thread::Parked && !waiting.is_finished() {
                std::thread::yield_now();
            }
            let was_parked = !waiting.is_finished();
            monitor.write_begins();
            let state = *monitor.thread.lock();
            monitor.close();
            assert!(was_parked);
            assert!(state == Thread::Checking);
        });
    }
}
