//! The leader's or observer master's end of one link's heartbeats: pairs responses with pings, and renews the lease.

use std::collections::VecDeque;

use base::ids::LinkId;
use proto::lease::Lease;

use super::Heartbeat;
use crate::role::Ctx;
use crate::{Output, Timestamp};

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
    responses: u64,
    responded_at: Timestamp,
    /// There was a response since the last [`Output::Silent`].
    is_responsive: bool,
}

impl Grantor {
    /// Announces the heartbeats. Call just before UPTODATE, so that the learner never serves without knowing of them.
    pub(crate) fn start(
        link: LinkId,
        takes_leases: bool,
        heartbeat: Heartbeat,
        ctx: &mut Ctx<'_>,
    ) -> Grantor {
        let grantor = Grantor {
            link,
            interval_ms: heartbeat.interval_ms,
            takes_leases,
            pending_pings: VecDeque::new(),
            confirmed: Timestamp::default(),
            responses: 0,
            responded_at: ctx.now,
            is_responsive: false,
        };
        grantor.send_lease(ctx.now, ctx);
        grantor
    }

    pub(crate) fn confirmed(&self) -> Timestamp {
        self.confirmed
    }

    pub(crate) fn pinged(&mut self, now: Timestamp) {
        self.pending_pings.push_back(now);
    }

    /// Returns true if the learner is new or was silent. Its clients are waiting, so the lease should be renewed now.
    pub(crate) fn responded(&mut self, now: Timestamp) -> bool {
        if let Some(sent_at) = self.pending_pings.pop_front() {
            self.confirmed = sent_at;
        }
        self.responses += 1;
        self.responded_at = now;
        !std::mem::replace(&mut self.is_responsive, true)
    }

    /// `contact` is this server's own.
    pub(crate) fn renew(&mut self, contact: Timestamp, ctx: &mut Ctx<'_>) {
        if ctx.now >= self.responded_at.after(SILENT_INTERVALS * self.interval_ms) {
            self.report_silence(ctx.out);
        }
        self.send_lease(contact, ctx);
    }

    /// The learner may go on responding to clients for the rest of its lease, without reporting their sessions.
    pub(crate) fn report_silence(&mut self, out: &mut Vec<Output>) {
        if std::mem::take(&mut self.is_responsive) && self.takes_leases {
            out.push(Output::Silent(self.link));
        }
    }

    fn send_lease(&self, contact: Timestamp, ctx: &mut Ctx<'_>) {
        if self.takes_leases {
            let lease = Lease {
                interval_ms: self.interval_ms,
                responses: self.responses,
                lag_ms: self.responded_at.ms_since(contact),
            };
            ctx.send(self.link, lease.to_packet());
        }
    }
}
