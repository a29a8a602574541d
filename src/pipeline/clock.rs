//! The monotonic clock by which sessions expire.

use std::time::{Duration, Instant};

/// Monotonic time since the server started.
#[derive(Clone, Copy)]
pub(crate) struct SessionClock(Instant);

impl SessionClock {
    pub(crate) fn start() -> SessionClock {
        SessionClock(Instant::now())
    }

    pub(crate) fn started_at(self) -> Instant {
        self.0
    }

    #[inline]
    pub(crate) fn at(self, instant: Instant) -> Duration {
        instant - self.0
    }

    #[inline]
    pub(crate) fn now(self) -> Duration {
        self.0.elapsed()
    }
}
