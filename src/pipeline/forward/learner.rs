//! Request handling on a learner: writes are forwarded to the leader, and get their response when their transaction is
//! delivered here. Corresponds to Java's `FollowerRequestProcessor`, `LearnerSessionTracker` and the sync and
//! revalidation queues of `Follower`.
//!
//! The leader commits a learner's requests in the order sent, one transaction each. So a transaction for a connection
//! always belongs to the request at the head of that connection's queue, identified by the request number.

use std::sync::Arc;

use base::ids::{LinkId, SessionId};
use datatree::session::Session;
use proto::OpCode;
use proto::txn::TxnHeader;

use super::upstream::Requester;
use crate::Pipeline;
use crate::connection::client::{Client, Phase, State, Waiting};
use crate::connection::connections::Watchers;
use crate::connection::frames::Batch;
use crate::flow::admission::{Held, Large, held};
use crate::journal::Role;

impl Pipeline {
    pub(crate) fn resume_session_at_leader(
        &self,
        client: &Arc<Client>,
        state: &mut State,
        session: SessionId,
        timeout_ms: i32,
        legacy: bool,
    ) {
        state.phase = Phase::Connecting;
        state
            .queue
            .push_back(Waiting::Connect { timeout_ms, legacy });
        self.upstream.resume_session(client, session, timeout_ms);
    }

    /// Handles the leader's response to a session revalidation. Returns the observer's link if an observer asked. Must
    /// not run concurrently with applying transactions, or a closeSession could miss the session's new connection.
    pub fn revalidated(&self, id: SessionId, is_valid: bool) -> Option<LinkId> {
        let question = self.upstream.revalidated(id)?;
        let is_alive = is_valid && !question.has_ended;
        // The session's createSession may not be applied here yet.
        let session = is_alive.then(|| self.sessions.track(id, question.timeout_ms, self.now_ms()));
        if let Some(session) = &session {
            // A ping response with the old timeout may have been sent after the revalidation request.
            self.touched(session);
        }
        match question.asker {
            Requester::Client(client) => self.resumed(&client, session.as_ref()),
            Requester::Observer(link) => return Some(link),
        }
        None
    }

    fn resumed(&self, client: &Arc<Client>, session: Option<&Arc<Session>>) {
        let mut resumed = None;
        {
            let mut state = client.state();
            let head = state.queue.pop_front();
            if let Some(Waiting::Connect { timeout_ms, legacy }) = head
                && state.is_open()
            {
                if let Some(session) = session {
                    resumed =
                        Some(self.session_resumed(client, &mut state, session, timeout_ms, legacy));
                } else {
                    self.refuse_session(&mut state, legacy);
                }
            }
        }
        if let Some(resumed) = resumed {
            self.take_over(client, resumed);
        }
        client.flush();
        client.wake();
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
        self.upstream.sync(client, session.id, xid, body);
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
        self.upstream.sync_here(client, prep.last());
        batch.syncs_here = true;
        let held = held(batch.place.take(), large);
        wait_for_sync(state, batch, xid, body, held);
    }

    /// On a leader: everything that the oldest local sync waited for has been delivered.
    pub fn synced_here(&self) {
        if self.upstream.sync_answered().is_none() {
            self.synced();
        }
    }

    /// Everything that the oldest acknowledged sync waited for has been delivered.
    pub fn synced(&self) {
        if let Some(client) = self.upstream.next_synced() {
            self.answer_synced(&client);
        }
    }

    /// An observer reported this session as alive.
    pub fn touched_at_observer(&self, id: SessionId) {
        if let Some(session) = self.sessions.get(id) {
            self.touched(&session);
        }
    }

    fn answer_synced(&self, client: &Arc<Client>) {
        self.connections.enforce_response_budget();
        let tree = self.tree.read();
        let mut state = client.state();
        if state.sync_done() {
            let mut watches = self.connections.watches();
            self.respond_to_waiting(client, &mut state, &tree, &mut watches, &mut None);
        }
        drop(state);
        drop(tree);
        client.flush();
        client.wake();
    }

    /// A closed connection's forwarded writes are still in flight, and stay charged until they are delivered.
    pub(crate) fn count_abandoned(&self, client: &Client) {
        let Some((number, bytes)) = client.state().abandoned.take() else {
            return;
        };
        // The role cannot change while the tree is locked.
        let _tree = self.tree.read();
        if self.role() == Role::Learner {
            self.upstream.weighs(number, bytes);
        }
    }

    /// The local connection that is waiting for this transaction, if any.
    pub(crate) fn waits_here(
        &self,
        header: &TxnHeader,
        watchers: &Watchers,
    ) -> Option<Arc<Client>> {
        if self.role() != Role::Learner {
            return None;
        }
        self.upstream.delivered(header.cxid);
        let id = SessionId(header.client_id);
        if header.op == OpCode::CREATE_SESSION {
            return self.upstream.opened(id);
        }
        if !self.upstream.may_have_asked(header.cxid) {
            return None;
        }
        let conn = self.sessions.get(id)?.conn()?;
        let client = watchers.clients.get(&conn)?;
        let is_its = matches!(
            client.state().queue.front(),
            Some(Waiting::Write { number, .. } | Waiting::EarlierWrites { number })
                if *number == header.cxid
        );
        is_its.then(|| client.clone())
    }

    /// Marks a session as alive, to be reported to the leader in the next ping response.
    pub(crate) fn touched(&self, session: &Arc<Session>) {
        if self.role() == Role::Learner && !session.is_local() {
            self.upstream.touched(session);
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
