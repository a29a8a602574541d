//! The fence: a transaction that records that a session has a new connection.
//!
//! A client may give up a member, resume elsewhere, and find by sync and read that its write did
//! not happen. The old member must never submit that write later. Within an epoch the leader's
//! table of owners rejects the write, but an election forgets that table. So each resumption is
//! logged, and a member that applies a fence closes the session's older connection. A member has
//! applied all earlier epochs before it resends anything.
//!
//! The member that has the new connection submits the fence, and the connection's requests wait
//! behind the fence. For a Java learner the leader submits the fence, which a later sync then waits
//! for.
//!
//! A fence is a multi that checks the root. So a fence changes nothing, is valid for Java members,
//! and fails with `SESSION_MOVED` if the session has moved again. Any other error, as on a full
//! disk, leaves the fence in effect.

use connection::client::{ClientState, Phase};
use connection::request_queue::Waiting;
use datatree::ops::{Applied, encoded};
use jute::Text;
use proto::client::{CheckVersionRequest, MultiHeader};
use proto::txn::TxnHeader;
use proto::{ErrorCode, OpCode};

/// The header, the number of operations, the check of the root with its type and length, and the
/// digest.
const TXN_BYTES_MAX: usize = TxnHeader::LEN + 4 + 8 + 9 + 12;

/// The body of a fence's request.
pub(crate) fn body() -> Vec<u8> {
    let header = MultiHeader::success(OpCode::CHECK);
    let check = CheckVersionRequest {
        path: Text::from("/"),
        version: -1,
    };
    encoded(&(header, check, MultiHeader::END))
}

/// Whether the transaction is a fence that is in effect: a multi that is no longer than a fence,
/// and has not failed with `SESSION_MOVED`. A client's own multi may look the same, and then proves
/// just as well where the session was. Needs no lookup, so that other transactions cost nothing.
#[inline]
pub(crate) fn is_fence(header: &TxnHeader, txn: &[u8], applied: &Applied<'_>) -> bool {
    header.op == OpCode::MULTI
        && txn.len() <= TXN_BYTES_MAX
        && !applied.says(ErrorCode::SESSION_MOVED)
}

/// Whether the connection still waits for its own fence. Until then the session's other fences are
/// ignored: if one of them is from a newer connection, the awaited fence fails.
pub(crate) fn is_awaited(state: &ClientState) -> bool {
    state.phase() != Phase::Established
        || matches!(state.queue.front(), Some(Waiting::Fence { .. }))
}
