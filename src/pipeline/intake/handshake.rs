//! The first frame of a connection. Corresponds to Java's `ZooKeeperServer.processConnectRequest`.
//!
//! A handshake is rejected by closing without a response, which makes the client try the next server.

use std::hash::BuildHasher;
use std::sync::Arc;
use std::time::Instant;

use base::ids::{ConnId, LinkId, SessionId, Zxid};
use base::injected_bug::{InjectedBug, is_enabled};
use datatree::ops::{Write, put};
use datatree::session::{Owner, Session, password};
use proto::OpCode;
use proto::client::{ConnectRequest, MultiHeader};

use super::frames::Batch;
use crate::completion::Completion;
use crate::connection::client::{Client, Phase, State, Waiting};
use crate::connection::welcome::{refuse_session, welcome};
use crate::flow::throttle::held;
use crate::forward::Requester;
use crate::prep::Request;
use crate::role::Role;
use crate::{Pipeline, wall_ms};

/// A session was resumed on a new connection, which is not served until [`Pipeline::take_over`].
pub(crate) struct Resumed {
    /// The session's previous connection.
    before: Option<ConnId>,
}

impl Pipeline {
    pub(crate) fn handshake<'a>(
        &'a self,
        client: &Arc<Client>,
        state: &mut State,
        batch: &mut Batch<'a>,
        frame: &[u8],
        resumed: &mut Option<Resumed>,
    ) {
        let Ok(request) = jute::from_slice::<ConnectRequest<'_>>(frame) else {
            tracing::warn!(remote = %client.remote, "closing a connection: its first frame is not a connect request");
            return state.finish();
        };
        let id = SessionId(request.session_id);
        if !self.admits_session(id == SessionId::NONE) {
            self.stats.metrics.connection_rejected.add(1);
            tracing::warn!(remote = %client.remote, "refusing a session: connection throttle limit reached");
            return state.finish();
        }
        if !self.serves_clients() {
            return state.finish();
        }
        self.stats.metrics.connection_request_count.add(1);
        if self.role() == Role::ReadOnly && request.read_only.0 != Some(true) {
            tracing::info!(
                "Refusing session request for not-read-only client {}",
                client.remote
            );
            return state.finish();
        }
        let is_behind = request.last_zxid_seen > batch.tree.last_zxid().0;
        if is_behind && !is_enabled(InjectedBug::WelcomeFromTheFuture) {
            tracing::info!(
                remote = %client.remote,
                "refusing a client that has seen zxid 0x{:x}: this server is at {}",
                request.last_zxid_seen,
                batch.tree.last_zxid()
            );
            return state.finish();
        }
        state.zxid_seen = Zxid(request.last_zxid_seen).min(batch.tree.last_zxid());
        let timeout_ms = request.time_out.clamp(
            self.settings.session_timeout_ms_min,
            self.settings.session_timeout_ms_max,
        );
        let legacy = request.read_only.0.is_none();
        if id == SessionId::NONE && self.opens_local_sessions() {
            self.open_local_session(client, state, timeout_ms, legacy);
        } else if id == SessionId::NONE
            && (self.role() == Role::ReadOnly
                || self
                    .prep
                    .refuses(Write::CreateSession, &[], self.prep.waiting_bytes()))
        {
            state.finish();
        } else if id == SessionId::NONE {
            self.open_session(client, state, batch, timeout_ms, legacy);
        } else if self.role() == Role::ReadOnly && batch.tree.session_timeout(id).is_some() {
            tracing::info!(
                "Refusing global session reconnection in RO mode {}",
                client.remote
            );
            state.finish();
        } else if password::matches(id, request.passwd.or_empty()) {
            if self.role() == Role::Learner && !self.knows_local(id) {
                batch.forwarded = true;
                self.resume_session_at_leader(client, state, id, timeout_ms, legacy);
            } else {
                self.resume_session(client, state, id, timeout_ms, legacy, resumed);
            }
        } else {
            tracing::warn!(remote = %client.remote, "wrong password for session {id}");
            refuse_session(self, state, legacy);
        }
    }

    fn open_session<'a>(
        &'a self,
        client: &Arc<Client>,
        state: &mut State,
        batch: &mut Batch<'a>,
        timeout_ms: i32,
        legacy: bool,
    ) {
        let session = self.sessions.new_id();
        state.phase = Phase::Connecting;
        state
            .queue
            .push_back(Waiting::Connect { timeout_ms, legacy });
        if self.role() == Role::Learner {
            batch.forwarded = true;
            return self.forwarder.open_session(client, session, timeout_ms);
        }
        let body = timeout_ms.to_be_bytes();
        let request = Request {
            completion: Completion::new(client.clone(), held(batch.place.take(), None)),
            ..Request::internal(session, Write::CreateSession, &body)
        };
        if let Some(prep) = self.prep(&mut batch.preparing) {
            prep.submit(&batch.tree, &self.rules, wall_ms(), request);
            batch.submitted += 1;
        }
    }

    fn resume_session(
        &self,
        client: &Arc<Client>,
        state: &mut State,
        id: SessionId,
        timeout_ms: i32,
        legacy: bool,
        resumed: &mut Option<Resumed>,
    ) {
        match self.sessions.get(id).filter(|s| !s.is_closing()) {
            Some(session) => {
                session.set_owner(Owner::Here);
                *resumed = Some(self.session_resumed(client, state, &session, timeout_ms, legacy));
                // A local session expires without the tree's lock, so the expiry may have missed this connection.
                if self.sessions.get(id).is_none() {
                    state.kill();
                }
            }
            None if self.role() == Role::ReadOnly && !self.settings.local_sessions => {
                // Without a leader there is no way to tell whether the session is still valid.
                let session = self.sessions.track(id, timeout_ms, self.now_ms());
                *resumed = Some(self.session_resumed(client, state, &session, timeout_ms, legacy));
            }
            None => refuse_session(self, state, legacy),
        }
    }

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
        self.forwarder.resume_session(client, session, timeout_ms);
    }

    /// Handles the leader's response to a session revalidation. Returns the observer's link if an observer asked. Must
    /// not run concurrently with applying transactions, or a closeSession could miss the session's new connection.
    pub fn revalidated(&self, id: SessionId, is_valid: bool) -> Option<LinkId> {
        let question = self.forwarder.revalidated(id)?;
        let is_alive = is_valid && !question.has_ended;
        // The session's createSession may not be applied here yet.
        let session = is_alive.then(|| self.sessions.track(id, question.timeout_ms, self.now_ms()));
        if let Some(session) = &session {
            // A ping response with the old timeout may have been sent after the revalidation request.
            self.forwarder.touched(session);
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
                    refuse_session(self, &mut state, legacy);
                }
            }
        }
        if let Some(resumed) = resumed {
            self.take_over(client, resumed);
        }
        client.flush();
        client.wake();
    }

    /// Attaches a live session to this connection.
    pub(crate) fn session_resumed(
        &self,
        client: &Client,
        state: &mut State,
        session: &Arc<Session>,
        timeout_ms: i32,
        legacy: bool,
    ) -> Resumed {
        self.sessions.touch_with(session, timeout_ms, self.now_ms());
        let before = session.attach(client.id);
        state.replaces = before;
        state.session = Some(session.clone());
        state.phase = Phase::Connecting;
        welcome(self, client, state, session.id, timeout_ms, legacy);
        self.stats.metrics.connection_revalidate_count.add(1);
        Resumed { before }
    }

    /// Closes the session's old connection and starts serving the new one. The caller must hold no lock.
    pub(crate) fn take_over(&self, client: &Arc<Client>, resumed: Resumed) {
        let mut before = resumed.before;
        while let Some(old) = before.and_then(|id| self.connections.get(id)) {
            old.give_up();
            // The old connection may not have closed its own predecessor yet, and that one's writes count too.
            before = old.state().replaces;
        }
        let mut batch = Batch::new(self.tree.read(), Instant::now(), None);
        let mut state = client.state();
        state.replaces = None;
        state.phase = Phase::Established;
        if state.is_open()
            && let Some(session) = &state.session
            && session.take_orphaned_writes()
            && let Some(number) = self.submit_nothing(client, session.id, &mut batch)
        {
            // A reconnecting client reads to find out whether its last write took effect.
            state.queue.push_back(Waiting::EarlierWrites { number });
        }
        drop(state);
        self.finish_batch(client, batch);
    }

    /// Submits an empty multi as a barrier, which is applied after all writes that came through this server. Returns
    /// its request number, or `None` if there is nothing to wait for.
    #[cold]
    fn submit_nothing<'a>(
        &'a self,
        client: &Arc<Client>,
        session: SessionId,
        batch: &mut Batch<'a>,
    ) -> Option<i32> {
        let mut body = Vec::new();
        put(&mut body, &MultiHeader::END);
        if self.role() == Role::Learner {
            batch.forwarded = true;
            return Some(self.forwarder.write(session, 0, OpCode::MULTI, &body, &[]));
        }
        let prep = self.prep(&mut batch.preparing)?;
        if prep.last() <= batch.tree.last_zxid() {
            return None;
        }
        let request = Request {
            completion: Completion::new(client.clone(), None),
            ..Request::internal(session, Write::Multi, &body)
        };
        prep.submit(&batch.tree, &self.rules, wall_ms(), request);
        batch.submitted += 1;
        Some(0)
    }
}

impl Pipeline {
    fn admits_session(&self, is_new: bool) -> bool {
        let Some(throttle) = &self.connection_throttle else {
            return true;
        };
        let mut throttle = throttle.lock();
        let admitted = throttle.admit(is_new, self.now_ms(), random());
        if admitted {
            self.stats
                .metrics
                .connection_token_deficit
                .record(throttle.deficit());
        }
        admitted
    }
}

/// A number in `0.0..1.0` that clients cannot predict.
fn random() -> f64 {
    let bits = std::hash::RandomState::new().hash_one(0);
    (bits >> 11) as f64 / (1u64 << 53) as f64
}
