//! Shows the log level, or raises the level for a limited time.

use std::time::{Duration, Instant};

use base::time::AsMillis;
use pipeline::AdminRequest;
use proto::additions::admin::{AdminError, LogLevelRequest, LogLevelResponse};
use telemetry::logging::level;
use tracing::Level;

pub(super) fn execute(request: &AdminRequest) -> Result<Vec<u8>, AdminError> {
    let wanted: LogLevelRequest = jute::from_slice(&request.body)?;
    let now = Instant::now();

    if !wanted.level.is_empty() {
        let (to, duration) = validate(&wanted).map_err(AdminError::Refused)?;
        let who = crate::common::access::who(request);
        if duration.is_zero() {
            tracing::info!("{who} resets the log level");
            level::revert();
        } else {
            level::raise(to, now + duration);
            let seconds = duration.as_secs();
            tracing::info!("{who} raises the log level to {to} for {seconds} s");
        }
    }

    let state = level::state();
    let left = state.until.map(|at| at.saturating_duration_since(now));
    Ok(jute::to_vec(&LogLevelResponse {
        level: state.level.to_string(),
        configured: state.configured.to_string(),
        left_ms: left.map_or(0, |left| left.millis_i64().max(1)),
    })?)
}

fn validate(wanted: &LogLevelRequest) -> Result<(Level, Duration), String> {
    let to = wanted.level.parse();
    let to = to.map_err(|_| "the log level is unknown: use info, debug or trace")?;
    match u64::try_from(wanted.for_ms).map(Duration::from_millis) {
        Ok(duration) if duration <= level::RAISED_MAX => Ok((to, duration)),
        _ => Err("the log level can be raised for at most 24 hours".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn level_must_be_known_and_time_limited() {
        let validated = |level: &str, for_ms| {
            let level = level.to_owned();
            validate(&LogLevelRequest { level, for_ms }).ok()
        };
        let day_ms = 86_400_000;
        let longest = Some((Level::DEBUG, level::RAISED_MAX));
        assert_eq!(validated("debug", day_ms), longest);
        for (level, for_ms) in [("debug", day_ms + 1), ("debug", -1), ("off", 1)] {
            assert_eq!(validated(level, for_ms), None, "{level} {for_ms}");
        }
    }
}
