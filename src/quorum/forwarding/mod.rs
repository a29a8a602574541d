//! The traffic on links that is not part of ZAB, in both directions: requests, revalidations and syncs. Corresponds
//! to the parts of Java's `LearnerHandler`, `Learner` and `ObserverMaster` that handle these packets.

use std::sync::Arc;
use std::time::Duration;

use base::ids::{Epoch, LinkId, SessionId};
use base::time_slice::TimeSlice;
use datatree::auth::Id;
use net::quorum::Link;
use pipeline::forward::{Forward, ServingPeriod};
use proto::OpCode;
use proto::additions::piggyback::Revalidate;
use proto::quorum::{ForwardedRequest, PacketError, PacketKind, QuorumPacket, Revalidated, Touch};
use smallvec::SmallVec;
use zab::Input;

use crate::{Core, DeferredAction, QuorumPeer};

/// After the leader has validated one learner's writes for this long, the rest wait in the backlog. Meanwhile the
/// leader applies committed transactions and validates other writes.
const TIME_SLICE: Duration = TimeSlice::LONG;

impl QuorumPeer {
    /// Returns the number of packets handled if the learner's writes exhausted their time slice, or `None` if all were
    /// handled.
    pub(super) fn handle_forwarded_now(
        self: &Arc<Self>,
        link: &Arc<Link>,
        packets: &[QuorumPacket],
        upstream: Option<&Link>,
    ) -> Option<usize> {
        let taken = match upstream {
            Some(upstream) if upstream.id != link.id => {
                self.pass_all_on(link, packets, upstream).map(|()| None)
            }
            _ => self.process_all_forwarded(link, packets, upstream.is_some()),
        };
        taken.unwrap_or_else(|e| {
            tracing::warn!("closing the connection to {link}: {e}");
            link.close();
            None
        })
    }

    fn process_all_forwarded(
        self: &Arc<Self>,
        link: &Arc<Link>,
        packets: &[QuorumPacket],
        is_learning: bool,
    ) -> Result<Option<usize>, PacketError> {
        let (mut taken, mut time_left) = (0, TIME_SLICE);
        while let rest @ [first, ..] = &packets[taken..] {
            // Consecutive writes go through prep as one batch.
            let writes = &rest[..rest.iter().take_while(|packet| is_write(packet)).count()];
            if writes.is_empty() {
                self.process_forwarded(link, first, is_learning)?;
                taken += 1;
                continue;
            }
            taken += self
                .pipeline
                .remote_requests(link.id, writes, &mut time_left)?;
            if time_left.is_zero() {
                return Ok(Some(taken));
            }
        }
        Ok(None)
    }

    fn process_forwarded(
        self: &Arc<Self>,
        link: &Arc<Link>,
        packet: &QuorumPacket,
        is_learning: bool,
    ) -> Result<(), PacketError> {
        match packet.kind {
            PacketKind::REVALIDATE if !is_learning => {
                self.pipeline.stats.metrics.revalidate_count.increment();
                let Revalidate { touch, server_byte } = Revalidate::from_packet(packet)?;
                let (session, timeout_ms) = (SessionId(touch.session_id), touch.timeout_ms);
                let is_valid =
                    self.pipeline
                        .revalidate_remote(link.id, session, timeout_ms, server_byte);
                let response = Revalidated {
                    session_id: touch.session_id,
                    is_valid,
                };
                link.send(&QuorumPacket::with_data(
                    PacketKind::REVALIDATE,
                    packet.zxid,
                    response.encode(),
                ));
                link.flush();
            }
            PacketKind::REVALIDATE => {
                let response = Revalidated::decode(packet)?;
                let session = SessionId(response.session_id);
                let observer = self.pipeline.revalidated(session, response.is_valid);
                if response.is_valid {
                    self.cancel_writes_left_behind(session, observer);
                }
                if let Some(observer) = observer {
                    self.send_down(observer, packet);
                }
            }
            PacketKind::REQUEST => {
                let request = ForwardedRequest::decode(packet)?;
                // The sync must not overtake this learner's earlier writes, or writes that are still waiting for the
                // log.
                if request.op == OpCode::SYNC
                    && let Some(last) = self.pipeline.prep.prepared()
                {
                    self.input(Input::Sync(link.id, last));
                }
            }
            PacketKind::SYNC => self.pipeline.synced(),
            _ => {}
        }
        Ok(())
    }

    /// Relays an observer's packets to the leader.
    fn pass_all_on(
        &self,
        observer: &Link,
        packets: &[QuorumPacket],
        upstream: &Link,
    ) -> Result<(), PacketError> {
        let passed = packets
            .iter()
            .try_for_each(|packet| self.pass_on(observer, packet, upstream));
        upstream.flush();
        passed
    }

    fn pass_on(
        &self,
        observer: &Link,
        packet: &QuorumPacket,
        upstream: &Link,
    ) -> Result<(), PacketError> {
        let up = || upstream.ask(|out| packet.encode(out));
        match packet.kind {
            PacketKind::REVALIDATE => {
                self.pipeline.stats.metrics.revalidate_count.increment();
                let touch = Touch::decode_one(packet)?;
                let session = SessionId(touch.session_id);
                self.pipeline.forwarder.revalidate_for_observer(
                    observer.id,
                    session,
                    touch.timeout_ms,
                    up,
                );
            }
            PacketKind::REQUEST => {
                let request = ForwardedRequest::decode(packet)?;
                if request.op == OpCode::CREATE_SESSION {
                    self.pipeline.track_requested(&request);
                }
                match request.op {
                    OpCode::SYNC => self.pipeline.forwarder.sync_for_observer(observer.id, up),
                    _ => up(),
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// Tells the pipeline about the period that [`DeferredAction::Serve`] begins next.
    pub(super) fn announce_period(&self, core: &mut Core, epoch: Epoch) {
        let period = ServingPeriod {
            epoch,
            fenced_since: core.peer.fenced_since(),
            is_relayed: core.peer.is_observer() && self.settings.observer_master_port.is_some(),
        };
        core.deferred
            .push_back(DeferredAction::ServingPeriod(period));
    }

    /// Call when a learner gets UPTODATE. A learner that returns within the epoch resends its requests.
    pub(super) fn note_learner(&self, core: &mut Core, link: LinkId) {
        let mut learners = core.peer.learners().into_iter();
        let learner = learners.find(|learner| learner.link == link);
        let Some((server, learner)) = learner.and_then(|one| Some((one.server?, one))) else {
            return;
        };
        if learner.is_ferrokeeper && self.pipeline.settings().seamless_elections {
            self.add_session_learner(core, link, server, !learner.is_observer);
        }
        self.record_join(core, server);
        if let Some(old) = core.last_links.insert(server, link) {
            core.deferred.push_back(DeferredAction::DropBacklog(old));
        }
    }

    /// The leader responds to syncs in order. If a response belongs to an observer that this follower serves, replaces
    /// the input with one for that observer.
    pub(super) fn addressed(&self, input: Input) -> Input {
        let is_response = match &input {
            Input::Packet(link, packet) if packet.kind == PacketKind::SYNC => {
                let upstream = self.upstream.read();
                upstream.as_ref().is_some_and(|leader| leader.id == *link)
            }
            _ => false,
        };
        let observer = is_response
            .then(|| self.pipeline.forwarder.sync_answered())
            .flatten();
        observer.map_or(input, Input::Synced)
    }

    /// Relays the leader's response to an observer, if still connected.
    fn send_down(&self, observer: LinkId, packet: &QuorumPacket) {
        if let Some(link) = self.link(observer) {
            link.send(packet);
            link.flush();
        }
    }

    fn with_upstream(&self, send: impl FnOnce(&Link)) {
        // Without a leader, drop the packet: the request is resent in the next role, or its client is disconnected.
        if let Some(link) = &*self.upstream.read() {
            send(link);
        }
    }
}

/// Whether the packet is a request that becomes a transaction.
fn is_write(packet: &QuorumPacket) -> bool {
    packet.kind == PacketKind::REQUEST && ForwardedRequest::op_of(packet) != Some(OpCode::SYNC)
}

/// Forwards the requests of a learner's clients to the leader.
impl Forward for QuorumPeer {
    fn request(&self, session: SessionId, cxid: i32, op: OpCode, body: &[u8], ids: &[Id]) {
        let ids: SmallVec<[proto::Id<'_>; 4]> = ids.iter().map(|id| id.to_wire()).collect();
        let joined_at = self.pipeline.forwarder.joined_at();
        self.with_upstream(|link| {
            link.ask(|out| ForwardedRequest::put(out, joined_at, session.0, cxid, op, body, &ids));
        });
    }

    fn revalidate(&self, session: SessionId, timeout_ms: i32, server_byte: Option<u8>) {
        let touch = Touch {
            session_id: session.0,
            timeout_ms,
        };
        let packet = Revalidate { touch, server_byte }.to_packet();
        self.with_upstream(|link| link.ask(|out| packet.encode(out)));
    }

    fn flush(&self) {
        let link = self.upstream.read().clone();
        // As in Java, the size excludes the packet being dequeued.
        if let Some(link) = link
            && let Some(waiting) = link.flush().checked_sub(1)
        {
            let metrics = &self.pipeline.stats.metrics;
            metrics
                .learner_request_processor_queue_size
                .record(waiting as i64);
        }
    }
}
