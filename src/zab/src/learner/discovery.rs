//! Discovery on the learner: identifies this server, accepts the leader's epoch, and reports the
//! last zxid.
//!
//! Corresponds to Java's `Learner.registerWithLeader`.
//!
//! A function that returns `Err(End)` ends this server's role.

use base::ids::{Epoch, LinkId, ServerId, Zxid};
use proto::additions::lease::Lessee;
use proto::additions::standing::Fetch;
use proto::additions::trailer::{GreetingTrailer, LeaderInfoTrailer};
use proto::quorum::{LearnerInfo, PROTOCOL_VERSION, PacketKind, QuorumPacket};

use super::syncing::SyncProgress;
use super::{Learner, Phase};
use crate::errors::Cause;
use crate::role::{ALREADY_ACCEPTED, End, RoleCtx, packet_out_of_place};
use crate::{Output, Write, identity};

impl Learner {
    /// Greets the leader on a new link, with FOLLOWERINFO or OBSERVERINFO. The greeting has this
    /// server's id and accepted epoch, and the trailer asks for early commits and leases if those
    /// are configured. A link to another server, or a second link, is closed.
    pub(crate) fn on_connected(&mut self, to: ServerId, link: LinkId, ctx: &mut RoleCtx<'_>) {
        if to != self.leader || self.link.is_some() {
            ctx.out.push(Output::Close(link));
            return;
        }

        self.link = Some(link);
        self.redial_at = None;
        self.heard_at = ctx.now;
        self.phase = Phase::Greeting;

        let info = LearnerInfo {
            serverid: ctx.config.id,
            protocol_version: PROTOCOL_VERSION,
            config_version: ctx.configs.committed().version,
        };
        let kind = if self.is_observer {
            PacketKind::OBSERVERINFO
        } else {
            PacketKind::FOLLOWERINFO
        };
        let accepted = Zxid::new(ctx.disk.accepted_epoch(), 0);
        let greeting = QuorumPacket::with_data(kind, accepted, info.encode());

        let lessee = Lessee(ctx.config.fresh_identity.0 as i64);
        let trailer = GreetingTrailer {
            sender: ctx.disk.summary(),
            takes_early_commits: ctx.config.early_commits
                && !self.is_observer
                && !ctx.config.serves_observers,
            lessee: ctx.config.heartbeat.map(|_| lessee),
        };
        ctx.send(link, greeting.with_trailer(&trailer));
    }

    /// Handles LEADERINFO, which proposes an epoch. A foreign leader or an older epoch ends the
    /// role. A new epoch is stored first, and acknowledged once the write is durable.
    pub(super) fn on_leader_info(
        &mut self,
        link: LinkId,
        packet: &QuorumPacket,
        ctx: &mut RoleCtx<'_>,
    ) -> Result<(), End> {
        if packet.kind != PacketKind::LEADERINFO {
            return packet_out_of_place(packet, "waiting for LEADERINFO");
        }

        let trailer = packet.trailer::<LeaderInfoTrailer>();
        let leader = trailer.as_ref().map(|trailer| &trailer.sender);
        if let Some(other) = identity::foreign(&ctx.disk.summary(), leader) {
            ctx.out.push(Output::Foreign(self.leader, other));
            return Err(End::LookLater(Cause::Foreign(other.of(self.leader))));
        }
        self.is_upstream_ferrokeeper = trailer.is_some();
        self.next_timeline = trailer.unwrap_or_default().next_timeline;

        let epoch = packet.zxid.epoch();
        let accepted = ctx.disk.accepted_epoch();
        if epoch < accepted {
            return Err(End::LookLater(Cause::OldEpoch { epoch, accepted }));
        }
        if epoch > accepted {
            self.phase = Phase::Promising(epoch);
            ctx.disk.write(Write::AcceptedEpoch(epoch), ctx.out);
        } else {
            // The epoch was already accepted, perhaps from another leader. This ACKEPOCH does not
            // count towards a quorum.
            self.send_ack_epoch(link, epoch, ALREADY_ACCEPTED, ctx);
        }
        Ok(())
    }

    /// Sends ACKEPOCH with the end of the log, or without a zxid to request a snapshot. `current`
    /// is this server's current epoch, or [`ALREADY_ACCEPTED`].
    ///
    /// A server that has lost data always requests a snapshot. One that only prefers a snapshot
    /// does so if this ACKEPOCH cannot count anyway.
    pub(super) fn send_ack_epoch(
        &mut self,
        link: LinkId,
        epoch: Epoch,
        current: i32,
        ctx: &mut RoleCtx<'_>,
    ) {
        // A new leader needs a quorum of ACKEPOCHs, and one that requests a snapshot does not
        // count. If this server cannot use the DIFF or TRUNC that arrives instead, the learner
        // reconnects in the same epoch and requests the snapshot then.
        let may_count = current != ALREADY_ACCEPTED;
        let last = ctx.disk.log().last();
        let is_from_backup = ctx.disk.is_from_backup(last);
        let prefers_snapshot =
            self.wants_snapshot || ctx.disk.is_log_out_of_space() || is_from_backup;
        let needs_snapshot = ctx.disk.standing().must_fetch() == Fetch::Snapshot;
        self.wants_snapshot = needs_snapshot || (prefers_snapshot && !may_count);

        let last = if self.wants_snapshot {
            Zxid::NONE
        } else {
            last
        };
        self.phase = Phase::Asking(epoch);
        ctx.send(
            link,
            QuorumPacket::with_number(PacketKind::ACKEPOCH, last, current),
        );
    }

    /// Replaces this server's timeline with the leader's, which is empty if the leader keeps none.
    ///
    /// Call when the leader begins to synchronise, which shows that a quorum has promised its
    /// epoch. The timeline precedes the history, because after a crash the old timeline could give
    /// the leader's transactions a wrong tag.
    pub(super) fn store_timeline(&mut self, ctx: &mut RoleCtx<'_>) {
        let timeline = std::mem::take(&mut self.next_timeline);
        ctx.disk
            .update_record(|record| record.timeline = timeline, ctx.out);
    }
}

/// Handles the leader's response to ACKEPOCH. `wants_snapshot` says that the ACKEPOCH reported no
/// zxid, to request a snapshot. [`End::Resync`] reconnects to the same leader, without an election,
/// to make that request.
pub(super) fn begin_sync(
    link: LinkId,
    epoch: Epoch,
    wants_snapshot: bool,
    packet: &QuorumPacket,
    ctx: &mut RoleCtx<'_>,
) -> Result<Phase, End> {
    let zxid = packet.zxid;
    let last = ctx.disk.log().last();
    tracing::info!(
        "the leader sends {} to zxid {zxid}, this server is at {last}",
        packet.kind
    );

    match packet.kind {
        PacketKind::SNAP if zxid < Zxid::ZERO || zxid.epoch() > epoch => {
            return End::look(Cause::InvalidSnapshotZxid { zxid, epoch });
        }
        PacketKind::SNAP => {
            ctx.disk.receive_snapshot(link, ctx.out);
            return Ok(Phase::Receiving(epoch, zxid));
        }
        // The leader was not told where this log ends, so its DIFF or TRUNC cannot be based on this
        // log.
        PacketKind::DIFF | PacketKind::TRUNC if wants_snapshot => {
            return End::look(Cause::SnapshotNotSent);
        }
        // The leader may have other transactions under the zxids of a backup. In this case and the
        // next, the ACKEPOCH did not request a snapshot, because it would then not have counted
        // towards a new leader's quorum.
        PacketKind::DIFF | PacketKind::TRUNC if ctx.disk.is_from_backup(last) => {
            return Err(End::Resync(Cause::DataFromBackup));
        }
        // The leader's snapshot may fit where more log does not. A server that is up to date has
        // nothing to append.
        PacketKind::DIFF | PacketKind::TRUNC if ctx.disk.is_log_out_of_space() && zxid != last => {
            return Err(End::Resync(Cause::LogOutOfSpace));
        }
        PacketKind::DIFF => {}
        PacketKind::TRUNC if zxid == last => {}
        // A Java server before 3.9.4 records zxid 0 for everything that it received as an observer,
        // and may send that zxid by mistake.
        PacketKind::TRUNC if zxid == Zxid::ZERO => {
            return Err(End::Resync(Cause::TruncToZero));
        }
        // The tree cannot undo a transaction, so only entries that were not applied may be cut.
        PacketKind::TRUNC if zxid >= ctx.disk.committed() && ctx.disk.log().contains(zxid) => {
            ctx.disk.write(Write::Truncate(zxid), ctx.out);
        }
        PacketKind::TRUNC => {
            return Err(End::Resync(Cause::CannotTruncate(zxid)));
        }
        _ => return packet_out_of_place(packet, "waiting for DIFF, TRUNC or SNAP"),
    }

    // What remains of the log is part of the leader's history. It becomes committed at UPTODATE.
    Ok(Phase::Syncing(SyncProgress::new(
        epoch,
        ctx.disk.log().last(),
    )))
}
