//! Takes a learner from FOLLOWERINFO or OBSERVERINFO to UPTODATE: identifies it, agrees on the
//! epoch, and sends the missing transactions. Corresponds to Java's `LearnerHandler.run` up to
//! UPTODATE, and `syncFollower`.
//!
//! A promise is an ACKEPOCH: the learner will follow no older epoch. A copy is an old state of this
//! ensemble's files, as after a restore. A function that returns a `CloseReason` has the learner
//! disconnected.

use base::ids::{Epoch, LinkId, ServerId, Zxid};
use base::time::PeerTime;
use proto::additions::identity::EnsembleId;
use proto::quorum::{LearnerInfo, PacketKind, QuorumPacket};

use super::{Leader, Phase};
use crate::election::QuorumRule;
use crate::errors::CloseReason;
use crate::learner_link::{
    Links, Phase as LinkPhase, check_versions, decided_id_conflicts, of_server,
};
use crate::learner_master::LearnerMaster;
use crate::role::{ALREADY_ACCEPTED, End, RoleCtx, with_txn};
use crate::{HistoryForm, LearnerStatus, identity, vote};

impl LearnerMaster for Leader {
    fn links(&self) -> &Links {
        &self.links
    }

    fn links_mut(&mut self) -> &mut Links {
        &mut self.links
    }

    fn learners(&self) -> Vec<LearnerStatus> {
        let links = self.links.iter();
        let all = links.map(|(link, learner)| learner.status(*link, self.committed_for(*link)));
        all.collect()
    }

    fn proposal_bytes(&self) -> usize {
        self.proposals.bytes()
    }

    fn forget(&mut self, link: LinkId) {
        self.links_changed |= self.links.remove(&link).is_some();
        self.syncs.forget(link);
    }

    /// Identifies a new learner, and rejects one that is foreign or incompatible. While the epoch
    /// is still open, the learner's accepted epoch raises the new one. Once the new epoch is
    /// durable, the learner gets LEADERINFO at once.
    fn on_greeting(
        &mut self,
        link: LinkId,
        packet: &QuorumPacket,
        ctx: &mut RoleCtx<'_>,
    ) -> Result<(), CloseReason> {
        let is_observer = match packet.kind {
            PacketKind::FOLLOWERINFO => false,
            PacketKind::OBSERVERINFO => true,
            kind => {
                return Err(CloseReason::UnexpectedPacket {
                    kind,
                    expected: "FOLLOWERINFO or OBSERVERINFO",
                });
            }
        };
        let info = LearnerInfo::decode(packet)?;
        let server = match &info {
            Some(info) if info.serverid == self.id => return Err(CloseReason::OwnServerId),
            Some(info) => info.serverid,
            None => {
                self.last_anonymous_id -= 1;
                ServerId(self.last_anonymous_id)
            }
        };

        identity::check_greeting(link, server, packet, ctx)?;
        let accepted = packet.zxid.epoch();
        if accepted.0 >= i64::from(i32::MAX) {
            return Err(CloseReason::EpochAtMaximum);
        }
        if let Some(info) = &info {
            check_versions(info, ctx)?;
        }

        if !self.admit(link, server, packet, ctx) {
            return Ok(());
        }

        if self.phase == Phase::CollectingEpochs {
            self.epoch = self.epoch.max(accepted.next());
            if self.quorum_rule.includes(is_observer) {
                self.epochs_from.insert(server);
            }
        } else if self.phase != Phase::AcceptingEpoch {
            self.send_leader_info(link, ctx);
        }

        if info.is_some_and(|info| info.config_version == ctx.configs.committed().version) {
            self.on_config_known(server, ctx);
        }
        Ok(())
    }

    /// Sends the committed transactions after `after`, first from the log and then from memory, and
    /// then NEWLEADER with the configuration.
    fn complete_sync(&mut self, link: LinkId, after: Zxid, ctx: &mut RoleCtx<'_>) {
        let readable = self.last_readable(ctx);
        let end = self.committed_for(link);
        let Some(learner) = self.links.get_mut(&link) else {
            return;
        };

        let form = HistoryForm::Committed;
        let from_memory = learner.send_from_log(link, after, readable, form, ctx);
        // These are early commits, or not yet durable on the leader's disk. A learner that has them
        // must not drop them.
        for txn in self.proposals.between(from_memory, end) {
            ctx.send_committed(link, txn, form);
        }

        // The learner activates this configuration at UPTODATE. Once the leader is serving, an
        // uncommitted configuration is left out here and follows as a proposal.
        let config = match self.phase {
            Phase::Serving => ctx.configs.committed(),
            _ => ctx.configs.last_seen(),
        };
        ctx.send(
            link,
            learner.prepare_new_leader(self.epoch, config, end, ctx.disk),
        );
        learner.heard = ctx.now;
    }

    fn on_transfer_sent(&mut self, link: LinkId, now: PeerTime) {
        if let Some(learner) = self.links.get_mut(&link) {
            learner.on_transfer_sent(now);
            // Extends the wait for a quorum, but only for a voter. Observers that come and go must
            // not keep the leader from giving up.
            if self.phase == Phase::Synchronising && !learner.is_observer {
                self.since = now;
            }
        }
    }
}

impl Leader {
    /// Resolves conflicts where a new learner has the same server id as an older connection.
    pub(super) fn resolve_id_conflicts(&mut self, ctx: &mut RoleCtx<'_>) -> Result<(), End> {
        for conflict in decided_id_conflicts(&self.links, ctx.now, ctx.config) {
            self.resolve_id_conflict(&conflict, ctx);
            self.check_epoch(conflict.link, conflict.greeting.zxid.epoch(), ctx)?;
        }
        Ok(())
    }

    /// Ends this epoch if the learner is a voter that has accepted a later one. Otherwise that
    /// voter could not follow for as long as this epoch lasts.
    pub(super) fn check_epoch(
        &self,
        link: LinkId,
        accepted: Epoch,
        ctx: &RoleCtx<'_>,
    ) -> Result<(), End> {
        let Some(learner) = self.links.get(&link) else {
            return Ok(());
        };

        let is_voter = learner.is_greeted() && ctx.configs.quorum().is_voter(learner.server);
        let is_epoch_fixed = self.phase != Phase::CollectingEpochs;
        if is_voter && is_epoch_fixed && accepted > self.epoch {
            Err(End::Outdated(accepted))
        } else {
            Ok(())
        }
    }

    pub(super) fn send_leader_info(&mut self, link: LinkId, ctx: &mut RoleCtx<'_>) {
        let timeline = self.timeline(ctx);
        if let Some(learner) = self.links.get_mut(&link) {
            learner.heard = ctx.now;
            learner.send_leader_info(link, self.epoch, timeline, ctx);
        }
    }

    /// Handles a learner's ACKEPOCH. While the leader collects promises, this one counts towards
    /// the epoch if that is safe, and a learner with a more recent history is disconnected. Once a
    /// quorum has promised, the learner's synchronisation starts at once.
    pub(super) fn on_ack_epoch(
        &mut self,
        link: LinkId,
        packet: &QuorumPacket,
        ctx: &mut RoleCtx<'_>,
    ) -> Result<(), CloseReason> {
        if packet.kind != PacketKind::ACKEPOCH {
            return Err(CloseReason::UnexpectedPacket {
                kind: packet.kind,
                expected: "ACKEPOCH",
            });
        }
        let current = packet.number()?;
        let zxid = packet.zxid;

        let Some(learner) = self.links.get_mut(&link) else {
            return Ok(());
        };
        learner.phase = LinkPhase::Promised(zxid);

        // A learner may have accepted this epoch before, perhaps from another leader.
        // Counting that promise could give the epoch two leaders (P1).
        let is_first_promise = current != ALREADY_ACCEPTED;
        if self.phase == Phase::CollectingPromises && is_first_promise {
            // A learner that requests a snapshot reports no zxid.
            let reports_history = zxid != Zxid::NONE;
            // The current epoch of a voter that has lost data stands for no history.
            let is_excused = !reports_history && self.quorum_rule != QuorumRule::IntactVoters;
            let is_ahead = (Epoch(current.into()), zxid) > self.credentials;
            if is_ahead && !is_excused {
                // This learner will never count towards this epoch, and would win an election.
                let quorum = ctx.configs.quorum();
                let id = learner.server;
                let could_lead = reports_history && quorum.is_voter(id) && quorum.has_weight(id);
                if could_lead {
                    self.newer_history_at.get_or_insert(ctx.now);
                }
                return Err(CloseReason::NewerHistory { current, zxid });
            }

            // A learner that reports no history may have had a committed write that this leader
            // lacks (P2). So its promise counts only if it is excused.
            let may_count = reports_history || is_excused;
            if may_count && self.quorum_rule.includes(learner.is_observer) {
                self.promises_from.insert(learner.server);
                let brought = learner
                    .summary()
                    .and_then(|summary| summary.record.identity);
                self.identities
                    .extend(brought.map(|identity| (learner.server, identity)));
            }
        }

        if matches!(self.phase, Phase::Synchronising | Phase::Serving) {
            self.begin_sync(link, zxid, ctx)?;
        }
        Ok(())
    }

    /// The ensemble that this leader's copy continues, so that the absent members can rejoin. That
    /// is safe in an unused epoch. A copy that owes its quorum to empty voters continues none, so
    /// that the absent members keep their data.
    pub(super) fn continued_ensemble(&self, ctx: &RoleCtx<'_>) -> Option<EnsembleId> {
        let own = ctx.disk.standing().copy_of()?;

        let copy_of = |id| {
            let (_, learner) = of_server(&self.links, id)?;
            learner.summary()?.record.standing.copy_of()
        };
        let has_copy = |id| id == self.id || copy_of(id) == Some(own);
        let may_continue =
            self.quorum_rule == QuorumRule::AllVoters || ctx.configs.quorum().met(has_copy);
        may_continue.then_some(own)
    }

    /// Confirms the ensemble's identity once a quorum has stored that identity. A Ferrokeeper
    /// learner does so before acknowledging NEWLEADER.
    pub(super) fn confirm_identity(&self, ctx: &mut RoleCtx<'_>) {
        let has_stored = |id: ServerId| {
            let learner = of_server(&self.links, id).map(|(_, learner)| learner);
            id == self.id || learner.is_some_and(|link| link.is_synced() && link.trailer.is_some())
        };
        if self.phase == Phase::Serving {
            identity::confirm(has_stored, ctx);
        }
    }

    /// Records each voter's position: how far that voter's disk has the committed history. The next
    /// ping tells the learners. A voter that returns with less than its position has lost data.
    pub(super) fn note_positions(&self, ctx: &mut RoleCtx<'_>) {
        let Some(epoch) = self.serving() else { return };

        let followers = self.links.values().filter(|learner| !learner.is_observer);
        let acked = followers.filter_map(|follower| Some((follower.server, follower.acked()?)));

        let mut reached = ctx.disk.record().reached.clone();
        for (id, durable) in acked.chain([(self.id, ctx.disk.durable())]) {
            reached.insert(
                id,
                vote::position(epoch, durable, self.proposals.committed()),
            );
        }
        reached.retain(|id, _| ctx.configs.lists(*id));
        ctx.disk.set_reached(reached);
    }

    /// The last committed zxid that can be read from the log. Before this server serves, that is
    /// the end of the log.
    pub(super) fn last_readable(&self, ctx: &RoleCtx<'_>) -> Zxid {
        self.proposals.committed().min(ctx.disk.durable())
    }

    /// Chooses DIFF, TRUNC or SNAP for a learner whose log ends at `zxid`, and starts to send
    /// everything that the learner lacks, then NEWLEADER (ZOOKEEPER-3104). All of that is sent as
    /// committed, even if no quorum has it yet: the learner makes the history durable before
    /// acknowledging NEWLEADER (ZOOKEEPER-3911).
    pub(super) fn begin_sync(
        &mut self,
        link: LinkId,
        zxid: Zxid,
        ctx: &mut RoleCtx<'_>,
    ) -> Result<(), CloseReason> {
        let end = self.committed_for(link);
        let Some(learner) = self.links.get(&link) else {
            return Ok(());
        };

        let plan = match self.phase {
            Phase::Serving => ctx.plan_sync(learner, zxid, end),
            _ => ctx.plan_first_sync(learner, zxid, end),
        };

        let is_serving = self.phase == Phase::Serving;
        identity::check_sync(
            learner.server,
            learner.summary(),
            is_serving,
            &ctx.disk.summary(),
        )?;
        self.open_sync(link, plan, end, ctx)
    }

    /// Handles a packet from a learner that was sent NEWLEADER. Only ACKs are allowed. With the ACK
    /// of NEWLEADER the learner counts as synchronised, and gets UPTODATE if the leader serves
    /// already.
    pub(super) fn on_packet_while_syncing(
        &mut self,
        link: LinkId,
        packet: &QuorumPacket,
        ctx: &mut RoleCtx<'_>,
    ) -> Result<(), CloseReason> {
        let zxid = packet.zxid;
        let Some(learner) = self.links.get_mut(&link) else {
            return Ok(());
        };
        let LinkPhase::Syncing { position, .. } = learner.phase else {
            return Ok(());
        };

        if packet.kind != PacketKind::ACK {
            return Err(CloseReason::UnexpectedPacket {
                kind: packet.kind,
                expected: "the ACK of NEWLEADER",
            });
        }
        if zxid != Zxid::new(self.epoch, 0) {
            // Learners before 3.8.5 and 3.9.2 also acknowledge what was sent before NEWLEADER, and
            // may do so first. These ACKs can be ignored, because the ACK of NEWLEADER covers them.
            return if zxid <= position {
                Ok(())
            } else {
                Err(CloseReason::AckNotSent(zxid))
            };
        }

        learner.phase = LinkPhase::Synced { position };
        self.links_changed = true;
        // Observers are added as well, because a newer configuration may make them voters.
        self.synced_members.insert(learner.server);

        if self.phase == Phase::Serving {
            self.note_positions(ctx);
            self.go_live(link, ctx);
            // The ACK covers the early commits of the follower's previous link.
            self.advance_commit(ctx);
        }
        Ok(())
    }

    /// Makes a synchronised learner take part in the broadcast. Sends UPTODATE, then the commits
    /// that were held back since NEWLEADER, and to a follower also the outstanding proposals.
    pub(super) fn go_live(&mut self, link: LinkId, ctx: &mut RoleCtx<'_>) {
        let readable = self.last_readable(ctx);
        let Some(learner) = self.links.get_mut(&link) else {
            return;
        };
        let LinkPhase::Synced { position } = learner.phase else {
            return;
        };

        learner.phase = LinkPhase::Live {
            acked: position,
            ack_due: None,
        };
        learner.heard = ctx.now;
        learner.answered = self.pinged;
        learner.send_up_to_date(link, ctx.config.heartbeat, ctx);
        // The learner's clients wait for a lease, which needs a ping.
        self.next_heartbeat = self.next_heartbeat.and(Some(ctx.now));

        let is_observer = learner.is_observer;
        let form = if is_observer {
            HistoryForm::Inform
        } else {
            HistoryForm::Committed
        };
        let from_memory = learner.send_from_log(link, position, readable, form, ctx);
        let committed = self.proposals.committed();
        for txn in self.proposals.between(from_memory, committed) {
            ctx.send_committed(link, txn, form);
        }

        if !is_observer {
            let last = self.proposals.last();
            for txn in self.proposals.between(position.max(committed), last) {
                ctx.send(link, with_txn(PacketKind::PROPOSAL, txn));
            }
            self.require_new_ping();
        }
    }
}
