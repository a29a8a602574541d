//! Reconfiguration on the leader: a new configuration is proposed, needs two quorums, and may
//! transfer leadership.
//!
//! A reconfiguration is a transaction, and prep allows one at a time. From its proposal until the
//! new configuration is active, every commit needs a quorum of the old members and one of the new.
//! A member writes the proposed configuration before logging the transaction, so its
//! acknowledgement covers both.

use std::collections::BTreeSet;

use base::ids::{ServerId, Zxid};
use base::time::PeerTime;
use proto::membership::Membership;
use proto::quorum::{PacketKind, QuorumPacket};

use super::Leader;
use crate::configs::keeps_voting_at_same_address;
use crate::errors::{Cause, CloseReason};
use crate::learner_link::{LearnerLink, links_where};
use crate::learner_master::LearnerMaster;
use crate::quorum::Quorum;
use crate::role::{End, RoleCtx, reconfig_of};
use crate::{Output, Txn};

/// Proposals sent after a reconfiguration but before its commit. They still need a quorum of the
/// old members: servers that have these proposals may not know of the commit, and would then elect
/// an old member regardless of what its log lacks.
#[derive(Debug)]
pub(super) struct Overlap {
    old: Quorum,
    /// The last of these proposals.
    last: Zxid,
    /// A quorum of the old members has acknowledged up to here. Some of them may have left since.
    acked: Zxid,
    /// Old members that have persisted the commit. They will not follow a leader that does not know
    /// of it, so they count as having acknowledged everything.
    informed: BTreeSet<ServerId>,
    since: PeerTime,
}

impl Leader {
    /// Assigns a version to the initial, operator-written configuration.
    pub(super) fn assign_first_config_version(&mut self, ctx: &mut RoleCtx<'_>) {
        if ctx.configs.last_seen().version == Zxid::ZERO {
            let version = Zxid::new(self.epoch, 0);
            let numbered = Membership {
                version,
                ..ctx.configs.committed().clone()
            };
            ctx.configs.store_proposed(numbered, ctx.disk, ctx.out);
        }
    }

    /// Looks for a reconfiguration among new proposals. The configuration is written before its
    /// transaction, so a server that acknowledges the transaction knows that two quorums are needed
    /// from then on.
    pub(super) fn note_reconfig(&mut self, txns: &[Txn], ctx: &mut RoleCtx<'_>) {
        if !ctx.config.reconfig_enabled {
            return;
        }

        let of = |txn: &Txn| Some((txn.zxid, reconfig_of(txn)?));
        if let Some((zxid, config)) = txns.iter().find_map(of) {
            assert!(self.reconfig.is_none(), "only one reconfig at a time");
            self.reconfig = Some((zxid, config.clone()));
            ctx.configs.store_proposed(config, ctx.disk, ctx.out);
        }
    }

    /// Commits the reconfiguration at `at`, and activates the configuration here and on all live
    /// learners. Learners that are still joining are disconnected. If this server cannot lead the
    /// new configuration, the packets name a successor.
    pub(super) fn commit_config(&mut self, at: Zxid, config: Membership, ctx: &mut RoleCtx<'_>) {
        // The successor and the overlap depend on the old configuration, so they are determined
        // before the commit.
        let designated = self.choose_leader_under(at, &config, ctx);
        let last = self.proposals.last();
        self.overlap = (last > at).then(|| Overlap {
            old: ctx.configs.quorum().clone(),
            last,
            acked: at,
            informed: BTreeSet::new(),
            since: ctx.now,
        });
        ctx.configs.commit(config, ctx.disk, ctx.out);

        let txn = self.proposals.between(at.previous(), at).next().cloned();
        let bytes = txn.map_or_default(|txn| txn.bytes);
        let half_way = |learner: &LearnerLink| learner.is_pinged() && !learner.is_live();
        for link in links_where(&self.links, half_way) {
            // This learner got the old configuration in NEWLEADER.
            self.disconnect(link, CloseReason::ConfigChanged, ctx);
        }

        for (link, learner) in &self.links {
            if learner.is_live() {
                self.syncs.respond_before(Some(*link), at, ctx);
                let (kind, bytes) = if learner.is_observer {
                    (PacketKind::INFORMANDACTIVATE, &bytes[..])
                } else {
                    (PacketKind::COMMITANDACTIVATE, &[][..])
                };
                let packet = QuorumPacket::with_designated_leader(kind, at, designated, bytes);
                ctx.out.push(Output::Send(*link, packet));
            }
        }

        self.deliver_commits(at, ctx);
        self.set_successor(designated, ctx);
    }

    /// Returns how far the leader can commit when a quorum of the active configuration has
    /// acknowledged `to`. Within the [`Overlap`], that is no further than a quorum of the old
    /// members has acknowledged. If `to` is past the overlap, the new quorum has already persisted
    /// the new configuration, and the overlap ends.
    pub(super) fn limit_by_old_quorum(&mut self, to: Zxid, ctx: &RoleCtx<'_>) -> Zxid {
        let Some(mut overlap) = self.overlap.take().filter(|overlap| to <= overlap.last) else {
            return to;
        };

        let reached = |id: ServerId| {
            if overlap.informed.contains(&id) {
                Some(overlap.last)
            } else {
                self.durable_at(id, ctx)
            }
        };
        let of_old = overlap.old.highest_reached(reached).flatten();
        let acked = of_old.map_or(overlap.acked, |zxid| zxid.max(overlap.acked));

        overlap.acked = acked;
        self.overlap = (acked < overlap.last).then_some(overlap);
        to.min(acked)
    }

    /// Counts an old member as informed of the commit, because that member has connected with the
    /// active configuration. A follower that becomes an observer disconnects at the commit and
    /// returns this way, without sending further ACKs.
    pub(super) fn on_config_known(&mut self, server: ServerId, ctx: &mut RoleCtx<'_>) {
        if let Some(overlap) = &mut self.overlap
            && overlap.old.is_voter(server)
        {
            overlap.informed.insert(server);
            self.advance_commit(ctx);
        }
    }

    /// Requests a proposal past the overlap if there is none. The old members may never be heard
    /// from again: they may have been stopped, or may observe through a follower.
    pub(super) fn ask_for_later_proposal(&self, out: &mut Vec<Output>) {
        let is_last = |overlap: &Overlap| overlap.last == self.proposals.last();
        if self.successor.is_none() && self.overlap.as_ref().is_some_and(is_last) {
            out.push(Output::ProposeEmpty);
        }
    }

    /// Steps down if the old members are gone and no later proposal is acknowledged within
    /// `syncLimit`. The next epoch commits the proposals that were waiting for them.
    pub(super) fn check_overlap(&self, ctx: &RoleCtx<'_>) -> Result<(), End> {
        let is_late = |overlap: &Overlap| ctx.now > overlap.since + ctx.config.sync_limit;
        if self.successor.is_none() && self.overlap.as_ref().is_some_and(is_late) {
            End::look(Cause::OverlapNotAcknowledged)
        } else {
            Ok(())
        }
    }

    /// Notes that another server leads next, which stops all commits. Does nothing if `designated`
    /// is this server.
    pub(super) fn set_successor(&mut self, designated: ServerId, ctx: &RoleCtx<'_>) {
        if designated != self.id {
            self.successor = Some(designated);
            self.since = ctx.now;
        }
    }

    /// The leader in the new configuration: this server, if it remains a voter at the same quorum
    /// addresses. Otherwise the voter with the highest acknowledged zxid.
    pub(super) fn choose_leader_under(
        &self,
        at: Zxid,
        config: &Membership,
        ctx: &RoleCtx<'_>,
    ) -> ServerId {
        if keeps_voting_at_same_address(self.id, ctx.configs.committed(), config) {
            return self.id;
        }
        let acked = |id: ServerId| self.acked(id).unwrap_or(Zxid::NONE);
        let voters = config.voter_ids();
        let others = voters.filter(|id| *id != self.id && acked(*id) >= at);
        others.max_by_key(|id| acked(*id)).unwrap_or(self.id)
    }
}
