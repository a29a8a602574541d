//! The arithmetic of leases and expiry.
//!
//! A connected client sends something at least every half timeout, and gives up its locks once it
//! has received nothing for two thirds of the timeout. Every fraction is rounded down to whole
//! milliseconds.

use std::time::Duration;

use base::time::{AsMillis, SessionTime, millis};

/// The shortest lease. Even the latest contact is a few pings old, so a session whose timeout is
/// below ZooKeeper's default minimum gets this lease too.
const LEASE_MIN: Duration = Duration::from_secs(1);

/// Returns for how long after the last contact with the quorum a member may send to a session: a
/// quarter of the session's timeout, and at least one second. A third would be safe, and the
/// difference leaves time for the response to arrive.
#[inline]
pub fn lease(timeout: Duration) -> Duration {
    millis(timeout.millis_i64() / 4).max(LEASE_MIN)
}

/// Returns the shortest session timeout whose lease is renewed before running out. `contact_age` is
/// how old the member's contact is at a renewal. Returns zero if the shortest lease suffices.
pub fn timeout_min(contact_age: Duration) -> Duration {
    let lease = millis(contact_age.millis_i64() * 3 / 2);
    if lease > LEASE_MIN {
        4 * lease
    } else {
        Duration::ZERO
    }
}

/// Returns the time by which a client that was heard at `heard_at` is heard again, if that client
/// is still connected.
pub(crate) fn due_at(heard_at: SessionTime, timeout: Duration) -> SessionTime {
    heard_at + timeout / 2
}

/// Returns the time by which a silent client has given up its locks, whichever member has the
/// connection: one and a half timeouts after `heard_at`. A lease that began after `due_at` would
/// have brought another touch.
pub fn latest_expiry(heard_at: SessionTime, timeout: Duration) -> SessionTime {
    due_at(heard_at, timeout) + timeout
}

/// Returns when a leader may expire a session. That is one timeout after `heard_at`, unless the
/// client may be connected to a member whose reports are missing. Such a member may still hold a
/// lease, so the timeout then counts from the arrival of that member's last report.
///
/// For example, a session with a timeout of 6 s was heard at 0 s, so the next touch is due by 3 s.
/// If all members have answered a ping that was sent after 3 s, the session expires at 6 s. If the
/// last report of server 2 arrived at 2 s, the session expires at 8 s. The result is never later
/// than [`latest_expiry`], here 9 s.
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
