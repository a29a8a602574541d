//! A connection's requests whose responses are pending, in request order.
//!
//! This is where per-session ordering is enforced. A read with no outstanding write before it is
//! served immediately. A read behind a write is queued, and is served by the thread that applies
//! that write, before any later transaction is applied. Queued reads therefore delay all writes of
//! the server, and the queue limits their cost.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Instant;

use base::hooks;
use datatree::auth::Id;
use datatree::ops::{self, Read, Write};
use proto::ErrorCode;
use smallvec::SmallVec;

use super::send_buffer::OUT_BYTES_HIGH;
use crate::flow::admission::{Admission, AdmissionPermit};
use crate::flow::throttle::HeldPermits;
use crate::handshake::SessionTerms;
use crate::job::Job;

/// A connection with this many pending requests is not read.
const REQUESTS_MAX: usize = 4096;
/// Any connection may queue reads of this total cost. More, up to [`OUT_BYTES_HIGH`], is borrowed
/// from admission.
const READ_BYTES_FREE: usize = 128 << 10;
/// Queued reads may cost this many times their allowance. Work beyond that is charged to a
/// server-wide limit.
const OVERRUN_TIMES: usize = 8;
/// The capacity of the resend buffer that an idle and a busy connection retain.
const IDLE_RESEND_BUFFER_BYTES: usize = 4 << 10;
const BUSY_RESEND_BUFFER_BYTES: usize = 64 << 10;

/// A request whose response is pending.
pub enum Waiting {
    /// The handshake, waiting for its session.
    Connect(SessionTerms),
    Write {
        xid: i32,
        op: Write,
        since: Instant,
        /// The request body, if it is needed to build the response.
        asked: Option<Box<[u8]>>,
        /// The length of the request.
        bytes: usize,
        submission: Submission,
    },
    Read {
        xid: i32,
        op: Read,
        /// Most reads are short and fit inline, which avoids an allocation that another thread
        /// would have to free.
        body: SmallVec<u8, 64>,
        ids: Arc<[Id]>,
        since: Instant,
        held: HeldPermits,
        /// The estimated cost, counted towards `OUT_BYTES_HIGH`.
        bytes: usize,
    },
    /// Waits for the leader's confirmation, and for all earlier transactions to be delivered here.
    Sync {
        xid: i32,
        body: Box<[u8]>,
        since: Instant,
        held: HeldPermits,
        synced: bool,
    },
    /// A fence, which is ordered after the writes of the session's previous connection. Has no
    /// response.
    Fence { number: i32 },
    /// A [job](crate::job). Always the head of the queue, and no request is taken behind it.
    Job { xid: i32, _job: Job },
    /// A closeSession for a local session.
    CloseLocal { xid: i32, since: Instant },
    /// Rejected without processing. The error is sent in request order.
    Refused {
        xid: i32,
        err: ErrorCode,
        since: Instant,
        held: HeldPermits,
    },
    /// An encoded response that waits for earlier responses.
    Ready(Box<[u8]>),
    /// Closes the connection. Later requests get no response.
    Close,
}

/// How a write was first submitted.
pub enum Submission {
    /// To this server's prep, on a leader or a standalone server. The queued transaction holds the
    /// request's permits.
    Prepared,
    /// To the leader, on a learner.
    Forwarded(ForwardedWrite),
}

/// What a learner keeps of a write until the leader's transaction arrives.
pub struct ForwardedWrite {
    /// The number under which the request was forwarded, and which its transaction carries as the
    /// cxid.
    pub number: i32,
    pub held: HeldPermits,
    /// The error to return if the leader rejects the request, for reasons that only this server
    /// knows.
    pub refused_as: Option<ErrorCode>,
    /// Set if the queue keeps the request's body for resending: the identities that the request was
    /// sent with.
    pub resend_ids: Option<Arc<[Id]>>,
}

impl Submission {
    #[inline]
    pub fn forwarded(&self) -> Option<&ForwardedWrite> {
        match self {
            Submission::Prepared => None,
            Submission::Forwarded(write) => Some(write),
        }
    }

    /// Whether the request's body is in the resend buffer.
    #[inline]
    fn keeps_body(&self) -> bool {
        self.forwarded()
            .is_some_and(|write| write.resend_ids.is_some())
    }
}

impl Waiting {
    /// The number by which a learner recognises the transaction of a forwarded write or of a fence.
    #[inline]
    pub fn number(&self) -> Option<i32> {
        match self {
            Waiting::Write { submission, .. } => Some(submission.forwarded()?.number),
            Waiting::Fence { number } => Some(*number),
            _ => None,
        }
    }

    /// The bytes that this entry counts towards `OUT_BYTES_HIGH`.
    #[inline]
    fn read_bytes(&self) -> usize {
        match self {
            Waiting::Read { bytes, .. } => *bytes,
            Waiting::Sync { body, .. } => body.len(),
            _ => 0,
        }
    }

    /// Whether this entry can complete as soon as it is the head of the queue.
    #[inline]
    fn is_ready(&self) -> bool {
        !matches!(
            self,
            Waiting::Connect(_)
                | Waiting::Write { .. }
                | Waiting::Fence { .. }
                | Waiting::Job { .. }
                | Waiting::Sync { synced: false, .. }
        )
    }
}

/// By how much reads that were queued at the same time exceeded their estimated cost. Znodes may
/// grow while a read is queued.
#[derive(Default)]
pub(crate) struct Overrun {
    bytes: usize,
    since: Option<Instant>,
}

impl Overrun {
    /// Adds `more` bytes for a read, and returns the total. The total restarts at zero if the read
    /// arrived after the total began, because that read was not yet queued with the first one.
    pub(crate) fn add(&mut self, more: usize, arrived_at: Instant) -> usize {
        if self.since.is_none_or(|since| arrived_at > since) {
            self.bytes = 0;
            self.since = Some(Instant::now());
        }
        self.bytes += more;
        self.bytes
    }
}

/// One connection's requests whose responses are pending, oldest first.
#[derive(Default)]
pub struct RequestQueue {
    requests: VecDeque<Waiting>,
    /// Estimated size of the queued reads with their responses, and of the queued syncs.
    read_bytes: usize,
    /// Held while `read_bytes` may exceed [`READ_BYTES_FREE`].
    borrowed: Option<AdmissionPermit>,
    overrun: Overrun,
    /// Total length of the queued writes, and an upper bound on the length of each.
    write_bytes: usize,
    longest_write_bytes: usize,
    /// The bodies of the writes that have `resend_ids`, back to back. Admission charges these bytes
    /// while a role lasts. A suspended queue takes no more requests, so a hold keeps at most what
    /// admission had let in.
    resend_buffer: VecDeque<u8>,
    /// The writes and syncs are from a role that has ended. No request is added until they are
    /// resent or complete.
    is_suspended: bool,
    /// How often the requests were resent since one of them last completed.
    resends: u8,
}

impl RequestQueue {
    #[inline]
    pub fn len(&self) -> usize {
        self.requests.len()
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.requests.is_empty()
    }

    /// Whether the queue takes no more requests: the queue is at its limit, is suspended, or waits
    /// for a job.
    #[inline]
    pub fn is_full(&self) -> bool {
        self.requests.len() >= REQUESTS_MAX
            || self.is_suspended
            || matches!(self.front(), Some(Waiting::Job { .. }))
    }

    /// The output that the queued requests will add at once.
    #[inline]
    pub(crate) fn read_bytes(&self) -> usize {
        self.read_bytes
    }

    #[inline]
    pub fn front(&self) -> Option<&Waiting> {
        self.requests.front()
    }

    /// Whether the last request closes the connection.
    #[inline]
    pub(crate) fn ends_with_close(&self) -> bool {
        matches!(
            self.requests.back(),
            Some(Waiting::Close | Waiting::CloseLocal { .. })
        )
    }

    /// Whether a write or a fence is queued.
    pub fn has_writes(&self) -> bool {
        let is_write =
            |request: &Waiting| matches!(request, Waiting::Write { .. } | Waiting::Fence { .. });
        self.requests.iter().any(is_write)
    }

    #[inline]
    pub fn push_back(&mut self, request: Waiting) {
        self.read_bytes += request.read_bytes();
        if let Waiting::Write { bytes, .. } = request {
            self.write_bytes += bytes;
            self.longest_write_bytes = self.longest_write_bytes.max(bytes);
        }
        self.requests.push_back(request);
    }

    /// Removes the oldest request, and releases its charge and its buffered body. Emptying the
    /// queue ends a suspension.
    #[inline]
    pub fn pop_front(&mut self) -> Option<Waiting> {
        let request = self.requests.pop_front()?;

        self.read_bytes -= request.read_bytes();
        if let Waiting::Write {
            bytes, submission, ..
        } = &request
        {
            self.write_bytes -= bytes;
            self.longest_write_bytes = self.longest_write_bytes.min(self.write_bytes);
            if submission.keeps_body() {
                self.pop_body(*bytes);
            }
        }

        self.is_suspended &= !self.is_empty();
        self.resends = 0;
        assert!(
            !self.is_empty() || self.read_bytes + self.write_bytes == 0,
            "an empty request queue is still charged"
        );
        Some(request)
    }

    /// Keeps the body of the write that is pushed next, which must have `resend_ids`.
    #[inline]
    pub fn push_body(&mut self, body: &[u8]) {
        self.resend_buffer.extend(body);
    }

    /// Removes the oldest body from the resend buffer, and shrinks a buffer that is mostly empty.
    #[inline]
    fn pop_body(&mut self, bytes: usize) {
        self.resend_buffer.drain(..bytes);
        let capacity_max = match self.resend_buffer.len() {
            0 => IDLE_RESEND_BUFFER_BYTES,
            len => BUSY_RESEND_BUFFER_BYTES.max(4 * len),
        };
        if self.resend_buffer.capacity() > capacity_max {
            self.resend_buffer.shrink_to(capacity_max / 2);
        }
    }

    pub fn iter(&self) -> impl Iterator<Item = &Waiting> {
        self.requests.iter()
    }

    /// Takes no more requests until the queued ones are resent or complete. Call when the role
    /// ends.
    pub fn suspend(&mut self) {
        self.is_suspended = !self.is_empty();
    }

    /// The number of writes that wait to be resent.
    pub fn suspended_writes(&self) -> usize {
        let is_write = |request: &&Waiting| matches!(request, Waiting::Write { .. });
        usize::from(self.is_suspended) * self.iter().filter(is_write).count()
    }

    /// Returns the length of the longest write or sync that waits to be resent, and how often the
    /// queue was resent since a request last completed. `None` if nothing waits to be resent.
    pub fn longest_suspended(&self) -> Option<(usize, u8)> {
        if !self.is_suspended {
            return None;
        }

        let lengths = self.iter().filter_map(|request| match request {
            Waiting::Write { bytes, .. } => Some(*bytes),
            Waiting::Sync { body, .. } => Some(body.len()),
            _ => None,
        });
        let longest = lengths.max()?;
        Some((longest, self.resends))
    }

    /// Ends a suspension. Returns the requests, each with its buffered body or an empty one. The
    /// caller may change the numbers and permits of the requests.
    pub fn resume(&mut self) -> Vec<(&mut Waiting, &[u8])> {
        if !std::mem::take(&mut self.is_suspended) {
            return Vec::new();
        }
        self.resends = self.resends.saturating_add(1);

        let mut bodies = &*self.resend_buffer.make_contiguous();
        let mut requests = Vec::new();
        for request in &mut self.requests {
            let len = match request {
                Waiting::Write {
                    bytes, submission, ..
                } if submission.keeps_body() => *bytes,
                _ => 0,
            };
            let (body, rest) = bodies.split_at(len);
            bodies = rest;
            requests.push((request, body));
        }
        requests
    }

    /// Marks the syncs before the oldest write as complete, if the queue is suspended and that
    /// write has the number `write`. Returns whether both hold.
    ///
    /// For example, a client sends a sync and then write 7, and the leader fails. The response to
    /// the sync is lost, but the next leader commits write 7. That transaction was committed after
    /// the sync arrived, so the sync is complete too.
    pub fn complete_syncs_before(&mut self, write: i32) -> bool {
        let is_write = |request: &Waiting| matches!(request, Waiting::Write { .. });
        let Some(at) = self.requests.iter().position(is_write) else {
            return false;
        };
        if !self.is_suspended || self.requests[at].number() != Some(write) {
            return false;
        }

        for request in self.requests.range_mut(..at) {
            if let Waiting::Sync { synced, .. } = request {
                *synced = true;
            }
        }
        true
    }

    /// Pops the head, unless the head is waiting for a transaction or a sync.
    #[inline]
    pub fn pop_ready(&mut self) -> Option<Waiting> {
        if self.read_bytes == 0 {
            self.borrowed = None;
        }

        if !self.front()?.is_ready() {
            return None;
        }
        self.pop_front()
    }

    /// Marks the oldest pending sync as complete. Returns false if there is none.
    pub fn complete_oldest_sync(&mut self) -> bool {
        let oldest = self.requests.iter_mut().find_map(|request| match request {
            Waiting::Sync { synced, .. } if !*synced => Some(synced),
            _ => None,
        });
        let Some(synced) = oldest else {
            return false;
        };

        *synced = true;
        true
    }

    /// Decides whether a read of this estimated cost may be queued, and returns the bytes to
    /// charge. Returns `None` if the read is too expensive for the applying thread, which may be a
    /// link's thread. Also returns `None` if the queued reads would exceed `READ_BYTES_FREE`, and
    /// admission has no capacity to lend.
    #[inline]
    pub fn admit_read(
        &mut self,
        op: Read,
        cost_bytes: usize,
        admission: &Arc<Admission>,
    ) -> Option<usize> {
        let bytes = cost_bytes + self.growth_bytes(op);
        if bytes >= ops::LONG_READ_BYTES {
            return None;
        }

        if self.read_bytes + bytes > READ_BYTES_FREE && self.borrowed.is_none() {
            self.borrowed = Some(admission.try_borrow(hooks::scaled(OUT_BYTES_HIGH))?);
        }
        Some(bytes)
    }

    /// Extra cost charged to a read because earlier writes may enlarge its response. That is rare,
    /// so only a fraction is charged: enough that the connection's own writes cannot exhaust its
    /// allowance for overruns.
    #[inline]
    fn growth_bytes(&self, op: Read) -> usize {
        match op {
            Read::GetChildren | Read::GetChildren2 | Read::FilteredList | Read::MultiRead => {
                self.write_bytes / OVERRUN_TIMES
            }
            _ => self.longest_write_bytes / OVERRUN_TIMES,
        }
    }

    /// Records that a queued read cost `more` bytes than estimated. Returns true if the total is
    /// now beyond this connection's allowance.
    pub fn charge_overrun(&mut self, more: usize, arrived_at: Instant) -> bool {
        let allowance = match self.borrowed {
            Some(_) => OUT_BYTES_HIGH,
            None => READ_BYTES_FREE,
        };
        self.overrun.add(more, arrived_at) > OVERRUN_TIMES * allowance
    }
}
