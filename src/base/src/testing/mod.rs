//! Helpers for tests and the simulators. Never part of a deployed server.

#[cfg_attr(feature = "loom", path = "loom_atomics.rs")]
pub(crate) mod atomics;
pub mod child_process;
pub mod injected_bug;
pub mod interleave;
mod lock_order;
pub(crate) mod locks;
pub mod rng;
#[cfg(feature = "loom")]
pub mod weak_memory;
