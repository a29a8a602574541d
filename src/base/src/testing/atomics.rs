//! The atomics of tests and the simulator. A thread can be preempted before each operation.

use std::sync::atomic::{self, Ordering};

use super::interleave::allow_preemption;
use crate::hooks::PreemptionPoint;

/// Forwards each operation. `Deref` would preempt before the arguments are evaluated, and so never
/// between the two operations of `a.store(a.load(..) + 1, ..)`.
macro_rules! operations {
    ($($name:ident($($argument:ident: $type:ty),+) $(-> $result:ty)?;)*) => {$(
        #[inline]
        pub fn $name(&self, $($argument: $type),+) $(-> $result)? {
            allow_preemption(PreemptionPoint::BeforeAtomic);
            self.0.$name($($argument),+)
        }
    )*};
}

macro_rules! atomic {
    ($name:ident, $value:ty, [$($modify:ident),+]) => {
        #[derive(Debug, Default)]
        pub struct $name(atomic::$name);

        impl From<$value> for $name {
            fn from(value: $value) -> Self {
                Self::new(value)
            }
        }

        impl $name {
            pub const fn new(value: $value) -> Self {
                Self(atomic::$name::new(value))
            }

            pub fn get_mut(&mut self) -> &mut $value {
                self.0.get_mut()
            }

            operations! {
                load(order: Ordering) -> $value;
                store(value: $value, order: Ordering);
                $($modify(value: $value, order: Ordering) -> $value;)+
                compare_exchange(current: $value, new: $value, success: Ordering, failure: Ordering)
                    -> Result<$value, $value>;
                try_update(set: Ordering, fetch: Ordering, change: impl FnMut($value) -> Option<$value>)
                    -> Result<$value, $value>;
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
