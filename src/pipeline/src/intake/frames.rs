//! Splits a connection's input into frames, and lets flow control decide which of them run now.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use datatree::ops::{self, Read, Route};
use jute::frame::{FrameError, HEADER_LEN};
use proto::client::RequestHeader;
use proto::{ErrorCode, OpCode};

use super::batch::Batch;
use super::handshake::{self, Resumed};
use super::oversized::{self, SEEN_BYTES, SKIPPED_BYTES_MAX};
use super::routing::Router;
use crate::connection::client::{Client, Phase};
use crate::connection::xid64;
use crate::context::Context;
use crate::flow::Blocked;
use crate::flow::buffer_budget::SMALL_READ_BYTES_MAX;
use crate::flow::cost::Cost;
use crate::flow::pacer::Grants;
use crate::flow::scheduler::CpuShare;
use crate::flow::throttle::{Arrival, RequestThrottle, Verdict};
use crate::hot_paths::HotPaths;
use crate::session_tracker::SessionTracker;
use crate::stages::Stages;

/// The result of a batch.
#[derive(Debug, PartialEq, Eq)]
pub struct Received {
    /// Bytes consumed. The remainder starts at a frame boundary.
    pub consumed: usize,
    /// Retry once the remainder has this many bytes.
    pub wanted: usize,
    /// Why the remainder has to wait. `None` with a complete frame left means that the time slice is over.
    pub blocked: Option<Blocked>,
    /// How long the batch held the locks.
    pub took: Duration,
}

/// What Java's request throttle has done with a request that no longer waits.
enum Throttled {
    No,
    /// The request has waited too long, and gets an error.
    TooLate,
    /// The request was stale, and its connection was closed.
    Closed,
}

/// Consumes the complete frames at the front of `input`, responds where possible, and queues the other requests.
pub(crate) fn receive(
    stages: Stages<'_>,
    hot_paths: &HotPaths,
    client: &Arc<Client>,
    input: &[u8],
    grants: &mut Grants,
) -> Received {
    stages.connections.enforce_response_budget();
    let mut batch = Batch::new(stages);
    let mut state = client.state();
    let began = batch.now;
    let is_established = state.phase == Phase::Established;
    let mut reader = FrameReader {
        hot_paths: hot_paths.is_counting().then_some(hot_paths),
        context: stages.context,
        xid_extra_bytes: state
            .output
            .xid64
            .as_ref()
            .map_or(0, |_| xid64::EXTRA_BYTES),
        is_xid64_handshake: state.phase == Phase::New && xid64::is_handshake(input),
        router: Router::new(client, &mut state, &mut batch),
        grants,
        input,
        rest: input,
        frames: 0,
        prefetched: 0,
        is_touched: false,
        is_admission_contended: stages.context.limits.admission.is_contended(),
        is_output_contended: stages.connections.output.is_contended(),
        resumed: None,
    };
    let blocked = reader.take_frames().err();
    let (consumed, wanted) = reader.finish();
    let resumed = reader.resumed;
    state.blocked = blocked;
    if (blocked.is_some() || state.waits.input.is_some()) && is_established {
        let mut recorder = stages.context.waits(client, &mut state, began);
        recorder.input(input, consumed, blocked);
    }
    drop(state);
    let took = batch.finish(client);
    if took >= stages.context.settings.slow_threshold && is_established {
        let mut state = client.state();
        let recorder = stages.context.waits(client, &mut state, began + took);
        recorder.batch(began, &input[..consumed]);
    }
    if let Some(resumed) = resumed {
        handshake::take_over(stages, client, resumed);
    }
    Received {
        consumed,
        wanted,
        blocked,
        took,
    }
}

struct FrameReader<'a, 'b> {
    /// Set while requests are being sampled.
    hot_paths: Option<&'b HotPaths>,
    context: &'a Context,
    /// With 64-bit xids: the bytes to skip, so that a frame has the ordinary layout.
    xid_extra_bytes: usize,
    /// `rest` starts with the handshake for 64-bit xids.
    is_xid64_handshake: bool,
    router: Router<'a, 'b>,
    grants: &'b mut Grants,
    input: &'b [u8],
    /// The input that is not consumed yet.
    rest: &'b [u8],
    /// The number of frames consumed, and of frames whose znodes were prefetched.
    frames: usize,
    prefetched: usize,
    is_touched: bool,
    /// While false, no cost has to be estimated for admission.
    is_admission_contended: bool,
    /// Read under the tree's lock, so no value becomes an orphan between this check and the batch's first read.
    is_output_contended: bool,
    resumed: Option<Resumed>,
}

impl<'b> FrameReader<'_, 'b> {
    /// Handles frames until the input or the time slice ends, or the connection is blocked.
    fn take_frames(&mut self) -> Result<(), Blocked> {
        let is_held = self.is_held();
        if is_held {
            self.check_held()?;
        }
        let admission = &self.context.limits.admission;
        let pending = self.router.state.queue.len();
        // Checked once per batch. A check per request would shrink batches just when the server is busiest.
        if pending > 0 && self.grants.admission.is_none() && admission.is_full() {
            return Err(Blocked::OwnRequests { pending });
        }
        let mut slice = self.grants.cpu.time_slice(self.router.batch.now);
        while !self.rest.is_empty() && self.router.state.takes_requests() {
            if is_held && self.frames > 0 {
                self.check_held()?;
            }
            self.router.state.check_backpressure(true)?;
            let Some((frame, after)) = self.next_frame() else {
                break;
            };
            self.check_cost(frame)?;
            let is_too_late = match self.check_throttle(frame, after)? {
                Throttled::No => false,
                Throttled::TooLate => true,
                Throttled::Closed => break,
            };
            self.prefetch();
            self.handle(frame, is_too_late)?;
            self.rest = after;
            self.frames += 1;
            if self.router.batch.forwarded {
                // Forwarded writes are charged one by one, and may cost a thousand times their length.
                self.is_admission_contended = admission.is_contended();
            }
            if slice.is_over_after_step(self.router.may_be_slow) {
                break;
            }
        }
        Ok(())
    }

    /// Whether the gate holds this connection. A handshake has a wait of its own.
    #[inline]
    fn is_held(&self) -> bool {
        let state = &*self.router.state;
        let now = self.context.clock.at(self.router.batch.now);
        let is_shut = |timeout| !self.context.gate.is_open(timeout, now);
        state.timeout().is_some_and(is_shut) && state.takes_requests()
    }

    /// Lets a read or a ping pass the shut gate, unless an earlier request of the connection waits. The tree is exact,
    /// because a snapshot closes all connections between the release of the old tree and the arrival of the new one.
    #[cold]
    fn check_held(&self) -> Result<(), Blocked> {
        let Context { gate, rules, .. } = self.context;
        let state = &*self.router.state;
        let is_read = |header: RequestHeader| {
            matches!(ops::route(header.op), Route::Read(read) if read != Read::Sync)
                && (!ops::keeper::covers(header.op) || rules.extensions.are_served())
        };
        // Without a whole header there is nothing to run yet, and more input is read.
        let header = jute::read::<RequestHeader>(&mut self.beginning()).ok();
        let passes = header.is_none_or(is_read)
            && state.queue.is_empty()
            && state.oversized.is_none()
            && !self.router.batch.tree.is_placeholder()
            && state
                .timeout()
                .is_some_and(|timeout| gate.passes_reads(timeout));
        passes.then_some(()).ok_or(Blocked::Quorum)
    }

    /// Splits off the next frame. `None` if more input is needed, or if the input ends the connection.
    #[inline]
    fn next_frame(&mut self) -> Option<(&'b [u8], &'b [u8])> {
        if self.router.state.oversized.is_some() {
            return self.skip_oversized();
        }
        if self.is_xid64_handshake {
            return self.rest[HEADER_LEN..].split_at_checked(xid64::HANDSHAKE_BYTES - HEADER_LEN);
        }
        let Context {
            settings, limits, ..
        } = self.context;
        let rest = self.rest;
        let split = jute::frame::split(rest, settings.frame_bytes_max)
            .or_else(|_| jute::frame::split(rest, self.oversized_limit()));
        let announced = match split {
            Ok(Some((frame, _))) => Some(frame.len()),
            Ok(None) => jute::frame::length(rest, settings.frame_bytes_max).ok()?,
            Err(error) => return self.reject_frame(&error),
        };
        if !limits.large_requests.has_space(announced?) {
            self.router.reject_large();
            return None;
        }
        let (frame, after) = split.ok()??;
        Some((frame.get(self.xid_extra_bytes..).unwrap_or_default(), after))
    }

    /// The part of the next request that has arrived, in the ordinary layout.
    fn beginning(&self) -> &'b [u8] {
        let start = HEADER_LEN + self.xid_extra_bytes;
        self.rest.get(start..).unwrap_or_default()
    }

    #[cold]
    fn oversized_limit(&self) -> usize {
        oversized::limit(self.context, self.router.client, self.beginning())
    }

    /// Splits the next request into header and body, or closes the connection. A 64-bit xid is replaced by its alias.
    #[inline]
    fn split_request(&mut self, mut request: &'b [u8]) -> Option<(RequestHeader, &'b [u8])> {
        let Ok(mut header) = jute::read::<RequestHeader>(&mut request) else {
            self.router.state.close_in_order();
            return None;
        };
        if let Some(xids) = &mut self.router.state.output.xid64
            && let Some(xid) = self.rest[HEADER_LEN..].first_chunk()
        {
            header.xid = xids.enter(i64::from_be_bytes(*xid), header.op);
        }
        Some((header, request))
    }

    /// Starts skipping an oversized request if possible, and otherwise closes the connection.
    #[cold]
    fn reject_frame(&mut self, error: &FrameError) -> Option<(&'b [u8], &'b [u8])> {
        let client = self.router.client;
        let state = &mut *self.router.state;
        match *error {
            FrameError::TooLong { length, .. }
                if state.phase == Phase::Established && length <= SKIPPED_BYTES_MAX =>
            {
                if self.rest.len() < HEADER_LEN + length.min(SEEN_BYTES) {
                    return None;
                }
                let (header, body) = self.split_request(self.beginning())?;
                oversized::begin(
                    self.context,
                    client,
                    self.router.state,
                    header,
                    body,
                    length,
                );
                self.rest = &self.rest[HEADER_LEN..];
                self.skip_oversized()
            }
            _ => {
                let hint = wrong_port(self.rest);
                tracing::warn!(remote = %client.remote, "closing a connection: {error}{hint}");
                state.close_in_order();
                None
            }
        }
    }

    /// Discards the bytes of an oversized request, and responds after the last. Ends the batch.
    #[cold]
    fn skip_oversized<T>(&mut self) -> Option<T> {
        let request = self.router.state.oversized.as_mut()?;
        let skipped = request.left_bytes.min(self.rest.len());
        self.rest = &self.rest[skipped..];
        request.left_bytes -= skipped;
        if request.left_bytes == 0 {
            let xid = request.xid;
            self.router.state.oversized = None;
            // ClickHouse reports this error to its user, and does not retry.
            self.router.refuse(xid, ErrorCode::BAD_ARGUMENTS);
            self.frames += 1;
        }
        self.touch_session();
        None
    }

    /// Asks the output budget or admission, then the scheduler. Estimates the cost only if one of them is contended.
    #[inline]
    fn check_cost(&self, frame: &[u8]) -> Result<(), Blocked> {
        let is_contended =
            self.is_admission_contended || self.is_output_contended || self.grants.cpu.is_limited();
        if is_contended && self.router.state.phase == Phase::Established {
            self.check_cost_when_contended(frame)
        } else {
            Ok(())
        }
    }

    #[cold]
    fn check_cost_when_contended(&self, mut body: &[u8]) -> Result<(), Blocked> {
        let Ok(header) = jute::read::<RequestHeader>(&mut body) else {
            return Ok(());
        };
        let state = &*self.router.state;
        let route = ops::route(header.op);
        let cost = Cost::of(&self.router.batch.tree, route, body, &state.ids);
        if self.is_output_contended
            && matches!(route, Route::Read(_))
            && cost.bytes - body.len() > SMALL_READ_BYTES_MAX
        {
            return Err(Blocked::OutputMemory);
        }
        let is_admitted = self.frames == 0 && self.grants.admission.is_some();
        // A sync is forwarded like a write.
        if !is_admitted && matches!(route, Route::Write(_) | Route::Read(Read::Sync)) {
            let admission = &self.context.limits.admission;
            admission.check(cost.bytes, state.queue.len())?;
        }
        match self.grants.cpu {
            CpuShare::None => Err(Blocked::Cpu),
            CpuShare::CheapOnly if cost.is_slow() => Err(Blocked::Cpu),
            CpuShare::CheapOnly | CpuShare::Free | CpuShare::Granted => Ok(()),
        }
    }

    #[inline]
    fn check_throttle(&mut self, frame: &[u8], after: &[u8]) -> Result<Throttled, Blocked> {
        let Some(throttle) = &self.context.limits.throttle else {
            return Ok(Throttled::No);
        };
        let (permit, throttled) = match self.ask_throttle(throttle, frame, after) {
            Verdict::Run(permit) => (permit, Throttled::No),
            Verdict::TooLate(permit) => (permit, Throttled::TooLate),
            Verdict::Wait => return Err(Blocked::Throttle),
            Verdict::Stale => {
                tracing::info!(remote = %self.router.client.remote, "closing a connection: stale request");
                self.router.state.kill();
                return Ok(Throttled::Closed);
            }
        };
        self.router.batch.throttle_permit = Some(permit);
        Ok(throttled)
    }

    #[cold]
    fn ask_throttle(&mut self, throttle: &RequestThrottle, frame: &[u8], after: &[u8]) -> Verdict {
        let state = &*self.router.state;
        let batch = &mut *self.router.batch;
        let op = match state.phase {
            Phase::New => OpCode::CREATE_SESSION,
            _ => jute::from_slice::<RequestHeader>(frame).map_or(OpCode(0), |header| header.op),
        };
        let mut request = Arrival {
            op,
            age: Duration::ZERO,
            session_timeout: state.timeout().unwrap_or(Duration::MAX),
            is_peer_gone: false,
        };
        // Reuse the permit of the previous request, if that request was served immediately.
        let mut granted = batch.throttle_permit.take();
        if let Some(waited) = &mut self.grants.throttled {
            request.age = waited.age(self.input.len() - after.len(), batch.now);
            request.is_peer_gone = waited.is_peer_gone;
            granted = granted.or_else(|| waited.permit.take());
        }
        throttle.judge(&request, granted, &self.context.stats.metrics)
    }

    /// Loads the znodes of the next requests together, so that their cache misses overlap.
    #[inline]
    fn prefetch(&mut self) {
        let tree = &self.router.batch.tree;
        if self.frames == self.prefetched && tree.is_large() {
            let bytes_max = self.context.settings.frame_bytes_max;
            self.prefetched += tree.fetch(paths_of(self.rest, bytes_max, self.xid_extra_bytes));
        }
    }

    #[inline]
    fn handle(&mut self, frame: &'b [u8], is_too_late: bool) -> Result<(), Blocked> {
        if self.router.state.phase == Phase::New {
            if std::mem::take(&mut self.is_xid64_handshake) {
                self.connect_with_xid64(frame);
            } else {
                self.connect(frame);
            }
            return Ok(());
        }
        if !self.is_touched && !self.touch_session() {
            // The session is closing, so further requests get no response.
            return Ok(());
        }
        if let Some(hot_paths) = self.hot_paths {
            hot_paths.note(frame);
        }
        let Some((header, body)) = self.split_request(frame) else {
            return Ok(());
        };
        let routed = self.router.route(header, body, is_too_late);
        if routed.is_err()
            && let Some(xids) = &mut self.router.state.output.xid64
        {
            xids.retract();
        }
        routed
    }

    fn connect(&mut self, frame: &[u8]) {
        let router = &mut self.router;
        self.resumed = handshake::connect(router.batch, router.client, router.state, frame);
    }

    #[cold]
    fn connect_with_xid64(&mut self, frame: &[u8]) {
        let Some(request) = xid64::connect_request(frame) else {
            tracing::warn!(
                remote = %self.router.client.remote,
                "closing a connection: compression is not supported. Switch off use_compression in ClickHouse"
            );
            return self.router.state.finish();
        };
        self.router.state.output.xid64 = Some(Box::default());
        self.xid_extra_bytes = xid64::EXTRA_BYTES;
        self.connect(&request);
    }

    /// Returns false if the session is closing.
    fn touch_session(&mut self) -> bool {
        let session = self.router.state.session.as_ref();
        if let Some(session) = session.filter(|session| !session.is_closing()) {
            let now = self.context.clock.at(self.router.batch.now);
            SessionTracker(self.router.batch.stages).touch(self.router.client, session, now);
            self.is_touched = true;
        }
        self.is_touched
    }

    /// Records the metrics. Returns the bytes consumed, and the bytes that the remainder needs.
    fn finish(&mut self) -> (usize, usize) {
        if self.frames > 0 {
            self.router.count_requests();
            let stats = &self.context.stats;
            let frames = self.frames as u64;
            let bytes = self.input.len() - self.rest.len();
            stats.metrics.bytes_received_count.add(bytes as u64);
            stats.received.add(frames);
            let received = &self.router.client.stats.received;
            received.fetch_add(frames, Ordering::Relaxed);
        }
        if !self.router.state.takes_requests() {
            // Discard all further input.
            self.rest = &[];
        }
        (self.input.len() - self.rest.len(), self.wanted())
    }

    /// How many bytes the remainder needs before it is worth parsing again.
    fn wanted(&self) -> usize {
        if self.router.state.oversized.is_some() {
            // The remainder starts in the middle of a frame, so it has no length prefix.
            return 0;
        }
        if self.is_xid64_handshake {
            return xid64::HANDSHAKE_BYTES;
        }
        let Some(length) = self.rest.first_chunk::<HEADER_LEN>() else {
            return HEADER_LEN;
        };
        let length = u32::from_be_bytes(*length) as usize;
        let is_oversized =
            length > self.context.settings.frame_bytes_max && length > self.oversized_limit();
        if is_oversized {
            HEADER_LEN + length.min(SEEN_BYTES)
        } else {
            HEADER_LEN + length
        }
    }
}

/// For each complete frame at the front of `input`, the path that its request starts with, or "".
fn paths_of(
    mut input: &[u8],
    bytes_max: usize,
    xid_extra_bytes: usize,
) -> impl Iterator<Item = &[u8]> {
    const HEADER_BYTES: usize = 8;
    std::iter::from_fn(move || {
        let (frame, rest) = jute::frame::split(input, bytes_max).ok()??;
        input = rest;
        Some(ops::leading_bytes(
            frame
                .get(HEADER_BYTES + xid_extra_bytes..)
                .unwrap_or_default(),
        ))
    })
}

/// Returns a hint for the log if the supposed length prefix looks like another protocol.
#[cold]
fn wrong_port(bytes: &[u8]) -> &'static str {
    match bytes.first_chunk() {
        Some(b"GET " | b"HEAD" | b"POST" | b"OPTI") => {
            ". The client sent HTTP, which is for the AdminServer (admin.serverPort)"
        }
        Some([0x16, 3, ..]) => ". The client sent TLS, which is for secureClientPort",
        _ => "",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn http_and_tls_on_client_port_are_recognised() {
        assert!(wrong_port(b"GET / HTTP/1.1").contains("HTTP"));
        assert!(wrong_port(&[0x16, 3, 1, 2, 0]).contains("TLS"));
        assert_eq!(wrong_port(&[0x7f, 0, 0, 0]), "");
        assert_eq!(wrong_port(&[]), "");
    }
}
