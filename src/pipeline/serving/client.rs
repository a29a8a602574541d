//! The pipeline's side of a connection: what it waits for, in order, and what it is to be sent.
//!
//! A session's order is kept here. A read with no unfinished write before it is answered on the spot; one behind
//! a write waits in the queue, and is answered by whoever applies that write, before anything later is applied.
//!
//! Its lock is one of those in [`super`].

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicUsize, Ordering};
use std::task::Waker;
use std::time::{Duration, Instant};

use smallvec::SmallVec;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::hooks;
use crate::locks::{Mutex, MutexGuard};
use crate::mistake::{Mistake, makes};

use super::admission::Held;
use super::client_stats::ClientStats;
use super::events::Untaken;
use super::kept::{Kept, Share};
use super::line::InLine;
use super::outbox::Outbox;
use super::sasl::Exchange;
use super::too_long::TooLong;
use crate::auth::Id;
use crate::ids::{ConnId, Zxid};
use crate::ops::{Read, Write};
use crate::proto::ErrorCode;
use crate::session::Session;
use crate::tree::Tree;

/// A way to send that may be used from any thread and never blocks.
pub trait Sink: Send + Sync {
    /// After the `last` bytes comes [`Sink::end`].
    fn try_send(&self, bytes: &[u8], last: bool) -> io::Result<usize>;

    /// The other side sees the end of what is sent.
    fn end(&self);

    /// Bytes on their way that the other side has not taken yet.
    fn under_way(&self) -> usize {
        0
    }

    /// Whether nobody between the two can read along.
    fn is_secure(&self) -> bool {
        false
    }
}

/// Something whose answer is still to come.
pub(in crate::pipeline) enum Waiting {
    /// The handshake, until its session exists.
    Connect { timeout_ms: i32, legacy: bool },
    Write {
        xid: i32,
        op: Write,
        /// A learner's: by this number the leader knows it, and its transaction has it.
        number: i32,
        since: Instant,
        /// A learner's; elsewhere the transaction has it.
        held: Held,
        /// The error for the client if the leader refuses the request: the leader does not know every reason.
        refused_as: Option<ErrorCode>,
        /// The request, if the answer needs it.
        asked: Option<Box<[u8]>>,
        /// The length of the request.
        bytes: usize,
    },
    Read {
        xid: i32,
        op: Read,
        /// Most are short, and then need no allocation that another thread has to free.
        body: SmallVec<[u8; 64]>,
        ids: Arc<[Id]>,
        since: Instant,
        held: Held,
        /// How much it counts towards `OUT_BYTES_HIGH`.
        bytes: usize,
    },
    /// The leader's word that all before it is delivered here.
    Sync {
        xid: i32,
        body: Box<[u8]>,
        since: Instant,
        held: Held,
        synced: bool,
    },
    /// An empty transaction behind the writes of the session's last connection. The client hears nothing of it.
    EarlierWrites { number: i32 },
    /// The end of a session that only this server knows.
    CloseLocal { xid: i32, since: Instant },
    /// Not even looked at, but answered in its turn.
    Refused {
        xid: i32,
        err: ErrorCode,
        since: Instant,
        held: Held,
    },
    /// Bytes that were ready before their turn came.
    Ready(Box<[u8]>),
    /// Nothing after this is answered.
    Close,
}

impl Waiting {
    /// How much it counts towards `OUT_BYTES_HIGH`.
    fn bytes(&self) -> usize {
        match self {
            Waiting::Read { bytes, .. } if !makes(Mistake::ReadsPileUp) => *bytes,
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

/// How much more than they counted the reads cost that wait at the same time. Their nodes may grow meanwhile.
#[derive(Default)]
pub(super) struct Overrun {
    bytes: usize,
    since: Option<Instant>,
}

impl Overrun {
    /// Counts `more` for a read that came at `came`, and returns the sum.
    pub fn add(&mut self, more: usize, came: Instant) -> usize {
        if self.since.is_none_or(|since| came > since) {
            (self.bytes, self.since) = (0, Some(Instant::now()));
        }
        self.bytes += more;
        self.bytes
    }
}

/// Output that waits before `out`.
enum Piece {
    Bytes(Vec<u8>),
    Events(Untaken),
}

/// How far the connection is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// The first frame has not come.
    New,
    /// It waits for its session; nothing more is read until then.
    Connecting,
    Established,
}

pub(in crate::pipeline) struct State {
    pub phase: Phase,
    pub session: Option<Arc<Session>>,
    /// The session's connection before this one, until this one has ended it.
    pub replaces: Option<ConnId>,
    pub ids: Arc<[Id]>,
    /// The last zxid that the client had seen when it connected.
    pub zxid_seen: Zxid,
    /// A request that is being read past.
    pub too_long: Option<TooLong>,
    /// Its SASL exchange, while the next token is awaited.
    pub sasl: Option<Exchange>,
    pub queue: VecDeque<Waiting>,
    pub in_line: InLine,
    /// Its requests were slow in its last turn.
    pub was_slow: bool,
    /// The next request is a read that is too long for the queue. It stays in the input until that is empty.
    pub has_long_read: bool,
    /// It is one of the few connections whose waiting reads may count more than `WAITING_BYTES_LOW`.
    heavy_reader: Option<OwnedSemaphorePermit>,
    overrun: Overrun,
    /// On a learner: the last number and the bytes of the writes that were dropped from the queue.
    pub abandoned: Option<(i32, usize)>,
    /// Of the reads in the queue with their answers, and of syncs.
    waiting_bytes: usize,
    /// The writes in the queue: their total length, and no less than the length of each.
    writes_bytes: usize,
    longest_write_bytes: usize,
    /// Output that the socket did not take, from `left_at` on. It is sent before `out`.
    left: Vec<u8>,
    left_at: usize,
    /// Output between `left` and `out`, if a long transaction had events for this connection.
    between: VecDeque<Piece>,
    between_bytes: usize,
    out: Vec<u8>,
    /// Of the last read that was answered. Nothing else is handled while a long one is unsent.
    answer_bytes: usize,
    sent_bytes: u64,
    /// A thread is writing to the socket, outside the lock.
    sending: bool,
    /// The last flush left output for the connection's task.
    has_more: bool,
    /// The unsent bytes that [`Kept`] was told of.
    untaken: usize,
    /// The socket takes nothing. The connection's task waits for room, and nobody else tries.
    is_full: bool,
    /// How much was sent and how much was under way when the full socket was last looked at.
    seen: (u64, usize),
    /// The connection ends after the unsent output.
    finishing: bool,
    /// The client was told so.
    ended: bool,
    /// Since when it is seen to do nothing; anything that is sent sets it back.
    still_since: Option<Instant>,
    /// Nothing is sent or answered any more.
    dead: bool,
    /// In the list of those to flush after the current batch.
    pub is_to_flush: bool,
    /// The task waits for something other than its socket, and has to be woken.
    paused: bool,
    waker: Option<Waker>,
}

/// A reader that takes this many bytes without reading, beside one answer however long, is not served any further.
const OUT_BYTES_MAX: usize = 64 << 20;
/// With this many bytes unsent, or to be answered behind a write, nothing more of the connection is handled.
const OUT_BYTES_HIGH: usize = 1 << 20;
/// Most requests are shorter, and are not looked at before all of them is there.
const UNREAD_BYTES_HIGH: usize = 64 << 10;
/// Requests of one connection that may wait for writes before it.
const QUEUE_MAX: usize = 4096;
/// Each connection may have reads that count this much behind its writes.
const WAITING_BYTES_LOW: usize = 128 << 10;
/// Waiting reads may cost so many times more than they may count. Work beyond that counts for a limit of all connections.
const OVERRUN_TIMES: usize = 8;
/// A buffer that grew beyond this is given back rather than kept.
const SPARE_BYTES_MAX: usize = 256 << 10;
/// Sends of one flush. The connection's task may add answers as quickly as another thread sends them.
const SENDS_MAX: usize = 4;
/// For the other side to close after the last word.
const LINGER: Duration = Duration::from_secs(1);

pub struct Client {
    pub id: ConnId,
    pub remote: SocketAddr,
    /// Wall clock at which it connected.
    pub since_ms: i64,
    /// When it last said something, on the clock of sessions.
    heard_at_ms: AtomicI64,
    pub stats: ClientStats,
    /// It asked which of ClickHouse Keeper's extensions there are, and reads answers in that way.
    pub is_extended: AtomicBool,
    sink: Box<dyn Sink>,
    outbox: Arc<Outbox>,
    untaken: Arc<Kept>,
    unread: Arc<Kept>,
    /// The unread bytes that it was told of.
    unread_bytes: AtomicUsize,
    state: Mutex<State>,
}

/// What the task of the connection has to do next.
#[derive(Debug, PartialEq, Eq)]
pub enum Next {
    Read,
    /// Bytes are left that the socket does not take.
    AwaitWritable,
    /// There is more to send, after other connections had their turn.
    SendOn,
    /// Too much is unanswered or unsent; a wake-up comes.
    Pause,
    /// All was said: the other side closes next. Closing first, with input unread, would reset the connection and
    /// could take the last answer along.
    AwaitEnd,
    Close,
}

impl Client {
    pub(in crate::pipeline) fn new(
        id: ConnId,
        remote: SocketAddr,
        since_ms: i64,
        ids: Arc<[Id]>,
        sink: Box<dyn Sink>,
        outbox: Arc<Outbox>,
        [untaken, unread]: [Arc<Kept>; 2],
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
            in_line: InLine::No,
            was_slow: false,
            has_long_read: false,
            heavy_reader: None,
            overrun: Overrun::default(),
            abandoned: None,
            replaces: None,
            waiting_bytes: 0,
            writes_bytes: 0,
            longest_write_bytes: 0,
            left: Vec::new(),
            left_at: 0,
            between: VecDeque::new(),
            between_bytes: 0,
            out: Vec::new(),
            answer_bytes: 0,
            sent_bytes: 0,
            sending: false,
            has_more: false,
            untaken: 0,
            is_full: false,
            seen: (0, 0),
            finishing: false,
            ended: false,
            still_since: None,
            dead: false,
            is_to_flush: false,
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
            untaken,
            unread,
            unread_bytes: AtomicUsize::new(0),
            state: Mutex::new(state),
        }
    }

    pub(in crate::pipeline) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    pub fn session(&self) -> Option<Arc<Session>> {
        self.state.lock().session.clone()
    }

    /// Its identities.
    pub fn ids(&self) -> Arc<[Id]> {
        self.state.lock().ids.clone()
    }

    pub(super) fn heard_at_ms(&self) -> i64 {
        self.heard_at_ms.load(Ordering::Relaxed)
    }

    pub(super) fn is_heard(&self, now_ms: i64) {
        self.heard_at_ms.store(now_ms, Ordering::Relaxed);
    }

    /// Of the thread that serves it.
    pub fn outbox(&self) -> &Arc<Outbox> {
        &self.outbox
    }

    pub fn is_secure(&self) -> bool {
        self.sink.is_secure()
    }

    pub fn queued(&self) -> usize {
        self.state.lock().queue.len()
    }

    /// Ends the connection without sending anything more.
    pub fn kill(&self) {
        let mut state = self.state.lock();
        state.dead = true;
        wake(state);
    }

    /// The same, and drops the unsent output.
    pub(in crate::pipeline) fn give_up(&self) {
        let mut state = self.state.lock();
        state.kill();
        self.note_untaken(&mut state);
        wake(state);
        self.keeps_unread(0);
    }

    /// Notes how many bytes of requests are kept unhandled. True if they are many, and more than before.
    pub(super) fn keeps_unread(&self, bytes: usize) -> bool {
        let now = if bytes > UNREAD_BYTES_HIGH { bytes } else { 0 };
        if now == self.unread_bytes.load(Ordering::Relaxed) {
            return false;
        }
        let before = self.unread_bytes.swap(now, Ordering::Relaxed);
        self.unread.change(self.id, before, now);
        now > before
    }

    pub fn wake(&self) {
        wake(self.state.lock());
    }

    /// Raw text, then the end: for four-letter words.
    pub fn finish_with(&self, text: Vec<u8>) {
        let mut state = self.state.lock();
        match state.out.is_empty() {
            true => state.out = text,
            false => state.out.extend_from_slice(&text),
        }
        state.finishing = true;
    }

    /// Looked at by the connection's task before it waits; remembers whom to wake. `has_unread`: it holds input that
    /// was not taken.
    pub fn next(&self, waker: &Waker, has_unread: bool) -> Next {
        let mut state = self.state.lock();
        if !state.waker.as_ref().is_some_and(|w| w.will_wake(waker)) {
            state.waker = Some(waker.clone());
        }
        state.paused = false;
        if state.dead {
            return Next::Close;
        }
        if state.is_full {
            return Next::AwaitWritable;
        }
        if state.has_more || !state.between.is_empty() {
            return Next::SendOn;
        }
        if state.finishing {
            return Next::AwaitEnd;
        }
        // While its session begins a client says nothing, nearly always: then it need not be woken either.
        let connecting = state.phase == Phase::Connecting && has_unread;
        state.paused = !state.takes_requests() || connecting || state.has_enough();
        if state.paused {
            Next::Pause
        } else {
            Next::Read
        }
    }

    /// The socket takes something again. False when that was not enough for all.
    pub fn flush_rest(&self) -> bool {
        self.state.lock().is_full = false;
        self.flush();
        !self.state.lock().is_full
    }

    /// Asked from time to time. Of a connection with a session the session tells whether somebody is there; others
    /// have this `patience`: to begin one, and after its end to take some more of the last answers.
    pub fn outstays(&self, now: Instant, patience: Duration) -> bool {
        let mut state = self.state.lock();
        let patience = match state.ended {
            _ if state.finishing && makes(Mistake::UntakenAnswersStay) => return false,
            true => LINGER,
            false if state.finishing || state.phase == Phase::New => patience,
            false => return false,
        };
        now - *state.still_since.get_or_insert(now) >= patience
    }

    /// Waits for an answer before more is read, if there is one to wait for.
    pub fn pause_if_waiting(&self) -> bool {
        let mut state = self.state.lock();
        state.paused = !state.queue.is_empty();
        state.paused
    }

    pub fn set_in_line(&self, in_line: InLine) {
        self.state.lock().in_line = in_line;
    }

    /// It is not read, and not for its own sake: requests of it wait.
    pub fn is_kept_waiting(&self) -> bool {
        self.state.lock().keeps_waiting()
    }

    /// Asked from time to time. What a client says may wait behind more than is read ahead: it is alive all the same while it
    /// waits for answers, or takes them.
    pub fn waits_or_takes(&self) -> bool {
        let mut state = self.state.lock();
        if !state.is_full {
            return state.keeps_waiting();
        }
        let seen = (state.sent_bytes, self.sink.under_way());
        std::mem::replace(&mut state.seen, seen) != seen
    }

    pub fn phase(&self) -> Phase {
        self.state.lock().phase
    }

    /// Sends what there is, unless another thread is sending. The connection's task is woken for what is left.
    pub fn flush(&self) {
        let mut spare = SPARE.take();
        let mut state = self.state.lock();
        state.is_to_flush = false;
        state.has_more = false;
        let mut sends = 0;
        if state.is_full {
            self.note_untaken(&mut state);
        }
        while !state.sending && !state.is_full && !state.dead {
            let mut at = 0;
            if !state.left.is_empty() {
                spare = std::mem::take(&mut state.left);
                at = std::mem::take(&mut state.left_at);
            } else if !state.between.is_empty() {
                state.take_between(&mut spare);
            } else if !state.out.is_empty() {
                std::mem::swap(&mut state.out, &mut spare);
            } else {
                if state.finishing && !state.ended {
                    state.ended = true;
                    drop(state);
                    self.sink.end();
                }
                break;
            }
            state.sending = true;
            let last = state.finishing && state.between.is_empty() && state.out.is_empty();
            drop(state);

            let sent = self.send(&spare[at..], last);

            state = self.state.lock();
            state.sending = false;
            match sent {
                Ok(n) => {
                    if n > 0 {
                        state.still_since = None;
                    }
                    at += n;
                    state.sent_bytes += n as u64;
                }
                Err(_) => {
                    state.kill();
                    return wake(state);
                }
            }
            if at < spare.len() {
                state.left = spare;
                state.left_at = at;
                state.is_full = true;
                self.note_untaken(&mut state);
                return wake(state);
            }
            spare.clear();
            if state.untaken > 0 {
                self.note_untaken(&mut state);
            }
            sends += 1;
            state.has_more = sends >= SENDS_MAX && !state.out.is_empty();
            if state.has_more || !state.between.is_empty() {
                wake(state);
                break;
            }
            if state.paused && state.out.is_empty() && !state.finishing {
                wake(state);
                break;
            }
        }
        if spare.capacity() <= SPARE_BYTES_MAX {
            SPARE.set(spare);
        }
    }

    fn note_untaken(&self, state: &mut State) {
        let bytes = state.own_bytes();
        let now = match bytes > hooks::scaled(OUT_BYTES_HIGH) {
            true => bytes,
            // The memory of shared events counts once. These connections are listed as ones that keep much memory.
            false => usize::from(!state.between.is_empty()),
        };
        let before = std::mem::replace(&mut state.untaken, now);
        self.untaken.change(self.id, before, now);
    }

    /// Notes memory that this connection shares with others.
    pub(super) fn share(&self, bytes: usize) -> Share {
        self.untaken.share(bytes)
    }

    fn send(&self, bytes: &[u8], last: bool) -> io::Result<usize> {
        let mut at = 0;
        while at < bytes.len() {
            match self.sink.try_send(&bytes[at..], last) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(n) => at += n,
                Err(e) if e.kind() == io::ErrorKind::WouldBlock => break,
                Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
                Err(e) => return Err(e),
            }
        }
        Ok(at)
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        let before = self.state.get_mut().untaken;
        self.untaken.change(self.id, before, 0);
        self.keeps_unread(0);
    }
}

/// Wakes the connection's task, outside of the lock.
fn wake(mut state: MutexGuard<'_, State>) {
    let waker = state.waker.take();
    drop(state);
    if let Some(waker) = waker {
        waker.wake();
    }
}

thread_local! {
    /// An output buffer per thread, so that idle connections hold none.
    static SPARE: std::cell::Cell<Vec<u8>> = const { std::cell::Cell::new(Vec::new()) };
}

impl State {
    /// The zxid of an answer that has no transaction. Java's learners refuse a client that has seen the beginning of an
    /// epoch without transactions. So only a client that has seen it elsewhere is told it.
    pub(super) fn zxid_to_tell(&self, tree: &Tree) -> i64 {
        tree.applied_zxid().max(self.zxid_seen).0
    }

    /// The oldest sync has what it waited for. False if none waits.
    pub(super) fn sync_done(&mut self) -> bool {
        let oldest = self.queue.iter_mut().find_map(|waiting| match waiting {
            Waiting::Sync { synced, .. } if !*synced => Some(synced),
            _ => None,
        });
        oldest.map(|synced| *synced = true).is_some()
    }

    fn keeps_waiting(&self) -> bool {
        self.paused && !self.queue.is_empty() || self.in_line != InLine::No
    }

    pub(in crate::pipeline) fn is_open(&self) -> bool {
        !self.dead && !self.finishing
    }

    /// Nothing that is read after the frame that ends the connection counts.
    pub(super) fn takes_requests(&self) -> bool {
        self.is_open()
            && !matches!(
                self.queue.back(),
                Some(Waiting::Close | Waiting::CloseLocal { .. })
            )
    }

    /// No more of its requests are taken on until some are answered, or some answers are sent.
    pub(super) fn has_enough(&self) -> bool {
        self.unsent() + self.waiting_bytes > hooks::scaled(OUT_BYTES_HIGH)
            || self.queue.len() >= QUEUE_MAX
            || self.has_long_read && !self.queue.is_empty()
    }

    fn unsent(&self) -> usize {
        self.left.len() - self.left_at + self.between_bytes + self.out.len()
    }

    /// The memory of the buffer that answers are appended to. An answer that was refused in the end leaves it as large.
    pub(super) fn buffer_bytes(&self) -> usize {
        self.out.capacity()
    }

    /// The memory of its output, without events that it shares with others.
    pub(in crate::pipeline) fn own_bytes(&self) -> usize {
        let between = self.between.iter().map(|piece| match piece {
            Piece::Bytes(bytes) => bytes.capacity(),
            Piece::Events(events) => events.own_bytes(),
        });
        self.left.capacity() + between.sum::<usize>() + self.out.capacity()
    }

    /// Reads behind a write are all answered at once, before anything later is applied: so no more of them wait than
    /// there is room for their answers.
    pub(super) fn wait_with(&mut self, request: Waiting) {
        self.waiting_bytes += request.bytes();
        if let Waiting::Write { bytes, .. } = request {
            self.writes_bytes += bytes;
            self.longest_write_bytes = self.longest_write_bytes.max(bytes);
        }
        self.queue.push_back(request);
    }

    /// Whether a read that counts `bytes` may wait in the queue. That may take one of the permits.
    pub(super) fn finds_room(&mut self, bytes: usize, permits: &Arc<Semaphore>) -> bool {
        if self.waiting_bytes + bytes <= WAITING_BYTES_LOW || self.heavy_reader.is_some() {
            return true;
        }
        self.heavy_reader = permits.clone().try_acquire_owned().ok();
        self.heavy_reader.is_some()
    }

    /// A read that came at `came` costs so much `more` than it counted. True if that is much by now.
    pub(super) fn overruns(&mut self, more: usize, came: Instant) -> bool {
        let room = match self.heavy_reader {
            Some(_) => OUT_BYTES_HIGH,
            None => WAITING_BYTES_LOW,
        };
        self.overrun.add(more, came) > OVERRUN_TIMES * room
    }

    /// A write of this length has left the queue.
    pub(super) fn write_done(&mut self, bytes: usize) {
        self.writes_bytes -= bytes;
        self.longest_write_bytes = self.longest_write_bytes.min(self.writes_bytes);
    }

    /// What a read counts more because the writes before it may make its answer longer. They seldom do, so only a part
    /// counts: enough to stay far below `OUT_BYTES_MAX`.
    pub(super) fn growth_bytes(&self, op: Read) -> usize {
        match op {
            Read::GetChildren | Read::GetChildren2 | Read::FilteredList | Read::MultiRead => {
                self.writes_bytes / OVERRUN_TIMES
            }
            _ => self.longest_write_bytes / OVERRUN_TIMES,
        }
    }

    /// The oldest that waits, unless it waits for something else than its turn.
    pub(super) fn next_in_turn(&mut self) -> Option<Waiting> {
        if self.waiting_bytes == 0 {
            self.heavy_reader = None;
        }
        self.queue.front().filter(|next| next.has_its_turn())?;
        let next = self.queue.pop_front()?;
        self.waiting_bytes -= next.bytes();
        Some(next)
    }

    /// The output, for appending whole frames.
    pub(super) fn out(&mut self) -> &mut Vec<u8> {
        if self.unsent() > hooks::scaled(OUT_BYTES_MAX) + self.answer_bytes {
            self.kill();
            // Its task may be waiting for a socket that takes nothing any more.
            self.wake();
        }
        if self.out.capacity() == 0 {
            self.out = SPARE.take();
        }
        &mut self.out
    }

    /// Events of a long transaction. Later output comes behind them.
    pub(super) fn put_events(&mut self, events: Untaken) {
        let before = std::mem::take(self.out());
        if self.dead {
            return;
        }
        self.between_bytes += before.len() + events.heard.bytes;
        if !before.is_empty() {
            self.between.push_back(Piece::Bytes(before));
        }
        self.between.push_back(Piece::Events(events));
    }

    /// Moves some of what waits before `out` to the empty buffer `to`.
    fn take_between(&mut self, to: &mut Vec<u8>) {
        let is_all = match self.between.front_mut() {
            Some(Piece::Bytes(bytes)) => {
                std::mem::swap(bytes, to);
                true
            }
            Some(Piece::Events(events)) => {
                events.take(to);
                events.heard.bytes == 0
            }
            None => false,
        };
        if is_all {
            self.between.pop_front();
        }
        self.between_bytes -= to.len();
    }

    /// Wakes the connection's task where no flush would.
    pub(super) fn wake(&mut self) {
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }

    pub(super) fn answered(&mut self, bytes: usize) {
        self.answer_bytes = bytes;
    }

    /// Its writes take effect all the same, and the session's next connection waits for them.
    fn drop_queue(&mut self) {
        let is_write = |waiting: &Waiting| {
            matches!(
                waiting,
                Waiting::Write { .. } | Waiting::EarlierWrites { .. }
            )
        };
        if let Some(session) = &self.session
            && self.queue.iter().any(is_write)
            && !makes(Mistake::NumbersOfClients)
        {
            session.leave_writes();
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

    pub(super) fn finish(&mut self) {
        self.finishing = true;
        self.drop_queue();
    }

    pub(super) fn kill(&mut self) {
        self.dead = true;
        self.drop_queue();
        self.left = Vec::new();
        self.left_at = 0;
        self.between = VecDeque::new();
        self.between_bytes = 0;
        self.out = Vec::new();
    }

    /// Bytes whose turn is now, or after what waits.
    pub(super) fn answer_in_turn(&mut self, bytes: &[u8]) {
        if self.queue.is_empty() {
            self.out().extend_from_slice(bytes);
        } else {
            self.queue.push_back(Waiting::Ready(bytes.into()));
        }
    }

    pub(super) fn close_in_turn(&mut self) {
        if self.queue.is_empty() {
            self.finish();
        } else {
            self.queue.push_back(Waiting::Close);
        }
    }
}
