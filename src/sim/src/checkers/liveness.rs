//! After the faults end, a connected quorum recovers: a new write is committed within a limit of
//! simulated time.

use super::{Verdict, violated};
use crate::workload::{MS, Time};

const NAME: &str = "liveness";

/// `waiting` describes the condition that is still unmet, if any.
pub fn in_time(waiting: Option<String>, since: Time, now: Time, limit: Time) -> Verdict {
    let waited = now / MS - since / MS;
    match waiting {
        Some(what) if waited * MS > limit => {
            violated(NAME, format!("{waited} ms after the last fault: {what}"))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waiting_is_a_violation_only_after_the_limit() {
        let waiting = || Some("no leader".to_owned());
        assert!(in_time(waiting(), 1000 * MS, 2000 * MS, 1000 * MS).is_ok());
        assert!(in_time(waiting(), 1000 * MS, 2001 * MS, 1000 * MS).is_err());
        assert!(in_time(None, 1000 * MS, 9000 * MS, 1000 * MS).is_ok());
    }
}
