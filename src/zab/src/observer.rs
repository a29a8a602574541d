//! An observer in the broadcast phase: logs and delivers what the leader has committed, and
//! acknowledges nothing.
//!
//! See `learner` for how it joins. Corresponds to Java's `Observer`.

use base::ids::{Epoch, LinkId, ServerId};
use proto::quorum::{PacketKind, QuorumPacket};

use crate::Txn;
use crate::learning::{activate, commit, log_proposal, txn_of};
use crate::role::{End, RoleCtx, handle_control_packet};

#[derive(Debug)]
pub(super) struct Observer {
    epoch: Epoch,
}

impl Observer {
    pub(super) fn new(epoch: Epoch) -> Observer {
        Observer { epoch }
    }

    pub(super) fn epoch(&self) -> Epoch {
        self.epoch
    }

    /// Handles a packet from the leader or the observer master. INFORM brings a committed
    /// transaction, which is logged and applied. INFORMANDACTIVATE also activates a configuration,
    /// and may end the role.
    pub(super) fn on_packet(
        &self,
        leader: ServerId,
        link: LinkId,
        packet: QuorumPacket,
        ctx: &mut RoleCtx<'_>,
    ) -> Result<(), End> {
        match packet.kind {
            PacketKind::INFORM => inform(txn_of(&packet)?, self.epoch, ctx)?,
            PacketKind::INFORMANDACTIVATE => {
                let (designated, bytes) = packet.designated_leader()?;

                let zxid = packet.zxid;
                let txn = Txn { zxid, bytes };
                let config = ctx.note_proposed_config(&txn);
                inform(txn, self.epoch, ctx)?;
                return activate(designated, leader, config, ctx);
            }
            _ => return handle_control_packet(link, packet, ctx),
        }
        Ok(())
    }
}

fn inform(txn: Txn, epoch: Epoch, ctx: &mut RoleCtx<'_>) -> Result<(), End> {
    let zxid = txn.zxid;
    log_proposal(txn, epoch, ctx)?;
    commit(zxid, ctx)
}
