//! Dispatches a request by opcode: served immediately, queued, prepared as a transaction,
//! forwarded, or rejected.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use base::hooks;
use base::ids::Zxid;
use connection::client::{Client, ClientState};
use connection::flow::Blocked;
use connection::flow::cost::Cost;
use connection::flow::throttle::Large;
use connection::reply::header_frame;
use connection::request_queue::{ForwardedWrite, Submission, Waiting};
use context::{Context, PipelineRole};
use datatree::ops::{self, Read, Route, Write, Written};
use proto::client::RequestHeader;
use proto::{ErrorCode, OpCode};
use smallvec::SmallVec;
use telemetry::client_log::ConnectionState;

use super::batch::Batch;
use super::local::{self, NoUpgrade};
use super::{admin, hand_over, identity};
use crate::completion::Completion;
use crate::finalize::{WriteId, read};
use crate::prep::WriteRequest;
use crate::session_tracker::SessionTracker;

/// Routes the requests of one batch.
pub(super) struct Router<'a, 'b> {
    pub context: &'a Context,
    pub client: &'b Arc<Client>,
    pub state: &'b mut ClientState,
    pub batch: &'b mut Batch<'a>,
    /// The batch had a bulk request or a large response.
    pub may_be_slow: bool,
    /// The batch has renewed the session.
    is_touched: bool,
    /// The latest opcode and its count not yet added to the metrics: one entry for non-reads, one
    /// for reads.
    uncounted: [(OpCode, u64); 2],
}

/// A request without its opcode.
struct Incoming<'f> {
    xid: i32,
    body: &'f [u8],
    large: Option<Large>,
}

impl<'a, 'b> Router<'a, 'b> {
    pub(crate) fn new(
        client: &'b Arc<Client>,
        state: &'b mut ClientState,
        batch: &'b mut Batch<'a>,
    ) -> Self {
        Router {
            context: &batch.stages.context,
            client,
            state,
            batch,
            may_be_slow: false,
            is_touched: false,
            uncounted: [(OpCode::ERROR, 0); 2],
        }
    }

    /// Renews the session, once per batch. Returns false if the session is closing.
    #[inline]
    pub(crate) fn touch_session(&mut self) -> bool {
        if !self.is_touched
            && let Some(session) = self.state.session().filter(|session| !session.is_closing())
        {
            let now = self.context.clock.at(self.batch.now);
            SessionTracker(self.batch.stages).touch(self.client, session, now);
            self.is_touched = true;
        }
        self.is_touched
    }

    /// Handles one request of an established session. Except for an auth or sasl request, first
    /// checks the required login, the limit on large requests, and `is_too_late`, which says that
    /// the request has waited too long at the throttle.
    ///
    /// After `Err` the request has had no effect, and must be retried.
    pub(crate) fn route(
        &mut self,
        header: RequestHeader,
        body: &[u8],
        is_too_late: bool,
    ) -> Result<(), Blocked> {
        let route = self.classify(header, body);
        let xid = header.xid;

        if route == Route::Identity {
            identity::authenticate(self.batch.stages, self.client, self.state, header, body)?;
        } else if !self
            .context
            .accepts_identities(&self.client.enforced_schemes, self.state.ids())
        {
            self.reject_unauthenticated(xid);
            return Ok(());
        } else {
            let limits = &self.batch.stages.connections.limits;
            let Ok(large) = limits.large_requests.enter(body.len()) else {
                self.reject_large();
                return Ok(());
            };

            if is_too_late && route != Route::Refused {
                self.context.stats.metrics.throttled_ops.add(1);
                self.refuse(xid, ErrorCode::THROTTLED_OP);
                return Ok(());
            }

            self.dispatch(header.op, route, Incoming { xid, body, large })?;
        }

        self.count(header.op, route);
        Ok(())
    }

    /// Returns the route of a request, and notes the request in the connection's statistics. An
    /// opcode of ClickHouse Keeper is refused unless the extensions are served.
    #[inline]
    fn classify(&mut self, RequestHeader { xid, op }: RequestHeader, body: &[u8]) -> Route {
        let route = if ops::keeper::covers(op) && !self.context.rules.extensions.are_served() {
            Route::Refused
        } else {
            ops::route(op)
        };

        self.may_be_slow |= route.may_take_long();
        self.client.stats.last_op.store(op.0, Ordering::Relaxed);
        if xid >= 0 {
            self.client.stats.last_xid.store(xid, Ordering::Relaxed);
        }
        hooks::charge(|| Cost::of(&self.batch.tree, route, body, self.state.ids()).time);
        route
    }

    /// Serves, queues, submits or rejects a request, depending on its route and this server's role.
    /// Returns `Err` if the request must wait until the connection's queue is empty.
    #[inline]
    fn dispatch(&mut self, op: OpCode, route: Route, request: Incoming<'_>) -> Result<(), Blocked> {
        let role = self.context.role();
        match route {
            // Java's leader checks the session owner for reads as well as writes.
            Route::Read(_) if role == PipelineRole::Leading && self.has_moved() => {
                self.state.close_in_order();
            }
            _ if role == PipelineRole::ReadOnly && needs_leader(op) => {
                self.refuse(request.xid, ErrorCode::NOT_READ_ONLY);
            }
            // A member without a leader must not serve a sync as a plain read either.
            Route::Read(Read::Sync) if role != PipelineRole::Standalone => self.sync(request),
            Route::Read(op) if self.state.queue.is_empty() => self.read_now(op, &request),
            Route::Read(op) => self.queue_read(op, request)?,
            // A Java leader would never respond.
            Route::Write(Write::Raise)
                if role == PipelineRole::Learner && !self.has_ferrokeeper_leader() =>
            {
                self.refuse(request.xid, ErrorCode::UNIMPLEMENTED);
            }
            Route::Write(op) => self.submit(op, request),
            _ if matches!(op, OpCode::HAND_OVER | OpCode::ADMIN)
                && !self.state.queue.is_empty() =>
            {
                return Err(Blocked::UNTIL_IDLE);
            }
            _ if op == OpCode::HAND_OVER => {
                let Incoming { xid, body, .. } = request;
                hand_over::serve(self.batch.stages, self.state, &self.batch.tree, xid, body);
                self.batch.answered += 1;
            }
            _ if op == OpCode::ADMIN => {
                let Incoming { xid, body, .. } = request;
                if let Err(code) = admin::submit(
                    &self.batch.stages.handlers,
                    self.client,
                    self.state,
                    xid,
                    body,
                ) {
                    self.refuse(xid, code);
                }
            }
            // Only servers may issue this.
            _ if op == OpCode::DELETE_CONTAINER => self.state.close_in_order(),
            Route::Refused | Route::Identity => {
                self.close_with(request.xid, Zxid::NONE, ErrorCode::UNIMPLEMENTED);
            }
        }
        Ok(())
    }

    /// Whether the leader is known to be Ferrokeeper, because it has announced one of our
    /// additions. Unlike a greeting, those announcements also reach an observer behind a follower.
    fn has_ferrokeeper_leader(&self) -> bool {
        self.context.rules.extensions.are_served() || self.batch.stages.forwarder.uses_fences()
    }

    /// Whether the client has moved to another server. A session that has no owner yet is claimed
    /// for this server.
    fn has_moved(&self) -> bool {
        let session = self.state.session();
        session.is_some_and(|session| !session.claim_here())
    }

    /// Serves a read at once, because the connection has no request outstanding.
    #[inline]
    fn read_now(&mut self, op: Read, request: &Incoming<'_>) {
        let ids = self.state.ids().clone();
        let mut watches = self.batch.stages.connections.watches(self.client);
        let bytes = read::execute(
            self.context,
            self.client,
            self.state,
            &self.batch.tree,
            &mut watches,
            request.xid,
            op,
            request.body,
            &ids,
        );

        self.may_be_slow |= bytes >= ops::LONG_READ_BYTES;
        self.batch.answered += 1;
    }

    /// Queues a read behind the connection's writes, unless the read is too expensive for the
    /// applying thread.
    fn queue_read(&mut self, op: Read, request: Incoming<'_>) -> Result<(), Blocked> {
        let ids = self.state.ids().clone();
        let queue = &mut self.state.queue;
        let cost = Cost::of_read(&self.batch.tree, op, request.body, &ids);
        let admission = &self.batch.stages.connections.limits.admission;
        let bytes = queue.admit_read(op, cost.bytes, admission);

        queue.push_back(Waiting::Read {
            bytes: bytes.ok_or(Blocked::UNTIL_IDLE)?,
            xid: request.xid,
            op,
            body: SmallVec::from(request.body),
            ids,
            since: self.batch.now,
            held: self.batch.take_held(request.large),
        });
        Ok(())
    }

    /// Begins a client's sync on a member. A sync waits on the leader too: other servers may have
    /// applied more than this one, and another server may have become leader.
    fn sync(&mut self, Incoming { xid, body, large }: Incoming<'_>) {
        let Some(session) = self.state.session() else {
            return;
        };
        if !self.batch.sync(self.client, session.id, xid, body) {
            // The role has ended, and the connection is about to be closed.
            return self.state.kill();
        }

        self.state.queue.push_back(Waiting::Sync {
            xid,
            body: body.into(),
            since: self.batch.now,
            held: self.batch.take_held(large),
            synced: false,
        });
    }

    /// Sends a write to prep or to the leader, after upgrading a local session if the write needs
    /// that.
    ///
    /// Some writes need no transaction, and get their response from this server: the close of a
    /// local session, and a write that fails for a full disk, on a read-only server or in the eager
    /// ACL check. A write is dropped if its local session has ended, and so is a second
    /// closeSession.
    fn submit(&mut self, op: Write, request: Incoming<'_>) {
        let context = self.context;
        let Incoming { xid, body, .. } = &request;
        if op == Write::CloseSession {
            self.state.set_end_reason(ConnectionState::SessionClosed);
        }

        let Some(session) = self.state.session() else {
            return;
        };
        if op == Write::CloseSession && session.end_local() {
            return local::close(self.batch, self.client, self.state, *xid);
        }

        let prep = &self.batch.stages.prep;
        if prep.refuses(op, body, self.batch.waiting_bytes()) {
            return self.refuse(*xid, ErrorCode::SYSTEM_ERROR);
        }
        if context.role() == PipelineRole::ReadOnly {
            // All other writes were rejected earlier.
            return self.refuse(*xid, ErrorCode::NOT_READ_ONLY);
        }
        if let Some(code) = self.eager_acl_error(op, body) {
            self.batch.answered += 1;
            return self
                .state
                .respond_in_order(&header_frame(*xid, Zxid::ZERO, code));
        }

        if op == Write::CloseSession && !session.begin_closing() {
            return;
        }
        let upgrade = || local::upgrade_for(self.batch, session, op, body);
        let ephemeral_error = match session.is_local().then(upgrade) {
            None | Some(Ok(())) => None,
            Some(Err(NoUpgrade::Refused(code))) => Some(code),
            Some(Err(NoUpgrade::Ended)) => return,
        };

        if context.role() == PipelineRole::Learner {
            self.forward(op, request, ephemeral_error);
        } else {
            self.prepare(op, request, ephemeral_error);
        }
    }

    /// Returns the error with which a member rejects a write locally, because `enableEagerACLCheck`
    /// is set and the ACL forbids the write.
    fn eager_acl_error(&self, op: Write, body: &[u8]) -> Option<ErrorCode> {
        let context = self.context;
        if !context.settings.eager_acl_check || context.role() == PipelineRole::Standalone {
            return None;
        }
        ops::early_refusal(&self.batch.tree, &context.rules, self.state.ids(), op, body)
    }

    /// On a learner: forwards a write to the leader, and queues the entry that waits for the
    /// transaction. With seamless elections, the queue also keeps the body and the identities for a
    /// resend. `ephemeral_error` is the error that the client must see if its session may not
    /// create ephemerals.
    fn forward(&mut self, op: Write, request: Incoming<'_>, ephemeral_error: Option<ErrorCode>) {
        let context = self.context;
        let Incoming { xid, body, large } = request;
        let Some(session) = self.state.session() else {
            return;
        };
        let ids = self.state.ids();
        let (number, is_extended) = self.batch.forward(session.id, op, body, ids);

        if context.settings.audit {
            let audits = &self.batch.stages.finalize.audits;
            audits.add(
                (session.id, WriteId::Forwarded(number)),
                self.client,
                ids,
                op,
                body,
            );
        }

        let is_extended = is_extended && context.rules.extensions.are_served();
        let resend_ids = context.settings.seamless_elections.then(|| ids.clone());
        if resend_ids.is_some() {
            self.state.queue.push_body(body);
        }
        let write = ForwardedWrite {
            number,
            held: self.batch.take_held(large),
            // For a multi, the client sees the leader's result for each operation.
            refused_as: ephemeral_error.filter(|_| op != Write::Multi),
            resend_ids,
        };

        self.state.queue.push_back(Waiting::Write {
            xid,
            op,
            since: self.batch.now,
            asked: is_extended.then(|| body.into()),
            bytes: body.len(),
            submission: Submission::Forwarded(write),
        });
    }

    /// On a leader or a standalone server: makes a transaction of a write, and queues the entry
    /// that waits for that transaction. If the session is closing or has moved, any write but
    /// closeSession becomes an error transaction. A request that cannot be decoded is refused
    /// without a transaction.
    fn prepare(&mut self, op: Write, request: Incoming<'_>, ephemeral_error: Option<ErrorCode>) {
        let Incoming { xid, body, large } = request;
        let Some(session) = self.state.session() else {
            return;
        };
        let ids = self.state.ids();
        let Some(prep) = self.batch.prep() else {
            // The role has ended, and the connection is about to be closed.
            return self.state.kill();
        };

        let is_checked = op != Write::CloseSession;
        let session_error = if is_checked {
            prep.claim_session(session)
        } else {
            None
        };
        let request = WriteRequest {
            session_error,
            ephemeral_error: ephemeral_error.or(session_error),
            // A learner would take a negative cxid for the number of one of its forwarded writes.
            cxid: xid & i32::MAX,
            ids,
            completion: Completion::new(self.client.clone(), self.batch.take_held(large)),
            ..WriteRequest::internal(session.id, op, body)
        };

        let written = self.batch.submit(request);
        if written == Some(Written::Undecodable) {
            return self.refuse(xid, ErrorCode::MARSHALLING_ERROR);
        }

        if self.context.settings.audit
            && let Some(prep) = self.batch.prep()
        {
            let key = (session.id, WriteId::Prepared(prep.last()));
            let audits = &self.batch.stages.finalize.audits;
            audits.add(key, self.client, ids, op, body);
        }

        self.state.queue.push_back(Waiting::Write {
            xid,
            op,
            since: self.batch.now,
            asked: (written == Some(Written::Extended)).then(|| body.into()),
            bytes: body.len(),
            submission: Submission::Prepared,
        });
    }

    /// Responds, in request order, with an error that needs no transaction.
    #[cold]
    pub(crate) fn refuse(&mut self, xid: i32, err: ErrorCode) {
        if self.state.queue.is_empty() {
            let zxid = self.state.response_zxid(&self.batch.tree);
            self.state.respond_in_order(&header_frame(xid, zxid, err));
            self.batch.answered += 1;
        } else {
            self.state.queue.push_back(Waiting::Refused {
                xid,
                err,
                since: self.batch.now,
                held: self.batch.take_held(None),
            });
        }
    }

    /// Responds with an error, and then closes the connection, both in request order.
    #[cold]
    fn close_with(&mut self, xid: i32, zxid: Zxid, err: ErrorCode) {
        self.state.respond_in_order(&header_frame(xid, zxid, err));
        self.state.close_in_order();
    }

    #[cold]
    fn reject_unauthenticated(&mut self, xid: i32) {
        let remote = self.client.remote;
        tracing::warn!("refusing a client without the required login: {remote}");
        self.close_with(xid, Zxid::ZERO, ErrorCode::SESSION_CLOSED_REQUIRE_SASL_AUTH);
    }

    /// Closes the connection, and returns false, if too many large requests are in flight for one
    /// of this length.
    #[inline]
    pub(crate) fn admit_length(&mut self, length: usize) -> bool {
        let limits = &self.batch.stages.connections.limits;
        let has_space = limits.large_requests.has_space(length);
        if !has_space {
            self.reject_large();
        }
        has_space
    }

    #[cold]
    fn reject_large(&mut self) {
        self.context.stats.metrics.large_requests_rejected.add(1);
        tracing::warn!(remote = %self.client.remote, "closing a connection: too many bytes of large requests in flight");
        self.state.close_in_order();
    }

    /// Counts a request. Consecutive requests with the same opcode share one update of the metrics.
    #[inline]
    fn count(&mut self, op: OpCode, route: Route) {
        let (last, count) = &mut self.uncounted[usize::from(matches!(route, Route::Read(_)))];
        if *last != op {
            self.context
                .stats
                .count_requests(std::mem::replace(last, op), std::mem::take(count));
        }
        *count += u64::from(route != Route::Refused);
    }

    /// Adds the remaining counts to the metrics. Call at the end of the batch.
    pub(crate) fn count_requests(&mut self) {
        for (op, count) in &mut self.uncounted {
            self.context
                .stats
                .count_requests(*op, std::mem::take(count));
        }
    }
}

/// Whether a read-only server rejects this request. Such a server can still close its own local
/// sessions.
fn needs_leader(op: OpCode) -> bool {
    match op {
        OpCode::SYNC | OpCode::CHECK => true,
        OpCode::CLOSE_SESSION => false,
        op => matches!(ops::route(op), Route::Write(_)),
    }
}
