//! The first frame of a connection. Corresponds to Java's `ZooKeeperServer.processConnectRequest`.
//!
//! A handshake is rejected by closing without a response, which makes the client try the next server.

use std::hash::BuildHasher;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use base::ids::{ConnId, SessionId, Zxid};
use base::injected_bug::{InjectedBug, is_enabled};
use datatree::ops::{Write, put};
use datatree::session::{Owner, Session, password};
use proto::client::{ConnectRequest, ConnectResponse, MultiHeader};
use proto::{OpCode, Trailing};

use super::client::{Client, Phase, State, Waiting};
use super::frames::Batch;
use crate::flow::admission::held;
use crate::journal::{Request, Role};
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
                    .journal
                    .refuses(Write::CreateSession, &[], self.journal.waiting_bytes()))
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
            self.refuse_session(state, legacy);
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
            return self.upstream.open_session(client, session, timeout_ms);
        }
        let request = Request {
            session,
            session_error: None,
            ephemeral_error: None,
            cxid: 0,
            op: Write::CreateSession,
            body: &timeout_ms.to_be_bytes(),
            ids: &[],
            origin: Some(client.clone()),
            is_remote: false,
            held: held(batch.place.take(), None),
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
            None => self.refuse_session(state, legacy),
        }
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
        self.welcome(client, state, session.id, timeout_ms, legacy);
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
            return Some(self.upstream.write(session, 0, OpCode::MULTI, &body, &[]));
        }
        let prep = self.prep(&mut batch.preparing)?;
        if prep.last() <= batch.tree.last_zxid() {
            return None;
        }
        let request = Request {
            session,
            session_error: None,
            ephemeral_error: None,
            cxid: 0,
            op: Write::Multi,
            body: &body,
            ids: &[],
            origin: Some(client.clone()),
            is_remote: false,
            held: None,
        };
        prep.submit(&batch.tree, &self.rules, wall_ms(), request);
        batch.submitted += 1;
        Some(0)
    }

    /// Completes the handshake once the createSession transaction is applied.
    pub(crate) fn session_opened(
        &self,
        client: &Client,
        state: &mut State,
        id: SessionId,
        timeout_ms: i32,
        legacy: bool,
    ) {
        let session = self.sessions.track(id, timeout_ms, self.now_ms());
        session.attach(client.id);
        session.set_owner(Owner::Here);
        state.session = Some(session);
        state.phase = Phase::Established;
        self.stats.count_requests(OpCode::CREATE_SESSION, 1);
        self.welcome(client, state, id, timeout_ms, legacy);
    }

    /// Sends a successful connect response.
    pub(crate) fn welcome(
        &self,
        client: &Client,
        state: &mut State,
        id: SessionId,
        timeout_ms: i32,
        legacy: bool,
    ) {
        let read_only = (!legacy).then_some(self.role() == Role::ReadOnly);
        let password = password::password(id);
        put_response(state.out(), id.0, timeout_ms, &password, read_only);
        client.is_heard(self.now_ms());
        self.client_log.note(id, client.remote, &state.ids);
        self.greeted(client);
    }

    pub(crate) fn refuse_session(&self, state: &mut State, legacy: bool) {
        let read_only = (!legacy).then_some(self.role() == Role::ReadOnly);
        put_response(state.out(), 0, 0, &[0; 16], read_only);
        state.finish();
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

    /// The connect response counts as a packet like any other.
    fn greeted(&self, client: &Client) {
        self.stats.sent(1);
        client.stats.sent.fetch_add(1, Ordering::Relaxed);
        client
            .stats
            .last_op
            .store(OpCode::CREATE_SESSION.0, Ordering::Relaxed);
    }
}

/// A number in `0.0..1.0` that clients cannot predict.
fn random() -> f64 {
    let bits = std::hash::RandomState::new().hash_one(0);
    (bits >> 11) as f64 / (1u64 << 53) as f64
}

/// `read_only` is omitted for old clients, which do not know the field.
fn put_response(
    out: &mut Vec<u8>,
    session_id: i64,
    time_out: i32,
    passwd: &[u8; 16],
    read_only: Option<bool>,
) {
    let start = out.len();
    put(out, &0i32);
    put(
        out,
        &ConnectResponse {
            protocol_version: 0,
            time_out,
            session_id,
            passwd: passwd.into(),
            read_only: Trailing(read_only),
        },
    );
    let len = (out.len() - start - 4) as u32;
    out[start..start + 4].copy_from_slice(&len.to_be_bytes());
}
