//! Steps the [`leases`] machine, sends its packets, and copies its contact to the gate. Makes no
//! decision.
//!
//! Everything here runs under the core lock, and no step is deferred. The next output of `zab` may
//! be a ping, which vouches for all touches that have arrived.

use std::sync::Arc;
use std::time::Instant;

use base::ids::{LinkId, Zxid};
use base::memory::Reservation;
use base::time::{PeerTime, SessionTime};
use context::Context;
use leases::{Input, Output};
use pipeline::{Pipeline, Replica};
use proto::quorum::{PacketKind, QuorumPacket, Touch};
use zab::Peer;

use crate::driver::{Deferred, Outbox};
use crate::settings::Settings;

/// Size limit for a packet that lists sessions. Keeps a packet within the default `jute.maxbuffer`,
/// whatever this member's own setting is.
const PACKET_BYTES_MAX: usize = 1 << 20;
/// Upper bound on the size of a SESSIONS packet without entries.
const HEADER_BYTES: usize = 64;
/// The size of the largest entry of such a packet: a touch with its age.
const ENTRY_BYTES_MAX: usize = 16;

/// Connects the lease machine to the links, the session table and the gate. The gate is the part of
/// flow control that holds back responses to clients once the lease has ended.
pub(crate) struct Sessions {
    settings: leases::Settings,
    context: Arc<Context>,
    replica: Arc<dyn Replica>,
    /// When this server last responded to a ping from a leader.
    pub pinged_at: Option<Instant>,
    /// The machine's contact after the last step.
    contact: Option<SessionTime>,
    is_gate_outdated: bool,
    /// Pays for [`leases::Leases::relayed_bytes`] from the account of the links.
    relayed_charge: Reservation,
}

impl Sessions {
    pub(crate) fn new(settings: &Settings, pipeline: &Pipeline, peer: &Peer) -> Sessions {
        let context = pipeline.context();
        let packet_bytes = PACKET_BYTES_MAX.min(settings.link_limits.packet_bytes_max);
        let entries_max = (packet_bytes - HEADER_BYTES) / ENTRY_BYTES_MAX;
        Sessions {
            settings: peer.lease_settings(context.settings.session_timeout_max, entries_max),
            context: pipeline.context().clone(),
            replica: pipeline.replica(),
            pinged_at: None,
            contact: None,
            is_gate_outdated: false,
            relayed_charge: context.settings.memory.links.reserve(0),
        }
    }

    /// The last contact with a quorum, on the clock of ZAB. The session clock has the same zero, so
    /// this and [`Self::step`] convert between them.
    pub(crate) fn contact(&self) -> Option<PeerTime> {
        self.contact.map(|at| PeerTime::from_millis(at.as_millis()))
    }

    /// Steps the lease machine, and sends its packets. Returns the touches of an [`Input::Report`].
    pub(crate) fn step(
        &mut self,
        now: PeerTime,
        input: Input,
        peer: &Peer,
        outbox: &mut Outbox,
    ) -> Vec<Touch> {
        let mut outputs = Vec::new();
        let mut ctx = leases::Context {
            now: SessionTime::from_millis(now.as_millis()),
            settings: &self.settings,
            voters: peer,
            sessions: &mut self.replica.session_tracker(),
            out: &mut outputs,
        };

        let mut leases = self.context.leases.lock();
        leases.step(input, &mut ctx);
        let contact = leases.contact();
        self.relayed_charge.resize_in_steps(leases.relayed_bytes());
        drop(leases);

        self.is_gate_outdated |= contact != self.contact;
        self.contact = contact;

        let mut report = Vec::new();
        for output in outputs {
            match output {
                Output::Lease(link, lease) => self.send(outbox, link, &lease.to_packet()),
                Output::Update(link, update) => self.send(outbox, link, &update.to_packet()),
                Output::Touches(link, touches) => {
                    let data = Touch::encode_all(&touches);
                    self.send(
                        outbox,
                        link,
                        &QuorumPacket::with_data(PacketKind::PING, Zxid::NONE, data),
                    );
                }
                Output::Report(touches) => report = touches,
                Output::ContinueTimeouts => outbox.defer(Deferred::ContinueTimeouts),
            }
        }
        report
    }

    /// Copies the contact to the gate, if the gate's copy is outdated. Call before the core lock is
    /// released.
    pub(crate) fn update_gate(&mut self) {
        if std::mem::take(&mut self.is_gate_outdated) {
            self.replica.set_quorum_contact(self.contact);
        }
    }

    /// Puts the lease back on the gate, if read-only mode has taken it off. Call from the deferred
    /// work that begins to serve. Read-only mode is deferred too, and so can begin after the step
    /// in which the next role got its lease.
    pub(crate) fn restore_gate(&self) {
        if !self.replica.is_leased() {
            self.replica.set_quorum_contact(self.contact);
        }
    }

    /// Queues a packet on a link. Heartbeats for a learner that takes leases overtake the proposals
    /// on the link.
    pub(crate) fn send(&self, outbox: &mut Outbox, link: LinkId, packet: &QuorumPacket) {
        let heartbeats = [PacketKind::PING, PacketKind::LEASE, PacketKind::SESSIONS];
        let is_urgent =
            heartbeats.contains(&packet.kind) && self.context.leases.lock().grants(link);
        match outbox.link(link) {
            Some(link) if is_urgent => link.send_urgent(packet),
            Some(link) => link.send(packet),
            None => {}
        }
    }
}
