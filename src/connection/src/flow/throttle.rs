//! Java's optional limits on requests: `request_throttle_max_requests` and `largeRequestMaxBytes`.
//! A request holds its share of both until its response, and releases them on drop, so no exit path
//! can leak them. Corresponds to Java's `RequestThrottler` and the large-request accounting in
//! `ZooKeeperServer`.
//!
//! These are separate from [`admission`](super::admission) because clients can see how they react:
//! the throttle also delays reads and drops stale requests, and too many large requests close a
//! connection.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use base::atomics::{AtomicUsize, Ordering};
use base::time::AsMillis;
use config::RequestThrottleSettings;
use proto::OpCode;
use telemetry::metrics::Metrics;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Sleep;

/// A permit for one in-flight request.
pub struct ThrottlePermit(#[expect(dead_code)] OwnedSemaphorePermit);

/// Limits the requests in flight to `request_throttle_max_requests`.
pub struct RequestThrottle {
    settings: RequestThrottleSettings,
    permits: Arc<Semaphore>,
}

/// A request at the throttle.
pub(crate) struct Arrival {
    pub op: OpCode,
    /// The time since the request's last byte was received.
    pub age: Duration,
    pub session_timeout: Duration,
    pub is_peer_gone: bool,
}

/// The throttle's decision for a request.
pub(crate) enum Verdict {
    Run(ThrottlePermit),
    /// The request gets `ThrottledOp`.
    TooLate(ThrottlePermit),
    Wait,
    /// The connection is closed.
    Stale,
}

impl RequestThrottle {
    pub fn new(settings: RequestThrottleSettings) -> RequestThrottle {
        let permits = settings.requests_max.min(Semaphore::MAX_PERMITS);
        RequestThrottle {
            permits: Arc::new(Semaphore::new(permits)),
            settings,
        }
    }

    /// Decides whether a request runs, waits for a permit, fails because it has waited too long, or
    /// is dropped as stale. Updates Java's metrics. `granted` is a permit that the connection
    /// already has.
    pub(crate) fn judge(
        &self,
        request: &Arrival,
        granted: Option<ThrottlePermit>,
        metrics: &Metrics,
    ) -> Verdict {
        let Arrival { op, age, .. } = *request;
        let is_stale = self.is_stale(op, request.is_peer_gone, age, request.session_timeout);
        if is_stale && self.settings.drop_stale {
            metrics.stale_requests_dropped.add(1);
            return Verdict::Stale;
        }

        let Some(permit) = granted.or_else(|| self.try_enter()) else {
            metrics.request_throttle_wait_count.add(1);
            return Verdict::Wait;
        };

        if is_stale {
            metrics.stale_requests.add(1);
        }
        let queue_time = &metrics.request_throttle_queue_time_ms;
        queue_time.record(age.millis_i64());

        if self.is_too_late(op, age) {
            Verdict::TooLate(permit)
        } else {
            Verdict::Run(permit)
        }
    }

    pub fn try_enter(&self) -> Option<ThrottlePermit> {
        let permit = self.permits.clone().try_acquire_owned();
        permit.ok().map(ThrottlePermit)
    }

    /// Joins the FIFO queue for permits.
    pub(super) fn join(&self) -> Waiter {
        Waiter {
            permits: self.permits.clone(),
            acquiring: None,
            interval: self.settings.stall,
            next_check: Box::pin(tokio::time::sleep(self.settings.stall)),
        }
    }

    /// Whether nobody waits for the response any more. A closeSession is never stale: it must take
    /// effect even if the client is gone.
    fn is_stale(&self, op: OpCode, peer_gone: bool, age: Duration, timeout: Duration) -> bool {
        let settings = &self.settings;
        let is_abandoned = settings.stale_connection_check && peer_gone;
        let has_timed_out = settings.stale_latency_check && age > timeout;
        op != OpCode::CLOSE_SESSION && (is_abandoned || has_timed_out)
    }

    /// Whether the request has waited for longer than `throttled_op_wait_time`. Exempts requests
    /// that open, keep alive or close a session, and setWatches, which clients assume to succeed.
    fn is_too_late(&self, op: OpCode, waited: Duration) -> bool {
        self.settings.op_wait.is_some_and(|max| waited > max)
            && !matches!(
                op,
                OpCode::PING
                    | OpCode::CREATE_SESSION
                    | OpCode::CLOSE_SESSION
                    | OpCode::SET_WATCHES
                    | OpCode::SET_WATCHES2
            )
    }
}

/// A connection in the throttle's queue. Dropping the waiter returns a permit that was granted but
/// not taken.
pub(super) struct Waiter {
    permits: Arc<Semaphore>,
    acquiring: Option<Pin<Box<dyn Future<Output = Option<ThrottlePermit>> + Send>>>,
    interval: Duration,
    next_check: Pin<Box<Sleep>>,
}

impl Waiter {
    /// Ready with a permit, or without one when it is time to check whether the request is stale.
    pub(crate) fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Option<ThrottlePermit>> {
        let acquiring = self.acquiring.get_or_insert_with(|| {
            let permits = self.permits.clone();
            Box::pin(async move { permits.acquire_owned().await.ok().map(ThrottlePermit) })
        });
        if let Poll::Ready(permit) = acquiring.as_mut().poll(cx) {
            self.acquiring = None;
            return Poll::Ready(permit);
        }

        ready!(self.next_check.as_mut().poll(cx));
        let next = tokio::time::Instant::now() + self.interval;
        self.next_check.as_mut().reset(next);
        Poll::Ready(None)
    }
}

/// What a connection remembers while the throttle blocks its requests: when their bytes arrived,
/// and the outcome of the last wait.
pub struct Waited {
    /// Length and arrival time of each chunk of input, oldest first.
    arrivals: VecDeque<(usize, Instant)>,
    pub is_peer_gone: bool,
    pub permit: Option<ThrottlePermit>,
}

/// Limit on the remembered chunks of input. Further chunks are merged into the last one, which
/// underestimates their age.
const ARRIVALS_MAX: usize = 64;

impl Waited {
    pub fn new(bytes: usize, now: Instant) -> Waited {
        Waited {
            arrivals: VecDeque::from([(bytes, now)]),
            is_peer_gone: false,
            permit: None,
        }
    }

    pub fn record_arrival(&mut self, bytes: usize, now: Instant) {
        let is_full = self.arrivals.len() >= ARRIVALS_MAX;
        match self.arrivals.back_mut() {
            Some(last) if is_full => *last = (last.0 + bytes, now),
            _ => self.arrivals.push_back((bytes, now)),
        }
    }

    /// Removes the oldest `bytes`.
    pub fn consume(&mut self, mut bytes: usize) {
        while let Some(first) = self.arrivals.front_mut() {
            if first.0 > bytes {
                first.0 -= bytes;
                break;
            }
            bytes -= first.0;
            self.arrivals.pop_front();
        }
    }

    /// How long the frame that ends at offset `end` has waited.
    pub fn age(&self, end: usize, now: Instant) -> Duration {
        let mut bytes = 0;
        let chunk = self.arrivals.iter().find(|(len, _)| {
            bytes += len;
            bytes >= end
        });
        chunk.map_or(Duration::ZERO, |(_, at)| now.saturating_duration_since(*at))
    }
}

/// The byte budget for in-flight large requests.
pub struct LargeRequests {
    threshold: usize,
    bytes_max: usize,
    /// The bytes of the large requests in flight. Publishes nothing: the addition alone decides
    /// whether a request fits.
    bytes: Arc<AtomicUsize>,
}

/// One large request's share of the budget.
pub struct Large {
    bytes: usize,
    all: Arc<AtomicUsize>,
}

/// A large request does not fit into the budget.
#[derive(Debug)]
pub struct OverBudget;

impl Drop for Large {
    fn drop(&mut self) {
        self.all.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

impl LargeRequests {
    pub(crate) fn new(threshold: usize, bytes_max: usize) -> LargeRequests {
        LargeRequests {
            threshold,
            bytes_max,
            bytes: Arc::default(),
        }
    }

    /// Whether a request of this length would be admitted now.
    #[inline]
    pub fn has_space(&self, len: usize) -> bool {
        len <= self.threshold
            || self.bytes.load(Ordering::Relaxed).saturating_add(len) <= self.bytes_max
    }

    /// Takes a request's share of the budget, if the request is large.
    #[inline]
    pub fn enter(&self, len: usize) -> Result<Option<Large>, OverBudget> {
        if len <= self.threshold {
            return Ok(None);
        }
        self.enter_large(len)
    }

    #[cold]
    fn enter_large(&self, len: usize) -> Result<Option<Large>, OverBudget> {
        // If the request does not fit, dropping this share subtracts its bytes again.
        let large = Large {
            bytes: len,
            all: self.bytes.clone(),
        };
        let before = self.bytes.fetch_add(len, Ordering::Relaxed);
        if before.saturating_add(len) > self.bytes_max {
            return Err(OverBudget);
        }
        Ok(Some(large))
    }
}

/// The throttle permit and the large-request share that a request holds until its response.
pub struct Ticket {
    _permit: Option<ThrottlePermit>,
    _large: Option<Large>,
}

/// A request's permits. `None` in the common case that nothing is held, which avoids an allocation.
pub type HeldPermits = Option<Box<Ticket>>;

/// Bundles what a request holds until its response.
#[inline]
pub fn held(permit: Option<ThrottlePermit>, large: Option<Large>) -> HeldPermits {
    if permit.is_none() && large.is_none() {
        return None;
    }
    Some(Box::new(Ticket {
        _permit: permit,
        _large: large,
    }))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::task::Waker;

    use super::*;

    fn settings() -> RequestThrottleSettings {
        RequestThrottleSettings {
            requests_max: 2,
            stall: Duration::from_millis(100),
            drop_stale: true,
            stale_connection_check: true,
            stale_latency_check: false,
            op_wait: Some(Duration::from_millis(50)),
        }
    }

    #[test]
    fn permits_are_exhausted_and_released() {
        let throttle = RequestThrottle::new(settings());
        let first = throttle.try_enter().unwrap();
        let second = held(throttle.try_enter(), None);
        assert!(second.is_some());
        assert!(throttle.try_enter().is_none());
        drop(first);
        assert!(throttle.try_enter().is_some());
        drop(second);
    }

    #[tokio::test]
    async fn permits_are_fifo_and_cancelled_waiter_holds_none() {
        let throttle = RequestThrottle::new(RequestThrottleSettings {
            requests_max: 1,
            stall: Duration::from_hours(1),
            ..settings()
        });
        let mut cx = Context::from_waker(Waker::noop());
        let permit = throttle.try_enter();
        let mut patient = throttle.join();
        let mut second = throttle.join();
        assert!(patient.poll(&mut cx).is_pending());
        assert!(second.poll(&mut cx).is_pending());
        drop(permit);
        assert!(throttle.try_enter().is_none());
        assert!(second.poll(&mut cx).is_pending());
        // This waiter was granted the permit but never took it.
        drop(patient);
        let Poll::Ready(Some(permit)) = second.poll(&mut cx) else {
            panic!("the permit was lost");
        };
        assert!(throttle.try_enter().is_none());
        drop(permit);
        assert!(throttle.try_enter().is_some());
    }

    #[test]
    fn requests_go_stale_on_disconnect_or_timeout() {
        let timeout = Duration::from_secs(1);
        let longer = Duration::from_millis(1001);
        let throttle = RequestThrottle::new(settings());
        assert!(!throttle.is_stale(OpCode::GET_DATA, false, longer, timeout));
        assert!(throttle.is_stale(OpCode::GET_DATA, true, Duration::ZERO, timeout));
        assert!(throttle.is_stale(OpCode::PING, true, Duration::ZERO, timeout));
        assert!(!throttle.is_stale(OpCode::CLOSE_SESSION, true, longer, timeout));
        let by_age = RequestThrottle::new(RequestThrottleSettings {
            stale_connection_check: false,
            stale_latency_check: true,
            ..settings()
        });
        assert!(!by_age.is_stale(OpCode::CREATE, true, timeout, timeout));
        assert!(by_age.is_stale(OpCode::CREATE, false, longer, timeout));
        assert!(!by_age.is_stale(OpCode::CLOSE_SESSION, false, longer, timeout));
    }

    #[test]
    fn a_frame_is_as_old_as_its_last_byte() {
        let at = |ms| Duration::from_millis(ms);
        let began = Instant::now();
        let mut waited = Waited::new(10, began);
        waited.record_arrival(5, began + at(100));
        waited.record_arrival(5, began + at(200));
        let now = began + at(1000);
        for (end, age) in [
            (1, 1000),
            (10, 1000),
            (11, 900),
            (15, 900),
            (16, 800),
            (21, 0),
        ] {
            assert_eq!(waited.age(end, now), at(age), "{end}");
        }
        waited.consume(12);
        assert_eq!(waited.age(3, now), at(900));
        assert_eq!(waited.age(4, now), at(800));
        waited.consume(3);
        assert_eq!(waited.age(1, now), at(800));
        waited.consume(100);
        assert_eq!(waited.age(1, now), at(0));
    }

    #[test]
    fn arrival_list_is_bounded() {
        let began = Instant::now();
        let mut waited = Waited::new(1, began);
        for ms in 0..1000 {
            waited.record_arrival(1, began + Duration::from_millis(ms));
        }
        assert_eq!(waited.arrivals.len(), ARRIVALS_MAX);
        let now = began + Duration::from_millis(999);
        assert_eq!(waited.age(1001, now), Duration::ZERO);
        assert_eq!(waited.age(1, now), Duration::from_millis(999));
    }

    #[test]
    fn session_requests_are_exempt_from_wait_limit() {
        let throttle = RequestThrottle::new(settings());
        let limit = Duration::from_millis(50);
        let long = Duration::from_millis(51);
        assert!(!throttle.is_too_late(OpCode::CREATE, limit));
        for op in [
            OpCode::CREATE,
            OpCode::GET_DATA,
            OpCode::SYNC,
            OpCode::MULTI,
        ] {
            assert!(throttle.is_too_late(op, long), "{op:?}");
        }
        for op in [
            OpCode::PING,
            OpCode::CREATE_SESSION,
            OpCode::CLOSE_SESSION,
            OpCode::SET_WATCHES,
            OpCode::SET_WATCHES2,
        ] {
            assert!(!throttle.is_too_late(op, long), "{op:?}");
        }
        let off = RequestThrottle::new(RequestThrottleSettings {
            op_wait: None,
            ..settings()
        });
        assert!(!off.is_too_late(OpCode::CREATE, Duration::from_hours(1)));
    }

    #[test]
    fn large_requests_hold_budget_until_dropped() {
        let large = LargeRequests::new(100, 250);
        assert!(large.enter(100).unwrap().is_none());
        assert!(large.has_space(250) && !large.has_space(251) && large.has_space(100));
        let first = large.enter(150).unwrap();
        assert!(first.is_some());
        assert!(!large.has_space(101));
        assert!(large.enter(101).is_err());
        // A rejected request holds no budget.
        let second = held(None, large.enter(100).unwrap());
        assert!(second.is_none());
        drop(first);
        assert!(held(None, large.enter(250).unwrap()).is_some());
        assert!(large.has_space(250));
    }

    #[test]
    fn huge_lengths_do_not_overflow() {
        let large = LargeRequests::new(1, usize::MAX);
        let _first = large.enter(2).unwrap();
        assert!(large.has_space(usize::MAX));
        assert!(LargeRequests::new(usize::MAX, 0).has_space(usize::MAX - 1));
    }
}
