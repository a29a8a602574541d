//! The steps by which an administrator ends a session: revoke at the leader, disconnect at every
//! member, and close at the leader. `zab/PROTOCOL.md` shows when the client has lost its connection
//! before it loses its locks. Java has no counterpart.

use std::time::Duration;

use base::ids::SessionId;
use base::time::{AsMillis, WallTime};
use context::Context;
use datatree::auth::names_without_hashes;
use pipeline::{AdminRequest, Pipeline};
use proto::additions::admin::{AdminCommand, AdminError};
use telemetry::audit::{self, Outcome};
use telemetry::client_log::{ClientEvent, ClientLogEntry, ConnectionState};

use crate::common::access::who;

/// Limits the name of the administrator. A client may have many long identities, and the client log
/// keeps the name.
const NAME_BYTES_MAX: usize = 512;

pub(super) fn execute(pipeline: &Pipeline, request: &AdminRequest) -> Result<Vec<u8>, AdminError> {
    let id = jute::from_slice(&request.body)?;
    let kill = Kill {
        pipeline,
        context: pipeline.context(),
        request,
    };

    Ok(match request.command {
        AdminCommand::REVOKE_SESSION => {
            let timeout = kill.revoke_session(id)?;
            jute::to_vec(&timeout.map_or(-1, AsMillis::millis_i64))?
        }
        AdminCommand::DISCONNECT_SESSION => jute::to_vec(&kill.disconnect_session(id))?,
        _ => {
            kill.close_revoked_session(id);
            Vec::new()
        }
    })
}

/// One step of a kill, at an administrator's request.
struct Kill<'a> {
    pipeline: &'a Pipeline,
    context: &'a Context,
    request: &'a AdminRequest,
}

impl Kill<'_> {
    /// Refuses the session's writes and resumptions until this role ends. Returns the timeout, or
    /// `None` if there is no such global session.
    fn revoke_session(&self, id: SessionId) -> Result<Option<Duration>, AdminError> {
        // Keeps the role, and with the role the table of sessions.
        let tree = self.context.tree.read();
        if !self.context.owns_sessions() {
            return Err(AdminError::Refused("it no longer leads".to_owned()));
        }

        let session = self.context.sessions.get(id).filter(|one| !one.is_local());
        let is_first = session.as_ref().is_some_and(|session| session.revoke());
        drop(tree);

        if is_first {
            self.record_kill(id);
        }
        Ok(session.map(|session| session.timeout()))
    }

    /// Closes the session's connection to this server, and ends a local session. Returns whether
    /// either existed.
    fn disconnect_session(&self, id: SessionId) -> bool {
        let Some(session) = self.context.sessions.get(id) else {
            return false;
        };

        let client = session
            .conn()
            .and_then(|conn| self.pipeline.connections().get(conn));
        if let Some(client) = &client {
            client.set_end_reason(ConnectionState::Shed);
            client.kill();
            // The connection's task may be slow to close the socket.
            client.sink.end();
        }

        let is_local = session.end_local();
        if is_local {
            self.record_kill(id);
            self.pipeline.session_tracker().forget_local(&session);
        }
        is_local || client.is_some()
    }

    /// Submits the closeSession, unless the revocation was lost with an earlier role.
    fn close_revoked_session(&self, id: SessionId) {
        if let Some(session) = self.context.sessions.get(id)
            && session.ownership().is_revoked()
            && session.begin_closing()
        {
            self.pipeline.session_tracker().close(&session);
        }
    }

    fn record_kill(&self, id: SessionId) {
        let mut name = who(self.request);
        name.truncate(name.floor_char_boundary(NAME_BYTES_MAX));
        tracing::warn!("killing session {id}, on request of {name}");

        let event = ClientEvent::Killed(name);
        let entry = ClientLogEntry::new(WallTime::now(), id, event);
        self.context.events.client_log.push(entry);

        if self.context.settings.audit {
            let ip = base::java_text::ip(self.request.client.remote.ip());
            audit::write(&audit::record(
                &[
                    ("session", Some(&id.to_string())),
                    ("user", Some(&names_without_hashes(&self.request.ids))),
                    ("ip", Some(&ip)),
                    ("operation", Some("killSession")),
                ],
                Outcome::Invoked,
            ));
        }
    }
}
