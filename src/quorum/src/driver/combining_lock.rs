//! A combining lock: runs queued work in order. The thread that gets the lock also runs the work
//! that other threads queued, so none of them blocks. Must not know what the work is.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use base::locks::{Mutex, Rank};
use base::time_slice::TimeSlice;

pub(crate) struct CombiningLock<T> {
    /// The work that is being run. Locked by the combining thread, and empty otherwise.
    doing: Mutex<VecDeque<T>>,
    /// For how long a thread runs the work of others.
    time_max: Duration,
}

impl<T> Default for CombiningLock<T> {
    fn default() -> CombiningLock<T> {
        CombiningLock {
            doing: Rank::Combiner.mutex(VecDeque::new()),
            time_max: TimeSlice::STANDARD,
        }
    }
}

impl<T> CombiningLock<T> {
    /// Runs the queued work, unless another thread is already doing so. `swap` exchanges an empty
    /// queue for the queue of new work, `is_more_left` tells whether new work is queued, and
    /// `do_one` runs one item.
    ///
    /// Returns true if the time limit was reached. Work may then remain, and another thread must
    /// continue. The first batch counts as the caller's own work, so the time limit starts with the
    /// second batch.
    pub(crate) fn run(
        &self,
        swap: impl Fn(&mut VecDeque<T>),
        is_more_left: impl Fn() -> bool,
        do_one: impl Fn(T),
    ) -> bool {
        let mut is_own = true;
        let mut slice = None;

        loop {
            let Some(mut doing) = self.doing.try_lock() else {
                return false;
            };

            loop {
                swap(&mut doing);
                if doing.is_empty() {
                    break;
                }

                // Most threads find only their own work, and need not read the clock.
                if !std::mem::take(&mut is_own) {
                    slice.get_or_insert_with(|| TimeSlice::new(Instant::now(), self.time_max));
                }

                while let Some(next) = doing.pop_front() {
                    do_one(next);
                }
                if slice.is_some_and(|slice| slice.is_over()) {
                    return true;
                }
            }

            // Look again after unlocking. A thread that queued work after the last swap may have
            // found the lock taken, and that work would be stranded. The queue's lock orders the
            // two: a thread that queues work after this look also sees the unlock.
            drop(doing);
            if !is_more_left() {
                return false;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::{Cell, RefCell};

    use base::interleave::interleave;

    use super::*;

    #[test]
    fn combining_is_time_limited() {
        let work = CombiningLock::default();
        let left = Cell::new(0);
        let done = RefCell::new(Vec::new());
        let leave_one = |queue: &mut VecDeque<i32>| {
            left.set(left.get() + 1);
            queue.push_back(left.get());
        };
        let do_one = |next| done.borrow_mut().push(next);
        assert!(work.run(leave_one, || true, do_one), "there is always more");
        assert!(!work.run(|_| {}, || false, do_one));
        let all: Vec<i32> = (1..=left.get()).collect();
        assert_eq!(*done.borrow(), all);
    }

    #[test]
    fn work_of_concurrent_threads_runs_once_and_in_order() {
        for seed in 0..500 {
            let work = CombiningLock::default();
            let submitted = Rank::Core.mutex(0);
            let queue = Mutex::new(VecDeque::new());
            let done = Mutex::new(Vec::new());
            let submit = || {
                let mut submitted = submitted.lock();
                *submitted += 1;
                queue.lock().push_back(*submitted);
                drop(submitted);
                let swap = |doing: &mut _| std::mem::swap(&mut *queue.lock(), doing);
                let is_more_left = || !queue.lock().is_empty();
                while work.run(swap, is_more_left, |next| done.lock().push(next)) {}
            };
            interleave(
                seed,
                vec![Box::new(submit), Box::new(submit), Box::new(submit)],
            );
            assert!(queue.lock().is_empty(), "seed {seed}: work is stranded");
            assert_eq!(*done.lock(), [1, 2, 3], "seed {seed}");
        }
    }
}

#[cfg(all(test, feature = "loom"))]
mod weak_memory {
    use std::sync::Arc;

    use base::weak_memory::{assert_needs_step, spawn};

    use super::*;

    #[derive(Default)]
    struct Driver {
        lock: CombiningLock<u8>,
        /// The number of the last work, and the queue.
        core: Mutex<(u8, VecDeque<u8>)>,
        done: std::sync::Mutex<Vec<u8>>,
    }

    impl Driver {
        fn submit(&self, looks_again: bool) {
            let mut core = self.core.lock();
            let (last, queue) = &mut *core;
            *last += 1;
            queue.push_back(*last);
            drop(core);

            let swap = |doing: &mut _| std::mem::swap(&mut self.core.lock().1, doing);
            let is_more_left = || looks_again && !self.core.lock().1.is_empty();
            let do_one = |next| self.done.lock().expect("no panic").push(next);
            assert!(!self.lock.run(swap, is_more_left, do_one));
        }
    }

    #[test]
    fn work_of_a_thread_that_finds_the_lock_taken_is_not_stranded() {
        assert_needs_step(|looks_again| {
            let mut driver = Driver::default();
            // `loom` needs the same steps in each run, so the clock must not decide.
            driver.lock.time_max = Duration::from_hours(1);
            let driver = Arc::new(driver);
            let other = spawn(&driver, move |driver| driver.submit(looks_again));
            driver.submit(looks_again);
            other.join();
            driver.done.lock().is_ok_and(|done| *done == [1, 2])
        });
    }
}
