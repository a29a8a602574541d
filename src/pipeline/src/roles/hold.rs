//! Keeps client connections through a change of role, where Java closes them all.
//!
//! When a role ends, the [`gate`](connection::flow::gate) shuts. A held connection keeps its
//! session, identities and watches, and reads while its lease lasts.
//! The next leader's DIFF is applied like any other transactions, once that leader has committed
//! the DIFF, so watches fire and closed sessions lose their connections. When the next role begins,
//! the gate opens.
//!
//! Closing a connection is always correct, and is the fallback wherever holding is not known to be
//! safe. A snapshot fires no watches, so the driver closes all connections then.

use std::collections::BTreeSet;
use std::time::Duration;

use base::time::{AsMillis, SessionTime};
use connection::client::{Client, Phase};
use context::PipelineRole;
use datatree::session::Session;
use datatree::tree::Tree;
use leases::lease;
use telemetry::client_log::{ConnectionState, Outage};
use telemetry::events::ServerEvent;

use crate::intake::resend;
use crate::stages::{ElectionCost, Stages};

/// Bounds how often all connections are scanned for their deadlines.
const CHECK_MIN: Duration = Duration::from_millis(50);

/// What becomes of the connections when a role ends.
#[derive(Clone, Copy)]
pub enum Clients {
    Close,
    Hold,
}

impl Stages {
    /// Shuts the gate, and holds or closes each connection. Call under the tree's write lock, when
    /// the role `ended` is over or another attempt to find a leader begins.
    pub(crate) fn begin_hold(&self, ended: PipelineRole, clients: Clients) {
        let now = self.context.now();
        if matches!(ended, PipelineRole::Leading | PipelineRole::Learner) {
            *self.election_cost.lock() = Some(ElectionCost {
                since: now,
                held: 0,
                closed: 0,
            });
        }

        self.connections.gate.shut(now);
        let holds = matches!(clients, Clients::Hold)
            && self.context.settings.seamless_elections
            && matches!(
                ended,
                PipelineRole::Leading | PipelineRole::Learner | PipelineRole::Looking
            );
        for client in self.connections.all() {
            if !holds || !self.suspend(ended, &client) {
                self.close_held(&client);
            }
        }

        if ended == PipelineRole::ReadOnly {
            self.context.sessions.clear();
        }
    }

    /// Suspends a connection's requests when the role `ended` is over. Returns false if the
    /// connection cannot be held. A connection that is still in its handshake is held only if the
    /// handshake can be attempted again in the next role.
    fn suspend(&self, ended: PipelineRole, client: &Client) -> bool {
        let mut state = client.state();
        if state.phase() != Phase::Connecting {
            return self.forwarder.suspend(ended, &mut state);
        }

        // A learner forgets what it has asked. If a createSession still commits, that session
        // expires unused.
        if ended == PipelineRole::Learner && state.has_handshake() {
            state.repeat_handshake();
        }
        state.waiting_handshake().is_some()
    }

    /// Carries connections and sessions over into the new role. Call under the tree's write lock,
    /// before a standalone server, a leader or a learner begins to serve.
    ///
    /// First closes the held connections that cannot go on. Then restarts the session table with
    /// the sessions of the remaining connections. With seamless elections, the table also keeps the
    /// local sessions, and the global sessions that are open in the tree, so that this member still
    /// knows when their clients were last heard.
    pub(crate) fn resume_held(&self, role: PipelineRole, tree: &Tree) {
        self.forwarder.set_joined_at(tree.last_zxid());

        let mut held = BTreeSet::new();
        for client in self.connections.all() {
            let Some(session) = client.open_session() else {
                continue;
            };
            if self.can_resume(&client, &session, role, tree) {
                held.insert(session.id);
            } else {
                self.close_held(&client);
            }
        }

        let is_seamless = self.context.settings.seamless_elections;
        self.context
            .sessions
            .restart(self.context.now(), |session| {
                let is_open =
                    tree.session_timeout(session.id).is_some() && !session.has_ended_locally();
                if is_open && is_seamless {
                    // The expiry may have been lost with the role. A new entry would count as just
                    // heard.
                    session.undo_closing();
                }
                held.contains(&session.id) || (is_seamless && (is_open || session.is_local()))
            });

        if let Some(cost) = &mut *self.election_cost.lock() {
            cost.held = held.len() as u64;
        }
    }

    /// Whether a held connection can go on in the new role: the server must serve clients, the
    /// undecided writes must be safe to resend, the session must be alive, and the extensions that
    /// the client uses must still be served. May also take back what undecided writes have done to
    /// the session: see `Forwarder::prepare_resend`.
    fn can_resume(
        &self,
        client: &Client,
        session: &Session,
        role: PipelineRole,
        tree: &Tree,
    ) -> bool {
        let serves = role != PipelineRole::Leading || self.context.settings.leader_serves;
        // This must precede `is_alive`, because it takes back an undecided close or upgrade of the
        // session.
        let can_resend = self
            .forwarder
            .prepare_resend(&client.state(), session, tree);
        let is_alive = !session.is_closing()
            && (session.is_local() || tree.session_timeout(session.id).is_some());
        let is_supported = !client.uses_extensions() || self.context.rules.extensions.are_served();

        serves && can_resend && is_alive && is_supported
    }

    /// Lets the held connections continue: starts the resend, and wakes the connections that wait
    /// at the gate. After an election, also reports the outage in the events, the metrics and the
    /// log. Call once the new role has begun and the tree is unlocked.
    pub(crate) fn end_hold(&self) {
        let resent = resend::start(self);
        self.connections.gate.wake_all();
        let Some(cost) = self.election_cost.lock().take() else {
            return;
        };

        let metrics = &self.context.stats.metrics;
        let ms = (self.context.now() - cost.since).millis_i64();
        self.context.events.record(ServerEvent::Outage {
            outage: Outage::Election,
            length: ms.into(),
        });
        metrics.election_hold_time.record(ms);
        metrics.election_held_connections.add(cost.held);
        tracing::info!(
            "{ms} ms without a leader: {} connections held, {resent} writes resent, {} connections closed",
            cost.held,
            cost.closed
        );
    }

    /// Closes the connections that have been held for too long, so that their clients try another
    /// member. Returns the time until the next one is due, or `None` if there is none.
    pub(crate) fn close_overdue_at(&self, now: SessionTime) -> Option<Duration> {
        if !self.connections.gate.may_hold(now) {
            return None;
        }

        let mut closed = 0;
        let mut next = SessionTime::MAX;
        for client in self.connections.all() {
            let Some(session) = client.open_session() else {
                continue;
            };
            let deadline = self.deadline(&client, session.timeout(), now);
            if deadline <= now {
                self.close_held(&client);
                closed += 1;
            } else {
                next = next.min(deadline);
            }
        }

        if closed > 0 {
            tracing::warn!(
                "closing {closed} connections: no contact with a quorum, so their clients must try another member"
            );
        }
        (next != SessionTime::MAX).then(|| (next - now).max(CHECK_MIN))
    }

    /// Returns when a held connection must be closed, given its session's `timeout`. That is
    /// usually the gate's deadline.
    ///
    /// On a member that is far from the quorum, each lease may have run out by the time the renewal
    /// arrives. The gate's deadline then keeps moving, although the client gets nothing. So this
    /// function notes when a held connection is first seen without a lease, and allows three lease
    /// lengths from then. The client's next handshake is granted a timeout that suits the distance.
    fn deadline(&self, client: &Client, timeout: Duration, now: SessionTime) -> SessionTime {
        let gate = &self.connections.gate;
        let deadline = gate.deadline(timeout);
        let mut state = client.state();
        if gate.has_lease(timeout) {
            return deadline;
        }

        let since = state.note_lapsed_lease(now);
        since.map_or(deadline, |since| deadline.min(since + 3 * lease(timeout)))
    }

    /// Closes all connections that have a session. Call when the tree changes without firing
    /// watches, because their clients would miss an event.
    pub(crate) fn close_all_held(&self) {
        for client in self.connections.all() {
            if client.open_session().is_some() {
                self.close_held(&client);
            }
        }
    }

    /// Closes a connection because there is no leader.
    pub(crate) fn close_held(&self, client: &Client) {
        // A standalone server closes its connections for a restore.
        if client.open_session().is_some() && self.commit.quorum().is_some() {
            self.context
                .stats
                .metrics
                .election_closed_connections
                .increment();
            if let Some(cost) = &mut *self.election_cost.lock() {
                cost.closed += 1;
            }
        }

        client.set_end_reason(ConnectionState::NoQuorum);
        client.close();
    }
}
