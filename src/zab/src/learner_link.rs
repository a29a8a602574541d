//! The leader's view of one learner: how far it has got in joining.
//!
//! Must not know about other learners. A learner's position is a zxid, not a queue: transactions
//! held back for the learner stay in the log or among the proposals, and are read from there later.
//! Corresponds to Java's `LearnerHandler`.
//!
//! ```text
//! Connected -> Greeted -> Promising -> Promised ----------> Syncing -> Synced -> Live
//!   FOLLOWERINFO   LEADERINFO   ACKEPOCH  |  NEWLEADER  ^     ACK     UPTODATE
//!                                         +- Receiving -+
//!                                          SNAP
//! ```

use std::collections::BTreeMap;
use std::fmt;

use base::ids::{Epoch, LinkId, ServerId, Zxid};
use base::time::{AsMillis, PeerTime};
use proto::additions::lease::{Lease, Lessee};
use proto::additions::timeline::Timeline;
use proto::additions::trailer::{
    GreetingTrailer, LeaderInfoTrailer, MemberSummary, NewLeaderTrailer, Trailer,
};
use proto::membership::Membership;
use proto::quorum::{LearnerInfo, PROTOCOL_VERSION, PacketKind, QuorumPacket};

use crate::disk::Disk;
use crate::errors::CloseReason;
use crate::role::{RoleCtx, bare_packet};
use crate::{Heartbeat, HistoryForm, LearnerStatus, Output, PeerConfig, SyncKind};

/// A learner is silent once this many heartbeat intervals pass without a response.
const SILENT_INTERVALS: u32 = 4;

/// The learners of a leader, or the observers of a follower.
pub(super) type Links = BTreeMap<LinkId, LearnerLink>;

/// One learner's connection to a leader or an observer master.
#[derive(Debug)]
pub(super) struct LearnerLink {
    /// The learner's id. A learner that sends no id is assigned a unique negative one.
    pub(super) server: ServerId,
    pub(super) is_observer: bool,
    /// When the learner was last heard from.
    pub(super) heard: PeerTime,
    /// When the learner's bytes were last seen waiting in the socket.
    pub(super) unread_at: PeerTime,
    pub(super) accepted_at: PeerTime,
    /// The number of log ranges and snapshots being sent to the learner, which is silent until they
    /// arrive. The driver monitors their progress.
    pub(super) receiving: u32,
    /// The sequence number of the last ping that the learner answered. Pings from before it went
    /// live count as answered.
    pub(super) answered: u64,
    pub(super) phase: Phase,
    /// The learner's FOLLOWERINFO or OBSERVERINFO and its arrival time, held while an older
    /// connection with the same server id may be alive.
    pub(super) conflict_since: Option<(PeerTime, QuorumPacket)>,
    /// The trailer of the learner's greeting. `None` for a Java server.
    pub(super) trailer: Option<GreetingTrailer>,
    /// The log message about a Java learner's DIFF. The message is logged only on success, because
    /// 3.4 rejoins in a loop if it cannot read a transaction.
    pub(super) deferred_log_line: Option<String>,
    /// [`Disk::record_changes`] when the learner was last sent this server's trailer.
    record_sent: u64,
    /// When the last ping response arrived.
    responded_at: Option<PeerTime>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    Connected,
    /// The learner's id is known. The leader's epoch is not yet fixed and durable.
    Greeted,
    /// LEADERINFO was sent.
    Promising,
    /// ACKEPOCH arrived, with the learner's last zxid. The leader is still waiting for a quorum of
    /// them.
    Promised(Zxid),
    /// A snapshot is being sent. The transactions committed since it started will follow.
    Receiving,
    /// Everything up to `position` was sent, then NEWLEADER. Further proposals and commits are held
    /// back.
    Syncing {
        position: Zxid,
        by_snapshot: bool,
    },
    /// The learner acknowledged NEWLEADER, and waits for the leader to start serving.
    Synced {
        position: Zxid,
    },
    /// UPTODATE was sent. The learner takes part in the broadcast.
    Live {
        acked: Zxid,
        /// By this time the learner had received everything up to this zxid, which it has not
        /// acknowledged yet.
        ack_due: Option<(Zxid, PeerTime)>,
    },
}

impl LearnerLink {
    /// A link on which nothing has been read yet, so the learner has no id.
    pub(super) fn new(now: PeerTime) -> LearnerLink {
        LearnerLink {
            server: ServerId(i64::MIN),
            is_observer: false,
            heard: now,
            unread_at: now,
            accepted_at: now,
            receiving: 0,
            answered: 0,
            phase: Phase::Connected,
            conflict_since: None,
            trailer: None,
            deferred_log_line: None,
            record_sent: 0,
            responded_at: None,
        }
    }

    pub(super) fn status(&self, link: LinkId, committed: Zxid) -> LearnerStatus {
        LearnerStatus {
            link,
            server: self.is_greeted().then_some(self.server),
            is_observer: self.is_observer,
            is_ferrokeeper: self.trailer.is_some(),
            is_synced: self.is_synced(),
            is_behind: self.is_behind(committed),
        }
    }

    pub(super) fn on_greeting(&mut self, server: ServerId, greeting: &QuorumPacket) {
        self.server = server;
        self.is_observer = greeting.kind == PacketKind::OBSERVERINFO;
        self.phase = Phase::Greeted;
        self.conflict_since = None;
        self.trailer = greeting.trailer();
    }

    /// Proposes `epoch`, and announces the timeline that the learner stores with that epoch's
    /// history.
    pub(super) fn send_leader_info(
        &mut self,
        link: LinkId,
        epoch: Epoch,
        next_timeline: Timeline,
        ctx: &mut RoleCtx<'_>,
    ) {
        self.phase = Phase::Promising;
        let zxid = Zxid::new(epoch, 0);
        let packet = QuorumPacket::with_number(PacketKind::LEADERINFO, zxid, PROTOCOL_VERSION);
        let trailer = |sender| LeaderInfoTrailer {
            sender,
            next_timeline,
        };
        ctx.send(link, self.add_trailer(packet, ctx.disk, trailer));
    }

    /// Sends the transactions (after, up_to] from the log, if there are any. Returns the zxid after
    /// which the rest has to come from memory.
    pub(super) fn send_from_log(
        &mut self,
        link: LinkId,
        after: Zxid,
        up_to: Zxid,
        form: HistoryForm,
        ctx: &mut RoleCtx<'_>,
    ) -> Zxid {
        if after < up_to {
            self.receiving += 1;
            ctx.out.push(Output::SendHistory {
                link,
                after,
                up_to,
                form,
            });
        }
        after.max(up_to)
    }

    /// Returns the NEWLEADER for a learner that was sent everything up to `position`, and enters
    /// the phase that waits for the ACK.
    pub(super) fn prepare_new_leader(
        &mut self,
        epoch: Epoch,
        config: &Membership,
        position: Zxid,
        disk: &Disk,
    ) -> QuorumPacket {
        self.phase = Phase::Syncing {
            position,
            by_snapshot: self.phase == Phase::Receiving,
        };

        let zxid = Zxid::new(epoch, 0);
        let config = config.to_string().into_bytes();
        let packet = QuorumPacket::with_data(PacketKind::NEWLEADER, zxid, config);
        self.add_trailer(packet, disk, |sender| NewLeaderTrailer {
            sender,
            fenced_since: disk.fenced_since,
        })
    }

    /// Sends UPTODATE, and registers the learner with the lease machine if there are heartbeats. A
    /// learner that takes leases first gets a LEASE that announces the heartbeats, so that the
    /// learner never serves without knowing of them.
    pub(super) fn send_up_to_date(
        &mut self,
        link: LinkId,
        heartbeat: Option<Heartbeat>,
        ctx: &mut RoleCtx<'_>,
    ) {
        if let Some(line) = self.deferred_log_line.take() {
            tracing::info!("{line}");
        }

        if let Some(heartbeat) = heartbeat
            && self.lessee().is_some()
        {
            let lease = Lease {
                interval_ms: heartbeat.interval.millis_i64(),
                responses: 0,
                is_mixed: false,
            };
            ctx.send(link, lease.to_packet());
        }

        let packet = QuorumPacket::new(PacketKind::UPTODATE, Zxid::NONE);
        ctx.send(link, self.add_trailer(packet, ctx.disk, |summary| summary));

        if heartbeat.is_some() {
            let greeting = leases::LearnerGreeting {
                server: self.server,
                is_follower: !self.is_observer,
                lessee: self.lessee(),
            };
            ctx.tell_leases(leases::Input::Joined(link, greeting));
        }
    }

    /// What the learner's greeting said about the learner's data. `None` for a Java server.
    pub(super) fn summary(&self) -> Option<&MemberSummary> {
        Some(&self.trailer.as_ref()?.sender)
    }

    pub(super) fn lessee(&self) -> Option<Lessee> {
        self.trailer.as_ref()?.lessee
    }

    pub(super) fn ping(&mut self, link: LinkId, zxid: Zxid, ctx: &mut RoleCtx<'_>) {
        ctx.tell_leases(leases::Input::Ping(link));
        let packet = bare_packet(PacketKind::PING, zxid);
        ctx.send(link, self.add_trailer(packet, ctx.disk, |summary| summary));
    }

    /// Tells the lease machine of a ping response. Call after the response has gone to the driver.
    /// Returns true if the learner is new or was silent, so that its clients may be waiting for a
    /// lease.
    pub(super) fn on_ping_response(&mut self, link: LinkId, ctx: &mut RoleCtx<'_>) -> bool {
        let Some(heartbeat) = ctx.config.heartbeat else {
            return false;
        };

        let before = self.responded_at.replace(ctx.now);
        let is_waiting = self.lessee().is_some()
            && before.is_none_or(|at| ctx.now >= at + SILENT_INTERVALS * heartbeat.interval);
        ctx.tell_leases(leases::Input::Responded { link, is_waiting });
        is_waiting
    }

    /// Adds the trailer that `build` makes of this server's summary, unless the learner is a Java
    /// server. A ping gets a trailer only after the member record has changed.
    fn add_trailer<T: Trailer>(
        &mut self,
        packet: QuorumPacket,
        disk: &Disk,
        build: impl FnOnce(MemberSummary) -> T,
    ) -> QuorumPacket {
        let is_known = packet.kind == PacketKind::PING && self.record_sent == disk.record_changes();
        if self.trailer.is_none() || is_known {
            return packet;
        }

        self.record_sent = disk.record_changes();
        packet.with_trailer(&build(disk.summary()))
    }

    /// Whether the learner is being synchronised in this way.
    fn is_syncing(&self, kind: SyncKind) -> bool {
        match self.phase {
            Phase::Receiving => kind == SyncKind::Snapshot,
            Phase::Syncing { by_snapshot, .. } => by_snapshot == (kind == SyncKind::Snapshot),
            _ => false,
        }
    }

    /// Whether this is a Ferrokeeper learner whose zxids name the same transactions as this
    /// server's.
    pub(super) fn shares_identity(&self, disk: &Disk) -> bool {
        let other = self.summary().and_then(|summary| summary.record.identity);
        let both = disk.record().identity.zip(other);
        both.is_some_and(|(own, other)| own.id == other.id)
    }

    pub(super) fn is_greeted(&self) -> bool {
        self.phase != Phase::Connected
    }

    pub(super) fn is_follower(&self, server: ServerId) -> bool {
        self.server == server && !self.is_observer && self.is_greeted()
    }

    /// Whether transactions that may exist only in the log are being sent to the learner, or held
    /// back for it.
    pub(super) fn needs_log(&self) -> bool {
        let is_half_way = matches!(self.phase, Phase::Syncing { .. } | Phase::Synced { .. });
        is_half_way || self.receiving > 0
    }

    /// A log range or snapshot has been sent completely.
    pub(super) fn on_transfer_sent(&mut self, now: PeerTime) {
        self.receiving = self.receiving.saturating_sub(1);
        self.heard = now;
    }

    /// Counts a part of a packet as a sign of life. Until the learner is live its packets are
    /// short, so only complete ones count.
    pub(super) fn note_activity(&mut self, now: PeerTime) {
        if self.is_live() {
            self.heard = now;
        }
    }

    /// Whether the learner has the leader's initial history.
    pub(super) fn is_synced(&self) -> bool {
        matches!(self.phase, Phase::Synced { .. } | Phase::Live { .. })
    }

    pub(super) fn is_live(&self) -> bool {
        matches!(self.phase, Phase::Live { .. })
    }

    /// Whether this is a live follower that takes early commits, and forms a quorum with this
    /// server alone.
    pub(super) fn is_partner(&self, ctx: &RoleCtx<'_>) -> bool {
        let has_asked = |trailer: &GreetingTrailer| trailer.takes_early_commits;
        let is_in_pair = |id: ServerId| id == ctx.config.id || self.is_follower(id);
        ctx.config.early_commits
            && self.is_live()
            && self.trailer.as_ref().is_some_and(has_asked)
            && ctx.configs.met(is_in_pair)
    }

    /// Whether NEWLEADER was sent. From then on only pings tell the learner that the leader is
    /// alive.
    pub(super) fn is_pinged(&self) -> bool {
        self.is_synced() || matches!(self.phase, Phase::Syncing { .. })
    }

    /// The last zxid that the learner has reported as durable.
    pub(super) fn acked(&self) -> Option<Zxid> {
        match self.phase {
            Phase::Synced { position } => Some(position),
            Phase::Live { acked, .. } => Some(acked),
            _ => None,
        }
    }

    /// Whether this is a live follower that has not acknowledged everything up to `committed`.
    pub(super) fn is_behind(&self, committed: Zxid) -> bool {
        !self.is_observer && matches!(self.phase, Phase::Live { acked, .. } if acked < committed)
    }

    /// Whether the learner was heard from recently. A joining learner gets more time.
    pub(super) fn is_alive(&self, now: PeerTime, config: &PeerConfig) -> bool {
        let lately = self.heard + config.sync_limit;
        let at_first = self.accepted_at + config.init_limit + config.sync_limit;
        now <= lately || (!self.is_live() && now <= at_first)
    }

    /// Whether the learner has timed out. Never while the learner waits for this server, or for a
    /// transfer to finish.
    pub(super) fn is_silent(&self, now: PeerTime, config: &PeerConfig) -> bool {
        let limit = match self.phase {
            _ if self.receiving > 0 => return false,
            Phase::Greeted | Phase::Promised(_) | Phase::Receiving => return false,
            Phase::Connected | Phase::Promising | Phase::Syncing { .. } => config.init_limit,
            // Learners do not answer pings before UPTODATE.
            Phase::Synced { .. } => return false,
            Phase::Live { .. } => config.sync_limit,
        };
        self.heard + limit <= now
    }
}

/// A learner whose server id was in use by another connection, once the conflict can be resolved.
pub(super) struct IdConflict {
    pub(super) link: LinkId,
    pub(super) greeting: QuorumPacket,
    pub(super) older: Option<LinkId>,
    /// The older connection is alive, so this one is closed.
    pub(super) is_rejected: bool,
}

/// The links that wait because their server id was in use, and whose wait is over: the older
/// connection has closed, or a tick has passed.
///
/// A server that reconnects has usually lost its older connection. But if the older connection
/// shows activity meanwhile, two servers have the same id. Then the second is rejected, so that the
/// first and its clients are not disturbed.
pub(super) fn decided_id_conflicts(
    links: &Links,
    now: PeerTime,
    config: &PeerConfig,
) -> Vec<IdConflict> {
    let settled = links.iter().filter_map(|(link, learner)| {
        let (since, greeting) = learner.conflict_since.clone()?;
        let older = of_server(links, learner.server);
        let is_undecided = older.is_some() && now < since + config.tick;
        if is_undecided {
            return None;
        }

        Some(IdConflict {
            link: *link,
            greeting,
            older: older.map(|(link, _)| link),
            is_rejected: older.is_some_and(|(_, older)| older.heard > since),
        })
    });
    settled.collect()
}

/// The connection of the server with this id.
pub(super) fn of_server(links: &Links, server: ServerId) -> Option<(LinkId, &LearnerLink)> {
    let mut links = links.iter();
    let found = links.find(|(_, learner)| learner.is_greeted() && learner.server == server);
    found.map(|(link, learner)| (*link, learner))
}

/// The learner's name in log messages.
impl fmt::Display for LearnerLink {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_greeted() {
            write!(f, "server {}", self.server)
        } else {
            f.write_str("an unidentified learner")
        }
    }
}

/// How many of these learners are being synchronised in this way.
pub(super) fn syncs_under_way(links: &Links, kind: SyncKind) -> u64 {
    links_where(links, |learner| learner.is_syncing(kind)).len() as u64
}

pub(super) fn links_where(links: &Links, holds: impl Fn(&LearnerLink) -> bool) -> Vec<LinkId> {
    let links = links.iter().filter(|(_, learner)| holds(learner));
    links.map(|(link, _)| *link).collect()
}

/// Rejects a learner whose protocol is too old, or whose configuration is newer than this server's.
pub(super) fn check_versions(info: &LearnerInfo, ctx: &RoleCtx<'_>) -> Result<(), CloseReason> {
    if info.protocol_version < PROTOCOL_VERSION {
        return Err(CloseReason::OldProtocol(info.protocol_version));
    }
    // Without reconfiguration no member learns a version, so an emptied leader would refuse the
    // others for ever. This differs from Java, which always compares the versions.
    if ctx.config.reconfig_enabled && info.config_version > ctx.configs.committed().version {
        return Err(CloseReason::NewerConfig);
    }
    Ok(())
}
