//! Turns the waits of a connection into records of the slow log. Each place where a request can
//! wait is measured on its own:
//!
//! | Place | Measured | Cause |
//! |---|---|---|
//! | the front of the receive buffer | between two batches | what [`Blocked`] says |
//! | a batch | by its duration | the CPU |
//! | the request queue | like the write latency | inferred by `WaitRecorder::record_queued` |
//! | the send buffer | by the sweep, once a second | the client |
//!
//! A pause of the process overrules all of these causes.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use base::time::WallTime;
use context::{Context, PipelineRole};
use datatree::access::users;
use datatree::ops::{self, Write};
use datatree::tree::path;
use jute::frame::HEADER_LEN;
use proto::OpCode;
use proto::client::RequestHeader;
use proto::txn::TxnHeader;
use telemetry::hot_paths::PATH_BYTES_MAX;
use telemetry::slow_log::{Cause, SlowRequest};

use crate::client::{Client, ClientState};
use crate::flow::Blocked;
use crate::flow::pacer::FlowLimits;
use crate::request_path::path_of;
use crate::request_queue::Waiting;
use crate::send_buffer::SendStatus;
use crate::xid64;

/// The number of a multi transaction's operations, and the first one's type and length.
const MULTI_PREFIX_BYTES: usize = 12;

/// An operation, its path or "", and its size.
type RequestSummary<'a> = (OpCode, &'a str, usize);

/// Records the waits of one locked connection, as of one moment.
pub struct WaitRecorder<'a> {
    context: &'a Context,
    client: &'a Client,
    state: &'a mut ClientState,
    now: Instant,
}

impl<'a> WaitRecorder<'a> {
    #[inline]
    pub fn new(
        context: &'a Context,
        client: &'a Client,
        state: &'a mut ClientState,
        now: Instant,
    ) -> Self {
        WaitRecorder {
            context,
            client,
            state,
            now,
        }
    }

    /// Times the wait of the request at the front of the receive buffer. A batch has consumed
    /// `consumed` bytes of `input`, and the remainder may be blocked.
    ///
    /// The current wait ends if the batch has made progress or the cause has changed, and is
    /// recorded if it was slow. A new wait begins if the remainder is blocked.
    #[cold]
    pub fn record_input(
        &mut self,
        input: &[u8],
        consumed: usize,
        blocked: Option<Blocked>,
        limits: &FlowLimits,
    ) {
        let cause = blocked.and_then(|blocked| Self::input_cause(blocked, limits));
        let has_ended = |wait: &mut (Cause, Instant)| consumed > 0 || Some(wait.0) != cause;
        if let Some((cause, since)) = self.state.waits.input.take_if(has_ended)
            && self.is_slow(since)
            && let Some(request) = self.first_request(input)
        {
            self.record(cause, since, request);
        }

        if let Some(cause) = cause {
            self.state.waits.input.get_or_insert((cause, self.now));
        }
    }

    /// The cause that the slow log gives for a blocked request. `None` if the wait is not recorded.
    fn input_cause(blocked: Blocked, limits: &FlowLimits) -> Option<Cause> {
        match blocked {
            Blocked::Quorum => Some(Cause::Quorum),
            Blocked::Output => Some(Cause::Client),
            Blocked::Cpu => Some(Cause::Cpu),
            // The earlier request has a record of its own.
            Blocked::OwnRequests { .. } if !limits.admission.is_full() => None,
            _ => Some(Cause::Admission),
        }
    }

    /// Records what a closing connection still waits for. `disk_busy` is the age of a log write
    /// that has not ended.
    pub fn record_close(&mut self, input: &[u8], limits: &FlowLimits, disk_busy: Duration) {
        self.record_input(input, 0, None, limits);
        if let Some(Waiting::Write {
            since, op, bytes, ..
        }) = self.state.queue.front()
        {
            self.record_queued(*since, (op.code(), "", *bytes), disk_busy);
        }
    }

    /// Records a slow batch of frames. An expensive request ends its time slice, so the last one is
    /// to blame.
    #[cold]
    pub fn record_batch(&self, since: Instant, mut frames: &[u8]) {
        while let Ok(Some((_, rest @ [_, ..]))) = jute::frame::split(frames, usize::MAX) {
            frames = rest;
        }
        if let Some(request) = self.first_request(frames) {
            self.record(Cause::Cpu, since, request);
        }
    }

    /// Records a slow write. A rejected write's transaction has no operation or path, so
    /// `requested` supplies the operation.
    #[cold]
    pub fn record_write(&self, since: Instant, requested: Option<Write>, txn: &[u8]) {
        let op = jute::from_slice::<TxnHeader>(txn).map_or(OpCode::ERROR, |header| header.op);
        let start = match op {
            OpCode::MULTI => TxnHeader::LEN + MULTI_PREFIX_BYTES,
            _ => TxnHeader::LEN,
        };
        let path = ops::leading_path(txn.get(start..).unwrap_or_default());

        let op = match (op, requested) {
            (OpCode::ERROR, Some(requested)) => requested.code(),
            _ => op,
        };
        self.record_queued(since, (op, path, txn.len()), Duration::ZERO);
    }

    /// Records the wait of a write or a sync in the request queue, if that was slow. `disk_busy` is
    /// the age of a log write that has not ended.
    ///
    /// The cause is the local disk if that stalled for half of the time. This holds even on a
    /// member, because no quorum of other disks was faster. Otherwise the cause is the CPU on a
    /// standalone server, and the quorum on a member.
    pub fn record_queued(&self, since: Instant, request: RequestSummary<'_>, disk_busy: Duration) {
        if !self.is_slow(since) {
            return;
        }

        let stalled = self.context.slow_log.stalled_since(since) + disk_busy;
        let cause = match self.context.role() {
            _ if 2 * stalled >= self.now - since => Cause::Disk,
            PipelineRole::Standalone => Cause::Cpu,
            _ => Cause::Quorum,
        };
        self.record(cause, since, request);
    }

    /// Records a full socket that has accepted nothing for too long, with the last operation and
    /// the unsent bytes. Each stall is recorded once. Call periodically.
    pub fn record_output(&mut self) {
        let output = &self.state.output;
        let (sent_bytes, since) = self.state.waits.output;
        if output.status() != SendStatus::Full {
            return;
        }

        if output.sent_bytes() != sent_bytes {
            self.state.waits.output = (output.sent_bytes(), Some(self.now));
        } else if let Some(since) = since.filter(|since| self.is_slow(*since)) {
            let last_op = OpCode(self.client.stats.last_op.load(Ordering::Relaxed));
            self.record(Cause::Client, since, (last_op, "", output.len()));
            self.state.waits.output = (sent_bytes, None);
        }
    }

    fn is_slow(&self, since: Instant) -> bool {
        self.now - since >= self.context.settings.live.slow_threshold()
    }

    /// Describes the first frame of `input`, which may be incomplete.
    fn first_request<'f>(&self, input: &'f [u8]) -> Option<RequestSummary<'f>> {
        let (length, rest) = input.split_first_chunk::<HEADER_LEN>()?;
        let bytes = u32::from_be_bytes(*length) as usize;
        let start = usize::from(self.state.output.xid64.is_some()) * xid64::EXTRA_BYTES;
        let frame = rest.get(start..bytes.min(rest.len()))?;
        let header: RequestHeader = jute::from_slice(frame).ok()?;
        let (path, _) = path_of(frame).unwrap_or_default();
        Some((header.op, path, bytes))
    }

    /// Adds a slow request to the slow log, unless the connection has no session. A pause of the
    /// process for more than half of the wait replaces `cause`. A wait for the quorum counts as an
    /// election if the gate was shut meanwhile.
    #[cold]
    fn record(&self, mut cause: Cause, since: Instant, (op, path, bytes): RequestSummary<'_>) {
        let Some(session) = self.state.session() else {
            return;
        };

        if 2 * self.context.events.paused_during(since..self.now) > self.now - since {
            cause = Cause::Pause;
        }
        let was_election = cause == Cause::Quorum
            && self
                .client
                .gate
                .was_shut_since(self.context.clock.at(since));
        if was_election {
            cause = Cause::Election;
        }

        let request = SlowRequest {
            time: WallTime::now(),
            waited: (self.now - since).into(),
            cause,
            session: session.id.to_string(),
            address: self.client.remote,
            users: users(self.state.ids()),
            operation: op.to_string(),
            path: (path.len() <= PATH_BYTES_MAX && path::is_valid(path)).then(|| path.to_owned()),
            bytes,
            count: 1,
        };

        if self.context.slow_log.add(&request) {
            let path = request.path.as_deref().unwrap_or("-");
            let ms = request.waited.0.as_millis();
            tracing::warn!(
                remote = %request.address,
                session = %request.session,
                "slow request: {op} {path} ({bytes} bytes) waited {ms} ms for: {cause}. See `ferrokeeper slow`"
            );
        }
    }
}
