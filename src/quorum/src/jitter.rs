//! Random numbers: for the identity of a new ensemble, and for delays, so that observers that lost
//! the same leader do not all reconnect at once.

use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

use base::time::AsMillis;
use proto::additions::identity::EnsembleId;

/// Returns a random number below `bound`, or zero if `bound` is zero.
pub(crate) fn random_below(bound: u64) -> u64 {
    // Each `RandomState` has different keys.
    let drawn = RandomState::new().hash_one(());
    drawn.checked_rem(bound).unwrap_or(0)
}

/// A random delay below `max`, in whole milliseconds.
pub(crate) fn random_delay(max: Duration) -> Duration {
    Duration::from_millis(random_below(max.millis_u64()))
}

pub(crate) fn fresh_identity() -> EnsembleId {
    EnsembleId(random_below(u64::MAX))
}
