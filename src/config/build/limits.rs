//! Throttles, memory and container znodes.
//!
//! Corresponds to the property handling in Java's `RequestThrottler`, `BlueThrottle` and `ContainerManager`.

use crate::diagnostics::Level;
use crate::settings::{BYTES, INT, LONG, POSITIVE, Reader};
use crate::values;
use crate::{
    ConnectionThrottle, ConnectionWeights, Container, LargeRequest, MultiRead, RequestThrottle,
};

pub(super) fn container(r: &mut Reader<'_>) -> Container {
    const NEVER_USED: &str = "znode.container.maxNeverUsedIntervalMs";
    Container {
        check_interval: r.positive_duration("znode.container.checkIntervalMs", 60_000),
        deletions_per_minute_max: r.count("znode.container.maxPerMinute", 10_000),
        never_used_max: r.duration_unless_zero(NEVER_USED, 0, LONG),
    }
}

pub(super) fn request_throttle(r: &mut Reader<'_>) -> RequestThrottle {
    RequestThrottle {
        requests_max: r.count("request_throttle_max_requests", 0),
        stall: r.positive_duration("request_throttle_stall_time", 100),
        drop_stale: r.boolean("request_throttle_drop_stale", true),
        stale_connection_check: r.boolean("request_stale_connection_check", true),
        stale_latency_check: r.boolean("request_stale_latency_check", false),
    }
}

pub(super) fn connection_throttle(r: &mut Reader<'_>) -> ConnectionThrottle {
    let freeze = r.duration_unless_negative("connection_throttle_freeze_time");
    let weights = r.boolean("connection_throttle_weight_enabled", false);
    let configured = connection_weights(r);
    ConnectionThrottle {
        tokens_max: r.count("connection_throttle_tokens", 0),
        fill_interval: r.positive_duration("connection_throttle_fill_time", 1),
        fill_tokens: r.positive("connection_throttle_fill_count", 1),
        freeze,
        drop_increase: r.decimal("connection_throttle_drop_increase", 0.02),
        drop_decrease: r.decimal("connection_throttle_drop_decrease", 0.002),
        decrease_ratio: r.decimal("connection_throttle_decrease_ratio", 0.0),
        weights: weights.then_some(configured),
    }
}

fn connection_weights(r: &mut Reader<'_>) -> ConnectionWeights {
    let local = r.positive("connection_throttle_local_session_weight", 1);
    let mut at_least_local = |key: &str, default| {
        let configured = r.positive(key, default);
        if configured < local {
            let text =
                format!("{key} {configured} is raised to {local}, the weight of local sessions");
            r.diagnostics.general(Level::Warn, text);
        }
        configured.max(local)
    };
    ConnectionWeights {
        global_session: at_least_local("connection_throttle_global_session_weight", 3),
        renewed_session: at_least_local("connection_throttle_renew_session_weight", 2),
        local_session: local,
    }
}

pub(super) fn large_request(r: &mut Reader<'_>) -> LargeRequest {
    let mut bytes_min = r.int("largeRequestThreshold", -1, INT, BYTES);
    if bytes_min == 0 || bytes_min < -1 {
        let text =
            "largeRequestThreshold: it should be -1 (off) or positive; the default of -1 is used";
        r.warn("largeRequestThreshold", text);
        bytes_min = -1;
    }
    LargeRequest {
        bytes_min: u32::try_from(bytes_min).ok(),
        in_flight_bytes_max: r.int("largeRequestMaxBytes", 104_857_600, POSITIVE, BYTES) as u64,
    }
}

pub(super) fn memory_limit_bytes(r: &mut Reader<'_>) -> Option<u64> {
    // A lower value is probably a number of megabytes that lacks its unit.
    const BYTES_MIN: u64 = 64 << 20;
    let parse = |text: &str| values::size_bytes(text).filter(|bytes| *bytes >= BYTES_MIN);
    let expected = "a size such as 512m or 4g, at least 64m";
    Some(r.parsed("memory.limit", 0, expected, parse)).filter(|bytes| *bytes > 0)
}

pub(super) fn multi_read(r: &mut Reader<'_>) -> MultiRead {
    let bytes_max = r.int("multiRead.maxResponseBytes", 64 << 20, LONG, BYTES);
    MultiRead {
        ops_max: r.count("multiRead.maxOps", 1000),
        response_bytes_max: bytes_max.max(0) as u64,
    }
}
