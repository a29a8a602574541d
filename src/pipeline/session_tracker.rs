//! Touches and expires sessions, as [`Liveness`] and [`leases`] decide. Corresponds to Java's `SessionTrackerImpl`.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use base::client_log::{ConnectionState, SessionState};
use base::ids::{LinkId, SessionId};
use base::time::WallTime;
use datatree::ops::Write;
use datatree::session::{Owner, Session};
use leases::{SessionTable, SessionTimes};
use proto::quorum::Touch;

use crate::connection::client::Client;
use crate::flow::liveness::{Expiry, Liveness};
use crate::role::Role;
use crate::stages::Stages;

/// How often a session is checked while a member's report is missing.
const REPORT_POLL_MS: i64 = 100;

#[derive(Clone, Copy)]
pub struct SessionTracker<'a>(pub(crate) Stages<'a>);

impl SessionTracker<'_> {
    /// Records that input has arrived on the session's connection.
    #[inline]
    pub(crate) fn touch(self, client: &Client, session: &Arc<Session>, now_ms: i64) {
        client.mark_heard(now_ms);
        self.touch_session(session, now_ms);
    }

    /// The same for input that cannot be handled yet, so that the delay does not expire the session.
    pub fn touch_connection(self, client: &Client) {
        let now_ms = self.0.context.now_ms();
        client.mark_heard(now_ms);
        if let Some(session) = open_session(client) {
            self.touch_session(&session, now_ms);
        }
    }

    #[inline]
    fn touch_session(self, session: &Arc<Session>, now_ms: i64) {
        self.0.context.sessions.touch(session, now_ms);
        self.0.forwarder.touched(session, now_ms);
    }

    /// A member heard the client `age_ms` ago. If the client has moved since, the timeout of its new connection is
    /// kept. A touch that changes the timeout counts as new, whatever its age.
    pub(crate) fn touch_remote(self, link: LinkId, id: SessionId, timeout_ms: i32, age_ms: i32) {
        let context = self.0.context;
        let Some(session) = context.sessions.get(id) else {
            return;
        };
        let has_moved = session.conn().is_some() || session.has_other_owner(Owner::Link(link));
        if age_ms > 0 && (has_moved || timeout_ms == session.timeout_ms()) {
            let at_ms = context.now_ms() - i64::from(age_ms);
            context.sessions.touch_late(&session, at_ms);
        } else if has_moved {
            context.sessions.touch(&session, context.now_ms());
        } else {
            let sessions = &context.sessions;
            sessions.touch_with(&session, timeout_ms, context.now_ms());
        }
    }

    /// Call on a leader that has learned from a quorum when each client was last heard.
    pub fn continue_timeouts(self) {
        let context = self.0.context;
        for session in context.sessions.global() {
            let at_ms = leases::latest_expiry_ms(session.heard_ms(), session.timeout_ms());
            context.sessions.shorten(&session, at_ms);
        }
    }

    /// Call every second. Touches the sessions whose heartbeats are unread, and closes idle connections that no session
    /// timeout covers: those before their handshake or after their last request. Also ends the waits for memory that
    /// stalled clients cause.
    pub fn check_connections(self, idle_timeout: Duration) {
        let now = Instant::now();
        let now_ms = self.0.context.now_ms();
        let context = self.0.context;
        let input = &self.0.context.limits.input;
        self.0.connections.output.check();
        for client in self.0.connections.all() {
            context.waits(&client, &mut client.state(), now).output();
            client.outbox().watermark.ask(now_ms);
            if client.is_idle_too_long(now, idle_timeout) {
                client.kill();
            } else if client.is_transfer_stalled(now_ms) && input.is_contended() {
                input.account().count_refusal();
                client.evict("client does not complete its request");
            } else {
                self.touch_if_unread(&client, now_ms);
            }
        }
    }

    pub(crate) fn touch_if_unread(self, client: &Client, now_ms: i64) {
        if let Some(session) = open_session(client)
            && Liveness::must_touch(client, &session, now_ms)
        {
            self.touch_session(&session, now_ms);
        }
    }

    /// Time until [`SessionTracker::expire_sessions`] may have work.
    pub fn until_expiry(self) -> Duration {
        let now_ms = self.0.context.now_ms();
        let deadline_ms = self.0.context.sessions.next_deadline_ms(now_ms);
        Duration::from_millis((deadline_ms - now_ms).max(1) as u64)
    }

    pub fn expire_sessions(self) {
        let now_ms = self.0.context.now_ms();
        self.0.context.liveness.detect_process_pause(now_ms);
        self.check_sessions(now_ms);
    }

    /// See [`Liveness::suspend_expiry`].
    pub fn suspend_expiry(self) {
        self.0.context.liveness.suspend_expiry();
    }

    pub(crate) fn check_sessions(self, now_ms: i64) {
        let context = self.0.context;
        let mut due = Vec::new();
        let role_before = context.role();
        context.sessions.expired(now_ms, &mut due);
        for session in due {
            if let Some(deadline_ms) = self.extended_deadline_ms(&session, now_ms) {
                context.sessions.prolong(session, deadline_ms);
                continue;
            }
            // A new role has given the session a new deadline. On a learner the old one said nothing about the client.
            if context.role() != role_before {
                context.sessions.keep(session, now_ms);
                continue;
            }
            match context.liveness.expire(&session, role_before) {
                Expiry::EndLocal => {
                    self.log_expiry(&session);
                    self.forget_local(&session);
                }
                Expiry::Forget => self.forget(&session, ConnectionState::NoQuorum),
                Expiry::Keep => context.sessions.keep(session, now_ms),
                Expiry::Close => {
                    self.log_expiry(&session);
                    self.close(&session);
                }
                Expiry::AlreadyClosing => {}
            }
        }
    }

    /// Records that a local session has expired, and forgets the session.
    pub(crate) fn forget_local(self, session: &Session) {
        let record = session.record(SessionState::Expired);
        session.log_end(&self.0.context.events.client_log, record, WallTime::now());
        self.forget(session, ConnectionState::Silent);
    }

    /// Submits the closeSession of a global session that has begun to close.
    pub(crate) fn close(self, session: &Session) {
        if !self.0.submit_own(session.id, Write::CloseSession, &[]) {
            // The role has just ended. A closing session must not be kept for the next one.
            self.forget(session, ConnectionState::NoQuorum);
        }
    }

    /// Closes the sessions whose timeout satisfies `is_over`, on a leader that is starting to serve. Returns their ids.
    pub fn end_sessions(self, is_over: impl Fn(i32) -> bool) -> Vec<SessionId> {
        let context = self.0.context;
        let ending = |(id, timeout_ms)| is_over(timeout_ms).then_some(id);
        let all: Vec<SessionId> = context.tree.read().sessions().filter_map(ending).collect();
        for id in &all {
            if let Some(session) = context.sessions.get(*id)
                && session.begin_closing()
            {
                self.0.submit_own(*id, Write::CloseSession, &[]);
            }
        }
        all
    }

    fn extended_deadline_ms(self, session: &Session, now_ms: i64) -> Option<i64> {
        let conn = session.conn();
        let client = conn.and_then(|conn| self.0.connections.get(conn));
        let disk_stall = || self.0.sync.keeps_from_clients_for();
        let context = self.0.context;
        let liveness = &self.0.context.liveness;
        if context.role() == Role::Leading
            && !session.is_local()
            && self.may_hold_locks(session, now_ms)
        {
            return Some(now_ms + REPORT_POLL_MS);
        }
        liveness.extended_deadline_ms(
            session,
            client.as_deref(),
            conn.is_some(),
            disk_stall,
            now_ms,
        )
    }

    fn may_hold_locks(self, session: &Session, now_ms: i64) -> bool {
        // The times are read under the lock, so that they have the touches of every report that the machine has.
        let leases = self.0.context.leases.lock();
        let expiry_ms = leases.expiry_ms(&times(session));
        expiry_ms.is_none_or(|at_ms| now_ms < at_ms)
    }

    /// Removes the session from this server, and closes its connection without a response.
    fn forget(self, session: &Session, reason: ConnectionState) {
        self.0.context.sessions.remove(session.id);
        if let Some(client) = session.conn().and_then(|conn| self.0.connections.get(conn)) {
            client.set_end_reason(reason);
            client.kill();
        }
    }

    fn log_expiry(self, session: &Session) {
        tracing::info!(
            "Expiring session {0}, timeout of {1}ms exceeded: `ferrokeeper session {0}` shows why",
            session.id,
            session.timeout_ms()
        );
        let stats = &self.0.context.stats;
        stats.expired.fetch_add(1, Ordering::Relaxed);
        stats.metrics.stale_sessions_expired.increment();
    }
}

impl SessionTable for SessionTracker<'_> {
    fn all(&self) -> Vec<SessionTimes> {
        let sessions = self.0.context.sessions.global();
        sessions.iter().map(|session| times(session)).collect()
    }

    /// Reads the clock again, because the time of the step may be older than a touch by another thread.
    fn hear(&mut self, link: LinkId, touch: Touch, age_ms: i32, _: i64) {
        self.touch_remote(link, SessionId(touch.session_id), touch.timeout_ms, age_ms);
    }

    fn set_heard(&mut self, change: &dyn Fn(SessionId, i64) -> i64) {
        for session in self.0.context.sessions.global() {
            session.set_heard(|heard_ms| change(session.id, heard_ms));
        }
    }

    fn queue(&mut self, id: SessionId, at_ms: i64) -> bool {
        let Some(session) = self.0.context.sessions.get(id) else {
            return false;
        };
        self.0.forwarder.touched(&session, at_ms);
        true
    }

    fn take_queued(&mut self) -> Vec<SessionTimes> {
        let sessions = self.0.forwarder.take_touched();
        sessions.iter().map(|session| times(session)).collect()
    }
}

fn times(session: &Session) -> SessionTimes {
    SessionTimes {
        id: session.id,
        timeout_ms: session.timeout_ms(),
        heard_ms: session.heard_ms(),
        touched_ms: session.touched_ms(),
        is_renegotiated: session.is_renegotiated(),
        is_connected: session.conn().is_some(),
    }
}

fn open_session(client: &Client) -> Option<Arc<Session>> {
    client.session().filter(|session| !session.is_closing())
}
