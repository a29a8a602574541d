//! Tests the memory orderings of flow control under `loom`.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use base::atomics::Ordering::Relaxed;
use base::ids::{ConnId, SessionId, Zxid};
use base::locks::Mutex;
use base::memory::Account;
use base::time::{self, AtomicTime, Clock, SessionTime, WallTime, millis};
use base::weak_memory::{Weakened, assert_needs, assert_needs_step, spawn};
use datatree::session::Sessions;

use super::admission::Admission;
use super::gate::Gate;
use super::interleaved::Woken;
use super::liveness::{Connection, Liveness, PollWatermark};
use super::throttle::LargeRequests;

const RELEASE_AND_ACQUIRE: &[Weakened] = &[Weakened::Release, Weakened::Acquire];
const CONN: ConnId = ConnId(1);
const LIMIT: usize = 1 << 20;
const TIMEOUT: Duration = Duration::from_secs(4);
const HOUR: Duration = Duration::from_hours(1);

fn at(ms: i64) -> SessionTime {
    SessionTime::from_millis(ms)
}

/// The gate of a server that has run for an hour.
fn gate() -> Arc<Gate> {
    Arc::new(Gate::new(Clock::since(Instant::now() - HOUR)))
}

/// Whether a task that polls beside `release` is ready, or is woken to poll again.
fn is_ready_or_woken<T: Send + Sync + 'static, R>(
    shared: &Arc<T>,
    poll: impl FnOnce(&Waker) -> Poll<R>,
    release: impl FnOnce(&T) + Send + 'static,
) -> bool {
    let woken = Arc::<Woken>::default();
    let releasing = spawn(shared, release);
    let polled = poll(&woken.clone().into());
    releasing.join();
    polled.is_ready() || woken.take()
}

#[test]
fn gate_does_not_open_without_the_lease_of_the_new_role() {
    assert_needs(RELEASE_AND_ACQUIRE, || {
        let gate = gate();
        gate.shut(at(0));
        let driver = spawn(&gate, |gate| {
            gate.set_quorum_contact(Some(at(0)));
            gate.open();
        });
        let is_open = gate.is_open(TIMEOUT, at(0) + HOUR);
        driver.join();
        !is_open
    });
}

#[test]
fn old_contact_at_the_start_of_leases_closes_no_connection() {
    assert_needs(RELEASE_AND_ACQUIRE, || {
        let gate = gate();
        let driver = spawn(&gate, |gate| gate.set_quorum_contact(Some(at(0))));
        let deadline = gate.deadline(TIMEOUT);
        driver.join();
        deadline > at(0) + HOUR
    });
}

#[test]
fn start_of_a_long_hold_closes_no_connection() {
    assert_needs(RELEASE_AND_ACQUIRE, || {
        let gate = gate();
        let driver = spawn(&gate, |gate| {
            gate.extend_hold(HOUR);
            gate.shut(at(0));
        });
        let is_overdue = gate.may_hold(at(0)) && gate.deadline(TIMEOUT) < at(0) + HOUR;
        driver.join();
        !is_overdue
    });
}

#[test]
fn end_of_a_long_hold_closes_no_connection() {
    assert_needs(RELEASE_AND_ACQUIRE, || {
        let gate = gate();
        gate.extend_hold(HOUR);
        gate.shut(at(0));
        let driver = spawn(&gate, Gate::open);
        let deadline = gate.deadline(TIMEOUT);
        driver.join();
        deadline >= at(0) + HOUR
    });
}

#[test]
fn opening_gate_remembers_that_it_was_shut() {
    assert_needs(RELEASE_AND_ACQUIRE, || {
        let gate = gate();
        gate.shut(at(0));
        let driver = spawn(&gate, Gate::open);
        let was_shut = gate.was_shut_since(at(1));
        driver.join();
        was_shut
    });
}

#[test]
fn held_connection_is_woken_when_the_gate_opens() {
    assert_needs_step(|wakes| {
        let gate = gate();
        gate.shut(at(0));
        let poll = |waker: &Waker| gate.poll_open(CONN, TIMEOUT, waker);
        is_ready_or_woken(&gate, poll, move |gate| {
            gate.open();
            if wakes {
                gate.wake_all();
            }
        })
    });
}

/// Meanwhile the gate forgets the awaited zxid, because it wakes an earlier handshake.
#[test]
fn handshake_that_registers_under_the_trees_lock_is_woken() {
    assert_needs_step(|keeps_the_lock| {
        let shared = Arc::new((gate(), Mutex::new(Zxid(1))));
        let (gate, tree) = &*shared;
        gate.register(ConnId(2), Some(Zxid(1)), Waker::noop());
        let poll = |waker: &Waker| {
            let applied = tree.lock();
            if *applied >= Zxid(2) {
                return Poll::Ready(());
            }
            let _applied = keeps_the_lock.then_some(applied);
            gate.register(CONN, Some(Zxid(2)), waker);
            Poll::Pending
        };
        is_ready_or_woken(&shared, poll, |(gate, tree)| {
            gate.on_applied(Zxid(1));
            *tree.lock() = Zxid(2);
            gate.on_applied(Zxid(2));
        })
    });
}

#[test]
fn large_write_is_woken_by_the_release_that_it_has_not_seen() {
    assert_needs(&[Weakened::SeqCst], || {
        let admission = Arc::new(Admission::new(10, Account::with_limit(LIMIT)));
        let permit = admission.charge(1, LIMIT);
        let mut waiter = None;
        let poll = |waker: &Waker| waiter.insert(admission.join(LIMIT)).poll(waker);
        is_ready_or_woken(&admission, poll, |_| drop(permit))
    });
}

#[test]
fn admission_never_counts_a_release_without_its_charge() {
    assert_needs(RELEASE_AND_ACQUIRE, || {
        let admission = Arc::new(Admission::new(10, Account::with_limit(LIMIT)));
        let write = spawn(&Arc::new(admission.clone()), |admission| {
            drop(admission.charge(1, 100));
        });
        // The subtraction would overflow.
        let bytes = catch_unwind(AssertUnwindSafe(|| admission.bytes()));
        write.join();
        bytes.is_ok_and(|bytes| bytes <= 100)
    });
}

/// The throttle's other limit is a semaphore of tokio.
#[test]
fn one_of_two_large_requests_gets_the_last_space() {
    assert_needs_step(|heeds_the_charge| {
        let large = Arc::new(LargeRequests::new(0, 100));
        let enter = move |large: &LargeRequests| {
            let share = large.has_space(60).then(|| large.enter(60));
            share.filter(|share| share.is_ok() || !heeds_the_charge)
        };
        let other = spawn(&large, enter);
        let shares = [enter(&large), other.join()];
        let admitted = shares.into_iter().flatten().count();
        admitted == 1 && large.has_space(100)
    });
}

#[test]
fn io_thread_is_woken_for_a_watermark_after_its_last_report() {
    assert_needs_step(|reports| {
        let watermark = Arc::<PollWatermark>::default();
        watermark.ask(at(1000));
        if reports {
            watermark.mark_polled();
        }
        let poll = |waker: &Waker| watermark.poll_asked(&mut Context::from_waker(waker));
        let is_served = is_ready_or_woken(&watermark, poll, |watermark| watermark.ask(at(2000)));
        watermark.mark_polled();
        is_served && watermark.polled_until() == Some(at(2000))
    });
}

/// Like a client's connection, this stores the time of its input without any ordering.
#[derive(Default)]
struct OnBusyThread {
    watermark: PollWatermark,
    heard_at: AtomicTime<time::SessionClock>,
}

impl Connection for OnBusyThread {
    fn watermark(&self) -> &PollWatermark {
        &self.watermark
    }

    fn heard_at(&self) -> SessionTime {
        self.heard_at.load(Relaxed)
    }

    fn is_kept_waiting(&self) -> bool {
        false
    }

    fn is_waiting_or_reading(&self) -> bool {
        false
    }
}

/// The new watermark with the old time of the input would prove a silence that never was.
#[test]
fn watermark_publishes_the_pings_that_were_read_before_it() {
    assert_needs(RELEASE_AND_ACQUIRE, || {
        let sessions = Sessions::new(millis(1000), 1, WallTime::ZERO);
        let session = sessions.track(SessionId(7), TIMEOUT, at(0));
        let connection = Arc::<OnBusyThread>::default();
        connection.watermark.ask(at(1000));
        connection.watermark.mark_polled();
        connection.watermark.ask(at(6000));

        let io_thread = spawn(&connection, |connection| {
            connection.heard_at.store(at(6500), Relaxed);
            connection.watermark.mark_polled();
        });
        let is_touched = Liveness::must_touch(&*connection, &session, at(9000));
        io_thread.join();
        is_touched
    });
}
