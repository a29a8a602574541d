//! Group commit, throttles, memory and container znodes.
//!
//! Corresponds to the property handling in Java's `RequestThrottler`, `BlueThrottle` and
//! `ContainerManager`.

use base::time::AsMillis;

use crate::settings::{BYTES, COUNT, INT, LONG, NATURAL, POSITIVE, Reader};
use crate::{
    ConnectionThrottleSettings, Container, GroupCommitSettings, Impact, LargeRequestSettings,
    MultiRead, RequestThrottleSettings, values,
};

pub(super) fn group_commit(r: &mut Reader<'_>) -> GroupCommitSettings {
    let flush_delay = r.duration_unless_zero("flushDelay", 0, LONG);
    let poll_default = flush_delay.map_or(0, AsMillis::millis_i64) / 3;
    GroupCommitSettings {
        flush_delay,
        write_queue_poll: r.duration("maxWriteQueuePollTime", poll_default, LONG),
        batch_max: match r.count("maxBatchSize", 1000) {
            0 => i32::MAX as usize,
            count => count as usize,
        },
    }
}

pub(super) fn container(r: &mut Reader<'_>) -> Container {
    const NEVER_USED: &str = "znode.container.maxNeverUsedIntervalMs";
    Container {
        check_interval: r.positive_duration("znode.container.checkIntervalMs", 60_000),
        deletions_per_minute_max: r.count("znode.container.maxPerMinute", 10_000),
        never_used_max: r.duration_unless_zero(NEVER_USED, 0, LONG),
    }
}

pub(super) fn request_throttle(r: &mut Reader<'_>) -> Option<RequestThrottleSettings> {
    let settings = RequestThrottleSettings {
        requests_max: r.count("request_throttle_max_requests", 0) as usize,
        stall: r.timeout("request_throttle_stall_time", 100),
        drop_stale: r.boolean("request_throttle_drop_stale", true),
        stale_connection_check: r.boolean("request_stale_connection_check", true),
        stale_latency_check: r.boolean("request_stale_latency_check", false),
        op_wait: r.duration_unless_zero("throttled_op_wait_time", 0, INT),
    };
    (settings.requests_max > 0).then_some(settings)
}

/// Reads the connection throttle, or returns `None` if the throttle is off. The keys count global
/// sessions rather than tokens, so capacity and refill are multiplied by the weight of a global
/// session.
pub(super) fn connection_throttle(
    has_local_sessions: bool,
    r: &mut Reader<'_>,
) -> Option<ConnectionThrottleSettings> {
    let freeze = r.duration_unless_negative("connection_throttle_freeze_time");
    let [local, global, renewed] = connection_weights(r).map(i64::from);

    let settings = ConnectionThrottleSettings {
        tokens_max: i64::from(r.count("connection_throttle_tokens", 0)) * global,
        fill_interval: r.positive_duration("connection_throttle_fill_time", 1),
        fill_tokens: r.int("connection_throttle_fill_count", 1, NATURAL, COUNT) * global,
        freeze,
        drop_increase: r.decimal("connection_throttle_drop_increase", 0.02),
        drop_decrease: r.decimal("connection_throttle_drop_decrease", 0.002),
        decrease_ratio: r.decimal("connection_throttle_decrease_ratio", 0.0),
        new_session_tokens: if has_local_sessions { local } else { global },
        renewed_session_tokens: renewed,
    };
    (settings.tokens_max > 0).then_some(settings)
}

/// The tokens for a local, a global and a renewed session.
fn connection_weights(r: &mut Reader<'_>) -> [u32; 3] {
    let is_enabled = r.boolean("connection_throttle_weight_enabled", false);
    let local = r.positive("connection_throttle_local_session_weight", 1);

    let mut at_least_local = |key: &str, default| {
        let configured = r.positive(key, default);
        if configured < local {
            let text =
                format!("{key} {configured} is raised to {local}, the weight of local sessions");
            r.diagnostics.general(Impact::Warning, text);
        }
        configured.max(local)
    };
    let global = at_least_local("connection_throttle_global_session_weight", 3);
    let renewed = at_least_local("connection_throttle_renew_session_weight", 2);

    if is_enabled {
        [local, global, renewed]
    } else {
        [1; 3]
    }
}

pub(super) fn large_request(r: &mut Reader<'_>) -> LargeRequestSettings {
    let mut threshold = r.int("largeRequestThreshold", -1, INT, BYTES);
    if threshold == 0 || threshold < -1 {
        let text =
            "largeRequestThreshold: it should be -1 (off) or positive; the default of -1 is used";
        r.warn("largeRequestThreshold", text);
        threshold = -1;
    }

    LargeRequestSettings {
        threshold_bytes: usize::try_from(threshold).unwrap_or(usize::MAX),
        in_flight_bytes_max: r.int("largeRequestMaxBytes", 104_857_600, POSITIVE, BYTES) as usize,
    }
}

pub(super) fn memory_limit_bytes(r: &mut Reader<'_>) -> Option<u64> {
    // A lower value is probably a number of megabytes that lacks its unit.
    const BYTES_MIN: u64 = 64 << 20;
    let parse = |text: &str| values::size_bytes(text).filter(|bytes| *bytes >= BYTES_MIN);
    let expected = "a size such as 512m or 4g, at least 64m";
    Some(r.parsed("memory.limit", 0, expected, parse)).filter(|bytes| *bytes > 0)
}

pub(super) fn client_threads(r: &mut Reader<'_>) -> Option<usize> {
    let range = 0..=base::threads::IO_THREADS_MAX as i64;
    Some(r.int("clientThreads", 0, range, COUNT) as usize).filter(|count| *count > 0)
}

pub(super) fn multi_read(r: &mut Reader<'_>) -> MultiRead {
    let bytes_max = r.int("multiRead.maxResponseBytes", 64 << 20, LONG, BYTES);
    MultiRead {
        ops_max: r.count("multiRead.maxOps", 1000),
        response_bytes_max: bytes_max.max(0) as u64,
    }
}
