//! Synchronisation on the learner: a snapshot or a log range, then the transactions that follow, up
//! to UPTODATE.
//!
//! Corresponds to Java's `Learner.syncWithLeader`.
//!
//! A lost server may lack writes that it has acknowledged. Such a server has no vote, and must
//! fetch a snapshot. A function that returns `Err(End)` ends this server's role.

use std::collections::VecDeque;

use base::ids::{Epoch, LinkId, Zxid};
use proto::additions::standing::{Fetch, MemberStanding};
use proto::additions::trailer::NewLeaderTrailer;
use proto::membership::Membership;
use proto::quorum::{PacketKind, QuorumPacket};

use super::{Broadcast, Learner, Phase};
use crate::configs::keeps_voting_at_same_address;
use crate::errors::{Cause, HistoryError};
use crate::follower::Follower;
use crate::learning::{log_proposal, next_committed, txn_of};
use crate::observer::Observer;
use crate::observer_master::ObserverMaster;
use crate::role::{End, RoleCtx, bare_packet, membership, packet_out_of_place};
use crate::{Output, Write, identity};

/// Limit on the bytes of transactions beyond the local log that a [`BufferedSync`] buffers in
/// memory.
const BUFFERED_BYTES_MAX: usize = 16 << 20;

/// What the leader has sent between DIFF, TRUNC or SNAP and UPTODATE.
#[derive(Debug)]
pub(super) struct SyncProgress {
    pub(super) epoch: Epoch,
    /// The commit point according to the leader. Takes effect at UPTODATE.
    committed: Zxid,
    /// Proposals that the ACK of NEWLEADER does not cover.
    unacked: VecDeque<Zxid>,
    /// The configuration in NEWLEADER.
    config: Option<Membership>,
}

/// The packets after a snapshot that is not installed yet. They show how much of the local log is
/// in the leader's history.
#[derive(Debug)]
pub(super) struct BufferedSync {
    pub(super) epoch: Epoch,
    snapshot: Zxid,
    /// The last entry of the local log that is known to be in the leader's history. All earlier
    /// entries are too.
    common: Option<Zxid>,
    /// The packets that followed the snapshot.
    packets: Vec<QuorumPacket>,
    /// The size of those transactions that lie beyond the local log.
    bytes_beyond: usize,
}

impl Learner {
    /// Installs a received snapshot at once if that is ahead of the whole local log, and this
    /// server is not lost. Otherwise the following packets are buffered, until
    /// [`Self::install_or_drop_snapshot`] can decide.
    pub(super) fn on_snapshot_complete(
        &mut self,
        link: LinkId,
        epoch: Epoch,
        snapshot: Zxid,
        ctx: &mut RoleCtx<'_>,
    ) {
        let log = ctx.disk.log();
        if snapshot > log.last() && ctx.disk.standing().must_fetch() == Fetch::Difference {
            ctx.disk.install(link, snapshot, ctx.out);
            self.phase = Phase::Syncing(SyncProgress::new(epoch, snapshot));
            return;
        }

        self.phase = Phase::Buffering(BufferedSync {
            epoch,
            snapshot,
            common: log.contains(snapshot).then_some(snapshot),
            packets: Vec::new(),
            bytes_beyond: 0,
        });
    }

    /// Decides between the received snapshot and the local log, and then handles the buffered
    /// packets.
    ///
    /// If the local log matches the leader's history at least up to the delivered zxid, the
    /// snapshot is dropped, and only entries that the leader does not have are truncated. But a
    /// snapshot that covers the whole log is always installed, because `forceSnapshotSync` exists
    /// to replace a diverged tree. So is a snapshot for a log that is lost or from a backup.
    pub(super) fn install_or_drop_snapshot(
        &mut self,
        link: LinkId,
        ctx: &mut RoleCtx<'_>,
    ) -> Result<(), End> {
        let phase = std::mem::replace(&mut self.phase, Phase::Dialling);
        let Phase::Buffering(BufferedSync {
            epoch,
            snapshot,
            common,
            packets,
            ..
        }) = phase
        else {
            self.phase = phase;
            return Ok(());
        };

        let log = ctx.disk.log();
        let is_kept = |common: &Zxid| {
            let covers_delivered = *common >= ctx.disk.committed();
            let is_log_trusted = ctx.disk.standing().must_fetch() == Fetch::Difference
                && !ctx.disk.is_from_backup(*common);
            snapshot < log.last() && covers_delivered && is_log_trusted
        };
        let committed = match common.filter(is_kept) {
            Some(common) => {
                let committed = log.floor(snapshot).unwrap_or(log.base());
                let has_tail = common < log.last();
                ctx.disk.write(Write::DropSnapshot(link), ctx.out);
                if has_tail {
                    ctx.disk.write(Write::Truncate(common), ctx.out);
                }
                committed
            }
            None => {
                // Until the history after the snapshot is durable, the member lacks what it may
                // have acknowledged.
                if snapshot < log.last() {
                    ctx.disk
                        .update_record(|record| record.standing = record.standing.lost(), ctx.out);
                }
                ctx.disk.install(link, snapshot, ctx.out);
                snapshot
            }
        };

        self.phase = Phase::Syncing(SyncProgress::new(epoch, committed));
        for packet in packets {
            self.on_sync_packet(link, packet, ctx)?;
        }
        Ok(())
    }

    /// Handles a packet between DIFF, TRUNC or SNAP and UPTODATE. Transactions are logged, and
    /// commits are only noted. If a transaction or a commit does not fit the log, this server
    /// rejoins for a snapshot, or starts an election if it has already asked for one.
    pub(super) fn on_sync_packet(
        &mut self,
        link: LinkId,
        packet: QuorumPacket,
        ctx: &mut RoleCtx<'_>,
    ) -> Result<(), End> {
        let (Phase::Syncing(sync) | Phase::Entering(sync) | Phase::Acknowledged(sync)) =
            &mut self.phase
        else {
            return Ok(());
        };

        let result = match packet.kind {
            PacketKind::PROPOSAL => {
                let txn = txn_of(&packet)?;
                let zxid = txn.zxid;
                if let Some(config) = ctx.note_proposed_config(&txn) {
                    self.reconfig = Some((zxid, config));
                }
                sync.unacked.push_back(zxid);
                log_proposal(txn, sync.epoch, ctx)
            }
            PacketKind::COMMIT => sync.commit(packet.zxid, ctx),
            PacketKind::INFORM => {
                let txn = txn_of(&packet)?;
                log_proposal(txn, sync.epoch, ctx).and_then(|()| sync.commit(packet.zxid, ctx))
            }
            PacketKind::COMMITANDACTIVATE | PacketKind::INFORMANDACTIVATE => {
                return End::look(Cause::ReconfiguredDuringSync);
            }
            PacketKind::NEWLEADER => return self.on_new_leader(&packet, ctx),
            PacketKind::UPTODATE => return self.on_up_to_date(link, ctx),
            _ => Ok(()),
        };

        if let Phase::Syncing(sync) = &mut self.phase {
            // The ACK of NEWLEADER covers everything that was committed before it.
            let committed = sync.committed;
            sync.unacked.retain(|zxid| *zxid > committed);
        }

        result.map_err(|error| {
            if self.wants_snapshot {
                End::Look(error.into())
            } else {
                End::Resync(error.into())
            }
        })
    }

    /// Handles NEWLEADER: adopts the leader's configuration and identity, marks this server as
    /// intact, and writes the current epoch. The ACK follows when that epoch is durable.
    pub(super) fn on_new_leader(
        &mut self,
        packet: &QuorumPacket,
        ctx: &mut RoleCtx<'_>,
    ) -> Result<(), End> {
        let Phase::Syncing(sync) = &mut self.phase else {
            return packet_out_of_place(packet, "not syncing");
        };
        if packet.zxid != Zxid::new(sync.epoch, 0) {
            return End::look(Cause::NewLeaderOfOtherEpoch);
        }

        let text = packet.data_or_empty();
        if !text.is_empty() {
            let Some(config) = membership(text) else {
                return End::look(Cause::UnreadableConfig);
            };
            ctx.configs
                .adopt_from_leader(config.clone(), ctx.disk, ctx.out);
            sync.config = Some(config);
        }

        let trailer = packet.trailer::<NewLeaderTrailer>();
        identity::learn(trailer.as_ref().map(|trailer| &trailer.sender), ctx);
        ctx.disk.fenced_since = trailer.and_then(|trailer| trailer.fenced_since);

        // Before the epoch: a server whose ACK of NEWLEADER has counted must still vote after a
        // crash.
        ctx.disk
            .update_record(|record| record.standing = MemberStanding::Intact, ctx.out);
        // Writes complete in order, so once the epoch is durable, so is the history before it
        // (ZOOKEEPER-4643).
        let epoch = sync.epoch;
        ctx.disk.write(Write::CurrentEpoch(epoch), ctx.out);
        let sync = std::mem::replace(sync, SyncProgress::new(epoch, Zxid::ZERO));
        self.phase = Phase::Entering(sync);
        Ok(())
    }

    /// Handles UPTODATE: applies what the leader has committed, activates the configuration of
    /// NEWLEADER if that is committed, and starts to serve as a follower or an observer. The role
    /// ends instead if that configuration changes the leader or this server's role.
    pub(super) fn on_up_to_date(&mut self, link: LinkId, ctx: &mut RoleCtx<'_>) -> Result<(), End> {
        let Phase::Acknowledged(sync) = &mut self.phase else {
            return End::look(Cause::EarlyUpToDate);
        };
        let epoch = sync.epoch;
        let sync = std::mem::replace(sync, SyncProgress::new(epoch, Zxid::ZERO));

        ctx.disk.commit(sync.committed, ctx.out);
        ctx.disk.clear_log_out_of_space();

        // Java leaders may also send an uncommitted configuration, which is only activated when its
        // transaction commits. The initial configuration has no transaction, and one from an
        // earlier epoch became active with this epoch.
        let is_settled = |config: &Membership| {
            let version = config.version;
            version.epoch() < epoch || version.counter() == 0 || version <= sync.committed
        };
        if let Some(config) = sync.config.filter(is_settled) {
            let old = ctx.configs.committed().clone();
            let leads_on = keeps_voting_at_same_address(self.leader, &old, &config);
            let version = config.version;
            let has_switched_observer_role = ctx.configs.commit(config, ctx.disk, ctx.out);
            let is_in_force = ctx.configs.committed().version == version && version > old.version;
            let changes_leader = is_in_force && !leads_on;
            if has_switched_observer_role || changes_leader {
                return End::look(Cause::ConfigChangesRoles);
            }
        }

        ctx.send(link, bare_packet(PacketKind::ACK, Zxid::new(epoch, 0)));
        ctx.detector
            .on_serving(self.leader, epoch, self.monitor.is_some(), ctx.now);
        let terms = leases::Terms {
            is_follower: !self.is_observer,
            is_leased: self.monitor.is_some(),
        };
        ctx.tell_leases(leases::Input::Learn(link, terms));
        ctx.out.push(Output::Serve {
            epoch,
            upstream: Some(link),
        });

        self.phase = Phase::Serving(if self.is_observer {
            Broadcast::Observer(Observer::new(epoch))
        } else {
            let serves = ctx.config.serves_observers;
            self.observers = serves.then(|| ObserverMaster::new(epoch, ctx));
            let mut follower = Follower::new(epoch, sync.unacked);
            follower.on_persisted(link, ctx);
            Broadcast::Follower(follower)
        });
        Ok(())
    }
}

impl BufferedSync {
    /// Keeps a packet for later, and notes whether the local log has the packet's transaction too.
    pub(super) fn buffer(&mut self, packet: QuorumPacket, ctx: &RoleCtx<'_>) {
        let zxid = packet.zxid;
        let is_history = matches!(packet.kind, PacketKind::PROPOSAL | PacketKind::INFORM);
        if is_history && ctx.disk.log().contains(zxid) {
            self.common = Some(zxid);
        }
        if is_history && zxid > ctx.disk.log().last() {
            self.bytes_beyond += size_of_val(&packet) + packet.data_or_empty().len();
        }
        self.packets.push(packet);
    }

    /// Whether the packet comes after all history, or far beyond the local log. In both cases the
    /// rest of the history cannot change the outcome. A lost server has no vote
    /// before NEWLEADER either way.
    pub(super) fn ends_with(&self, packet: &QuorumPacket) -> bool {
        matches!(packet.kind, PacketKind::NEWLEADER | PacketKind::UPTODATE)
            || self.bytes_beyond > BUFFERED_BYTES_MAX
    }
}

impl SyncProgress {
    pub(super) fn new(epoch: Epoch, committed: Zxid) -> SyncProgress {
        SyncProgress {
            epoch,
            committed,
            unacked: VecDeque::new(),
            config: None,
        }
    }

    /// Notes a COMMIT, which must be for the next entry of the log.
    pub(super) fn commit(&mut self, zxid: Zxid, ctx: &RoleCtx<'_>) -> Result<(), HistoryError> {
        if let Some(committed) = next_committed(self.committed, zxid, ctx)? {
            self.committed = committed;
        }
        Ok(())
    }
}
