//! The leader's or observer master's end of one link's heartbeats: pairs responses with pings, and renews the lease.

use std::collections::VecDeque;

use base::ids::LinkId;
use proto::additions::lease::Lease;

use super::Heartbeat;
use crate::role::Ctx;
use crate::{Output, Timestamp, pop_if};

/// A learner is silent once this many intervals pass without a response.
const SILENT_INTERVALS: u64 = 4;

#[derive(Debug)]
pub(crate) struct Grantor {
    link: LinkId,
    interval_ms: u64,
    /// False for a Java learner, whose responses count only towards the leader's own contact.
    takes_leases: bool,
    /// When the pings without a response were sent. Learners respond in order.
    pending_pings: VecDeque<Timestamp>,
    /// When the last ping with a response was sent.
    confirmed: Timestamp,
    /// How many responses the last lease has covered, and when the later ones arrived.
    covered: i64,
    uncovered: VecDeque<Timestamp>,
    responded_at: Option<Timestamp>,
    /// When the first response of a new or silent learner arrived, until a lease covers that response.
    waits_since: Option<Timestamp>,
}

impl Grantor {
    /// Announces the heartbeats. Call just before UPTODATE, so that the learner never serves without knowing of them.
    pub(crate) fn start(
        link: LinkId,
        takes_leases: bool,
        heartbeat: Heartbeat,
        ctx: &mut Ctx<'_>,
    ) -> Grantor {
        let mut grantor = Grantor {
            link,
            interval_ms: heartbeat.interval_ms,
            takes_leases,
            pending_pings: VecDeque::new(),
            confirmed: Timestamp::default(),
            covered: 0,
            uncovered: VecDeque::new(),
            responded_at: None,
            waits_since: None,
        };
        grantor.renew(ctx.now, ctx);
        grantor
    }

    pub(crate) fn confirmed(&self) -> Timestamp {
        self.confirmed
    }

    pub(crate) fn pinged(&mut self, now: Timestamp) {
        self.pending_pings.push_back(now);
    }

    /// Call after the response has gone to the driver. Returns true if the learner is new or was silent, so that its
    /// clients may be waiting for a lease.
    pub(crate) fn responded(&mut self, ctx: &mut Ctx<'_>) -> bool {
        if let Some(sent_at) = self.pending_pings.pop_front() {
            self.confirmed = sent_at;
        }
        if !self.takes_leases {
            return false;
        }
        ctx.out.push(Output::Reported(self.link, self.confirmed));
        self.uncovered.push_back(ctx.now);
        let before = self.responded_at.replace(ctx.now);
        let was_silent =
            before.is_none_or(|at| ctx.now >= at.after(SILENT_INTERVALS * self.interval_ms));
        if was_silent {
            self.waits_since = Some(ctx.now);
        }
        was_silent
    }

    /// Whether the learner waits for a lease that this contact allows.
    pub(crate) fn is_due(&self, contact: Timestamp) -> bool {
        self.waits_since.is_some_and(|at| at < contact)
    }

    /// `contact` is this server's own. The touches of earlier responses went out with the ping or the report that
    /// earned that contact.
    pub(crate) fn renew(&mut self, contact: Timestamp, ctx: &mut Ctx<'_>) {
        while pop_if(&mut self.uncovered, |at| *at < contact).is_some() {
            self.covered += 1;
        }
        self.waits_since.take_if(|at| *at < contact);
        if self.takes_leases {
            let lease = Lease {
                interval_ms: self.interval_ms as i64,
                responses: self.covered,
                lag_ms: 0,
            };
            ctx.send(self.link, lease.to_packet());
        }
    }
}
