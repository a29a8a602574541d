//! The first stage: requests become transactions, in one order, and gather in a group for the disk.
//! Answers to `PrepRequestProcessor`.
//!
//! There is no thread here. A connection's task that has writes takes the lock and judges them itself: a hop to
//! another thread would cost more than the judging, and at depth one it would stand between a request and its
//! fsync.

use std::sync::Arc;

use super::group::{Group, Queued};
use crate::auth::Id;
use crate::ids::{Epoch, SessionId, Zxid};
use crate::ops::members::Members;
use crate::ops::pending::Pending;
use crate::ops::{self, Rules, Write, WriteContext, Written};
use crate::pipeline::serving::admission::Held;
use crate::pipeline::serving::client::Client;
use crate::proto::ErrorCode;
use crate::session::{Owner, Session};
use crate::tree::Tree;

/// Makes transactions of requests, as long as this server leads or is alone.
pub struct Prep {
    pub(super) pending: Pending,
    last: Zxid,
    /// Transactions that are neither proposed nor written yet.
    pub(super) group: Group,
    /// Of a leader.
    pub(super) members: Option<Members>,
    /// Of a leader: the last zxid of its epoch, which no transaction gets (ZOOKEEPER-1277).
    pub(super) end: Option<Zxid>,
    /// A request came for which no zxid was left.
    is_used_up: bool,
}

/// A request that is to become a transaction.
pub struct Request<'a> {
    pub session: SessionId,
    pub session_error: Option<ErrorCode>,
    pub ephemeral_error: Option<ErrorCode>,
    pub cxid: i32,
    pub op: Write,
    pub body: &'a [u8],
    pub ids: &'a [Id],
    pub origin: Option<Arc<Client>>,
    /// A learner waits for a transaction, even if the request cannot be read.
    pub is_remote: bool,
    pub(in crate::pipeline) held: Held,
}

/// Bytes of a group beyond which no more is read from clients until it is on its way to the disk. The same of writes that
/// are on their way to a leader.
pub const GROUP_BYTES_MAX: usize = 32 << 20;
/// The same of all transactions that are not applied: a leader's disk may be faster than its quorum.
pub const OUTSTANDING_BYTES_MAX: usize = 4 * GROUP_BYTES_MAX;

impl Prep {
    /// Of a server alone, behind a tree of this zxid.
    pub(super) fn new(last: Zxid) -> Prep {
        Prep {
            pending: Pending::default(),
            last,
            group: Group::default(),
            members: None,
            end: None,
            is_used_up: false,
        }
    }

    /// Of a leader whose epoch begins.
    pub(super) fn of_epoch(epoch: Epoch, members: Option<Members>) -> Prep {
        Prep {
            members,
            end: Some(Zxid::new(epoch, u32::MAX)),
            ..Prep::new(Zxid::new(epoch, 0))
        }
    }

    /// The last transaction that was made, proposed or not.
    pub fn last(&self) -> Zxid {
        self.last
    }

    /// Bytes that wait for the log.
    pub fn waiting_bytes(&self) -> usize {
        self.group.bytes.len()
    }

    pub(super) fn has_work(&self) -> bool {
        !self.group.is_empty() || self.is_used_up
    }

    /// The zxid that ends the epoch, if a request asked for it: this leader has to go.
    pub(super) fn take_end(&mut self) -> Option<Zxid> {
        let is_used_up = std::mem::take(&mut self.is_used_up);
        self.end.filter(|_| is_used_up)
    }

    /// Why requests of this session are refused. To be asked in the turn of a request, which is why it is asked here: its
    /// session may end, or move to another server, right before.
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
            // The client is disconnected with this leader, and asks the next one.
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
            compared: Default::default(),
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
