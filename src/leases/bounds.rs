//! The arithmetic of leases and expiry.
//!
//! A connected client sends something at least every half timeout, and gives up its locks once it has received nothing
//! for two thirds of the timeout.

use base::injected_bug::{InjectedBug, is_enabled};

/// Even the latest contact is a few pings old, so sessions below ZooKeeper's default minimum get this lease too.
const LEASE_MS_MIN: i64 = 1000;

/// For how long after its last contact with the quorum a member may send to a session. A third would be safe, and the
/// difference leaves time for the response to arrive.
#[inline]
pub fn lease_ms(timeout_ms: i32) -> i64 {
    let parts = if is_enabled(InjectedBug::LeaseDoubled) {
        2
    } else {
        4
    };
    (i64::from(timeout_ms) / parts).max(LEASE_MS_MIN)
}

/// The shortest timeout whose lease has no gaps, at a member whose contact is this old when it is renewed.
pub fn timeout_ms_min(contact_age_ms: i64) -> i64 {
    let lease_ms = contact_age_ms * 3 / 2;
    if lease_ms > LEASE_MS_MIN {
        4 * lease_ms
    } else {
        0
    }
}

/// A client that was heard at `heard_ms`, and is still connected, is heard again by this time.
pub(crate) fn due_ms(heard_ms: i64, timeout_ms: i32) -> i64 {
    heard_ms + i64::from(timeout_ms) / 2
}

/// When the client has given up, wherever it is. A lease that began after `due_ms` would have brought another touch.
pub fn latest_expiry_ms(heard_ms: i64, timeout_ms: i32) -> i64 {
    due_ms(heard_ms, timeout_ms) + i64::from(timeout_ms)
}

/// When a leader may expire a session: after its timeout, unless the client may be at a member whose report is missing.
pub(crate) fn expiry_ms(
    heard_ms: i64,
    timeout_ms: i32,
    reports: impl Iterator<Item = LastReport>,
) -> i64 {
    let missing = reports.filter(|report| report.complete_ms <= due_ms(heard_ms, timeout_ms));
    let served_until_ms = missing
        .map(|report| report.arrived_ms)
        .fold(heard_ms, i64::max);
    (served_until_ms + i64::from(timeout_ms)).min(latest_expiry_ms(heard_ms, timeout_ms))
}

/// The last report of touched sessions from a member that takes leases.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct LastReport {
    /// The member has reported every touch before this time, at which the ping was sent.
    pub complete_ms: i64,
    /// No lease of the member begins after this time.
    pub arrived_ms: i64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn session_waits_only_for_members_that_may_have_its_client() {
        for (complete_ms, arrived_ms, expected_ms) in [
            (3001, 5000, 6000),
            (-500, -400, 6000),
            (1900, 2000, 8000),
            (3000, 5000, 9000),
        ] {
            let report = LastReport {
                complete_ms,
                arrived_ms,
            };
            assert_eq!(expiry_ms(0, 6000, [report].into_iter()), expected_ms);
        }
    }
}
