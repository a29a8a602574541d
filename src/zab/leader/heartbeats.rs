//! The leader's heartbeats: frequent pings, its contact with the quorum, and a quick end without one. See
//! [`crate::heartbeat`].

use base::ids::{LinkId, ServerId};

use super::Leader;
use crate::Timestamp;
use crate::heartbeat::Heartbeat;
use crate::learner_link::{LearnerLink, of_server};
use crate::role::{Ctx, End};

/// A connected follower is missing after this many failure timeouts of silence. The leader can afford more
/// patience than a follower, because its lease ends in any case.
const SILENT_TIMEOUTS: u64 = 3;

impl Leader {
    /// Call when the epoch is established.
    pub(super) fn start_heartbeats(&mut self, ctx: &mut Ctx<'_>) {
        if ctx.config.heartbeat.is_some() {
            ctx.detector.role_timed_out = false;
            self.update_contact(ctx);
            self.next_heartbeat = Some(ctx.now);
        }
    }

    pub(super) fn heartbeat(&mut self, ctx: &mut Ctx<'_>) -> Result<(), End> {
        let is_due = self.next_heartbeat.is_some_and(|at| at <= ctx.now);
        let Some(heartbeat) = ctx.config.heartbeat.filter(|_| is_due) else {
            return Ok(());
        };
        self.next_heartbeat = Some(ctx.now.after(heartbeat.interval_ms));
        let contact = self.update_contact(ctx);
        for learner in self.links.values_mut() {
            learner.renew_lease(contact, ctx);
        }
        self.ping(LearnerLink::is_live, ctx);
        self.watch_quorum(heartbeat, ctx)
    }

    /// A live learner responded to a ping.
    pub(super) fn heartbeat_response(&mut self, link: LinkId, ctx: &mut Ctx<'_>) {
        let Some(learner) = self
            .links
            .get_mut(&link)
            .filter(|learner| learner.grantor.is_some())
        else {
            return;
        };
        if learner.responded(ctx) {
            // The lease needs a ping that is later than this response.
            self.next_heartbeat = self.next_heartbeat.min(Some(ctx.now.after(1)));
        }
        let contact = self.update_contact(ctx);
        let grantors = self
            .links
            .values_mut()
            .filter_map(|learner| learner.grantor.as_mut());
        for grantor in grantors.filter(|grantor| grantor.is_due(contact)) {
            grantor.renew(contact, ctx);
        }
    }

    /// The learner is alive, but this server is too busy to read.
    pub(crate) fn unread(&mut self, link: LinkId, now: Timestamp) {
        if let Some(learner) = self.links.get_mut(&link) {
            learner.unread_at = now;
        }
    }

    fn update_contact(&self, ctx: &mut Ctx<'_>) -> Timestamp {
        const ALWAYS: Timestamp = Timestamp(u64::MAX);
        let confirmed = |id: ServerId| {
            if id == self.id {
                return ALWAYS;
            }
            let follower = self.links.values().find(|learner| learner.is_follower(id));
            let grantor = follower.and_then(|follower| follower.grantor.as_ref());
            grantor.map_or(Timestamp::default(), |grantor| grantor.confirmed())
        };
        let quorums = std::iter::once(ctx.configs.quorum()).chain(ctx.configs.newer_quorum());
        let reached = quorums
            .map(|quorum| quorum.highest_reached(confirmed))
            .min();
        let reached = reached.flatten().unwrap_or_default();
        // A server that is a quorum by itself cannot be replaced.
        ctx.detector.set_leased(reached != ALWAYS);
        ctx.detector.advance_contact(reached.min(ctx.now))
    }

    /// Steps down if the quorum has been missing for the failure timeout. Waiting for `syncLimit` would block the
    /// ensemble if the followers hear the pings but cannot respond, because they would never start an election.
    fn watch_quorum(&mut self, heartbeat: Heartbeat, ctx: &mut Ctx<'_>) -> Result<(), End> {
        let silence_ms_max = SILENT_TIMEOUTS * heartbeat.timeout_ms;
        let is_heard = |learner: &LearnerLink| {
            let is_monitored = learner.is_live() && learner.trailer.is_some();
            !is_monitored || ctx.now <= learner.heard.max(learner.unread_at).after(silence_ms_max)
        };
        let is_present = |id: ServerId| {
            let mut links = self.links.values();
            id == self.id || links.any(|learner| learner.is_follower(id) && is_heard(learner))
        };
        if self.successor.is_some() || ctx.configs.met(is_present) {
            self.heartbeats_without_quorum = 0;
            return Ok(());
        }
        // Heartbeats are counted instead of time, so that a pause of this process counts as one interval.
        self.heartbeats_without_quorum += 1;
        if self.heartbeats_without_quorum * heartbeat.interval_ms <= heartbeat.timeout_ms {
            return Ok(());
        }
        let is_connected = |id| id == self.id || of_server(&self.links, id).is_some();
        if ctx.configs.met(is_connected) {
            ctx.detector.role_timed_out = true;
            // The followers may hear this server, and would vote for it again.
            Err(End::StepDown("too few followers respond"))
        } else {
            End::look("too few followers are left")
        }
    }
}
