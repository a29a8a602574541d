//! Runs a few threads under `loom`, which tries their interleavings, and lets each load return any
//! value that its memory ordering allows. That finds an ordering which is enough on x86 and too
//! weak on Arm. Needs the feature `loom`.
//!
//! A scenario creates the shipped types, runs threads on them, and returns whether a property
//! has held. `loom` controls the atomics of [`crate::atomics`] that the scenario creates, and each
//! [`Mutex`](crate::locks::Mutex) that it locks. Other locks and condition variables must not be
//! used. A control shows that a test can fail: it runs the scenario with [`Weakened`]
//! orderings, or without one of its steps.
//!
//! This module fills three gaps of `loom`, and has a test for each:
//!
//! - `loom` treats `SeqCst` accesses as acquire and release. Here a fence separates a thread's
//!   `SeqCst` write from its next `SeqCst` read, which Arm's `stlr` and `ldar` guarantee too. So
//!   the server needs no fence of its own, which would slow it down.
//! - `loom` compares a write only with the last access, and so misses an earlier load of another
//!   thread. Here all loads of one atomic conflict.
//! - `loom` blocks a thread that is about to call `try_lock`. Here a lock is an atomic flag.
//!
//! One gap is left: in `loom` a load never sees a store that is executed later, as it can on Arm.

use std::cell::{Cell, RefCell};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Arc;
use std::sync::atomic::Ordering::{self, AcqRel, Acquire, Relaxed, Release, SeqCst};

use loom::sync::atomic::{AtomicBool, fence};
use loom::thread::{self, JoinHandle, Thread};

/// How often one run may preempt a thread, unless `LOOM_MAX_PREEMPTIONS` is set. Without a bound,
/// the test of the combining lock does not end within minutes.
const PREEMPTIONS_MAX: usize = 4;
/// The most locks that one scenario can use.
const LOCKS_MAX: usize = 8;
/// Unoptimised code overflows the default stack of `loom`.
const STACK_WORDS: usize = 1 << 15;

/// What a control takes away from all operations on atomics. Locks keep their orderings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Weakened {
    Nothing,
    /// `SeqCst` is only acquire and release.
    SeqCst,
    /// No read acquires.
    Acquire,
    /// No write releases.
    Release,
}

/// Asserts that the scenario always holds, and that it can fail with each of the `controls`.
#[track_caller]
pub fn assert_needs(controls: &[Weakened], scenario: fn() -> bool) {
    assert!(
        always_holds(Weakened::Nothing, scenario),
        "the property can fail"
    );
    for &control in controls {
        let holds = always_holds(control, scenario);
        assert!(!holds, "the control holds without {control:?}");
    }
}

/// Asserts that the scenario always holds if it is told to take a step, and can fail otherwise.
#[track_caller]
pub fn assert_needs_step(scenario: impl Fn(bool) -> bool + Clone + Send + Sync + 'static) {
    let holds = |takes_step| {
        let scenario = scenario.clone();
        always_holds(Weakened::Nothing, move || scenario(takes_step))
    };
    assert!(holds(true), "the property can fail");
    assert!(!holds(false), "the control holds without the step");
}

/// Runs the scenario in every way that `loom` finds, until it fails.
fn always_holds(weakened: Weakened, scenario: impl Fn() -> bool + Send + Sync + 'static) -> bool {
    let mut model = loom::model::Builder::new();
    // These would come from the environment, and end the search early.
    model.max_duration = None;
    model.max_permutations = None;
    model.preemption_bound.get_or_insert(PREEMPTIONS_MAX);

    let scenario = Arc::new(scenario);
    let run_once = move || {
        LOCKS.set((0..LOCKS_MAX).map(|_| Arc::default()).collect());
        if !spawn(&scenario, |scenario| scenario()).join() {
            resume_unwind(Box::new(Violation));
        }
    };

    WEAKENED.set(Some(weakened));
    let searched = catch_unwind(AssertUnwindSafe(|| model.check(run_once)));
    WEAKENED.set(None);
    match searched {
        Ok(()) => true,
        Err(panic) if panic.is::<Violation>() => false,
        Err(panic) => resume_unwind(panic),
    }
}

/// Ends a search. Any other panic fails the test, even in a control.
struct Violation;

/// Starts a thread of a scenario. There can be three.
pub fn spawn<T: 'static, R: Send + 'static>(
    shared: &Arc<T>,
    run: impl FnOnce(&T) -> R + Send + 'static,
) -> Spawned<R>
where
    Arc<T>: Send,
{
    let shared = shared.clone();
    let builder = thread::Builder::new().stack_size(STACK_WORDS);
    Spawned(builder.spawn(move || run(&shared)).expect("cannot fail"))
}

#[must_use = "a scenario must join its threads"]
pub struct Spawned<R>(JoinHandle<R>);

impl<R> Spawned<R> {
    pub fn join(self) -> R {
        self.0.join().expect("a panic ends the search")
    }
}

// All threads of a scenario are coroutines on the test's thread, and share these.
thread_local! {
    /// `None` outside of a scenario.
    static WEAKENED: Cell<Option<Weakened>> = const { Cell::new(None) };
    /// Created in advance, because `loom` wants an atomic's creation to precede all its uses.
    static LOCKS: RefCell<Vec<Arc<Lock>>> = const { RefCell::new(Vec::new()) };
}

loom::thread_local! {
    /// Whether the thread has made a `SeqCst` write since its last fence.
    static NEEDS_FENCE: Cell<bool> = Cell::new(false);
}

pub(super) fn is_in_scenario() -> bool {
    WEAKENED.get().is_some()
}

/// The twin of an atomic in `loom`.
#[derive(Debug)]
pub(super) struct Atomic<A> {
    value: A,
    /// Each load modifies this, so that `loom` tries the loads in every order.
    loads: AtomicBool,
}

impl<A> Atomic<A> {
    /// `None` outside of a scenario.
    pub(super) fn new(create: impl FnOnce() -> A) -> Option<Self> {
        is_in_scenario().then(|| Atomic {
            value: create(),
            loads: AtomicBool::default(),
        })
    }

    pub(super) fn load<R>(&self, order: Ordering, load: impl FnOnce(&A, Ordering) -> R) -> R {
        self.loads.swap(true, Relaxed);
        load(&self.value, prepare(order, true, false))
    }

    pub(super) fn store(&self, order: Ordering, store: impl FnOnce(&A, Ordering)) {
        store(&self.value, prepare(order, false, true));
    }

    pub(super) fn modify<R>(&self, order: Ordering, modify: impl FnOnce(&A, Ordering) -> R) -> R {
        modify(&self.value, prepare(order, true, true))
    }
}

/// Issues the fence that an access needs, and returns the ordering that `loom` gets.
fn prepare(order: Ordering, reads: bool, writes: bool) -> Ordering {
    if order == SeqCst && WEAKENED.get() == Some(Weakened::Nothing) {
        NEEDS_FENCE.with(|needs_fence| {
            if reads && needs_fence.replace(false) {
                fence(SeqCst);
            }
            needs_fence.set(needs_fence.get() || writes);
        });
    }
    weaken(order, reads, writes)
}

pub(super) fn weaken(order: Ordering, reads: bool, writes: bool) -> Ordering {
    let keeps = |half| WEAKENED.get() != Some(half);
    let acquires = reads && matches!(order, Acquire | AcqRel | SeqCst) && keeps(Weakened::Acquire);
    let releases = writes && matches!(order, Release | AcqRel | SeqCst) && keeps(Weakened::Release);
    match (acquires, releases) {
        (true, true) => AcqRel,
        (true, false) => Acquire,
        (false, true) => Release,
        (false, false) => Relaxed,
    }
}

/// The twin of a mutex in `loom`.
#[derive(Default)]
struct Lock {
    /// The address of the mutex, from its first use on.
    address: std::sync::OnceLock<usize>,
    is_held: AtomicBool,
    waiters: parking_lot::Mutex<Vec<Thread>>,
}

/// Holds the twin of a mutex. Empty outside of a scenario.
pub(super) struct Locked(Option<Arc<Lock>>);

impl Lock {
    fn of<M>(mutex: &M) -> Option<Arc<Lock>> {
        let address = std::ptr::from_ref(mutex).addr();
        let is_twin = |lock: &&Arc<Lock>| *lock.address.get_or_init(|| address) == address;
        let find = |locks: &Vec<_>| locks.iter().find(is_twin).expect("too many locks").clone();
        is_in_scenario().then(|| LOCKS.with_borrow(find))
    }

    fn try_take(&self) -> bool {
        let taken = self.is_held.compare_exchange(false, true, Acquire, Relaxed);
        taken.is_ok()
    }
}

impl Locked {
    pub(super) const NOTHING: Locked = Locked(None);

    pub(super) fn lock<M>(mutex: &M) -> Locked {
        let lock = Lock::of(mutex);
        while let Some(lock) = lock.as_ref().filter(|lock| !lock.try_take()) {
            lock.waiters.lock().push(thread::current());
            thread::park();
        }
        Locked(lock)
    }

    pub(super) fn try_lock<M>(mutex: &M) -> Option<Locked> {
        match Lock::of(mutex) {
            // Like parking_lot, this gives up on a relaxed load, which may be stale.
            Some(lock) if lock.is_held.load(Relaxed) || !lock.try_take() => None,
            lock => Some(Locked(lock)),
        }
    }
}

impl Drop for Locked {
    fn drop(&mut self) {
        if let Some(lock) = self.0.as_ref().filter(|_| !std::thread::panicking()) {
            lock.is_held.swap(false, Release);
            let waiters = std::mem::take(&mut *lock.waiters.lock());
            waiters.iter().for_each(Thread::unpark);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::atomics::AtomicU8;
    use crate::locks::Mutex;

    fn two_atomics() -> Arc<[AtomicU8; 2]> {
        Arc::default()
    }

    #[test]
    fn release_and_acquire_publish_a_relaxed_store() {
        assert_needs(&[Weakened::Acquire, Weakened::Release], || {
            let atomics = two_atomics();
            let writer = spawn(&atomics, |[data, flag]| {
                data.store(1, Relaxed);
                flag.store(1, Release);
            });
            let [data, flag] = &*atomics;
            let holds = flag.load(Acquire) == 0 || data.load(Relaxed) == 1;
            writer.join();
            holds
        });
    }

    #[test]
    fn handshake_needs_seq_cst_on_each_access() {
        let one_sees_the_other = |store, load| {
            always_holds(Weakened::Nothing, move || {
                let atomics = two_atomics();
                let other = spawn(&atomics, |[first, second]| {
                    second.store(1, SeqCst);
                    first.load(SeqCst)
                });
                atomics[0].store(1, store);
                atomics[1].load(load) + other.join() > 0
            })
        };
        assert!(one_sees_the_other(SeqCst, SeqCst));
        assert!(!one_sees_the_other(Release, SeqCst));
        assert!(!one_sees_the_other(SeqCst, Acquire));
    }

    #[test]
    fn load_can_see_a_store_that_follows_another_load() {
        assert!(!always_holds(Weakened::Nothing, || {
            let count = Arc::<AtomicU8>::default();
            let writer = spawn(&count, |count| {
                count.store(count.load(Relaxed) + 1, Relaxed);
            });
            let seen = count.load(Relaxed);
            writer.join();
            seen == 0
        }));
    }

    #[test]
    fn lock_orders_relaxed_accesses() {
        assert_needs_step(|locks| {
            let shared = Arc::<(Mutex<()>, AtomicU8)>::default();
            let increment = move |(lock, count): &(Mutex<()>, AtomicU8)| {
                let _guard = locks.then(|| lock.lock());
                count.store(count.load(Relaxed) + 1, Relaxed);
            };
            let other = spawn(&shared, increment);
            increment(&shared);
            other.join();
            shared.1.load(Relaxed) == 2
        });
    }

    #[test]
    fn try_lock_can_fail() {
        assert_needs_step(|waits| {
            let lock = Arc::<Mutex<()>>::default();
            let mut other = Some(spawn(&lock, |lock| drop(lock.lock())));
            other.take_if(|_| waits).map(Spawned::join);
            let is_free = lock.try_lock().is_some();
            other.map(Spawned::join);
            is_free
        });
    }
}
