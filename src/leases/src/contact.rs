//! Tracks a member's last contact with the quorum, from which its leases run.
//!
//! **Contact** is a time C with this promise: a quorum knows every session that this member touched
//! before C, and no later leader had begun by C. A packet that merely arrives proves nothing: the
//! packet may have waited in a socket, and the other direction may be cut. Therefore C is always
//! the time at which this member *sent* its half of a round trip.
//!
//! - Leader: when it sent the last ping that a quorum has answered.
//! - Learner: when it sent the last ping response that arrived before its leader's contact. A LEASE
//!   names that response.
//!
//! The promise does not depend on the role, so C only grows, also across elections.

use std::collections::VecDeque;

use base::time::{AsMillis, SessionTime};
use proto::additions::lease::Lease;

use crate::{Context, LeaseRole, Leases, Output};

/// The leader's or observer master's end of a link: pairs responses with pings.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Grant {
    /// When the pings without a response were sent. Learners respond in order.
    pending: VecDeque<SessionTime>,
    /// When the last ping with a response was sent.
    confirmed_at: SessionTime,
    /// How many responses the last lease has covered, and when the later ones arrived.
    covered: i64,
    uncovered: VecDeque<SessionTime>,
    /// When the response of a waiting learner arrived, until a lease covers that response.
    waits_since: Option<SessionTime>,
}

/// The learner's end of a link.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Responses {
    /// How many responses the last lease has covered, and when the later ones were sent.
    covered: i64,
    uncovered: VecDeque<SessionTime>,
}

/// Which of the learners that take leases get a new lease.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Recipients {
    All,
    /// The learners that wait for a lease which can now be granted. See [`Grant::is_due`].
    Waiting,
}

impl Leases {
    /// Sends a LEASE to the `recipients`, if this member grants leases. A leader first updates its
    /// own contact, because a learner's lease covers only responses from before that contact.
    pub(crate) fn renew_leases(&mut self, recipients: Recipients, ctx: &mut Context<'_>) {
        let Some(interval) = ctx.settings.interval else {
            return;
        };

        if self.leads() {
            self.update_leaders_contact(ctx);
        }

        let contact = self.contact;
        for (link, learner) in &mut self.learners {
            let is_recipient = recipients == Recipients::All || learner.grant.is_due(contact);
            if learner.greeting.is_leased() && is_recipient {
                let lease = Lease {
                    interval_ms: interval.millis_i64(),
                    responses: learner.grant.cover(contact),
                    is_mixed: self.is_mixed,
                };
                ctx.out.push(Output::Lease(*link, lease));
            }
        }
    }

    /// Advances a leader's contact to the latest time for which a quorum has answered pings that
    /// were sent then or later. Also recomputes `is_leased` and `is_mixed`.
    ///
    /// For example, server 1 leads five voters. The last pings that servers 2, 3 and 4 have
    /// answered were sent at 900, 800 and 300 ms. The contact is 800 ms, which servers 1, 2 and 3
    /// confirm.
    pub(crate) fn update_leaders_contact(&mut self, ctx: &Context<'_>) {
        let followers = || {
            self.learners
                .values()
                .filter(|one| one.greeting.is_follower)
        };
        let is_confirmed = |at: &SessionTime| {
            ctx.voters.is_quorum(&|id| {
                id == ctx.settings.id
                    || followers()
                        .any(|one| one.greeting.server == id && one.grant.confirmed_at >= *at)
            })
        };

        // A member that is a quorum by itself cannot be replaced.
        let is_sole_voter = is_confirmed(&SessionTime::MAX);
        self.is_leased = !is_sole_voter && ctx.settings.interval.is_some();
        self.is_mixed = self.learners.values().any(|one| !one.greeting.is_leased());

        self.contact = if is_sole_voter {
            ctx.now
        } else {
            followers()
                .map(|follower| follower.grant.confirmed_at)
                .filter(|at| *at > self.contact && is_confirmed(at))
                .fold(self.contact, Ord::max)
        };
    }

    /// Handles a LEASE on a learner: advances the contact to the time at which this member sent the
    /// last response that the lease covers. Also records whether the ensemble is mixed.
    pub(crate) fn accept_lease(&mut self, lease: Lease, now: SessionTime) {
        let LeaseRole::Learning { responses, .. } = &mut self.role else {
            return;
        };

        if lease.is_mixed && !self.is_mixed {
            self.mixed_at = now;
        }
        self.is_mixed = lease.is_mixed;

        if let Some(sent_at) = responses.cover(lease.responses) {
            self.contact = self.contact.max(sent_at);
        }
    }
}

impl Grant {
    pub(crate) fn record_ping(&mut self, now: SessionTime) {
        self.pending.push_back(now);
    }

    /// Records the learner's response to the oldest unanswered ping, and returns when that ping was
    /// sent. `is_waiting` says that the learner wants a lease before the next heartbeat, and
    /// `is_leased` that the learner takes leases at all.
    pub(crate) fn record_response(
        &mut self,
        is_waiting: bool,
        is_leased: bool,
        now: SessionTime,
    ) -> SessionTime {
        self.confirmed_at = self.pending.pop_front().unwrap_or(self.confirmed_at);

        if is_leased {
            self.uncovered.push_back(now);
        }
        if is_waiting {
            self.waits_since = Some(now);
        }
        self.confirmed_at
    }

    /// Whether the learner waits for a lease that this contact allows.
    pub(crate) fn is_due(&self, contact: SessionTime) -> bool {
        self.waits_since.is_some_and(|at| at < contact)
    }

    /// Marks the responses that arrived before `contact` as covered by a lease, and returns the
    /// total of covered responses on this link. Their touches went out with the ping or the report
    /// that earned the contact.
    fn cover(&mut self, contact: SessionTime) -> i64 {
        let count = self.uncovered.partition_point(|at| *at < contact);
        self.uncovered.drain(..count);
        self.waits_since.take_if(|at| *at < contact);
        self.covered += count as i64;
        self.covered
    }
}

impl Responses {
    pub(crate) fn record_sent(&mut self, now: SessionTime) {
        self.uncovered.push_back(now);
    }

    /// Marks the first `responses` responses on this link as covered by a lease, and returns when
    /// the last of them was sent. `None` if that response is unknown, or was covered before.
    fn cover(&mut self, responses: i64) -> Option<SessionTime> {
        let index = usize::try_from(responses.checked_sub(self.covered + 1)?).ok()?;
        let sent_at = *self.uncovered.get(index)?;

        self.uncovered.drain(..=index);
        self.covered = responses;
        Some(sent_at)
    }
}
