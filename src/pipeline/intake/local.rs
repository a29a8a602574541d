//! Local sessions: known only to this server, opened and closed without a transaction, and upgraded to global sessions
//! before they own an ephemeral. Corresponds to Java's `LocalSessionTracker`, `UpgradeableSessionTracker` and
//! `QuorumZooKeeperServer.checkUpgradeSession`.
//!
//! [`Session`] alone decides whether a session is upgraded or closed, at the moment a request is accepted. So requests
//! that follow the upgrading request always see a global session.

use std::sync::Arc;

use base::ids::SessionId;
use base::injected_bug::{InjectedBug, is_enabled};
use datatree::ops::{self, Write};
use datatree::session::{Owner, Session};
use datatree::tree::Tree;
use proto::{ErrorCode, OpCode};

use super::frames::Batch;
use crate::connection::client::{Client, Phase, State, Waiting};
use crate::prep::Request;
use crate::role::Role;
use crate::{Pipeline, wall_ms};

/// Why a session was not upgraded although a request required it.
pub(crate) enum NoUpgrade {
    /// Ephemerals are rejected with this error.
    Refused(ErrorCode),
    /// The session has ended, and no response is needed.
    Ended,
}

impl Pipeline {
    /// Whether new sessions are local.
    pub(crate) fn opens_local_sessions(&self) -> bool {
        self.settings.local_sessions && self.role() != Role::Standalone
    }

    pub(crate) fn open_local_session(
        &self,
        client: &Client,
        state: &mut State,
        timeout_ms: i32,
        legacy: bool,
    ) {
        let id = self.sessions.new_id();
        let session = self.sessions.track_local(id, timeout_ms, self.now_ms());
        session.set_owner(Owner::Here);
        session.attach(client.id);
        state.session = Some(session);
        self.stats.count_requests(OpCode::CREATE_SESSION, 1);
        super::welcome::welcome(self, client, state, id, timeout_ms, legacy);
        state.phase = Phase::Established;
    }

    /// Whether `id` is a live local session of this server.
    pub(crate) fn knows_local(&self, id: SessionId) -> bool {
        self.sessions
            .get(id)
            .is_some_and(|session| session.is_local())
    }

    /// Upgrades a local session, ahead of the request, if the request needs a global session.
    #[cold]
    pub(crate) fn upgrade_for<'a>(
        &'a self,
        session: &Session,
        batch: &mut Batch<'a>,
        op: Write,
        body: &[u8],
    ) -> Result<(), NoUpgrade> {
        if !ops::needs_global_session(op, body) {
            return Ok(());
        }
        if !self.settings.local_session_upgrades {
            return Err(NoUpgrade::Refused(ErrorCode::EPHEMERAL_ON_LOCAL_SESSION));
        }
        if !session.upgrade() {
            return if session.has_ended_locally() {
                Err(NoUpgrade::Ended)
            } else {
                Ok(())
            };
        }
        tracing::info!("Upgrading session {}", session.id);
        let timeout_ms = session.timeout_ms().to_be_bytes();
        if self.role() == Role::Learner {
            self.forwarder
                .request(session.id, 0, OpCode::CREATE_SESSION, &timeout_ms, &[]);
            batch.forwarded = true;
            return Ok(());
        }
        let request = Request::internal(session.id, Write::CreateSession, &timeout_ms);
        let time = *batch.wall_ms.get_or_insert_with(wall_ms);
        if let Some(prep) = self.prep(&mut batch.preparing) {
            prep.submit(&batch.tree, &self.rules, time, request);
            batch.submitted += 1;
        }
        Ok(())
    }

    /// An injected bug: see [`InjectedBug`].
    pub(crate) fn forgets_upgrade(&self, session: &Session, tree: &Tree) -> bool {
        is_enabled(InjectedBug::StaleUpgrade)
            && self.settings.local_sessions
            && tree.session_timeout(session.id).is_none()
    }

    /// Closes a local session, after the client's earlier requests.
    pub(crate) fn close_local(
        &self,
        client: &Arc<Client>,
        state: &mut State,
        batch: &mut Batch<'_>,
        xid: i32,
    ) {
        let waits = !state.queue.is_empty();
        state.queue.push_back(Waiting::CloseLocal {
            xid,
            since: batch.now,
        });
        if !waits {
            let mut watches = self.connections.watches();
            batch.answered += self.finalize.respond_to_waiting(
                client,
                state,
                &batch.tree,
                &mut watches,
                &mut None,
            );
        }
    }

    /// Removes an expired session and closes its connection without a response.
    pub(crate) fn local_session_expired(&self, session: &Session) {
        self.sessions.remove(session.id);
        if let Some(client) = session.conn().and_then(|conn| self.connections.get(conn)) {
            client.kill();
        }
    }

    /// Closes a connection that resumed a local session while an earlier connection was closing the session. The new
    /// connection would get no responses.
    pub(crate) fn close_latecomer(&self, session: &Session) {
        let client = session.conn().and_then(|conn| self.connections.get(conn));
        // Spare the connection that sent the close: it accepts no more requests, but must still get its responses.
        if let Some(client) = client.filter(|client| client.state().takes_requests()) {
            client.kill();
        }
    }

    pub fn local_session_count(&self) -> usize {
        if self.settings.local_sessions {
            self.sessions.local_len()
        } else {
            0
        }
    }
}
