//! The prep stage: turns requests into transactions, in a total order, and collects them in a group for the log.
//! Corresponds to Java's `PrepRequestProcessor`.
//!
//! This stage has no thread. A connection's task takes the lock and validates its own writes: a hop to another thread
//! would cost more than the validation, and at queue depth one it would add latency ahead of the fsync.

pub mod queue;

use std::sync::Arc;

use base::ids::{Epoch, SessionId, Zxid};
use datatree::auth::Id;
use datatree::ops::members::Members;
use datatree::ops::outstanding::Pending;
use datatree::ops::{self, Rules, Write, WriteContext, Written};
use datatree::session::{Owner, Session};
use datatree::tree::Tree;
use proto::ErrorCode;

use crate::connection::client::Client;
use crate::flow::admission::Held;
use crate::sync::group::{Group, Queued};

/// Turns requests into transactions. Exists only on a leader or a standalone server.
pub struct Prep {
    pub(crate) pending: Pending,
    last: Zxid,
    /// The open group: transactions that are neither proposed nor written yet.
    pub(crate) group: Group,
    /// Leader only.
    pub(crate) members: Option<Members>,
    /// Leader only: the last zxid of the epoch, which is never assigned to a transaction (ZOOKEEPER-1277).
    pub(crate) end: Option<Zxid>,
    /// A request arrived after the epoch's zxids ran out.
    is_used_up: bool,
}

/// A write request to be prepared.
pub struct Request<'a> {
    pub session: SessionId,
    pub session_error: Option<ErrorCode>,
    pub ephemeral_error: Option<ErrorCode>,
    pub cxid: i32,
    pub op: Write,
    pub body: &'a [u8],
    pub ids: &'a [Id],
    pub origin: Option<Arc<Client>>,
    /// Forwarded by a learner, which expects a transaction even if the request cannot be decoded.
    pub is_remote: bool,
    pub(crate) held: Held,
}

/// Backpressure limit: above this size of the open group, clients are not read until the log writer takes the group.
/// Also limits the bytes of writes forwarded to a leader.
pub const GROUP_BYTES_MAX: usize = 32 << 20;
/// Backpressure limit on all unapplied transactions: a leader's disk may be faster than its quorum.
pub const OUTSTANDING_BYTES_MAX: usize = 4 * GROUP_BYTES_MAX;

impl Prep {
    /// For a standalone server whose last zxid is `last`.
    pub(crate) fn new(last: Zxid) -> Prep {
        Prep {
            pending: Pending::default(),
            last,
            group: Group::default(),
            members: None,
            end: None,
            is_used_up: false,
        }
    }

    /// For a leader at the start of its epoch.
    pub(crate) fn of_epoch(epoch: Epoch, members: Option<Members>) -> Prep {
        Prep {
            members,
            end: Some(Zxid::new(epoch, u32::MAX)),
            ..Prep::new(Zxid::new(epoch, 0))
        }
    }

    /// The zxid of the last prepared transaction, proposed or not.
    pub fn last(&self) -> Zxid {
        self.last
    }

    /// Bytes waiting to be logged.
    pub fn waiting_bytes(&self) -> usize {
        self.group.bytes.len()
    }

    pub(crate) fn has_work(&self) -> bool {
        !self.group.is_empty() || self.is_used_up
    }

    /// Returns the epoch's last zxid if a request has run into it. The leader must then step down.
    pub(crate) fn take_end(&mut self) -> Option<Zxid> {
        let is_used_up = std::mem::take(&mut self.is_used_up);
        self.end.filter(|_| is_used_up)
    }

    /// The error, if any, with which requests of this session fail. Must be checked under the prep lock, because the
    /// session may expire or move to another server just before the request is prepared.
    pub fn refusal(&self, session: &Session, owner: Owner) -> Option<ErrorCode> {
        if session.is_closing() {
            return Some(ErrorCode::SESSION_EXPIRED);
        }
        (!session.claim(owner)).then_some(ErrorCode::SESSION_MOVED)
    }

    pub fn submit(
        &mut self,
        tree: &Tree,
        rules: &Rules,
        time: i64,
        request: Request<'_>,
    ) -> Written {
        let zxid = self.last.next();
        if self.end == Some(zxid) {
            // The client is disconnected when this leader steps down, and retries with the next leader.
            self.is_used_up = true;
            return Written::Txn;
        }
        let group = &mut self.group;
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
            zxid: zxid.0,
            time,
            is_remote: request.is_remote,
            members: self.members.as_mut(),
            work_meter: Default::default(),
        };
        let written = ops::write(
            &mut ctx,
            request.cxid,
            request.op,
            request.body,
            &mut group.bytes,
        );
        if written == Written::Undecodable {
            group.bytes.truncate(length_at);
            return written;
        }
        let end = group.bytes.len();
        let len = (end - start) as u32;
        group.bytes[length_at..start].copy_from_slice(&len.to_be_bytes());
        group.txns.push(Queued {
            start,
            end,
            origin: request.origin,
            held: request.held,
        });
        group.last = zxid;
        group.is_prepared = true;
        self.last = zxid;
        written
    }
}
