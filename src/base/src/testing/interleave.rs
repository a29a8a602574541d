//! Deterministic interleaving for tests with a few threads. One thread runs at a time. A seed
//! chooses at which [`PreemptionPoint`] that thread pauses, and which thread continues.
//!
//! The threads must block only on the locks of this crate, and not on a condition variable. All
//! operations are sequentially consistent, so a memory ordering that is too weak goes unnoticed.
//! The crate `shuttle` has that limit too, and would need a second build of the server, with its
//! own locks, atomics and thread-locals.

#![allow(clippy::disallowed_methods)]

use std::cell::RefCell;
use std::sync::mpsc::{Receiver, Sender, channel};

use crate::hooks::{self, PreemptionPoint};
use crate::injected_bug;
use crate::rng::Rng;

/// Each turn takes one of these as its limit of preemption points. A race needs a short turn that
/// ends inside a window, and then a long turn of another thread.
const TURN_LENGTHS: [u64; 2] = [4, 16];

/// Runs the closures concurrently, in an order that only the seed decides.
pub fn interleave(seed: u64, all: Vec<Box<dyn FnOnce() + Send + '_>>) {
    let bug = injected_bug::injected();
    let mut rng = Rng::new(seed);
    // A whole request passes so many atomics that a window before one of its few locks would rarely
    // be hit.
    let only_locks = rng.chance(500);
    let turn_lengths: &[u64] = if only_locks { &[2] } else { &TURN_LENGTHS };

    std::thread::scope(|scope| {
        let mut threads = Vec::new();
        for run in all {
            let (grant, granted) = channel();
            let (pause, paused) = channel();
            let thread = scope.spawn(move || {
                TURN.set(Turn::wait(only_locks, granted, pause));
                injected_bug::inject(bug);
                run();
            });
            threads.push((grant, paused, thread));
        }

        while !threads.is_empty() {
            let at = rng.index(threads.len());
            let (grant, paused, _) = &threads[at];
            let turn_length = *rng.pick(turn_lengths);
            let has_paused = grant.send(rng.below(turn_length)).is_ok() && paused.recv().is_ok();
            if !has_paused && let Err(panic) = threads.swap_remove(at).2.join() {
                std::panic::resume_unwind(panic);
            }
        }
    });
}

/// Lets the simulator or [`interleave`] run another thread first. Returns whether [`interleave`]
/// runs this thread.
pub(super) fn allow_preemption(point: PreemptionPoint) -> bool {
    hooks::allow_preemption(point);
    let pass = |turn: &RefCell<Option<Turn>>| {
        let mut turn = turn.borrow_mut();
        *turn = turn.take().and_then(|turn| turn.pass(point));
        turn.is_some()
    };
    TURN.try_with(pass) == Ok(true)
}

/// Tries the lock until it is free. Returns `None` on a thread that is not run by [`interleave`]
/// and so locks normally.
pub(super) fn lock_interleaved<G>(mut try_lock: impl FnMut() -> Option<G>) -> Option<G> {
    while allow_preemption(PreemptionPoint::BeforeLock) {
        if let Some(guard) = try_lock() {
            return Some(guard);
        }
    }
    None
}

thread_local! {
    static TURN: RefCell<Option<Turn>> = const { RefCell::new(None) };
}

/// A thread's permission to run. Dropping it tells [`interleave`] that the thread has ended.
struct Turn {
    points_left: u64,
    /// Whether the thread pauses only before locks.
    only_locks: bool,
    granted: Receiver<u64>,
    pause: Sender<()>,
}

impl Turn {
    /// Waits for the next turn. Returns `None` if another thread has panicked, after which all
    /// threads run freely.
    fn wait(only_locks: bool, granted: Receiver<u64>, pause: Sender<()>) -> Option<Turn> {
        Some(Turn {
            points_left: granted.recv().ok()?,
            only_locks,
            granted,
            pause,
        })
    }

    fn pass(mut self, point: PreemptionPoint) -> Option<Turn> {
        if self.only_locks && point != PreemptionPoint::BeforeLock {
            return Some(self);
        }
        if self.points_left > 0 {
            self.points_left -= 1;
            return Some(self);
        }
        self.pause.send(()).ok()?;
        Turn::wait(self.only_locks, self.granted, self.pause)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::atomics::AtomicU8;
    use crate::atomics::Ordering::SeqCst;

    #[test]
    fn the_seed_decides_whether_an_update_is_lost() {
        let count_to_two = |seed| {
            let count = AtomicU8::new(0);
            let increment = || count.store(count.load(SeqCst) + 1, SeqCst);
            interleave(seed, vec![Box::new(increment), Box::new(increment)]);
            count.load(SeqCst)
        };
        let counts = Vec::from_iter((0..100).map(count_to_two));
        assert!(counts.contains(&1) && counts.contains(&2));
        assert_eq!(Vec::from_iter((0..100).map(count_to_two)), counts);
    }
}
