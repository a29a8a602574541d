//! Periodic work: expires sessions, and closes idle connections. Corresponds to Java's `SessionTrackerImpl.run`.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use base::ids::{LinkId, SessionId};
use datatree::ops::Write;
use datatree::session::{Owner, Session};

use crate::Pipeline;
use crate::connection::client::Client;
use crate::role::Role;

impl Pipeline {
    /// Time until [`Pipeline::expire_sessions`] may have work.
    pub fn until_expiry(&self) -> Duration {
        let now = self.now_ms();
        Duration::from_millis((self.sessions.next_deadline_ms(now) - now).max(1) as u64)
    }

    pub fn expire_sessions(&self) {
        let now_ms = self.now_ms();
        self.pauses.look(now_ms);
        self.check_sessions(now_ms);
    }

    /// Stops expiring global sessions, because this server is shutting down and no longer receives heartbeats.
    pub fn suspend_session_expiry(&self) {
        self.is_expiry_suspended.store(true, Ordering::Relaxed);
    }

    /// Expires sessions that have timed out. Only the owner may do that: the leader, or this server for a local
    /// session.
    pub(crate) fn check_sessions(&self, now_ms: i64) {
        let mut expired = Vec::new();
        self.sessions.expired(now_ms, &mut expired);
        for session in expired {
            if let Some(until_ms) = self.may_speak_until(&session, now_ms) {
                self.sessions.prolong(session, until_ms);
            } else if session.end_local() {
                self.expires(&session);
                self.local_session_expired(&session);
            } else if self.role() == Role::ReadOnly {
                // Forget the session here. It may still be alive on servers that have a leader.
                self.local_session_expired(&session);
            } else if !self.owns_sessions() || self.is_expiry_suspended.load(Ordering::Relaxed) {
                self.sessions.keep(session, now_ms);
            } else if session.begin_closing() {
                self.expires(&session);
                self.stages()
                    .submit_own(session.id, Write::CloseSession, &[]);
            }
        }
    }

    /// Closes the sessions whose timeout satisfies `is_over`, on a leader that is starting to serve. Returns their ids.
    pub fn end_sessions(&self, is_over: impl Fn(i32) -> bool) -> Vec<SessionId> {
        let ending = |(id, timeout_ms)| is_over(timeout_ms).then_some(id);
        let all: Vec<SessionId> = self.tree().sessions().filter_map(ending).collect();
        for id in &all {
            if let Some(session) = self.sessions.get(*id)
                && session.begin_closing()
            {
                self.stages().submit_own(*id, Write::CloseSession, &[]);
            }
        }
        all
    }

    /// Returns a later deadline if the server may have missed the client's heartbeats. The session is credited the lost
    /// time, and at least one tick for the pending input to be read.
    fn may_speak_until(&self, session: &Session, now_ms: i64) -> Option<i64> {
        let soon_ms = now_ms + i64::from(self.settings.tick_ms);
        let conn = session.conn();
        // A connection under backpressure is not read until its responses are ready.
        let client = conn.and_then(|conn| self.connections.get(conn));
        let is_unheard = |client: &Arc<Client>| {
            client.is_kept_waiting() || self.may_have_unread_ping(client, session, now_ms)
        };
        if client.as_ref().is_some_and(is_unheard) {
            return Some(soon_ms);
        }
        let since_ms = session.silent_since_ms();
        let mut lost_ms = self.pauses.since(since_ms, conn.is_some());
        if conn.is_some() {
            lost_ms += self.sync.keeps_from_clients_for().as_millis() as i64;
        }
        let owed_ms = lost_ms - session.given_ms();
        (owed_ms > 0).then(|| soon_ms.max(session.expires_at_ms() + owed_ms))
    }

    fn expires(&self, session: &Session) {
        tracing::info!(
            "Expiring session {}, timeout of {}ms exceeded",
            session.id,
            session.timeout_ms()
        );
        self.stats.expired.fetch_add(1, Ordering::Relaxed);
        self.stats.metrics.stale_sessions_expired.increment();
    }

    /// Call every second. Closes idle connections that no session timeout covers: those before their handshake or after
    /// their last request. Also touches the sessions whose heartbeats are unread because of backpressure or a busy
    /// thread, since a learner's leader would otherwise expire them.
    pub fn check_connections(&self, patience: Duration) {
        let (now, now_ms) = (Instant::now(), self.now_ms());
        for client in self.connections.all() {
            client.outbox().watermark.ask(now_ms);
            if client.is_idle_too_long(now, patience) {
                client.kill()
            } else {
                self.touch_if_unread(&client, now_ms)
            }
        }
    }

    /// A learner reported a session as alive. If the client has moved since, the timeout of its new connection is kept.
    pub fn touch_remote(&self, link: LinkId, id: SessionId, timeout_ms: i32) {
        if let Some(session) = self.sessions.get(id) {
            if session.has_other_owner(Owner::Link(link)) {
                return self.sessions.touch(&session, self.now_ms());
            }
            self.sessions
                .touch_with(&session, timeout_ms, self.now_ms());
        }
    }

    /// An observer reported this session as alive.
    pub fn touched_at_observer(&self, id: SessionId) {
        if let Some(session) = self.sessions.get(id) {
            self.forwarder.touched(&session);
        }
    }

    pub(crate) fn touch_if_unread(&self, client: &Client, now_ms: i64) {
        let session = client.session().filter(|session| !session.is_closing());
        let is_unheard = |session: &Arc<Session>| {
            client.waits_or_takes() || self.may_have_unread_ping(client, session, now_ms)
        };
        if let Some(session) = session.filter(is_unheard) {
            self.heard_of(&session, now_ms);
        }
    }

    /// Removes an expired session and closes its connection without a response.
    pub(crate) fn local_session_expired(&self, session: &Session) {
        self.sessions.remove(session.id);
        if let Some(client) = session.conn().and_then(|conn| self.connections.get(conn)) {
            client.kill();
        }
    }

    pub fn local_session_count(&self) -> usize {
        if self.settings.local_sessions {
            self.sessions.local_len()
        } else {
            0
        }
    }

    /// Touches the session of a client that sent input which cannot be handled yet, so that the delay does not expire
    /// the session.
    pub fn heard(&self, client: &Client) {
        let now_ms = self.now_ms();
        client.is_heard(now_ms);
        if let Some(session) = client.session().filter(|session| !session.is_closing()) {
            self.heard_of(&session, now_ms);
        }
    }

    pub(crate) fn heard_of(&self, session: &Arc<Session>, now_ms: i64) {
        self.sessions.touch(session, now_ms);
        self.forwarder.touched(session);
    }
}
