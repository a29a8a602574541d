//! The learner's end of the heartbeats: suspects a silent leader.
//!
//! **Silence counts only while this server listens.** The monitor checks once per interval, and the time by which a
//! check is late does not count: the process was frozen or throttled. Nor does time count while input is unread.
//!
//! The timeout is at least twice the longest recent gap, so a link that stalls now and then gets more time. That
//! does not apply to a silence during which another voter has left the leader.

use std::collections::VecDeque;

use base::ids::{Epoch, LinkId, ServerId, Zxid};
use proto::additions::lease::Lease;
use proto::quorum::NO_ZXID;

use super::{Heartbeat, Suspicion};
use crate::role::{Ctx, End};
use crate::{Output, Timestamp, pop_if};

#[derive(Debug)]
pub(crate) struct Monitor {
    interval_ms: u64,
    timeout_ms: u64,
    /// When the silence began, moved forward by the time in which this server did not listen.
    silent_since: Timestamp,
    /// Another voter was LOOKING during this silence.
    is_silence_shared: bool,
    check_at: Timestamp,
    /// When this server last sent a ping response, solicited or not.
    reported_at: Timestamp,
    /// The zxids of pings that have overtaken proposals, and when those pings arrived.
    announced: VecDeque<(Zxid, Timestamp)>,
}

impl Monitor {
    /// The leader's settings may differ from this server's. Then the longer timeout applies.
    pub(crate) fn new(own: Heartbeat, first: Lease, now: Timestamp) -> Monitor {
        let interval_ms = first.interval_ms.clamp(1, i64::from(u32::MAX)) as u64;
        let timeout_ms_min = Heartbeat::PINGS_PER_TIMEOUT * interval_ms;
        Monitor {
            interval_ms,
            timeout_ms: own.timeout_ms.max(timeout_ms_min),
            silent_since: now,
            is_silence_shared: false,
            check_at: now.after(2 * interval_ms),
            reported_at: now,
            announced: VecDeque::new(),
        }
    }

    pub(crate) fn deadline(&self) -> Timestamp {
        self.check_at
    }

    /// Bytes from the leader were read.
    pub(crate) fn heard(&mut self, ctx: &mut Ctx<'_>) {
        let gap_ms = ctx.now.min(self.check_at).ms_since(self.silent_since);
        if 2 * gap_ms > self.timeout_ms {
            ctx.detector.record_gap(gap_ms, ctx.now);
        }
        self.restart_silence(ctx.now);
    }

    pub(crate) fn restart_silence(&mut self, now: Timestamp) {
        self.silent_since = now;
        self.is_silence_shared = false;
    }

    pub(crate) fn other_voter_looks(&mut self) {
        self.is_silence_shared = true;
    }

    /// This server responds to a ping. No check is needed unless the next ping is late.
    pub(crate) fn responded(&mut self, now: Timestamp) {
        self.reported_at = now;
        self.check_at = now.after(2 * self.interval_ms);
    }

    pub(crate) fn overtaken(&mut self, pinged: Zxid, now: Timestamp) {
        self.announced.push_back((pinged, now));
    }

    /// A learner that is `syncLimit` behind takes no lease, which bounds the age of what its clients read.
    pub(crate) fn renew(&mut self, lease: Lease, ctx: &mut Ctx<'_>) {
        let last = ctx.disk.log().last();
        while pop_if(&mut self.announced, |(zxid, _)| *zxid <= last).is_some() {}
        let behind_ms = self
            .announced
            .front()
            .map_or(0, |(_, at)| ctx.now.ms_since(*at));
        if behind_ms <= ctx.sync_ms() {
            ctx.tell_leases(leases::Input::Lease(lease));
        }
    }

    pub(crate) fn tick(
        &mut self,
        link: LinkId,
        leader: ServerId,
        epoch: Epoch,
        ctx: &mut Ctx<'_>,
    ) -> Result<(), End> {
        let now = ctx.now;
        if now < self.check_at {
            return Ok(());
        }
        let silence_ms = self.check_at.ms_since(self.silent_since);
        self.silent_since = Timestamp(now.0 - silence_ms);
        let timeout_ms = if self.is_silence_shared {
            self.timeout_ms
        } else {
            self.timeout_ms.max(2 * ctx.detector.gap_ms(now))
        };
        // A check that is very late is followed by one more, so that the sockets are read first.
        let has_listened = now < self.check_at.after(self.interval_ms);
        if silence_ms >= timeout_ms && has_listened {
            ctx.detector.suspicion = Some(Suspicion {
                leader,
                epoch,
                silence_ms,
            });
            ctx.detector.role_timed_out = true;
            return End::no_contact(format!(
                "nothing heard from the leader for {silence_ms} ms (election.failureTimeoutMs)"
            ));
        }
        // A large packet may delay the pings. The leader still needs the sessions, and a sign of life.
        if now >= self.reported_at.after(2 * self.interval_ms) {
            self.reported_at = now;
            ctx.out.push(Output::AnswerPing(link, Zxid(NO_ZXID)));
        }
        let left_ms = timeout_ms.checked_sub(silence_ms).filter(|ms| *ms > 0);
        self.check_at = now.after(left_ms.map_or(self.interval_ms, |ms| ms.min(self.interval_ms)));
        Ok(())
    }
}
