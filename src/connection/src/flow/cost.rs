//! Estimates what a request costs before it runs. Measurement is more accurate, but a new
//! connection has no history, and memory has to be granted in advance.

use std::time::Duration;

use base::time_slice::TimeSlice;
use datatree::auth::Id;
use datatree::ops::{self, Read, Route};
use datatree::tree::Tree;
use proto::quorum::QuorumPacket;

/// The time for a request of negligible size.
const REQUEST_NANOS: u64 = 1000;
/// A read of [`ops::LONG_READ_BYTES`] counts as slow.
const READ_BYTES_PER_NANO: usize = 4;
/// Child lists and writes take longer per byte, because they visit znodes and ACL entries instead
/// of copying memory.
const NEW_LIST_NANOS_PER_BYTE: usize = 4;
const WEIGHT_NANOS_PER_BYTE: usize = 12;
/// A packet, and the session id, cxid and type that precede the request's body.
const FORWARDED_BYTES: usize = size_of::<QuorumPacket>() + 16;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cost {
    /// The memory that the request and its response or transaction may take, plus CPU work
    /// expressed in bytes.
    pub bytes: usize,
    /// The time for which the request may occupy its thread.
    pub time: Duration,
}

impl Cost {
    pub fn of(tree: &Tree, route: Route, body: &[u8], ids: &[Id]) -> Cost {
        match route {
            Route::Read(op) => Cost::of_read(tree, op, body, ids),
            Route::Write(op) => Cost::of_write(&ops::Forwarding::of(op, body, ids), body, ids),
            Route::Identity | Route::Refused => Cost::new(body.len(), 0),
        }
    }

    #[inline]
    pub fn of_read(tree: &Tree, op: Read, body: &[u8], ids: &[Id]) -> Cost {
        let bytes = body.len() + ops::estimate_response_bytes(tree, op, body, ids);
        let listing = ops::new_list_bytes(tree, op, body) * NEW_LIST_NANOS_PER_BYTE;
        Cost::new(bytes, bytes / READ_BYTES_PER_NANO + listing)
    }

    /// The cost of a write. Does not depend on the tree, because the leader's tree may differ.
    /// Includes the identities, which a learner forwards with each write.
    #[inline]
    pub fn of_write(forwarding: &ops::Forwarding, body: &[u8], ids: &[Id]) -> Cost {
        let ids: usize = ids.iter().map(|id| id.scheme.len() + id.id.len()).sum();
        let nanos = body.len() + forwarding.weight * WEIGHT_NANOS_PER_BYTE;
        Cost::new(body.len() + ids + forwarding.weight, nanos)
    }

    /// The bytes that a learner charges for a forwarded write. They are at least what the leader
    /// charges for the packet in a backlog. Otherwise a learner within its own limit could exhaust
    /// the leader's account with small writes.
    #[inline]
    pub fn forwarded_bytes(self, ids: &[Id]) -> usize {
        self.bytes + FORWARDED_BYTES + ids.len() * size_of::<proto::Id<'_>>()
    }

    #[inline]
    fn new(bytes: usize, nanos: usize) -> Cost {
        let time = Duration::from_nanos(REQUEST_NANOS + nanos as u64);
        Cost { bytes, time }
    }

    /// Whether the request must not overtake the scheduler's queue.
    pub(crate) fn is_slow(self) -> bool {
        self.time > TimeSlice::BRIEF
    }
}
