//! An observer in the broadcast phase: logs and delivers what the leader has committed, and acknowledges nothing.
//!
//! See `learner` for how it joins. Corresponds to Java's `Observer`.

use base::ids::{Epoch, LinkId, ServerId, Zxid};
use proto::quorum::{PacketKind, QuorumPacket};

use crate::learning::{activate, commit, take, txn_of};
use crate::role::{Ctx, End, handle_control_packet};
use crate::{Timestamp, Txn};

#[derive(Debug)]
pub(super) struct Observer {
    epoch: Epoch,
    /// The end of the log at an earlier ping, and the time of that ping.
    awaited: Option<(Zxid, Timestamp)>,
}

impl Observer {
    pub(super) fn new(epoch: Epoch) -> Observer {
        Observer {
            epoch,
            awaited: None,
        }
    }

    pub(super) fn epoch(&self) -> Epoch {
        self.epoch
    }

    /// Ends the role if the local disk lags by more than a follower's may (`syncLimit`). Nothing is applied before it
    /// is durable, so clients would see no changes. The leader cannot detect this, because observers send no ACKs.
    fn check_own_disk(&mut self, ctx: &Ctx<'_>) -> Result<(), End> {
        self.awaited
            .take_if(|(zxid, _)| *zxid <= ctx.disk.durable());
        let (_, since) = self.awaited.get_or_insert((ctx.disk.log().last(), ctx.now));
        if ctx.now > since.after(ctx.sync_ms()) {
            End::look("local log writes exceeded syncLimit")
        } else {
            Ok(())
        }
    }

    pub(super) fn packet(
        &mut self,
        leader: ServerId,
        link: LinkId,
        packet: QuorumPacket,
        ctx: &mut Ctx<'_>,
    ) -> Result<(), End> {
        if packet.kind == PacketKind::PING {
            self.check_own_disk(ctx)?;
        }
        match packet.kind {
            PacketKind::INFORM => inform(txn_of(&packet)?, self.epoch, ctx)?,
            PacketKind::INFORMANDACTIVATE => {
                let activated = packet.designated_leader();
                let (designated, bytes) =
                    activated.map_err(|error| End::Look(error.to_string()))?;
                let zxid = Zxid(packet.zxid);
                let txn = Txn { zxid, bytes };
                let config = ctx.see(&txn);
                inform(txn, self.epoch, ctx)?;
                return activate(ServerId(designated), leader, config, ctx);
            }
            _ => return handle_control_packet(link, packet, ctx),
        }
        Ok(())
    }
}

fn inform(txn: Txn, epoch: Epoch, ctx: &mut Ctx<'_>) -> Result<(), End> {
    let zxid = txn.zxid;
    take(txn, epoch, ctx).map_err(End::Look)?;
    commit(zxid, ctx)
}
