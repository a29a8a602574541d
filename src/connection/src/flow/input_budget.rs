//! Bounds the receive buffers of all connections by backpressure.
//!
//! A frame announces its length. A request that is longer than the read-ahead reserves that length
//! before its body is read, and waits in a FIFO queue while the `input` account has no space. A
//! reservation covers the whole request, so its holder never waits for more. Only a holder that has
//! stalled while others wait is evicted.

use std::sync::Arc;
use std::task::{Poll, Waker};
use std::time::Duration;

use base::atomics::{AtomicBool, Ordering};
use base::locks::Mutex;
use base::memory::{Account, Reservation};
use base::time::SessionTime;

use super::wait_queue::{Position, WaitQueue, wake};

/// A connection buffers this much input without a reservation.
pub const READ_AHEAD_BYTES: usize = 64 << 10;
/// The read-ahead while the account is exhausted, when thousands of connections may be waiting.
const READ_AHEAD_BYTES_MIN: usize = 4 << 10;
/// A client has stalled if it transfers less than `PROGRESS_BYTES_MIN` in `STALL_TIMEOUT`. A
/// trickle is no progress.
const PROGRESS_BYTES_MIN: u64 = 16 << 10;
const STALL_TIMEOUT: Duration = Duration::from_secs(3);

/// The memory for large requests in receive buffers, and the queue of requests that wait for that
/// memory.
pub struct InputBudget {
    account: Account,
    /// The head of the queue has found no space, and the queue has not been empty since.
    is_contended: AtomicBool,
    queue: Mutex<Queue>,
}

#[derive(Default)]
struct Queue {
    waiters: WaitQueue,
    permits: usize,
}

impl InputBudget {
    pub fn new(account: Account) -> Arc<InputBudget> {
        Arc::new(InputBudget {
            account,
            is_contended: AtomicBool::new(false),
            queue: Mutex::default(),
        })
    }

    pub fn account(&self) -> &Account {
        &self.account
    }

    #[inline]
    pub fn is_contended(&self) -> bool {
        self.is_contended.load(Ordering::Relaxed)
    }

    /// How much input a connection may buffer now, unless its next request is longer.
    #[inline]
    pub fn read_ahead_bytes(&self) -> usize {
        if self.is_contended() || self.account.is_exceeded() {
            READ_AHEAD_BYTES_MIN
        } else {
            READ_AHEAD_BYTES
        }
    }

    /// Joins the queue with a request that needs this many bytes.
    pub fn join(self: &Arc<Self>, bytes: usize) -> Waiter {
        Waiter {
            budget: self.clone(),
            position: self.queue.lock().waiters.join(),
            bytes,
        }
    }
}

/// A large request in the queue. Leaves the queue when dropped.
pub struct Waiter {
    budget: Arc<InputBudget>,
    position: Position,
    bytes: usize,
}

impl Waiter {
    /// Ready with the reserved memory, once this request is the head of the queue and fits into the
    /// account.
    pub fn poll(&mut self, waker: &Waker) -> Poll<InputPermit> {
        let budget = &self.budget;
        let account = &self.budget.account;
        let mut queue = budget.queue.lock();
        if !queue.waiters.poll_head(self.position, waker) {
            return Poll::Pending;
        }

        // One request always passes, even if `jute.maxbuffer` allows more than the account.
        if queue.permits > 0 && account.used() + self.bytes > account.limit() {
            budget.is_contended.store(true, Ordering::Relaxed);
            return Poll::Pending;
        }

        queue.permits += 1;
        Poll::Ready(InputPermit {
            budget: budget.clone(),
            reservation: account.reserve(self.bytes),
        })
    }
}

impl Drop for Waiter {
    fn drop(&mut self) {
        let mut queue = self.budget.queue.lock();
        let next = queue.waiters.leave(self.position);
        if queue.waiters.is_empty() {
            self.budget.is_contended.store(false, Ordering::Relaxed);
        }
        drop(queue);
        wake(next);
    }
}

/// The memory for one large request, which is released when the permit is dropped.
pub struct InputPermit {
    budget: Arc<InputBudget>,
    reservation: Reservation,
}

impl Drop for InputPermit {
    fn drop(&mut self) {
        self.reservation.resize(0);
        let mut queue = self.budget.queue.lock();
        queue.permits -= 1;
        let head = queue.waiters.take_head_waker();
        drop(queue);
        wake(head);
    }
}

/// The progress of a connection that holds an [`InputPermit`].
#[derive(Default)]
pub(crate) struct Transfer {
    pub received_bytes: u64,
    /// The time and the transferred bytes at the last check that found progress.
    last_progress: Option<(SessionTime, u64)>,
}

impl Transfer {
    /// Records the client's progress, and returns whether the client has stalled. Call
    /// periodically.
    ///
    /// Sent bytes count too, because a client may have to read responses before its request is
    /// read. The time after `polled_until` does not count, because input may be waiting for a busy
    /// thread.
    pub(crate) fn check_stalled(
        &mut self,
        sent_bytes: u64,
        now: SessionTime,
        polled_until: SessionTime,
    ) -> bool {
        let bytes = self.received_bytes + sent_bytes;
        match self.last_progress {
            Some((at, before)) if bytes - before < PROGRESS_BYTES_MIN => {
                polled_until - at >= STALL_TIMEOUT
            }
            _ => {
                self.last_progress = Some((now, bytes));
                false
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_wait_in_order_and_an_oversized_one_passes_alone() {
        let budget = InputBudget::new(Account::with_limit(100));
        let first = budget.join(60).poll(Waker::noop());
        assert!(first.is_ready() && !budget.is_contended());
        let [mut oversized, mut small] = [500, 10].map(|bytes| budget.join(bytes));
        assert!(oversized.poll(Waker::noop()).is_pending());
        assert!(small.poll(Waker::noop()).is_pending());
        assert_eq!(budget.read_ahead_bytes(), READ_AHEAD_BYTES_MIN);
        drop(first);
        let second = oversized.poll(Waker::noop());
        drop(oversized);
        assert!(second.is_ready() && small.poll(Waker::noop()).is_pending());
        drop(second);
        assert!(small.poll(Waker::noop()).is_ready());
        drop(small);
        assert_eq!(budget.read_ahead_bytes(), READ_AHEAD_BYTES);
        assert_eq!(budget.account().used(), 0);
    }

    #[test]
    fn trickle_is_a_stall_but_a_busy_thread_is_not() {
        let at = |timeouts: u32| SessionTime::ZERO + timeouts * STALL_TIMEOUT;
        let mut transfer = Transfer::default();
        assert!(!transfer.check_stalled(0, at(0), at(0)));
        transfer.received_bytes += PROGRESS_BYTES_MIN;
        assert!(!transfer.check_stalled(0, at(1), at(1)));
        transfer.received_bytes += 1;
        assert!(!transfer.check_stalled(0, at(9), at(1)));
        assert!(transfer.check_stalled(0, at(9), at(2)));
    }
}
