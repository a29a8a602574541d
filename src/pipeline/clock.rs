//! The pipeline's two clocks: a monotonic one for sessions, and wall-clock time for transactions.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// Monotonic time since the server started.
#[derive(Clone, Copy)]
pub(crate) struct SessionClock(Instant);

impl SessionClock {
    pub fn start() -> SessionClock {
        SessionClock(Instant::now())
    }

    #[inline]
    pub fn at(self, instant: Instant) -> Duration {
        instant - self.0
    }

    #[inline]
    pub fn now(self) -> Duration {
        self.0.elapsed()
    }
}

/// Milliseconds since the Unix epoch.
pub fn wall_ms() -> i64 {
    SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .map_or(0, |d| d.as_millis() as i64)
}
