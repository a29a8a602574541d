//! Completes the requests that were in flight when a role ended, exactly once and in order. Java has no counterpart.
//!
//! A learner keeps the body of each forwarded write until the write's transaction arrives. When the role ends, each
//! connection's queue is suspended: the queue takes no new request, and transactions complete writes as usual. A leader
//! prepares a learner's requests in order and omits none, so the writes that remain are the newest ones. These are
//! submitted again once no earlier copy can commit:
//!
//! - **In a later epoch** at once, because the member has applied all that earlier epochs will ever commit.
//! - **In the same epoch** after a sync. The leader drops the requests of the old link before it reads the new one, and
//!   the sync waits for those that were prepared already.
//!
//! The client may have resumed its session elsewhere meanwhile, and then a [`fence`](super::fence) has closed the
//! connection. So a connection is kept only if all leaders in between have logged fences. A former leader closes
//! the connections that have undecided writes, because a leader does not keep the requests.
//!
//! A request may itself be what breaks the link, as when the leader has a lower `jute.maxbuffer`. So resends are counted,
//! also across epochs: if the leader needs this member for its quorum, each broken link is an election.

use std::cmp::Reverse;
use std::iter;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use base::ids::{Epoch, SessionId, Zxid};
use base::injected_bug::{InjectedBug, is_enabled};
use datatree::auth::Id;
use datatree::ops::{self, Write};
use datatree::session::Session;
use datatree::tree::Tree;
use proto::client::SyncRequest;
use proto::{ErrorCode, OpCode};
use telemetry::client_log::ConnectionState;

use super::{Forwarder, Synced, Syncer};
use crate::completion::Completion;
use crate::connection::client::{Client, State};
use crate::connection::request_queue::Waiting;
use crate::intake::batch::Batch;
use crate::intake::local;
use crate::prep::Request;
use crate::role::Role;
use crate::stages::Stages;

/// How often a connection's requests are resent while none of them completes.
const RESENDS_MAX: u8 = 8;
/// The same for the connection with the longest request. That one is the likely cause, and so fails first and alone.
const LONGEST_RESENDS_MAX: u8 = 2;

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
enum When {
    Now,
    AfterSync,
    Never,
}

impl ServingPeriods {
    /// Whether a leader of either period, or one in between, has logged no fences.
    fn has_gap(self) -> bool {
        let ServingPeriods { previous, current } = self;
        let is_after_gap = |since: Epoch| since > previous.epoch.next();
        previous.fenced_since.is_none() || current.fenced_since.is_none_or(is_after_gap)
    }

    fn when(self) -> When {
        let ServingPeriods { previous, current } = self;
        if current.epoch > previous.epoch {
            When::Now
        } else if current.epoch == previous.epoch && !previous.is_relayed && !current.is_relayed {
            When::AfterSync
        } else {
            // The follower that relayed the writes may still have them queued.
            When::Never
        }
    }
}

impl Forwarder {
    /// Call before the member starts to serve.
    pub fn set_period(&self, mut period: ServingPeriod) {
        // The leader may have another setting than this member, which then buffers no writes.
        let is_seamless = self.context.settings.seamless_elections;
        period.fenced_since = period.fenced_since.filter(|_| is_seamless);
        let mut periods = self.periods.lock();
        periods.previous = std::mem::replace(&mut periods.current, period);
    }

    /// Call before the next role begins. A held connection's fence is among the `applied` transactions.
    pub(crate) fn set_joined_at(&self, applied: Zxid) {
        let zxid = if self.fences() { applied } else { Zxid::NONE };
        self.joined_at.store(zxid, Ordering::Relaxed);
    }

    /// The zxid of this period's REQUEST packets: see [`datatree::session::Origin::joined_at`].
    #[inline]
    pub fn joined_at(&self) -> Zxid {
        self.joined_at.load(Ordering::Relaxed)
    }

    /// Whether each resumed session gets a fence in this period.
    pub(crate) fn fences(&self) -> bool {
        self.periods.lock().current.fenced_since.is_some()
    }

    #[inline]
    pub(crate) fn has_suspended(&self) -> bool {
        self.has_suspended.load(Ordering::Relaxed)
    }

    /// Call under the tree's write lock, when the role `ended` is over. Returns false if the connection must be closed.
    pub(crate) fn suspend(&self, ended: Role, state: &mut State) -> bool {
        state.queue.suspend();
        self.has_suspended
            .fetch_or(!state.queue.is_empty(), Ordering::Relaxed);
        ended != Role::Leading || !state.queue.has_writes()
    }

    /// Call under the tree's write lock, before the next role begins. Returns false if the connection must be closed.
    /// Otherwise takes back what the undecided writes have done to the session, because they may never be resent.
    pub(crate) fn prepare_resend(&self, state: &State, session: &Session, tree: &Tree) -> bool {
        let periods = *self.periods.lock();
        // Even a write that waits in the receive buffer may be from before the session moved.
        if periods.has_gap() {
            return false;
        }
        if !state.queue.has_writes() {
            return true;
        }
        // Without its own fence, a connection cannot tell whether another fence came earlier or later.
        if periods.when() == When::Never || super::fence::is_awaited(state) {
            return false;
        }
        let is_close = |request: &Waiting| match request {
            Waiting::Write { op, .. } => *op == Write::CloseSession,
            _ => false,
        };
        if state.queue.iter().any(is_close) {
            session.undo_closing();
        }
        // A closeSession would have closed the connection, so a session that the tree lacks was never created.
        if self.context.settings.local_sessions && tree.session_timeout(session.id).is_none() {
            session.undo_upgrade();
        }
        true
    }
}

/// Call once the new role has begun, with no lock held. Returns the number of undecided writes.
pub(crate) fn start(stages: Stages<'_>) -> u64 {
    let forwarder = stages.forwarder;
    let writes_of = |client: &Arc<Client>| {
        let state = client.state();
        u64::from(state.is_open()) * state.queue.suspended_writes() as u64
    };
    let writes = stages.connections.all().iter().map(writes_of).sum();
    let when = forwarder.periods.lock().when();
    if writes > 0 && when == When::AfterSync {
        let body = ops::encoded(&SyncRequest { path: "/".into() });
        forwarder.sync_for(Syncer::Here(Synced::Resend), None, || {
            forwarder.request(SessionId::NONE, 0, OpCode::SYNC, &body, &[]);
        });
        forwarder.flush();
    } else {
        resend_all(stages);
    }
    writes
}

/// Resends the requests of all suspended queues. The caller must hold no lock.
pub(crate) fn resend_all(stages: Stages<'_>) {
    let has_suspended = &stages.forwarder.has_suspended;
    if has_suspended.swap(false, Ordering::Relaxed) {
        if stages.context.role() == Role::Learner {
            enforce_resend_limits(stages);
        }
        for client in stages.connections.all() {
            let mut batch = Batch::new(stages);
            resend(&mut batch, &client, &mut client.state());
            batch.finish(&client);
        }
    }
    stages.finalize.audits.forget_suspended();
}

fn enforce_resend_limits(stages: Stages<'_>) {
    let suspended = |client: Arc<Client>| {
        let session = client.open_session()?.id;
        let longest = client.state().queue.longest_suspended()?;
        Some((longest, session, client))
    };
    let mut clients: Vec<_> = stages
        .connections
        .all()
        .into_iter()
        .filter_map(suspended)
        .collect();
    clients.sort_by_key(|(longest, ..)| Reverse(*longest));
    let limits = iter::once(LONGEST_RESENDS_MAX).chain(iter::repeat(RESENDS_MAX));
    for (((bytes, resends), session, client), limit) in clients.into_iter().zip(limits) {
        if resends >= limit {
            tracing::warn!(
                remote = %client.remote,
                "closing the connection of session {session}: a request of {bytes} bytes was resent {resends} times, \
                 and each time the link to the leader broke. Check that all members have the same jute.maxbuffer"
            );
            let metrics = &stages.context.stats.metrics;
            metrics.election_closed_connections.increment();
            client.set_end_reason(ConnectionState::NoQuorum);
            client.kill();
        }
    }
}

/// Submits the connection's suspended requests again in the new role: to the leader, or to prep if this member leads now.
/// Closes the connection if that role or the session ends meanwhile.
fn resend(batch: &mut Batch<'_>, client: &Arc<Client>, state: &mut State) {
    // A closed connection has its queue until its task ends.
    if !state.is_open() {
        return;
    }
    let Some(session) = &state.session else {
        return;
    };
    let mut requests = state.queue.resume();
    if is_enabled(InjectedBug::ResentOutOfOrder) {
        requests.reverse();
    }
    let mut resender = Resender {
        batch,
        client,
        session,
    };
    let mut requests = requests.into_iter();
    if !requests.all(|(request, body)| resender.resend(request, body).is_some()) {
        state.set_end_reason(ConnectionState::NoQuorum);
        state.kill();
        state.wake();
    }
}

/// Resends the requests of one connection. The methods return `None` if the role or the session has ended.
struct Resender<'a, 'b> {
    batch: &'b mut Batch<'a>,
    client: &'b Arc<Client>,
    session: &'b Session,
}

impl Resender<'_, '_> {
    fn resend(&mut self, request: &mut Waiting, body: &[u8]) -> Option<()> {
        let Stages {
            context, finalize, ..
        } = self.batch.stages;
        match request {
            Waiting::Sync {
                xid,
                body,
                synced: false,
                ..
            } => {
                let is_sent = self.batch.sync(self.client, self.session.id, *xid, body);
                return is_sent.then_some(());
            }
            Waiting::Write {
                xid,
                op,
                number,
                resend_ids,
                ..
            } => {
                let ids = resend_ids
                    .as_ref()
                    .expect("other writes close a connection");
                let ephemeral_error = self.update_session(*op, body)?;
                let audit_key = if context.role() == Role::Learner {
                    (*number, _) = self.batch.forward(self.session.id, *xid, *op, body, ids);
                    i64::from(*number)
                } else {
                    self.prepare(*xid, *op, body, ids, ephemeral_error)?.0
                };
                if context.settings.audit {
                    let key = (self.session.id, audit_key);
                    finalize.audits.add(key, self.client, ids, *op, body);
                }
                context.stats.metrics.election_resent_writes.increment();
            }
            _ => {}
        }
        Some(())
    }

    /// Repeats what [`Forwarder::prepare_resend`] took back. Returns the error for creating an ephemeral, if any.
    fn update_session(&mut self, op: Write, body: &[u8]) -> Option<Option<ErrorCode>> {
        if op == Write::CloseSession {
            self.session.begin_closing();
        }
        let upgrade = || local::upgrade_for(self.batch, self.session, op, body);
        match self.session.is_local().then(upgrade) {
            None | Some(Ok(())) => Some(None),
            Some(Err(local::NoUpgrade::Refused(code))) => Some(Some(code)),
            Some(Err(local::NoUpgrade::Ended)) => None,
        }
    }

    /// On the member that has become leader. Returns the zxid of the write's transaction.
    fn prepare(
        &mut self,
        xid: i32,
        op: Write,
        body: &[u8],
        ids: &[Id],
        ephemeral_error: Option<ErrorCode>,
    ) -> Option<Zxid> {
        let processor = self.batch.stages.prep;
        let is_refused = processor.refuses(op, body, self.batch.waiting_bytes());
        let refusal = self.batch.prep()?.refusal(self.session);
        let session_error = refusal
            .filter(|_| op != Write::CloseSession)
            .or(is_refused.then_some(ErrorCode::SYSTEM_ERROR));
        self.batch.submit(Request {
            session_error,
            ephemeral_error: ephemeral_error.or(session_error),
            cxid: xid & i32::MAX,
            ids,
            // The queue expects a transaction for each write.
            is_remote: true,
            completion: Completion::new(self.client.clone(), None),
            ..Request::internal(self.session.id, op, body)
        })?;
        Some(self.batch.prep()?.last())
    }
}
