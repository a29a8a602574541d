//! Injects protocol bugs by wrapping [`Peer::step`], as the module `peer::injected_bugs` of `zab`.
//! The wrapper falsifies an input, takes the correct step, and then falsifies the outputs or the
//! state.

use base::ids::{LinkId, Zxid};
use base::injected_bug::InjectedBug;
use base::time::PeerTime;
use proto::quorum::{PacketKind, QuorumPacket};

use super::{Peer, PeerRole};
use crate::role::bare_packet;
use crate::{Input, Output, Write};

impl Peer {
    pub(super) fn step_with_bug(
        &mut self,
        bug: InjectedBug,
        now: PeerTime,
        mut input: Input,
        all_out: &mut Vec<Output>,
    ) {
        let out = &mut Vec::new();
        let arrived = match &input {
            Input::Packet(link, packet) => Some((*link, packet.kind, packet.zxid)),
            _ => None,
        };
        let serves = self.serving().is_some();
        match (self.role_and_ctx(now, out), bug, &mut input) {
            ((PeerRole::Leading(leader), ctx), ..) => leader.before_step(bug, &mut input, &ctx),
            (_, InjectedBug::TruncIgnored, Input::Packet(_, packet))
                if packet.kind == PacketKind::TRUNC =>
            {
                packet.kind = PacketKind::DIFF;
            }
            (_, InjectedBug::SyncOvertakes, Input::Packet(link, packet))
                if serves && packet.kind == PacketKind::SYNC =>
            {
                return all_out.push(Output::Forwarded(*link, packet.clone()));
            }
            _ => {}
        }
        self.step_correctly(now, input, out);
        match (self.role_and_ctx(now, out), arrived) {
            ((PeerRole::Leading(leader), mut ctx), _) => leader.after_step(bug, &mut ctx),
            ((PeerRole::Learning(_), _), Some(arrived)) => self.after_packet(bug, now, arrived, out),
            _ => {}
        }
        match bug {
            InjectedBug::UncommittedDelivered => self.disk.commit(self.disk.durable(), out),
            InjectedBug::MembersForgotten => out.retain(|output| match output {
                Output::Persist(write @ Write::SeenConfig(_)) => {
                    self.disk.forget_write(write.mark());
                    false
                }
                _ => true,
            }),
            _ => {}
        }
        all_out.append(out);
    }

    /// The bugs of a learner that has just handled a packet.
    fn after_packet(
        &mut self,
        bug: InjectedBug,
        now: PeerTime,
        (link, kind, zxid): (LinkId, PacketKind, Zxid),
        out: &mut Vec<Output>,
    ) {
        if out.iter().any(|output| matches!(output, Output::Became(_))) {
            return;
        }
        match (bug, kind) {
            (InjectedBug::AckBeforeDurable, PacketKind::PROPOSAL) if self.serving().is_some() => {
                out.push(Output::Send(link, bare_packet(PacketKind::ACK, zxid)));
            }
            (InjectedBug::EpochBeforeHistory, PacketKind::DIFF | PacketKind::TRUNC) => {
                let epoch = self.disk.accepted_epoch();
                self.disk.write(Write::CurrentEpoch(epoch), out);
            }
            // The learner is told that the epoch is durable as soon as the write is requested.
            (InjectedBug::PromiseBeforeDurable, PacketKind::LEADERINFO)
            | (InjectedBug::JoinBeforeDurable, PacketKind::NEWLEADER) => {
                if let Some(Output::Persist(write)) = out.last() {
                    let mark = write.mark();
                    if let (PeerRole::Learning(learner), mut ctx) = self.role_and_ctx(now, out) {
                        let _ = learner.on_persisted(mark, &mut ctx);
                    }
                }
            }
            (InjectedBug::PromiseTwice, PacketKind::LEADERINFO) => {
                if let Some(Output::Send(_, ack)) = out.last_mut() {
                    let current = self.disk.current_epoch().0 as i32;
                    *ack = QuorumPacket::with_number(ack.kind, ack.zxid, current);
                }
            }
            // Any packet after SNAP means that the snapshot is complete.
            (InjectedBug::SnapshotInPart, PacketKind::SNAP) => {
                let next = QuorumPacket::new(PacketKind::PING, Zxid::NONE);
                self.step_correctly(now, Input::Packet(link, next), out);
            }
            _ => {}
        }
    }
}
