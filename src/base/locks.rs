//! The server's locks, from parking_lot. No other crate of the server depends on parking_lot, so every lock comes from
//! here. In simulator builds a thread can be preempted before taking a lock, and the seed decides which thread runs
//! next.

pub use parking_lot::{Condvar, MutexGuard, RwLockReadGuard, RwLockWriteGuard};
#[cfg(not(any(test, feature = "testing")))]
pub use parking_lot::{Mutex, RwLock};
#[cfg(any(test, feature = "testing"))]
pub use preemptible::{Mutex, RwLock};

#[cfg(any(test, feature = "testing"))]
mod preemptible {
    use parking_lot::{MutexGuard, RwLockReadGuard, RwLockWriteGuard};

    use crate::hooks::may_preempt;
    use crate::interleave::lock_interleaved;

    #[derive(Debug, Default)]
    pub struct Mutex<T>(parking_lot::Mutex<T>);

    impl<T> Mutex<T> {
        pub const fn new(value: T) -> Self {
            Mutex(parking_lot::Mutex::new(value))
        }

        pub fn lock(&self) -> MutexGuard<'_, T> {
            lock_interleaved(|| self.0.try_lock()).unwrap_or_else(|| self.0.lock())
        }

        pub fn try_lock(&self) -> Option<MutexGuard<'_, T>> {
            may_preempt();
            self.0.try_lock()
        }

        pub fn try_lock_until(&self, deadline: std::time::Instant) -> Option<MutexGuard<'_, T>> {
            may_preempt();
            self.0.try_lock_until(deadline)
        }

        pub fn is_locked(&self) -> bool {
            self.0.is_locked()
        }

        pub fn get_mut(&mut self) -> &mut T {
            self.0.get_mut()
        }

        pub fn into_inner(self) -> T {
            self.0.into_inner()
        }
    }

    #[derive(Debug, Default)]
    pub struct RwLock<T>(parking_lot::RwLock<T>);

    impl<T> RwLock<T> {
        pub const fn new(value: T) -> Self {
            RwLock(parking_lot::RwLock::new(value))
        }

        pub fn read(&self) -> RwLockReadGuard<'_, T> {
            lock_interleaved(|| self.0.try_read()).unwrap_or_else(|| self.0.read())
        }

        pub fn try_read(&self) -> Option<RwLockReadGuard<'_, T>> {
            may_preempt();
            self.0.try_read()
        }

        pub fn write(&self) -> RwLockWriteGuard<'_, T> {
            lock_interleaved(|| self.0.try_write()).unwrap_or_else(|| self.0.write())
        }

        pub fn get_mut(&mut self) -> &mut T {
            self.0.get_mut()
        }

        pub fn into_inner(self) -> T {
            self.0.into_inner()
        }
    }
}
