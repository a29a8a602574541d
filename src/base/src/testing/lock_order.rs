//! Tracks the locks that each thread holds, and panics if a thread takes one against the order of
//! [`Rank`].

use std::cell::RefCell;
use std::fmt;
use std::panic::Location;

use super::interleave::allow_preemption;
#[cfg(feature = "loom")]
use super::weak_memory::{self, Locked};
use crate::hooks::PreemptionPoint;
use crate::locks::Rank;

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Access {
    Shared,
    Exclusive,
}

#[derive(Clone, Copy, PartialEq)]
struct Taken {
    rank: Rank,
    access: Access,
    at: &'static Location<'static>,
    contents: &'static str,
}

thread_local! {
    static HELD: RefCell<Vec<Taken>> = const { RefCell::new(Vec::new()) };
}

impl Taken {
    #[track_caller]
    fn here<T>(rank: Rank, access: Access) -> Taken {
        Taken {
            rank,
            access,
            at: Location::caller(),
            contents: std::any::type_name::<T>(),
        }
    }

    /// The held lock under which the thread must not wait for this one.
    fn conflict(self, held: &[Taken]) -> Option<Taken> {
        let tree = held
            .iter()
            .find(|one| one.rank == Rank::Tree)
            .map(|tree| tree.access);
        let allows = |outer: &Taken| match (outer.rank, self.rank) {
            (Rank::Watchers, Rank::Connection) => tree == Some(Access::Exclusive),
            (Rank::Connection | Rank::Prep, Rank::Watchers) => tree.is_some(),
            (outer, inner) => outer < inner,
        };
        held.iter().copied().find(|outer| !allows(outer))
    }

    fn check(self) {
        // The threads of a scenario share one list.
        #[cfg(feature = "loom")]
        if weak_memory::is_in_scenario() {
            return;
        }

        if let Ok(Some(outer)) = HELD.try_with(|held| self.conflict(&held.borrow()))
            && !std::thread::panicking()
        {
            panic!("wrong lock order: {self} is taken under {outer}; see base::locks::Rank");
        }
    }

    fn add(self) {
        let _ = HELD.try_with(|held| held.borrow_mut().push(self));
    }

    fn remove(self) {
        let _ = HELD.try_with(|held| {
            let mut held = held.borrow_mut();
            held.iter()
                .rposition(|one| *one == self)
                .map(|at| held.remove(at))
        });
    }
}

impl fmt::Display for Taken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} ({} at {})", self.rank, self.contents, self.at)
    }
}

/// Counts a lock as held by this thread, until dropped.
pub(super) struct Held(Taken, #[cfg(feature = "loom")] Locked);

impl Held {
    /// For a lock that the thread has got without the risk of a deadlock.
    #[track_caller]
    pub(super) fn new<T>(rank: Rank, access: Access) -> Held {
        let taken = Taken::here::<T>(rank, access);
        taken.add();
        Held(
            taken,
            #[cfg(feature = "loom")]
            Locked::NOTHING,
        )
    }

    /// Also holds the lock's twin in `loom`.
    #[cfg(feature = "loom")]
    pub(super) fn with(mut self, twin: Locked) -> Held {
        self.1 = twin;
        self
    }

    /// For a lock that the thread is about to wait for.
    #[track_caller]
    pub(super) fn after_check<T>(rank: Rank, access: Access) -> Held {
        Taken::here::<T>(rank, access).check();
        Held::new::<T>(rank, access)
    }

    /// Runs `work`, which releases the lock and takes the lock again.
    pub(super) fn released<U>(&self, work: impl FnOnce() -> U) -> U {
        self.0.remove();
        self.0.check();
        let done = work();
        self.0.add();
        done
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        self.0.remove();
        allow_preemption(PreemptionPoint::AfterUnlock);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use crate::locks::Rank::{self, Connection, Leaf, Log, Prep, Tree, Watchers};
    use crate::locks::{Condvar, Mutex};

    /// Whether this thread may nest new locks of these ranks.
    fn allows(ranks: &[Rank]) -> bool {
        let nest = || {
            let locks = Vec::from_iter(ranks.iter().map(|rank| rank.mutex(())));
            let _guards = Vec::from_iter(locks.iter().map(Mutex::lock));
        };
        std::panic::catch_unwind(nest).is_ok()
    }

    #[test]
    fn only_ascending_ranks_nest() {
        assert!(!allows(&[Tree, Log]));
        assert!(!allows(&[Connection, Connection]));
        assert!(allows(&[Log, Tree, Connection, Leaf]));
    }

    #[test]
    #[should_panic(expected = "wrong lock order: Leaf (u16 at")]
    fn a_plain_lock_is_a_leaf() {
        let outer = Mutex::new(0u8);
        let inner = Mutex::<u16>::default();
        let _guards = (outer.lock(), inner.lock());
    }

    #[test]
    fn the_tree_lock_decides_between_watchers_and_connections() {
        let tree = Tree.rw_lock(());
        let both = || [[Connection, Watchers], [Watchers, Connection]].map(|ranks| allows(&ranks));
        assert_eq!(both(), [false, false]);
        let reading = tree.read();
        assert_eq!(both(), [true, false]);
        drop(reading);
        let _writing = tree.write();
        assert_eq!(both(), [true, true]);
    }

    #[test]
    fn try_lock_is_free_but_counts_as_held() {
        let tree = Tree.mutex(());
        let prep = Prep.mutex(());
        let first = prep.lock();
        let _second = tree.try_lock();
        drop(first);
        assert!(allows(&[Connection]));
        assert!(!allows(&[Log]));
    }

    #[test]
    #[should_panic(expected = "wrong lock order: Prep")]
    fn a_wait_takes_its_lock_again() {
        let prep = Prep.mutex(());
        let leaf = Mutex::new(());
        let mut outer = prep.lock();
        let _inner = leaf.lock();
        Condvar::new().wait_for(&mut outer, Duration::ZERO);
    }
}
