//! Where inputs come from: the election port, the log writer, the links from learners, and the link
//! to the leader.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use base::ids::{ServerId, Zxid};
use base::locks::Mutex;
use base::time::{AsMillis, WallTime};
use bytes::BytesMut;
use datatree::ops;
use net::election::ElectionInbox;
use net::quorum::{Events, Link};
use pipeline::ensemble::Quorum;
use proto::quorum::{PacketKind, QuorumPacket};
use storage::Purge;
use zab::{Input, Mark, Output, Write};

use super::Core;
use crate::election::Duplicates;
use crate::role::DriverRole;
use crate::status::LeaderPacketMetrics;
use crate::{QuorumPeer, recovery};

/// Backpressure for a syncing learner: the link is not read while more bytes than this wait for the
/// disk.
pub(crate) const JOINING_BYTES_MAX: usize = 16 << 20;

impl QuorumPeer {
    /// Feeds the election port's notifications to the state machine, forever. Each notification is
    /// also checked for a recovered member to which an unused ensemble must yield, for a duplicate
    /// server id, and for the sender's client addresses. Afterwards the alarms about lost and
    /// foreign data are updated.
    pub(super) async fn read_notifications(self: Arc<Self>, mut inbox: ElectionInbox) {
        let mut duplicates = Duplicates::new(self.settings.sync_limit);
        let alarms = &self.context.alarms;
        loop {
            let (from, notification) = inbox.recv().await;

            let successor = recovery::successor(&self.core.lock().peer, from, &notification);
            // The state machine does not know the tree.
            if let Some(recovered) = successor
                && let Some(unused_at) = self.records.unused_at()
            {
                self.input(Input::Recovered(recovered, unused_at));
            }

            duplicates.check(&self.core.lock().peer, alarms, from, &notification);
            self.election.learn_addresses(from, &notification);
            self.input(Input::Notification(from, notification));

            let mut core = self.core.lock();
            core.monitor.on_notification(&core.peer, from);
            self.records.report_lost_data(&core.peer);
            self.check_exclusion(&mut core);
            self.finish(core);
        }
    }

    /// Asks the leader to hand over, without waiting and without taking a lock.
    pub fn request_hand_over(&self, to: Option<ServerId>, ticket: i64) {
        self.feed.input_later(Input::HandOver { to, ticket });
    }

    /// Decides whether the log may be purged up to `purge.up_to`, and if so, tells the state
    /// machine that this part is gone. Call before the purge. Returns false if a member still needs
    /// that part, unless disk space is short.
    pub fn may_purge(&self, purge: Purge) -> bool {
        let mut core = self.core.lock();
        let is_needed = core.peer.needs_log() || self.links.need_log_up_to(purge.up_to);
        let may = purge.is_pressing || !is_needed;
        if may {
            self.step(&mut core, Input::Purged(purge.up_to));
        }
        self.finish(core);
        may
    }

    /// Feeds the sync requests of the leader's own clients to the state machine.
    fn submit_own_syncs(&self, core: &mut Core) {
        for last in self.replica.take_syncs() {
            self.step(core, Input::SyncHere(last));
        }
    }

    fn on_up(&self, link: &Arc<Link>, input: Input) {
        self.links.insert(link);
        self.close_if_leaving(link);
        self.input(input);
    }

    fn on_packets(&self, link: &Arc<Link>, packets: &mut Vec<QuorumPacket>) {
        let packets = packets.drain(..);
        self.inputs(packets.map(|packet| Input::Packet(link.id, packet)));
    }

    fn on_down(&self, link: &Arc<Link>, closing: Duration) {
        let metric = &self.context.stats.metrics.socket_closing_time;
        metric.record(closing.millis_i64());
        self.links.remove(link.id);
        self.input(Input::Down(link.id));
    }
}

/// The member's interface to the pipeline.
impl Quorum for QuorumPeer {
    /// Takes the pipeline's next group of transactions, if there is one, and has the state machine
    /// propose that group. The leader's own append bypasses the outbox: the proposal goes back to
    /// the pipeline, which logs the group.
    fn propose(&self) {
        let mut core = self.core.lock();
        let replica = &self.replica;
        let Some((txns, proposal)) = replica.take_proposal() else {
            return;
        };

        self.submit_own_syncs(&mut core);
        if let DriverRole::Leading { acks, .. } = &mut core.role {
            acks.on_proposed(&txns);
        }

        let mut proposal = Some(proposal);
        let execute = |core: &mut Core, output| match output {
            Output::Persist(Write::Append(_)) => {
                replica.append_own(proposal.take().expect("one append per proposal"))
            }
            output => self.execute(core, output),
        };
        self.step_with(self.clock.now(), &mut core, Input::Propose(txns), execute);
        self.finish(core);
    }

    fn on_durable(&self, zxid: Zxid) {
        self.input(Input::Persisted(Mark::Log(zxid)));
    }

    fn acknowledges(&self) -> bool {
        !self.forwarding.is_observer()
    }

    fn sync(&self) {
        let mut core = self.core.lock();
        self.submit_own_syncs(&mut core);
        self.finish(core);
    }
}

/// Event handler for a connection from a learner.
pub(super) struct FromLearner(pub Arc<QuorumPeer>);

impl Events for FromLearner {
    fn on_up(&self, link: &Arc<Link>) {
        self.0.on_up(link, Input::Accepted(link.id));
    }

    /// Feeds a learner's packets to the state machine, with consecutive ACKs coalesced. Before an
    /// ACKEPOCH, reports whether the learner is too far behind for a DIFF.
    fn on_packets(&self, link: &Arc<Link>, packets: &mut Vec<QuorumPacket>) -> io::Result<()> {
        // A learner waits for the response to ACKEPOCH, so that packet is always the last.
        if let Some(last) = packets.last()
            && last.kind == PacketKind::ACKEPOCH
            && self.0.sync.is_far_behind(last.zxid)
        {
            self.0.input(Input::FarBehind(last.zxid));
        }

        keep_last_acks(packets);
        self.0.on_packets(link, packets);
        Ok(())
    }

    fn on_partial_packet(&self, link: &Arc<Link>) {
        self.0.input(Input::Heard(link.id));
    }

    fn snapshot(&self, _: &Arc<Link>, _: &mut BytesMut) -> io::Result<bool> {
        Err(io::Error::other("a learner sent a snapshot"))
    }

    fn on_down(&self, link: &Arc<Link>, closing: Duration) {
        self.0.on_down(link, closing);
    }
}

/// Event handler for the connection to the leader.
pub(super) struct FromLeader {
    pub member: Arc<QuorumPeer>,
    pub leader: ServerId,
    /// The id of the server at the other end. `None` if that is a follower that serves observers.
    pub server: Option<ServerId>,
    /// For latency metrics and the clock skew warning.
    pub packet_metrics: Mutex<LeaderPacketMetrics>,
}

impl FromLeader {
    #[cold]
    fn warn_of_clock_skew(&self, ms: i64) {
        let leader = self.leader;
        let seconds = ms.unsigned_abs() / 1000;
        let how = if ms < 0 { "behind" } else { "ahead of" };
        tracing::warn!(
            "this server's clock is {seconds} s {how} that of server {leader}, the leader: synchronise them, as by NTP"
        );
    }
}

impl Events for FromLeader {
    fn on_up(&self, link: &Arc<Link>) {
        if let Some(server) = self.server {
            link.set_server(server);
        }
        self.member
            .on_up(link, Input::Connected(self.leader, link.id));
    }

    /// Feeds the leader's packets to the state machine. Before that, validates their transactions,
    /// records their latency, and reads what the leader has added to them: the ensemble's features
    /// in UPTODATE and PING, and the leader's history in SNAP. An invalid transaction closes the
    /// link.
    fn on_packets(&self, link: &Arc<Link>, packets: &mut Vec<QuorumPacket>) -> io::Result<()> {
        for packet in &*packets {
            validate_txn(packet).map_err(|wrong| {
                let kind = packet.kind;
                let zxid = packet.zxid;
                io::Error::other(format!(
                    "server {} sent {kind} {zxid}: {wrong}",
                    self.leader
                ))
            })?;
        }

        if self.member.forwarding.upstream_id() == Some(link.id) {
            let metrics = &self.member.context.stats.metrics;
            let skew = self
                .packet_metrics
                .lock()
                .on_packets(packets, WallTime::now(), metrics);
            if let Some(ms) = skew {
                self.warn_of_clock_skew(ms);
            }
        }

        let has_features = |kind| matches!(kind, PacketKind::UPTODATE | PacketKind::PING);
        if let Some(last) = packets.iter().rfind(|packet| has_features(packet.kind)) {
            let mut guard = self.member.core.lock();
            let core = &mut *guard;
            core.extensions.learn(&core.peer, &mut core.outbox, last);
            self.member.finish(guard);
        }

        self.member.sync.read_announcement(packets);
        self.member.on_packets(link, packets);
        Ok(())
    }

    fn on_partial_packet(&self, link: &Arc<Link>) {
        self.member.input(Input::Heard(link.id));
    }

    fn snapshot(&self, link: &Arc<Link>, bytes: &mut BytesMut) -> io::Result<bool> {
        self.member.sync.push(link.id, bytes)
    }

    /// Whether the link may be read. Reading pauses while too many proposals wait for the disk, and
    /// while the old tree is being freed for a snapshot.
    fn has_space(&self) -> bool {
        let backlog = self.member.replica.backlog();
        // Pings arrive behind the proposals in the socket, so a serving learner reads as far as its
        // memory allows.
        let serves = self.member.context.role() == context::PipelineRole::Learner;
        let is_within_limit = serves || backlog.bytes <= JOINING_BYTES_MAX;
        is_within_limit && !backlog.is_full && !self.member.sync.awaits_release()
    }

    fn on_down(&self, link: &Arc<Link>, closing: Duration) {
        self.member.on_down(link, closing);
    }
}

/// Keeps only the last of consecutive ACKs. Zxids increase, so the last one covers the others.
fn keep_last_acks(packets: &mut Vec<QuorumPacket>) {
    let is_ack =
        |packet: &QuorumPacket| packet.kind == PacketKind::ACK && packet.zxid.counter() > 0;
    packets.dedup_by(|next, kept| {
        let are_both = is_ack(next) && is_ack(kept);
        if are_both {
            std::mem::swap(next, kept);
        }
        are_both
    });
}

/// Validates the transaction in a leader's packet, because the transaction is later logged and
/// applied unchecked.
fn validate_txn(packet: &QuorumPacket) -> io::Result<()> {
    let activated;
    let txn = match packet.kind {
        PacketKind::PROPOSAL | PacketKind::INFORM => packet.data_or_empty(),
        PacketKind::INFORMANDACTIVATE => {
            let parts = packet.designated_leader();
            activated = parts.map_err(io::Error::other)?.1;
            &activated[..]
        }
        _ => return Ok(()),
    };
    ops::validate(packet.zxid, txn).map_err(io::Error::other)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::txn;

    const ZXID: i64 = 0x2_0000_0001;

    #[test]
    fn consecutive_acks_are_coalesced() {
        let new_leader = Zxid::new(base::ids::Epoch(2), 0).0;
        let packet = |(kind, zxid)| QuorumPacket::new(kind, Zxid(zxid));
        let came = [
            (PacketKind::ACK, new_leader),
            (PacketKind::ACK, ZXID),
            (PacketKind::ACK, ZXID + 1),
            (PacketKind::PING, ZXID),
            (PacketKind::ACK, ZXID + 2),
        ];
        let mut packets: Vec<QuorumPacket> = came.into_iter().map(packet).collect();
        keep_last_acks(&mut packets);
        let kept = [came[0], came[2], came[3], came[4]];
        assert_eq!(packets, kept.map(packet));
    }

    #[test]
    fn proposal_must_hold_a_valid_transaction_with_its_zxid() {
        let good = txn(ZXID);
        let cases = [
            (&good[..], ""),
            (&[], "header cannot be read"),
            (&good[..31], "header cannot be read"),
            (&good[..33], "cannot be read: the input ends"),
            (&txn(ZXID + 1), "header has zxid 0x200000002"),
        ];
        for (bytes, wrong) in cases {
            for kind in [PacketKind::PROPOSAL, PacketKind::INFORM] {
                let packet = QuorumPacket::with_data(kind, Zxid(ZXID), bytes.to_vec());
                let said = validate_txn(&packet)
                    .err()
                    .map_or(String::new(), |e| e.to_string());
                assert!(
                    said.contains(wrong) && said.is_empty() == wrong.is_empty(),
                    "{said}"
                );
            }
            let kind = PacketKind::INFORMANDACTIVATE;
            let packet = QuorumPacket::with_designated_leader(kind, Zxid(ZXID), ServerId(1), bytes);
            assert_eq!(validate_txn(&packet).is_ok(), wrong.is_empty());
        }
        let without_leader =
            QuorumPacket::with_data(PacketKind::INFORMANDACTIVATE, Zxid(ZXID), vec![1]);
        assert!(validate_txn(&without_leader).is_err());
        assert!(validate_txn(&QuorumPacket::new(PacketKind::COMMIT, Zxid(ZXID))).is_ok());
    }
}
