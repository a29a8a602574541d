//! The arithmetic of leases and expiry.
//!
//! A connected client sends something at least every half timeout, and gives up its locks once it
//! has received nothing for two thirds of the timeout. Every fraction is rounded down to whole
//! milliseconds.

use std::time::Duration;

use base::time::{AsMillis, SessionTime, millis};

/// Even the latest contact is a few pings old, so sessions below ZooKeeper's default minimum get
/// this lease too.
const LEASE_MIN: Duration = Duration::from_secs(1);

/// For how long after its last contact with the quorum a member may send to a session. A third
/// would be safe, and the difference leaves time for the response to arrive.
#[inline]
pub fn lease(timeout: Duration) -> Duration {
    millis(timeout.millis_i64() / 4).max(LEASE_MIN)
}

/// The shortest timeout whose lease has no gaps, at a member whose contact is this old when it is
/// renewed.
pub fn timeout_min(contact_age: Duration) -> Duration {
    let lease = millis(contact_age.millis_i64() * 3 / 2);
    if lease > LEASE_MIN {
        4 * lease
    } else {
        Duration::ZERO
    }
}

/// A client that was heard at `heard_at`, and is still connected, is heard again by this time.
pub(crate) fn due_at(heard_at: SessionTime, timeout: Duration) -> SessionTime {
    heard_at + timeout / 2
}

/// When the client has given up, wherever it is. A lease that began after `due_at` would have
/// brought another touch.
pub fn latest_expiry(heard_at: SessionTime, timeout: Duration) -> SessionTime {
    due_at(heard_at, timeout) + timeout
}

/// When a leader may expire a session: after its timeout, unless the client may be at a member
/// that has not reported.
pub(crate) fn expiry(
    heard_at: SessionTime,
    timeout: Duration,
    reports: impl Iterator<Item = LastReport>,
) -> SessionTime {
    let missing = reports.filter(|report| report.complete_until <= due_at(heard_at, timeout));
    let served_until = missing
        .map(|report| report.arrived_at)
        .fold(heard_at, Ord::max);
    (served_until + timeout).min(latest_expiry(heard_at, timeout))
}

/// The last report of touched sessions from a member that takes leases.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct LastReport {
    /// The member has reported every touch before this time, at which the ping was sent.
    pub complete_until: SessionTime,
    /// No lease of the member begins after this time.
    pub arrived_at: SessionTime,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn session_waits_only_for_members_that_may_have_its_client() {
        for (complete_until, arrived_at, expected) in [
            (3001, 5000, 6000),
            (-500, -400, 6000),
            (1900, 2000, 8000),
            (3000, 5000, 9000),
        ] {
            let at = SessionTime::from_millis;
            let report = LastReport {
                complete_until: at(complete_until),
                arrived_at: at(arrived_at),
            };
            assert_eq!(
                expiry(at(0), millis(6000), [report].into_iter()),
                at(expected)
            );
        }
    }

    #[test]
    fn fractions_are_rounded_down() {
        assert_eq!(lease(millis(4007)), millis(1001));
        assert_eq!(timeout_min(millis(667)), Duration::ZERO);
        assert_eq!(timeout_min(millis(669)), millis(4012));
        assert_eq!(
            due_at(SessionTime::from_millis(-3000), millis(4001)).as_millis(),
            -1000
        );
    }
}
