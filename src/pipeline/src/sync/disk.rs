//! Measures the log's disk: how long a write usually takes, and how long the current one has taken
//! so far. Only the log writer updates these values; any thread reads them.

use std::time::Duration;

use base::atomics::{AtomicBool, AtomicU64, Ordering};

/// An inline write blocks the thread's other connections, so it is allowed only while the disk is
/// at least this fast.
const INLINE_US_MAX: u64 = 250;
/// Cap on a single latency sample: one stall says nothing about the next writes.
const SAMPLE_US_MAX: u64 = 2 * INLINE_US_MAX;

/// The usual write latency of the log's disk, and the start of the current write.
///
/// Points in time count from the start of the pipeline, at a higher resolution than the session
/// clock.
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
    /// Whether the disk is fast enough for an inline write.
    pub(super) fn is_fast(&self) -> bool {
        self.usual_us.load(Ordering::Relaxed) <= INLINE_US_MAX
    }

    pub(super) fn record_latency(&self, latency: Duration) {
        let sample = (latency.as_micros() as u64).min(SAMPLE_US_MAX);
        let before = self.usual_us.load(Ordering::Relaxed);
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

    pub(crate) fn writing_since(&self) -> Option<Duration> {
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
    pub(crate) fn set_usual_latency(&self, latency: Duration) {
        let latency_us = latency.as_micros() as u64;
        self.usual_us.store(latency_us, Ordering::Relaxed);
    }

    pub(crate) fn usual_latency(&self) -> Duration {
        Duration::from_micros(self.usual_us.load(Ordering::Relaxed))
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
            disk.is_fast()
        };
        assert!((0..50).all(|_| write(200)));
        assert!(write(12_000), "a stall");
        assert!((0..50).all(|_| write(200)));
        assert!(!(0..50).all(|_| write(300)), "the disk has become slow");
        assert!((0..50).any(|_| write(200)), "the disk has recovered");
    }
}
