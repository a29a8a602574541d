//! The steps by which an administrator ends a session: revoke at the leader, disconnect at every member, and close at the
//! leader. `zab/PROTOCOL.md` shows when the client has lost its connection before it loses its locks. Java has no
//! counterpart.

use std::time::Duration;

use base::ids::SessionId;
use base::time::WallTime;
use telemetry::client_log::{ClientEvent, ClientLogEntry, ConnectionState};

use crate::Pipeline;
use crate::admin::AdminRequest;
use crate::finalize::audit;

/// Only a leader or a standalone server can take this step.
#[derive(Debug, PartialEq, Eq)]
pub struct NotLeading;

/// The administrator that ends the session.
#[derive(Clone, Copy)]
pub struct Killer<'a> {
    pub name: &'a str,
    pub request: &'a AdminRequest,
}

/// The caller must hold no lock.
impl Pipeline {
    /// Refuses the session's writes and resumptions until this role ends. Returns the timeout, or `None` if there is no
    /// such global session.
    pub fn revoke_session(
        &self,
        id: SessionId,
        killer: Killer<'_>,
    ) -> Result<Option<Duration>, NotLeading> {
        // Keeps the role, and with the role the table of sessions.
        let tree = self.context.tree.read();
        if !self.context.owns_sessions() {
            return Err(NotLeading);
        }
        let session = self.context.sessions.get(id).filter(|one| !one.is_local());
        let is_first = session.as_ref().is_some_and(|session| session.revoke());
        drop(tree);
        if is_first {
            self.record_kill(id, killer);
        }
        Ok(session.map(|session| session.timeout()))
    }

    /// Closes the session's connection to this server, and ends a local session. Returns whether either existed.
    pub fn disconnect_session(&self, id: SessionId, killer: Killer<'_>) -> bool {
        let Some(session) = self.context.sessions.get(id) else {
            return false;
        };
        let client = session.conn().and_then(|conn| self.connections.get(conn));
        if let Some(client) = &client {
            client.set_end_reason(ConnectionState::Shed);
            client.give_up();
            // The connection's task may be slow to close the socket.
            client.sink.end();
        }
        let is_local = session.end_local();
        if is_local {
            self.record_kill(id, killer);
            self.session_tracker().forget_local(&session);
        }
        is_local || client.is_some()
    }

    /// Submits the closeSession, unless the revocation was lost with an earlier role.
    pub fn close_revoked_session(&self, id: SessionId) {
        if let Some(session) = self.context.sessions.get(id)
            && session.is_revoked()
            && session.begin_closing()
        {
            self.session_tracker().close(&session);
        }
    }

    fn record_kill(&self, id: SessionId, killer: Killer<'_>) {
        tracing::warn!("killing session {id}, on request of {}", killer.name);
        let event = ClientEvent::Killed(killer.name.to_owned());
        let entry = ClientLogEntry::new(WallTime::now(), id, event);
        self.context.events.client_log.push(entry);
        if self.context.settings.audit {
            audit::of_kill(id, killer.request);
        }
    }
}
