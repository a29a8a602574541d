//! Queues learners' requests while this server is overloaded: a leader with too many unapplied
//! transactions, or a follower with too many requests not yet sent to the leader. Requests are also
//! queued if the leader spent too long validating the previous ones, and while prep is paused for a
//! hand-over.
//!
//! The link is still read, because ACKs and pings arrive behind the requests. Each learner has a
//! separate in-flight budget, so none waits for another's backlog. The queued requests are charged
//! to the memory budget; when their account is exhausted, the learner with the largest backlog is
//! disconnected. All of this runs as deferred work, one action at a time.
//!
//! So that ordinary load does not exhaust the account, each learner is given a window, and makes
//! its own clients wait beyond that. A Java learner knows no window.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use base::ids::{LinkId, SessionId};
use base::memory::Reservation;
use context::Context;
use net::quorum::Link;
use pipeline::Replica;
use proto::client::DeleteRequest;
use proto::quorum::{ForwardedRequest, PacketKind, QuorumPacket};
use proto::{OpCode, Text};

use super::Forwarding;
use crate::driver::Task;

/// Bytes dequeued at a time before yielding to other work.
const SLICE_BYTES: usize = 4 << 20;

/// Backlogs are polled at this interval, so freeing budget needs no wakeup.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// One learner's queued requests, and the count of that learner's bytes in flight. A request is in
/// flight from being dequeued until a leader has applied the transaction, or until a follower has
/// taken the request from the send queue to the leader.
pub(crate) struct Backlog {
    waiting: VecDeque<QuorumPacket>,
    waiting_bytes: usize,
    /// Pays for `waiting`.
    charge: Reservation,
    /// For each batch in flight: the completion position and the size. See
    /// [`Forwarding::positions`].
    in_flight: VecDeque<(i64, usize)>,
    in_flight_bytes: usize,
    /// When this learner last exhausted a time slice.
    paused_at: Option<Instant>,
    _poller: Task,
}

impl Backlog {
    pub(crate) fn extend(&mut self, packets: Vec<QuorumPacket>) {
        self.waiting_bytes += packets.iter().map(bytes_of).sum::<usize>();
        self.waiting.extend(packets);
    }

    pub(crate) fn is_idle(&self) -> bool {
        !self.is_paused() && self.waiting.is_empty()
    }

    fn is_paused(&self) -> bool {
        self.paused_at
            .is_some_and(|at| at.elapsed() < POLL_INTERVAL)
    }

    /// Dequeues the oldest requests, until `share` bytes are in flight or [`SLICE_BYTES`] are
    /// dequeued. First frees the budget of the batches that are complete at the position `done`.
    /// Dequeues nothing while the backlog is paused.
    fn take(&mut self, done: i64, share: usize) -> Vec<QuorumPacket> {
        while let Some(&(position, bytes)) = self.in_flight.front()
            && position <= done
        {
            self.in_flight.pop_front();
            self.in_flight_bytes -= bytes;
        }

        let limit = share.min(self.in_flight_bytes + SLICE_BYTES);
        let mut taken = Vec::new();
        if self.is_paused() {
            return taken;
        }

        while self.in_flight_bytes < limit
            && let Some(packet) = self.waiting.pop_front()
        {
            let bytes = bytes_of(&packet);
            self.waiting_bytes -= bytes;
            self.in_flight_bytes += bytes;
            taken.push(packet);
        }
        taken
    }

    fn update_charge(&mut self) {
        assert_eq!(self.waiting.is_empty(), self.waiting_bytes == 0);
        assert!(!self.in_flight.is_empty() || self.in_flight_bytes == 0);
        self.charge.resize(self.waiting_bytes);
    }

    /// Pauses the backlog for one poll interval, because the learner has used up a time slice.
    /// Requeues the requests in `left`, which were dequeued but not handled.
    pub(crate) fn pause(&mut self, left: Vec<QuorumPacket>) {
        self.paused_at = Some(Instant::now());
        for packet in left.into_iter().rev() {
            let bytes = bytes_of(&packet);
            self.waiting_bytes += bytes;
            self.in_flight_bytes -= bytes;
            self.waiting.push_front(packet);
        }
    }
}

/// Estimates the memory that a queued packet occupies.
fn bytes_of(packet: &QuorumPacket) -> usize {
    let ids = packet.ids().iter();
    let len = |text: &Text<'_>| text.as_str().map_or(0, str::len);
    let ids = ids.map(|id| size_of_val(id) + len(&id.scheme) + len(&id.id));
    size_of_val(packet) + packet.data_or_empty().len() + ids.sum::<usize>()
}

/// Replaces a write of this session with one that every leader rejects: deleting the root. The
/// write cannot simply be dropped, because a learner expects one transaction per write.
fn cancel_write(packet: &mut QuorumPacket, session: SessionId) {
    const KEPT: [OpCode; 3] = [OpCode::SYNC, OpCode::CREATE_SESSION, OpCode::CLOSE_SESSION];
    if packet.kind == PacketKind::REQUEST
        && let Ok(mut request) = ForwardedRequest::decode(packet)
        && request.session_id == session
        && !KEPT.contains(&request.op)
    {
        let root = DeleteRequest {
            path: Text::from("/"),
            version: -1,
        };
        request.op = OpCode::DELETE;
        request.record = jute::to_vec(&root)
            .expect("a short record always encodes")
            .into();
        packet.data = Some(request.encode());
    }
}

/// The bytes that each of `learners` may have in flight. All windows together take half of the
/// account. The other half is for Java learners, for what admission lets in beyond a window, and
/// for windows that have just shrunk.
pub(crate) fn learner_window(context: &Context, replica: &dyn Replica, learners: usize) -> usize {
    let share = context.settings.memory.backlogs.limit() / 2 / learners;
    share.min(replica.admitted_bytes_max())
}

impl Forwarding {
    /// Creates an empty backlog for a link, with a task that polls the backlog until the backlog is
    /// dropped.
    pub(super) fn new_backlog(&self, id: LinkId) -> Backlog {
        let feed = self.feed.clone();
        let poller = self.feed.spawn(async move {
            loop {
                tokio::time::sleep(POLL_INTERVAL).await;
                feed.poll_backlog(id);
            }
        });

        Backlog {
            waiting: VecDeque::new(),
            waiting_bytes: 0,
            charge: self.context.settings.memory.backlogs.reserve(0),
            in_flight: VecDeque::new(),
            in_flight_bytes: 0,
            paused_at: None,
            _poller: Task(poller),
        }
    }

    pub(crate) fn drop_backlog(&self, link: LinkId) {
        self.backlogs.lock().remove(&link);
    }

    /// Handles the oldest requests, as far as the budget `share` and the time slice allow.
    pub(super) fn drain_backlog(
        &self,
        backlog: &mut Backlog,
        share: usize,
        link: &Link,
        upstream: Option<&Link>,
    ) {
        let (done, _) = self.positions(upstream);
        let mut taken = backlog.take(done, share);
        if !taken.is_empty() {
            if let Some(handled) = self.handle(link, &taken, upstream) {
                backlog.pause(taken.split_off(handled));
            }

            let (_, last) = self.positions(upstream);
            let bytes = taken.iter().map(bytes_of).sum();
            backlog.in_flight.push_back((last, bytes));
        }

        backlog.update_charge();
    }

    /// The positions of the last completed request and the last dequeued one. On a leader these are
    /// zxids.
    fn positions(&self, upstream: Option<&Link>) -> (i64, i64) {
        if let Some(leader) = upstream {
            return leader.request_positions();
        }
        let applied = self.context.tree.read().last_zxid();
        let prepared = self.replica.prepared().unwrap_or(applied);
        (applied.0, prepared.0)
    }

    /// Cancels a session's writes in the backlogs of all observers except `to`. Call when the
    /// session has moved to this follower, or to its observer `to`.
    ///
    /// For example, a client sends a `setData` to observer 4, and the request waits in a backlog
    /// here. The client then reconnects to observer 5, and sends a newer `setData`. The older write
    /// must not take effect after the newer one. The leader cannot reject the older write, because
    /// both arrive on this follower's link.
    pub(super) fn cancel_writes_left_behind(&self, session: SessionId, to: Option<LinkId>) {
        let mut backlogs = self.backlogs.lock();
        for (_, backlog) in backlogs.iter_mut().filter(|(id, _)| Some(**id) != to) {
            for packet in &mut backlog.waiting {
                cancel_write(packet, session);
            }
            backlog.waiting_bytes = backlog.waiting.iter().map(bytes_of).sum();
            backlog.update_charge();
        }
    }

    /// Closes the link with the largest backlog if the account is exhausted. The backlog is kept
    /// until the link is gone, so that no later request overtakes the queued ones.
    pub(super) fn limit_backlogs(&self) {
        let account = &self.context.settings.memory.backlogs;
        if !account.is_exceeded() {
            return;
        }

        let backlogs = self.backlogs.lock();
        // A single request may be larger than the account.
        let candidates = backlogs.iter().filter(|(_, one)| one.waiting.len() > 1);
        let largest = candidates.map(|(id, one)| (one.waiting_bytes, *id)).max();
        drop(backlogs);

        if let Some((bytes, id)) = largest
            && let Some(link) = self.links.get(id)
            && link.close()
        {
            account.count_refusal();
            tracing::warn!(
                "closing the connection to {link}: {bytes} bytes of its requests queued, memory budget exhausted"
            );
        }
    }
}
