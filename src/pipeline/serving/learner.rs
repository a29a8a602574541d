//! A learner's side of requests: writes go to the leader, and are answered when their transaction is delivered here.
//! Answers to `FollowerRequestProcessor`, `LearnerSessionTracker` and the sync and revalidation queues of `Follower`.
//!
//! The leader commits the requests of one learner in the order in which they were sent, one transaction for each. So the
//! transaction that answers a connection is that of the request at the head of its queue, told by its number.

use std::sync::Arc;

use super::admission::{Held, Large, held};
use super::client::{Client, Phase, State, Waiting};
use super::connections::Watchers;
use super::frames::Batch;
use super::upstream::Asker;
use crate::ids::{LinkId, SessionId};
use crate::pipeline::Pipeline;
use crate::pipeline::journal::Role;
use crate::proto::OpCode;
use crate::proto::txn::TxnHeader;
use crate::session::Session;

impl Pipeline {
    pub(super) fn resume_session_at_leader(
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

    /// The leader's answer about a session. Gives back the observer that it is for, if it is for one.
    /// Not to be called while transactions are applied: the end of the session would not find its new connection.
    pub fn revalidated(&self, id: SessionId, is_valid: bool) -> Option<LinkId> {
        let question = self.upstream.revalidated(id)?;
        let is_alive = is_valid && !question.has_ended;
        // Its createSession may not be applied here yet.
        let session = is_alive.then(|| self.sessions.track(id, question.timeout_ms, self.now_ms()));
        if let Some(session) = &session {
            // A report with the old timeout may have followed the question.
            self.touched(session);
        }
        match question.asker {
            Asker::Client(client) => self.resumed(&client, session.as_ref()),
            Asker::Observer(link) => return Some(link),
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

    pub(super) fn sync_at_leader(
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

    /// A leader's own client waits as well: others may have seen what is not applied here yet, and others may lead.
    pub(super) fn sync_here<'a>(
        &'a self,
        client: &Arc<Client>,
        state: &mut State,
        batch: &mut Batch<'a>,
        xid: i32,
        body: &[u8],
        large: Option<Large>,
    ) {
        let Some(prep) = self.prep(&mut batch.preparing) else {
            // The role ended, and the connection is about to.
            return state.kill();
        };
        self.upstream.sync_here(client, prep.last());
        batch.syncs_here = true;
        let held = held(batch.place.take(), large);
        wait_for_sync(state, batch, xid, body, held);
    }

    /// All that the oldest of these waited for is delivered.
    pub fn synced_here(&self) {
        if self.upstream.sync_answered().is_none() {
            self.synced();
        }
    }

    /// All that the oldest answered sync waited for is delivered.
    pub fn synced(&self) {
        if let Some(client) = self.upstream.next_synced() {
            self.answer_synced(&client);
        }
    }

    /// An observer heard of a session.
    pub fn touched_at_observer(&self, id: SessionId) {
        if let Some(session) = self.sessions.get(id) {
            self.touched(&session);
        }
    }

    fn answer_synced(&self, client: &Arc<Client>) {
        self.connections.make_room_for_answers();
        let tree = self.tree.read();
        let mut state = client.state();
        if state.sync_done() {
            let mut watches = self.connections.watches();
            self.answer_waiting(client, &mut state, &tree, &mut watches, &mut None);
        }
        drop(state);
        drop(tree);
        client.flush();
        client.wake();
    }

    /// Writes of a connection that has ended are still on their way to the leader, and count until they are delivered.
    pub(in crate::pipeline) fn count_abandoned(&self, client: &Client) {
        let Some((number, bytes)) = client.state().abandoned.take() else {
            return;
        };
        // The role does not change while the tree is held.
        let _tree = self.tree.read();
        if self.role() == Role::Learning {
            self.upstream.weighs(number, bytes);
        }
    }

    /// The connection that waits for this transaction, if it is one of ours.
    pub(super) fn waits_here(
        &self,
        header: &TxnHeader,
        watchers: &Watchers,
    ) -> Option<Arc<Client>> {
        if self.role() != Role::Learning {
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

    /// A session was heard of; the leader is told with the next answer to a ping.
    pub(super) fn touched(&self, session: &Arc<Session>) {
        if self.role() == Role::Learning && !session.is_local() {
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
