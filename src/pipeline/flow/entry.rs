//! Applies the request throttle, which bounds the number of in-flight requests.

use std::time::Duration;

use proto::OpCode;

use super::throttle::RequestThrottle;
use crate::Pipeline;
use crate::connection::client::{Phase, State};
use crate::intake::frames::Batch;

/// The throttle's decision for a request.
pub(crate) enum Entry {
    Now,
    Later,
    Never,
}

impl Pipeline {
    #[cold]
    pub(crate) fn entry(
        &self,
        throttle: &RequestThrottle,
        state: &mut State,
        batch: &mut Batch<'_>,
        frame: &[u8],
        end: usize,
    ) -> Entry {
        let metrics = &self.stats.metrics;
        let op = match (state.phase, frame.get(4..8)) {
            (Phase::New, _) => OpCode::CREATE_SESSION,
            (_, Some(&[a, b, c, d])) => OpCode(i32::from_be_bytes([a, b, c, d])),
            _ => OpCode(0),
        };
        let mut is_stale = false;
        let mut age = Duration::ZERO;
        if let Some(waited) = &mut batch.waited {
            let timeout_ms = state
                .session
                .as_ref()
                .map_or(i32::MAX, |session| session.timeout_ms());
            let timeout = Duration::from_millis(timeout_ms.max(0) as u64);
            age = waited.age(end, batch.now);
            is_stale = throttle.is_stale(op, waited.peer_gone, age, timeout);
            if is_stale && throttle.settings.drop_stale {
                metrics.stale_requests_dropped.add(1);
                state.kill();
                return Entry::Never;
            }
            if batch.place.is_none() {
                batch.place = waited.place.take();
            }
        }
        if batch.place.is_none() {
            batch.place = throttle.try_enter();
        }
        if batch.place.is_none() {
            metrics.request_throttle_wait_count.add(1);
            return Entry::Later;
        }
        if is_stale {
            metrics.stale_requests.add(1);
        }
        metrics
            .request_throttle_queue_time_ms
            .record(age.as_millis() as i64);
        batch.too_late = throttle.is_too_late(op, age);
        Entry::Now
    }
}
