//! Measures the log's disk: how long a write usually takes, and how long the current one has taken so far. Only the log
//! writer updates these values; any thread reads them.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

/// A sample counts for at most this much, or twice the average: one stall says nothing about the next writes.
const SAMPLE_CAP_US_MIN: u64 = 500;

/// Points in time are on the session clock.
#[derive(Default)]
pub(crate) struct DiskTimer {
    /// Moving average of the write latency.
    usual_us: AtomicU64,
    /// Start of the current write; 0 if there is none.
    writing_since_us: AtomicU64,
    /// The log writer is a thread that also serves connections.
    is_inline: AtomicBool,
}

impl DiskTimer {
    pub fn usual_latency(&self) -> Duration {
        Duration::from_micros(self.usual_us.load(Ordering::Relaxed))
    }

    pub(super) fn record_latency(&self, latency: Duration) {
        let before = self.usual_us.load(Ordering::Relaxed);
        let sample = (latency.as_micros() as u64).min(SAMPLE_CAP_US_MIN.max(2 * before));
        self.usual_us
            .store((before * 7 + sample) / 8, Ordering::Relaxed);
    }

    pub(super) fn begin_write(&self, now: Duration) {
        let now_us = now.as_micros() as u64;
        self.writing_since_us
            .store(now_us.max(1), Ordering::Relaxed);
    }

    pub(super) fn end_write(&self) {
        self.writing_since_us.store(0, Ordering::Relaxed);
    }

    pub(super) fn writing_since(&self) -> Option<Duration> {
        let since_us = self.writing_since_us.load(Ordering::Relaxed);
        (since_us != 0).then(|| Duration::from_micros(since_us))
    }

    pub(super) fn set_inline(&self, is_inline: bool) {
        self.is_inline.store(is_inline, Ordering::Relaxed);
    }

    pub(super) fn is_inline(&self) -> bool {
        self.is_inline.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
impl DiskTimer {
    pub fn set_usual_latency(&self, latency: Duration) {
        let latency_us = latency.as_micros() as u64;
        self.usual_us.store(latency_us, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn single_slow_write_does_not_mark_disk_slow() {
        let disk = DiskTimer::default();
        let write = |us| {
            disk.record_latency(Duration::from_micros(us));
            disk.usual_latency() <= Duration::from_micros(250)
        };
        assert!((0..50).all(|_| write(200)));
        assert!(write(12_000), "a stall");
        assert!((0..50).all(|_| write(200)));
        assert!(!(0..50).all(|_| write(300)), "the disk has become slow");
        assert!((0..50).any(|_| write(200)), "the disk has recovered");
    }

    #[test]
    fn average_reaches_the_latency_of_a_slow_disk() {
        let disk = DiskTimer::default();
        (0..100).for_each(|_| disk.record_latency(Duration::from_millis(10)));
        assert!(disk.usual_latency() > Duration::from_millis(9));
    }
}
