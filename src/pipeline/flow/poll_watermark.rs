//! Records when each I/O thread last drained its sockets. While a thread is busy with other requests, pings sit unread
//! in its sockets, and that must not expire a session.
//!
//! The session tracker periodically requests an update, and the thread responds after its next poll. This module does
//! no I/O.

use std::sync::atomic::{AtomicI64, Ordering};
use std::task::{Context, Poll, Waker};

use base::locks::Mutex;
use datatree::session::Session;

use crate::Pipeline;
use crate::connection::client::Client;

/// Updates are requested every second. A thread whose watermark is this old is considered busy.
const BUSY_MS: i64 = 2000;

/// One per I/O thread. Times are on the session clock; 0 means none.
#[derive(Default)]
pub struct PollWatermark {
    asked_at_ms: AtomicI64,
    polled_until_ms: AtomicI64,
    waker: Mutex<Option<Waker>>,
}

impl PollWatermark {
    pub fn ask(&self, now_ms: i64) {
        let (none, now_ms) = (0, now_ms.max(1));
        let (done, seen) = (Ordering::AcqRel, Ordering::Relaxed);
        let asked = &self.asked_at_ms;
        let is_first = asked.compare_exchange(none, now_ms, done, seen).is_ok();
        let waker = is_first.then(|| self.waker.lock().take()).flatten();
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    /// Ready when an update has been requested.
    pub fn poll_asked(&self, cx: &mut Context<'_>) -> Poll<()> {
        *self.waker.lock() = Some(cx.waker().clone());
        match self.asked_at_ms.load(Ordering::Acquire) {
            0 => Poll::Pending,
            _ => Poll::Ready(()),
        }
    }

    /// Advances the watermark: all input that had arrived by the time of the request has been read.
    pub fn mark_polled(&self) {
        let asked_at_ms = self.asked_at_ms.swap(0, Ordering::AcqRel);
        self.polled_until_ms.store(asked_at_ms, Ordering::Release);
    }

    /// `None` if no thread has reported yet.
    pub fn polled_until_ms(&self) -> Option<i64> {
        let until_ms = self.polled_until_ms.load(Ordering::Acquire);
        (until_ms != 0).then_some(until_ms)
    }
}

impl Pipeline {
    /// Whether the client may have sent a heartbeat that its busy thread has not read yet. Silence before the watermark
    /// still counts, so a busy thread also detects dead clients, only later.
    pub(crate) fn may_have_unread_ping(
        &self,
        client: &Client,
        session: &Session,
        now_ms: i64,
    ) -> bool {
        let until_ms = client.outbox().watermark.polled_until_ms();
        until_ms.is_some_and(|until_ms| {
            let silent_ms = until_ms - client.heard_at_ms();
            now_ms - until_ms >= BUSY_MS && silent_ms < i64::from(session.timeout_ms())
        })
    }
}
