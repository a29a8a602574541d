//! The first frame of a connection, which opens or resumes a session. Corresponds to Java's
//! `ZooKeeperServer.processConnectRequest`.
//!
//! A handshake is rejected by closing without a response, which makes the client try the next
//! server.

use std::hash::BuildHasher;
use std::sync::{Arc, Once};
use std::task::{Poll, Waker};

use base::ids::{ConnId, LinkId, SessionId, Zxid};
use base::time::{AsMillis, millis};
use connection::client::{Client, ClientState};
use connection::client_log::client_entry;
use connection::drain::DrainClass;
use connection::handshake::{PendingHandshake, SessionTerms};
use connection::request_queue::Waiting;
use connection::welcome::{complete_new_session, refuse_session, welcome};
use context::{Context, PipelineRole};
use datatree::ops::Write;
use datatree::session::Session;
use datatree::session::owner::Owner;
use proto::OpCode;
use proto::client::ConnectRequest;
use telemetry::client_log::{ClientEvent, ConnectionState};

use super::batch::Batch;
use super::pending::{is_ahead, must_wait};
use crate::completion::Completion;
use crate::forward::{Requester, fence};
use crate::prep::WriteRequest;
use crate::stages::Stages;

/// Says that a session was resumed on a new connection, which is not served until [`take_over`].
#[must_use]
pub(crate) struct Resumed {
    /// The session's previous connection.
    before: Option<ConnId>,
}

/// Handles a connect request. Returns `Some` only if a session was resumed at once, and the caller
/// must then call [`take_over`]. Otherwise the handshake was refused, still waits, or is for a new
/// session.
pub(crate) fn connect(
    batch: &mut Batch<'_>,
    client: &Arc<Client>,
    state: &mut ClientState,
    frame: &[u8],
) -> Option<Resumed> {
    let context = &batch.stages.context;
    let Ok(request) = jute::from_slice::<ConnectRequest<'_>>(frame) else {
        tracing::warn!(remote = %client.remote, "closing a connection: its first frame is not a connect request");
        state.finish();
        return None;
    };

    let id = request.session_id;
    // This is only the connection throttle. `attempt` checks whether this server can serve the
    // client.
    if !try_pass_throttle(batch.stages, client, id == SessionId::NONE) {
        state.finish();
        return None;
    }

    let settings = &context.settings;
    // A drained server still admits the operator's tools, and a session that returns because it has
    // found no other server. The password is checked this early so that a stranger cannot use up
    // that return. Unless the server is drained, a wrong password gets its response later, in
    // `Handshake::resume`.
    let is_password_valid = settings.session_keys.accepts(id, request.passwd.or_empty());
    let drain = &batch.stages.connections.drain;
    let Some(drain_class) = drain.admit(&request, is_password_valid, context.now()) else {
        tracing::debug!(remote = %client.remote, "refusing a session: this server is drained");
        state.finish();
        return None;
    };
    state.drain_class = drain_class;
    if id == SessionId::NONE && drain_class != DrainClass::Tool {
        warn_of_keeper_password(client, request.passwd.or_empty());
    }

    let terms = SessionTerms {
        // A member that is far from the quorum grants a longer timeout than requested, because the
        // session's lease would otherwise run out between two renewals.
        timeout: millis(request.time_out)
            .max(batch.stages.connections.gate.timeout_min())
            .clamp(settings.session_timeout_min, settings.session_timeout_max),
        legacy: request.read_only.0.is_none(),
    };
    let pending = PendingHandshake {
        session: id,
        is_password_valid,
        allows_read_only: request.read_only.0 == Some(true),
        zxid_seen: request.last_zxid_seen,
        terms,
        arrived_at: batch.now,
        // A learner sends this zxid with the revalidation, so that the leader can tell whether the
        // session may have resumed elsewhere after this request arrived.
        applied: Some(batch.tree.applied_zxid()),
    };
    state.begin_handshake(pending);

    // A short wait can save a refusal during an election, or while this server is just behind the
    // client. A new session also waits for a storm of resumptions to pass. `poll_waiting` continues
    // the handshake.
    if must_wait(&pending, batch) {
        return None;
    }
    attempt(batch, client, state, &pending)
}

/// Warns once if the request for a new session has a password, which ClickHouse Keeper would check
/// and ZooKeeper ignores. That password is text. Other clients send zeros, or the random bytes of
/// an earlier session.
fn warn_of_keeper_password(client: &Client, password: &[u8]) {
    static WARNING: Once = Once::new();
    if str::from_utf8(password).is_ok_and(|text| text.starts_with(|c: char| !c.is_control())) {
        WARNING.call_once(|| {
            tracing::warn!(
                remote = %client.remote,
                "ignoring a client's <password> for ClickHouse Keeper: clients without it are admitted too. Protect \
                 ClickHouse's znodes with <identity>"
            );
        });
    }
}

/// Continues a handshake that waits. If the handshake must wait longer, registers `waker` with the
/// gate and returns `Pending`. An overdue handshake waits no longer, and is refused unless the
/// member can serve the client by now.
pub(crate) fn poll_waiting(
    stages: &Stages,
    client: &Arc<Client>,
    waker: &Waker,
    is_overdue: bool,
) -> Poll<()> {
    let mut batch = Batch::new(stages);
    let mut state = client.state();
    let Some(pending) = state.waiting_handshake() else {
        return Poll::Ready(());
    };

    if !is_overdue && must_wait(&pending, &batch) {
        let zxid = is_ahead(&pending, &batch).then_some(pending.zxid_seen);
        stages.connections.gate.register(client.id, zxid, waker);
        return Poll::Pending;
    }

    let resumed = attempt(&mut batch, client, &mut state, &pending);
    drop(state);
    batch.finish(client);
    if let Some(resumed) = resumed {
        take_over(stages, client, resumed);
    }
    Poll::Ready(())
}

/// Opens or resumes the session of a handshake that waits no longer, or closes the connection if
/// this server cannot serve the client. The result is as for [`connect`].
fn attempt(
    batch: &mut Batch<'_>,
    client: &Arc<Client>,
    state: &mut ClientState,
    pending: &PendingHandshake,
) -> Option<Resumed> {
    if !can_serve(batch, client, pending) {
        state.finish();
        return None;
    }

    state.set_zxid_seen(pending.zxid_seen, &batch.tree);
    let handshake = Handshake {
        context: &batch.stages.context,
        client,
        state,
        terms: pending.terms,
    };
    if pending.session == SessionId::NONE {
        handshake.open(batch);
        None
    } else {
        handshake.resume(batch, pending)
    }
}

/// Asks the connection throttle to admit a handshake, for a new session if `is_new`. Returns false,
/// and logs that, if the throttle refuses.
fn try_pass_throttle(stages: &Stages, client: &Client, is_new: bool) -> bool {
    let context = &stages.context;
    let Some(throttle) = &stages.connections.limits.connection_throttle else {
        return true;
    };

    let metrics = &context.stats.metrics;
    let mut throttle = throttle.lock();
    if throttle.admit(is_new, context.now(), random()) {
        metrics.connection_token_deficit.record(throttle.deficit());
        return true;
    }

    drop(throttle);
    metrics.connection_rejected.add(1);
    tracing::warn!(remote = %client.remote, "refusing a session: connection throttle limit reached");
    false
}

/// A number in `0.0..1.0` that clients cannot predict.
fn random() -> f64 {
    let bits = std::hash::RandomState::new().hash_one(0);
    (bits >> 11) as f64 / (1u64 << 53) as f64
}

/// Whether this server, given the current role and tree, can serve the client.
fn can_serve(batch: &Batch<'_>, client: &Client, pending: &PendingHandshake) -> bool {
    let context = &batch.stages.context;
    if !context.serves_clients() {
        return false;
    }
    context.stats.metrics.connection_request_count.add(1);

    if context.role() == PipelineRole::ReadOnly && !pending.allows_read_only {
        tracing::info!(
            "Refusing session request for not-read-only client {}",
            client.remote
        );
        return false;
    }

    if is_ahead(pending, batch) {
        tracing::info!(
            remote = %client.remote,
            "refusing a client that has seen zxid {}: this server is at {}",
            pending.zxid_seen,
            batch.tree.last_zxid()
        );
        return false;
    }
    true
}

/// A connection whose connect request was accepted, and that has no session yet.
struct Handshake<'a> {
    context: &'a Context,
    client: &'a Arc<Client>,
    state: &'a mut ClientState,
    terms: SessionTerms,
}

impl Handshake<'_> {
    /// Opens a new session: a local one on a member that has local sessions enabled, and otherwise
    /// a global one. If a global session cannot be logged, because the server is read-only or the
    /// disk is full, closes the connection.
    fn open(self, batch: &mut Batch<'_>) {
        let role = self.context.role();
        let prep = &batch.stages.prep;
        if self.context.settings.local_sessions && role != PipelineRole::Standalone {
            self.open_local();
        } else if role == PipelineRole::ReadOnly
            || prep.refuses(Write::CreateSession, &[], prep.waiting_bytes())
        {
            self.state.finish();
        } else {
            self.open_global(batch);
        }
    }

    fn open_local(self) {
        let context = self.context;
        let timeout = self.terms.timeout;
        let sessions = &context.sessions;
        let session = sessions.track_local(sessions.new_id(), timeout, context.now());
        complete_new_session(context, self.client, self.state, session, self.terms);
    }

    /// Submits a createSession. Finalize sends the response, once the createSession transaction is
    /// applied.
    fn open_global(mut self, batch: &mut Batch<'_>) {
        let id = self.context.sessions.new_id();
        self.wait_for_quorum();

        if self.context.role() == PipelineRole::Learner {
            batch.forwarded = true;
            let forwarder = &batch.stages.forwarder;
            return forwarder.open_session(self.client, id, self.terms.timeout);
        }

        let completion = Completion::new(self.client.clone(), batch.take_held(None));
        let body = self.terms.timeout.millis_i32().to_be_bytes();
        batch.submit(WriteRequest {
            completion,
            ..WriteRequest::internal(id, Write::CreateSession, &body)
        });
    }

    /// Resumes the session that the client names. A learner asks the leader about any session that
    /// is not local. In all other cases this server decides at once, and only then can the result
    /// be `Some`.
    ///
    /// A wrong password gets the response for an expired session. The connection is closed without
    /// a response if a read-only server is asked for a global session, or if the disk is too full
    /// for the fence.
    fn resume(mut self, batch: &mut Batch<'_>, pending: &PendingHandshake) -> Option<Resumed> {
        let id = pending.session;
        let context = self.context;
        let remote = self.client.remote;
        let is_local = || context.sessions.get(id).is_some_and(|one| one.is_local());

        if context.role() == PipelineRole::ReadOnly && batch.tree.session_timeout(id).is_some() {
            tracing::info!("Refusing global session reconnection in RO mode {remote}");
            self.state.finish();
        } else if !pending.is_password_valid {
            tracing::warn!(%remote, "wrong password for session {id}");
            refuse_session(context, self.state, self.terms);
        } else if lacks_space_for_fence(batch, id) {
            tracing::warn!(%remote, "refusing to resume session {id}: the disk of dataLogDir is full");
            self.state.finish();
        } else if context.role() == PipelineRole::Learner && !is_local() {
            // The handshake continues in `on_revalidated`.
            self.wait_for_quorum();
            batch.forwarded = true;
            let forwarder = &batch.stages.forwarder;
            forwarder.resume_session(self.client, pending);
        } else {
            return self.resume_here(batch, id);
        }
        None
    }

    /// Resumes a session without asking a leader: on a leader, a standalone or a read-only server,
    /// or for a local session. If the session is unknown or has ended, the client is told that the
    /// session has expired, with the two exceptions below.
    fn resume_here(mut self, batch: &Batch<'_>, id: SessionId) -> Option<Resumed> {
        let context = self.context;
        let sessions = &self.context.sessions;
        match sessions.get(id).filter(|session| session.is_resumable()) {
            Some(session) => {
                let prepared = batch.stages.prep.prepared().unwrap_or_default();
                session.move_to(Owner::Here, prepared);
                let resumed = self.attach(&session);
                // A local session expires without the tree's lock, so the expiry may have missed
                // this connection.
                if sessions.get(id).is_none() {
                    self.state.kill();
                }
                Some(resumed)
            }
            None if context.role() == PipelineRole::ReadOnly
                && !context.settings.local_sessions =>
            {
                // Without a leader there is no way to tell whether the session is still valid.
                let session = sessions.track(id, self.terms.timeout, context.now());
                Some(self.attach(&session))
            }
            // A leader that may have been replaced cannot tell a client that its session has
            // expired.
            None if !batch.stages.connections.gate.has_lease(self.terms.timeout) => {
                self.state.finish();
                None
            }
            None => {
                let entry = client_entry(id, ClientEvent::Refused, self.client, self.state);
                context.events.client_log.push(entry);
                refuse_session(context, self.state, self.terms);
                None
            }
        }
    }

    /// Queues the entry that waits for the createSession transaction, or for the leader's
    /// revalidation.
    fn wait_for_quorum(&mut self) {
        self.state.queue.push_back(Waiting::Connect(self.terms));
    }

    /// Attaches a live session to this connection, and sends the response.
    fn attach(&mut self, session: &Arc<Session>) -> Resumed {
        let context = self.context;
        let timeout = self.terms.timeout;
        let sessions = &context.sessions;
        sessions.touch_with(session, timeout, context.now());
        self.state.attach(self.client.id, session.clone());
        let before = self.state.replaces();

        welcome(context, self.client, self.state, session.id, self.terms);
        context.stats.metrics.connection_revalidate_count.add(1);
        Resumed { before }
    }
}

/// Handles the leader's response to the oldest revalidation of session `id`. A session that is
/// alive is tracked and touched here. A client of this server then gets the response to its
/// handshake. If an observer asked, returns the observer's link instead.
///
/// Must not run concurrently with applying transactions, or a closeSession could miss the session's
/// new connection.
pub(crate) fn on_revalidated(stages: &Stages, id: SessionId, is_valid: bool) -> Option<LinkId> {
    let context = &stages.context;
    let revalidation = stages.forwarder.take_revalidation(id)?;
    let is_alive = is_valid && !revalidation.has_ended;

    // The session's createSession may not be applied here yet.
    let track = || {
        context
            .sessions
            .track(id, revalidation.timeout, context.now())
    };
    let session = is_alive.then(track);
    if let Some(session) = &session {
        if let Requester::Observer(link) = revalidation.requester {
            // Touches from elsewhere, which may have the old timeout, no longer change the timeout.
            let observer = Owner::Learner {
                link,
                server_byte: None,
            };
            session.move_to(observer, Zxid::ZERO);
        }
        // A ping response with the old timeout may have been sent after the revalidation request.
        stages.forwarder.record_touch(session, context.now());
    }

    let client = match revalidation.requester {
        Requester::Client(client) => client,
        Requester::Observer(link) => return Some(link),
    };

    if !is_alive {
        let state = client.state();
        let entry = client_entry(id, ClientEvent::Refused, &client, &state);
        context.events.client_log.push(entry);
    }

    if let Some(resumed) = finish_revalidation(context, &client, session.as_ref()) {
        take_over(stages, &client, resumed);
    }
    client.flush();
    client.wake();
    None
}

/// Handles the leader's response that the session may have resumed elsewhere after this handshake
/// arrived. Asks again unless the client may have given the handshake up. Returns the observer's
/// link if an observer asked.
pub(crate) fn on_contested(stages: &Stages, id: SessionId) -> Option<LinkId> {
    let client = match stages.forwarder.take_revalidation(id)?.requester {
        Requester::Client(client) => client,
        Requester::Observer(link) => return Some(link),
    };
    client.state().contest_handshake();
    None
}

/// Responds to a handshake that the leader has revalidated. `session` is `None` if the session has
/// expired.
fn finish_revalidation(
    context: &Context,
    client: &Arc<Client>,
    session: Option<&Arc<Session>>,
) -> Option<Resumed> {
    let state = &mut *client.state();
    let Some(Waiting::Connect(terms)) = state.queue.pop_front() else {
        return None;
    };
    if !state.is_open() {
        return None;
    }

    let Some(session) = session else {
        refuse_session(context, state, terms);
        return None;
    };

    let mut handshake = Handshake {
        context,
        client,
        state,
        terms,
    };
    Some(handshake.attach(session))
}

/// Closes the session's old connections to this server, and starts serving the new one. If the
/// session needs a [`fence`], the new connection's requests wait behind that fence. The caller must
/// hold no lock.
pub(crate) fn take_over(stages: &Stages, client: &Arc<Client>, resumed: Resumed) {
    let mut before = resumed.before;
    while let Some(old) = before.and_then(|id| stages.connections.get(id)) {
        old.set_end_reason(ConnectionState::Moved);
        old.kill();
        // The old connection may not have closed its own predecessor yet, and that one's writes
        // count too.
        before = old.state().replaces();
    }

    let mut batch = Batch::new(stages);
    let mut state = client.state();
    state.establish();
    if state.is_open()
        && let Some(session) = state.session()
        && let Some(number) = submit_fence(&mut batch, client, session)
    {
        state.queue.push_back(Waiting::Fence { number });
    }

    drop(state);
    batch.finish(client);
}

/// Whether the disk is too full for the session's fence. A local or expired session needs none.
fn lacks_space_for_fence(batch: &Batch<'_>, id: SessionId) -> bool {
    let prep = &batch.stages.prep;
    batch
        .stages
        .context
        .disk_space
        .refuses_fence(prep.waiting_bytes())
        && batch.stages.forwarder.uses_fences()
        && batch.tree.session_timeout(id).is_some()
}

/// Submits the [`fence`] of a resumed session, if one is needed, and queues a touch for the other
/// members. A fence is needed for a global session while fences are in use. A fence also makes the
/// new connection wait for the writes that an earlier connection to this server has left
/// outstanding.
///
/// Returns the fence's request number on a learner, 0 if the fence was prepared here, and `None` if
/// there is no fence.
fn submit_fence(
    batch: &mut Batch<'_>,
    client: &Arc<Client>,
    session: &Arc<Session>,
) -> Option<i32> {
    let forwarder = &batch.stages.forwarder;
    forwarder.record_touch(session, session.heard_at());

    let may_have_moved = !session.is_local() && forwarder.uses_fences();
    let applied = batch.tree.last_zxid();
    // A reconnecting client reads to find out whether its last write took effect. So the writes
    // that came through this server are awaited even if moves are not logged.
    if !session.take_orphaned_writes() && !may_have_moved {
        return None;
    }

    let body = fence::body();
    if batch.stages.context.role() == PipelineRole::Learner {
        batch.forwarded = true;
        return Some(forwarder.write(session.id, OpCode::MULTI, &body, &[]));
    }

    let prep = batch.prep()?;
    if prep.last() <= applied && !may_have_moved {
        return None;
    }

    let request = WriteRequest {
        session_error: prep.claim_session(session),
        completion: Completion::new(client.clone(), None),
        ..WriteRequest::internal(session.id, Write::Multi, &body)
    };
    batch.submit(request);
    Some(0)
}
