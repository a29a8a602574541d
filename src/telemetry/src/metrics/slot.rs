//! Assigns each thread the metric cell that it writes to.
//!
//! A thread owns its cell, and adds with a plain load and store (about 1 ns, against 10 ns for an
//! uncontended atomic read-modify-write). Only threads that are exiting, or that find all cells
//! taken, share the last cell.

use std::cell::Cell;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// Twice the largest number of I/O threads. The others that record metrics are far fewer.
const CELLS: usize = 2 * base::threads::IO_THREADS_MAX;
/// The number of single-writer cells.
const OWNED: usize = CELLS - 1;
/// The cell shared by all other threads.
const SHARED: usize = OWNED;
const CELLS_PER_BLOCK: usize = 8;

/// The cells of one metric. They are allocated on first use, because most servers have few threads,
/// and most metrics are never recorded.
#[derive(Default)]
pub(super) struct Cells<T>([OnceLock<Box<Block<T>>>; CELLS / CELLS_PER_BLOCK]);

/// Each thread allocates its own cell, which thus lies on a page of that thread, where no other
/// core prefetches it.
type Block<T> = [OnceLock<Box<T>>; CELLS_PER_BLOCK];

impl<T: Default> Cells<T> {
    #[inline]
    pub(super) fn of(&self, Slot(index): Slot) -> &T {
        let block = self.0[index / CELLS_PER_BLOCK].get_or_init(Box::default);
        block[index % CELLS_PER_BLOCK].get_or_init(Box::default)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &T> {
        let blocks = self.0.iter().filter_map(OnceLock::get);
        let cells = blocks.flat_map(|block| block.iter().filter_map(OnceLock::get));
        cells.map(Box::as_ref)
    }
}

/// The cell of the current thread.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Slot(usize);

/// Which cells have an owner. Publishes a cell's values to its next owner.
static TAKEN: [AtomicBool; OWNED] = [const { AtomicBool::new(false) }; OWNED];

const UNSET: usize = usize::MAX;

thread_local! {
    // Two variables, because a thread-local with a destructor is slower to read.
    static MINE: Cell<usize> = const { Cell::new(UNSET) };
    static OWNERSHIP: Cell<Option<Ownership>> = const { Cell::new(None) };
}

/// Releases the cell when its thread ends.
struct Ownership(usize);

impl Drop for Ownership {
    fn drop(&mut self) {
        // Destructors that run later may still record values.
        MINE.set(SHARED);
        TAKEN[self.0].store(false, Ordering::Release);
    }
}

impl Slot {
    pub(super) fn of_this_thread() -> Slot {
        let mine = MINE.get();
        if mine != UNSET {
            return Slot(mine);
        }
        claim()
    }

    /// Adds to a number in this slot's cell.
    pub(super) fn add(self, number: &AtomicU64, amount: u64) {
        if self.0 == SHARED {
            number.fetch_add(amount, Ordering::Relaxed);
        } else {
            let before = number.load(Ordering::Relaxed);
            number.store(before.wrapping_add(amount), Ordering::Relaxed);
        }
    }
}

/// Takes a free cell for this thread until the thread ends. Returns the shared cell if none is
/// free, or if the thread is exiting.
#[cold]
fn claim() -> Slot {
    // Use the shared cell until the destructor that releases the owned cell is registered.
    MINE.set(SHARED);
    let try_take = |taken: &AtomicBool| !taken.swap(true, Ordering::Acquire);
    let Some(mine) = TAKEN.iter().position(try_take) else {
        return Slot(SHARED);
    };

    let ownership = Ownership(mine);
    if OWNERSHIP
        .try_with(|cell| cell.set(Some(ownership)))
        .is_err()
    {
        // The thread is exiting, and dropping `ownership` has released the cell.
        return Slot(SHARED);
    }

    MINE.set(mine);
    Slot(mine)
}

#[cfg(test)]
mod tests {
    use std::sync::Barrier;

    use super::*;

    #[test]
    fn all_io_threads_can_own_a_cell_and_a_cell_has_one_owner() {
        let threads = 2 * OWNED;
        let all_have_one = Barrier::new(threads);
        let slots = std::thread::scope(|scope| {
            let running: Vec<_> = (0..threads)
                .map(|_| {
                    scope.spawn(|| {
                        let slot = Slot::of_this_thread();
                        all_have_one.wait();
                        assert_eq!(slot, Slot::of_this_thread());
                        slot.0
                    })
                })
                .collect();
            let slots = running
                .into_iter()
                .map(|thread| thread.join().expect("no panic"));
            slots.collect::<Vec<_>>()
        });
        for cell in 0..OWNED {
            assert!(
                slots.iter().filter(|slot| **slot == cell).count() <= 1,
                "{slots:?}"
            );
        }
        assert!(slots.contains(&SHARED));
        let owners = slots.iter().filter(|slot| **slot != SHARED).count();
        assert!(owners > base::threads::IO_THREADS_MAX, "{slots:?}");
    }
}
