//! The leader's broadcast phase: proposes, counts ACKs and commits. Corresponds to Java's
//! `Leader.propose`, `processAck` and `tryToCommit`.
//!
//! If configured, the leader sends an **early commit** to a follower whose own fsync will complete
//! the quorum. So the follower's tree can be ahead of the leader's, and whatever needs the newest
//! tree uses `sync`, on the leader too. Such a follower is a **partner**: the follower has asked
//! for early commits, and forms a quorum with the leader alone. See `PROTOCOL.md`.
//!
//! Example: `transcripts/truncated-ack.md`.

use base::ids::{LinkId, ServerId, Zxid};
use proto::quorum::PacketKind;

use super::{Leader, Phase};
use crate::errors::{Cause, CloseReason};
use crate::learner_link::{LearnerLink, Phase as LinkPhase, links_where};

use crate::role::{End, RoleCtx, bare_packet, with_txn};
use crate::{Output, Txn};

impl Leader {
    /// Sends new transactions to the live followers, and appends them to the leader's own log.
    /// Transactions of another epoch are ignored, and so are all once there is a successor. Ends
    /// the role if the epoch has run out of zxids.
    pub(crate) fn propose(&mut self, mut txns: Vec<Txn>, ctx: &mut RoleCtx<'_>) -> Result<(), End> {
        let is_of_mine = |txn: &Txn| txn.zxid.epoch() == self.epoch;
        if !self.may_commit() || !txns.first().is_some_and(is_of_mine) {
            return Ok(());
        }

        let is_used_up = drop_unusable(&mut txns, ctx.config.counter_end);
        if let Some(first) = txns.first() {
            let last = self.proposals.last().max(Zxid::new(self.epoch, 0));
            assert_eq!(first.zxid, last.next(), "prep leaves no gap");
            assert_eq!(
                self.proposals.last(),
                ctx.disk.log().last(),
                "the leader logs exactly what it proposes"
            );

            self.proposals.propose(&txns);
            for link in links_where(&self.links, |one| one.is_live() && !one.is_observer) {
                let packets = txns.iter().map(|txn| with_txn(PacketKind::PROPOSAL, txn));
                ctx.out
                    .extend(packets.map(|packet| Output::Send(link, packet)));
            }

            self.note_reconfig(&txns, ctx);
            ctx.disk.append(txns, ctx.out);
            self.disconnect_laggards(ctx);
        }

        if is_used_up {
            End::look(Cause::CounterExhausted)
        } else {
            Ok(())
        }
    }

    /// Handles an ACK. One with counter 0 is not for a proposal. ACKs are cumulative, because zxids
    /// increase.
    pub(super) fn on_ack(
        &mut self,
        link: LinkId,
        zxid: Zxid,
        ctx: &mut RoleCtx<'_>,
    ) -> Result<(), CloseReason> {
        if zxid.counter() == 0 {
            return Ok(());
        }
        if zxid > self.proposals.last() {
            return Err(CloseReason::AckNotProposed(zxid));
        }

        let Some(learner) = self.links.get_mut(&link) else {
            return Ok(());
        };
        let LinkPhase::Live { acked, ack_due } = &mut learner.phase else {
            return Ok(());
        };

        if zxid > *acked {
            // What earlier epochs have left in the log is covered by the ACK of NEWLEADER.
            if zxid.epoch() != self.epoch {
                return Err(CloseReason::AckNotProposed(zxid));
            }

            *acked = zxid;
            ack_due.take_if(|(received, _)| *received <= zxid);
            if !learner.is_observer {
                self.advance_commit(ctx);
            }
        }
        Ok(())
    }

    /// The zxid up to which that follower's log is durable. The value belongs to the follower's
    /// current link, so an ACK from before a reconnection and a TRUNC does not count
    /// (ZOOKEEPER-5143).
    pub(super) fn acked(&self, server: ServerId) -> Option<Zxid> {
        let mut links = self.links.values();
        links.find(|learner| learner.is_follower(server))?.acked()
    }

    /// The same for any voter, including this server.
    pub(super) fn durable_at(&self, server: ServerId, ctx: &RoleCtx<'_>) -> Option<Zxid> {
        if server == self.id {
            Some(ctx.disk.durable())
        } else {
            self.acked(server)
        }
    }

    /// Commits what a quorum has logged. A reconfiguration changes the quorum, so the rule is
    /// applied again after one.
    pub(super) fn advance_commit(&mut self, ctx: &mut RoleCtx<'_>) {
        while self.may_commit()
            && let Some(to) = self.update_commit_point(ctx)
            && to > self.proposals.committed()
        {
            self.commit_with_config(to, ctx);
        }
    }

    pub(super) fn may_commit(&self) -> bool {
        self.phase == Phase::Serving && self.successor.is_none()
    }

    /// Returns how far the leader may commit: the last zxid that a quorum has logged, up to the
    /// next reconfiguration. A reconfiguration needs quorums of both the old and the new
    /// configuration, and so does everything proposed while the reconfiguration is outstanding.
    /// Also ends that requirement once the old members have done their part.
    fn update_commit_point(&mut self, ctx: &RoleCtx<'_>) -> Option<Zxid> {
        let logged = ctx
            .configs
            .quorum()
            .highest_reached(|id| self.durable_at(id, ctx))??;
        let to = self.limit_by_old_quorum(logged.min(self.proposals.last()), ctx);

        match (&self.reconfig, ctx.configs.newer_quorum()) {
            (Some((at, _)), Some(newer)) if to >= *at => {
                let is_logged = newer.met(|id| self.durable_at(id, ctx) >= Some(*at));
                Some(if is_logged {
                    *at
                } else {
                    entry_before(*at, ctx)
                })
            }
            _ => Some(to),
        }
    }

    /// Commits up to `to`, and activates the configuration if `to` is a reconfiguration.
    pub(super) fn commit_with_config(&mut self, to: Zxid, ctx: &mut RoleCtx<'_>) {
        match self.reconfig.take_if(|(at, _)| *at == to) {
            Some((at, config)) => {
                self.commit(entry_before(at, ctx), ctx);
                self.commit_config(at, config, ctx);
            }
            None => self.commit(to, ctx),
        }
    }

    fn commit(&mut self, to: Zxid, ctx: &mut RoleCtx<'_>) {
        if to > self.proposals.committed() {
            for link in links_where(&self.links, LearnerLink::is_live) {
                self.send_commits(link, to, ctx);
            }
            self.deliver_commits(to, ctx);
        }
    }

    /// Sends EARLYCOMMIT, which says what is durable here, to each follower that forms a quorum
    /// with this leader alone.
    pub(super) fn commit_early(&mut self, durable: Zxid, ctx: &mut RoleCtx<'_>) {
        if self.is_reconfiguring() {
            return;
        }
        for link in links_where(&self.links, |learner| learner.is_partner(ctx)) {
            self.commit_early_at(link, durable, ctx);
        }
    }

    /// Sends EARLYCOMMIT to one partner, unless that partner already knows as much.
    pub(super) fn commit_early_at(&mut self, link: LinkId, to: Zxid, ctx: &mut RoleCtx<'_>) {
        // A commit must not overtake a sync from before the follower became a partner.
        if to > self.committed_for(link) && !self.syncs.has_pending(link) {
            ctx.send(link, bare_packet(PacketKind::EARLYCOMMIT, to));
            self.early_commits.insert(self.links[&link].server, to);
        }
    }

    /// How far the history is committed once this learner has logged it.
    pub(super) fn committed_for(&self, link: LinkId) -> Zxid {
        let follower = self.links.get(&link).filter(|learner| !learner.is_observer);
        let early = follower.and_then(|follower| self.early_commits.get(&follower.server));
        let committed = self.proposals.committed();
        early.map_or(committed, |early| committed.max(*early))
    }

    /// Tells one live learner about each newly committed transaction up to `to`: by COMMIT to a
    /// follower, and by INFORM to an observer. Responses to that learner's earlier syncs go in
    /// between, in order.
    fn send_commits(&mut self, link: LinkId, to: Zxid, ctx: &mut RoleCtx<'_>) {
        let learner = &self.links[&link];
        // A partner commits by itself those early commits that it has acknowledged.
        let known = self
            .committed_for(link)
            .min(learner.acked().unwrap_or_default());

        for txn in self
            .proposals
            .between(self.proposals.committed().max(known), to)
        {
            self.syncs.respond_before(Some(link), txn.zxid, ctx);
            let packet = if learner.is_observer {
                with_txn(PacketKind::INFORM, txn)
            } else {
                bare_packet(PacketKind::COMMIT, txn.zxid)
            };
            ctx.send(link, packet);
        }
    }

    /// Moves the leader's own commit point to `to`: has the transactions applied, responds to the
    /// syncs that waited for them, and frees the proposals that the log has.
    pub(super) fn deliver_commits(&mut self, to: Zxid, ctx: &mut RoleCtx<'_>) {
        let from = self.proposals.committed();
        assert!(to > from, "the commit point moves from {from} to {to}");
        assert_eq!(
            to.epoch(),
            self.epoch,
            "a leader commits only its own proposals by counting ACKs"
        );
        let oldest = self.proposals.between(from, to).next();
        assert!(
            oldest.is_some_and(|txn| txn.zxid.follows(from)),
            "the proposal after {from} was dropped before its commit"
        );

        self.syncs.respond_before(None, to, ctx);
        self.proposals.commit(to);
        ctx.disk.commit(to, ctx.out);
        self.respond_to_syncs(ctx);
        self.proposals.forget(ctx.disk.durable());
    }
}

/// The log's entry before `zxid`, or the log's base.
pub(super) fn entry_before(zxid: Zxid, ctx: &RoleCtx<'_>) -> Zxid {
    let floor = ctx.disk.log().floor(zxid.previous());
    floor.unwrap_or(ctx.disk.log().base())
}

/// Drops the transactions at and after the last counter of an epoch, which is never used
/// (ZOOKEEPER-1277). Returns true if there were any.
fn drop_unusable(txns: &mut Vec<Txn>, end: u32) -> bool {
    let is_last = |txn: &Txn| txn.zxid.counter() == end;
    let end = txns.iter().position(is_last);
    txns.truncate(end.unwrap_or(txns.len()));
    end.is_some()
}

#[cfg(test)]
mod tests {
    use base::ids::Epoch;

    use super::*;

    #[test]
    fn zookeeper_1277_the_last_counter_of_an_epoch_is_not_used() {
        let txn = |counter| Txn {
            zxid: Zxid::new(Epoch(3), counter),
            bytes: bytes::Bytes::new(),
        };
        let usable = |counters: &[u32]| {
            let mut txns: Vec<Txn> = counters.iter().copied().map(txn).collect();
            let is_used_up = drop_unusable(&mut txns, u32::MAX);
            (txns.len(), is_used_up)
        };
        assert_eq!(usable(&[u32::MAX - 2, u32::MAX - 1]), (2, false));
        assert_eq!(usable(&[u32::MAX - 1, u32::MAX]), (1, true));
        assert_eq!(usable(&[u32::MAX]), (0, true));
    }
}
