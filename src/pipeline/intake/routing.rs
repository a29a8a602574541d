//! Dispatches a request by opcode: served immediately, prepared as a transaction, or rejected.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use base::injected_bug::{InjectedBug, is_enabled};
use datatree::ops::{self, Read, Route, Write, Written};
use datatree::session::Owner;
use proto::client::RequestHeader;
use proto::{ErrorCode, OpCode};

use super::frames::Batch;
use super::local::NoUpgrade;
use crate::completion::Completion;
use crate::connection::client::{Client, State, Waiting};
use crate::connection::reply::header_frame;
use crate::flow::throttle::{Held, Large, held, held_forwarded};
use crate::prep::{Preparing, Request};
use crate::role::Role;
use crate::{Pipeline, wall_ms};

/// Requests that a read-only server rejects. Such a server can still close its own local sessions.
fn asks_for_a_leader(op: OpCode) -> bool {
    match op {
        OpCode::SYNC | OpCode::CHECK => true,
        OpCode::CLOSE_SESSION => false,
        op => matches!(ops::route(op), Route::Write(_)),
    }
}

/// Whether the client has moved to another server.
fn has_moved(state: &State) -> bool {
    let session = state.session.as_ref();
    session.is_some_and(|session| !session.claim(Owner::Here))
}

impl Pipeline {
    pub(crate) fn request<'a>(
        &'a self,
        client: &Arc<Client>,
        state: &mut State,
        batch: &mut Batch<'a>,
        frame: &[u8],
    ) {
        let mut body = frame;
        let Ok(header) = jute::read::<RequestHeader>(&mut body) else {
            state.close_in_order();
            return;
        };
        let route = if ops::keeper::covers(header.op) && !self.rules.extensions.are_served() {
            Route::Refused
        } else {
            ops::route(header.op)
        };
        batch.takes_long |= route.may_take_long();
        client.stats.last_op.store(header.op.0, Ordering::Relaxed);
        if header.xid >= 0 {
            client.stats.last_xid.store(header.xid, Ordering::Relaxed);
        }
        if route != Route::Identity && !self.may_ask(state) {
            let refusal = header_frame(header.xid, 0, ErrorCode::SESSION_CLOSED_REQUIRE_SASL_AUTH);
            state.respond_in_order(&refusal);
            state.close_in_order();
            return;
        }
        let large = match route {
            Route::Identity => None,
            _ => match self.large.enter(body.len()) {
                Ok(large) => large,
                Err(()) => return self.reject_large(client, state),
            },
        };
        if batch.too_late && matches!(route, Route::Read(_) | Route::Write(_)) {
            return self.refuse_late(state, batch, header.xid);
        }
        let uncounted = &mut batch.uncounted[usize::from(matches!(route, Route::Read(_)))];
        if uncounted.0 != header.op {
            self.count_requests(uncounted);
            uncounted.0 = header.op;
        }
        uncounted.1 += u64::from(route != Route::Refused);
        match route {
            // Java's leader checks the session owner for reads as well as writes.
            Route::Read(_) if self.role() == Role::Leading && has_moved(state) => {
                state.close_in_order();
            }
            _ if self.role() == Role::ReadOnly && asks_for_a_leader(header.op) => {
                self.refuse(state, batch, header.xid, ErrorCode::NOT_READ_ONLY);
            }
            Route::Read(op @ Read::Sync) if is_enabled(InjectedBug::SyncIsARead) => {
                self.respond_now(client, state, batch, (header.xid, op), body);
            }
            Route::Read(Read::Sync) if self.role() == Role::Learner => {
                self.sync_at_leader(client, state, batch, header.xid, body, large);
            }
            // A member without a leader must not serve a sync as a plain read either.
            Route::Read(Read::Sync) if self.role() != Role::Standalone => {
                self.sync_here(client, state, batch, header.xid, body, large);
            }
            Route::Read(op)
                if state.queue.is_empty() || is_enabled(InjectedBug::ReadOvertakesWrite) =>
            {
                self.respond_now(client, state, batch, (header.xid, op), body);
            }
            Route::Read(op) => {
                let bytes = ops::estimate_response_bytes(&batch.tree, op, body, &state.ids);
                let bytes = body.len() + bytes + state.growth_bytes(op);
                if bytes >= ops::LONG_READ_BYTES
                    || !state.finds_room(bytes, &self.connections.heavy_readers)
                {
                    // Too expensive for the applying thread, which may be a link's thread.
                    state.has_long_read = true;
                    uncounted.1 -= 1;
                    return;
                }
                let ids = state.ids.clone();
                state.wait_with(Waiting::Read {
                    xid: header.xid,
                    op,
                    body: smallvec::SmallVec::from_slice(body),
                    ids,
                    since: batch.now,
                    held: held(batch.place.take(), large),
                    bytes,
                });
            }
            Route::Write(op) => {
                self.submit(client, state, batch, (header.xid, op), body, large);
            }
            Route::Identity => self.identify(client, state, header, body),
            // Only servers may issue this.
            Route::Refused if header.op == OpCode::DELETE_CONTAINER => state.close_in_order(),
            Route::Refused => {
                state.respond_in_order(&header_frame(header.xid, -1, ErrorCode::UNIMPLEMENTED));
                state.close_in_order();
            }
        }
    }

    #[inline]
    fn respond_now(
        &self,
        client: &Client,
        state: &mut State,
        batch: &mut Batch<'_>,
        (xid, op): (i32, Read),
        body: &[u8],
    ) {
        let ids = state.ids.clone();
        let mut watches = self.connections.watches();
        let cost = crate::read::execute(
            self,
            client,
            state,
            &batch.tree,
            &mut watches,
            xid,
            op,
            body,
            &ids,
        );
        batch.takes_long |= cost >= ops::LONG_READ_BYTES;
        batch.answered += 1;
    }

    pub(crate) fn sync_at_leader(
        &self,
        client: &Arc<Client>,
        state: &mut State,
        batch: &mut Batch<'_>,
        xid: i32,
        body: &[u8],
        large: Option<Large>,
    ) {
        let Some(session) = &state.session else {
            return;
        };
        let held = held(batch.place.take(), large);
        self.forwarder.sync(client, session.id, xid, body);
        batch.forwarded = true;
        wait_for_sync(state, batch, xid, body, held);
    }

    /// A sync waits on the leader too: other servers may have applied more than this one, and another server may have
    /// become leader.
    pub(crate) fn sync_here<'a>(
        &'a self,
        client: &Arc<Client>,
        state: &mut State,
        batch: &mut Batch<'a>,
        xid: i32,
        body: &[u8],
        large: Option<Large>,
    ) {
        let Some(prep) = self.prep(&mut batch.preparing) else {
            // The role has ended, and the connection is about to be closed.
            return state.kill();
        };
        self.forwarder.sync_here(client, prep.last());
        batch.syncs_here = true;
        let held = held(batch.place.take(), large);
        wait_for_sync(state, batch, xid, body, held);
    }

    #[cold]
    fn refuse_late(&self, state: &mut State, batch: &mut Batch<'_>, xid: i32) {
        self.stats.metrics.throttled_ops.add(1);
        self.refuse(state, batch, xid, ErrorCode::THROTTLED_OP);
    }

    /// Responds, in request order, with an error that needs no transaction.
    #[cold]
    pub(crate) fn refuse(
        &self,
        state: &mut State,
        batch: &mut Batch<'_>,
        xid: i32,
        err: ErrorCode,
    ) {
        if state.queue.is_empty() {
            let zxid = state.zxid_to_tell(&batch.tree);
            state.respond_in_order(&header_frame(xid, zxid, err));
            batch.answered += 1;
        } else {
            state.queue.push_back(Waiting::Refused {
                xid,
                err,
                since: batch.now,
                held: held(batch.place.take(), None),
            });
        }
    }

    /// With `enableEagerACLCheck`, a member rejects a write locally if the ACL forbids it.
    fn refuses_early(
        &self,
        state: &State,
        batch: &Batch<'_>,
        op: Write,
        body: &[u8],
    ) -> Option<ErrorCode> {
        if !self.settings.eager_acl_check || self.role() == Role::Standalone {
            return None;
        }
        ops::early_refusal(&batch.tree, &self.rules, &state.ids, op, body)
    }

    pub(crate) fn may_ask(&self, state: &State) -> bool {
        let schemes = &self.settings.enforced_schemes;
        schemes.is_empty()
            || self
                .rules
                .providers
                .satisfies_enforcement(schemes, &state.ids)
    }

    fn submit<'a>(
        &'a self,
        client: &Arc<Client>,
        state: &mut State,
        batch: &mut Batch<'a>,
        (xid, op): (i32, Write),
        body: &[u8],
        large: Option<Large>,
    ) {
        let Some(session) = &state.session else {
            return;
        };
        if op == Write::CloseSession
            && (session.end_local() || self.forgets_upgrade(session, &batch.tree))
        {
            return self.close_local(client, state, batch, xid);
        }
        let preparing = batch.preparing.as_ref();
        let waiting = preparing.map_or_else(|| self.prep.waiting_bytes(), Preparing::waiting_bytes);
        if self.prep.refuses(op, body, waiting) {
            return self.refuse(state, batch, xid, ErrorCode::SYSTEM_ERROR);
        }
        if self.role() == Role::ReadOnly {
            // All other writes were rejected earlier.
            return self.refuse(state, batch, xid, ErrorCode::NOT_READ_ONLY);
        }
        if let Some(code) = self.refuses_early(state, batch, op, body) {
            state.respond_in_order(&header_frame(xid, 0, code));
            batch.answered += 1;
            return;
        }
        if op == Write::CloseSession && !session.begin_closing() {
            return;
        }
        let refused_as = if session.is_local() {
            match self.upgrade_for(session, batch, op, body) {
                Ok(()) => None,
                Err(NoUpgrade::Refused(code)) => Some(code),
                Err(NoUpgrade::Ended) => return,
            }
        } else {
            None
        };
        if self.role() == Role::Learner {
            let number = self
                .forwarder
                .write(session.id, xid, op.code(), body, &state.ids);
            batch.forwarded = true;
            if self.settings.audit {
                let key = (session.id, number.into());
                self.stages()
                    .finalize
                    .audits
                    .add(key, client, &state.ids, op, body);
            }
            let forwarding = ops::Forwarding::of(op, body, &state.ids);
            self.forwarder.weighs(number, forwarding.weight);
            let is_extended = forwarding.is_extended && self.rules.extensions.are_served();
            // The identities are forwarded with each request.
            let ids = state.ids.iter().map(|id| id.scheme.len() + id.id.len());
            let bytes = body.len() + ids.sum::<usize>();
            let forwarded = self.forwarder.is_under_way(bytes);
            state.wait_with(Waiting::Write {
                xid,
                op,
                number,
                since: batch.now,
                held: held_forwarded(batch.place.take(), large, forwarded),
                // For a multi, the client sees the leader's result for each operation.
                refused_as: refused_as.filter(|_| op != Write::Multi),
                asked: is_extended.then(|| body.into()),
                bytes: body.len(),
            });
            return;
        }
        let time = *batch.wall_ms.get_or_insert_with(wall_ms);
        let seemed_open = is_enabled(InjectedBug::ClosingAskedEarly) && !session.is_closing();
        let Some(prep) = self.prep(&mut batch.preparing) else {
            // The role has ended, and the connection is about to be closed.
            return state.kill();
        };
        let session_error = match op {
            Write::CloseSession => None,
            _ if seemed_open => None,
            _ => prep.refusal(session, Owner::Here),
        };
        let request = Request {
            session: session.id,
            session_error,
            ephemeral_error: refused_as.or(session_error),
            // A learner would mistake a negative cxid for the number of one of its forwarded writes.
            cxid: xid & i32::MAX,
            op,
            body,
            ids: &state.ids,
            is_remote: false,
            completion: Completion::new(client.clone(), held(batch.place.take(), large)),
        };
        match prep.submit(&batch.tree, &self.rules, time, request) {
            written @ (Written::Txn | Written::Extended) => {
                batch.submitted += 1;
                if self.settings.audit {
                    let key = (session.id, prep.last().0);
                    self.stages()
                        .finalize
                        .audits
                        .add(key, client, &state.ids, op, body);
                }
                state.wait_with(Waiting::Write {
                    xid,
                    op,
                    number: 0,
                    since: batch.now,
                    held: None,
                    refused_as: None,
                    asked: (written == Written::Extended).then(|| body.into()),
                    bytes: body.len(),
                });
            }
            Written::Undecodable => {
                self.refuse(state, batch, xid, ErrorCode::MARSHALLING_ERROR);
            }
        }
    }
}

fn wait_for_sync(state: &mut State, batch: &Batch<'_>, xid: i32, body: &[u8], held: Held) {
    state.wait_with(Waiting::Sync {
        xid,
        body: body.into(),
        since: batch.now,
        held,
        synced: false,
    });
}
