//! The way of a touch: in a report to the leader, perhaps through an observer master, and from there to all followers.
//!
//! A report also proves that its member has heard no other client. So a report must never arrive without its touches.

use base::ids::{LinkId, SessionId};
use base::injected_bug::{InjectedBug, is_enabled};
use proto::Trailing;
use proto::additions::lease::{ReportAge, SessionUpdate};
use proto::quorum::Touch;

use crate::bounds::LastReport;
use crate::{Context, Leases, Output, Role};

/// Younger touches count as new, so that no ages are sent while the pings are on time.
const AGE_MS_MIN: i32 = 250;

/// A touch, and its age in milliseconds.
pub(crate) type AgedTouch = (Touch, i32);

impl Leases {
    /// Reports the touches since the last report. Their ages and the observers' reports go first.
    pub(crate) fn report(&mut self, is_response: bool, ctx: &mut Context<'_>) {
        let touches = self.take_touches(ctx);
        let (touches, ages_ms) = split_ages(self.send_earlier_parts(&touches, ctx));
        if let Role::Learning {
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
                responses.sent(ctx.now_ms);
                let ages = self.reports.iter().map(|(lessee, last)| ReportAge {
                    lessee: *lessee,
                    asked_ms: ctx.age_ms(last.complete_ms),
                    arrived_ms: ctx.age_ms(last.arrived_ms),
                });
                update.observers = ages.collect();
            }
            if update != SessionUpdate::default() {
                ctx.out.push(Output::Update(*upstream, update));
            }
        } else if is_response {
            self.answered_ms = ctx.now_ms;
        }
        ctx.out.push(Output::Report(touches));
    }

    /// Returns the last part, which fits into one packet.
    fn send_earlier_parts<'a>(
        &self,
        touches: &'a [AgedTouch],
        ctx: &mut Context<'_>,
    ) -> &'a [AgedTouch] {
        let Role::Learning { upstream, .. } = self.role else {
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

    pub(crate) fn read_touches(
        &mut self,
        link: LinkId,
        touches: Vec<Touch>,
        ctx: &mut Context<'_>,
    ) {
        let learner = self.learners.get_mut(&link);
        let ages_ms = learner.and_then(|learner| learner.ages_ms.take());
        for (touch, age_ms) in with_ages(touches, ages_ms) {
            ctx.sessions.hear(link, touch, age_ms, ctx.now_ms);
            // A follower's table has the timeout of the newest connection. But an observer that comes from another
            // follower may have a session that is not applied here.
            let at_ms = ctx.now_ms - i64::from(age_ms);
            let is_queued = !self.leads()
                && (ctx.sessions.queue(SessionId(touch.session_id), at_ms)
                    || is_enabled(InjectedBug::UnappliedSessionNotRelayed));
            if !is_queued {
                self.relayed.push((touch, age_ms));
            }
        }
    }

    pub(crate) fn record_report(&mut self, link: LinkId, is_waiting: bool, now_ms: i64) {
        let Some(learner) = self.learners.get_mut(&link) else {
            return;
        };
        let is_leased = learner.greeting.is_leased();
        let mut asked_ms = learner.grant.responded(is_waiting, is_leased, now_ms);
        let Some(lessee) = learner.greeting.lessee else {
            return;
        };
        if is_enabled(InjectedBug::MissingReportsIgnored) {
            return;
        }
        if is_enabled(InjectedBug::ReportCompleteUpToItsArrival) {
            asked_ms = now_ms;
        }
        let own = ReportAge {
            lessee,
            asked_ms: 0,
            arrived_ms: 0,
        };
        for age in learner.observers.drain(..).chain([own]) {
            let report = LastReport {
                complete_ms: asked_ms - i64::from(age.asked_ms),
                arrived_ms: now_ms - i64::from(age.arrived_ms),
            };
            let last = self.reports.entry(age.lessee);
            let last = last.or_insert(report);
            last.complete_ms = last.complete_ms.max(report.complete_ms);
            last.arrived_ms = last.arrived_ms.max(report.arrived_ms);
        }
    }

    /// A leader passes all touches on to its followers.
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
            self.tell_followers(&update, ctx);
        }
    }

    fn take_touches(&mut self, ctx: &mut Context<'_>) -> Vec<AgedTouch> {
        let mut touches = std::mem::take(&mut self.relayed);
        touches.extend(ctx.sessions.take_queued().iter().map(|session| {
            let touch = Touch {
                session_id: session.id.0,
                timeout_ms: session.timeout_ms,
            };
            let age_ms = ctx.age_ms(session.touched_ms);
            let is_new = age_ms < AGE_MS_MIN || is_enabled(InjectedBug::LateTouchCountsAsNew);
            (touch, if is_new { 0 } else { age_ms })
        }));
        touches
    }
}

/// Queues the touches since that time again, because they may have been lost with a link or a leader. Also queues the
/// connected sessions whose timeout the leader may not know.
pub(crate) fn repeat_touches(since_ms: i64, ctx: &mut Context<'_>) {
    for session in ctx.sessions.all() {
        let may_be_lost = if is_enabled(InjectedBug::ReportsOutliveReadOnlyMode) {
            session.touched_ms >= 0
        } else {
            session.touched_ms >= since_ms && !is_enabled(InjectedBug::LostTouchesNotRepeated)
        };
        if is_enabled(InjectedBug::RejoinTouchesSessions) {
            ctx.sessions.queue(session.id, ctx.now_ms);
        } else if may_be_lost || (session.is_renegotiated && session.is_connected) {
            ctx.sessions.queue(session.id, session.touched_ms);
        }
    }
}

fn split_ages(touches: &[AgedTouch]) -> (Vec<Touch>, Trailing<Vec<i32>>) {
    let (touches, ages_ms): (Vec<_>, Vec<i32>) = touches.iter().copied().unzip();
    let is_any_late = ages_ms.iter().any(|ms| *ms > 0);
    (touches, Trailing(is_any_late.then_some(ages_ms)))
}

pub(crate) fn with_ages(
    touches: Vec<Touch>,
    ages_ms: Option<Vec<i32>>,
) -> impl Iterator<Item = AgedTouch> {
    let ages_ms = ages_ms.into_iter().flatten().map(|ms| ms.max(0));
    touches.into_iter().zip(ages_ms.chain(std::iter::repeat(0)))
}
