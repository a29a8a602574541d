//! Touches and expires sessions, as [`Liveness`] and [`leases`] decide. Corresponds to Java's
//! `SessionTrackerImpl`.

use std::sync::Arc;
use std::time::{Duration, Instant};

use base::hooks;
use base::ids::{LinkId, SessionId};
use base::time::{SessionTime, WallTime, millis};
use base::time_slice::TimeSlice;
use connection::client::Client;
use connection::flow::liveness::{Expiry, Liveness};
use connection::waits::WaitRecorder;
use context::PipelineRole;
use datatree::ops::Write;
use datatree::session::Session;
use leases::{SessionTable, SessionTimes};
use proto::quorum::Touch;
use telemetry::client_log::{ConnectionState, SessionState};

use crate::stages::Stages;

/// How often a session is checked while a member's report is missing.
const REPORT_POLL: Duration = Duration::from_millis(100);
/// How long expiry waits for its last closes, and how often it polls. The same thread raises
/// alarms, so it must not wait for a disk that hangs.
const CLOSES_WAIT_MAX: Duration = Duration::from_millis(100);
const CLOSES_POLL: Duration = Duration::from_millis(1);
/// The time that the simulator charges for the check of one session.
const CHECK_TIME: Duration = Duration::from_micros(50);

/// Renews and ends sessions.
#[derive(Clone, Copy)]
pub struct SessionTracker<'a>(pub(crate) &'a Stages);

impl SessionTracker<'_> {
    /// Records that input has arrived on the session's connection.
    #[inline]
    pub(crate) fn touch(self, client: &Client, session: &Arc<Session>, now: SessionTime) {
        client.mark_heard(now);
        self.touch_session(session, now);
    }

    /// Renews the session of a connection whose input cannot be handled yet, so that the delay does
    /// not expire the session.
    pub fn touch_connection(self, client: &Client) {
        let now = self.0.context.now();
        client.mark_heard(now);
        if let Some(session) = open_session(client) {
            self.touch_session(&session, now);
        }
    }

    /// Renews the session here, and queues the touch for the other members.
    #[inline]
    fn touch_session(self, session: &Arc<Session>, now: SessionTime) {
        self.0.context.sessions.touch(session, now);
        self.0.forwarder.record_touch(session, now);
    }

    /// Renews session `id`, because the member on `link` reports that the client was heard `age`
    /// ago, on a connection with this `timeout`.
    ///
    /// If the client has moved since, to this server or to another link, the timeout of the new
    /// connection is kept. Otherwise a report with a different timeout changes the session's
    /// timeout, and counts as a touch at this moment, whatever its age.
    pub(crate) fn touch_remote(
        self,
        link: LinkId,
        id: SessionId,
        timeout: Duration,
        age: Duration,
    ) {
        let context = &self.0.context;
        let Some(session) = context.sessions.get(id) else {
            return;
        };

        // A revoked session must expire, even if its client still pings a member that
        // `session kill` cannot ask.
        let ownership = session.ownership();
        if ownership.is_revoked() {
            return;
        }

        let has_moved = session.conn().is_some() || ownership.has_other_owner(link);
        let keeps_age = !age.is_zero() && (has_moved || timeout == session.timeout());
        if keeps_age {
            let at = context.now() - age;
            context.sessions.touch_late(&session, at);
        } else if has_moved {
            context.sessions.touch(&session, context.now());
        } else {
            let sessions = &context.sessions;
            sessions.touch_with(&session, timeout, context.now());
        }
    }

    /// Brings each global session's deadline forward to what follows from the time at which the
    /// client was last heard. A new leader first gives every session a full timeout, so a dead
    /// client's session would outlive each election by that long. Call on a leader that has learned
    /// from a quorum when each client was last heard.
    pub fn continue_timeouts(self) {
        let context = &self.0.context;
        for session in context.sessions.global() {
            let at = leases::latest_expiry(session.heard_at(), session.timeout());
            context.sessions.shorten(&session, at);
        }
    }

    /// Does the periodic checks of all connections. Call every second.
    ///
    /// Touches the sessions whose heartbeats may be unread, and closes idle connections that no
    /// session timeout covers: those before their handshake or after their last request.
    ///
    /// Also ends the waits for memory that stalled clients cause: wakes the reads that have waited
    /// long enough for output memory, and evicts a client that has stalled in the middle of a
    /// request while input memory is contended.
    pub fn check_connections(self, idle_timeout: Duration) {
        let instant = Instant::now();
        let context = &self.0.context;
        let now = context.now();
        let input = &self.0.connections.limits.input;
        self.0.connections.output.check();

        for client in self.0.connections.all() {
            WaitRecorder::new(context, &client, &mut client.state(), instant).record_output();
            client.outbox().watermark.ask(now);

            if client.is_idle_too_long(instant, idle_timeout) {
                context
                    .stats
                    .metrics
                    .sessionless_connections_expired
                    .increment();
                client.close();
            } else if client.is_transfer_stalled(now) && input.is_contended() {
                input.account().count_refusal();
                client.evict("client does not complete its request");
            } else {
                self.touch_if_unread(&client, now);
            }
        }
    }

    /// Renews the client's session if heartbeats may be unread because of backpressure or a busy
    /// thread.
    pub(crate) fn touch_if_unread(self, client: &Client, now: SessionTime) {
        if let Some(session) = open_session(client)
            && Liveness::must_touch(client, &session, now)
        {
            self.touch_session(&session, now);
        }
    }

    /// Time until [`SessionTracker::expire_sessions`] may have work.
    pub fn until_expiry(self) -> Duration {
        let now = self.0.context.now();
        let deadline = self.0.context.sessions.next_deadline(now);
        (deadline - now).max(millis(1))
    }

    /// Expires sessions whose clients have been silent for too long, for one time slice.
    pub fn expire_sessions(self) {
        let now = self.0.context.now();
        self.0.connections.liveness.detect_process_pause(now);

        let may_have_more = self.check_sessions_for(TimeSlice::STANDARD, now);
        if may_have_more {
            hooks::reached("expiry slice");
            self.await_closes();
        }
    }

    /// Checks the sessions that are due at `now`, and at least one. Returns true if it stops
    /// because `time` is over.
    pub(crate) fn check_sessions_for(self, time: Duration, now: SessionTime) -> bool {
        let context = &self.0.context;
        let slice = TimeSlice::new(Instant::now(), time);
        let role_before = context.role();
        while let Some(session) = context.sessions.next_expired(now) {
            self.check_session(session, role_before, now);

            hooks::charge(|| CHECK_TIME);
            if slice.is_over() {
                return true;
            }
        }
        false
    }

    /// Waits until the closeSession transactions that are prepared so far are applied, for at most
    /// [`CLOSES_WAIT_MAX`]. The server's own writes bypass admission, so without this wait a
    /// client's write would queue behind the closes of all sessions that are due.
    fn await_closes(self) {
        let Some(last) = self.0.prep.prepared() else {
            return;
        };

        let began = Instant::now();
        while self.0.context.tree.read().last_zxid() < last && began.elapsed() < CLOSES_WAIT_MAX {
            std::thread::sleep(CLOSES_POLL);
        }
    }

    /// Extends or expires a session that has reached its deadline. `role_before` is the role that
    /// the caller read before finding the session due. If the role has changed since, the session
    /// is kept.
    fn check_session(self, session: Arc<Session>, role_before: PipelineRole, now: SessionTime) {
        let context = &self.0.context;
        if let Some(deadline) = self.extended_deadline(&session, now) {
            return context.sessions.prolong(session, deadline);
        }
        // A new role has given the session a new deadline. On a learner the old one said nothing
        // about the client.
        if context.role() != role_before {
            return context.sessions.keep(session, now);
        }

        match self.0.connections.liveness.expire(&session, role_before) {
            Expiry::EndLocal => {
                self.log_expiry(&session);
                self.forget_local(&session);
            }
            Expiry::Forget => self.forget(&session, ConnectionState::NoQuorum),
            Expiry::Keep => context.sessions.keep(session, now),
            Expiry::Close => {
                self.log_expiry(&session);
                self.close(&session);
            }
            Expiry::AlreadyClosing => {}
        }
    }

    /// Checks all sessions that are due at `now`.
    #[cfg(test)]
    pub(crate) fn check_sessions(self, now: SessionTime) {
        self.check_sessions_for(Duration::from_hours(1), now);
    }

    /// Records that a local session has expired, and forgets the session.
    pub fn forget_local(self, session: &Session) {
        let record = session.record(SessionState::Expired);
        session.log_end(&self.0.context.events.client_log, record, WallTime::now());
        self.forget(session, ConnectionState::Silent);
    }

    /// Submits the closeSession of a global session that has begun to close.
    pub fn close(self, session: &Session) {
        if !self.0.submit_own(session.id, Write::CloseSession, &[]) {
            // The role has just ended. A closing session must not be kept for the next one.
            self.forget(session, ConnectionState::NoQuorum);
        }
    }

    /// Closes the sessions whose timeout satisfies `is_over`, on a leader that is starting to
    /// serve. Returns their ids.
    pub fn end_sessions(self, is_over: impl Fn(Duration) -> bool) -> Vec<SessionId> {
        let context = &self.0.context;
        let ending = |(id, timeout)| is_over(timeout).then_some(id);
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

    /// Returns a later deadline for a session that is due, or `None` if there is no reason to wait.
    /// There are two reasons: a leader must wait while the client may still hold its locks, and any
    /// server waits if the server itself may have missed heartbeats.
    fn extended_deadline(self, session: &Session, now: SessionTime) -> Option<SessionTime> {
        let conn = session.conn();
        let client = conn.and_then(|conn| self.0.connections.get(conn));
        let disk_stall = || self.0.sync.inline_write_stall();
        let context = &self.0.context;

        let is_decided_by_leases = context.role() == PipelineRole::Leading && !session.is_local();
        if is_decided_by_leases && self.may_hold_locks(session, now) {
            return Some(now + REPORT_POLL);
        }

        self.0.connections.liveness.extended_deadline(
            session,
            client.as_deref(),
            conn.is_some(),
            disk_stall,
            now,
        )
    }

    /// Whether the leases forbid this leader to expire the session at `now`. For example, the
    /// client may be connected to a follower that has not reported its touches, and may still rely
    /// on its ephemeral znodes.
    fn may_hold_locks(self, session: &Session, now: SessionTime) -> bool {
        // The times are read under the lock, so that they have the touches of every report that the
        // machine has.
        let leases = self.0.context.leases.lock();
        let expiry = leases.expiry(&times(session));
        expiry.is_none_or(|at| now < at)
    }

    /// Removes the session from this server, and closes its connection without a response.
    fn forget(self, session: &Session, reason: ConnectionState) {
        self.0.context.sessions.remove(session.id);
        if let Some(client) = session.conn().and_then(|conn| self.0.connections.get(conn)) {
            client.set_end_reason(reason);
            client.close();
        }
    }

    fn log_expiry(self, session: &Session) {
        tracing::info!(
            "Expiring session {0}, timeout of {1}ms exceeded: `ferrokeeper session {0}` shows why",
            session.id,
            session.timeout().as_millis()
        );
        let stats = &self.0.context.stats;
        stats.metrics.stale_sessions_expired.increment();
    }
}

impl SessionTable for SessionTracker<'_> {
    fn all(&self) -> Vec<SessionTimes> {
        let sessions = self.0.context.sessions.global();
        sessions.iter().map(|session| times(session)).collect()
    }

    /// Reads the clock again, because the time of the step may be older than a touch by another
    /// thread.
    fn hear(&mut self, link: LinkId, touch: Touch, age: Duration, _: SessionTime) {
        self.touch_remote(link, touch.session_id, millis(touch.timeout_ms), age);
    }

    fn set_heard(&mut self, change: &dyn Fn(SessionId, SessionTime) -> SessionTime) {
        for session in self.0.context.sessions.global() {
            session.set_heard(|heard_at| change(session.id, heard_at));
        }
    }

    fn queue(&mut self, id: SessionId, at: SessionTime) -> bool {
        let Some(session) = self.0.context.sessions.get(id) else {
            return false;
        };
        self.0.forwarder.record_touch(&session, at);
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
        timeout: session.timeout(),
        heard_at: session.heard_at(),
        touched_at: session.touched_at(),
        is_renegotiated: session.is_renegotiated(),
        is_connected: session.conn().is_some(),
    }
}

fn open_session(client: &Client) -> Option<Arc<Session>> {
    client.session().filter(|session| !session.is_closing())
}
