//! The output of one connection: the unsent responses and watch events, and the state of the
//! socket's sending side.
//!
//! Any thread may append and flush. The buffer lives under the connection's lock, but the system
//! call does not: a flush takes the output with `SendBuffer::start_send`, sends without the lock,
//! and returns the remainder with `SendBuffer::finish_send`.
//!
//! Output is charged to the memory budget only once a socket or the gate has refused some of it, so
//! a client that keeps up costs no atomic operation. Corresponds to `outgoingBuffers` of Java's
//! `NIOServerCnxn`.

use std::task::{Poll, Waker};
use std::time::{Duration, Instant};

use base::hooks;
use datatree::ops::SharedValues;
use datatree::tree::value::response_charge_max;
use jute::frame::HEADER_LEN;

use super::segments::{Progress, Segments};
use super::sink::Sink;
use super::xid64::Xid64;
use crate::events::EventCursor;
use crate::flow::buffer_budget::BufferCharge;

/// Backpressure limit: no further requests are handled while unsent output plus queued reads exceed
/// this.
pub(crate) const OUT_BYTES_HIGH: usize = 1 << 20;
/// Replaces [`OUT_BYTES_HIGH`] while the memory for output is scarce.
const OUT_BYTES_LOW: usize = 16 << 10;
/// A client is disconnected when its unsent output exceeds this, not counting one response of any
/// size. Backpressure does not stop watch events.
const OUT_BYTES_MAX: usize = 64 << 20;
/// Maximum sends per flush. The connection's task may add responses as fast as another thread sends
/// them.
const SENDS_MAX: usize = 4;

/// The state of the socket's sending side.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SendStatus {
    /// The next flush sends.
    Idle,
    /// A thread is sending without the lock, and will also send what is appended meanwhile.
    Sending,
    /// The socket is full. The connection's task waits for writability, and no other thread tries
    /// to send.
    Full,
    /// The last flush left output for the connection's task, so that other connections are not
    /// delayed.
    Yielded,
    /// All output is sent, and the sending side is shut down.
    Ended,
}

/// The unsent output of one connection.
pub struct SendBuffer {
    unsent: Segments,
    status: SendStatus,
    charge: BufferCharge,
    /// The connection is on a list of connections to flush.
    is_scheduled: bool,
    /// Length of the last read response. No further request is handled while a large response is
    /// unsent.
    response_bytes: usize,
    sent_bytes: u64,
    /// `sent_bytes` and [`Sink::under_way`] at the last call of [`SendBuffer::check_progress`].
    last_progress: (u64, usize),
    /// The first call of [`SendBuffer::measure_idle_time`] since bytes were last sent.
    idle_since: Option<Instant>,
    /// Set if the client uses 64-bit xids.
    pub xid64: Option<Box<Xid64>>,
}

impl SendBuffer {
    pub(crate) fn new(charge: BufferCharge) -> SendBuffer {
        SendBuffer {
            unsent: Segments::default(),
            status: SendStatus::Idle,
            charge,
            is_scheduled: false,
            response_bytes: 0,
            sent_bytes: 0,
            last_progress: (0, 0),
            idle_since: None,
            xid64: None,
        }
    }

    pub(crate) fn status(&self) -> SendStatus {
        self.status
    }

    /// The unsent bytes, except those that a thread is sending right now.
    #[inline]
    pub fn len(&self) -> usize {
        self.unsent.len()
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Whether to accept no more requests, given the estimated size of the responses to the queued
    /// requests.
    #[inline]
    pub(crate) fn is_backpressured(&self, queued_bytes: usize) -> bool {
        let bytes = self.len() + queued_bytes;
        bytes > hooks::scaled(OUT_BYTES_HIGH) || bytes > OUT_BYTES_LOW && self.charge.is_scarce()
    }

    /// The memory that only this connection uses. A response that ends as an error still leaves its
    /// buffer grown.
    #[inline]
    pub fn own_bytes(&self) -> usize {
        self.unsent.own_bytes() + self.xid64.as_ref().map_or(0, |xids| xids.own_bytes())
    }

    /// The charged memory that this connection keeps alive, alone or with others.
    pub(crate) fn retained_bytes(&self) -> usize {
        self.unsent.retained_bytes()
    }

    /// The end of the output, for appending whole frames.
    #[inline]
    pub fn tail(&mut self) -> &mut Vec<u8> {
        // A stalled connection would keep the thread's buffer, which may be large, for a few bytes.
        if self.status != SendStatus::Full {
            self.unsent.adopt_spare();
        }
        self.unsent.tail()
    }

    /// Completes the read response that begins at offset `start` of the tail, by inserting the
    /// values that the read did not copy. Returns the full length of the response. Call while the
    /// tree is still locked.
    #[inline]
    pub fn end_response(&mut self, start: usize, values: SharedValues) -> usize {
        let tail = self.unsent.tail();
        self.response_bytes = tail.len() - start + values.bytes();
        if values.bytes() > 0 {
            let (prefix, _) = tail[start..].split_at_mut(HEADER_LEN);
            prefix.copy_from_slice(&((self.response_bytes - HEADER_LEN) as u32).to_be_bytes());
            let account = self.charge.account();
            let values = values.into_iter();
            self.unsent
                .splice(values.inspect(|(_, value)| value.charge_when_detached(account)));
        }
        self.response_bytes
    }

    /// Appends `bytes`, without a copy if the tail is empty.
    pub(crate) fn push_bytes(&mut self, bytes: Vec<u8>) {
        self.response_bytes = bytes.len();
        match self.unsent.tail() {
            tail if tail.is_empty() => *tail = bytes,
            tail => tail.extend_from_slice(&bytes),
        }
    }

    /// Appends this connection's part of the shared events of a large transaction.
    pub fn push_events(&mut self, cursor: EventCursor) {
        cursor.events.charge(self.charge.account());
        self.unsent.push_events(cursor);
    }

    /// Drops the unsent output, and releases its charge.
    pub fn clear(&mut self) {
        self.unsent = Segments::default();
        self.charge.set(0);
    }

    /// Marks the connection as due for a flush. Returns true if the mark is new: the caller must
    /// then add the connection to its list of connections to flush.
    #[inline]
    pub fn schedule_flush(&mut self) -> bool {
        !std::mem::replace(&mut self.is_scheduled, true)
    }

    /// Allows sending again. Call when the full socket has become writable.
    pub(crate) fn set_writable(&mut self) {
        if self.status == SendStatus::Full {
            self.status = SendStatus::Idle;
        }
    }

    /// Prepares a flush: clears the mark of [`SendBuffer::schedule_flush`], and ends a yield. Call
    /// at the start of each flush. Returns false if the socket is full, and the client has so much
    /// unsent output that it must be disconnected.
    #[must_use]
    pub(crate) fn begin_flush(&mut self) -> bool {
        self.is_scheduled = false;
        match self.status {
            SendStatus::Full => {
                self.update_charge();
                return self.len() <= hooks::scaled(OUT_BYTES_MAX) + self.response_bytes;
            }
            SendStatus::Yielded => self.status = SendStatus::Idle,
            SendStatus::Idle | SendStatus::Sending | SendStatus::Ended => {}
        }
        true
    }

    /// Whether there is output that the caller may send.
    pub(crate) fn is_sendable(&self) -> bool {
        self.status == SendStatus::Idle && !self.is_empty()
    }

    /// Takes the unsent output, if there is any and the caller may send it.
    pub(crate) fn start_send(&mut self) -> Option<Segments> {
        if !self.is_sendable() {
            return None;
        }

        self.status = SendStatus::Sending;
        if let Some(xids) = &mut self.xid64 {
            self.unsent.widen(xids);
        }
        Some(self.unsent.take())
    }

    /// Ends a send: takes back what the socket did not accept, and sets the status to full, yielded
    /// or idle. `sends` counts the sends of the current flush, including this one.
    pub(crate) fn finish_send(&mut self, remainder: Segments, progress: Progress, sends: usize) {
        assert_eq!(self.status, SendStatus::Sending);
        if progress.bytes > 0 {
            self.sent_bytes += progress.bytes as u64;
            self.idle_since = None;
        }

        let has_remainder = remainder.len() > 0;
        if has_remainder {
            if let Some(xids) = &mut self.xid64 {
                xids.widened_bytes = remainder.len();
            }
            self.unsent.prepend(remainder);
        }

        let must_yield = has_remainder || (sends >= SENDS_MAX && !self.is_empty());
        self.status = if progress.is_full {
            SendStatus::Full
        } else if must_yield {
            SendStatus::Yielded
        } else {
            SendStatus::Idle
        };

        if has_remainder || self.charge.bytes() > 0 {
            self.update_charge();
        }
    }

    /// Marks the output as ended if all of it is sent. Returns true only that once, and the caller
    /// must then call [`Sink::end`].
    pub(crate) fn try_end(&mut self) -> bool {
        let is_done = self.status == SendStatus::Idle && self.is_empty();
        if is_done {
            self.status = SendStatus::Ended;
        }
        is_done
    }

    pub fn sent_bytes(&self) -> u64 {
        self.sent_bytes
    }

    /// Ready when a large read need no longer wait for memory.
    pub(crate) fn poll_memory(&self, waker: &Waker) -> Poll<()> {
        self.charge.poll_uncontended(waker)
    }

    /// Whether the client has received anything since the last call.
    pub(crate) fn check_progress(&mut self, sink: &dyn Sink) -> bool {
        let now = (self.sent_bytes, sink.under_way());
        std::mem::replace(&mut self.last_progress, now) != now
    }

    /// For how long no bytes were sent. Call periodically: sending does not read the clock.
    pub(crate) fn measure_idle_time(&mut self, now: Instant) -> Duration {
        now - *self.idle_since.get_or_insert(now)
    }

    /// Charges the output that has to wait to the budget. The last response counts for at most
    /// `response_charge_max`.
    pub(crate) fn update_charge(&self) {
        let bytes = if self.is_empty() { 0 } else { self.own_bytes() };
        // A buffer that has grown by doubling takes up to twice the length of its response.
        let response = bytes.min(2 * self.response_bytes);
        let charged = response.min(response_charge_max(self.charge.account()));
        self.charge.set(bytes - response + charged);
    }
}

#[cfg(test)]
mod tests;
