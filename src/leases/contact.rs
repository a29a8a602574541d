//! **Contact** is a time C with this promise: a quorum knows every session that this member touched before C, and no later
//! leader had begun by C. A packet that merely arrives proves nothing: the packet may have waited in a socket, and the
//! other direction may be cut. Therefore C is always the time at which this member *sent* its half of a round trip.
//!
//! - Leader: when it sent the last ping that a quorum has answered.
//! - Learner: when it sent the last ping response that arrived before its leader's contact. A LEASE names that response.
//!
//! The promise does not depend on the role, so C only grows, also across elections.

use std::collections::VecDeque;

use base::injected_bug::{InjectedBug, is_enabled};
use proto::additions::lease::Lease;

use crate::{Context, Leases, Output, Role};

/// The leader's or observer master's end of a link: pairs responses with pings.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Grant {
    /// When the pings without a response were sent. Learners respond in order.
    pending_ms: VecDeque<i64>,
    /// When the last ping with a response was sent.
    confirmed_ms: i64,
    /// How many responses the last lease has covered, and when the later ones arrived.
    covered: i64,
    uncovered_ms: VecDeque<i64>,
    /// When the response of a waiting learner arrived, until a lease covers that response.
    waits_since_ms: Option<i64>,
}

/// The learner's end of a link.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Responses {
    /// How many responses the last lease has covered, and when the later ones were sent.
    covered: i64,
    uncovered_ms: VecDeque<i64>,
}

impl Leases {
    /// Sends a lease to each learner that `is_due` at this member's contact.
    pub(crate) fn renew_leases(&mut self, is_due: fn(&Grant, i64) -> bool, ctx: &mut Context<'_>) {
        let Some(interval_ms) = ctx.settings.interval_ms else {
            return;
        };
        if self.leads() {
            self.update_leaders_contact(ctx);
        }
        let contact_ms = if is_enabled(InjectedBug::LeaseBeforeQuorumKnows) {
            i64::MAX
        } else {
            self.contact_ms
        };
        for (link, learner) in &mut self.learners {
            if learner.greeting.is_leased() && is_due(&learner.grant, contact_ms) {
                let lease = Lease {
                    interval_ms,
                    responses: learner.grant.cover(contact_ms),
                };
                ctx.out.push(Output::Lease(*link, lease));
            }
        }
    }

    pub(crate) fn update_leaders_contact(&mut self, ctx: &Context<'_>) {
        let followers = || {
            self.learners
                .values()
                .filter(|one| one.greeting.is_follower)
        };
        let is_confirmed = |at_ms: &i64| {
            ctx.voters.is_quorum(&|id| {
                id == ctx.settings.id
                    || followers()
                        .any(|one| one.greeting.server == id && one.grant.confirmed_ms >= *at_ms)
            })
        };
        // A member that is a quorum by itself cannot be replaced.
        let is_sole_voter = is_confirmed(&i64::MAX);
        self.is_leased = !is_sole_voter && ctx.settings.interval_ms.is_some();
        self.contact_ms = if is_sole_voter {
            ctx.now_ms
        } else {
            followers()
                .map(|follower| follower.grant.confirmed_ms)
                .filter(|at_ms| *at_ms > self.contact_ms && is_confirmed(at_ms))
                .fold(self.contact_ms, i64::max)
        };
    }

    pub(crate) fn take_lease(&mut self, lease: Lease, now_ms: i64) {
        if let Role::Learning { responses, .. } = &mut self.role
            && let Some(sent_ms) = responses.cover(lease.responses)
        {
            self.contact_ms = self.contact_ms.max(sent_ms);
            if is_enabled(InjectedBug::LeaseCountsFromItsArrival) {
                self.contact_ms = now_ms;
            }
        }
    }
}

impl Grant {
    pub(crate) fn pinged(&mut self, now_ms: i64) {
        self.pending_ms.push_back(now_ms);
    }

    /// Returns when the ping was sent.
    pub(crate) fn responded(&mut self, is_waiting: bool, is_leased: bool, now_ms: i64) -> i64 {
        self.confirmed_ms = self.pending_ms.pop_front().unwrap_or(self.confirmed_ms);
        if is_leased {
            self.uncovered_ms.push_back(now_ms);
        }
        if is_waiting {
            self.waits_since_ms = Some(now_ms);
        }
        self.confirmed_ms
    }

    /// Whether the learner waits for a lease that this contact allows.
    pub(crate) fn is_due(&self, contact_ms: i64) -> bool {
        self.waits_since_ms.is_some_and(|at_ms| at_ms < contact_ms)
    }

    /// Returns how many responses arrived before the contact. Their touches went out with the ping or the report that
    /// earned the contact.
    fn cover(&mut self, contact_ms: i64) -> i64 {
        let count = self.uncovered_ms.partition_point(|at| *at < contact_ms);
        self.uncovered_ms.drain(..count);
        self.waits_since_ms.take_if(|at_ms| *at_ms < contact_ms);
        self.covered += count as i64;
        self.covered
    }
}

impl Responses {
    pub(crate) fn sent(&mut self, now_ms: i64) {
        self.uncovered_ms.push_back(now_ms);
    }

    /// Returns when the last of so many responses was sent. `None` if that response is unknown, or was covered before.
    fn cover(&mut self, responses: i64) -> Option<i64> {
        let index = usize::try_from(responses.checked_sub(self.covered + 1)?).ok()?;
        let sent_ms = *self.uncovered_ms.get(index)?;
        self.uncovered_ms.drain(..=index);
        self.covered = responses;
        Some(sent_ms)
    }
}
