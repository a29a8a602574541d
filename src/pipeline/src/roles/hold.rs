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

    /// Suspends a connection's requests. Returns false if the connection cannot be held.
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

    /// Closes the held connections that cannot go on in the new role.
    ///
    /// Call under the tree's write lock, before a role that has a leader begins. Keeps the sessions
    /// of the held connections, of the tree, and the local sessions.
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

    /// Call once the new role has begun and the tree is unlocked. Lets the held requests run, and
    /// reports the cost.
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

    /// Closes the connections that have been held for too long, and returns when the next one is
    /// due.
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

    /// When a held connection is closed.
    ///
    /// The gate's deadline never comes if each lease has run out by the time it arrives. So a
    /// connection is also closed once it has got nothing for three leases. The next handshake is
    /// granted a timeout that suits the distance.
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

    /// Closes the connections that have a session, because they would miss a watch event.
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
