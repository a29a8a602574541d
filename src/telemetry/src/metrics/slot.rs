//! Assigns each thread the metric cell that it writes to.
//!
//! The first few threads each own a cell exclusively and add with a plain load and store (about 1 ns, against 10 ns for
//! an atomic read-modify-write). All later threads share the last cell.

use std::cell::Cell;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};

/// The number of single-writer cells: enough for the runtime's workers, the log writer thread, and a few more.
const OWNED: usize = 8;
/// The cell shared by all other threads.
const SHARED: usize = OWNED;
pub(super) const CELLS: usize = OWNED + 1;

/// The cell of the current thread.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Slot(usize);

/// A bit for each cell that has an owner.
static TAKEN: AtomicU32 = AtomicU32::new(0);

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
        TAKEN.fetch_and(!(1 << self.0), Ordering::Release);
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

    pub(super) fn index(self) -> usize {
        self.0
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

#[cold]
fn claim() -> Slot {
    // Use the shared cell until the destructor that releases the owned cell is registered.
    MINE.set(SHARED);
    let taken = TAKEN.fetch_update(Ordering::Acquire, Ordering::Relaxed, |taken| {
        let free = (!taken).trailing_zeros();
        ((free as usize) < OWNED).then_some(taken | 1 << free)
    });
    let Ok(before) = taken else {
        return Slot(SHARED);
    };
    let ownership = Ownership((!before).trailing_zeros() as usize);
    let mine = ownership.0;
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
    fn an_owned_cell_has_one_owner() {
        let threads = 3 * OWNED;
        let all_have_one = Barrier::new(threads);
        let slots = std::thread::scope(|scope| {
            let running: Vec<_> = (0..threads)
                .map(|_| {
                    scope.spawn(|| {
                        let slot = Slot::of_this_thread();
                        all_have_one.wait();
                        assert_eq!(slot, Slot::of_this_thread());
                        slot.index()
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
    }
}
