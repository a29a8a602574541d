//! A follower in the broadcast phase: logs proposals, acknowledges them once durable, and delivers
//! commits.
//!
//! See `learner` for how it joins. Corresponds to Java's `Follower` and `SendAckRequestProcessor`.

use std::collections::VecDeque;

use base::ids::{Epoch, LinkId, ServerId, Zxid};
use proto::membership::Membership;
use proto::quorum::{PacketKind, QuorumPacket};

use super::pop_if;
use crate::learning::{activate, commit, log_proposal, txn_of};
use crate::observer_master::ObserverMaster;
use crate::role::{End, RoleCtx, bare_packet, handle_control_packet};

#[derive(Debug)]
pub(super) struct Follower {
    epoch: Epoch,
    /// Proposals not yet acknowledged, in log order.
    unacked: VecDeque<Zxid>,
    /// The last EARLYCOMMIT. The leader has the log up to here on its disk, so this server's disk
    /// completes the quorum.
    early_commit: Zxid,
}

impl Follower {
    pub(super) fn new(epoch: Epoch, unacked: VecDeque<Zxid>) -> Follower {
        Follower {
            epoch,
            unacked,
            early_commit: Zxid::ZERO,
        }
    }

    pub(super) fn epoch(&self) -> Epoch {
        self.epoch
    }

    /// Acknowledges the proposals that are durable, and applies the early commits among them. Sends
    /// one ACK per proposal, because Java leaders count them individually.
    pub(super) fn on_persisted(&mut self, link: LinkId, ctx: &mut RoleCtx<'_>) {
        let durable = ctx.disk.durable();
        while let Some(zxid) = pop_if(&mut self.unacked, |zxid| *zxid <= durable) {
            ctx.send(link, bare_packet(PacketKind::ACK, zxid));
        }
        self.apply_early_commit(ctx);
    }

    fn apply_early_commit(&self, ctx: &mut RoleCtx<'_>) {
        ctx.disk
            .commit(self.early_commit.min(ctx.disk.durable()), ctx.out);
    }

    /// Handles a packet from the leader: logs a proposal, applies a commit, or activates a
    /// configuration, which may end the role.
    ///
    /// `reconfig` keeps a proposed configuration until the commit. `observers` is present if this
    /// follower serves observers, which get each commit.
    pub(super) fn on_packet(
        &mut self,
        leader: ServerId,
        link: LinkId,
        packet: QuorumPacket,
        reconfig: &mut Option<(Zxid, Membership)>,
        mut observers: Option<&mut ObserverMaster>,
        ctx: &mut RoleCtx<'_>,
    ) -> Result<(), End> {
        match packet.kind {
            PacketKind::PROPOSAL => {
                let txn = txn_of(&packet)?;
                let zxid = txn.zxid;
                if let Some(config) = ctx.note_proposed_config(&txn) {
                    *reconfig = Some((zxid, config));
                }

                let is_new = zxid > ctx.disk.log().last();
                if is_new && let Some(observers) = observers.as_mut() {
                    observers.on_proposal(&txn);
                }

                log_proposal(txn, self.epoch, ctx)?;
                self.unacked.push_back(zxid);
                // A proposal that is already durable is acknowledged immediately.
                self.on_persisted(link, ctx);
            }
            PacketKind::COMMIT => {
                commit(packet.zxid, ctx)?;
                if let Some(observers) = observers {
                    observers.forward(None, ctx);
                }
            }
            // A follower that serves observers asks for no early commits, so nothing is forwarded.
            PacketKind::EARLYCOMMIT if ctx.disk.log().contains(packet.zxid) => {
                self.early_commit = packet.zxid;
                self.apply_early_commit(ctx);
            }
            PacketKind::COMMITANDACTIVATE => {
                let zxid = packet.zxid;

                let (designated, _) = packet.designated_leader()?;

                commit(zxid, ctx)?;
                if let Some(observers) = observers {
                    observers.forward(Some((zxid, designated)), ctx);
                }

                let config = reconfig.take().filter(|(of, _)| *of == zxid);
                let config = config.map(|(_, config)| config);
                return activate(designated, leader, config, ctx);
            }
            _ => return handle_control_packet(link, packet, ctx),
        }
        Ok(())
    }
}
