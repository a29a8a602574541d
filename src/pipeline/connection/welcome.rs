//! The response to a handshake. Corresponds to Java's `ZooKeeperServer.finishSessionInit`.

use std::sync::atomic::Ordering;

use base::ids::SessionId;
use datatree::ops::put;
use datatree::session::{Owner, password};
use proto::client::ConnectResponse;
use proto::{OpCode, Trailing};

use super::client::{Client, Phase, State};
use crate::context::Context;
use crate::role::Role;

/// Completes the handshake once the createSession transaction is applied.
pub(crate) fn session_opened(
    context: &Context,
    client: &Client,
    state: &mut State,
    id: SessionId,
    timeout_ms: i32,
    legacy: bool,
) {
    let session = context.sessions.track(id, timeout_ms, context.now_ms());
    session.attach(client.id);
    session.set_owner(Owner::Here);
    state.session = Some(session);
    state.phase = Phase::Established;
    context.stats.count_requests(OpCode::CREATE_SESSION, 1);
    welcome(context, client, state, id, timeout_ms, legacy);
}

/// Sends a successful connect response.
pub(crate) fn welcome(
    context: &Context,
    client: &Client,
    state: &mut State,
    id: SessionId,
    timeout_ms: i32,
    legacy: bool,
) {
    let read_only = (!legacy).then_some(context.role() == Role::ReadOnly);
    let password = password::password(id);
    put_response(state.out(), id.0, timeout_ms, &password, read_only);
    client.mark_heard(context.now_ms());
    context.client_log.note(id, client.remote, &state.ids);
    count_response(context, client);
}

pub(crate) fn refuse_session(context: &Context, state: &mut State, legacy: bool) {
    let read_only = (!legacy).then_some(context.role() == Role::ReadOnly);
    put_response(state.out(), 0, 0, &[0; 16], read_only);
    state.finish();
}

/// The connect response counts as a packet like any other.
fn count_response(context: &Context, client: &Client) {
    context.stats.sent.increment();
    client.stats.sent.fetch_add(1, Ordering::Relaxed);
    client
        .stats
        .last_op
        .store(OpCode::CREATE_SESSION.0, Ordering::Relaxed);
}

/// `read_only` is omitted for old clients, which do not know the field.
fn put_response(
    out: &mut Vec<u8>,
    session_id: i64,
    time_out: i32,
    passwd: &[u8; 16],
    read_only: Option<bool>,
) {
    let start = out.len();
    put(out, &0i32);
    put(
        out,
        &ConnectResponse {
            protocol_version: 0,
            time_out,
            session_id,
            passwd: passwd.into(),
            read_only: Trailing(read_only),
        },
    );
    let len = (out.len() - start - 4) as u32;
    out[start..start + 4].copy_from_slice(&len.to_be_bytes());
}
