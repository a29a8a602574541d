//! Intake takes requests from a connection's input, and hands them to the stages. Corresponds to
//! Java's `ZooKeeperServer.processPacket`.
//!
//! Everything here runs on the connection's task, in a [`batch`] that holds the tree's read lock
//! and the connection's lock. [`frames`] splits the input, and flow control decides whether the
//! next request may run. The first frame is the [`handshake`]. For each later one, [`routing`]
//! serves a read at once or queues it, and sends a write to prep or to the leader.

mod admin;
mod batch;
mod frames;
mod hand_over;
pub(crate) mod handshake;
mod identity;
mod local;
mod oversized;
pub(crate) mod pending;
pub(crate) mod resend;
mod routing;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use connection::client::{Client, Phase};
use connection::flow::Blocked;
use connection::flow::batch::{BatchFlow, Throttled};
use connection::flow::pacer::Grants;
use connection::request_path::path_of;
use connection::waits::WaitRecorder;

use self::batch::Batch;
use self::frames::Frames;
use self::handshake::Resumed;
use self::routing::Router;
use crate::stages::Stages;

/// The result of a batch.
#[derive(Debug, PartialEq, Eq)]
pub struct Received {
    /// Bytes consumed. The remainder starts at a frame boundary.
    pub consumed: usize,
    /// Retry once the remainder has this many bytes.
    pub wanted: usize,
    /// Why the remainder has to wait. `None` with a complete frame left means that the time slice
    /// is over.
    pub blocked: Option<Blocked>,
    /// How long the batch held the locks.
    pub took: Duration,
}

/// Consumes the complete frames at the front of `input`, responds where possible, and queues the
/// other requests.
pub(crate) fn receive(
    stages: &Stages,
    client: &Arc<Client>,
    input: &[u8],
    grants: &mut Grants,
) -> Received {
    let Stages {
        context,
        connections,
        ..
    } = stages;
    connections.enforce_response_budget();

    let mut batch = Batch::new(stages);
    let mut state = client.state();
    let began = batch.now;
    let is_established = state.phase() == Phase::Established;
    let mut intake = Intake {
        input_bytes: input.len(),
        frames: Frames::new(input, &state),
        flow: BatchFlow::new(context, connections, grants, &state, began),
        router: Router::new(client, &mut state, &mut batch),
        prefetched: 0,
        is_sampled: context.hot_paths.is_counting(),
        resumed: None,
    };

    let blocked = intake.take_requests().err();
    let (consumed, wanted) = intake.finish();
    let resumed = intake.resumed;

    state.set_blocked(blocked);
    let has_wait = blocked.is_some() || state.is_input_waiting();
    if has_wait && is_established {
        let mut recorder = WaitRecorder::new(context, client, &mut state, began);
        recorder.record_input(input, consumed, blocked, &connections.limits);
    }

    drop(state);
    let took = batch.finish(client);
    if took >= context.settings.live.slow_threshold() && is_established {
        let mut state = client.state();
        let recorder = WaitRecorder::new(context, client, &mut state, began + took);
        recorder.record_batch(began, &input[..consumed]);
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

/// The loop over the requests of one batch.
struct Intake<'a, 'b> {
    input_bytes: usize,
    frames: Frames<'b>,
    flow: BatchFlow<'b>,
    router: Router<'a, 'b>,
    /// The number of frames whose znodes were prefetched.
    prefetched: usize,
    /// The requests are sampled for the hot paths.
    is_sampled: bool,
    resumed: Option<Resumed>,
}

impl<'b> Intake<'_, 'b> {
    /// Handles requests until the input or the time slice ends, or the connection is blocked.
    fn take_requests(&mut self) -> Result<(), Blocked> {
        let Router { state, batch, .. } = &self.router;
        let mut slice = self
            .flow
            .check_batch(state, &batch.tree, self.frames.beginning())?;

        while !self.frames.rest.is_empty() && self.router.state.takes_requests() {
            let Intake {
                frames,
                flow,
                router,
                ..
            } = self;

            flow.check_connection(router.state, &router.batch.tree, frames.beginning())?;
            let Some((frame, after)) = frames.next_frame(router) else {
                break;
            };
            flow.check_cost(router.state, &router.batch.tree, frame)?;

            let end = self.input_bytes - after.len();
            let permit = &mut router.batch.throttle_permit;
            let is_too_late = match flow.check_throttle(router.state, frame, end, permit)? {
                Throttled::No => false,
                Throttled::TooLate => true,
                Throttled::Stale => {
                    tracing::info!(remote = %router.client.remote, "closing a connection: stale request");
                    router.state.kill();
                    break;
                }
            };

            self.prefetch();
            self.handle(frame, is_too_late)?;
            self.frames.advance(after);
            self.flow.end_request(self.router.batch.forwarded);

            if slice.count_step(self.router.may_be_slow) {
                break;
            }
        }
        Ok(())
    }

    /// Loads the znodes of the next requests together, so that their cache misses overlap.
    #[inline]
    fn prefetch(&mut self) {
        let tree = &self.router.batch.tree;
        if self.frames.count == self.prefetched && tree.is_large() {
            let bytes_max = self.router.context.settings.frame_bytes_max;
            self.prefetched += tree.fetch(self.frames.paths(bytes_max));
        }
    }

    /// Handles one frame: the connect request of a new connection, or else a request of the
    /// session. `is_too_late` says that the request has waited too long at the throttle. After an
    /// error the frame is not consumed, and is handled again in a later batch.
    #[inline]
    fn handle(&mut self, frame: &'b [u8], is_too_late: bool) -> Result<(), Blocked> {
        let router = &mut self.router;
        if router.state.phase() == Phase::New {
            if let Some(request) = self.frames.connect_request(router, frame) {
                self.resumed =
                    handshake::connect(router.batch, router.client, router.state, &request);
            }
            return Ok(());
        }

        if !router.touch_session() {
            // The session is closing, so further requests get no response.
            return Ok(());
        }
        if self.is_sampled {
            router.context.hot_paths.note(|| path_of(frame));
        }

        let Some((header, body)) = self.frames.split_request(router, frame) else {
            return Ok(());
        };
        let routed = router.route(header, body, is_too_late);

        // A blocked request is parsed again in a later batch, and its xid must not be recorded
        // twice.
        if routed.is_err()
            && let Some(xids) = &mut router.state.output.xid64
        {
            xids.retract();
        }
        routed
    }

    /// Records the metrics. Returns the bytes consumed, and the bytes that the remainder needs.
    fn finish(&mut self) -> (usize, usize) {
        let Intake { frames, router, .. } = self;
        if frames.count > 0 {
            router.count_requests();
            let stats = &router.context.stats;
            let count = frames.count as u64;
            let bytes = self.input_bytes - frames.rest.len();
            stats.metrics.bytes_received_count.add(bytes as u64);
            stats.received.add(count);
            router
                .client
                .stats
                .received
                .fetch_add(count, Ordering::Relaxed);
        }

        if !router.state.takes_requests() {
            // Discard all further input.
            frames.rest = &[];
        }
        (self.input_bytes - frames.rest.len(), frames.wanted(router))
    }
}
