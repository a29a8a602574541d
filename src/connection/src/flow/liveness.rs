//! Session liveness: **a session's time runs only while we listen.**
//!
//! A session expires when its client has been silent for the session timeout, and with the session
//! go the client's locks. Silence proves nothing while this server is not reading, so that time
//! does not count. There are five cases:
//!
//! | Why the server does not listen | How that is noticed | What the session gets |
//! |---|---|---|
//! | The connection is under backpressure. | [`Connection::is_kept_waiting`] | one more tick at each expiry check |
//! | The I/O thread is busy. | [`PollWatermark`] | the same, unless the client was silent up to that mark |
//! | An inline log write blocks an I/O thread. | [`Liveness::record_disk_stall`] | the lost time, if connected here |
//! | The whole process is paused. | [`Liveness::detect_process_pause`] | the lost time |
//! | The leader is shutting down. | [`Liveness::suspend_expiry`] | no expiry here: the next leader decides |
//!
//! A session is credited the time that it lost and no more, so frequent pauses cannot keep a dead
//! session alive.
//!
//! Global sessions expire on the leader, which knows nothing of a learner's backpressure or
//! threads. In the first two cases every server therefore also touches the session on behalf of the
//! client: see [`Liveness::must_touch`]. And the leader waits for the reports of members that may
//! still respond to the client: see [`leases::Leases::expiry`].
//!
//! This module only decides, and `session_tracker` acts. Java has no equivalent: a Java server that
//! does not read expires its sessions.

use std::collections::VecDeque;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use base::atomics::{AtomicBool, Ordering};
use base::locks::Mutex;
use base::time::{AtomicTime, SessionClock, SessionTime};
use context::PipelineRole;
use datatree::session::Session;

/// How many pauses are remembered: more than the disk causes during the lifetime of almost any
/// session.
const PAUSES_MAX: usize = 1024;
/// Sessions are checked every second. A gap this long between two checks means that the whole
/// process was paused.
const PROCESS_PAUSE: Duration = Duration::from_secs(2);
/// A new watermark is requested every second. A thread whose watermark is this old is busy.
const BUSY_THREAD: Duration = Duration::from_secs(2);

/// A stored time of zero means none, so earlier readings of the clock are raised to this time.
const EARLIEST: SessionTime = SessionTime::from_millis(1);

/// Decides whether a client's silence counts against its session.
pub struct Liveness {
    tick: Duration,
    /// The recent pauses, newest last.
    pauses: Mutex<VecDeque<Pause>>,
    /// Time of the last check for a process pause; zero before the first.
    checked_at: AtomicTime<SessionClock>,
    is_expiry_suspended: AtomicBool,
}

/// A period in which this server could not read heartbeats.
struct Pause {
    since: SessionTime,
    until: SessionTime,
    /// False for a disk stall, which affects only the sessions that are connected to this server.
    is_whole_process: bool,
}

/// What liveness needs to know about a client connection.
pub trait Connection {
    /// The watermark of the connection's I/O thread.
    fn watermark(&self) -> &PollWatermark;
    /// When input was last read.
    fn heard_at(&self) -> SessionTime;
    /// Whether the server is not reading the connection, through no fault of the client.
    fn is_kept_waiting(&self) -> bool;
    /// Whether the connection is kept waiting, or has a full socket from which the client has read
    /// since the last call. Pings may then be stuck behind more input than the server reads ahead.
    fn is_waiting_or_reading(&self) -> bool;
}

/// What becomes of a session whose client was silent although the server listened.
#[derive(Debug, PartialEq, Eq)]
pub enum Expiry {
    /// A local session has ended.
    EndLocal,
    /// A read-only server forgets the session, which may still be alive on servers that have a
    /// leader.
    Forget,
    /// Another server decides.
    Keep,
    /// A global session has begun to close, and needs a closeSession transaction.
    Close,
    AlreadyClosing,
}

impl Liveness {
    pub fn new(tick: Duration) -> Liveness {
        Liveness {
            tick,
            pauses: Mutex::default(),
            checked_at: AtomicTime::default(),
            is_expiry_suspended: AtomicBool::new(false),
        }
    }

    /// Returns a later deadline for a session that has reached its deadline, if the server may have
    /// missed heartbeats. The session gets at least one tick, in which pending input can be read.
    /// `is_attached` says whether the session is connected to this server. `disk_stall` is the
    /// length so far of a stall that has not ended yet.
    ///
    /// For example, if the process was paused for 5 s since the client was last heard, and the
    /// session has already been given 2 s, the deadline moves by the remaining 3 s.
    pub fn extended_deadline(
        &self,
        session: &Session,
        connection: Option<&impl Connection>,
        is_attached: bool,
        disk_stall: impl FnOnce() -> Duration,
        now: SessionTime,
    ) -> Option<SessionTime> {
        let next_tick = now + self.tick;
        let may_have_missed_ping = connection.is_some_and(|connection| {
            connection.is_kept_waiting() || may_have_unread_ping(connection, session, now)
        });
        if may_have_missed_ping {
            return Some(next_tick);
        }

        let mut lost = self.paused_since(session.silent_since(), is_attached);
        if is_attached {
            lost += disk_stall();
        }
        let owed = lost.saturating_sub(session.given());
        (owed.as_millis() > 0).then(|| next_tick.max(session.expires_at() + owed))
    }

    /// Expires a session whose deadline is not extended, and returns what the caller has to do.
    /// Only the owner may expire a session: the leader or a standalone server, or this server for a
    /// local session.
    pub fn expire(&self, session: &Session, role: PipelineRole) -> Expiry {
        let owns_sessions = matches!(role, PipelineRole::Standalone | PipelineRole::Leading);
        if session.end_local() {
            Expiry::EndLocal
        } else if role == PipelineRole::ReadOnly {
            Expiry::Forget
        } else if !owns_sessions || self.is_expiry_suspended.load(Ordering::Relaxed) {
            Expiry::Keep
        } else if session.begin_closing() {
            Expiry::Close
        } else {
            Expiry::AlreadyClosing
        }
    }

    /// Whether the server must touch the session on behalf of the client, whose heartbeats may be
    /// unread because of backpressure or a busy thread. Call every second.
    pub fn must_touch(connection: &impl Connection, session: &Session, now: SessionTime) -> bool {
        connection.is_waiting_or_reading() || may_have_unread_ping(connection, session, now)
    }

    /// Stops expiring global sessions, because this server is shutting down and no longer receives
    /// heartbeats.
    pub fn suspend_expiry(&self) {
        self.is_expiry_suspended.store(true, Ordering::Relaxed);
    }

    /// Records that an inline log write kept an I/O thread from its sockets.
    pub fn record_disk_stall(&self, until: SessionTime, length: Duration) {
        self.record(Pause {
            since: until - length,
            until,
            is_whole_process: false,
        });
    }

    /// Records a pause if the previous call was long ago. Call before each check of the sessions,
    /// and at least every second. A check that was blocked counts as a pause too.
    pub fn detect_process_pause(&self, now: SessionTime) {
        let before = self.checked_at.swap(now.max(EARLIEST), Ordering::Relaxed);
        if before != SessionTime::ZERO && now - before >= PROCESS_PAUSE {
            self.record(Pause {
                since: before,
                until: now,
                is_whole_process: true,
            });
        }
    }

    fn record(&self, pause: Pause) {
        let mut pauses = self.pauses.lock();
        if pauses.len() >= PAUSES_MAX {
            pauses.pop_front();
        }
        pauses.push_back(pause);
    }

    /// The total length of the pauses after `since`. Disk stalls count only for a session that is
    /// connected to this server.
    fn paused_since(&self, since: SessionTime, is_attached: bool) -> Duration {
        let pauses = self.pauses.lock();
        let newest_first = pauses.iter().rev();
        newest_first
            .take_while(|pause| pause.until > since)
            .filter(|pause| pause.is_whole_process || is_attached)
            .map(|pause| pause.until - pause.since.max(since))
            .sum()
    }
}

/// Whether the client may have sent a heartbeat that its busy thread has not read yet. Silence
/// before the watermark still counts, so a busy thread also detects dead clients, only later.
fn may_have_unread_ping(connection: &impl Connection, session: &Session, now: SessionTime) -> bool {
    let until = connection.watermark().polled_until();
    until.is_some_and(|until| {
        now - until >= BUSY_THREAD && until < connection.heard_at() + session.timeout()
    })
}

/// The time up to which one I/O thread has drained its sockets. The session tracker requests an
/// update every second, and the thread responds after its next poll. A time of zero means none.
#[derive(Default)]
pub struct PollWatermark {
    /// Publishes nothing. The lock of `waker` orders a request and the check for one.
    asked_at: AtomicTime<SessionClock>,
    /// Publishes [`Connection::heard_at`] of the thread's connections.
    polled_until: AtomicTime<SessionClock>,
    waker: Mutex<Option<Waker>>,
}

impl PollWatermark {
    /// Asks the I/O thread to poll its sockets and then advance the watermark to `now`. Does
    /// nothing while an earlier request is unanswered.
    pub fn ask(&self, now: SessionTime) {
        let now = now.max(EARLIEST);
        let asked_at = &self.asked_at;
        let is_first = asked_at.compare_and_set(SessionTime::ZERO, now, Ordering::Relaxed);
        if !is_first {
            return;
        }

        let waker = self.waker.lock().take();
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    /// Ready when an update has been requested.
    pub fn poll_asked(&self, cx: &mut Context<'_>) -> Poll<()> {
        *self.waker.lock() = Some(cx.waker().clone());
        match self.asked_at.load(Ordering::Relaxed) {
            SessionTime::ZERO => Poll::Pending,
            _ => Poll::Ready(()),
        }
    }

    /// Advances the watermark: all input that had arrived by the time of the request has been read.
    pub fn mark_polled(&self) {
        let asked_at = self.asked_at.swap(SessionTime::ZERO, Ordering::Relaxed);
        self.polled_until.store(asked_at, Ordering::Release);
    }

    /// The time up to which the thread has read all input. `None` if no thread has reported yet.
    pub fn polled_until(&self) -> Option<SessionTime> {
        let until = self.polled_until.load(Ordering::Acquire);
        (until != SessionTime::ZERO).then_some(until)
    }
}
