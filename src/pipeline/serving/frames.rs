//! Bytes of a connection to frames, and the frames of a wake-up handled under one look at the tree.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use crate::locks::RwLockReadGuard;
use jute::frame::{FrameError, HEADER_LEN};

use super::admission::{Place, Waited};
use super::client::{Client, Phase, State};
use super::entry::Entry;
use super::handshake::Resumed;
use super::line::{InLine, are_slow, may_take_long};
use super::too_long::{READ_PAST_MAX, SEEN_BYTES};
use crate::ops;
use crate::pipeline::Pipeline;
use crate::pipeline::journal::{BroughtBy, Prep, Preparing};
use crate::proto::OpCode;
use crate::session::Session;
use crate::tree::Tree;

/// What happened to the bytes that a connection read.
#[derive(Debug, PartialEq, Eq)]
pub struct Received {
    /// Bytes that are done with; the rest is the beginning of a frame.
    pub consumed: usize,
    /// The rest is read again when it has this many bytes.
    pub wanted: usize,
    /// A complete frame is left that has to wait until fewer requests are in process.
    pub stalled: bool,
    /// A long write is left that has to wait for its turn: see [`Pipeline::join_line`].
    pub needs_turn: bool,
    /// Complete frames may be left, for when others had their turn.
    pub took_long: bool,
    /// A request that may take long, or that follows slow ones, is left, and has to wait in the line of its thread.
    pub needs_thread: bool,
    /// Such requests of this thread took long together. No more of them begin until the thread has looked at its sockets.
    pub held_thread: bool,
}

/// How long the requests of one connection may hold the tree before others have their turn. The clock is read only once for
/// every few requests.
pub(in crate::pipeline) const HELD_MAX: Duration = Duration::from_millis(5);
pub(in crate::pipeline) const LOOK_EVERY: usize = 8;

/// The locks that a batch of requests goes through, taken when first needed.
pub(in crate::pipeline) struct Batch<'a> {
    pub tree: RwLockReadGuard<'a, Tree>,
    pub preparing: Option<Preparing<'a>>,
    pub now: Instant,
    /// How long its frames took, once they are handled.
    took: Option<Duration>,
    /// Wall clock for the transactions, read with the first.
    pub wall_ms: Option<i64>,
    pub answered: u64,
    pub submitted: usize,
    /// Something was queued on the way to the leader.
    pub forwarded: bool,
    /// A leader's client asked for a sync.
    pub syncs_here: bool,
    /// The place that the throttle gave to the next request.
    pub place: Option<Place>,
    /// One of the requests asked for many things at once, or had a long answer.
    pub takes_long: bool,
    /// The requests waited for the throttle before.
    pub waited: Option<&'a mut Waited>,
    /// The current request waited for too long.
    pub too_late: bool,
    /// For the last reads and for the last other requests: the operation, and how many the metrics do not have yet.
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
    /// Where a request becomes a transaction: its turn has come, and lasts as long as the batch. `None` where this server
    /// makes none.
    pub(super) fn prep<'a, 'b>(
        &'a self,
        preparing: &'b mut Option<Preparing<'a>>,
    ) -> Option<&'b mut Prep> {
        preparing
            .get_or_insert_with(|| self.journal.prepare())
            .prep()
    }

    /// Takes the complete frames at the front of `input`, answers what can be answered, and queues the rest.
    pub fn receive(
        &self,
        client: &Arc<Client>,
        input: &[u8],
        waited: Option<&mut Waited>,
    ) -> Received {
        self.connections.make_room_for_answers();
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

    pub(super) fn count_requests(&self, (op, count): &mut (OpCode, u64)) {
        self.stats
            .metrics
            .count_requests(*op, std::mem::take(count));
    }

    pub(super) fn finish_batch(&self, client: &Client, batch: Batch<'_>) {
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
            self.upstream.flush();
        }
        let by = BroughtBy::One(client.id);
        let wake = preparing.map(|preparing| preparing.submitted(submitted, by));
        if syncs_here {
            self.journal.asks_for_syncs();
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
            self.see_to(wake);
        }
    }

    pub(in crate::pipeline) fn take_frames<'a>(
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
        let is_behind = state.in_line == InLine::No && client.outbox().line.is_taken();
        let (mut needs_thread, mut is_slow) = (false, false);
        let is_counting = self.hot_paths.is_counting();
        while state.takes_requests() && !state.has_enough() && state.phase != Phase::Connecting {
            let looks = batch.takes_long || frames % LOOK_EVERY == LOOK_EVERY - 1;
            if looks {
                let time = batch.now.elapsed();
                if time > HELD_MAX {
                    took_long = true;
                    break;
                }
                is_slow = are_slow(time, input.len() - rest.len());
            }
            if batch.forwarded && self.asks_too_much() {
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
                Ok(Some(split)) if self.large.has_room(split.0.len()) => split,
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
                    state.close_in_turn();
                    break;
                }
            };
            if has_line && self.has_to_wait(state, frame) {
                needs_turn = true;
                break;
            }
            if is_behind && is_slow && !state.was_slow {
                // Ordinary requests are slow now and then, because of a lock or of other processes.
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
                        tracing::info!(remote = %client.remote, "closing a connection: a request of it is stale");
                        break;
                    }
                }
            }
            if frames == fetched && batch.tree.is_large() {
                fetched += batch.tree.fetch(paths_of(rest, bytes_max));
            }
            state.in_line = InLine::No;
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
                    // Its end is on the way; what comes now is not answered.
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
            // Nothing that comes is looked at any more.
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

    /// How many bytes `rest` needs before it is worth reading again.
    fn wanted(&self, client: &Client, state: &State, rest: &[u8]) -> usize {
        if state.too_long.is_some() {
            // The rest is the middle of a frame, so its first bytes are no length.
            return 0;
        }
        let Some(length) = rest.first_chunk::<HEADER_LEN>() else {
            return HEADER_LEN;
        };
        let length = u32::from_be_bytes(*length) as usize;
        let is_too_long =
            length > self.settings.frame_bytes_max && length > self.long_bytes_max(client, rest);
        HEADER_LEN
            + match is_too_long {
                true => length.min(SEEN_BYTES),
                false => length,
            }
    }

    /// Something came of a client whose requests cannot be handled now. Its session must not pay for that.
    pub fn heard(&self, client: &Client) {
        let now_ms = self.now_ms();
        client.is_heard(now_ms);
        if let Some(session) = client.session().filter(|session| !session.is_closing()) {
            self.heard_of(&session, now_ms);
        }
    }

    pub(super) fn heard_of(&self, session: &Arc<Session>, now_ms: i64) {
        self.sessions.touch(session, now_ms);
        self.touched(session);
    }

    /// Whether the frame that is not complete yet will not fit beside the large ones under way.
    fn announces_too_much(&self, rest: &[u8]) -> bool {
        jute::frame::length(rest, self.settings.frame_bytes_max)
            .is_ok_and(|len| len.is_some_and(|len| !self.large.has_room(len)))
    }

    #[cold]
    pub(super) fn reject_large(&self, client: &Client, state: &mut State) {
        self.stats.metrics.large_requests_rejected.add(1);
        tracing::warn!(remote = %client.remote, "closing a connection: too many bytes of large requests are under way");
        state.close_in_turn();
    }
}

/// For each complete frame at the front, the path that its request begins with, or "".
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

/// For who speaks another protocol, where a frame's length should stand.
#[cold]
fn wrong_port(bytes: &[u8]) -> &'static str {
    match bytes.first_chunk() {
        Some(b"GET " | b"HEAD" | b"POST" | b"OPTI") => {
            ". It speaks HTTP, which the AdminServer answers (admin.serverPort)"
        }
        Some([0x16, 3, ..]) => ". It speaks TLS, which is for secureClientPort",
        _ => "",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_is_at_the_wrong_port_is_told_so() {
        assert!(wrong_port(b"GET / HTTP/1.1").contains("HTTP"));
        assert!(wrong_port(&[0x16, 3, 1, 2, 0]).contains("TLS"));
        assert_eq!(wrong_port(&[0x7f, 0, 0, 0]), "");
        assert_eq!(wrong_port(&[]), "");
    }
}
