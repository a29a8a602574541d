//! What a leader and an observer master do alike for their learners: admit them, start their
//! synchronisation, and disconnect them. Corresponds to Java's `LearnerMaster`.

use base::ids::{LinkId, ServerId, Zxid};
use base::time::PeerTime;
use proto::quorum::{PacketKind, QuorumPacket};

use crate::errors::CloseReason;
use crate::learner_link::{IdConflict, Links, Phase, links_where, of_server, syncs_under_way};
use crate::role::{RoleCtx, bare_packet};
use crate::sync_plan::SyncPlan;
use crate::{LearnerStatus, Output, SyncKind};

/// A server that synchronises learners: the leader, or a follower that serves observers.
pub(super) trait LearnerMaster {
    fn links(&self) -> &Links;

    fn links_mut(&mut self) -> &mut Links;

    fn learners(&self) -> Vec<LearnerStatus>;

    /// The size of the proposals that are held in memory for the learners.
    fn proposal_bytes(&self) -> usize;

    /// Removes the link, and whatever else is kept for the learner.
    fn forget(&mut self, link: LinkId);

    /// Handles FOLLOWERINFO or OBSERVERINFO.
    fn on_greeting(
        &mut self,
        link: LinkId,
        packet: &QuorumPacket,
        ctx: &mut RoleCtx<'_>,
    ) -> Result<(), CloseReason>;

    /// Sends all transactions after `after`, then NEWLEADER.
    fn complete_sync(&mut self, link: LinkId, after: Zxid, ctx: &mut RoleCtx<'_>);

    /// Notes that a log range or a snapshot has been sent. The learner's timeout applies from now
    /// on.
    fn on_transfer_sent(&mut self, link: LinkId, now: PeerTime);

    fn on_bytes_read(&mut self, link: LinkId, now: PeerTime) {
        if let Some(learner) = self.links_mut().get_mut(&link) {
            learner.note_activity(now);
        }
    }

    /// Closes all links when the role ends.
    fn close(&self, out: &mut Vec<Output>) {
        out.extend(self.links().keys().copied().map(Output::Close));
    }

    fn disconnect(&mut self, link: LinkId, why: CloseReason, ctx: &mut RoleCtx<'_>) {
        if let Some(learner) = self.links().get(&link) {
            tracing::warn!("closing the connection to {learner}: {why}");
        }
        self.forget(link);
        ctx.out.push(Output::Close(link));
    }

    fn disconnect_silent(&mut self, ctx: &mut RoleCtx<'_>) {
        for link in links_where(self.links(), |one| one.is_silent(ctx.now, ctx.config)) {
            self.disconnect(link, CloseReason::ReadTimeout, ctx);
        }
    }

    /// Assigns the link to the learner's server id. Returns false if that id already has a live
    /// link: the greeting is then held until [`Self::resolve_id_conflict`].
    fn admit(
        &mut self,
        link: LinkId,
        server: ServerId,
        greeting: &QuorumPacket,
        ctx: &mut RoleCtx<'_>,
    ) -> bool {
        if let Some((older, old)) = of_server(self.links(), server) {
            if old.is_live()
                && let Some(learner) = self.links_mut().get_mut(&link)
            {
                learner.server = server;
                learner.conflict_since = Some((ctx.now, greeting.clone()));
                return false;
            }
            self.disconnect(older, CloseReason::Replaced, ctx);
        }

        if let Some(learner) = self.links_mut().get_mut(&link) {
            learner.on_greeting(server, greeting);
        }
        true
    }

    /// Closes one of two links with the same server id.
    fn resolve_id_conflict(&mut self, conflict: &IdConflict, ctx: &mut RoleCtx<'_>) {
        if conflict.is_rejected {
            return self.disconnect(conflict.link, CloseReason::DuplicateServerId, ctx);
        }

        if let Some(older) = conflict.older {
            self.disconnect(older, CloseReason::Replaced, ctx);
        }
        if let Err(why) = self.on_greeting(conflict.link, &conflict.greeting, ctx) {
            self.disconnect(conflict.link, why, ctx);
        }
    }

    /// Sends DIFF or TRUNC and completes the synchronisation up to `end`, or starts a snapshot.
    ///
    /// Only observers are throttled, because all other learners are needed. Corresponds to Java's
    /// `LearnerSyncThrottler`.
    fn open_sync(
        &mut self,
        link: LinkId,
        plan: SyncPlan,
        end: Zxid,
        ctx: &mut RoleCtx<'_>,
    ) -> Result<(), CloseReason> {
        let (kind, name, max) = if plan == SyncPlan::Snap {
            (
                SyncKind::Snapshot,
                "snapshots",
                ctx.config.snapshot_syncs_max,
            )
        } else {
            (SyncKind::Log, "transactions", ctx.config.diff_syncs_max)
        };
        let links = self.links_mut();
        let under_way = syncs_under_way(links, kind);
        let learner = links.get_mut(&link).expect("the plan is for this learner");
        if learner.is_observer && under_way >= max {
            return Err(CloseReason::Throttled {
                under_way,
                name,
                max,
            });
        }

        let line = format!("{learner} joins, and {}", plan.describe(end));
        if learner.trailer.is_none() && matches!(plan, SyncPlan::Diff { .. }) {
            learner.deferred_log_line = Some(line);
        } else {
            tracing::info!("{line}");
        }

        let (packet, after) = match plan {
            SyncPlan::Diff { after } => (bare_packet(PacketKind::DIFF, end), after),
            SyncPlan::Trunc { to } => (bare_packet(PacketKind::TRUNC, to), to),
            SyncPlan::Snap => {
                learner.phase = Phase::Receiving;
                learner.receiving = 1;
                ctx.out.push(Output::SendSnapshot(link));
                return Ok(());
            }
        };
        ctx.send(link, packet);
        self.complete_sync(link, after, ctx);
        Ok(())
    }

    /// Sends the transactions after a snapshot that began at zxid `of`, and then NEWLEADER. A fuzzy
    /// snapshot contains parts of later transactions, so a learner serving from that state alone
    /// could expose half of a multi.
    fn on_snapshot_sent(&mut self, link: LinkId, of: Zxid, ctx: &mut RoleCtx<'_>) {
        let learner = self.links().get(&link);
        if learner.is_some_and(|learner| learner.phase == Phase::Receiving) {
            self.on_transfer_sent(link, ctx.now);
            self.complete_sync(link, of, ctx);
        }
    }
}
