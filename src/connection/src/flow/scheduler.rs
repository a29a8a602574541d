//! Shares an I/O thread between slow work and everything else. Java has no equivalent: a slow
//! request delays all others.
//!
//! A round is the time between two polls of the thread's sockets. Slow work gets one time slice
//! in each round. Once the slice is used up, further slow work waits in one FIFO queue, and cheap
//! requests overtake that queue. So a ping waits for one slice and one slow request, however many
//! connections send slow requests.
//!
//! A request counts as slow if the estimated [`Cost`](super::cost::Cost) says so, or if the
//! connection has [`Debt`].
//!
//! `Scheduler` makes the decisions and knows no clock: measured time is an argument.
//! [`ThreadScheduler`] is the link to the runtime.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Poll, Waker};
use std::time::{Duration, Instant};

use base::atomics::{AtomicBool, Ordering};
use base::hooks;
use base::locks::Mutex;
use base::time_slice::TimeSlice;

use super::wait_queue::{Position, WaitQueue, wake};

/// A connection that has been idle for this many rounds has no debt. Rounds, and not seconds: with
/// thousands of slow connections, seconds pass between two batches of the same connection.
const DEBT_ROUNDS: u64 = 64;

/// The time by which a connection's recent batches exceeded [`TimeSlice::BRIEF`]. Halves with each
/// batch.
#[derive(Clone, Copy, Debug, Default)]
pub struct Debt {
    time: Duration,
    round: u64,
}

/// What a connection may do in its next batch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum CpuShare {
    /// The thread has time to spare: any request may run.
    #[default]
    Free,
    /// The connection has waited in the queue: any request may run.
    Granted,
    /// Cheap requests may overtake the queue, briefly.
    CheapOnly,
    /// The connection has debt, and must join the queue.
    None,
}

impl CpuShare {
    #[inline]
    pub(crate) fn is_limited(self) -> bool {
        matches!(self, CpuShare::CheapOnly | CpuShare::None)
    }

    #[inline]
    pub fn time_slice(self, began: Instant) -> TimeSlice {
        if self.is_limited() {
            TimeSlice::new(began, TimeSlice::BRIEF)
        } else {
            TimeSlice::new(began, TimeSlice::STANDARD)
        }
    }
}

/// Where background work joins the queue. Either way it stays within the time slice.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Priority {
    Normal,
    /// Ahead of all other slow work.
    Urgent,
}

#[derive(Default)]
struct Scheduler {
    round: u64,
    /// The time that slow work has taken in this round.
    spent: Duration,
    queue: WaitQueue,
}

impl Scheduler {
    fn is_slice_used_up(&self) -> bool {
        self.spent >= TimeSlice::STANDARD
    }

    fn is_contended(&self) -> bool {
        self.is_slice_used_up() || !self.queue.is_empty()
    }

    /// Decides what a connection with this debt may do in its next batch.
    fn share(&self, debt: &Debt) -> CpuShare {
        if !self.is_contended() {
            CpuShare::Free
        } else if debt.time > TimeSlice::BRIEF && self.round - debt.round < DEBT_ROUNDS {
            CpuShare::None
        } else {
            CpuShare::CheapOnly
        }
    }

    /// Records a batch. Returns true if the batch used up the slice: the caller must have the
    /// sockets polled, and then call [`Scheduler::end_round`].
    fn charge(&mut self, debt: &mut Debt, share: CpuShare, took: Duration) -> bool {
        // Any batch may be slow once, because the thread was pre-empted or waited for a lock. With
        // this cap, one batch cannot put a connection in debt.
        let excess = took.saturating_sub(TimeSlice::BRIEF).min(TimeSlice::BRIEF);
        debt.time = debt.time / 2 + excess;
        debt.round = self.round;

        let was_used_up = self.is_slice_used_up();
        if !excess.is_zero() || share == CpuShare::Granted {
            self.spent += took;
        }
        self.is_slice_used_up() && !was_used_up
    }

    /// Whether the waiter may run now.
    fn poll_turn(&mut self, position: Position, waker: &Waker) -> bool {
        self.queue.poll_head(position, waker) && !self.is_slice_used_up()
    }

    /// Begins a new round with a fresh time slice. Call once the sockets have been polled. Returns
    /// the waker of the waiter that may run now.
    fn end_round(&mut self) -> Option<Waker> {
        assert!(self.is_slice_used_up(), "a round was ended twice");
        self.round += 1;
        self.spent = Duration::ZERO;
        self.queue.take_head_waker()
    }
}

/// The scheduler of one I/O thread. Only that thread takes the lock, and not for quick batches on
/// an idle thread.
#[derive(Default)]
pub struct ThreadScheduler {
    scheduler: Mutex<Scheduler>,
    is_contended: AtomicBool,
}

impl ThreadScheduler {
    #[inline]
    pub fn share(&self, debt: &Debt) -> CpuShare {
        if self.is_contended.load(Ordering::Relaxed) {
            self.scheduler.lock().share(debt)
        } else {
            CpuShare::Free
        }
    }

    /// Records a batch that ran with this share.
    #[inline]
    pub fn charge(self: &Arc<Self>, debt: &mut Debt, share: CpuShare, took: Duration) {
        let changes_nothing =
            took <= TimeSlice::BRIEF && debt.time.is_zero() && share != CpuShare::Granted;
        if !changes_nothing && self.update(|scheduler| scheduler.charge(debt, share, took)) {
            self.end_round_after_poll();
        }
    }

    /// Spawns a task that ends the round once the runtime has polled the sockets.
    #[cold]
    fn end_round_after_poll(self: &Arc<Self>) {
        let this = self.clone();
        tokio::spawn(async move {
            // During the yield, the runtime polls the sockets and handles their input.
            tokio::task::yield_now().await;
            wake(this.update(Scheduler::end_round));
        });
    }

    pub fn join(self: &Arc<Self>) -> Waiter {
        self.join_with(Priority::Normal)
    }

    fn join_with(self: &Arc<Self>, priority: Priority) -> Waiter {
        hooks::reached("scheduler queue");
        let join = |scheduler: &mut Scheduler| match priority {
            Priority::Normal => scheduler.queue.join(),
            Priority::Urgent => scheduler.queue.join_at_head(),
        };
        Waiter {
            scheduler: self.clone(),
            position: self.update(join),
        }
    }

    /// Runs one step of background work as slow work.
    pub async fn run<T>(self: &Arc<Self>, priority: Priority, step: impl FnOnce() -> T) -> T {
        let waiter = self.join_with(priority);
        poll_fn(|cx| waiter.poll(cx.waker())).await;
        let began = Instant::now();
        let result = step();
        self.charge(&mut Debt::default(), CpuShare::Granted, began.elapsed());
        result
    }

    /// Changes the scheduler under the lock, and refreshes the flag that is read without the lock.
    fn update<T>(&self, change: impl FnOnce(&mut Scheduler) -> T) -> T {
        let mut scheduler = self.scheduler.lock();
        let result = change(&mut scheduler);
        self.is_contended
            .store(scheduler.is_contended(), Ordering::Relaxed);
        result
    }
}

/// Slow work in the queue. Leaves the queue when dropped.
pub struct Waiter {
    scheduler: Arc<ThreadScheduler>,
    position: Position,
}

impl Waiter {
    /// Ready when the work may run. Run it before the task yields, so that the next waiter sees the
    /// charge.
    pub fn poll(&self, waker: &Waker) -> Poll<()> {
        let mut scheduler = self.scheduler.scheduler.lock();
        if scheduler.poll_turn(self.position, waker) {
            Poll::Ready(())
        } else {
            Poll::Pending
        }
    }
}

impl Drop for Waiter {
    fn drop(&mut self) {
        let leave = |scheduler: &mut Scheduler| scheduler.queue.leave(self.position);
        wake(self.scheduler.update(leave));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const QUICK: Duration = Duration::from_micros(100);
    const SLOW: Duration = Duration::from_millis(2);

    #[test]
    fn urgent_work_overtakes_the_queue_but_not_the_end_of_the_slice() {
        let mut scheduler = Scheduler::default();
        let waker = Waker::noop();
        let earlier = scheduler.queue.join();
        let urgent = scheduler.queue.join_at_head();
        assert!(!scheduler.poll_turn(earlier, waker));
        assert!(scheduler.poll_turn(urgent, waker));

        charge(&mut scheduler, CpuShare::Granted, TimeSlice::STANDARD);
        assert!(!scheduler.poll_turn(urgent, waker));
        assert!(scheduler.end_round().is_some());
        assert!(scheduler.queue.leave(urgent).is_some());
        assert!(scheduler.poll_turn(earlier, waker));
    }

    /// Charges a batch of a connection without history.
    fn charge(scheduler: &mut Scheduler, share: CpuShare, took: Duration) -> bool {
        scheduler.charge(&mut Debt::default(), share, took)
    }

    fn contended() -> Scheduler {
        let mut scheduler = Scheduler::default();
        scheduler.queue.join();
        scheduler
    }

    #[test]
    fn quick_batches_never_use_up_the_slice() {
        let mut scheduler = Scheduler::default();
        let mut debt = Debt::default();
        for _ in 0..1000 {
            assert!(!scheduler.charge(&mut debt, CpuShare::Free, QUICK));
        }
        assert_eq!(scheduler.share(&debt), CpuShare::Free);
    }

    #[test]
    fn slow_batches_of_all_connections_share_one_slice() {
        let mut scheduler = Scheduler::default();
        let used_up = [(); 4].map(|()| charge(&mut scheduler, CpuShare::Free, SLOW));
        assert_eq!(used_up, [false, false, true, false], "one poll is enough");
        assert_eq!(scheduler.share(&Debt::default()), CpuShare::CheapOnly);
        scheduler.end_round();
        assert_eq!(scheduler.share(&Debt::default()), CpuShare::Free);
    }

    #[test]
    fn queue_runs_in_order_and_for_one_slice_in_each_round() {
        let mut scheduler = Scheduler::default();
        let waker = Waker::noop();
        let positions = [(); 51].map(|()| scheduler.queue.join());
        for pair in positions.windows(2) {
            assert!(!scheduler.poll_turn(pair[1], waker));
            assert!(scheduler.poll_turn(pair[0], waker));
            charge(&mut scheduler, CpuShare::Granted, QUICK);
            assert!(scheduler.queue.leave(pair[0]).is_some());
        }
        assert!(!scheduler.poll_turn(positions[50], waker));
        assert!(scheduler.end_round().is_some());
        assert!(scheduler.poll_turn(positions[50], waker));
    }

    #[test]
    fn debt_takes_two_slow_batches_and_ends_with_a_quick_one() {
        let mut scheduler = contended();
        let mut debt = Debt::default();
        let shares = [Duration::from_secs(1), SLOW, SLOW, QUICK].map(|took| {
            scheduler.charge(&mut debt, CpuShare::CheapOnly, took);
            scheduler.share(&debt)
        });
        let cheap = CpuShare::CheapOnly;
        let none = CpuShare::None;
        assert_eq!(shares, [cheap, none, none, cheap]);
    }

    #[test]
    fn idle_connection_loses_its_debt() {
        let mut scheduler = contended();
        let mut debt = Debt::default();
        for _ in 0..2 {
            scheduler.charge(&mut debt, CpuShare::CheapOnly, SLOW);
        }
        for _ in 0..DEBT_ROUNDS {
            assert_eq!(scheduler.share(&debt), CpuShare::None);
            charge(&mut scheduler, CpuShare::Granted, TimeSlice::STANDARD);
            scheduler.end_round();
        }
        assert_eq!(scheduler.share(&debt), CpuShare::CheapOnly);
    }

    #[test]
    fn debt_does_not_matter_on_an_idle_thread() {
        let mut scheduler = Scheduler::default();
        let mut debt = Debt::default();
        for _ in 0..2 {
            scheduler.charge(&mut debt, CpuShare::Free, SLOW);
        }
        assert_eq!(scheduler.share(&debt), CpuShare::Free);
    }
}
