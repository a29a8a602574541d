//! Keeps clients away from a member that an operator has drained for maintenance. The member still
//! votes. Java has no counterpart, apart from closing a share of the connections once.
//!
//! A drain must not expire a session. Clients try every other address before they try one again, so
//! a session that comes back after a refusal has found no other server, and is let in.
//!
//! Rebalancing sends clients away too, but refuses nobody. A session that comes back is not moved
//! again.

use std::collections::BTreeMap;

use base::atomics::{AtomicBool, Ordering};
use base::ids::SessionId;
use base::locks::Mutex;
use base::time::{SessionTime, millis};
use proto::additions::drain::TOOL_PASSWORD;
use proto::client::ConnectRequest;

/// Limits the remembered sessions. At the limit all are forgotten, which costs a returning client
/// one more attempt.
const SENT_AWAY_MAX: usize = 8192;

/// Whether this server is drained, and whom it has sent away.
#[derive(Default)]
pub struct Drain {
    is_on: AtomicBool,
    /// The sessions that were refused or rebalanced, and until when that counts. A leaf lock.
    sent_away: Mutex<BTreeMap<SessionId, SessionTime>>,
}

/// How a drain treats a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DrainClass {
    /// An ordinary client, which may be sent to another server.
    Movable,
    /// One of Ferrokeeper's tools, which a drained server still admits.
    Tool,
    /// The client has found no other server.
    Returned,
}

impl Drain {
    pub fn is_on(&self) -> bool {
        self.is_on.load(Ordering::Relaxed)
    }

    /// Begins or ends the drain. Returns whether that is a change.
    pub fn set(&self, is_on: bool) -> bool {
        let has_changed = self.is_on.swap(is_on, Ordering::Relaxed) != is_on;
        if has_changed {
            self.sent_away.lock().clear();
        }
        has_changed
    }

    /// Classifies a handshake, or returns `None` if it is refused. Call under the connection's
    /// lock, so that a drain that begins meanwhile does not miss the connection.
    ///
    /// A drained server refuses new sessions. A session that resumes is refused once and
    /// remembered. If that session returns within the timeout that the client asked for, the
    /// session is admitted as [`DrainClass::Returned`].
    pub fn admit(
        &self,
        request: &ConnectRequest<'_>,
        is_password_valid: bool,
        now: SessionTime,
    ) -> Option<DrainClass> {
        let session = request.session_id;
        if session == SessionId::NONE && request.passwd.or_empty() == TOOL_PASSWORD {
            return Some(DrainClass::Tool);
        }

        // Only a handshake with the session's password may change `sent_away`. Otherwise anybody
        // could remove a session's entry by sending that session's id, or clear the map by filling
        // the map with invented ids. The real client would then be refused a second time.
        if session == SessionId::NONE || !is_password_valid {
            return (!self.is_on()).then_some(DrainClass::Movable);
        }

        let until = self.sent_away.lock().remove(&session);
        if until.is_some_and(|until| now <= until) {
            return Some(DrainClass::Returned);
        }

        if !self.is_on() {
            return Some(DrainClass::Movable);
        }
        self.send_away(session, now + millis(request.time_out));
        None
    }

    /// Remembers a session that was told to look elsewhere, so that it is let in if it returns in
    /// time.
    pub fn send_away(&self, session: SessionId, until: SessionTime) {
        let mut sent_away = self.sent_away.lock();
        if sent_away.len() == SENT_AWAY_MAX {
            sent_away.clear();
        }
        sent_away.insert(session, until);
    }
}

#[cfg(test)]
mod tests {
    use base::ids::Zxid;

    use super::*;

    fn request(session_id: i64, password: &[u8]) -> ConnectRequest<'_> {
        ConnectRequest {
            protocol_version: 0,
            last_zxid_seen: Zxid::ZERO,
            time_out: 1000,
            session_id: SessionId(session_id),
            passwd: password.into(),
            read_only: proto::Trailing(None),
        }
    }

    #[test]
    fn drained_member_admits_only_tools_and_sessions_that_return() {
        let drain = Drain::default();
        let admit = |session, ms| {
            drain.admit(
                &request(session, &[0; 16]),
                true,
                SessionTime::from_millis(ms),
            )
        };
        assert_eq!(admit(0, 0), Some(DrainClass::Movable));
        drain.is_on.store(true, Ordering::Relaxed);
        assert_eq!([admit(0, 0), admit(0, 1)], [None, None]);
        let of_tool = drain.admit(&request(0, TOOL_PASSWORD), false, SessionTime::ZERO);
        assert_eq!(of_tool, Some(DrainClass::Tool));
        assert_eq!([admit(7, 0), admit(8, 0)], [None, None]);
        assert_eq!(admit(7, 1000), Some(DrainClass::Returned));
        // Session 8 has outlived its timeout, so another server has served it meanwhile.
        assert_eq!(admit(8, 1001), None);
        for session in 10..3 * SENT_AWAY_MAX as i64 {
            admit(session, 0);
            assert!(drain.sent_away.lock().len() <= SENT_AWAY_MAX);
        }
    }
}
