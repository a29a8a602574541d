//! Splits a connection's input into frames, and handles all frames of a wake-up under one read lock on the tree.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use base::locks::RwLockReadGuard;
use datatree::ops;
use datatree::session::Session;
use datatree::tree::Tree;
use jute::frame::{FrameError, HEADER_LEN};
use proto::OpCode;

use super::handshake::Resumed;
use super::oversized::{READ_PAST_MAX, SEEN_BYTES};
use crate::Pipeline;
use crate::connection::client::{Client, Phase, State};
use crate::flow::entry::Entry;
use crate::flow::throttle::{ThrottlePermit, Waited};
use crate::flow::wait_queue::{QueuePosition, are_slow, may_take_long};
use crate::group::GroupSource;
use crate::prep::{Prep, Preparing};

/// The result of processing a connection's input.
#[derive(Debug, PartialEq, Eq)]
pub struct Received {
    /// Bytes consumed. The remainder starts at a frame boundary.
    pub consumed: usize,
    /// Retry once the remainder has this many bytes.
    pub wanted: usize,
    /// A complete frame remains and is waiting for a throttle permit.
    pub stalled: bool,
    /// A large write remains and must join the wait queue: see [`Pipeline::join_write_queue`].
    pub needs_turn: bool,
    /// The time slice is used up. Complete frames may remain; retry after yielding.
    pub took_long: bool,
    /// A request remains that is potentially slow, or follows slow ones, and must join its thread's wait queue.
    pub needs_thread: bool,
    /// Such requests have used up the thread's time slice. No more of them start until the thread has polled its
    /// sockets.
    pub held_thread: bool,
}

/// How long one connection's requests may hold the tree's lock before yielding. The clock is read only every
/// `LOOK_EVERY` requests.
pub(crate) const HELD_MAX: Duration = Duration::from_millis(5);
pub(crate) const LOOK_EVERY: usize = 8;

/// The state and locks of a batch of requests. The prep lock is acquired on first use.
pub(crate) struct Batch<'a> {
    pub tree: RwLockReadGuard<'a, Tree>,
    pub preparing: Option<Preparing<'a>>,
    pub now: Instant,
    /// Processing time, set once the frames are handled.
    took: Option<Duration>,
    /// Wall-clock time for the batch's transactions, read for the first one.
    pub wall_ms: Option<i64>,
    pub answered: u64,
    pub submitted: usize,
    /// A request was queued for forwarding to the leader.
    pub forwarded: bool,
    /// A client of this leader issued a sync.
    pub syncs_here: bool,
    /// The throttle permit for the next request.
    pub place: Option<ThrottlePermit>,
    /// The batch had a bulk request or a large response.
    pub takes_long: bool,
    /// Set if these requests were throttled earlier.
    pub waited: Option<&'a mut Waited>,
    /// The current request exceeded the throttle's wait limit.
    pub too_late: bool,
    /// The latest opcode and its count not yet added to the metrics: one entry for non-reads, one for reads.
    pub uncounted: [(OpCode, u64); 2],
}

impl<'a> Batch<'a> {
    pub fn new(
        tree: RwLockReadGuard<'a, Tree>,
        now: Instant,
        waited: Option<&'a mut Waited>,
    ) -> Batch<'a> {
        Batch {
            tree,
            preparing: None,
            now,
            took: None,
            wall_ms: None,
            answered: 0,
            submitted: 0,
            forwarded: false,
            syncs_here: false,
            place: None,
            takes_long: false,
            waited,
            too_late: false,
            uncounted: [(OpCode::ERROR, 0); 2],
        }
    }
}

impl Pipeline {
    /// Acquires the prep lock, which is then held for the rest of the batch. `None` unless this server is leader or
    /// standalone.
    pub(crate) fn prep<'a, 'b>(
        &'a self,
        preparing: &'b mut Option<Preparing<'a>>,
    ) -> Option<&'b mut Prep> {
        preparing.get_or_insert_with(|| self.prep.lock()).prep()
    }

    /// Consumes the complete frames at the front of `input`, responds where possible, and queues the other requests.
    pub fn receive(
        &self,
        client: &Arc<Client>,
        input: &[u8],
        waited: Option<&mut Waited>,
    ) -> Received {
        self.stages().connections.enforce_response_budget();
        let mut resumed = None;
        let received = {
            let mut batch = Batch::new(self.tree.read(), Instant::now(), waited);
            let mut state = client.state();
            let received = self.take_frames(client, &mut state, &mut batch, input, &mut resumed);
            drop(state);
            self.finish_batch(client, batch);
            received
        };
        if let Some(resumed) = resumed {
            self.take_over(client, resumed);
        }
        received
    }

    pub(crate) fn count_requests(&self, (op, count): &mut (OpCode, u64)) {
        self.stats.count_requests(*op, std::mem::take(count));
    }

    pub(crate) fn finish_batch(&self, client: &Client, batch: Batch<'_>) {
        let Batch {
            tree,
            preparing,
            now,
            took,
            answered,
            submitted,
            forwarded,
            syncs_here,
            ..
        } = batch;
        let last = tree.last_zxid();
        drop(tree);
        if forwarded {
            self.forwarder.flush();
        }
        let by = GroupSource::One(client.id);
        let wake = preparing.map(|preparing| preparing.submitted(submitted, by));
        if syncs_here {
            self.stages().commit.request_syncs();
        }
        if answered > 0 {
            let took = took.unwrap_or_else(|| now.elapsed());
            let latency_ms = took.as_millis() as i64;
            self.stats
                .stages
                .read
                .record_many(took.as_micros() as i64, answered);
            self.stats.answered(answered, latency_ms);
            self.stats
                .metrics
                .readlatency
                .record_many(latency_ms, answered);
            client
                .stats
                .answered(answered, latency_ms, last.0, self.ms_at(now + took));
        }
        if let Some(wake) = wake {
            self.sync.schedule_flush(wake);
        }
    }

    pub(crate) fn take_frames<'a>(
        &'a self,
        client: &Arc<Client>,
        state: &mut State,
        batch: &mut Batch<'a>,
        input: &[u8],
        resumed: &mut Option<Resumed>,
    ) -> Received {
        let mut rest = input;
        let (mut frames, mut fetched) = (0, 0);
        let mut is_heard = false;
        let (mut stalled, mut took_long) = (false, false);
        let (has_line, mut needs_turn) = (self.has_line(), false);
        let is_behind =
            state.queue_position == QueuePosition::No && client.outbox().line.is_taken();
        let (mut needs_thread, mut is_slow) = (false, false);
        let is_counting = self.hot_paths.is_counting();
        while state.takes_requests()
            && !state.is_backpressured()
            && state.phase != Phase::Connecting
        {
            let looks = batch.takes_long || frames % LOOK_EVERY == LOOK_EVERY - 1;
            if looks {
                let time = batch.now.elapsed();
                if time > HELD_MAX {
                    took_long = true;
                    break;
                }
                is_slow = are_slow(time, input.len() - rest.len());
            }
            if batch.forwarded && self.has_forward_backlog() {
                break;
            }
            if state.too_long.is_some() {
                rest = self.read_past(client, state, batch, rest);
                if state.too_long.is_some() {
                    break;
                }
                frames += 1;
                fetched = frames;
                continue;
            }
            let bytes_max = self.settings.frame_bytes_max;
            let split = jute::frame::split(rest, bytes_max)
                .or_else(|_| jute::frame::split(rest, self.long_bytes_max(client, rest)));
            let (frame, after) = match split {
                Ok(Some(split)) if self.large.has_space(split.0.len()) => split,
                Ok(None) if !self.announces_too_much(rest) => break,
                Ok(_) => {
                    self.reject_large(client, state);
                    break;
                }
                Err(FrameError::TooLong { length, .. })
                    if state.phase == Phase::Established && length <= READ_PAST_MAX =>
                {
                    let beginning = &rest[HEADER_LEN..];
                    let seen = length.min(SEEN_BYTES);
                    if beginning.len() < seen {
                        break;
                    }
                    self.begin_too_long(client, state, beginning, length);
                    rest = beginning;
                    continue;
                }
                Err(e) => {
                    let hint = wrong_port(rest);
                    tracing::warn!(remote = %client.remote, "closing a connection: {e}{hint}");
                    state.close_in_order();
                    break;
                }
            };
            if has_line && self.has_to_wait(state, frame) {
                needs_turn = true;
                break;
            }
            if is_behind && is_slow && !state.was_slow {
                // Ordinary requests are occasionally slow too, because of lock contention or other processes.
                took_long = true;
                break;
            }
            if is_behind && (is_slow || may_take_long(&batch.tree, state, frame)) {
                needs_thread = true;
                break;
            }
            if let Some(throttle) = &self.throttle {
                let end = input.len() - after.len();
                match self.entry(throttle, state, batch, frame, end) {
                    Entry::Now => {}
                    Entry::Later => {
                        stalled = true;
                        break;
                    }
                    Entry::Never => {
                        tracing::info!(remote = %client.remote, "closing a connection: stale request");
                        break;
                    }
                }
            }
            if frames == fetched && batch.tree.is_large() {
                fetched += batch.tree.fetch(paths_of(rest, bytes_max));
            }
            state.queue_position = QueuePosition::No;
            state.has_long_read = false;
            let with_frame = std::mem::replace(&mut rest, after);
            frames += 1;
            if state.phase == Phase::New {
                self.handshake(client, state, batch, frame, resumed);
                continue;
            }
            if !is_heard {
                is_heard = true;
                let Some(session) = &state.session else { break };
                if session.is_closing() {
                    // The session is closing, so further requests get no response.
                    rest = &[];
                    break;
                }
                let now_ms = self.ms_at(batch.now);
                client.is_heard(now_ms);
                self.heard_of(session, now_ms);
            }
            if is_counting {
                self.hot_paths.note(frame);
            }
            self.request(client, state, batch, frame);
            if state.has_long_read {
                rest = with_frame;
                frames -= 1;
            }
        }
        if frames > 0 {
            state.was_slow = is_slow;
            for uncounted in &mut batch.uncounted {
                self.count_requests(uncounted);
            }
            self.stats
                .metrics
                .bytes_received_count
                .add((input.len() - rest.len()) as u64);
            self.stats.received(frames as u64);
            client
                .stats
                .received
                .fetch_add(frames as u64, Ordering::Relaxed);
        }
        if !state.takes_requests() {
            // Discard all further input.
            rest = &[];
        }
        let consumed = input.len() - rest.len();
        let time = *batch.took.insert(batch.now.elapsed());
        let counts = batch.takes_long || are_slow(time, consumed);
        Received {
            consumed,
            wanted: self.wanted(client, state, rest),
            stalled,
            needs_turn,
            took_long,
            needs_thread,
            held_thread: counts && client.outbox().spent.add(time),
        }
    }

    /// How many bytes `rest` needs before it is worth parsing again.
    fn wanted(&self, client: &Client, state: &State, rest: &[u8]) -> usize {
        if state.too_long.is_some() {
            // `rest` starts in the middle of a frame, so it has no length prefix.
            return 0;
        }
        let Some(length) = rest.first_chunk::<HEADER_LEN>() else {
            return HEADER_LEN;
        };
        let length = u32::from_be_bytes(*length) as usize;
        let is_too_long =
            length > self.settings.frame_bytes_max && length > self.long_bytes_max(client, rest);
        HEADER_LEN
            + if is_too_long {
                length.min(SEEN_BYTES)
            } else {
                length
            }
    }

    /// Touches the session of a client that sent input which cannot be handled yet, so that the delay does not expire
    /// the session.
    pub fn heard(&self, client: &Client) {
        let now_ms = self.now_ms();
        client.is_heard(now_ms);
        if let Some(session) = client.session().filter(|session| !session.is_closing()) {
            self.heard_of(&session, now_ms);
        }
    }

    pub(crate) fn heard_of(&self, session: &Arc<Session>, now_ms: i64) {
        self.sessions.touch(session, now_ms);
        self.forwarder.touched(session);
    }

    /// Whether the incomplete frame's announced length exceeds the remaining large-request budget.
    fn announces_too_much(&self, rest: &[u8]) -> bool {
        jute::frame::length(rest, self.settings.frame_bytes_max)
            .is_ok_and(|len| len.is_some_and(|len| !self.large.has_space(len)))
    }

    #[cold]
    pub(crate) fn reject_large(&self, client: &Client, state: &mut State) {
        self.stats.metrics.large_requests_rejected.add(1);
        tracing::warn!(remote = %client.remote, "closing a connection: too many bytes of large requests in flight");
        state.close_in_order();
    }
}

/// For each complete frame at the front of `input`, the path that its request starts with, or "".
fn paths_of(mut input: &[u8], bytes_max: usize) -> impl Iterator<Item = &[u8]> {
    const HEADER_BYTES: usize = 8;
    std::iter::from_fn(move || {
        let (frame, rest) = jute::frame::split(input, bytes_max).ok()??;
        input = rest;
        Some(ops::leading_bytes(
            frame.get(HEADER_BYTES..).unwrap_or_default(),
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
