//! Requests longer than `jute.maxbuffer`. They close the connection, as in Java: some programs
//! split a batch only on ConnectionLoss. ClickHouse would resend the request instead, so its
//! requests are discarded without being buffered, and get an error response.

use connection::client::{Client, ClientState, Oversized};
use context::Context;
use datatree::ops::{self, Read, Route};
use proto::OpCode;
use proto::client::{MultiHeader, RequestHeader};

/// A request longer than this closes the connection anyway.
pub(super) const SKIPPED_BYTES_MAX: usize = 128 << 20;
/// Bytes buffered from the start of the request, to identify it in the log.
pub(super) const SEEN_BYTES: usize = 4096;

/// The size limit for a request that starts with `beginning`. Only ClickHouse's multiRead may
/// exceed `jute.maxbuffer`.
#[cold]
pub(super) fn limit(context: &Context, client: &Client, beginning: &[u8]) -> usize {
    let header = jute::from_slice::<RequestHeader>(beginning);
    let is_multi_read = header.is_ok_and(|header| header.op == OpCode::MULTI_READ);
    if is_multi_read && client.uses_extensions() {
        context.rules.extensions.multi_read_bytes_max()
    } else {
        context.settings.frame_bytes_max
    }
}

/// Rejects a request of `length` bytes, and logs why. A ClickHouse client gets an error response
/// where that is safe, and `state.oversized` is then set so that the request is discarded on
/// arrival. Otherwise the connection is closed. `body` is the part of the request received so far.
#[cold]
pub(super) fn reject(
    context: &Context,
    client: &Client,
    state: &mut ClientState,
    RequestHeader { xid, op }: RequestHeader,
    body: &[u8],
    length: usize,
) {
    let Some(session) = state.session().filter(|one| !one.is_closing()) else {
        return state.close_in_order();
    };

    let is_clickhouse = client.uses_extensions() || state.output.xid64.is_some();
    let gets_error = is_clickhouse
        && may_get_error(op)
        && context.accepts_identities(&client.enforced_schemes, state.ids());

    let outcome = if gets_error {
        "refused"
    } else {
        "refused, and its connection closed"
    };
    tracing::warn!(
        "a request of {length} bytes is {outcome}: jute.maxbuffer is {}. Request: {} {:?} from {}, session {}. \
         Raise jute.maxbuffer on all servers and clients, or split the request",
        context.settings.frame_bytes_max,
        name_of(op),
        path_of(op, body),
        client.remote,
        session.id,
    );

    if gets_error {
        let left_bytes = length;
        state.oversized = Some(Oversized { xid, left_bytes });
    } else {
        state.close_in_order();
    }
}

/// Whether an error response is safe. Clients assume that setWatches succeeds, and would silently
/// miss events.
fn may_get_error(op: OpCode) -> bool {
    match ops::route(op) {
        Route::Read(Read::SetWatches | Read::SetWatches2) => false,
        Route::Read(_) | Route::Write(_) => true,
        Route::Identity | Route::Refused => false,
    }
}

/// The opcode's name in camel case, such as setData.
fn name_of(op: OpCode) -> String {
    let text = op.to_string().to_lowercase();
    let mut words = text.split('_');
    let mut name = words.next().unwrap_or_default().to_owned();
    for word in words {
        let (first, rest) = word.split_at(word.len().min(1));
        name += &first.to_uppercase();
        name += rest;
    }
    name
}

/// The request's path. For a multi, the path of the first operation.
fn path_of(op: OpCode, mut body: &[u8]) -> &str {
    if matches!(op, OpCode::MULTI | OpCode::MULTI_READ) {
        let _ = jute::read::<MultiHeader>(&mut body);
    }
    ops::leading_path(body)
}
