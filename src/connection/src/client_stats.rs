//! The counters of one connection, which `cons` shows and `crst` resets.

use std::sync::atomic::{AtomicI32, AtomicI64, AtomicU64, Ordering};

use base::ids::{AtomicZxid, Zxid};
use base::time::{AtomicTime, SessionClock, SessionTime};

#[derive(Default)]
pub struct ClientStats {
    pub received: AtomicU64,
    pub sent: AtomicU64,
    pub last_op: AtomicI32,
    pub last_xid: AtomicI32,
    pub last_zxid: AtomicZxid,
    pub last_response_at: AtomicTime<SessionClock>,
    pub last_latency_ms: AtomicI64,
    pub min_latency_ms: AtomicI64,
    pub max_latency_ms: AtomicI64,
    pub total_latency_ms: AtomicI64,
    pub answered: AtomicU64,
}

impl ClientStats {
    /// Counts `count` responses, each of which took `latency_ms`.
    #[inline]
    pub fn record_response(&self, count: u64, latency_ms: i64, zxid: Zxid, now: SessionTime) {
        self.sent.fetch_add(count, Ordering::Relaxed);
        self.answered.fetch_add(count, Ordering::Relaxed);
        self.last_zxid.store(zxid, Ordering::Relaxed);
        self.last_response_at.store(now, Ordering::Relaxed);
        self.last_latency_ms.store(latency_ms, Ordering::Relaxed);

        // Most responses take under a millisecond and can skip these atomic operations.
        if latency_ms > 0 {
            self.total_latency_ms
                .fetch_add(latency_ms * count as i64, Ordering::Relaxed);
            self.max_latency_ms.fetch_max(latency_ms, Ordering::Relaxed);
        }
        if latency_ms < self.min_latency_ms.load(Ordering::Relaxed) {
            self.min_latency_ms.fetch_min(latency_ms, Ordering::Relaxed);
        }
    }

    pub fn reset(&self) {
        for counter in [&self.received, &self.sent, &self.answered] {
            counter.store(0, Ordering::Relaxed);
        }
        for counter in [
            &self.last_latency_ms,
            &self.total_latency_ms,
            &self.max_latency_ms,
        ] {
            counter.store(0, Ordering::Relaxed);
        }

        self.min_latency_ms.store(i64::MAX, Ordering::Relaxed);
        self.last_op.store(0, Ordering::Relaxed);
        self.last_xid.store(-1, Ordering::Relaxed);
        self.last_zxid.store(Zxid::NONE, Ordering::Relaxed);
        self.last_response_at
            .store(SessionTime::ZERO, Ordering::Relaxed);
    }
}
