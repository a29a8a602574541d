//! Deterministic interleaving for tests with a few threads: each thread pauses before every lock, and a seed chooses
//! which thread continues.

#![allow(clippy::disallowed_methods)]

use std::cell::OnceCell;
use std::sync::mpsc::{Receiver, Sender, channel};

use crate::injected_bug;
use crate::rng::Rng;

/// One end of the two channels by which a thread and [`interleave`] alternate.
struct Handover(Sender<()>, Receiver<()>);

impl Handover {
    /// Lets the other end run, and waits to be scheduled again. Returns false if the other end is gone.
    fn pass(&self) -> bool {
        self.0.send(()).is_ok() && self.1.recv().is_ok()
    }
}

thread_local! {
    static OWN: OnceCell<Handover> = const { OnceCell::new() };
}

/// Tries the lock each time the thread is scheduled. Returns `None` on a thread that is not run by [`interleave`] and
/// so locks normally.
pub(crate) fn lock_interleaved<G>(mut try_lock: impl FnMut() -> Option<G>) -> Option<G> {
    crate::hooks::may_preempt();
    while OWN.try_with(|own| own.get().is_some_and(Handover::pass)) == Ok(true) {
        if let Some(guard) = try_lock() {
            return Some(guard);
        }
    }
    None
}

/// Runs the closures concurrently. Whenever one reaches a lock, the seed chooses which one continues.
pub fn interleave(seed: u64, all: Vec<Box<dyn FnOnce() + Send>>) {
    let bug = injected_bug::injected();
    let start = |run: Box<dyn FnOnce() + Send>| {
        let (go, goes) = channel();
        let (stand, stands) = channel();
        let thread = std::thread::spawn(move || {
            let _ = goes.recv();
            let _ = OWN.with(|own| own.set(Handover(stand, goes)));
            injected_bug::inject(bug);
            run();
        });
        (Handover(go, stands), thread)
    };
    let mut threads: Vec<_> = all.into_iter().map(start).collect();
    let mut rng = Rng::new(seed);
    while !threads.is_empty() {
        let at = rng.index(threads.len());
        if !threads[at].0.pass()
            && let Err(panic) = threads.swap_remove(at).1.join()
        {
            std::panic::resume_unwind(panic);
        }
    }
}
