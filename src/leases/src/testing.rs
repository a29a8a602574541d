//! A [`SessionTable`] for tests, the model and the protocol simulator.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use base::ids::{LinkId, SessionId};
use base::time::SessionTime;
use proto::quorum::Touch;

use crate::{SessionTable, SessionTimes};

/// A table for one thread, whose timeouts never change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct PlainTable {
    sessions: BTreeMap<SessionId, SessionTimes>,
    queued: BTreeSet<SessionId>,
}

impl PlainTable {
    pub fn get(&self, id: SessionId) -> Option<&SessionTimes> {
        self.sessions.get(&id)
    }

    /// The session's creation or fence is applied.
    pub fn apply(&mut self, id: SessionId, timeout: Duration, now: SessionTime) {
        let new = SessionTimes {
            id,
            timeout,
            heard_at: now,
            touched_at: SessionTime::MIN,
            is_renegotiated: false,
            is_connected: false,
        };
        self.sessions.entry(id).or_insert(new).heard_at = now;
    }

    /// Input from the client has arrived.
    pub fn touch(&mut self, id: SessionId, now: SessionTime) {
        if let Some(session) = self.sessions.get_mut(&id) {
            session.heard_at = now;
            self.queue(id, now);
        }
    }
}

impl SessionTable for PlainTable {
    fn all(&self) -> Vec<SessionTimes> {
        self.sessions.values().copied().collect()
    }

    fn hear(&mut self, _: LinkId, touch: Touch, age: Duration, now: SessionTime) {
        if let Some(session) = self.sessions.get_mut(&touch.session_id) {
            session.heard_at = session.heard_at.max(now - age);
        }
    }

    fn set_heard(&mut self, change: &dyn Fn(SessionId, SessionTime) -> SessionTime) {
        for session in self.sessions.values_mut() {
            session.heard_at = change(session.id, session.heard_at);
        }
    }

    fn queue(&mut self, id: SessionId, at: SessionTime) -> bool {
        let Some(session) = self.sessions.get_mut(&id) else {
            return false;
        };
        session.touched_at = session.touched_at.max(at);
        self.queued.insert(id);
        true
    }

    fn take_queued(&mut self) -> Vec<SessionTimes> {
        let queued = std::mem::take(&mut self.queued);
        queued.iter().map(|id| self.sessions[id]).collect()
    }
}
