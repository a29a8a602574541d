//! What every other crate may use: identifiers, clocks, ranked locks, the memory budget, and the
//! simulator's hooks. This crate does not know what a server records, or how it processes a
//! request.

pub mod address_family;
pub mod atomic_file;
pub mod atomics;
pub mod escape;
pub mod hashing;
pub mod hooks;
pub mod ids;
pub mod java_text;
pub mod locks;
pub mod memory;
mod named_enum;
pub mod threads;
pub mod time;
pub mod time_slice;
pub mod timestamp;
pub mod version;

#[cfg(any(test, feature = "testing"))]
mod testing;
#[cfg(feature = "loom")]
pub use testing::weak_memory;
#[cfg(any(test, feature = "testing"))]
pub use testing::{child_process, injected_bug, interleave, rng};
