//! The traffic on links that is not part of ZAB, in both directions: requests, revalidations and
//! syncs. Corresponds to the parts of Java's `LearnerHandler`, `Learner` and `ObserverMaster` that
//! handle these packets.

mod backlog;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use backlog::Backlog;
pub(crate) use backlog::learner_window;
use base::hooks;
use base::ids::{LinkId, SessionId, Zxid};
use base::locks::{Mutex, Rank, RwLock};
use base::time_slice::TimeSlice;
use context::Context;
use datatree::auth::Id;
use net::quorum::Link;
use pipeline::ensemble::Forward;
use pipeline::{Pipeline, Replica, Validity};
use proto::OpCode;
use proto::additions::piggyback::{Contested, Revalidate};
use proto::quorum::{ForwardedRequest, PacketError, PacketKind, QuorumPacket, Revalidated};
use smallvec::SmallVec;
use zab::{Input, Status};

use crate::driver::DriverHandle;
use crate::links::Links;

/// After the leader has validated one learner's writes for this long, the rest wait in the backlog.
/// Meanwhile the leader applies committed transactions and validates other writes.
const TIME_SLICE: Duration = TimeSlice::LONG;

/// An observer's budget in a follower's send queue to the leader.
const PASSED_ON_BYTES_MAX: usize = 1 << 20;

/// Sends a learner's requests to the leader, and handles the requests that arrive from learners.
pub(crate) struct Forwarding {
    context: Arc<Context>,
    replica: Arc<dyn Replica>,
    links: Arc<Links>,
    feed: DriverHandle,
    route: RwLock<Route>,
    backlogs: Mutex<BTreeMap<LinkId, Backlog>>,
}

/// Where requests go. Changes with the pipeline's role, which lags behind that of the state
/// machine.
enum Route {
    /// This member leads, or does not serve.
    Local,
    Follower(Arc<Link>),
    Observer(Arc<Link>),
}

impl Route {
    fn link(&self) -> Option<&Arc<Link>> {
        match self {
            Route::Local => None,
            Route::Follower(link) | Route::Observer(link) => Some(link),
        }
    }
}

/// Forwards the requests of a learner's clients to the leader. Without a leader the packet is
/// dropped: the request is resent in the next role, or its client is disconnected.
impl Forward for Forwarding {
    fn request(
        &self,
        session: SessionId,
        cxid: i32,
        op: OpCode,
        body: &[u8],
        ids: &[Id],
        joined_at: Zxid,
    ) {
        let ids: SmallVec<proto::Id<'_>, 4> = ids.iter().map(|id| id.to_wire()).collect();

        if let Some(link) = self.route.read().link() {
            link.send_request(|out| {
                ForwardedRequest::put(out, joined_at, session, cxid, op, body, &ids)
            });
        }
    }

    fn revalidate(&self, request: Revalidate) {
        let packet = request.to_packet();
        if let Some(link) = self.route.read().link() {
            link.send_request(|out| packet.encode(out));
        }
    }

    fn flush(&self) {
        // As in Java, the size excludes the packet being dequeued.
        if let Some(link) = self.upstream()
            && let Some(waiting) = link.flush().checked_sub(1)
        {
            let metrics = &self.context.stats.metrics;
            metrics
                .learner_request_processor_queue_size
                .record(waiting as i64);
        }
    }
}

impl Forwarding {
    pub(crate) fn new(
        pipeline: &Pipeline,
        links: &Arc<Links>,
        feed: &DriverHandle,
    ) -> Arc<Forwarding> {
        Arc::new(Forwarding {
            context: pipeline.context().clone(),
            replica: pipeline.replica(),
            links: links.clone(),
            feed: feed.clone(),
            route: Rank::Links.rw_lock(Route::Local),
            backlogs: Mutex::default(),
        })
    }

    /// Routes requests to the link `upstream`. Call when a learner starts to serve.
    pub(crate) fn start(&self, status: Status, upstream: LinkId) {
        *self.route.write() = match (self.links.get(upstream), status) {
            (None, _) => Route::Local,
            (Some(link), Status::Observing(_)) => Route::Observer(link),
            (Some(link), _) => Route::Follower(link),
        };
    }

    /// Stops forwarding, and drops the learners' backlogs. Call when a role has ended.
    pub(crate) fn stop(&self) {
        *self.route.write() = Route::Local;
        self.backlogs.lock().clear();
    }

    pub(crate) fn upstream(&self) -> Option<Arc<Link>> {
        self.route.read().link().cloned()
    }

    pub(crate) fn upstream_id(&self) -> Option<LinkId> {
        self.route.read().link().map(|link| link.id)
    }

    pub(crate) fn is_observer(&self) -> bool {
        matches!(*self.route.read(), Route::Observer(_))
    }

    /// Handles or queues the packets from link `id` that are not part of ZAB. With no packets, only
    /// drains the link's backlog.
    ///
    /// Packets from the leader are handled at once. So are a learner's packets, unless the learner
    /// has a backlog already, this server is overloaded, or prep is paused. Then the packets join
    /// the backlog, which is drained as far as the learner's budget allows.
    pub(crate) fn receive(&self, id: LinkId, mut packets: Vec<QuorumPacket>) {
        // The backlog is removed first, so that it is dropped if its link is gone.
        let backlog = self.backlogs.lock().remove(&id);
        let Some(link) = self.links.get(id) else {
            return;
        };
        let upstream = self.upstream();
        let upstream = upstream.as_deref();

        // `window` is the byte limit of admission, and `share` is what one learner may have in
        // flight. No learner's window is larger, so a learner within its window never waits for its
        // share on a leader. Below this load, requests bypass the backlog.
        let window = self.replica.admitted_bytes_max();
        let (load, share) = match upstream {
            None => (self.replica.admitted_bytes(), window + window / 2),
            Some(leader) if leader.id == id => {
                self.handle(&link, &packets, upstream);
                return;
            }
            Some(leader) => (leader.unsent_bytes(), hooks::scaled(PASSED_ON_BYTES_MAX)),
        };

        let new: usize = packets.iter().map(|p| p.data_or_empty().len()).sum();
        let is_prep_paused = self.replica.is_prep_paused();
        let share = if is_prep_paused { 0 } else { share };
        let is_loaded = is_prep_paused || load + new > window;

        let mut backlog = match backlog {
            Some(backlog) => backlog,
            None if is_loaded => self.new_backlog(id),
            None => {
                let Some(handled) = self.handle(&link, &packets, upstream) else {
                    return;
                };

                // The time slice is used up, so the rest goes into a backlog that starts paused.
                packets.drain(..handled);
                let mut backlog = self.new_backlog(id);
                backlog.pause(Vec::new());
                backlog
            }
        };

        backlog.extend(packets);
        self.drain_backlog(&mut backlog, share, &link, upstream);
        if is_loaded || !backlog.is_idle() {
            self.backlogs.lock().insert(id, backlog);
            self.limit_backlogs();
        }
    }

    /// Processes a link's packets, or relays them to the leader if this follower serves their
    /// sender. Returns the number of packets handled if the learner's writes exhausted their time
    /// slice, or `None` if all were handled.
    ///
    /// A packet that cannot be handled closes the link, and the result is `None` then too.
    fn handle(
        &self,
        link: &Link,
        packets: &[QuorumPacket],
        upstream: Option<&Link>,
    ) -> Option<usize> {
        let taken = match upstream {
            Some(upstream) if upstream.id != link.id => {
                let pass_on = |packet: &QuorumPacket| {
                    let send = || upstream.send_request(|out| packet.encode(out));
                    self.replica.forward_for_observer(link.id, packet, &send)
                };
                let passed = packets.iter().try_for_each(pass_on);
                upstream.flush();
                passed.map(|()| None)
            }
            _ => self.process_all(link, packets, upstream.is_some()),
        };

        taken.unwrap_or_else(|e| {
            tracing::warn!("closing the connection to {link}: {e}");
            link.close();
            None
        })
    }

    /// Processes packets in order on this server: writes go to prep, and all others to
    /// [`Forwarding::process`]. Returns the number of packets handled if the writes have used up
    /// [`TIME_SLICE`], and otherwise `None`.
    fn process_all(
        &self,
        link: &Link,
        packets: &[QuorumPacket],
        is_learning: bool,
    ) -> Result<Option<usize>, PacketError> {
        let mut taken = 0;
        let mut time_left = TIME_SLICE;

        while let rest @ [first, ..] = &packets[taken..] {
            // Consecutive writes go through prep as one batch.
            let writes = &rest[..rest.iter().take_while(|packet| is_write(packet)).count()];
            if writes.is_empty() {
                self.process(link, first, is_learning)?;
                taken += 1;
                continue;
            }

            taken += self
                .replica
                .prepare_forwarded(link.id, writes, &mut time_left)?;
            if time_left.is_zero() {
                return Ok(Some(taken));
            }
        }
        Ok(None)
    }

    /// Processes one packet that is not a write. A leader answers a REVALIDATE, and passes a sync
    /// request to the state machine. On a learner (`is_learning`), REVALIDATE and SYNC are the
    /// leader's responses. A revalidation that an observer has asked for is relayed to that
    /// observer.
    fn process(
        &self,
        link: &Link,
        packet: &QuorumPacket,
        is_learning: bool,
    ) -> Result<(), PacketError> {
        match packet.kind {
            PacketKind::REVALIDATE if !is_learning => {
                self.context.stats.metrics.revalidate_count.increment();
                link.send(&self.revalidation_response(link.id, packet)?);
                link.flush();
            }
            PacketKind::REVALIDATE => {
                let response = Revalidated::decode(packet)?;
                let session = response.session_id;
                let validity = match Contested::from_packet(packet) {
                    Some(_) => Validity::Contested,
                    None if response.is_valid => Validity::Valid,
                    None => Validity::Ended,
                };

                let observer = self.replica.revalidated(session, validity);
                if response.is_valid {
                    self.cancel_writes_left_behind(session, observer);
                }

                if let Some(observer) = observer.and_then(|link| self.links.get(link)) {
                    observer.send(packet);
                    observer.flush();
                }
            }
            PacketKind::REQUEST => {
                let request = ForwardedRequest::decode(packet)?;
                // The sync must not overtake this learner's earlier writes, or writes that are
                // still waiting for the log.
                if request.op == OpCode::SYNC
                    && let Some(last) = self.replica.prepared()
                {
                    self.feed.input(Input::Sync(link.id, last));
                }
            }
            PacketKind::SYNC => self.replica.complete_sync(),
            _ => {}
        }
        Ok(())
    }

    /// Decides on the leader whether a session may resume at the learner on `link`, and returns the
    /// response to the REVALIDATE.
    fn revalidation_response(
        &self,
        link: LinkId,
        packet: &QuorumPacket,
    ) -> Result<QuorumPacket, PacketError> {
        let request = Revalidate::from_packet(packet)?;
        let session_id = request.touch.session_id;
        let is_valid = match self.replica.revalidate(link, request) {
            Validity::Valid => true,
            Validity::Ended => false,
            Validity::Contested => return Ok(Contested { session_id }.to_packet()),
        };

        let response = Revalidated {
            session_id,
            is_valid,
        };
        Ok(QuorumPacket::with_data(
            packet.kind,
            packet.zxid,
            response.encode(),
        ))
    }

    /// Redirects the leader's SYNC response to an observer of this follower, if that observer has
    /// asked for the sync. Returns any other input unchanged. The leader responds to syncs in
    /// order, so a response belongs to the oldest pending sync.
    pub(crate) fn addressed(&self, input: Input) -> Input {
        if let Input::Packet(link, packet) = &input
            && packet.kind == PacketKind::SYNC
            && self.upstream_id() == Some(*link)
            && let Some(observer) = self.replica.record_sync_response()
        {
            return Input::Synced(observer);
        }
        input
    }
}

/// Whether the packet is a request that becomes a transaction.
fn is_write(packet: &QuorumPacket) -> bool {
    packet.kind == PacketKind::REQUEST && ForwardedRequest::op_of(packet) != Some(OpCode::SYNC)
}

#[cfg(test)]
mod tests {
    impl super::Forwarding {
        pub(crate) fn has_no_backlog(&self) -> bool {
            self.backlogs.lock().is_empty()
        }
    }
}
