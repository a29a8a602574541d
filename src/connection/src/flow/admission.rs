//! Bounds the requests and bytes that are on the write path: prepared or forwarded, and not applied
//! yet. Corresponds to Java's `globalOutstandingLimit`, which counts only requests.
//!
//! There are two lanes. A small write waits only for its own connection's earlier requests, so
//! every client makes progress. That would admit too much if thousands of connections each had a
//! large write, so large writes also wait in one FIFO queue.

use std::sync::Arc;
use std::task::{Poll, Waker};

use base::atomics::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use base::hooks;
use base::locks::Mutex;
use base::memory::Account;

use super::blocked::Blocked;
use super::wait_queue::{Position, WaitQueue, wake};

/// The limit on the write path's bytes, on a server with plenty of memory. More would only add
/// latency: this is tens of milliseconds of disk time.
const BYTES_MAX: usize = 32 << 20;
/// How many copies of a transaction are in memory: in its group, in the log's write buffer, and in
/// the page cache.
const COPIES: usize = 3;
/// A write that costs at most this overtakes the queue.
const SMALL_BYTES_MAX: usize = 16 << 10;

/// Counts the requests and bytes on the write path, and queues the large writes that do not fit.
pub struct Admission {
    requests_max: usize,
    memory: Account,
    /// On a learner, the bytes that the leader can queue for this server.
    window_bytes: AtomicUsize,
    requests: AtomicUsize,
    /// The running total of charged bytes. With running totals, a waiter can tell when the bytes
    /// that were ahead of that waiter have been released.
    charged_bytes: AtomicU64,
    /// The running total of released bytes. Publishes `charged_bytes`, so that the difference is
    /// never negative.
    released_bytes: AtomicU64,
    /// Whether `queue` has an entry. Sequentially consistent with `released_bytes`: either a
    /// release sees the waiter, or the waiter sees the release. So no wake-up is lost.
    has_waiters: AtomicBool,
    queue: Mutex<WaitQueue>,
}

impl Admission {
    pub fn new(requests_max: usize, memory: Account) -> Admission {
        Admission {
            requests_max,
            memory,
            window_bytes: AtomicUsize::new(usize::MAX),
            requests: AtomicUsize::new(0),
            charged_bytes: AtomicU64::new(0),
            released_bytes: AtomicU64::new(0),
            has_waiters: AtomicBool::new(false),
            queue: Mutex::default(),
        }
    }

    #[inline]
    pub fn requests(&self) -> usize {
        self.requests.load(Ordering::Relaxed)
    }

    #[inline]
    pub fn bytes(&self) -> usize {
        // In this order, because bytes are charged before they are released.
        let released = self.released_bytes.load(Ordering::SeqCst);
        (self.charged_bytes.load(Ordering::Relaxed) - released) as usize
    }

    /// Whether connections that have a request pending must wait for the response.
    #[inline]
    pub fn is_full(&self) -> bool {
        self.requests() > self.requests_max || self.is_out_of_bytes()
    }

    /// Whether the bytes are over the limit, or a large write waits. False in the common case that
    /// [`Admission::check`] would admit a write of any cost.
    #[inline]
    pub fn is_contended(&self) -> bool {
        self.has_waiters.load(Ordering::Relaxed) || self.is_out_of_bytes()
    }

    #[inline]
    fn is_out_of_bytes(&self) -> bool {
        self.bytes() > self.bytes_max()
    }

    #[inline]
    pub fn bytes_max(&self) -> usize {
        let own = hooks::scaled(BYTES_MAX).min(self.memory.limit() / COPIES);
        own.min(self.window_bytes.load(Ordering::Relaxed))
    }

    /// Applies a leader's limit on top of this server's own. A larger window wakes nobody: a write
    /// waits only while permits are held, and the next release wakes the head.
    pub fn set_window(&self, bytes: Option<usize>) {
        let bytes = bytes.unwrap_or(usize::MAX);
        self.window_bytes.store(bytes, Ordering::Relaxed);
    }

    /// Decides whether a write that costs `bytes` may enter now, from a connection with `pending`
    /// earlier requests. Over the limit, a write waits for those requests. A large write must also
    /// join the queue if the write path is contended.
    pub fn check(&self, bytes: usize, pending: usize) -> Result<(), Blocked> {
        if pending > 0 && self.is_out_of_bytes() {
            Err(Blocked::OwnRequests { pending })
        } else if bytes > hooks::scaled(SMALL_BYTES_MAX) && self.is_contended() {
            Err(Blocked::Admission { bytes })
        } else {
            Ok(())
        }
    }

    /// Counts requests that have entered the write path. Cannot fail: the decision was made before
    /// they were prepared.
    #[inline]
    pub fn charge(self: &Arc<Self>, requests: usize, bytes: usize) -> AdmissionPermit {
        self.requests.fetch_add(requests, Ordering::Relaxed);
        self.charged_bytes
            .fetch_add(bytes as u64, Ordering::Relaxed);
        AdmissionPermit {
            admission: self.clone(),
            requests,
            bytes,
        }
    }

    /// Lends capacity for the responses of reads that are queued behind writes. Half of the
    /// capacity is always left to writes.
    pub(crate) fn try_borrow(self: &Arc<Self>, bytes: usize) -> Option<AdmissionPermit> {
        (self.bytes() + bytes <= self.bytes_max() / 2).then(|| self.charge(0, bytes))
    }

    /// Joins the queue of large writes.
    pub fn join(self: &Arc<Self>, bytes: usize) -> Waiter {
        hooks::reached("admission wait");
        self.memory.count_refusal();
        let mut queue = self.queue.lock();
        self.has_waiters.store(true, Ordering::SeqCst);
        Waiter {
            admission: self.clone(),
            position: queue.join(),
            bytes,
            charged_ahead: None,
        }
    }
}

/// Capacity on the write path, which is released when the permit is dropped.
#[must_use = "the capacity is released when the permit is dropped"]
pub struct AdmissionPermit {
    admission: Arc<Admission>,
    requests: usize,
    bytes: usize,
}

impl Drop for AdmissionPermit {
    #[inline]
    fn drop(&mut self) {
        let admission = &*self.admission;
        let requests = admission
            .requests
            .fetch_sub(self.requests, Ordering::Relaxed);
        assert!(requests >= self.requests, "a permit was released twice");
        admission
            .released_bytes
            .fetch_add(self.bytes as u64, Ordering::SeqCst);

        if admission.has_waiters.load(Ordering::SeqCst) {
            let head = admission.queue.lock().take_head_waker();
            wake(head);
        }
    }
}

/// A large write in the queue. Leaves the queue when dropped.
pub struct Waiter {
    admission: Arc<Admission>,
    position: Position,
    bytes: usize,
    /// The total charged when this waiter became the head.
    charged_ahead: Option<u64>,
}

impl Waiter {
    /// Ready when this write is the head of the queue and may enter the write path. The permit is a
    /// reservation, which covers the write until its transaction is charged.
    pub fn poll(&mut self, waker: &Waker) -> Poll<AdmissionPermit> {
        let admission = &self.admission;
        if !admission.queue.lock().poll_head(self.position, waker) {
            return Poll::Pending;
        }

        // Small writes and a leader's learners could use up the capacity forever. So the head also
        // passes once the write path has drained what was there before.
        let charged = || admission.charged_bytes.load(Ordering::Relaxed);
        let ahead = *self.charged_ahead.get_or_insert_with(charged);
        if admission.is_out_of_bytes() && admission.released_bytes.load(Ordering::SeqCst) < ahead {
            return Poll::Pending;
        }

        Poll::Ready(admission.charge(0, self.bytes))
    }
}

impl Drop for Waiter {
    fn drop(&mut self) {
        let mut queue = self.admission.queue.lock();
        let next = queue.leave(self.position);
        let has_waiters = &self.admission.has_waiters;
        has_waiters.store(!queue.is_empty(), Ordering::SeqCst);
        drop(queue);
        wake(next);
    }
}

#[cfg(test)]
mod tests {
    use std::task::Wake;

    use super::*;

    const LIMIT: usize = 1 << 20;
    const LARGE: usize = 100_000;

    fn admission() -> Arc<Admission> {
        Arc::new(Admission::new(10, Account::with_limit(COPIES * LIMIT)))
    }

    #[derive(Default)]
    struct Wakes(AtomicUsize);

    impl Wake for Wakes {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    #[test]
    fn limits_count_requests_and_bytes_until_permits_are_dropped() {
        let admission = admission();
        let _at_limit = admission.charge(10, LIMIT);
        assert!(!admission.is_full());
        for (requests, bytes) in [(1, 0), (0, 1)] {
            let permit = admission.charge(requests, bytes);
            assert!(admission.is_full());
            drop(permit);
            assert_eq!((admission.requests(), admission.bytes()), (10, LIMIT));
        }
    }

    #[test]
    fn beyond_the_limit_each_connection_gets_one_small_write() {
        let admission = admission();
        assert_eq!(admission.check(2 * LIMIT, 3), Ok(()));
        let _full = admission.charge(1, LIMIT + 1);
        assert_eq!(admission.check(100, 0), Ok(()));
        let own = Err(Blocked::OwnRequests { pending: 3 });
        assert_eq!(admission.check(100, 3), own);
        let queued = Err(Blocked::Admission { bytes: LARGE });
        assert_eq!(admission.check(LARGE, 0), queued);
    }

    #[test]
    fn released_capacity_wakes_the_head_and_is_granted_in_order() {
        let admission = admission();
        let wakes = Arc::new(Wakes::default());
        let waker = Waker::from(wakes.clone());
        let full = admission.charge(1, LIMIT + 1);
        let [cancelled, mut first, mut second] = [(); 3].map(|()| admission.join(2 * LIMIT));
        assert!(first.poll(&waker).is_pending());
        drop(cancelled);
        assert!(first.poll(&waker).is_pending());
        drop(full);
        assert_eq!(wakes.0.load(Ordering::Relaxed), 2);
        assert!(admission.check(LARGE, 0).is_err(), "overtakes the queue");
        assert!(second.poll(&waker).is_pending());
        let reserved = first.poll(&waker);
        assert!(reserved.is_ready());
        drop(first);
        assert!(second.poll(&waker).is_pending(), "the bytes are reserved");
        drop(reserved);
        assert!(second.poll(&waker).is_ready());
        drop(second);
        assert!(!admission.is_contended());
    }

    #[test]
    fn small_writes_cannot_starve_a_large_write() {
        let admission = admission();
        let earlier = admission.charge(1, LIMIT + 1);
        let mut large = admission.join(LARGE);
        assert!(large.poll(Waker::noop()).is_pending());
        let _later = admission.charge(1, LIMIT + 1);
        drop(earlier);
        assert!(large.poll(Waker::noop()).is_ready());
    }

    #[test]
    fn borrowers_leave_half_of_the_capacity_to_writes() {
        let admission = admission();
        let borrowed = [(); 3].map(|()| admission.try_borrow(LIMIT / 4));
        assert_eq!(
            borrowed.each_ref().map(Option::is_some),
            [true, true, false]
        );
    }
}
