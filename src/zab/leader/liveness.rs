//! Monitors the learners: which are alive, which lag, and whether there is still a quorum. Corresponds to the loop in
//! Java's `Leader.lead`, and `LearnerHandler.SyncLimitCheck`.

use base::ids::{LinkId, ServerId, Zxid};

use super::{Leader, Phase};
use crate::Timestamp;
use crate::learner_link::{LearnerLink, Phase as LinkPhase, links_where};
use crate::role::{Ctx, End};

impl Leader {
    pub(super) fn ping(&mut self, whom: impl Fn(&LearnerLink) -> bool, ctx: &mut Ctx<'_>) {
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

    pub(super) fn disconnect_silent(&mut self, ctx: &mut Ctx<'_>) {
        for link in links_where(&self.links, |one| one.is_silent(ctx.now, ctx.config)) {
            self.disconnect(link, "read timed out", ctx);
        }
    }

    /// A learner answered a ping, and has received everything up to the response's zxid. The learner's ACK timeout
    /// starts now and no earlier, because a proposal may be queued behind everything else that the follower was
    /// missing.
    pub(super) fn received(&mut self, link: LinkId, pinged: Zxid, now: Timestamp) {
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
    pub(super) fn disconnect_laggards(&mut self, ctx: &mut Ctx<'_>) {
        let mut all_acked = self.proposals.last().min(ctx.disk.durable());
        let mut laggards = Vec::new();
        for (link, learner) in &self.links {
            let LinkPhase::Live { acked, ack_due } = learner.phase else {
                continue;
            };
            if learner.is_observer {
                continue;
            }
            all_acked = all_acked.min(acked);
            if ack_due.is_some_and(|(_, since)| ctx.now > since.after(ctx.sync_ms())) {
                laggards.push(*link);
            }
        }
        self.proposals.acked_by_all(all_acked);
        for link in laggards {
            self.disconnect(link, "timed out waiting for an ACK", ctx);
        }
    }

    /// Steps down if the local disk lags by more than followers may (`syncLimit`). Transactions that the others commit
    /// are not applied here until they are locally durable, so local clients are blocked. A server with a working disk
    /// can take over.
    pub(super) fn check_own_disk(&self, ctx: &Ctx<'_>) -> Result<(), End> {
        let durable = ctx.disk.durable();
        let waits = self.proposals.waits_since(durable);
        let is_late = waits.is_some_and(|waits| ctx.now > waits.after(ctx.sync_ms()));
        if is_late && self.proposals.committed() > durable {
            End::look("local log writes exceeded syncLimit")
        } else {
            Ok(())
        }
    }

    /// Whether the live followers are a quorum without this server.
    pub(crate) fn has_quorum_without_self(&self, ctx: &Ctx<'_>) -> bool {
        let follows = |id: ServerId| {
            let mut links = self.links.values();
            links.any(|learner| learner.is_follower(id) && learner.is_live())
        };
        self.phase == Phase::Serving
            && self.successor.is_none()
            && ctx.configs.met(|id| id != self.id && follows(id))
    }

    /// Checks once a tick whether a quorum is alive.
    pub(super) fn check_quorum(&self, ctx: &Ctx<'_>) -> Result<(), End> {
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
            None if !have_quorum => End::look("too few followers are left"),
            // Followers normally disconnect by themselves. Any that remain find the new leader through an election.
            Some(designated) if !have_quorum || ctx.now >= self.since.after(ctx.sync_ms()) => {
                Err(End::Designated(designated))
            }
            _ => Ok(()),
        }
    }
}
