//! Client authentication: auth and sasl requests, which are handled as soon as they are read.

use std::sync::atomic::Ordering;

use base::ids::SessionId;
use base::injected_bug::{InjectedBug, is_enabled};
use base::timestamp::wall_ms;
use datatree::auth::{AuthOutcome, Id, scheme};
use datatree::ops;
use proto::client::{AuthPacket, GetSaslRequest, RequestHeader, SetSaslResponse};
use proto::{ErrorCode, OpCode};

use crate::connection::client::{Client, State};
use crate::connection::reply::header_frame;
use crate::context::Context;
use crate::sasl::{Proved, Step};

/// Handles an auth or sasl request. Requests read after it are checked against the new identities.
pub(crate) fn authenticate(
    context: &Context,
    client: &Client,
    state: &mut State,
    header: RequestHeader,
    body: &[u8],
) {
    if header.op == OpCode::SASL {
        return match jute::from_slice::<GetSaslRequest<'_>>(body) {
            Ok(GetSaslRequest { token }) => match token.as_bytes() {
                Some(token) => sasl_step(context, client, state, header.xid, token),
                None => state.close_in_order(),
            },
            Err(_) => state.close_in_order(),
        };
    }
    let Ok(packet) = jute::from_slice::<AuthPacket<'_>>(body) else {
        return state.close_in_order();
    };
    let has_certificate = || state.ids.iter().any(|id| &*id.scheme == scheme::X509);
    let outcome = match packet.scheme.as_str() {
        // The TLS handshake has already established this identity.
        Some(scheme::X509) if has_certificate() => AuthOutcome::Accepted,
        scheme => {
            context
                .rules
                .providers
                .authenticate(scheme, packet.auth.as_bytes(), client.remote.ip())
        }
    };
    match outcome {
        AuthOutcome::Added(new) if add_ids(context, client, state, &new) => {
            state.respond_in_order(&header_frame(header.xid, 0, ErrorCode::OK));
        }
        AuthOutcome::Accepted => {
            state.respond_in_order(&header_frame(header.xid, 0, ErrorCode::OK))
        }
        AuthOutcome::Added(_) | AuthOutcome::Refused => {
            context.stats.auth_failed.fetch_add(1, Ordering::Relaxed);
            state.respond_in_order(&header_frame(header.xid, 0, ErrorCode::AUTH_FAILED));
            state.close_in_order();
        }
        AuthOutcome::Close => state.close_in_order(),
    }
}

/// Handles one token of a SASL exchange.
fn sasl_step(context: &Context, client: &Client, state: &mut State, xid: i32, token: &[u8]) {
    let Some(sasl) = &context.settings.sasl else {
        // To clients, a response without a token means that the server has no SASL.
        return state.respond_in_order(&sasl_frame(xid, ErrorCode::OK, None));
    };
    let token = match sasl.step(&mut state.sasl, token, wall_ms()) {
        Step::Challenge(token) => Some(token),
        Step::Proved(proved) => {
            log_success(state, &proved);
            if !add_ids(context, client, state, &proved.ids) {
                state.respond_in_order(&sasl_frame(xid, ErrorCode::AUTH_FAILED, None));
                return state.close_in_order();
            }
            proved.answer
        }
        Step::Failed(why) => {
            tracing::warn!(
                "Client /{} failed to SASL authenticate: {why}",
                client.remote
            );
            if let Some(error) = sasl.error_for_failed(&context.settings.enforced_schemes) {
                state.respond_in_order(&sasl_frame(xid, error, None));
                return state.close_in_order();
            }
            None
        }
    };
    state.respond_in_order(&sasl_frame(xid, ErrorCode::OK, token.as_deref()));
}

fn add_ids(context: &Context, client: &Client, state: &mut State, proved: &[Id]) -> bool {
    let before = state.ids.len();
    let has_space = extend_ids(client, state, proved);
    if state.ids.len() > before
        && let Some(session) = &state.session
    {
        context
            .client_log
            .note(session.id, client.remote, &state.ids);
    }
    has_space
}

/// Operators search for these lines when they debug authentication failures.
fn log_success(state: &State, proved: &Proved) {
    let Proved {
        authentication,
        user,
        ..
    } = proved;
    let session = state.session.as_ref().map_or(SessionId::NONE, |s| s.id);
    tracing::info!(
        "Successfully authenticated client: authenticationID={authentication};  authorizationID={authentication}."
    );
    tracing::info!("Setting authorizedID: {user}");
    tracing::info!(
        "Session 0x{:x}: adding SASL authorization for authorizationID: {user}",
        session.0
    );
}

/// Limit on the total size of a connection's identities, enough for hundreds. Every ACL check compares against all of
/// them, and a learner forwards them with every write.
const IDS_BYTES_MAX: usize = 16 << 10;

/// Returns false if the connection would exceed the limit. Most calls add no new identity, or a single one.
fn extend_ids(client: &Client, state: &mut State, proved: &[Id]) -> bool {
    let has = |id: &&Id| state.ids.contains(id);
    if proved.iter().all(|id| has(&id)) {
        return true;
    }
    let bytes = |id: &Id| size_of::<Id>() + id.scheme.len() + id.id.len();
    let all = || state.ids.iter().chain(proved.iter().filter(|id| !has(id)));
    if all().map(bytes).sum::<usize>() > IDS_BYTES_MAX && !is_enabled(InjectedBug::ManyIdentities) {
        tracing::warn!(remote = %client.remote, "closing a connection: too many auth identities");
        return false;
    }
    state.ids = all().cloned().collect();
    true
}

/// Clients expect a token field even with an error, so a null token is sent.
fn sasl_frame(xid: i32, err: ErrorCode, token: Option<&[u8]>) -> Vec<u8> {
    let mut reply = header_frame(xid, 0, err);
    let token = jute::Buffer::from(token);
    ops::put(&mut reply, &SetSaslResponse { token });
    let length = (reply.len() - LENGTH_BYTES) as u32;
    reply[..LENGTH_BYTES].copy_from_slice(&length.to_be_bytes());
    reply
}

/// Size of a frame's length prefix.
const LENGTH_BYTES: usize = 4;
