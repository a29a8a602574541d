//! The atomics of a build with `loom`. One that a scenario of [`weak_memory`] creates forwards each
//! operation to its twin in `loom`. All others are plain atomics.

use std::sync::atomic::{self, Ordering};

use super::weak_memory::{self, Atomic};

macro_rules! atomic {
    ($name:ident, $value:ty, [$($modify:ident),+]) => {
        #[derive(Debug)]
        pub struct $name {
            plain: atomic::$name,
            twin: Option<Atomic<loom::sync::atomic::$name>>,
        }

        impl Default for $name {
            fn default() -> Self {
                Self::new(<$value>::default())
            }
        }

        impl From<$value> for $name {
            fn from(value: $value) -> Self {
                Self::new(value)
            }
        }

        impl $name {
            /// Not `const`, so a `static` must be an atomic of the standard library.
            pub fn new(value: $value) -> Self {
                Self {
                    plain: value.into(),
                    twin: Atomic::new(|| value.into()),
                }
            }

            pub fn get_mut(&mut self) -> &mut $value {
                assert!(self.twin.is_none(), "loom cannot lend an atomic's value");
                self.plain.get_mut()
            }

            pub fn load(&self, order: Ordering) -> $value {
                match &self.twin {
                    Some(twin) => twin.load(order, |twin, order| twin.load(order)),
                    None => self.plain.load(order),
                }
            }

            pub fn store(&self, value: $value, order: Ordering) {
                match &self.twin {
                    Some(twin) => twin.store(order, |twin, order| twin.store(value, order)),
                    None => self.plain.store(value, order),
                }
            }

            $(pub fn $modify(&self, value: $value, order: Ordering) -> $value {
                match &self.twin {
                    Some(twin) => twin.modify(order, |twin, order| twin.$modify(value, order)),
                    None => self.plain.$modify(value, order),
                }
            })+

            pub fn compare_exchange(
                &self,
                current: $value,
                new: $value,
                success: Ordering,
                failure: Ordering,
            ) -> Result<$value, $value> {
                let Some(twin) = &self.twin else {
                    return self.plain.compare_exchange(current, new, success, failure);
                };
                let failure = weak_memory::weaken(failure, true, false);
                twin.modify(success, |twin, order| twin.compare_exchange(current, new, order, failure))
            }

            pub fn try_update(
                &self,
                set: Ordering,
                fetch: Ordering,
                mut change: impl FnMut($value) -> Option<$value>,
            ) -> Result<$value, $value> {
                let mut current = self.load(fetch);
                loop {
                    match self.compare_exchange(current, change(current).ok_or(current)?, set, fetch) {
                        Ok(before) => return Ok(before),
                        Err(found) => current = found,
                    }
                }
            }
        }
    };
    ($name:ident, $integer:ty) => {
        atomic!($name, $integer, [swap, fetch_or, fetch_add, fetch_sub, fetch_min, fetch_max]);
    };
}

atomic!(AtomicBool, bool, [swap, fetch_or]);
atomic!(AtomicI32, i32);
atomic!(AtomicI64, i64);
atomic!(AtomicU8, u8);
atomic!(AtomicU32, u32);
atomic!(AtomicU64, u64);
atomic!(AtomicUsize, usize);
