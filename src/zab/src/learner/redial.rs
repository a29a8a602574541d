//! Dials the leader again if a new link closes at once.
//!
//! A follower may dial before the elected leader listens. The driver retries a refused connection.
//! But a proxy in front of the quorum port accepts the connection and then closes it, so such a
//! close is retried here.

use std::time::Duration;

use super::{Learner, Phase};
use crate::Output;
use crate::role::RoleCtx;

/// For how long after the start of the role a closed link is dialled again. Longer than the 200 ms
/// by which a leader may decide after its follower.
const REDIAL_MAX: Duration = Duration::from_millis(250);
const PAUSE_MIN: Duration = Duration::from_millis(5);

impl Learner {
    /// Schedules another dial if the link has ended early, before LEADERINFO. Returns true if this
    /// server will dial again. The pauses double.
    pub(super) fn schedule_redial(&mut self, ctx: &RoleCtx<'_>) -> bool {
        let elapsed = ctx.now - self.began;
        let is_early = matches!(self.phase, Phase::Greeting) && elapsed < REDIAL_MAX;
        // No leader waits for an observer.
        let may_redial = !self.is_observer && ctx.config.heartbeat.is_some();
        if is_early && may_redial {
            self.phase = Phase::Dialling;
            self.redial_at = Some(ctx.now + elapsed.max(PAUSE_MIN));
        }
        self.redial_at.is_some()
    }

    pub(super) fn redial_if_due(&mut self, ctx: &mut RoleCtx<'_>) {
        if self.redial_at.take_if(|at| *at <= ctx.now).is_some() {
            ctx.out.push(Output::Dial(self.leader));
        }
    }
}
