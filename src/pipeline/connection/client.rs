//! The pipeline's side of a connection: the queue of pending requests, and the output buffers.
//!
//! This is where per-session ordering is enforced. A read with no outstanding write before it is served immediately. A
//! read behind a write is queued, and is served by the thread that applies that write, before any later transaction is
//! applied.
//!
//! The crate's documentation gives the lock order.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::task::Waker;
use std::time::{Duration, Instant};

use base::ids::{ConnId, Zxid};
use base::injected_bug::{InjectedBug, is_enabled};
use base::locks::{Mutex, MutexGuard};
use datatree::auth::Id;
use datatree::ops::{Read, Write};
use datatree::session::Session;
use datatree::tree::Tree;
use proto::ErrorCode;
use smallvec::SmallVec;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::client_stats::ClientStats;
use super::outbox::Outbox;
use super::sasl::Exchange;
pub use super::send_buffer::Sink;
use super::send_buffer::{OUT_BYTES_HIGH, SendBuffer, SendStatus};
use crate::flow::buffer_budget::BufferCharge;
use crate::flow::throttle::Held;
use crate::flow::wait_queue::QueuePosition;
use crate::intake::oversized::TooLong;

/// A request whose response is pending.
pub(crate) enum Waiting {
    /// The handshake, waiting for its session.
    Connect { timeout_ms: i32, legacy: bool },
    Write {
        xid: i32,
        op: Write,
        /// Learner only: the number under which the request was forwarded, and which its transaction carries.
        number: i32,
        since: Instant,
        /// Learner only. Elsewhere the queued transaction holds this.
        held: Held,
        /// The error to return if the leader rejects the request, for reasons that only this server knows.
        refused_as: Option<ErrorCode>,
        /// The request body, if it is needed to build the response.
        asked: Option<Box<[u8]>>,
        /// The length of the request.
        bytes: usize,
    },
    Read {
        xid: i32,
        op: Read,
        /// Most reads are short and fit inline, which avoids an allocation that another thread would have to free.
        body: SmallVec<[u8; 64]>,
        ids: Arc<[Id]>,
        since: Instant,
        held: Held,
        /// The estimated cost, counted towards `OUT_BYTES_HIGH`.
        bytes: usize,
    },
    /// Waits for the leader's confirmation, and for all earlier transactions to be delivered here.
    Sync {
        xid: i32,
        body: Box<[u8]>,
        since: Instant,
        held: Held,
        synced: bool,
    },
    /// A barrier: an empty transaction ordered after the writes of the session's previous connection. Has no response.
    EarlierWrites { number: i32 },
    /// A closeSession for a local session.
    CloseLocal { xid: i32, since: Instant },
    /// Rejected without processing. The error is sent in request order.
    Refused {
        xid: i32,
        err: ErrorCode,
        since: Instant,
        held: Held,
    },
    /// An encoded response that waits for earlier responses.
    Ready(Box<[u8]>),
    /// Closes the connection. Later requests get no response.
    Close,
}

impl Waiting {
    /// The bytes that this entry counts towards `OUT_BYTES_HIGH`.
    fn bytes(&self) -> usize {
        match self {
            Waiting::Read { bytes, .. } if !is_enabled(InjectedBug::ReadsPileUp) => *bytes,
            Waiting::Sync { body, .. } => body.len(),
            _ => 0,
        }
    }

    fn has_its_turn(&self) -> bool {
        !matches!(
            self,
            Waiting::Connect { .. }
                | Waiting::Write { .. }
                | Waiting::EarlierWrites { .. }
                | Waiting::Sync { synced: false, .. }
        )
    }
}

/// By how much reads that were queued at the same time exceeded their estimated cost. Znodes may grow while a read is
/// queued.
#[derive(Default)]
pub(crate) struct Overrun {
    bytes: usize,
    since: Option<Instant>,
}

impl Overrun {
    /// Adds `more` for a read that arrived at `came`, and returns the total.
    pub fn add(&mut self, more: usize, came: Instant) -> usize {
        if self.since.is_none_or(|since| came > since) {
            (self.bytes, self.since) = (0, Some(Instant::now()));
        }
        self.bytes += more;
        self.bytes
    }
}

/// The connection's handshake phase.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// The first frame has not arrived.
    New,
    /// Waiting for the session. No further requests are processed until then.
    Connecting,
    Established,
}

pub(crate) struct State {
    pub phase: Phase,
    pub session: Option<Arc<Session>>,
    /// The session's previous connection, until this connection has closed it.
    pub replaces: Option<ConnId>,
    pub ids: Arc<[Id]>,
    /// The last zxid that the client had seen when it connected.
    pub zxid_seen: Zxid,
    /// An oversized request that is being discarded.
    pub too_long: Option<TooLong>,
    /// The SASL exchange in progress, waiting for the next token.
    pub sasl: Option<Exchange>,
    pub queue: VecDeque<Waiting>,
    pub queue_position: QueuePosition,
    /// The connection's last batch of requests was slow.
    pub was_slow: bool,
    /// The next request is a read that is too expensive to queue. The read stays in the receive buffer until the queue
    /// is empty.
    pub has_long_read: bool,
    /// One of the few permits that let queued reads cost more than `WAITING_BYTES_LOW`.
    heavy_reader: Option<OwnedSemaphorePermit>,
    overrun: Overrun,
    /// Learner only: the last request number and the total size of the writes that were dropped from the queue.
    pub abandoned: Option<(i32, usize)>,
    /// Estimated size of the queued reads with their responses, and of the queued syncs.
    waiting_bytes: usize,
    /// Total length of the queued writes, and an upper bound on the length of each.
    writes_bytes: usize,
    longest_write_bytes: usize,
    pub output: SendBuffer,
    /// The connection closes once the output is sent.
    finishing: bool,
    /// The connection is closed: no more output and no more responses.
    dead: bool,
    /// The task is waiting for something other than its socket, and needs an explicit wake-up.
    paused: bool,
    waker: Option<Waker>,
}

/// Maximum length of a connection's request queue.
const QUEUE_MAX: usize = 4096;
/// Any connection may queue reads of this total cost behind its writes.
const WAITING_BYTES_LOW: usize = 128 << 10;
/// Queued reads may cost this many times their allowance. Work beyond that is charged to a server-wide limit.
const OVERRUN_TIMES: usize = 8;
/// How long to wait for the peer to close after the last response.
const LINGER: Duration = Duration::from_secs(1);

pub struct Client {
    pub id: ConnId,
    pub remote: SocketAddr,
    /// Wall-clock time of the connect.
    pub since_ms: i64,
    /// When the client last sent something, on the session clock.
    heard_at_ms: AtomicI64,
    pub stats: ClientStats,
    /// The client has read ClickHouse Keeper's feature flags, and expects responses in Keeper's format.
    pub is_extended: AtomicBool,
    sink: Box<dyn Sink>,
    outbox: Arc<Outbox>,
    /// The charge for the receive buffer. The task owns that buffer, but an eviction must release the charge at once.
    pub(crate) input_charge: BufferCharge,
    state: Mutex<State>,
}

/// What the connection's task must do next.
#[derive(Debug, PartialEq, Eq)]
pub enum Next {
    Read,
    /// The socket is full and output remains.
    AwaitWritable,
    /// There is more to send, after yielding to other connections.
    SendOn,
    /// Backpressure: too many pending requests or unsent bytes. The task will be woken.
    Pause,
    /// All output is sent; wait for the peer to close. Closing first with unread input would reset the connection and
    /// could lose the last response.
    AwaitEnd,
    Close,
}

impl Client {
    pub(crate) fn new(
        id: ConnId,
        remote: SocketAddr,
        since_ms: i64,
        ids: Arc<[Id]>,
        sink: Box<dyn Sink>,
        outbox: Arc<Outbox>,
        [input_charge, output_charge]: [BufferCharge; 2],
    ) -> Client {
        let stats = ClientStats {
            min_latency_ms: AtomicI64::new(i64::MAX),
            ..ClientStats::default()
        };
        stats.last_zxid.store(-1, Ordering::Relaxed);
        stats.last_xid.store(-1, Ordering::Relaxed);
        let state = State {
            phase: Phase::New,
            session: None,
            ids,
            zxid_seen: Zxid::ZERO,
            too_long: None,
            sasl: None,
            queue: VecDeque::new(),
            queue_position: QueuePosition::No,
            was_slow: false,
            has_long_read: false,
            heavy_reader: None,
            overrun: Overrun::default(),
            abandoned: None,
            replaces: None,
            waiting_bytes: 0,
            writes_bytes: 0,
            longest_write_bytes: 0,
            output: SendBuffer::new(output_charge),
            finishing: false,
            dead: false,
            paused: false,
            waker: None,
        };
        Client {
            id,
            remote,
            since_ms,
            heard_at_ms: AtomicI64::new(0),
            stats,
            is_extended: AtomicBool::new(false),
            sink,
            outbox,
            input_charge,
            state: Mutex::new(state),
        }
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    pub fn session(&self) -> Option<Arc<Session>> {
        self.state.lock().session.clone()
    }

    /// The connection's authenticated identities.
    pub fn ids(&self) -> Arc<[Id]> {
        self.state.lock().ids.clone()
    }

    pub(crate) fn heard_at_ms(&self) -> i64 {
        self.heard_at_ms.load(Ordering::Relaxed)
    }

    pub(crate) fn is_heard(&self, now_ms: i64) {
        self.heard_at_ms.store(now_ms, Ordering::Relaxed);
    }

    /// The outbox of the connection's I/O thread.
    pub fn outbox(&self) -> &Arc<Outbox> {
        &self.outbox
    }

    pub fn is_secure(&self) -> bool {
        self.sink.is_secure()
    }

    pub fn queued(&self) -> usize {
        self.state.lock().queue.len()
    }

    /// Closes the connection without sending any more output.
    pub fn kill(&self) {
        let mut state = self.state.lock();
        state.dead = true;
        wake(state);
    }

    /// Like [`Client::kill`], and also frees the unsent output.
    pub(crate) fn give_up(&self) {
        let mut state = self.state.lock();
        state.kill();
        wake(state);
        self.input_charge.set(0);
    }

    pub fn wake(&self) {
        wake(self.state.lock());
    }

    /// Sends raw text and then closes, for four-letter commands.
    pub fn finish_with(&self, text: Vec<u8>) {
        let mut state = self.state.lock();
        state.output.push_bytes(text);
        state.finishing = true;
    }

    /// Called by the connection's task before it waits. Registers the waker. `has_unread`: the task holds unconsumed
    /// input.
    pub fn next(&self, waker: &Waker, has_unread: bool) -> Next {
        let mut state = self.state.lock();
        if !state.waker.as_ref().is_some_and(|w| w.will_wake(waker)) {
            state.waker = Some(waker.clone());
        }
        state.paused = false;
        if state.dead {
            return Next::Close;
        }
        match state.output.status() {
            SendStatus::Full => return Next::AwaitWritable,
            SendStatus::Yielded => return Next::SendOn,
            SendStatus::Idle | SendStatus::Sending | SendStatus::Ended => {}
        }
        if state.finishing {
            return Next::AwaitEnd;
        }
        // Clients almost never send while their session is being created, so usually the task need not pause and be
        // woken.
        let connecting = state.phase == Phase::Connecting && has_unread;
        state.paused = !state.takes_requests() || connecting || state.is_backpressured();
        if state.paused {
            Next::Pause
        } else {
            Next::Read
        }
    }

    /// Call when the socket becomes writable. Returns false if the socket filled up again.
    pub fn flush_rest(&self) -> bool {
        self.state.lock().output.set_writable();
        self.flush();
        self.state.lock().output.status() != SendStatus::Full
    }

    /// Whether the connection has been idle for too long. Called periodically. An established connection is covered by
    /// its session timeout instead. Others get `patience` to send their handshake or, when closing, to read more of the
    /// remaining responses.
    pub fn is_idle_too_long(&self, now: Instant, patience: Duration) -> bool {
        let mut state = self.state.lock();
        let patience = match state.output.status() == SendStatus::Ended {
            _ if state.finishing && is_enabled(InjectedBug::UntakenAnswersStay) => return false,
            true => LINGER,
            false if state.finishing || state.phase == Phase::New => patience,
            false => return false,
        };
        state.output.idle_for(now) >= patience
    }

    /// Pauses reading until the next response, if a request is pending. Returns whether the connection is paused.
    pub fn pause_if_waiting(&self) -> bool {
        let mut state = self.state.lock();
        state.paused = !state.queue.is_empty();
        state.paused
    }

    pub fn set_queue_position(&self, queue_position: QueuePosition) {
        self.state.lock().queue_position = queue_position;
    }

    /// Whether the server is not reading this connection because its requests are waiting, through no fault of the
    /// client.
    pub fn is_kept_waiting(&self) -> bool {
        self.state.lock().keeps_waiting()
    }

    /// Called periodically. A client's pings may be stuck behind more input than the server reads ahead. The client
    /// counts as alive anyway while it is waiting for responses or making progress reading them.
    pub fn waits_or_takes(&self) -> bool {
        let mut state = self.state.lock();
        if state.output.status() != SendStatus::Full {
            return state.keeps_waiting();
        }
        state.output.made_progress(&*self.sink)
    }

    pub fn phase(&self) -> Phase {
        self.state.lock().phase
    }

    /// Sends pending output, unless another thread is sending. Wakes the connection's task if output remains.
    pub fn flush(&self) {
        let mut state = self.state.lock();
        if !state.output.begin_flush() && !state.dead {
            let unsent_bytes = state.output.len();
            state.kill();
            wake(state);
            tracing::warn!(remote = %self.remote, unsent_bytes, "closing a connection: client is not reading its responses");
            return;
        }
        let mut sends = 0;
        while !state.dead {
            let last = state.finishing;
            let Some(mut segments) = state.output.start_send() else {
                if last && state.output.try_end() {
                    drop(state);
                    self.sink.end();
                }
                return;
            };
            drop(state);
            let sent = segments.send(&*self.sink, last);
            state = self.state.lock();
            sends += 1;
            match sent {
                Ok(progress) if !state.dead => state.output.finish_send(segments, progress, sends),
                _ => state.kill(),
            }
            let is_drained = state.output.is_empty() && !state.finishing;
            if state.output.status() != SendStatus::Idle || state.paused && is_drained {
                return wake(state);
            }
        }
    }
}

/// Wakes the connection's task after releasing the lock.
fn wake(mut state: MutexGuard<'_, State>) {
    let waker = state.waker.take();
    drop(state);
    if let Some(waker) = waker {
        waker.wake();
    }
}

impl State {
    /// The zxid for a response that has no transaction. Java's learners reject a client that has seen the start of an
    /// epoch without transactions, so that zxid is sent only to a client that has already seen it elsewhere.
    pub(crate) fn zxid_to_tell(&self, tree: &Tree) -> i64 {
        tree.applied_zxid().max(self.zxid_seen).0
    }

    /// Marks the oldest pending sync as complete. Returns false if there is none.
    pub(crate) fn sync_done(&mut self) -> bool {
        let oldest = self.queue.iter_mut().find_map(|waiting| match waiting {
            Waiting::Sync { synced, .. } if !*synced => Some(synced),
            _ => None,
        });
        oldest.map(|synced| *synced = true).is_some()
    }

    fn keeps_waiting(&self) -> bool {
        self.paused && !self.queue.is_empty() || self.queue_position != QueuePosition::No
    }

    pub(crate) fn is_open(&self) -> bool {
        !self.dead && !self.finishing
    }

    /// False once a frame that closes the connection has been read: later input is ignored.
    pub(crate) fn takes_requests(&self) -> bool {
        self.is_open()
            && !matches!(
                self.queue.back(),
                Some(Waiting::Close | Waiting::CloseLocal { .. })
            )
    }

    /// Backpressure: whether to accept no more requests until some have completed or some output has been sent.
    pub(crate) fn is_backpressured(&self) -> bool {
        self.output.is_backpressured(self.waiting_bytes)
            || self.queue.len() >= QUEUE_MAX
            || self.has_long_read && !self.queue.is_empty()
    }

    /// Queues a request and accounts for its size. The reads behind a write are all served at once, before any later
    /// transaction is applied, so the queue holds only as many as there is room for their responses.
    pub(crate) fn wait_with(&mut self, request: Waiting) {
        self.waiting_bytes += request.bytes();
        if let Waiting::Write { bytes, .. } = request {
            self.writes_bytes += bytes;
            self.longest_write_bytes = self.longest_write_bytes.max(bytes);
        }
        self.queue.push_back(request);
    }

    /// Whether a read with an estimated cost of `bytes` may be queued. May acquire one of the permits.
    pub(crate) fn finds_room(&mut self, bytes: usize, permits: &Arc<Semaphore>) -> bool {
        if self.waiting_bytes + bytes <= WAITING_BYTES_LOW || self.heavy_reader.is_some() {
            return true;
        }
        self.heavy_reader = permits.clone().try_acquire_owned().ok();
        self.heavy_reader.is_some()
    }

    /// Records that a read that arrived at `came` cost `more` than estimated. Returns true if the total is now beyond
    /// this connection's allowance.
    pub(crate) fn overruns(&mut self, more: usize, came: Instant) -> bool {
        let room = match self.heavy_reader {
            Some(_) => OUT_BYTES_HIGH,
            None => WAITING_BYTES_LOW,
        };
        self.overrun.add(more, came) > OVERRUN_TIMES * room
    }

    /// Accounts for a write of this length leaving the queue.
    pub(crate) fn write_done(&mut self, bytes: usize) {
        self.writes_bytes -= bytes;
        self.longest_write_bytes = self.longest_write_bytes.min(self.writes_bytes);
    }

    /// Extra cost charged to a read because earlier writes may enlarge its response. That is rare, so only a fraction
    /// is charged: enough to stay far below `OUT_BYTES_MAX`.
    pub(crate) fn growth_bytes(&self, op: Read) -> usize {
        match op {
            Read::GetChildren | Read::GetChildren2 | Read::FilteredList | Read::MultiRead => {
                self.writes_bytes / OVERRUN_TIMES
            }
            _ => self.longest_write_bytes / OVERRUN_TIMES,
        }
    }

    /// Pops the head of the queue, unless it is waiting for a transaction or a sync.
    pub(crate) fn next_in_turn(&mut self) -> Option<Waiting> {
        if self.waiting_bytes == 0 {
            self.heavy_reader = None;
        }
        self.queue.front().filter(|next| next.has_its_turn())?;
        let next = self.queue.pop_front()?;
        self.waiting_bytes -= next.bytes();
        Some(next)
    }

    /// The output buffer, for appending whole frames.
    pub(crate) fn out(&mut self) -> &mut Vec<u8> {
        self.output.tail()
    }

    /// Wakes the connection's task in cases where no flush would.
    pub(crate) fn wake(&mut self) {
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }

    /// The dropped writes still take effect, and the session's next connection waits for them.
    fn drop_queue(&mut self) {
        let is_write = |waiting: &Waiting| {
            matches!(
                waiting,
                Waiting::Write { .. } | Waiting::EarlierWrites { .. }
            )
        };
        if let Some(session) = &self.session
            && self.queue.iter().any(is_write)
            && !is_enabled(InjectedBug::NumbersOfClients)
        {
            session.mark_orphaned_writes();
        }
        self.heavy_reader = None;
        for waiting in self.queue.drain(..) {
            if let Waiting::Write {
                number,
                held: Some(held),
                ..
            } = waiting
            {
                let before = self.abandoned.map_or(0, |(_, bytes)| bytes);
                self.abandoned = Some((number, before + held.forwarded_bytes()));
            }
        }
    }

    pub(crate) fn finish(&mut self) {
        self.finishing = true;
        self.drop_queue();
    }

    pub(crate) fn kill(&mut self) {
        self.dead = true;
        self.drop_queue();
        self.output.clear();
    }

    /// Sends `bytes` in request order: now, or after the queued requests.
    pub(crate) fn respond_in_order(&mut self, bytes: &[u8]) {
        if self.queue.is_empty() {
            self.out().extend_from_slice(bytes);
        } else {
            self.queue.push_back(Waiting::Ready(bytes.into()));
        }
    }

    pub(crate) fn close_in_order(&mut self) {
        if self.queue.is_empty() {
            self.finish();
        } else {
            self.queue.push_back(Waiting::Close);
        }
    }
}
