//! The atomics through which the server's threads coordinate.
//!
//! Tests and the simulator can preempt a thread before each operation on one of these. A deployed
//! server has the plain atomics of the standard library. Metrics, and flags that only announce a
//! stop, use those in every build.

pub use std::sync::atomic::Ordering;
#[cfg(not(any(test, feature = "testing")))]
pub use std::sync::atomic::{
    AtomicBool, AtomicI32, AtomicI64, AtomicU8, AtomicU32, AtomicU64, AtomicUsize,
};

#[cfg(any(test, feature = "testing"))]
pub use crate::testing::atomics::{
    AtomicBool, AtomicI32, AtomicI64, AtomicU8, AtomicU32, AtomicU64, AtomicUsize,
};
