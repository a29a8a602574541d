//! Requests longer than `jute.maxbuffer`. They are read and discarded without being buffered, and get an error
//! response: if the connection were closed, the client would reconnect and resend the request forever. Java has no
//! equivalent.

use std::sync::atomic::Ordering;

use datatree::ops::{self, Read, Route};
use jute::frame::HEADER_LEN;
use proto::client::{MultiHeader, RequestHeader};
use proto::{ErrorCode, OpCode};

use super::frames::Batch;
use crate::Pipeline;
use crate::connection::client::{Client, State};

/// A request longer than this closes the connection anyway.
pub(crate) const READ_PAST_MAX: usize = 128 << 20;
/// Bytes buffered from the start of the request, to identify it in the log.
pub(crate) const SEEN_BYTES: usize = 4096;

/// An oversized request and its bytes still to be discarded.
pub(crate) struct TooLong {
    xid: i32,
    left: usize,
}

impl Pipeline {
    /// The size limit for the frame at the front of `input`. Only ClickHouse's multiRead may exceed `jute.maxbuffer`.
    #[cold]
    pub(crate) fn long_bytes_max(&self, client: &Client, input: &[u8]) -> usize {
        let mut frame = input.get(HEADER_LEN..).unwrap_or_default();
        let header = jute::read::<RequestHeader>(&mut frame);
        let is_multi_read = header.is_ok_and(|header| header.op == OpCode::MULTI_READ);
        if is_multi_read && client.is_extended.load(Ordering::Relaxed) {
            self.rules.extensions.request_bytes_max()
        } else {
            self.settings.frame_bytes_max
        }
    }

    /// `beginning` is the part of the request received so far: at least [`SEEN_BYTES`], or the whole request.
    #[cold]
    pub(crate) fn begin_too_long(
        &self,
        client: &Client,
        state: &mut State,
        beginning: &[u8],
        length: usize,
    ) {
        let mut body = beginning;
        let Ok(RequestHeader { xid, op }) = jute::read(&mut body) else {
            return state.close_in_order();
        };
        let Some(session) = state.session.as_ref().filter(|one| !one.is_closing()) else {
            return state.close_in_order();
        };
        let is_answered = is_answered(op) && self.may_ask(state);
        let outcome = if is_answered {
            "refused"
        } else {
            "refused, and its connection closed"
        };
        tracing::warn!(
            "a request of {length} bytes is {outcome}: jute.maxbuffer is {}. Request: {} {:?} from {}, session {}. \
             Raise jute.maxbuffer on all servers and clients, or split the request",
            self.settings.frame_bytes_max,
            name_of(op),
            path_of(op, body),
            client.remote,
            session.id,
        );
        if is_answered {
            state.too_long = Some(TooLong { xid, left: length })
        } else {
            state.close_in_order()
        }
    }

    /// Discards the request's bytes and returns the input that follows them. Responds once the whole request is
    /// consumed.
    pub(crate) fn read_past<'a>(
        &self,
        client: &Client,
        state: &mut State,
        batch: &mut Batch<'_>,
        input: &'a [u8],
    ) -> &'a [u8] {
        let Some(request) = &mut state.too_long else {
            return input;
        };
        let (past, behind) = input.split_at(request.left.min(input.len()));
        request.left -= past.len();
        let is_past = request.left == 0;
        let xid = request.xid;
        if let Some(session) = &state.session {
            let now_ms = self.now_ms();
            client.is_heard(now_ms);
            self.heard_of(session, now_ms);
        }
        if is_past {
            state.too_long = None;
            // Clients report this error to the application and do not retry.
            self.refuse(state, batch, xid, ErrorCode::BAD_ARGUMENTS);
        }
        behind
    }
}

/// Whether an error response is safe. Clients assume that setWatches succeeds, and would silently miss events.
fn is_answered(op: OpCode) -> bool {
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
