//! Client authentication: auth and sasl requests, which are handled before the next request is
//! read.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use base::ids::{SessionId, Zxid};
use connection::client::{Client, ClientState};
use connection::client_log::client_entry;
use connection::flow::Blocked;
use connection::reply::header_frame;
use connection::request_queue::Waiting;
use connection::sasl::{Proved, SaslSettings, Step};
use context::Context;
use datatree::auth::{AuthOutcome, Id, scheme};
use datatree::ops;
use proto::client::{AuthPacket, GetSaslRequest, ReplyHeader, RequestHeader, SetSaslResponse};
use proto::{ErrorCode, OpCode};
use telemetry::client_log::ClientEvent;

use crate::handlers::SaslHandler;
use crate::stages::Stages;

/// Handles an auth or sasl request. Requests read after it are checked against the new identities.
pub(crate) fn authenticate(
    stages: &Stages,
    client: &Arc<Client>,
    state: &mut ClientState,
    header: RequestHeader,
    body: &[u8],
) -> Result<(), Blocked> {
    let context = &stages.context;
    if header.op != OpCode::SASL {
        add_auth(context, client, state, header.xid, body);
        return Ok(());
    }

    let request = jute::from_slice::<GetSaslRequest<'_>>(body).ok();
    let token = request
        .as_ref()
        .and_then(|request| request.token.as_bytes());
    match (token, stages.handlers.sasl.get()) {
        (None, _) => state.close_in_order(),
        // To clients, a response without a token means that the server has no SASL.
        (Some(_), None) => state.respond_in_order(&sasl_frame(header.xid, ErrorCode::OK, None)),
        (Some(token), Some(sasl)) if sasl.settings().may_block(token) => {
            if !state.queue.is_empty() {
                return Err(Blocked::UNTIL_IDLE);
            }
            submit_sasl(stages, sasl, client, state, header.xid, token);
        }
        (Some(token), Some(sasl)) => {
            let settings = sasl.settings();
            let step = settings.step(&mut state.sasl, token);
            respond_to_sasl(context, &settings, client, state, header.xid, step);
        }
    }
    Ok(())
}

/// Handles an auth request, such as `addauth digest`: has the scheme's provider check the
/// credentials, adds the resulting identities, and responds. Any failure closes the connection.
fn add_auth(context: &Context, client: &Client, state: &mut ClientState, xid: i32, body: &[u8]) {
    let Ok(packet) = jute::from_slice::<AuthPacket<'_>>(body) else {
        return state.close_in_order();
    };

    let has_certificate = || state.ids().iter().any(|id| &*id.scheme == scheme::X509);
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
            state.respond_in_order(&header_frame(xid, Zxid::ZERO, ErrorCode::OK));
        }
        AuthOutcome::Accepted => {
            state.respond_in_order(&header_frame(xid, Zxid::ZERO, ErrorCode::OK))
        }
        AuthOutcome::Added(_) | AuthOutcome::Refused => {
            context.stats.auth_failed.fetch_add(1, Ordering::Relaxed);
            state.respond_in_order(&header_frame(xid, Zxid::ZERO, ErrorCode::AUTH_FAILED));
            state.close_in_order();
        }
        AuthOutcome::Close => state.close_in_order(),
    }
}

/// Runs a step of a SASL exchange that may block as a job on the SASL pool. The job takes the
/// exchange's state along, and puts that state back when responding. The token is charged to the
/// input budget meanwhile.
fn submit_sasl(
    stages: &Stages,
    handler: &SaslHandler,
    client: &Arc<Client>,
    state: &mut ClientState,
    xid: i32,
    token: &[u8],
) {
    let remote = client.remote.ip();
    let charge = stages
        .connections
        .limits
        .input
        .account()
        .reserve(token.len());

    let client = client.clone();
    let token = token.to_vec();
    let mut exchange = state.sasl.take();
    let sasl = handler.settings();
    let context = stages.context.clone();
    let finalize = stages.finalize.clone();
    let work = move || {
        let step = sasl.step(&mut exchange, &token);
        drop((token, charge));
        finalize.complete_job(&client, |state, _, xid| {
            state.sasl = exchange;
            respond_to_sasl(&context, &sasl, &client, state, xid, step);
        });
    };

    let _job = handler.pool.submit(remote, Box::new(work));
    state.queue.push_back(Waiting::Job { xid, _job });
}

/// Responds to one step of a SASL exchange: with the next challenge, or with the last token once
/// the client has proved its identities, which are then added. After a failed login the connection
/// is closed if the settings require that. Otherwise the client gets a null token, and goes on
/// without those identities.
fn respond_to_sasl(
    context: &Context,
    sasl: &SaslSettings,
    client: &Client,
    state: &mut ClientState,
    xid: i32,
    step: Step,
) {
    let token = match step {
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
            if let Some(error) = sasl.error_for_failed(&client.enforced_schemes) {
                state.respond_in_order(&sasl_frame(xid, error, None));
                return state.close_in_order();
            }
            None
        }
    };

    state.respond_in_order(&sasl_frame(xid, ErrorCode::OK, token.as_deref()));
}

/// Logs a successful login in Java's words. Operators search for these lines when they debug
/// authentication failures.
fn log_success(state: &ClientState, proved: &Proved) {
    let Proved {
        authentication,
        user,
        ..
    } = proved;
    let session = state.session().map_or(SessionId::NONE, |s| s.id);
    tracing::info!(
        "Successfully authenticated client: authenticationID={authentication};  authorizationID={authentication}."
    );
    tracing::info!("Setting authorizedID: {user}");
    tracing::info!("Session {session}: adding SASL authorization for authorizationID: {user}");
}

/// Adds identities to the connection. Returns false if the connection would exceed the limit. Most
/// calls add no new identity, or a single one.
fn add_ids(context: &Context, client: &Client, state: &mut ClientState, proved: &[Id]) -> bool {
    if proved.iter().all(|id| state.ids().contains(id)) {
        return true;
    }
    if !state.try_add_ids(proved) {
        tracing::warn!(remote = %client.remote, "closing a connection: too many auth identities");
        return false;
    }

    if let Some(session) = state.session() {
        let entry = client_entry(session.id, ClientEvent::Authenticated, client, state);
        context.events.client_log.push(entry);
    }
    true
}

/// Encodes a SASL response. Clients expect a token field even with an error, so a null token is
/// sent.
fn sasl_frame(xid: i32, err: ErrorCode, token: Option<&[u8]>) -> Vec<u8> {
    let header = ReplyHeader {
        xid,
        zxid: Zxid::ZERO,
        err,
    };
    let token = token.into();
    let mut reply = Vec::new();
    ops::put_frame(&mut reply, &(header, SetSaslResponse { token }));
    reply
}
