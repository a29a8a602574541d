//! Spreads touches, the signs of life of sessions: in a report to the leader, perhaps through an
//! observer master, and from there to all followers.
//!
//! A report also proves that its member has heard no other client. So a report must never arrive
//! without its touches.

use std::time::Duration;

use base::ids::LinkId;
use base::time::{AsMillis, SessionTime, millis};
use proto::Trailing;
use proto::additions::lease::{ReportAge, SessionUpdate};
use proto::quorum::Touch;

use crate::bounds::LastReport;
use crate::{Context, LeaseRole, Leases, Output};

/// The age below which a touch counts as new, so that no ages are sent while the pings are on time.
const AGE_MIN: Duration = Duration::from_millis(250);

/// A touch, and its age.
pub(crate) type AgedTouch = (Touch, Duration);

impl Leases {
    /// Reports the touches since the last report, in an [`Output::Report`] that becomes the data of
    /// a PING. `is_response` says that this PING answers a ping, so that a lease can cover the
    /// report.
    ///
    /// On a link with leases, a SESSIONS packet goes first if there are ages to send: those of the
    /// touches and, before a response, those of the observers' last reports.
    pub(crate) fn report(&mut self, is_response: bool, ctx: &mut Context<'_>) {
        let touches = self.take_touches(ctx);
        let (touches, ages_ms) = split_ages(self.send_earlier_parts(&touches, ctx));

        if let LeaseRole::Learning {
            upstream,
            responses,
        } = &mut self.role
            && self.is_leased
        {
            let mut update = SessionUpdate {
                ages_ms,
                ..SessionUpdate::default()
            };
            if is_response {
                responses.record_sent(ctx.now);
                let ages = self.reports.iter().map(|(lessee, last)| ReportAge {
                    lessee: *lessee,
                    asked_ms: (ctx.now - last.complete_until).millis_i32(),
                    arrived_ms: (ctx.now - last.arrived_at).millis_i32(),
                });
                update.observers = ages.collect();
            }

            if update != SessionUpdate::default() {
                ctx.out.push(Output::Update(*upstream, update));
            }
        } else if is_response {
            self.answered_at = ctx.now;
        }

        ctx.out.push(Output::Report(touches));
    }

    /// Splits a learner's report into parts that fit into one packet, sends all but the last part,
    /// and returns the last part.
    fn send_earlier_parts<'a>(
        &self,
        touches: &'a [AgedTouch],
        ctx: &mut Context<'_>,
    ) -> &'a [AgedTouch] {
        let LeaseRole::Learning { upstream, .. } = self.role else {
            return touches;
        };

        let mut parts = touches.chunks(ctx.settings.entries_max);
        let last = parts.next_back().unwrap_or_default();
        for (touches, ages_ms) in parts.map(split_ages) {
            if self.is_leased && ages_ms.0.is_some() {
                let update = SessionUpdate {
                    ages_ms,
                    ..SessionUpdate::default()
                };
                ctx.out.push(Output::Update(upstream, update));
            }
            ctx.out.push(Output::Touches(upstream, touches));
        }

        last
    }

    /// Records the touches in a learner's PING, with the ages that a SESSIONS packet has announced
    /// before. Also queues the touches to be passed on: by a leader to the followers, and by an
    /// observer master to the leader.
    pub(crate) fn read_touches(
        &mut self,
        link: LinkId,
        touches: Vec<Touch>,
        ctx: &mut Context<'_>,
    ) {
        let learner = self.learners.get_mut(&link);
        let ages_ms = learner.and_then(|learner| learner.ages_ms.take());

        for (touch, age) in with_ages(touches, ages_ms) {
            ctx.sessions.hear(link, touch, age, ctx.now);

            // A follower's table has the timeout of the newest connection. But an observer that
            // comes from another follower may have a session that is not applied here.
            let at = ctx.now - age;
            let is_queued = !self.leads() && ctx.sessions.queue(touch.session_id, at);
            if !is_queued {
                self.relayed.push((touch, age));
            }
        }
    }

    /// Records that the learner on `link` has answered a ping. For a learner that takes leases,
    /// also advances the last reports of that learner and of its observers, which
    /// [`Leases::expiry`] reads.
    pub(crate) fn record_report(&mut self, link: LinkId, is_waiting: bool, now: SessionTime) {
        let Some(learner) = self.learners.get_mut(&link) else {
            return;
        };

        let is_leased = learner.greeting.is_leased();
        let asked_at = learner.grant.record_response(is_waiting, is_leased, now);
        let Some(lessee) = learner.greeting.lessee else {
            return;
        };

        let own = ReportAge {
            lessee,
            asked_ms: 0,
            arrived_ms: 0,
        };
        for age in learner.observers.drain(..).chain([own]) {
            let report = LastReport {
                complete_until: asked_at - millis(age.asked_ms),
                arrived_at: now - millis(age.arrived_ms),
            };

            let last = self.reports.entry(age.lessee);
            let last = last.or_insert(report);
            last.complete_until = last.complete_until.max(report.complete_until);
            last.arrived_at = last.arrived_at.max(report.arrived_at);
        }
    }

    /// Sends all pending touches to the followers, if this member leads.
    pub(crate) fn spread_touches(&mut self, ctx: &mut Context<'_>) {
        if !self.leads() {
            return;
        }

        for chunk in self.take_touches(ctx).chunks(ctx.settings.entries_max) {
            let (touched, ages_ms) = split_ages(chunk);
            let update = SessionUpdate {
                touched,
                ages_ms,
                ..SessionUpdate::default()
            };
            self.send_to_followers(&update, ctx);
        }
    }

    /// Removes and returns the pending touches: those relayed for learners, and those queued in the
    /// session table.
    fn take_touches(&mut self, ctx: &mut Context<'_>) -> Vec<AgedTouch> {
        let mut touches = std::mem::take(&mut self.relayed);
        touches.extend(ctx.sessions.take_queued().iter().map(|session| {
            let touch = Touch {
                session_id: session.id,
                timeout_ms: session.timeout.millis_i32(),
            };
            // Zero for a time that another thread has stored during this step.
            let age = ctx.now - session.touched_at;
            let is_new = age < AGE_MIN;
            (touch, if is_new { Duration::ZERO } else { age })
        }));
        touches
    }
}

/// Queues the touches from `since` on again, because they may have been lost with a link or a
/// leader. Also queues the connected sessions whose timeout the leader may not know.
pub(crate) fn repeat_touches(since: SessionTime, ctx: &mut Context<'_>) {
    for session in ctx.sessions.all() {
        let may_be_lost = session.touched_at >= since;
        if may_be_lost || (session.is_renegotiated && session.is_connected) {
            ctx.sessions.queue(session.id, session.touched_at);
        }
    }
}

/// Separates the touches from their ages, for the wire. The ages are omitted if all are zero.
fn split_ages(touches: &[AgedTouch]) -> (Vec<Touch>, Trailing<Vec<i32>>) {
    let encoded = touches
        .iter()
        .map(|(touch, age)| (*touch, age.millis_i32()));
    let (touches, ages_ms): (Vec<_>, Vec<_>) = encoded.unzip();
    let is_any_late = ages_ms.iter().any(|ms| *ms > 0);
    (touches, Trailing(is_any_late.then_some(ages_ms)))
}

/// Pairs each touch with its age from the wire. A missing age is zero.
pub(crate) fn with_ages(
    touches: Vec<Touch>,
    ages_ms: Option<Vec<i32>>,
) -> impl Iterator<Item = AgedTouch> {
    let ages_ms = ages_ms.into_iter().flatten().chain(std::iter::repeat(0));
    touches.into_iter().zip(ages_ms.map(millis))
}
