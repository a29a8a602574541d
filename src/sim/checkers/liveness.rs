//! After the faults end, a connected quorum recovers: a new write is committed within a limit of simulated time.

use super::{Verdict, violated};

const NAME: &str = "liveness";

/// `waiting` describes the condition that is still unmet, if any.
pub fn in_time(waiting: Option<String>, since_ms: u64, now_ms: u64, limit_ms: u64) -> Verdict {
    match waiting {
        Some(what) if now_ms > since_ms + limit_ms => violated(
            NAME,
            format!("{} ms after the last fault: {what}", now_ms - since_ms),
        ),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waiting_is_a_violation_only_after_the_limit() {
        let waiting = || Some("no leader".to_owned());
        assert!(in_time(waiting(), 1000, 2000, 1000).is_ok());
        assert!(in_time(waiting(), 1000, 2001, 1000).is_err());
        assert!(in_time(None, 1000, 9000, 1000).is_ok());
    }
}
