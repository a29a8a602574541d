//! Turns the waits of a connection into records of the slow log. Each place where a request can wait is measured on
//! its own:
//!
//! | Place | Measured | Cause |
//! |---|---|---|
//! | the front of the receive buffer | between two batches | what [`Blocked`] says |
//! | a batch | by its duration | the CPU |
//! | the request queue | like the write latency | inferred by `WaitRecorder::queued` |
//! | the send buffer | by the sweep, once a second | the client |
//!
//! A pause of the process overrules all of these causes.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use base::time::WallTime;
use datatree::access::users;
use datatree::ops;
use datatree::tree::path;
use jute::frame::HEADER_LEN;
use proto::OpCode;
use proto::client::RequestHeader;
use proto::txn::TxnHeader;
use telemetry::slow_log::{Cause, SlowRequest};

use crate::Pipeline;
use crate::connection::client::{Client, State};
use crate::connection::request_queue::Waiting;
use crate::connection::send_buffer::SendStatus;
use crate::connection::xid64;
use crate::context::Context;
use crate::flow::Blocked;
use crate::hot_paths::{self, PATH_BYTES_MAX};
use crate::role::Role;

/// The number of a multi transaction's operations, and the first one's type and length.
const MULTI_PREFIX_BYTES: usize = 12;

/// An operation, its path or "", and its size.
type Request<'a> = (OpCode, &'a str, usize);

/// Inspects one locked connection at one moment.
pub(crate) struct WaitRecorder<'a> {
    context: &'a Context,
    client: &'a Client,
    state: &'a mut State,
    now: Instant,
}

impl Context {
    #[inline]
    pub(crate) fn waits<'a>(
        &'a self,
        client: &'a Client,
        state: &'a mut State,
        now: Instant,
    ) -> WaitRecorder<'a> {
        WaitRecorder {
            context: self,
            client,
            state,
            now,
        }
    }
}

impl Pipeline {
    /// Begins or ends a wait that no batch runs into. `input` is the receive buffer.
    pub fn observe_wait(&self, client: &Client, blocked: Option<Blocked>, input: &[u8]) {
        let mut state = client.state();
        let mut recorder = self.context.waits(client, &mut state, Instant::now());
        recorder.input(input, 0, blocked);
    }

    /// Records what a closing connection still waits for. Call before [`Pipeline::leave`].
    pub fn observe_close(&self, client: &Client, input: &[u8]) {
        let mut state = client.state();
        let mut recorder = self.context.waits(client, &mut state, Instant::now());
        recorder.input(input, 0, None);
        if let Some(Waiting::Write {
            since, op, bytes, ..
        }) = recorder.state.queue.front()
        {
            recorder.queued(*since, (op.code(), "", *bytes), self.sync.is_busy_for());
        }
    }
}

impl WaitRecorder<'_> {
    /// A batch has consumed this much of `input`, and the remainder may be blocked.
    #[cold]
    pub(crate) fn input(&mut self, input: &[u8], consumed: usize, blocked: Option<Blocked>) {
        let cause = blocked.and_then(|blocked| self.input_cause(blocked));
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

    fn input_cause(&self, blocked: Blocked) -> Option<Cause> {
        match blocked {
            Blocked::Quorum => Some(Cause::Quorum),
            Blocked::Output => Some(Cause::Client),
            Blocked::Cpu => Some(Cause::Cpu),
            // The earlier request has a record of its own.
            Blocked::OwnRequests { .. } if !self.context.limits.admission.is_full() => None,
            _ => Some(Cause::Admission),
        }
    }

    /// A batch of these frames was slow. An expensive request ends its time slice, so the last one is to blame.
    #[cold]
    pub(crate) fn batch(&self, since: Instant, mut frames: &[u8]) {
        while let Ok(Some((_, rest @ [_, ..]))) = jute::frame::split(frames, usize::MAX) {
            frames = rest;
        }
        if let Some(request) = self.first_request(frames) {
            self.record(Cause::Cpu, since, request);
        }
    }

    /// The write with this transaction was slow.
    #[cold]
    pub(crate) fn write(&self, since: Instant, txn: &[u8]) {
        let op = jute::from_slice::<TxnHeader>(txn).map_or(OpCode::ERROR, |header| header.op);
        let start = match op {
            OpCode::MULTI => TxnHeader::LEN + MULTI_PREFIX_BYTES,
            _ => TxnHeader::LEN,
        };
        let path = ops::leading_path(txn.get(start..).unwrap_or_default());
        self.queued(since, (op, path, txn.len()), Duration::ZERO);
    }

    /// A write or a sync leaves the request queue. A local disk that stalled for half of the time is a
    /// sufficient explanation, even on a member: no quorum of other disks was faster. `disk_busy`: the age of a log write
    /// that has not ended.
    pub(crate) fn queued(&self, since: Instant, request: Request<'_>, disk_busy: Duration) {
        if !self.is_slow(since) {
            return;
        }
        let stalled = self.context.slow_log.stalled_since(since) + disk_busy;
        let cause = match self.context.role() {
            _ if 2 * stalled >= self.now - since => Cause::Disk,
            Role::Standalone => Cause::Cpu,
            _ => Cause::Quorum,
        };
        self.record(cause, since, request);
    }

    /// Call periodically. Records a full socket that accepts nothing, with the last operation and the unsent bytes.
    pub(crate) fn output(&mut self) {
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
        self.now - since >= self.context.settings.slow_threshold
    }

    /// The frame may be incomplete.
    fn first_request<'f>(&self, input: &'f [u8]) -> Option<Request<'f>> {
        let (length, rest) = input.split_first_chunk::<HEADER_LEN>()?;
        let bytes = u32::from_be_bytes(*length) as usize;
        let start = usize::from(self.state.output.xid64.is_some()) * xid64::EXTRA_BYTES;
        let frame = rest.get(start..bytes.min(rest.len()))?;
        let header: RequestHeader = jute::from_slice(frame).ok()?;
        let (path, _) = hot_paths::path_of(frame).unwrap_or_default();
        Some((header.op, path, bytes))
    }

    #[cold]
    fn record(&self, mut cause: Cause, since: Instant, (op, path, bytes): Request<'_>) {
        let Some(session) = &self.state.session else {
            return;
        };
        if 2 * self.context.events.paused_during(since..self.now) > self.now - since {
            cause = Cause::Pause;
        }
        if cause == Cause::Quorum
            && self
                .context
                .gate
                .was_shut_since(self.context.clock.at(since))
        {
            cause = Cause::Election;
        }
        let request = SlowRequest {
            time: WallTime::now(),
            waited: (self.now - since).into(),
            cause,
            session: session.id.to_string(),
            address: self.client.remote,
            users: users(&self.state.ids),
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
