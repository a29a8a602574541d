//! Hashers for the server's hash tables. Seeds are random, so that clients cannot choose colliding
//! names. Simulator builds use fixed seeds, because iteration order must be the same on every
//! replay.

#[cfg(any(test, feature = "testing"))]
pub use foldhash::{fast::FixedState as RandomState, quality::FixedState as QualityState};
#[cfg(not(any(test, feature = "testing")))]
pub use foldhash::{fast::RandomState, quality::RandomState as QualityState};
