//! The machine's interface to the session table, which holds when each client was heard. Those
//! times are outside the machine, so that the server's threads can store a touch without a lock.

use std::time::Duration;

use base::ids::{LinkId, SessionId};
use base::time::SessionTime;
use proto::quorum::Touch;

/// What one member knows of a global session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct SessionTimes {
    pub id: SessionId,
    pub timeout: Duration,
    /// No member is known to have heard the client after this time.
    pub heard_at: SessionTime,
    /// The last touch that was queued for the other members.
    pub touched_at: SessionTime,
    /// The session has had another timeout than the logged one.
    pub is_renegotiated: bool,
    /// The client has a connection to this member.
    pub is_connected: bool,
}

/// A member's global sessions. Besides the machine, two things write here: input from a client sets
/// both times and queues the session, and applying the session's creation or fence counts as
/// hearing the client.
pub trait SessionTable {
    /// Returns all sessions, in the order of their ids.
    fn all(&self) -> Vec<SessionTimes>;
    /// Records that the client was heard `age` ago, according to the member on `link`. Ignores an
    /// unknown session.
    fn hear(&mut self, link: LinkId, touch: Touch, age: Duration, now: SessionTime);
    /// Changes when each client was heard, in either direction.
    fn set_heard(&mut self, change: &dyn Fn(SessionId, SessionTime) -> SessionTime);
    /// Queues a touch for the other members. Returns false if the session is unknown.
    fn queue(&mut self, id: SessionId, at: SessionTime) -> bool;
    /// Empties the queue of touches, and returns the sessions that were queued. The cost must not
    /// depend on the sessions that are not queued.
    fn take_queued(&mut self) -> Vec<SessionTimes>;
}
