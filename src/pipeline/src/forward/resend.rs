//! Completes the requests that were in flight when a role ended, exactly once and in order. Java
//! has no counterpart.
//!
//! A learner keeps the body of each forwarded write until the write's transaction arrives. When the
//! role ends, each connection's queue is suspended: the queue takes no new request, and
//! transactions complete writes as usual. A leader prepares a learner's requests in order and omits
//! none, so the writes that remain are the newest ones. These are submitted again once no earlier
//! copy can commit:
//!
//! - **In a later epoch** at once, because the member has applied all that earlier epochs will ever
//!   commit.
//! - **In the same epoch** after a sync. The leader drops the requests of the old link before it
//!   reads the new one, and the sync waits for those that were prepared already.
//!
//! The client may have resumed its session elsewhere meanwhile, and then a [`fence`](super::fence)
//! has closed the connection. So a connection is kept only if all leaders in between have logged
//! fences. A former leader closes the connections that have undecided writes, because a leader does
//! not keep the requests.

use std::sync::atomic::Ordering;

use base::ids::{Epoch, SessionId, Zxid};
use connection::client::ClientState;
use connection::request_queue::Waiting;
use context::PipelineRole;
use datatree::ops::{self, Write};
use datatree::session::Session;
use datatree::tree::Tree;
use proto::OpCode;
use proto::client::SyncRequest;

use super::{Forwarder, Synced, Syncer};

/// A period in which a member serves under one leader, on one link.
#[derive(Clone, Copy, Debug, Default)]
pub struct ServingPeriod {
    pub epoch: Epoch,
    /// Since this epoch, every leader has logged fences. `None` if this period's leader does not.
    pub fenced_since: Option<Epoch>,
    /// The member is an observer whose requests pass through a follower.
    pub is_relayed: bool,
}

#[derive(Clone, Copy, Default)]
pub(super) struct ServingPeriods {
    previous: ServingPeriod,
    current: ServingPeriod,
}

/// When the writes of the previous period may be resent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ResendTime {
    Now,
    AfterSync,
    Never,
}

impl ServingPeriods {
    /// Whether a leader of either period, or one in between, has logged no fences.
    fn has_unfenced_leader(self) -> bool {
        let ServingPeriods { previous, current } = self;
        let is_after_gap = |since: Epoch| since > previous.epoch.next();
        previous.fenced_since.is_none() || current.fenced_since.is_none_or(is_after_gap)
    }

    /// Decides when the writes of the previous period may be resent. For example, a follower has
    /// forwarded a write in epoch 5, and lost its link. If the follower next serves in epoch 6, the
    /// write has either been applied or can never commit. If the follower rejoins in epoch 5, the
    /// leader may still commit the write, so a sync must come first.
    fn resend_time(self) -> ResendTime {
        let ServingPeriods { previous, current } = self;
        let is_relayed = previous.is_relayed || current.is_relayed;
        if current.epoch > previous.epoch {
            ResendTime::Now
        } else if current.epoch == previous.epoch && !is_relayed {
            ResendTime::AfterSync
        } else {
            // The follower that relayed the writes may still have them queued.
            ResendTime::Never
        }
    }
}

impl Forwarder {
    /// Begins a new period. Call before the member starts to serve.
    pub(crate) fn set_period(&self, mut period: ServingPeriod) {
        // The leader may have another setting than this member, which then buffers no writes.
        let is_seamless = self.context.settings.seamless_elections;
        period.fenced_since = period.fenced_since.filter(|_| is_seamless);
        let mut periods = self.periods.lock();
        periods.previous = std::mem::replace(&mut periods.current, period);
    }

    /// Records how far this member is when it joins a leader. Call before the next role begins. A
    /// held connection's fence is among the `applied` transactions.
    pub(crate) fn set_joined_at(&self, applied: Zxid) {
        let zxid = if self.uses_fences() {
            applied
        } else {
            Zxid::NONE
        };
        self.joined_at.store(zxid, Ordering::Relaxed);
    }

    /// The zxid of this period's REQUEST packets: see
    /// [`datatree::session::owner::Origin::joined_at`].
    #[inline]
    pub(crate) fn joined_at(&self) -> Zxid {
        self.joined_at.load(Ordering::Relaxed)
    }

    /// Whether each resumed session gets a fence in this period.
    pub(crate) fn uses_fences(&self) -> bool {
        self.periods.lock().current.fenced_since.is_some()
    }

    #[inline]
    pub(crate) fn has_suspended(&self) -> bool {
        self.has_suspended.load(Ordering::Relaxed)
    }

    /// Whether some connections have requests to resend. Returns true only once.
    pub(crate) fn take_suspended(&self) -> bool {
        self.has_suspended.swap(false, Ordering::Relaxed)
    }

    /// Whether the leader may still commit writes that this member forwarded in the previous
    /// period.
    pub(crate) fn needs_sync_before_resend(&self) -> bool {
        self.periods.lock().resend_time() == ResendTime::AfterSync
    }

    /// Sends the sync whose completion starts the resend.
    pub(crate) fn sync_before_resend(&self) {
        let body = ops::encoded(&SyncRequest { path: "/".into() });
        self.sync_for(Syncer::Here(Synced::Resend), None, || {
            self.request(SessionId::NONE, 0, OpCode::SYNC, &body, &[]);
        });
        self.flush();
    }

    /// Suspends a connection's queue. Call under the tree's write lock, when the role `ended` is
    /// over. Returns false if the connection must be closed.
    pub(crate) fn suspend(&self, ended: PipelineRole, state: &mut ClientState) -> bool {
        state.queue.suspend();
        self.has_suspended
            .fetch_or(!state.queue.is_empty(), Ordering::Relaxed);
        ended != PipelineRole::Leading || !state.queue.has_writes()
    }

    /// Checks whether a held connection can go on in the next role. Call under the tree's write
    /// lock, before that role begins. Returns false if the connection must be closed, because the
    /// client may have moved unnoticed, or because the undecided writes are not safe to resend.
    ///
    /// Otherwise takes back what the undecided writes have done to the session, because they may
    /// never be resent: a closeSession has marked the session as closing, and the creation of an
    /// ephemeral may have upgraded a local session.
    pub(crate) fn prepare_resend(
        &self,
        state: &ClientState,
        session: &Session,
        tree: &Tree,
    ) -> bool {
        let periods = *self.periods.lock();
        // Even a write that waits in the receive buffer may be from before the session moved.
        if periods.has_unfenced_leader() {
            return false;
        }

        if !state.queue.has_writes() {
            return true;
        }
        // Without its own fence, a connection cannot tell whether another fence came earlier or
        // later.
        if periods.resend_time() == ResendTime::Never || super::fence::is_awaited(state) {
            return false;
        }

        let is_close = |request: &Waiting| match request {
            Waiting::Write { op, .. } => *op == Write::CloseSession,
            _ => false,
        };
        if state.queue.iter().any(is_close) {
            session.undo_closing();
        }
        // A closeSession would have closed the connection, so a session that the tree lacks was
        // never created.
        if self.context.settings.local_sessions && tree.session_timeout(session.id).is_none() {
            session.undo_upgrade();
        }
        true
    }
}
