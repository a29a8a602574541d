//! Decides when a learner watches its leader for silence with the [`Monitor`]. See
//! [`crate::heartbeat`].

use std::time::Duration;

use base::ids::LinkId;
use base::time::PeerTime;
use proto::additions::lease::Lease;
use proto::quorum::{PacketKind, QuorumPacket};

use super::{Learner, Phase};
use crate::PeerConfig;
use crate::errors::Cause;
use crate::heartbeat::Monitor;
use crate::role::{End, RoleCtx};

impl Learner {
    /// Shows a packet from the leader to the monitor, which the first LEASE creates. Call for each
    /// such packet.
    ///
    /// Returns true if the packet restarts `syncLimit`. LEASE, SESSIONS and a ping that has
    /// overtaken proposals do not, because a leader whose disk hangs may send nothing else. The
    /// zxid of such a ping is lowered to the end of the log, so that the response confirms only
    /// what has arrived.
    pub(super) fn monitor_packet(
        &mut self,
        packet: &mut QuorumPacket,
        ctx: &mut RoleCtx<'_>,
    ) -> bool {
        let is_lease = packet.kind == PacketKind::LEASE;
        let lease = if is_lease {
            Lease::from_packet(packet)
        } else {
            None
        };

        let is_ping = packet.kind == PacketKind::PING && matches!(self.phase, Phase::Serving(_));
        let pinged = packet.zxid;
        let last = ctx.disk.log().last();
        let is_ahead =
            is_ping && self.is_upstream_ferrokeeper && pinged.counter() != 0 && pinged > last;
        if is_ahead {
            packet.zxid = last;
        }

        if let Some(monitor) = &mut self.monitor {
            monitor.on_bytes_read(ctx);
            if let Some(lease) = lease {
                monitor.renew(lease, ctx);
            } else if is_ping {
                monitor.on_ping_response(ctx.now);
            }
            if is_ahead {
                monitor.on_ping_ahead(pinged, ctx.now);
            }
        } else if let Phase::Acknowledged(_) = self.phase {
            let both = ctx.config.heartbeat.zip(lease);
            self.monitor = both.map(|(own, lease)| Monitor::new(own, lease, ctx.now));
        }

        !is_lease && !is_ahead && packet.kind != PacketKind::SESSIONS
    }

    pub(crate) fn on_bytes_unread(&mut self, link: LinkId, now: PeerTime) {
        if self.link == Some(link)
            && let Some(monitor) = &mut self.monitor
        {
            monitor.restart_silence(now);
        }
    }

    /// Makes this server quicker to leave a silent leader, because another voter has no leader. If
    /// this server hears nothing either, the leader has probably failed, and the election needs
    /// this server's vote. That includes a server that is rejoining a leader which it has
    /// suspected.
    pub(crate) fn on_other_voter_looking(&mut self, is_later_round: bool, ctx: &RoleCtx<'_>) {
        self.is_leader_doubted |= is_later_round && ctx.detector.suspects(self.leader);
        if let Some(monitor) = &mut self.monitor {
            monitor.on_other_voter_looking();
        }
    }

    /// For how long the leader has been silent. `None` unless a ping is missing.
    pub(crate) fn silence(&self, now: PeerTime, config: &PeerConfig) -> Option<Duration> {
        let monitor = self.monitor.as_ref();
        let interval = monitor.map_or(config.tick / 2, Monitor::interval);
        let silence = now - self.heard_at;
        (silence >= 2 * interval).then_some(silence)
    }

    /// When [`Self::check_heartbeats`] is due. Before this server serves, only a doubted leader is
    /// watched.
    pub(super) fn heartbeat_deadline(&self, config: &PeerConfig) -> Option<PeerTime> {
        match self.phase {
            Phase::Serving(_) => self.monitor.as_ref().map(Monitor::deadline),
            Phase::Dialling | Phase::Greeting | Phase::Asking(_) if self.is_leader_doubted => {
                Some(self.heard_at + config.heartbeat?.timeout)
            }
            _ => None,
        }
    }

    /// Ends the role if the leader has been silent for the failure timeout.
    pub(super) fn check_heartbeats(&mut self, ctx: &mut RoleCtx<'_>) -> Result<(), End> {
        let deadline = self.heartbeat_deadline(ctx.config);
        if deadline.is_none_or(|at| ctx.now < at) {
            return Ok(());
        }

        match (self.serving(), self.link, &mut self.monitor) {
            (Some(epoch), Some(link), Some(monitor)) => monitor.tick(link, self.leader, epoch, ctx),
            _ => End::no_contact(Cause::LeaderSilentForOthersToo),
        }
    }
}
