//! The response to a handshake. Corresponds to Java's `ZooKeeperServer.finishSessionInit`.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use base::ids::SessionId;
use base::time::AsMillis;
use context::{Context, PipelineRole};
use datatree::ops::put_frame;
use datatree::session::Session;
use datatree::session::owner::Owner;
use proto::client::ConnectResponse;
use proto::{OpCode, Trailing};
use telemetry::client_log::ClientEvent;

use super::client::{Client, ClientState};
use crate::client_log::client_entry;
use crate::handshake::SessionTerms;

/// Completes the handshake of a new session.
pub fn complete_new_session(
    context: &Context,
    client: &Client,
    state: &mut ClientState,
    session: Arc<Session>,
    terms: SessionTerms,
) {
    let id = session.id;
    state.attach(client.id, session.clone());
    session.set_creator(Owner::Here);
    state.establish();
    context.stats.count_requests(OpCode::CREATE_SESSION, 1);
    welcome(context, client, state, id, terms);
}

/// Sends a successful connect response.
pub fn welcome(
    context: &Context,
    client: &Client,
    state: &mut ClientState,
    id: SessionId,
    terms: SessionTerms,
) {
    for user in state.ids().iter().filter(|user| &*user.scheme == "x509") {
        tracing::debug!("Authenticated Id '{}' for session {id}", user.id);
    }

    put_response(context, state, Some(id), terms);
    client.mark_heard(context.now());
    let entry = client_entry(id, ClientEvent::Connected, client, state);
    context.events.client_log.push(entry);

    // The connect response counts as a packet like any other.
    context.stats.sent.increment();
    client.stats.sent.fetch_add(1, Ordering::Relaxed);
    client
        .stats
        .last_op
        .store(OpCode::CREATE_SESSION.0, Ordering::Relaxed);
}

/// Tells the client that its session has expired, and closes the connection after that response.
pub fn refuse_session(context: &Context, state: &mut ClientState, terms: SessionTerms) {
    put_response(context, state, None, terms);
    state.finish();
}

/// Encodes the connect response. Without a session, the response tells the client that its session
/// has expired.
fn put_response(
    context: &Context,
    state: &mut ClientState,
    session: Option<SessionId>,
    terms: SessionTerms,
) {
    state.end_handshake();

    let password = session.map_or([0; 16], |id| context.settings.session_keys.password(id));
    let response = ConnectResponse {
        protocol_version: 0,
        time_out: session.map_or(0, |_| terms.timeout.millis_i32()),
        session_id: session.unwrap_or(SessionId::NONE),
        passwd: (&password).into(),
        read_only: Trailing((!terms.legacy).then_some(context.role() == PipelineRole::ReadOnly)),
    };
    put_frame(state.out(), &response);
}
