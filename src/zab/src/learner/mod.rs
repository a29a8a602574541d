//! A server joining a leader: discovery and synchronisation, up to the point where it serves
//! clients.
//!
//! The broadcast phase is in `follower` and `observer`. Must not know how packets travel or how the
//! disk works. Each acknowledgement is held back until the matching write is durable. Corresponds
//! to Java's `Learner`.
//!
//! ```text
//! Dialling -> Greeting -> Promising -> Asking -> Syncing -> Entering -> Acknowledged -> Serving
//!   FOLLOWERINFO  LEADERINFO  ACKEPOCH  |  ^   NEWLEADER   ACK         UPTODATE
//!                                       +--+ SNAP: Receiving, and Buffering if the own log goes further
//! ```
//! Stricter than Java: a proposal that leaves a gap in the log triggers a snapshot request
//! (ZOOKEEPER-2846), and everything received during synchronisation is logged before NEWLEADER is
//! acknowledged (ZOOKEEPER-3911).
//!
//! A function that returns `Err(End)` ends this server's role.
//!
//! Examples: `transcripts/election.md`, `transcripts/diff.md`, `transcripts/trunc.md`,
//! `transcripts/snap.md`.

mod discovery;
mod heartbeats;
mod redial;
mod syncing;

use base::ids::{Epoch, LinkId, ServerId, Zxid};
use base::time::PeerTime;
use discovery::begin_sync;
use proto::additions::standing::Fetch;
use proto::additions::timeline::Timeline;
use proto::additions::trailer::MemberSummary;
use proto::membership::Membership;
use proto::quorum::{PacketKind, QuorumPacket};
use syncing::{BufferedSync, SyncProgress};

use crate::disk::Disk;
use crate::errors::Cause;
use crate::follower::Follower;
use crate::heartbeat::Monitor;
use crate::learner_master::LearnerMaster;
use crate::observer::Observer;
use crate::observer_master::ObserverMaster;
use crate::role::{End, RoleCtx, bare_packet, packet_out_of_place};
use crate::{Mark, Output, Write, identity};

#[derive(Debug)]
pub(super) struct Learner {
    leader: ServerId,
    is_observer: bool,
    /// Request a snapshot, because the local log cannot be used for a DIFF or TRUNC.
    wants_snapshot: bool,
    /// When this role began.
    began: PeerTime,
    /// When to dial again, after a link that closed at once.
    redial_at: Option<PeerTime>,
    link: Option<LinkId>,
    /// LEADERINFO had a trailer.
    is_upstream_ferrokeeper: bool,
    /// The timeline that LEADERINFO announced, until the synchronisation begins.
    next_timeline: Timeline,
    /// When the leader was last heard from.
    heard_at: PeerTime,
    /// Present once the leader has announced heartbeats.
    monitor: Option<Monitor>,
    /// This server and another voter have each suspected the leader.
    is_leader_doubted: bool,
    phase: Phase,
    /// The configuration that the leader proposed last.
    reconfig: Option<(Zxid, Membership)>,
    /// Present if this server is a follower and is configured to serve observers.
    pub(super) observers: Option<ObserverMaster>,
}

#[derive(Debug)]
enum Phase {
    /// There is no link yet.
    Dialling,
    /// FOLLOWERINFO or OBSERVERINFO was sent. The leader responds with LEADERINFO.
    Greeting,
    /// The accepted epoch is being written.
    Promising(Epoch),
    /// ACKEPOCH was sent. The leader responds with DIFF, TRUNC or SNAP.
    Asking(Epoch),
    /// A snapshot is being received. The next packet means that it is complete.
    Receiving(Epoch, Zxid),
    /// The snapshot is complete, but the local log reaches at least as far, or may have before data
    /// was lost. With only the snapshot, this server would vote without transactions whose commit
    /// may depend on its ACK. So the server first waits for the transactions that follow the
    /// snapshot.
    Buffering(BufferedSync),
    /// The missing transactions are arriving, up to NEWLEADER.
    Syncing(SyncProgress),
    /// NEWLEADER arrived. The history and the current epoch are being written.
    Entering(SyncProgress),
    /// NEWLEADER was acknowledged. The leader sends UPTODATE once it serves.
    Acknowledged(SyncProgress),
    Serving(Broadcast),
}

#[derive(Debug)]
enum Broadcast {
    Follower(Follower),
    Observer(Observer),
}

/// Dials the leader, unless the committed configuration is still being written. The completion of
/// that write then calls this again.
///
/// The greeting names a configuration, and the leader relies on this server never voting under an
/// older one again. That configuration may have come with the notification that ended the election.
fn dial_once_config_is_durable(leader: ServerId, ctx: &mut RoleCtx<'_>) {
    if !ctx.disk.is_writing_committed_config() {
        ctx.out.push(Output::Dial(leader));
    }
}

impl Learner {
    /// Starts to join `leader`. The learner requests a snapshot if `fetch` says so, or if this
    /// server has lost data.
    pub(super) fn new(leader: ServerId, fetch: Fetch, ctx: &mut RoleCtx<'_>) -> Learner {
        dial_once_config_is_durable(leader, ctx);
        Learner {
            leader,
            is_observer: ctx.configs.is_observer(),
            wants_snapshot: fetch == Fetch::Snapshot
                || ctx.disk.standing().must_fetch() == Fetch::Snapshot,
            began: ctx.now,
            redial_at: None,
            link: None,
            is_upstream_ferrokeeper: false,
            next_timeline: Timeline::default(),
            heard_at: ctx.now,
            monitor: None,
            is_leader_doubted: false,
            phase: Phase::Dialling,
            reconfig: None,
            observers: None,
        }
    }

    pub(super) fn on_accepted(&mut self, link: LinkId, ctx: &mut RoleCtx<'_>) {
        match &mut self.observers {
            Some(observers) => observers.on_accepted(link, ctx),
            None => ctx.out.push(Output::Close(link)),
        }
    }

    pub(super) fn on_bytes_read(&mut self, link: LinkId, ctx: &mut RoleCtx<'_>) {
        match &mut self.observers {
            _ if self.link == Some(link) => self.heard_from_leader(ctx),
            Some(observers) => observers.on_bytes_read(link, ctx.now),
            None => {}
        }
    }

    fn heard_from_leader(&mut self, ctx: &mut RoleCtx<'_>) {
        self.heard_at = ctx.now;
        if let Some(monitor) = &mut self.monitor {
            monitor.on_bytes_read(ctx);
        }
    }

    /// Passes the leader's response to a sync on to the observer that has asked this follower.
    pub(super) fn on_observer_sync_response(&mut self, observer: LinkId, ctx: &mut RoleCtx<'_>) {
        self.heard_from_leader(ctx);
        if let Some(observers) = &mut self.observers {
            observers.respond_to_sync(observer, ctx);
        }
    }

    pub(super) fn leader(&self) -> ServerId {
        self.leader
    }

    pub(super) fn link(&self) -> Option<LinkId> {
        self.link
    }

    pub(super) fn is_upstream_ferrokeeper(&self) -> bool {
        self.is_upstream_ferrokeeper
    }

    pub(super) fn awaits_leader_info(&self) -> bool {
        matches!(self.phase, Phase::Greeting)
    }

    /// The epoch, if this server serves clients.
    pub(super) fn serving(&self) -> Option<Epoch> {
        match &self.phase {
            Phase::Serving(Broadcast::Follower(follower)) => Some(follower.epoch()),
            Phase::Serving(Broadcast::Observer(observer)) => Some(observer.epoch()),
            _ => None,
        }
    }

    pub(super) fn deadline(&self, config: &crate::PeerConfig) -> Option<PeerTime> {
        let of_observers = self.observers.as_ref().map(ObserverMaster::deadline);
        let silent_at = self.silence_deadline(config).into_iter();
        let of_heartbeats = self.heartbeat_deadline(config);
        let others = [of_observers, of_heartbeats, self.redial_at];
        silent_at.chain(others.into_iter().flatten()).min()
    }

    /// When to give up on a silent leader, by ZooKeeper's limit for the current phase.
    fn silence_deadline(&self, config: &crate::PeerConfig) -> Option<PeerTime> {
        // The driver enforces the connect limit. This longer timeout is a backstop.
        let dial_limit = config.connect_limit + config.tick;
        let limit = match &self.phase {
            Phase::Dialling if self.is_observer => config.observer_dial_delay_max + dial_limit,
            Phase::Dialling => dial_limit,
            // No packets arrive during a snapshot. The driver monitors the transfer's progress.
            Phase::Receiving(..) => return None,
            Phase::Serving(_) => config.sync_limit,
            _ => config.init_limit,
        };
        Some(self.heard_at + limit)
    }

    pub(super) fn tick(&mut self, ctx: &mut RoleCtx<'_>) -> Result<(), End> {
        match self.silence_deadline(ctx.config) {
            Some(at) if at <= ctx.now => return End::no_contact(Cause::LeaderSilent),
            _ => {}
        }

        self.check_heartbeats(ctx)?;
        self.redial_if_due(ctx);
        if let Some(observers) = &mut self.observers {
            observers.tick(ctx);
        }
        Ok(())
    }

    pub(super) fn on_unreachable(&mut self, to: ServerId) -> Result<(), End> {
        if to == self.leader && self.link.is_none() {
            End::look(Cause::LeaderUnreachable(to))
        } else {
            Ok(())
        }
    }

    /// Handles a closed link. An observer's link is forgotten. The leader's link ends the role,
    /// unless that link was new and is dialled again.
    pub(super) fn on_link_down(&mut self, link: LinkId, ctx: &mut RoleCtx<'_>) -> Result<(), End> {
        if self.link != Some(link) {
            if let Some(observers) = &mut self.observers {
                observers.forget(link);
            }
            return Ok(());
        }

        self.drop_snapshot(ctx.disk, ctx.out);
        self.link = None;
        if self.schedule_redial(ctx) {
            return Ok(());
        }
        End::no_contact(Cause::LeaderLinkLost)
    }

    /// Closes the links to the leader and to observers.
    pub(super) fn close(self, disk: &mut Disk, out: &mut Vec<Output>) {
        self.drop_snapshot(disk, out);
        if let Some(observers) = self.observers {
            observers.close(out);
        }
        out.extend(self.link.map(Output::Close));
    }

    /// Brings the old tree back if the role ends during a snapshot. The next role waits for that,
    /// as for any write.
    fn drop_snapshot(&self, disk: &mut Disk, out: &mut Vec<Output>) {
        if let (Some(link), Phase::Receiving(..) | Phase::Buffering(_)) = (self.link, &self.phase) {
            disk.write(Write::DropSnapshot(link), out);
        }
    }

    /// Handles a packet from the leader according to the phase, or passes an observer's packet to
    /// the observer master. Once this server has the leader's history, a trailer on UPTODATE or
    /// PING updates the member record.
    pub(super) fn on_packet(
        &mut self,
        link: LinkId,
        mut packet: QuorumPacket,
        ctx: &mut RoleCtx<'_>,
    ) -> Result<(), End> {
        if self.link != Some(link) {
            if let Some(observers) = &mut self.observers {
                observers.on_packet(link, packet, ctx);
            }
            return Ok(());
        }

        if self.monitor_packet(&mut packet, ctx) {
            self.heard_at = ctx.now;
        }

        // The driver passes in the packet after SNAP only once the snapshot is complete.
        if let Phase::Receiving(epoch, snapshot) = self.phase {
            self.on_snapshot_complete(link, epoch, snapshot, ctx);
        }

        let may_update_record = matches!(packet.kind, PacketKind::UPTODATE | PacketKind::PING);
        let has_leaders_history = matches!(
            self.phase,
            Phase::Entering(_) | Phase::Acknowledged(_) | Phase::Serving(_)
        );
        if may_update_record
            && has_leaders_history
            && let Some(leader) = packet.trailer::<MemberSummary>()
        {
            identity::learn(Some(&leader), ctx);
        }

        match &mut self.phase {
            Phase::Dialling | Phase::Promising(_) | Phase::Receiving(..) => {
                packet_out_of_place(&packet, "the leader should be waiting for this server")
            }
            Phase::Buffering(buffered) => {
                if !buffered.ends_with(&packet) {
                    buffered.buffer(packet, ctx);
                    return Ok(());
                }
                self.install_or_drop_snapshot(link, ctx)?;
                self.on_sync_packet(link, packet, ctx)
            }
            Phase::Greeting => self.on_leader_info(link, &packet, ctx),
            Phase::Asking(epoch) => {
                let epoch = *epoch;
                self.store_timeline(ctx);
                self.phase = begin_sync(link, epoch, self.wants_snapshot, &packet, ctx)?;
                Ok(())
            }
            Phase::Syncing(_) | Phase::Entering(_) | Phase::Acknowledged(_) => {
                self.on_sync_packet(link, packet, ctx)
            }
            Phase::Serving(Broadcast::Follower(follower)) => {
                let reconfig = &mut self.reconfig;
                let observers = self.observers.as_mut();
                follower.on_packet(self.leader, link, packet, reconfig, observers, ctx)
            }
            Phase::Serving(Broadcast::Observer(observer)) => {
                observer.on_packet(self.leader, link, packet, ctx)
            }
        }
    }

    /// Sends what was waiting for a disk write: ACKEPOCH for the accepted epoch, the ACK of
    /// NEWLEADER for the current epoch, and ACKs for proposals. A durable configuration allows the
    /// dial.
    pub(super) fn on_persisted(&mut self, mark: Mark, ctx: &mut RoleCtx<'_>) -> Result<(), End> {
        if let (Phase::Dialling, Mark::CommittedConfig(_)) = (&self.phase, mark) {
            dial_once_config_is_durable(self.leader, ctx);
        }

        let Some(link) = self.link else { return Ok(()) };
        match (&mut self.phase, mark) {
            (Phase::Promising(epoch), Mark::AcceptedEpoch(accepted)) if *epoch == accepted => {
                let epoch = *epoch;
                // Report the current epoch, not the newly accepted one: it identifies the history
                // that the log belongs to.
                let Ok(current) = i32::try_from(ctx.disk.current_epoch().0) else {
                    return End::look(Cause::EpochTooLarge);
                };
                self.send_ack_epoch(link, epoch, current, ctx);
            }
            (Phase::Entering(sync), Mark::CurrentEpoch(epoch)) if sync.epoch == epoch => {
                ctx.send(link, bare_packet(PacketKind::ACK, Zxid::new(epoch, 0)));
                let sync = std::mem::replace(sync, SyncProgress::new(epoch, Zxid::ZERO));
                self.phase = Phase::Acknowledged(sync);
            }
            (Phase::Serving(Broadcast::Follower(follower)), Mark::Log(_)) => {
                follower.on_persisted(link, ctx);
                if let Some(observers) = &mut self.observers {
                    observers.forward(None, ctx);
                }
            }
            _ => {}
        }
        Ok(())
    }
}
