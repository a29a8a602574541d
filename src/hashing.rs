//! The hashers of the server's tables. Their seeds are random, so that clients cannot choose names that collide. Builds with
//! the simulator have fixed seeds: the order of a table must be the same each time a world is run.

#[cfg(any(test, feature = "sim"))]
pub use foldhash::{fast::FixedState as RandomState, quality::FixedState as QualityState};
#[cfg(not(any(test, feature = "sim")))]
pub use foldhash::{fast::RandomState, quality::RandomState as QualityState};
