//! Validates a write against the tree and the outstanding changes, and encodes its transaction into
//! the open group.

use base::ids::{Epoch, SessionId, Zxid};
use base::time::WallTime;
use datatree::auth::Id;
use datatree::ops::members::Members;
use datatree::ops::outstanding::Pending;
use datatree::ops::{self, Rules, Write, WriteContext, Written};
use datatree::session::Session;
use datatree::tree::Tree;
use proto::ErrorCode;

use crate::completion::Completion;
use crate::group::{Group, GroupTxn, Totals};

/// How much longer than its request a transaction usually is, at most. Growing the group for the
/// fields that follow a large value would copy the value.
const TXN_OVERHEAD_BYTES: usize = 256;

/// Turns requests into transactions, for one term as leader or as standalone server.
#[derive(Default)]
pub(crate) struct Prep {
    /// The changes of transactions that are not applied yet. Java's `outstandingChanges`.
    pending: Pending,
    /// The number and size of those transactions.
    outstanding: Totals,
    /// Transactions up to this zxid belong to an earlier term.
    start: Zxid,
    last: Zxid,
    /// The open group: transactions that are neither proposed nor written yet.
    pub(super) group: Group,
    /// Leader only.
    pub(super) members: Option<Members>,
    /// Leader only: the last zxid of the epoch, which is never assigned to a transaction
    /// (ZOOKEEPER-1277).
    pub(super) end: Option<Zxid>,
    /// A request arrived after the epoch's zxids ran out.
    is_epoch_exhausted: bool,
}

/// A write request to be prepared.
pub(crate) struct WriteRequest<'a> {
    pub session: SessionId,
    /// The error of the session check, such as `SESSION_EXPIRED` or `SESSION_MOVED`.
    pub session_error: Option<ErrorCode>,
    /// The error with which the creation of an ephemeral znode fails, as for a local session.
    pub ephemeral_error: Option<ErrorCode>,
    /// The cxid of the transaction: the client's xid, or the number of a forwarded request.
    pub cxid: i32,
    pub op: Write,
    pub body: &'a [u8],
    pub ids: &'a [Id],
    /// Forwarded by a learner, which expects a transaction even if the request cannot be decoded.
    pub is_remote: bool,
    pub completion: Completion,
}

impl WriteRequest<'_> {
    /// A request that the server generates: without identities, and without a connection that
    /// waits.
    pub(crate) fn internal(session: SessionId, op: Write, body: &[u8]) -> WriteRequest<'_> {
        WriteRequest {
            session,
            session_error: None,
            ephemeral_error: None,
            cxid: 0,
            op,
            body,
            ids: &[],
            is_remote: false,
            completion: Completion::default(),
        }
    }
}

impl Prep {
    /// Creates the `Prep` of a standalone server whose last zxid is `last`.
    pub(super) fn standalone(last: Zxid) -> Prep {
        Prep {
            start: last,
            last,
            ..Prep::default()
        }
    }

    pub(super) fn shrink_to_fit(&mut self) {
        self.group.shrink_to_fit();
        self.pending.free_spare_buffers();
    }

    /// Creates the `Prep` of a leader at the start of `epoch`. The zxid with the counter
    /// `counter_end` is reserved, and ends the epoch.
    pub(super) fn of_epoch(epoch: Epoch, counter_end: u32, members: Option<Members>) -> Prep {
        Prep {
            members,
            end: Some(Zxid::new(epoch, counter_end)),
            ..Prep::standalone(Zxid::new(epoch, 0))
        }
    }

    /// Checks that a session may write through a connection to this server, and makes this server
    /// the owner of a session that has none yet. Returns the error with which the request must
    /// fail, if any.
    ///
    /// Call under the prep lock, because the session may expire or move to another server just
    /// before the request is prepared.
    pub(crate) fn claim_session(&self, session: &Session) -> Option<ErrorCode> {
        if session.is_closing() {
            return Some(ErrorCode::SESSION_EXPIRED);
        }
        (!session.claim_here()).then_some(ErrorCode::SESSION_MOVED)
    }

    /// Assigns the next zxid to a request, validates the request, and adds the transaction to the
    /// open group. A rejected write becomes an error transaction.
    ///
    /// Nothing is added in two cases. If the result is `Undecodable`, the caller must respond. If
    /// the epoch's zxids have run out, the request is dropped although the result is `Txn`, and the
    /// leader is going to step down.
    pub(crate) fn submit(
        &mut self,
        tree: &Tree,
        rules: &Rules,
        time: WallTime,
        request: WriteRequest<'_>,
    ) -> Written {
        let zxid = self.last.next();
        if self.end == Some(zxid) {
            // The client is disconnected when this leader steps down, and retries with the next
            // leader.
            self.is_epoch_exhausted = true;
            return Written::Txn;
        }

        // The length prefix is filled in once the transaction is encoded.
        let group = &mut self.group;
        group.bytes.reserve(request.body.len() + TXN_OVERHEAD_BYTES);
        let length_at = group.bytes.len();
        group.bytes.extend_from_slice(&[0; 4]);
        let start = group.bytes.len();

        let mut ctx = WriteContext {
            tree,
            pending: &mut self.pending,
            rules,
            session: request.session,
            session_error: request.session_error,
            ephemeral_error: request.ephemeral_error,
            ids: request.ids,
            zxid,
            time,
            is_remote: request.is_remote,
            members: self.members.as_mut(),
            work_meter: Default::default(),
        };
        let WriteRequest { cxid, op, body, .. } = request;
        let written = ops::write(&mut ctx, cxid, op, body, &mut group.bytes);
        if written == Written::Undecodable {
            group.bytes.truncate(length_at);
            return written;
        }

        let end = group.bytes.len();
        let len = (end - start) as u32;
        group.bytes[length_at..start].copy_from_slice(&len.to_be_bytes());
        group.txns.push(GroupTxn {
            start,
            end,
            completion: request.completion,
        });
        group.last = zxid;
        group.is_prepared = true;

        self.last = zxid;
        self.outstanding.txns += 1;
        self.outstanding.bytes += end - length_at;
        written
    }

    /// Drops the outstanding changes up to `last`, and subtracts the `prepared` transactions that
    /// were just applied.
    pub(super) fn on_applied(&mut self, last: Zxid, prepared: Totals) {
        self.pending.on_applied(last);
        if last <= self.start || prepared.txns == 0 {
            return;
        }

        let Totals { txns, bytes } = self.outstanding;
        assert!(
            prepared.txns <= txns && prepared.bytes <= bytes,
            "applied {prepared:?} up to {last}, but only {:?} were outstanding",
            self.outstanding
        );

        let txns = txns - prepared.txns;
        let bytes = bytes - prepared.bytes;
        assert!(
            self.last.0 - last.0 == txns as i64 && (txns == 0) == (bytes == 0),
            "{txns} transactions with {bytes} bytes are outstanding between {last} and {}",
            self.last
        );
        self.outstanding = Totals { txns, bytes };
    }

    /// The zxid of the last prepared transaction, proposed or not.
    pub(crate) fn last(&self) -> Zxid {
        self.last
    }

    /// The size of the open group.
    pub(crate) fn waiting_bytes(&self) -> usize {
        self.group.bytes.len()
    }

    pub(super) fn outstanding(&self) -> Totals {
        self.outstanding
    }

    /// Whether there is something to log or to propose: transactions, or the end of the epoch.
    pub(super) fn has_work(&self) -> bool {
        !self.group.is_empty() || self.is_epoch_exhausted
    }

    /// Returns the epoch's reserved last zxid, if a request has been dropped for lack of zxids
    /// since the last call.
    pub(super) fn take_epoch_end(&mut self) -> Option<Zxid> {
        let is_epoch_exhausted = std::mem::take(&mut self.is_epoch_exhausted);
        if is_epoch_exhausted { self.end } else { None }
    }
}
