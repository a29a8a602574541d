//! Monitors the learners: which are alive, which lag, and whether there is still a quorum.
//! Corresponds to the loop in Java's `Leader.lead`, and `LearnerHandler.SyncLimitCheck`.
//!
//! Heartbeats add frequent pings, and make a leader without a quorum step down quickly. See
//! [`crate::heartbeat`].
//!
//! A learner is live once it has been sent UPTODATE. A lease lets a member respond to its clients
//! for a short time after its last contact with a quorum ([`leases`]). An ensemble is mixed while a
//! live learner takes no leases, like a Java server.

use base::ids::{LinkId, ServerId, Zxid};
use base::time::{PeerTime, millis};

use super::{Leader, Phase};
use crate::errors::{Cause, CloseReason};
use crate::heartbeat::Heartbeat;
use crate::learner_link::{LearnerLink, Phase as LinkPhase, links_where, of_server};
use crate::learner_master::LearnerMaster;
use crate::role::{End, RoleCtx};

impl Leader {
    /// Makes the lease machine lead, and schedules the first heartbeat. Call when the epoch is
    /// established.
    pub(super) fn start_heartbeats(&mut self, ctx: &mut RoleCtx<'_>) {
        ctx.tell_leases(leases::Input::Lead);
        if ctx.config.heartbeat.is_some() {
            ctx.detector.role_timed_out = false;
            self.next_heartbeat = Some(ctx.now);
        }
    }

    /// Pings all live learners if a heartbeat is due, and then checks that a quorum responds. A
    /// heartbeat that is late by about the failure timeout counts as a silence, in which the
    /// followers may have left.
    pub(super) fn send_heartbeat_if_due(&mut self, ctx: &mut RoleCtx<'_>) -> Result<(), End> {
        let due = self.next_heartbeat.filter(|at| *at <= ctx.now);
        let Some((heartbeat, due)) = ctx.config.heartbeat.zip(due) else {
            return Ok(());
        };

        let since_last_ping = (ctx.now - due) + heartbeat.interval;
        if since_last_ping >= heartbeat.timeout {
            self.silent_at = Some(ctx.now);
        }

        self.next_heartbeat = Some(ctx.now + heartbeat.interval);
        ctx.tell_leases(leases::Input::Heartbeat);
        self.ping(LearnerLink::is_live, ctx);
        self.watch_quorum(heartbeat, ctx)
    }

    /// Notes a live learner's ping response. If that learner is new or was silent, its clients may
    /// be waiting for a lease, so the next heartbeat is brought forward.
    pub(super) fn ping_soon_if_lease_is_awaited(&mut self, link: LinkId, ctx: &mut RoleCtx<'_>) {
        if let Some(learner) = self.links.get_mut(&link)
            && learner.on_ping_response(link, ctx)
        {
            // The lease needs a ping that is later than this response.
            self.next_heartbeat = self.next_heartbeat.min(Some(ctx.now + millis(1)));
        }
    }

    /// Notes that the learner's bytes wait in the socket: the learner is alive, but this server is
    /// too busy to read.
    pub(crate) fn on_bytes_unread(&mut self, link: LinkId, now: PeerTime) {
        if let Some(learner) = self.links.get_mut(&link) {
            learner.unread_at = now;
        }
    }

    /// Steps down if the quorum has been missing for the failure timeout. Waiting for `syncLimit`
    /// would block the ensemble if the followers hear the pings but cannot respond, because they
    /// would never start an election.
    ///
    /// Followers that close their links after a silence are electing another leader. Waiting for
    /// them would only keep this server's clients without responses, because the lease has run out.
    fn watch_quorum(&mut self, heartbeat: Heartbeat, ctx: &mut RoleCtx<'_>) -> Result<(), End> {
        let is_heard = |learner: &LearnerLink| {
            !learner.is_live()
                || ctx.now <= learner.heard.max(learner.unread_at) + heartbeat.timeout
        };
        let is_present = |id: ServerId| {
            let mut links = self.links.values();
            id == self.id || links.any(|learner| learner.is_follower(id) && is_heard(learner))
        };

        let is_mixed = self
            .links
            .values()
            .any(|one| one.is_live() && one.lessee().is_none());
        // A mixed ensemble detects silence only by `syncLimit`. Once there is a successor,
        // followers leave as planned.
        let is_exempt = is_mixed || self.successor.is_some();
        if is_exempt || ctx.configs.met(is_present) {
            self.heartbeats_without_quorum = 0;
            return Ok(());
        }

        let is_connected = |id| id == self.id || of_server(&self.links, id).is_some();
        let is_quorum_connected = ctx.configs.met(is_connected);
        let is_recent = |at: PeerTime| ctx.now <= at + heartbeat.timeout;
        if is_quorum_connected {
            self.silent_at = Some(ctx.now);
        } else if self.silent_at.is_some_and(is_recent) {
            return End::no_contact(Cause::FollowersLeft);
        }

        // Heartbeats are counted instead of time, so that a pause of this process counts as one
        // interval.
        self.heartbeats_without_quorum += 1;
        if self.heartbeats_without_quorum * heartbeat.interval <= heartbeat.timeout {
            return Ok(());
        }

        if is_quorum_connected {
            ctx.detector.role_timed_out = true;
            // The followers may hear this server, and would vote for it again.
            Err(End::StepDown(Cause::FollowersSilent))
        } else {
            End::no_contact(Cause::FollowersLeft)
        }
    }

    /// Pings the selected learners, as far as they have been sent NEWLEADER. Each ping carries the
    /// last zxid that the learner was sent.
    pub(super) fn ping(&mut self, whom: impl Fn(&LearnerLink) -> bool, ctx: &mut RoleCtx<'_>) {
        self.pinged += 1;
        let last = self.proposals.last();
        let last = match self.phase {
            Phase::Serving => last.max(Zxid::new(self.epoch, 0)),
            _ => last,
        };

        for (link, learner) in self.links.iter_mut().filter(|(_, learner)| whom(learner)) {
            // The learner's response says how much it has received, up to this zxid.
            let sent = match learner.phase {
                LinkPhase::Syncing { position, .. } | LinkPhase::Synced { position } => position,
                LinkPhase::Live { .. } => last,
                _ => continue,
            };
            learner.ping(*link, sent, ctx);
        }
    }

    /// Starts a learner's ACK timeout, if a ping response shows that the learner has received a
    /// proposal and not acknowledged that proposal. The timeout starts no earlier, because a
    /// proposal may be queued behind everything else that the follower was missing.
    pub(super) fn start_ack_timeout(&mut self, link: LinkId, pinged: Zxid, now: PeerTime) {
        let received = pinged.min(self.proposals.last());
        if let Some(learner) = self.links.get_mut(&link)
            && let LinkPhase::Live { acked, ack_due } = &mut learner.phase
            && ack_due.is_none()
            // Counter 0 marks the start of an epoch, not a proposal to acknowledge.
            && received.counter() > 0
            && received > *acked
        {
            *ack_due = Some((received, now));
        }
    }

    /// Disconnects followers whose ACKs are overdue by `syncLimit`.
    pub(super) fn disconnect_laggards(&mut self, ctx: &mut RoleCtx<'_>) {
        let is_overdue = |learner: &LearnerLink| match learner.phase {
            LinkPhase::Live {
                ack_due: Some((_, since)),
                ..
            } => !learner.is_observer && ctx.now > since + ctx.config.sync_limit,
            _ => false,
        };
        for link in links_where(&self.links, is_overdue) {
            self.disconnect(link, CloseReason::AckTimeout, ctx);
        }
    }

    /// Whether the live followers are a quorum without this server.
    pub(crate) fn has_quorum_without_self(&self, ctx: &RoleCtx<'_>) -> bool {
        let follows = |id: ServerId| {
            let mut links = self.links.values();
            links.any(|learner| learner.is_follower(id) && learner.is_live())
        };
        self.phase == Phase::Serving
            && self.successor.is_none()
            && ctx.configs.met(|id| id != self.id && follows(id))
    }

    /// Ends the role if no quorum has been heard within `syncLimit`, or if a successor was named
    /// `syncLimit` ago. Acts on every second call, which is once a tick.
    pub(super) fn check_quorum(&self, ctx: &RoleCtx<'_>) -> Result<(), End> {
        if self.phase != Phase::Serving || !self.passes.is_multiple_of(2) {
            return Ok(());
        }

        let is_alive = |id: ServerId| {
            let mut links = self.links.values();
            id == self.id
                || links
                    .any(|learner| learner.is_follower(id) && learner.is_alive(ctx.now, ctx.config))
        };
        let have_quorum = ctx.configs.met(is_alive);

        match self.successor {
            None if !have_quorum => End::no_contact(Cause::FollowersLeft),
            // Followers normally disconnect by themselves. Any that remain find the new leader
            // through an election.
            Some(designated) if !have_quorum || ctx.now >= self.since + ctx.config.sync_limit => {
                Err(End::Designated(designated))
            }
            _ => Ok(()),
        }
    }
}
