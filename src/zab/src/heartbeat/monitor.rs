//! The learner's end of the heartbeats: suspects a silent leader.
//!
//! Silence counts only while this server listens. The monitor checks once per interval, and the
//! time by which a check is late does not count: the process was frozen or throttled. Nor does time
//! count while input is unread.
//!
//! The timeout is at least twice the longest recent gap, so a link that stalls now and then gets
//! more time. That does not apply to a silence during which another voter has left the leader.

use std::collections::VecDeque;
use std::time::Duration;

use base::ids::{Epoch, LinkId, ServerId, Zxid};
use base::time::{PeerTime, millis};
use proto::additions::lease::Lease;

use super::{Heartbeat, Suspicion};
use crate::errors::Cause;
use crate::role::{End, RoleCtx};
use crate::{Output, pop_if};

#[derive(Debug)]
pub(crate) struct Monitor {
    interval: Duration,
    timeout: Duration,
    /// When the silence began, moved forward by the time in which this server did not listen.
    silent_since: PeerTime,
    /// Another voter was LOOKING during this silence.
    is_silence_shared: bool,
    /// The last lease said that the ensemble has a member without leases, such as a Java server.
    /// Then only `syncLimit` detects silence.
    is_mixed: bool,
    check_at: PeerTime,
    /// When this server last sent a ping response, solicited or not.
    reported_at: PeerTime,
    /// The zxids of pings that have overtaken proposals, and when those pings arrived.
    announced: VecDeque<(Zxid, PeerTime)>,
}

impl Monitor {
    /// Creates a monitor from the leader's first LEASE. The leader's settings may differ from this
    /// server's. Then the longer timeout applies.
    pub(crate) fn new(own: Heartbeat, first: Lease, now: PeerTime) -> Monitor {
        let interval = millis(first.interval_ms.clamp(1, u32::MAX.into()));
        let timeout_min = Heartbeat::PINGS_PER_TIMEOUT * interval;
        Monitor {
            interval,
            timeout: own.timeout.max(timeout_min),
            silent_since: now,
            is_silence_shared: false,
            is_mixed: first.is_mixed,
            check_at: now + 2 * interval,
            reported_at: now,
            announced: VecDeque::new(),
        }
    }

    pub(crate) fn interval(&self) -> Duration {
        self.interval
    }

    pub(crate) fn deadline(&self) -> PeerTime {
        self.check_at
    }

    /// Ends the silence, because bytes from the leader were read. A silence of more than half the
    /// timeout is remembered as a gap.
    pub(crate) fn on_bytes_read(&mut self, ctx: &mut RoleCtx<'_>) {
        let gap = ctx.now.min(self.check_at) - self.silent_since;
        if 2 * gap > self.timeout {
            ctx.detector.record_gap(gap, ctx.now);
        }
        self.restart_silence(ctx.now);
    }

    pub(crate) fn restart_silence(&mut self, now: PeerTime) {
        self.silent_since = now;
        self.is_silence_shared = false;
    }

    pub(crate) fn on_other_voter_looking(&mut self) {
        self.is_silence_shared = true;
    }

    /// Notes that this server responds to a ping. No check is needed unless the next ping is late.
    pub(crate) fn on_ping_response(&mut self, now: PeerTime) {
        self.reported_at = now;
        self.check_at = now + 2 * self.interval;
    }

    /// Notes a ping that has overtaken the proposals up to `pinged`.
    pub(crate) fn on_ping_ahead(&mut self, pinged: Zxid, now: PeerTime) {
        self.announced.push_back((pinged, now));
    }

    /// Passes a lease on to the lease machine, unless this learner has lacked an announced proposal
    /// for more than `syncLimit`. That bounds the age of what the learner's clients read.
    pub(crate) fn renew(&mut self, lease: Lease, ctx: &mut RoleCtx<'_>) {
        self.is_mixed = lease.is_mixed;

        let last = ctx.disk.log().last();
        while pop_if(&mut self.announced, |(zxid, _)| *zxid <= last).is_some() {}
        let behind = self
            .announced
            .front()
            .map_or(Duration::ZERO, |(_, at)| ctx.now - *at);
        if behind <= ctx.config.sync_limit {
            ctx.tell_leases(leases::Input::Lease(lease));
        }
    }

    /// Checks the silence if a check is due. Ends the role if the leader has been silent for the
    /// timeout. Otherwise reports the sessions unasked if pings are missing, and schedules the next
    /// check.
    pub(crate) fn tick(
        &mut self,
        link: LinkId,
        leader: ServerId,
        epoch: Epoch,
        ctx: &mut RoleCtx<'_>,
    ) -> Result<(), End> {
        let now = ctx.now;
        if now < self.check_at {
            return Ok(());
        }

        // The time by which this check is late is no silence, because this server did not listen.
        let silence = self.check_at - self.silent_since;
        self.silent_since = now - silence;
        let timeout = if self.is_silence_shared {
            self.timeout
        } else {
            self.timeout.max(2 * ctx.detector.gap(now))
        };

        // A check that is very late is followed by one more, so that the sockets are read first.
        let has_listened = now < self.check_at + self.interval;
        let suspects_leader = silence >= timeout && has_listened && !self.is_mixed;
        if suspects_leader {
            ctx.detector.suspicion = Some(Suspicion {
                leader,
                epoch,
                silence,
            });
            ctx.detector.role_timed_out = true;
            return End::no_contact(Cause::HeartbeatTimeout(silence));
        }

        // A large packet may delay the pings. The leader still needs the sessions, and a sign of
        // life.
        if now >= self.reported_at + 2 * self.interval {
            self.reported_at = now;
            ctx.out.push(Output::AnswerPing(link, Zxid::NONE));
        }

        let left = timeout.checked_sub(silence).filter(|left| !left.is_zero());
        self.check_at = now + left.map_or(self.interval, |left| left.min(self.interval));
        Ok(())
    }
}
