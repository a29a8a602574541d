//! Tests that no wake-up is lost, wherever a waiter and the thread that wakes it are preempted.

use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};

use base::atomics::{AtomicBool, Ordering};
use base::ids::{ConnId, Zxid};
use base::interleave::interleave;
use base::memory::Account;
use base::time::{Clock, SessionTime, millis};

use super::admission::Admission;
use super::gate::Gate;
use super::input_budget::InputBudget;
use super::liveness::PollWatermark;

const SEEDS: u64 = 1000;
const LIMIT: usize = 1 << 20;
const CONN: ConnId = ConnId(1);

#[derive(Default)]
pub(super) struct Woken(AtomicBool);

impl Woken {
    /// Whether the task was woken since the last call.
    pub(super) fn take(&self) -> bool {
        self.0.swap(false, Ordering::Relaxed)
    }
}

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Races a task that polls whenever it is woken with `release`. The task must become ready.
fn assert_becomes_ready<T>(
    seed: u64,
    mut poll: impl FnMut(&Waker) -> Poll<T> + Send,
    release: impl FnOnce() + Send,
) {
    let woken = Arc::<Woken>::default();
    let waker = Waker::from(woken.clone());
    waker.wake_by_ref();
    let mut is_ready = false;
    let mut run_task = || {
        while !is_ready && woken.take() {
            is_ready = poll(&waker).is_ready();
        }
    };
    interleave(seed, vec![Box::new(&mut run_task), Box::new(release)]);
    run_task();
    assert!(is_ready, "seed {seed}: a wake-up is lost");
}

#[test]
fn a_write_is_admitted_once_the_writes_ahead_are_gone() {
    for seed in 0..SEEDS {
        let admission = Arc::new(Admission::new(10, Account::with_limit(LIMIT)));
        let permit = admission.charge(1, LIMIT);
        let cancelled = (seed % 2 == 0).then(|| admission.join(LIMIT));
        let mut waiter = None;
        let join = || admission.join(LIMIT);
        let poll = move |waker: &Waker| waiter.get_or_insert_with(join).poll(waker);
        assert_becomes_ready(seed, poll, || drop((cancelled, permit)));
        assert!(!admission.is_contended(), "seed {seed}");
    }
}

#[test]
fn admission_never_counts_a_release_without_its_charge() {
    for seed in 0..SEEDS {
        let admission = Arc::new(Admission::new(10, Account::with_limit(LIMIT)));
        let write = || drop(admission.charge(1, 100));
        let count = || assert!(admission.bytes() <= 100, "seed {seed}");
        interleave(seed, vec![Box::new(write), Box::new(count)]);
    }
}

#[test]
fn a_large_request_is_read_once_memory_is_released() {
    for seed in 0..SEEDS {
        let budget = InputBudget::new(Account::with_limit(LIMIT));
        let [_kept, released] = [(); 2].map(|()| budget.join(LIMIT / 2).poll(Waker::noop()));
        assert!(released.is_ready());
        let mut waiter = budget.join(LIMIT / 2);
        assert_becomes_ready(seed, |waker| waiter.poll(waker), || drop(released));
    }
}

#[test]
fn a_held_connection_runs_once_it_has_a_leader_and_a_lease() {
    let timeout = millis(i32::MAX);
    for seed in 0..SEEDS {
        let gate = Gate::new(Clock::start());
        gate.shut(SessionTime::ZERO);
        gate.set_contact_age(timeout);
        let serve = || {
            gate.open();
            gate.wake_all();
            gate.set_quorum_contact(Some(SessionTime::ZERO));
        };
        assert_becomes_ready(seed, |waker| gate.poll_open(CONN, timeout, waker), serve);
    }
}

/// The gate forgets the awaited zxid when it wakes the earlier handshake.
#[test]
fn a_handshake_is_woken_although_it_registers_while_another_is_woken() {
    for seed in 0..SEEDS {
        let gate = Gate::new(Clock::start());
        gate.register(ConnId(2), Some(Zxid(1)), Waker::noop());
        let woken = Arc::<Woken>::default();
        let register = || gate.register(CONN, Some(Zxid(2)), &woken.clone().into());
        let apply = || gate.on_applied(Zxid(1));
        interleave(seed, vec![Box::new(register), Box::new(apply)]);
        gate.on_applied(Zxid(2));
        assert!(woken.take(), "seed {seed}");
    }
}

#[test]
fn an_io_thread_notices_a_request_for_its_watermark() {
    for seed in 0..SEEDS {
        let watermark = PollWatermark::default();
        let poll = |waker: &Waker| watermark.poll_asked(&mut Context::from_waker(waker));
        assert_becomes_ready(seed, poll, || watermark.ask(SessionTime::ZERO));
    }
}
