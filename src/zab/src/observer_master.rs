//! A follower that serves observers to take load off the leader. The follower synchronises them
//! from its own log and forwards the leader's commits.
//!
//! Only committed transactions are forwarded, so no quorum is needed, and the follower acknowledges
//! nothing on the observers' behalf. Must not know who the leader is or how the link to the leader
//! works. Requests go to the driver, which forwards them. Corresponds to Java's `ObserverMaster`.
//!
//! Three differences from Java:
//! - Everything committed is sent, including what was proposed before the observer master started,
//!   so observers miss nothing.
//! - NEWLEADER carries the committed configuration, not a proposed one.
//! - There is no packet queue: transactions that are no longer in memory are read from the log.
//!
//! An observer is live once it has been sent UPTODATE.

use base::ids::{Epoch, LinkId, ServerId, Zxid};
use base::time::PeerTime;
use proto::quorum::{LearnerInfo, PacketKind, QuorumPacket};

use crate::errors::CloseReason;
use crate::learner_link::{
    LearnerLink, Links, Phase, check_versions, decided_id_conflicts, links_where,
};
use crate::learner_master::LearnerMaster;
use crate::proposals::Proposals;
use crate::role::{RoleCtx, bare_packet};
use crate::{HistoryForm, LearnerStatus, Output, Txn, identity};

#[derive(Debug)]
pub(super) struct ObserverMaster {
    epoch: Epoch,
    links: Links,
    /// Proposals received since the observer master started. Each is kept until it has been
    /// forwarded and can be read from the log.
    recent: Proposals,
    /// All proposals above this zxid are in `recent`.
    recent_after: Zxid,
    /// Everything up to this zxid has been forwarded to live observers.
    forwarded: Zxid,
    /// A committed reconfiguration that has not been forwarded yet, and its designated leader.
    activated: Option<(Zxid, ServerId)>,
    /// When to check the observers next. Checks run twice per tick.
    next_pass: PeerTime,
    /// When the next heartbeat is due. `None` until an observer is live, and if this server has no
    /// lease to pass on.
    next_heartbeat: Option<PeerTime>,
    /// The last of the negative ids that were given to observers without an id.
    last_anonymous_id: i64,
}

impl ObserverMaster {
    /// Creates an observer master without observers. Called when the follower starts serving.
    pub(super) fn new(epoch: Epoch, ctx: &RoleCtx<'_>) -> ObserverMaster {
        let last = ctx.disk.log().last();
        ObserverMaster {
            epoch,
            links: Links::new(),
            recent: Proposals::after(last),
            recent_after: last,
            forwarded: ctx.disk.committed(),
            activated: None,
            next_pass: ctx.now + ctx.config.half_tick(),
            next_heartbeat: None,
            last_anonymous_id: 0,
        }
    }

    pub(super) fn deadline(&self) -> PeerTime {
        let next_heartbeat = self.next_heartbeat.into_iter();
        next_heartbeat.fold(self.next_pass, PeerTime::min)
    }

    pub(super) fn on_accepted(&mut self, link: LinkId, ctx: &mut RoleCtx<'_>) {
        // Proposals from before the observer master started can only be read from the log.
        if ctx.disk.durable() < self.recent_after {
            ctx.out.push(Output::Close(link));
        } else {
            self.links.insert(link, LearnerLink::new(ctx.now));
        }
    }

    /// Records a proposal from the leader that is being appended to the log.
    pub(super) fn on_proposal(&mut self, txn: &Txn) {
        self.recent.propose(std::slice::from_ref(txn));
    }

    /// Forwards the committed transactions. Call after a commit or a completed log write.
    /// `activated` is the zxid of a reconfiguration that was just committed, and its designated
    /// leader.
    pub(super) fn forward(&mut self, activated: Option<(Zxid, ServerId)>, ctx: &mut RoleCtx<'_>) {
        if let Some((at, _)) = activated {
            self.activated = activated;
            self.disconnect_stale_observers(at, ctx);
        }

        let durable = ctx.disk.durable();
        self.inform_live_observers(ctx);
        self.recent.commit(self.forwarded);
        self.recent.forget(durable);
        self.recent_after = self.recent_after.max(self.forwarded.min(durable));
    }

    /// Disconnects observers that would miss the configuration activated at this zxid: NEWLEADER
    /// gave them the old one, or they would get the transaction from the log, where it looks like
    /// any other.
    fn disconnect_stale_observers(&mut self, activated: Zxid, ctx: &mut RoleCtx<'_>) {
        let is_in_log_alone = activated <= self.recent_after;
        let misses = |observer: &LearnerLink| {
            observer.is_pinged() && (is_in_log_alone || !observer.is_live())
        };
        for link in links_where(&self.links, misses) {
            self.disconnect(link, CloseReason::ConfigChanged, ctx);
        }
    }

    /// Sends all live observers what was committed since the last call.
    fn inform_live_observers(&mut self, ctx: &mut RoleCtx<'_>) {
        let up_to = ctx.disk.committed();
        if up_to > self.forwarded {
            for link in links_where(&self.links, LearnerLink::is_live) {
                self.inform(link, self.forwarded, up_to, ctx);
            }
            self.forwarded = up_to;
            self.activated.take_if(|(at, _)| *at <= up_to);
        }
    }

    /// Passes on the leader's response to an observer's sync. The response follows everything
    /// committed so far and precedes any later commit: the observer may have pipelined more
    /// requests after the sync, and expects responses in order.
    pub(super) fn respond_to_sync(&self, link: LinkId, ctx: &mut RoleCtx<'_>) {
        if self.links.contains_key(&link) {
            ctx.send(link, bare_packet(PacketKind::SYNC, Zxid::ZERO));
        }
    }

    /// Sends the transactions (after, up_to], reading from the log those that are no longer in
    /// memory.
    fn inform(&mut self, link: LinkId, after: Zxid, up_to: Zxid, ctx: &mut RoleCtx<'_>) {
        let Some(observer) = self.links.get_mut(&link) else {
            return;
        };

        let in_log = self.recent_after.min(up_to);
        let from_memory = observer.send_from_log(link, after, in_log, HistoryForm::Inform, ctx);
        for txn in self.recent.between(from_memory, up_to) {
            let bytes = txn.bytes.clone();
            let packet = match self.activated.filter(|(zxid, _)| *zxid == txn.zxid) {
                Some((zxid, leader)) => QuorumPacket::with_designated_leader(
                    PacketKind::INFORMANDACTIVATE,
                    zxid,
                    leader,
                    &bytes,
                ),
                None => QuorumPacket::with_data(PacketKind::INFORM, txn.zxid, bytes),
            };
            ctx.send(link, packet);
        }
    }

    /// Handles an observer's packet according to how far that observer has joined. A live
    /// observer's requests, sessions and pings go to the driver. A packet that does not fit closes
    /// the link.
    pub(super) fn on_packet(&mut self, link: LinkId, packet: QuorumPacket, ctx: &mut RoleCtx<'_>) {
        let Some(observer) = self.links.get_mut(&link) else {
            return;
        };
        observer.heard = ctx.now;

        let result = match observer.phase {
            Phase::Connected => self.on_greeting(link, &packet, ctx),
            Phase::Promising => self.on_ack_epoch(link, &packet, ctx),
            Phase::Syncing { position, .. } => self.on_new_leader_ack(link, position, &packet, ctx),
            Phase::Live { .. } => match packet.kind {
                PacketKind::REQUEST
                | PacketKind::REVALIDATE
                | PacketKind::PING
                | PacketKind::SESSIONS => {
                    let is_response = packet.kind == PacketKind::PING && packet.zxid != Zxid::NONE;
                    ctx.out.push(Output::Forwarded(link, packet));
                    if is_response {
                        observer.on_ping_response(link, ctx);
                    }
                    Ok(())
                }
                PacketKind::ACK if packet.zxid.counter() != 0 => Err(CloseReason::AckFromObserver),
                _ => Ok(()),
            },
            // Of these phases only Receiving occurs here, because observers need not wait for a
            // quorum.
            Phase::Greeted | Phase::Promised(_) | Phase::Receiving | Phase::Synced { .. } => Ok(()),
        };

        if let Err(why) = result {
            self.disconnect(link, why, ctx);
        }
    }

    /// Handles ACKEPOCH: chooses DIFF, TRUNC or SNAP, and starts to send the committed transactions
    /// that the observer lacks.
    fn on_ack_epoch(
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

        let zxid = packet.zxid;
        let end = self.forwarded;
        let Some(observer) = self.links.get(&link) else {
            return Ok(());
        };
        let plan = ctx.plan_sync(observer, zxid, end);
        self.open_sync(link, plan, end, ctx)
    }

    /// Handles the ACK of NEWLEADER: sends UPTODATE, and then what was committed after `position`.
    /// The observer gets heartbeats only if this follower gets leases from its own leader.
    fn on_new_leader_ack(
        &mut self,
        link: LinkId,
        position: Zxid,
        packet: &QuorumPacket,
        ctx: &mut RoleCtx<'_>,
    ) -> Result<(), CloseReason> {
        if packet.kind != PacketKind::ACK || packet.zxid != Zxid::new(self.epoch, 0) {
            return Err(CloseReason::UnexpectedPacket {
                kind: packet.kind,
                expected: "the ACK of NEWLEADER",
            });
        }

        if let Some(observer) = self.links.get_mut(&link) {
            let heartbeat = if ctx.detector.is_leased {
                ctx.config.heartbeat
            } else {
                None
            };
            self.next_heartbeat = heartbeat.map(|_| ctx.now);
            observer.send_up_to_date(link, heartbeat, ctx);
            observer.phase = Phase::Live {
                acked: position,
                ack_due: None,
            };
        }

        self.inform(link, position, self.forwarded, ctx);
        Ok(())
    }

    /// Sends a heartbeat if one is due. Twice in each tick, also disconnects silent observers,
    /// resolves conflicts of ids, and pings.
    pub(super) fn tick(&mut self, ctx: &mut RoleCtx<'_>) {
        self.send_heartbeat_if_due(ctx);

        if ctx.now < self.next_pass {
            return;
        }

        self.next_pass = ctx.now + ctx.config.half_tick();
        self.disconnect_silent(ctx);
        for conflict in decided_id_conflicts(&self.links, ctx.now, ctx.config) {
            self.resolve_id_conflict(&conflict, ctx);
        }
        self.ping(LearnerLink::is_pinged, ctx);
    }

    /// Passes this server's lease on to the observers. See [`crate::heartbeat`].
    fn send_heartbeat_if_due(&mut self, ctx: &mut RoleCtx<'_>) {
        if self.next_heartbeat.is_some_and(|at| at <= ctx.now)
            && let Some(heartbeat) = ctx.config.heartbeat
        {
            self.next_heartbeat = Some(ctx.now + heartbeat.interval);
            ctx.tell_leases(leases::Input::Heartbeat);
            self.ping(LearnerLink::is_live, ctx);
        }
    }

    fn ping(&mut self, whom: impl Fn(&LearnerLink) -> bool, ctx: &mut RoleCtx<'_>) {
        for (link, observer) in self.links.iter_mut().filter(|(_, observer)| whom(observer)) {
            observer.ping(*link, self.forwarded, ctx);
        }
    }
}

impl LearnerMaster for ObserverMaster {
    fn links(&self) -> &Links {
        &self.links
    }

    fn links_mut(&mut self) -> &mut Links {
        &mut self.links
    }

    fn learners(&self) -> Vec<LearnerStatus> {
        let all = self.links.iter().map(|(link, observer)| LearnerStatus {
            is_observer: true,
            ..observer.status(*link, self.forwarded)
        });
        all.collect()
    }

    fn proposal_bytes(&self) -> usize {
        self.recent.bytes()
    }

    fn forget(&mut self, link: LinkId) {
        self.links.remove(&link);
    }

    /// Identifies a new observer, rejects one that is foreign or incompatible, and responds with
    /// LEADERINFO for the follower's epoch.
    fn on_greeting(
        &mut self,
        link: LinkId,
        packet: &QuorumPacket,
        ctx: &mut RoleCtx<'_>,
    ) -> Result<(), CloseReason> {
        if packet.kind != PacketKind::OBSERVERINFO {
            return Err(CloseReason::NoObserver(packet.kind));
        }

        let info = LearnerInfo::decode(packet)?;
        let server = match info {
            Some(info) => {
                check_versions(&info, ctx)?;
                info.serverid
            }
            None => {
                self.last_anonymous_id -= 1;
                ServerId(self.last_anonymous_id)
            }
        };

        identity::check_greeting(link, server, packet, ctx)?;
        if self.admit(link, server, packet, ctx)
            && let Some(observer) = self.links.get_mut(&link)
        {
            let timeline = ctx.disk.record().timeline.clone();
            observer.send_leader_info(link, self.epoch, timeline, ctx);
        }
        Ok(())
    }

    /// Ends an observer's synchronisation after DIFF, TRUNC or a snapshot. Sends the forwarded
    /// transactions after `after`, first from the log and then from memory, and then NEWLEADER.
    fn complete_sync(&mut self, link: LinkId, after: Zxid, ctx: &mut RoleCtx<'_>) {
        let Some(observer) = self.links.get_mut(&link) else {
            return;
        };

        let end = self.forwarded;
        let form = HistoryForm::Committed;
        let from_memory =
            observer.send_from_log(link, after, self.recent_after.min(end), form, ctx);
        for txn in self.recent.between(from_memory, end) {
            ctx.send_committed(link, txn, form);
        }

        // Java observers activate this configuration. One that is only proposed follows when it is
        // committed.
        let config = ctx.configs.committed();
        ctx.send(
            link,
            observer.prepare_new_leader(self.epoch, config, end, ctx.disk),
        );
    }

    fn on_transfer_sent(&mut self, link: LinkId, now: PeerTime) {
        if let Some(observer) = self.links.get_mut(&link) {
            observer.on_transfer_sent(now);
        }
    }
}
