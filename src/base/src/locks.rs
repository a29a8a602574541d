//! The server's locks, and their order. No other crate of the server depends on parking_lot, so
//! every lock comes from here.
//!
//! A lock from `new` or `default` is a leaf: its holder waits for no other lock. Every other
//! lock is created from a [`Rank`]. Tests and the simulator assert the order whenever a thread
//! takes a lock. A deployed server has the plain locks of parking_lot.
//!
//! **These locks are not fair.** A thread that unlocks and at once locks again gets the lock back
//! before a waiting thread has woken up. So a long job that yields between its steps must use
//! `unlock_fair` or `bump`, which hand the lock to the waiting threads. Only a job that reads
//! under an `RwLock` need not, because a waiting writer keeps new readers out.

#[cfg(not(any(test, feature = "testing")))]
pub use parking_lot::{Condvar, Mutex, MutexGuard, RwLock, RwLockReadGuard, RwLockWriteGuard};

#[cfg(any(test, feature = "testing"))]
pub use crate::testing::locks::{
    Condvar, Mutex, MutexGuard, RwLock, RwLockReadGuard, RwLockWriteGuard,
};

/// The lock order. A thread may wait for a lock only if that lock is listed after all locks that
/// the thread holds. So no thread waits for a second lock of one rank. `try_lock` cannot deadlock,
/// and is allowed in any order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Rank {
    /// The state of a monitor that inspects the server: the scan for large znodes, and the
    /// dashboard's request counts.
    Monitor,
    /// Sync's log. The holder is the log writer.
    Log,
    /// The member's combining lock. The holder does the work that `zab` has left for after the core
    /// is released.
    Combiner,
    /// The member's core, around `zab::Peer`.
    Core,
    /// Commit's `applying`, on a member.
    Applying,
    Tree,
    /// The state of one client's connection.
    Connection,
    /// Prep's queue.
    Prep,
    /// The table of connections and watches. The one exception to the order: under the tree's write
    /// lock, finalize takes connections under this lock. The tree's lock keeps the two orders
    /// apart, so a thread that takes this lock under a connection or under prep must hold the
    /// tree's lock too.
    Watchers,
    /// The forwarder's requests that wait for the leader.
    Forwarder,
    /// The member's table of links, or its route to the leader.
    Links,
    /// The packets that one link has yet to send.
    SendQueue,
    /// The state's RocksDB instance.
    Store,
    /// Any other lock under which only the table of sessions and leaves are taken.
    AboveLeaves,
    /// The table of sessions. A new role resets each session's owner under this lock.
    Sessions,
    #[default]
    Leaf,
}

#[cfg(not(any(test, feature = "testing")))]
impl Rank {
    pub const fn mutex<T>(self, value: T) -> Mutex<T> {
        Mutex::new(value)
    }

    pub const fn rw_lock<T>(self, value: T) -> RwLock<T> {
        RwLock::new(value)
    }
}
