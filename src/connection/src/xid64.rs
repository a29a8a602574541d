//! ClickHouse's 64-bit xids (`use_xid_64`, protocol version 11). Java has no equivalent.
//!
//! The protocol differs only in the handshake and in the width of each frame's xid. So both are
//! translated at the edges of the pipeline, at the cost of a branch for other clients: a request
//! enters under a 32-bit alias, and the output is copied and widened just before it is sent.
//! Responses leave in request order, so a queue maps the aliases back.

use std::collections::VecDeque;

use base::ids::Xid;
use jute::frame::HEADER_LEN;
use proto::OpCode;

/// How much longer each frame is. Without these first bytes a request has the ordinary layout.
pub const EXTRA_BYTES: usize = 4;
/// The length of the handshake, with its prefix.
pub const HANDSHAKE_BYTES: usize = HEADER_LEN + 46;
const VERSION: [u8; 4] = 11i32.to_be_bytes();

/// Whether `input` starts with a handshake for 64-bit xids. Its length prefix leaves out the
/// compression flag.
#[inline]
pub fn is_handshake(input: &[u8]) -> bool {
    matches!(input.split_first_chunk(), Some(([0, 0, 0, 45], rest)) if rest.starts_with(&VERSION))
}

/// The ordinary connect request within a handshake frame. `None` if the client asks for
/// compression.
pub fn connect_request(frame: &[u8]) -> Option<Vec<u8>> {
    let (&wants_compression, rest) = frame.get(VERSION.len()..)?.split_first()?;
    (wants_compression == 0).then(|| [&VERSION, rest].concat())
}

/// Appends a watch notification with a 64-bit xid.
pub(super) fn put_event(out: &mut Vec<u8>, frame: &[u8]) {
    let (prefix, rest) = frame.split_at(HEADER_LEN + size_of::<Xid>());
    let length = prefix.len() - HEADER_LEN + rest.len();
    put_prefix(out, length, Xid::NOTIFICATION.0.into());
    out.extend_from_slice(rest);
}

/// Appends the length and the xid of a widened frame. `length` is that of the ordinary frame.
fn put_prefix(out: &mut Vec<u8>, length: usize, xid: i64) {
    out.extend_from_slice(&((length + EXTRA_BYTES) as u32).to_be_bytes());
    out.extend_from_slice(&xid.to_be_bytes());
}

/// The 32-bit alias of an xid. Unlike the low half of the xid, the alias is never the xid of a
/// notification.
fn alias_of(xid: i64) -> i32 {
    if xid == i64::from(Xid::PING.0) {
        Xid::PING.0
    } else {
        xid as i32 & i32::MAX
    }
}

/// The translation for one connection.
#[derive(Default)]
pub struct Xid64 {
    /// The xids of the requests whose responses are not widened yet. Backpressure bounds those
    /// requests.
    unanswered: VecDeque<i64>,
    /// The connect response has passed.
    is_established: bool,
    /// The bytes that the current frame still has in later segments of the output.
    body_bytes_left: usize,
    /// The bytes at the front of the output that are widened, and that the socket did not accept.
    pub(super) widened_bytes: usize,
}

impl Xid64 {
    /// Records a request, and returns its alias.
    pub fn enter(&mut self, xid: i64, op: OpCode) -> i32 {
        // The response to a ping does not echo the xid.
        let is_ping = op == OpCode::PING;
        let xid = if is_ping { Xid::PING.0.into() } else { xid };
        self.unanswered.push_back(xid);
        alias_of(xid)
    }

    /// Forgets the last request, which will enter again.
    pub fn retract(&mut self) {
        self.unanswered.pop_back();
    }

    #[inline]
    pub(super) fn own_bytes(&self) -> usize {
        self.unanswered.capacity() * size_of::<i64>()
    }

    /// Copies the next part of the output, and replaces each frame's alias by the 64-bit xid. A
    /// frame's body may continue in the next part, but no part ends within a length prefix or an
    /// xid.
    pub(super) fn widen(&mut self, mut bytes: &[u8]) -> Vec<u8> {
        let mut out = Vec::with_capacity(bytes.len() + bytes.len() / 4);
        loop {
            let (body, rest) = bytes.split_at(self.body_bytes_left.min(bytes.len()));
            out.extend_from_slice(body);
            self.pass(body.len());

            let Some((prefix, rest)) = rest.split_first_chunk() else {
                assert!(
                    rest.is_empty(),
                    "the output is split within a frame's prefix"
                );
                return out;
            };
            let prefix = u64::from_be_bytes(*prefix);
            let length = (prefix >> 32) as usize;
            let alias = prefix as i32;

            if std::mem::replace(&mut self.is_established, true) {
                put_prefix(&mut out, length, self.xid_of(alias));
            } else {
                // The connect response has the protocol version in place of an xid.
                out.extend_from_slice(&(length as u32).to_be_bytes());
                out.extend_from_slice(&VERSION);
            }

            self.body_bytes_left = length - size_of::<Xid>();
            bytes = rest;
        }
    }

    /// Accounts for a part of the current frame that is sent unchanged.
    pub(super) fn pass(&mut self, bytes: usize) {
        self.body_bytes_left -= bytes;
    }

    /// Returns the xid behind the alias of a response, and forgets that request and all before it.
    fn xid_of(&mut self, alias: i32) -> i64 {
        if alias == Xid::NOTIFICATION.0 {
            return alias.into();
        }
        // A session that is ending leaves some requests without a response.
        let mut unanswered = std::iter::from_fn(|| self.unanswered.pop_front());
        let found = unanswered.find(|xid| alias_of(*xid) == alias);
        found.unwrap_or(alias.into())
    }
}
