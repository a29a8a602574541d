//! One client connection, without its socket: what the connection's task and the applying thread
//! share.
//!
//! ```text
//! receive buffer ---> request queue ---> send buffer ---> socket
//!  (the task's)   |   (behind a write)   ^
//!                 +----------------------+  a read with nothing before it
//! ```
//!
//! The tree's lock is taken before a connection's state. No thread holds the states of two
//! connections at once.

use std::net::SocketAddr;
use std::sync::Arc;
use std::task::Waker;
use std::time::{Duration, Instant};

use base::atomics::{AtomicBool, Ordering};
use base::ids::{ConnId, SessionId, Zxid};
use base::locks::{Mutex, MutexGuard, Rank};
use base::time::{AtomicTime, SessionClock, SessionTime, WallTime};
use datatree::auth::Id;
use datatree::session::Session;
use datatree::tree::Tree;
use telemetry::client_log::ConnectionState;
use telemetry::slow_log::Cause;

use super::client_stats::ClientStats;
use super::outbox::Outbox;
use super::request_queue::{RequestQueue, Waiting};
use super::send_buffer::{SendBuffer, SendStatus};
pub use super::sink::Sink;
use crate::drain::DrainClass;
use crate::flow::Blocked;
use crate::flow::buffer_budget::BufferCharge;
use crate::flow::gate::Gate;
use crate::flow::input_budget::Transfer;
use crate::flow::liveness::{self, PollWatermark};
use crate::handshake::PendingHandshake;
use crate::sasl::Exchange;

/// The connection's handshake phase.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// The first frame has not arrived.
    New,
    /// Waiting for the session. No further requests are processed until then.
    Connecting,
    Established,
}

/// Whether the connection still takes requests and sends responses.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Lifecycle {
    Open,
    /// The connection closes once the output is sent.
    Finishing,
    /// No more output and no more responses.
    Closed,
}

/// Whether the receive buffer holds input that no batch has consumed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum UnreadInput {
    Present,
    Absent,
}

/// A request longer than `jute.maxbuffer` that is being discarded.
pub struct Oversized {
    pub xid: i32,
    pub left_bytes: usize,
}

/// A connection's waits that have not ended yet, for the slow log.
#[derive(Default)]
pub(crate) struct Waits {
    /// Why the request at the front of the receive buffer waits, and since when.
    pub input: Option<(Cause, Instant)>,
    /// The bytes sent when the socket was last found full, and when that was. The time is `None`
    /// once the stall is recorded.
    pub output: (u64, Option<Instant>),
}

/// The part of a connection that changes under the connection's lock.
///
/// The public fields are independent of each other, or keep their own invariants.
pub struct ClientState {
    phase: Phase,
    lifecycle: Lifecycle,
    /// The first known reason for the connection's end.
    end_reason: Option<ConnectionState>,
    /// The connect request, until that request has a response.
    handshake: Option<Box<PendingHandshake>>,
    /// The connection's session. Set before the connection is established, and never replaced.
    session: Option<Arc<Session>>,
    /// The session's previous connection, until this connection has closed it.
    replaces: Option<ConnId>,
    /// The last zxid that the client had seen when it connected.
    zxid_seen: Zxid,
    /// A response has carried this server's zxid. Until then, responses to setWatches repeat
    /// `zxid_seen`.
    has_sent_zxid: bool,
    /// The authenticated identities. The list only grows, and not beyond [`IDS_BYTES_MAX`].
    ids: Arc<[Id]>,
    /// Why the connection's next request waits. Set while the task is waiting for something other
    /// than the socket.
    blocked: Option<Blocked>,
    /// Since when the gate is known to have held the connection for lack of a lease.
    lease_lapsed_at: Option<SessionTime>,
    /// The progress of a large request. Set while memory is reserved for that request.
    transfer: Option<Transfer>,
    waker: Option<Waker>,
    pub(crate) waits: Waits,

    pub queue: RequestQueue,
    pub output: SendBuffer,
    pub drain_class: DrainClass,
    /// The SASL exchange in progress, waiting for the next token.
    pub sasl: Option<Exchange>,
    pub oversized: Option<Oversized>,
}

/// Limit on the total size of a connection's identities, enough for hundreds. Every ACL check
/// compares against all of them, and a learner forwards them with every write.
const IDS_BYTES_MAX: usize = 16 << 10;

/// How long to wait for the peer to close after the last response.
const LINGER: Duration = Duration::from_secs(1);

/// A client connection.
pub struct Client {
    pub id: ConnId,
    pub remote: SocketAddr,
    /// When the client connected.
    pub since: WallTime,
    /// When the client last sent something.
    heard_at: AtomicTime<SessionClock>,
    pub stats: ClientStats,
    /// The client has read ClickHouse Keeper's feature flags, and expects responses in Keeper's
    /// format.
    pub is_extended: AtomicBool,
    /// `enforce.auth.schemes` as of the connection's start, so that a reload closes no connection.
    pub enforced_schemes: Arc<[String]>,
    pub sink: Box<dyn Sink>,
    outbox: Arc<Outbox>,
    pub(super) gate: Arc<Gate>,
    state: Mutex<ClientState>,
}

/// What the connection's task must do next.
#[derive(Debug, PartialEq, Eq)]
pub enum Next {
    /// Handle more input, after waiting in a queue if the last batch asked for that.
    Read,
    /// The socket is full and output remains.
    AwaitWritable,
    /// There is more to send, after yielding to other connections.
    SendOn,
    /// The connection is blocked by its own requests, or by unsent output. The task will be woken.
    Pause,
    /// The gate holds the connection. The task will be woken.
    Hold,
    /// The handshake waits: the task must have the pipeline poll it.
    Handshake,
    /// All output is sent; wait for the peer to close. Closing first with unread input would reset
    /// the connection and could lose the last response.
    AwaitEnd,
    Close,
}

impl Client {
    pub(crate) fn new(
        id: ConnId,
        remote: SocketAddr,
        ids: Arc<[Id]>,
        sink: Box<dyn Sink>,
        outbox: Arc<Outbox>,
        gate: Arc<Gate>,
        output_charge: BufferCharge,
    ) -> Client {
        let stats = ClientStats::default();
        stats.reset();

        let state = ClientState {
            phase: Phase::New,
            handshake: None,
            session: None,
            ids,
            zxid_seen: Zxid::ZERO,
            has_sent_zxid: false,
            drain_class: DrainClass::Movable,
            sasl: None,
            oversized: None,
            queue: RequestQueue::default(),
            replaces: None,
            output: SendBuffer::new(output_charge),
            lifecycle: Lifecycle::Open,
            end_reason: None,
            blocked: None,
            lease_lapsed_at: None,
            waits: Waits::default(),
            transfer: None,
            waker: None,
        };

        Client {
            id,
            remote,
            since: WallTime::now(),
            heard_at: AtomicTime::default(),
            stats,
            is_extended: AtomicBool::new(false),
            enforced_schemes: Arc::default(),
            sink,
            outbox,
            gate,
            state: Rank::Connection.mutex(state),
        }
    }

    #[inline]
    pub fn state(&self) -> MutexGuard<'_, ClientState> {
        self.state.lock()
    }

    pub fn session(&self) -> Option<Arc<Session>> {
        self.state.lock().session.clone()
    }

    /// The session, unless the connection is closed.
    pub fn open_session(&self) -> Option<Arc<Session>> {
        let state = self.state.lock();
        if state.is_closed() {
            return None;
        }
        state.session.clone()
    }

    #[inline]
    pub fn uses_extensions(&self) -> bool {
        self.is_extended.load(Ordering::Relaxed)
    }

    /// The connection's authenticated identities.
    pub fn ids(&self) -> Arc<[Id]> {
        self.state.lock().ids.clone()
    }

    /// Records that input was read.
    #[inline]
    pub fn mark_heard(&self, now: SessionTime) {
        self.heard_at.store(now, Ordering::Relaxed);
    }

    /// The outbox of the connection's I/O thread.
    #[inline]
    pub fn outbox(&self) -> &Arc<Outbox> {
        &self.outbox
    }

    pub fn is_secure(&self) -> bool {
        self.sink.is_secure()
    }

    /// The number of requests whose responses are pending.
    pub fn queued(&self) -> usize {
        self.state.lock().queue.len()
    }

    /// Records why the connection is about to end, for the client log.
    pub fn set_end_reason(&self, reason: ConnectionState) {
        self.state.lock().set_end_reason(reason);
    }

    /// Closes the connection like [`Client::close`], and records that an operator asked for that.
    pub fn shed(&self) {
        self.set_end_reason(ConnectionState::Shed);
        self.close();
    }

    /// Closes the connection without sending any more output. The requests and the output stay
    /// until its task ends.
    pub fn close(&self) {
        let mut state = self.state.lock();
        state.lifecycle = Lifecycle::Closed;
        wake(state);
    }

    /// Calls [`ClientState::kill`], which frees the memory at once, and wakes the connection's
    /// task.
    pub fn kill(&self) {
        let mut state = self.state.lock();
        state.kill();
        wake(state);
    }

    /// Closes the connection to free its memory, and tells the operator why.
    pub fn evict(&self, why: &str) {
        let session = self.session().map_or(SessionId::NONE, |session| session.id);
        tracing::warn!(remote = %self.remote, %session, "closing a connection: {why}, memory budget exhausted");
        self.set_end_reason(ConnectionState::Evicted);
        self.kill();
    }

    pub fn wake(&self) {
        wake(self.state.lock());
    }

    /// Sends raw text and then closes, for four-letter commands.
    pub fn finish_with(&self, text: Vec<u8>) {
        let mut state = self.state.lock();
        state.output.push_bytes(text);
        state.close_after_output();
    }

    /// Tells the connection's task what to do next, and registers its waker. `has_unread`: the task
    /// holds unconsumed input.
    ///
    /// First clears a reason for blocking that no longer holds. Then the first of these that
    /// applies decides: the connection is closed, output is left to send, the gate holds the
    /// connection, the connection is closing, a handshake waits, or there is backpressure.
    /// Otherwise the task reads on.
    pub fn next(&self, waker: &Waker, has_unread: bool) -> Next {
        let mut state = self.state.lock();
        if !state.waker.as_ref().is_some_and(|w| w.will_wake(waker)) {
            state.waker = Some(waker.clone());
        }

        let pending = state.queue.len();
        state.blocked = state.blocked.filter(|blocked| blocked.persists(pending));
        if state.blocked == Some(Blocked::OutputMemory)
            && state.output.poll_memory(waker).is_ready()
        {
            state.blocked = None;
        }

        let is_released = state.blocked == Some(Blocked::Quorum)
            && state
                .timeout()
                .is_none_or(|ms| self.gate.poll_open(self.id, ms, waker).is_ready());
        if is_released {
            state.lease_lapsed_at = None;
            state.blocked = None;
        }

        let (next, blocked) = match (state.lifecycle, state.output.status()) {
            (Lifecycle::Closed, _) => (Next::Close, None),
            (_, SendStatus::Full) => (Next::AwaitWritable, state.blocked.or(Some(Blocked::Output))),
            (_, SendStatus::Yielded) => (Next::SendOn, state.blocked),
            _ if state.blocked == Some(Blocked::Quorum) => (Next::Hold, state.blocked),
            _ if is_released && state.output.is_sendable() => (Next::SendOn, None),
            (Lifecycle::Finishing, _) => (Next::AwaitEnd, None),
            (Lifecycle::Open, _) if state.waiting_handshake().is_some() => (Next::Handshake, None),
            (Lifecycle::Open, _) => {
                let input = if has_unread {
                    UnreadInput::Present
                } else {
                    UnreadInput::Absent
                };
                let blocked = state.blocked.or(state.check_backpressure(input).err());
                match blocked {
                    Some(Blocked::Output | Blocked::OutputMemory | Blocked::OwnRequests { .. }) => {
                        (Next::Pause, blocked)
                    }
                    _ => (Next::Read, blocked),
                }
            }
        };

        state.blocked = blocked;
        next
    }

    /// Continues sending after a full socket has become writable. Returns false if the socket
    /// filled up again.
    pub fn flush_rest(&self) -> bool {
        self.state.lock().output.set_writable();
        self.flush();
        self.state.lock().output.status() != SendStatus::Full
    }

    /// Whether the connection has been idle for too long. Called periodically. An established
    /// connection is covered by its session timeout instead. Others get `patience` to send their
    /// handshake or, when closing, to read more of the remaining responses.
    pub fn is_idle_too_long(&self, now: Instant, patience: Duration) -> bool {
        let mut state = self.state.lock();
        let is_finishing = state.lifecycle == Lifecycle::Finishing;
        let patience = match state.output.status() {
            SendStatus::Ended => LINGER,
            _ if is_finishing || state.phase == Phase::New => patience,
            _ => return false,
        };
        state.output.measure_idle_time(now) >= patience
    }

    /// Records why the connection is blocked, for a wait that the task has found outside a batch.
    pub fn set_blocked(&self, blocked: Blocked) {
        self.state.lock().blocked = Some(blocked);
    }

    /// Records that memory is reserved for a large request, and that the client must now send the
    /// body.
    pub fn begin_transfer(&self) {
        let mut state = self.state.lock();
        state.blocked = None;
        state.transfer = Some(Transfer::default());
    }

    /// Records that a part of the large request has arrived.
    pub fn advance_transfer(&self, bytes: usize) {
        if let Some(transfer) = &mut self.state.lock().transfer {
            transfer.received_bytes += bytes as u64;
        }
    }

    /// Records that the large request is consumed.
    pub fn end_transfer(&self) {
        self.state.lock().transfer = None;
    }

    /// Whether the client holds input memory and makes no progress, through its own fault. Called
    /// periodically.
    ///
    /// While the server makes the connection wait, each call starts the measurement anew. A full
    /// socket is the client's fault, whatever else the connection waits for.
    pub fn is_transfer_stalled(&self, now: SessionTime) -> bool {
        let state = &mut *self.state.lock();
        let waits_for_server = state.output.status() != SendStatus::Full
            && (state.is_kept_waiting() || state.blocked == Some(Blocked::Throttle));
        let is_excused = state.is_closed() || waits_for_server;
        let Some(transfer) = &mut state.transfer else {
            return false;
        };

        if is_excused {
            *transfer = Transfer::default();
        }

        let polled_until = self.outbox.watermark.polled_until().unwrap_or(now);
        transfer.check_stalled(state.output.sent_bytes(), now, polled_until)
    }

    /// Why the connection's next request is waiting.
    pub fn blocked(&self) -> Option<Blocked> {
        self.state.lock().blocked
    }

    /// Whether the server is not reading this connection because its requests are waiting, through
    /// no fault of the client.
    pub fn is_kept_waiting(&self) -> bool {
        self.state.lock().is_kept_waiting()
    }

    pub fn phase(&self) -> Phase {
        self.state.lock().phase
    }

    /// Sends pending output, unless another thread is sending or the member's lease has run out.
    /// Wakes the connection's task if output remains.
    ///
    /// Kills the connection if a send fails, or if the client has left too much output unread.
    /// Shuts down the sending side once a closing connection has sent everything.
    pub fn flush(&self) {
        let mut state = self.state.lock();
        if !state.output.begin_flush() && !state.is_closed() {
            let unsent_bytes = state.output.len();
            state.set_end_reason(ConnectionState::NotReading);
            state.kill();
            wake(state);
            tracing::warn!(remote = %self.remote, unsent_bytes, "closing a connection: client is not reading its responses");
            return;
        }

        let mut sends = 0;
        while !state.is_closed() {
            // The lease is checked before each send, because any frame restarts the client's timer.
            let lacks_lease = state.output.is_sendable()
                && state
                    .timeout()
                    .is_some_and(|timeout| !self.gate.has_lease(timeout));
            if lacks_lease {
                return hold_output(state);
            }

            let last = state.lifecycle == Lifecycle::Finishing;
            let Some(mut segments) = state.output.start_send() else {
                if last && state.output.try_end() {
                    drop(state);
                    self.sink.end();
                }
                return;
            };

            // The system call runs without the lock. The next iteration sends what other threads
            // append meanwhile.
            drop(state);
            let sent = segments.send(&*self.sink, last);
            state = self.state.lock();
            sends += 1;

            match sent {
                Ok(progress) if !state.is_closed() => {
                    state.output.finish_send(segments, progress, sends)
                }
                _ => {
                    state.set_end_reason(ConnectionState::Reset);
                    state.kill();
                }
            }

            let is_drained = state.output.is_empty() && state.lifecycle != Lifecycle::Finishing;
            let may_unblock = state.blocked.is_some() && is_drained;
            if state.output.status() != SendStatus::Idle || may_unblock {
                return wake(state);
            }
        }
    }
}

/// Leaves the output to the connection's task, which waits for the gate.
#[cold]
fn hold_output(mut state: MutexGuard<'_, ClientState>) {
    state.output.update_charge();
    if state.blocked.replace(Blocked::Quorum) != Some(Blocked::Quorum) {
        wake(state);
    }
}

/// Wakes the connection's task after releasing the lock.
fn wake(mut state: MutexGuard<'_, ClientState>) {
    let waker = state.waker.take();
    drop(state);
    if let Some(waker) = waker {
        waker.wake();
    }
}

impl liveness::Connection for Client {
    fn watermark(&self) -> &PollWatermark {
        &self.outbox.watermark
    }

    fn heard_at(&self) -> SessionTime {
        self.heard_at.load(Ordering::Relaxed)
    }

    fn is_kept_waiting(&self) -> bool {
        self.state.lock().is_kept_waiting()
    }

    fn is_waiting_or_reading(&self) -> bool {
        let mut state = self.state.lock();
        if state.output.status() != SendStatus::Full {
            return state.is_kept_waiting();
        }
        state.output.check_progress(&*self.sink)
    }
}

/// The handshake, in the order of its steps.
impl ClientState {
    #[inline]
    pub fn phase(&self) -> Phase {
        self.phase
    }

    /// Records the connect request. No other request is processed until the connection is
    /// established.
    pub fn begin_handshake(&mut self, pending: PendingHandshake) {
        self.phase = Phase::Connecting;
        self.handshake = Some(Box::new(pending));
    }

    /// Whether a connect request has no response yet.
    pub fn has_handshake(&self) -> bool {
        self.handshake.is_some()
    }

    /// The handshake that the connection's task must have the pipeline poll. `None` if the
    /// handshake has a response or waits for the quorum, or if the connection is closing.
    #[inline]
    pub fn waiting_handshake(&self) -> Option<PendingHandshake> {
        let pending = self.handshake.as_deref()?;
        (self.queue.is_empty() && self.is_open()).then_some(*pending)
    }

    /// Has the connection's task start the handshake again. No response from the leader may be
    /// outstanding.
    pub fn repeat_handshake(&mut self) {
        self.drop_queue();
        self.wake();
    }

    /// Repeats a handshake that the leader has contested, because the session may have resumed at
    /// another member after this handshake arrived. Closes the connection instead if the client may
    /// have given this handshake up.
    pub fn contest_handshake(&mut self) {
        match &mut self.handshake {
            Some(pending) if !pending.may_be_abandoned() => {
                pending.applied = None;
                self.repeat_handshake();
            }
            _ => {
                self.finish();
                self.wake();
            }
        }
    }

    /// Records the last zxid that the client has seen, but none beyond the tree's.
    pub fn set_zxid_seen(&mut self, zxid: Zxid, tree: &Tree) {
        self.zxid_seen = zxid.min(tree.last_zxid());
    }

    /// Makes this connection, whose id is `conn`, the one that serves the session.
    pub fn attach(&mut self, conn: ConnId, session: Arc<Session>) {
        self.replaces = session.attach(conn);
        self.session = Some(session);
    }

    /// Records that the connect request has its response.
    pub(crate) fn end_handshake(&mut self) {
        self.handshake = None;
    }

    /// The session's previous connection, which must be closed before this one is established.
    pub fn replaces(&self) -> Option<ConnId> {
        self.replaces
    }

    /// Begins to process the requests of the attached session.
    pub fn establish(&mut self) {
        self.replaces = None;
        self.phase = Phase::Established;
    }
}

impl ClientState {
    #[inline]
    pub fn session(&self) -> Option<&Arc<Session>> {
        self.session.as_ref()
    }

    /// The connection's authenticated identities.
    #[inline]
    pub fn ids(&self) -> &Arc<[Id]> {
        &self.ids
    }

    /// Adds the identities that are new. Returns false, and adds none, if the connection would have
    /// too many.
    pub fn try_add_ids(&mut self, proved: &[Id]) -> bool {
        let is_new = |id: &&Id| !self.ids.contains(id);
        let all = || self.ids.iter().chain(proved.iter().filter(is_new));
        let bytes = |id: &Id| size_of::<Id>() + id.scheme.len() + id.id.len();
        if all().map(bytes).sum::<usize>() > IDS_BYTES_MAX {
            return false;
        }

        self.ids = all().cloned().collect();
        true
    }

    /// Returns the zxid for a response that has no transaction, and records that a zxid was sent.
    /// That zxid is the last applied one, or the one that the client had seen if that is higher.
    ///
    /// Java's learners reject a client that has seen the start of an epoch without transactions,
    /// such as 0x500000000. So such a zxid is sent only to a client that has already seen it
    /// elsewhere.
    #[inline]
    pub fn response_zxid(&mut self, tree: &Tree) -> Zxid {
        self.has_sent_zxid = true;
        tree.applied_zxid().max(self.zxid_seen)
    }

    /// Returns the zxid for a response to setWatches: the zxid that the client had seen when
    /// connecting, until another response has carried this server's zxid.
    ///
    /// A client that reconnects sends its watches first, in several packets. If one is refused, the
    /// next attempt must compare that packet's watches with the same zxid, so these responses do
    /// not advance the client's zxid.
    pub fn set_watches_zxid(&mut self, tree: &Tree) -> Zxid {
        if self.has_sent_zxid {
            self.response_zxid(tree)
        } else {
            self.zxid_seen
        }
    }

    /// Records that a response carries the zxid of its transaction.
    #[inline]
    pub fn mark_zxid_sent(&mut self) {
        self.has_sent_zxid = true;
    }

    /// The session's timeout. `None` before the handshake is complete.
    #[inline]
    pub fn timeout(&self) -> Option<Duration> {
        self.session.as_ref().map(|session| session.timeout())
    }

    /// Records why a batch has stopped taking requests, or that nothing has blocked it.
    #[inline]
    pub fn set_blocked(&mut self, blocked: Option<Blocked>) {
        self.blocked = blocked;
    }

    /// Whether the slow log is timing a request that waits in the receive buffer.
    #[inline]
    pub fn is_input_waiting(&self) -> bool {
        self.waits.input.is_some()
    }

    /// Records that the lease has run out while the gate holds the connection, and returns when
    /// that was first recorded. Returns `None`, and records nothing, if the connection is not held.
    pub fn note_lapsed_lease(&mut self, now: SessionTime) -> Option<SessionTime> {
        let is_held = self.blocked == Some(Blocked::Quorum);
        is_held.then(|| *self.lease_lapsed_at.get_or_insert(now))
    }

    /// Whether the connection is blocked through no fault of the client, so that the client's
    /// silence must not count against the session.
    fn is_kept_waiting(&self) -> bool {
        match self.blocked {
            Some(
                Blocked::Quorum
                | Blocked::InputMemory { .. }
                | Blocked::OutputMemory
                | Blocked::Admission { .. }
                | Blocked::Cpu,
            ) => true,
            Some(Blocked::OwnRequests { .. }) => !self.queue.is_empty(),
            // As in Java, the throttle does not stop a session's clock.
            Some(Blocked::Output | Blocked::Throttle) | None => false,
        }
    }

    /// Records why the connection is about to end. The first reason wins, and a connection that is
    /// already closing takes none.
    pub fn set_end_reason(&mut self, reason: ConnectionState) {
        if self.is_open() {
            self.end_reason.get_or_insert(reason);
        }
    }

    /// Why the connection has ended. Call when its task ends.
    pub(crate) fn end_reason(&self) -> ConnectionState {
        match self.end_reason {
            Some(reason) => reason,
            None if self.is_open() => ConnectionState::Closed,
            None => ConnectionState::Rejected,
        }
    }

    #[inline]
    pub fn is_open(&self) -> bool {
        self.lifecycle == Lifecycle::Open
    }

    /// Whether the connection accepts further requests. False once a frame that closes the
    /// connection has been read: later input is ignored.
    #[inline]
    pub fn takes_requests(&self) -> bool {
        self.is_open() && !self.queue.ends_with_close()
    }

    /// Whether the connection's own requests and output allow another request. Otherwise returns
    /// what to wait for: the client to read, if no request is queued, or else the queued requests.
    #[inline]
    pub(crate) fn check_backpressure(&self, input: UnreadInput) -> Result<(), Blocked> {
        // Clients almost never send while their session is being created, so usually the task need
        // not be woken.
        let is_connecting = self.phase == Phase::Connecting && input == UnreadInput::Present;
        let is_backpressured = self.output.is_backpressured(self.queue.read_bytes());

        if is_backpressured && self.queue.is_empty() {
            return Err(Blocked::Output);
        }

        let waits_for_own_requests = is_backpressured
            || is_connecting
            || self.queue.is_full()
            || self.queue.ends_with_close();
        if waits_for_own_requests {
            let pending = self.queue.len().max(1);
            return Err(Blocked::OwnRequests { pending });
        }
        Ok(())
    }

    /// The output buffer, for appending whole frames.
    #[inline]
    pub fn out(&mut self) -> &mut Vec<u8> {
        self.output.tail()
    }

    /// Wakes the connection's task in cases where no flush would.
    pub fn wake(&mut self) {
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }

    /// Drops the queued requests. The writes among them still take effect, and the session's next
    /// connection waits for them.
    fn drop_queue(&mut self) {
        if let Some(session) = &self.session
            && self.queue.has_writes()
        {
            session.mark_orphaned_writes();
        }
        self.queue = RequestQueue::default();
    }

    fn is_closed(&self) -> bool {
        self.lifecycle == Lifecycle::Closed
    }

    fn close_after_output(&mut self) {
        if self.is_open() {
            self.lifecycle = Lifecycle::Finishing;
        }
    }

    /// Drops the queued requests, and closes the connection once the output is sent.
    pub fn finish(&mut self) {
        self.close_after_output();
        self.drop_queue();
    }

    /// Closes the connection at once, and drops its requests and its output.
    pub fn kill(&mut self) {
        self.lifecycle = Lifecycle::Closed;
        self.drop_queue();
        self.output.clear();
    }

    /// Sends `bytes` in request order: now, or after the queued requests.
    #[inline]
    pub fn respond_in_order(&mut self, bytes: &[u8]) {
        if self.queue.is_empty() {
            self.out().extend_from_slice(bytes);
        } else {
            self.queue.push_back(Waiting::Ready(bytes.into()));
        }
    }

    /// Closes the connection after the responses to the queued requests.
    pub fn close_in_order(&mut self) {
        if self.queue.is_empty() {
            self.finish();
        } else {
            self.queue.push_back(Waiting::Close);
        }
    }
}
