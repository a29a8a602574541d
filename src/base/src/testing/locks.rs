//! The locks of tests and the simulator. They assert the lock order. A thread can be preempted
//! before it takes one and after it releases one, and the seed decides which thread runs next.

use std::ops::{Deref, DerefMut};
use std::time::{Duration, Instant};

use parking_lot::WaitTimeoutResult;

use super::interleave::{allow_preemption, lock_interleaved};
use super::lock_order::{Access, Held};
#[cfg(feature = "loom")]
use super::weak_memory::Locked;
use crate::hooks::{self, PreemptionPoint};
use crate::locks::Rank;

impl Rank {
    pub const fn mutex<T>(self, value: T) -> Mutex<T> {
        let inner = parking_lot::Mutex::new(value);
        Mutex { rank: self, inner }
    }

    pub const fn rw_lock<T>(self, value: T) -> RwLock<T> {
        let inner = parking_lot::RwLock::new(value);
        RwLock { rank: self, inner }
    }
}

#[derive(Debug, Default)]
pub struct Mutex<T> {
    rank: Rank,
    inner: parking_lot::Mutex<T>,
}

impl<T> Mutex<T> {
    pub const fn new(value: T) -> Self {
        Rank::Leaf.mutex(value)
    }

    #[track_caller]
    pub fn lock(&self) -> MutexGuard<'_, T> {
        let held = Held::after_check::<T>(self.rank, Access::Exclusive);
        #[cfg(feature = "loom")]
        let held = held.with(Locked::lock(self));
        let inner = lock_interleaved(|| self.inner.try_lock()).unwrap_or_else(|| self.inner.lock());
        Guard { inner, held }
    }

    #[track_caller]
    pub fn try_lock(&self) -> Option<MutexGuard<'_, T>> {
        allow_preemption(PreemptionPoint::BeforeLock);
        // Simulated clients are too few to collide at the watch table, and would never queue a
        // watch.
        if self.rank == Rank::Watchers && hooks::feigns_contention() {
            return None;
        }

        #[cfg(feature = "loom")]
        let twin = Locked::try_lock(self)?;
        let inner = self.inner.try_lock()?;
        let held = Held::new::<T>(self.rank, Access::Exclusive);
        #[cfg(feature = "loom")]
        let held = held.with(twin);
        Some(Guard { inner, held })
    }

    #[track_caller]
    pub fn try_lock_until(&self, deadline: Instant) -> Option<MutexGuard<'_, T>> {
        allow_preemption(PreemptionPoint::BeforeLock);
        let inner = self.inner.try_lock_until(deadline)?;
        let held = Held::new::<T>(self.rank, Access::Exclusive);
        Some(Guard { inner, held })
    }

    pub fn is_locked(&self) -> bool {
        self.inner.is_locked()
    }

    pub fn get_mut(&mut self) -> &mut T {
        self.inner.get_mut()
    }

    pub fn into_inner(self) -> T {
        self.inner.into_inner()
    }
}

#[derive(Debug, Default)]
pub struct RwLock<T> {
    rank: Rank,
    inner: parking_lot::RwLock<T>,
}

impl<T> RwLock<T> {
    pub const fn new(value: T) -> Self {
        Rank::Leaf.rw_lock(value)
    }

    #[track_caller]
    pub fn read(&self) -> RwLockReadGuard<'_, T> {
        let held = Held::after_check::<T>(self.rank, Access::Shared);
        let inner = lock_interleaved(|| self.inner.try_read()).unwrap_or_else(|| self.inner.read());
        Guard { inner, held }
    }

    #[track_caller]
    pub fn try_read(&self) -> Option<RwLockReadGuard<'_, T>> {
        allow_preemption(PreemptionPoint::BeforeLock);
        let inner = self.inner.try_read()?;
        let held = Held::new::<T>(self.rank, Access::Shared);
        Some(Guard { inner, held })
    }

    #[track_caller]
    pub fn write(&self) -> RwLockWriteGuard<'_, T> {
        let held = Held::after_check::<T>(self.rank, Access::Exclusive);
        let inner =
            lock_interleaved(|| self.inner.try_write()).unwrap_or_else(|| self.inner.write());
        Guard { inner, held }
    }

    pub fn get_mut(&mut self) -> &mut T {
        self.inner.get_mut()
    }

    pub fn into_inner(self) -> T {
        self.inner.into_inner()
    }
}

#[must_use = "the lock is released when the guard is dropped"]
pub struct Guard<G> {
    inner: G,
    /// Dropped after `inner`, so that the thread is preempted with the lock released.
    held: Held,
}

pub type MutexGuard<'a, T> = Guard<parking_lot::MutexGuard<'a, T>>;
pub type RwLockReadGuard<'a, T> = Guard<parking_lot::RwLockReadGuard<'a, T>>;
pub type RwLockWriteGuard<'a, T> = Guard<parking_lot::RwLockWriteGuard<'a, T>>;

impl<G: Deref> Deref for Guard<G> {
    type Target = G::Target;

    fn deref(&self) -> &G::Target {
        &self.inner
    }
}

impl<G: DerefMut> DerefMut for Guard<G> {
    fn deref_mut(&mut self) -> &mut G::Target {
        &mut self.inner
    }
}

impl<T> MutexGuard<'_, T> {
    pub fn unlock_fair(guard: Self) {
        parking_lot::MutexGuard::unlock_fair(guard.inner);
    }

    pub fn bump(guard: &mut Self) {
        guard
            .held
            .released(|| parking_lot::MutexGuard::bump(&mut guard.inner));
    }

    pub fn unlocked<U>(guard: &mut Self, work: impl FnOnce() -> U) -> U {
        guard
            .held
            .released(|| parking_lot::MutexGuard::unlocked(&mut guard.inner, work))
    }
}

impl<T> RwLockWriteGuard<'_, T> {
    pub fn unlock_fair(guard: Self) {
        parking_lot::RwLockWriteGuard::unlock_fair(guard.inner);
    }
}

#[derive(Debug, Default)]
pub struct Condvar(parking_lot::Condvar);

impl Condvar {
    pub const fn new() -> Condvar {
        Condvar(parking_lot::Condvar::new())
    }

    pub fn notify_one(&self) -> bool {
        self.0.notify_one()
    }

    pub fn notify_all(&self) -> usize {
        self.0.notify_all()
    }

    pub fn wait<T>(&self, guard: &mut MutexGuard<'_, T>) {
        guard.held.released(|| self.0.wait(&mut guard.inner));
    }

    pub fn wait_while<T>(&self, guard: &mut MutexGuard<'_, T>, holds: impl Fn(&mut T) -> bool) {
        while holds(guard) {
            self.wait(guard);
        }
    }

    pub fn wait_for<T>(&self, guard: &mut MutexGuard<'_, T>, time: Duration) -> WaitTimeoutResult {
        guard
            .held
            .released(|| self.0.wait_for(&mut guard.inner, time))
    }

    pub fn wait_until<T>(&self, guard: &mut MutexGuard<'_, T>, end: Instant) -> WaitTimeoutResult {
        guard
            .held
            .released(|| self.0.wait_until(&mut guard.inner, end))
    }
}
