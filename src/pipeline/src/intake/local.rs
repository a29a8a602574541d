//! Local sessions: known only to this server, opened and closed without a transaction, and upgraded
//! to global sessions before they own an ephemeral. Corresponds to Java's `LocalSessionTracker`,
//! `UpgradeableSessionTracker` and `QuorumZooKeeperServer.checkUpgradeSession`.
//!
//! [`Session`] alone decides whether a session is upgraded or closed, at the moment a request is
//! accepted. So requests that follow the upgrading request always see a global session.

use base::time::{AsMillis, WallTime};
use connection::client::{Client, ClientState};
use connection::request_queue::Waiting;
use context::PipelineRole;
use datatree::ops::{self, Write};
use datatree::session::Session;
use proto::{ErrorCode, OpCode};
use telemetry::client_log::SessionState;

use super::batch::Batch;
use crate::prep::WriteRequest;

/// Why a session was not upgraded although a request required it.
pub(crate) enum NoUpgrade {
    /// Ephemerals are rejected with this error.
    Refused(ErrorCode),
    /// The session has ended, and no response is needed.
    Ended,
}

/// Upgrades a local session, ahead of the request, if the request needs a global session.
///
/// For example, before a local session creates an ephemeral, this function prepares or forwards a
/// createSession with the same session id. The client gets no response to that createSession.
#[cold]
pub(crate) fn upgrade_for(
    batch: &mut Batch<'_>,
    session: &Session,
    op: Write,
    body: &[u8],
) -> Result<(), NoUpgrade> {
    let context = &batch.stages.context;
    let forwarder = &batch.stages.forwarder;
    if !ops::needs_global_session(op, body) {
        return Ok(());
    }
    if !context.settings.local_session_upgrades {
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
    let body = session.timeout().millis_i32().to_be_bytes();
    if context.role() == PipelineRole::Learner {
        forwarder.request(session.id, 0, OpCode::CREATE_SESSION, &body, &[]);
        batch.forwarded = true;
    } else {
        batch.submit(WriteRequest::internal(
            session.id,
            Write::CreateSession,
            &body,
        ));
    }
    Ok(())
}

/// Closes a local session, after the client's earlier requests.
pub(crate) fn close(batch: &mut Batch<'_>, client: &Client, state: &mut ClientState, xid: i32) {
    if let Some(session) = state.session() {
        let record = session.record(SessionState::Closed);
        let client_log = &batch.stages.context.events.client_log;
        session.log_end(client_log, record, WallTime::now());
    }

    let is_first = state.queue.is_empty();
    let since = batch.now;
    state.queue.push_back(Waiting::CloseLocal { xid, since });
    if is_first {
        let finalize = &batch.stages.finalize;
        let tree = &batch.tree;
        let mut watches = batch.stages.connections.watches(client);
        batch.answered += finalize.respond_to_waiting(client, state, tree, &mut watches, &mut None);
    }
}
