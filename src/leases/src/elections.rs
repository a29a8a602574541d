//! What a new leader learns from its followers: how long each client has been silent.

use std::collections::BTreeSet;
use std::time::Duration;

use base::ids::{LinkId, ServerId, SessionId};
use base::time::{AsMillis, SessionTime, millis};
use proto::Trailing;
use proto::additions::lease::{IdRange, SessionUpdate, Silence};

use crate::contact::{Grant, Recipients, Responses};
use crate::reports::repeat_touches;
use crate::{Context, Learner, LearnerGreeting, LeaseRole, Leases, Output, Terms};

/// Says whether this member's table has the ensemble's knowledge of when each client was last
/// heard. Only complete knowledge is of use to another member.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) enum Knowledge {
    /// The table may lack touches, as after a start, and under a Java leader.
    #[default]
    Incomplete,
    /// A new leader has the times of these members, and was without service for `outage`.
    Collecting {
        from: BTreeSet<ServerId>,
        outage: Duration,
    },
    /// A leader has merged the times of a quorum, or a follower has adopted the leader's times.
    Complete,
}

impl Leases {
    /// Starts the role of the leader. Repeats the touches that the last leader may have missed.
    /// With leases, also begins to collect the silences of a quorum, starting with this member's
    /// own. A silence says how long ago a session's client was last heard.
    pub(crate) fn lead(&mut self, ctx: &mut Context<'_>) {
        let confirmed_at = self.confirmed_at(ctx);
        hear_own_touches(ctx);
        repeat_touches(confirmed_at, ctx);

        // The silences are taken first, because the list is empty once the knowledge is reset.
        let own = self.silences(ctx);
        self.role = LeaseRole::Leading { since: ctx.now };
        self.knowledge = Knowledge::Incomplete;
        self.update_leaders_contact(ctx);

        if self.is_leased {
            self.knowledge = Knowledge::Collecting {
                from: BTreeSet::new(),
                outage: ctx.now - confirmed_at,
            };
            self.collect_silences(ctx.settings.id, &own, IdRange::ALL, ctx);
        }
    }

    /// Starts the role of a learner on the link `upstream`. Repeats the touches that the last
    /// leader may have missed. A follower that takes leases also sends its silences to the new
    /// leader.
    pub(crate) fn learn(&mut self, upstream: LinkId, terms: Terms, ctx: &mut Context<'_>) {
        repeat_touches(self.confirmed_at(ctx), ctx);
        if terms.is_follower && terms.is_leased {
            self.send_silences(upstream, ctx);
        }

        self.role = LeaseRole::Learning {
            upstream,
            responses: Responses::default(),
        };
        self.knowledge = Knowledge::Incomplete;
        self.is_leased = terms.is_leased;
        self.is_mixed = !terms.is_leased;
    }

    /// Returns the time before which all of this member's touches have reached the last leader. A
    /// Java leader confirms nothing, so there the time is a guess: one tick before the last ping
    /// response.
    fn confirmed_at(&self, ctx: &Context<'_>) -> SessionTime {
        if self.is_leased {
            self.contact
        } else {
            self.answered_at - ctx.settings.tick
        }
    }

    pub(crate) fn end_role(&mut self) {
        self.role = LeaseRole::Looking;
        self.learners.clear();
        self.relayed = Vec::new();
        // An observer's report must not reach the next leader without its touches, which may be
        // lost with this role.
        self.reports.clear();
    }

    /// Registers a learner that was sent UPTODATE. A learner without leases makes the ensemble
    /// mixed, which a leader tells the other learners at once, in new leases. A follower that takes
    /// leases gets the leader's silences.
    pub(crate) fn on_joined(
        &mut self,
        link: LinkId,
        greeting: LearnerGreeting,
        ctx: &mut Context<'_>,
    ) {
        let learner = Learner {
            greeting,
            grant: Grant::default(),
            observers: Vec::new(),
            ages_ms: None,
        };
        self.learners.insert(link, learner);

        if !greeting.is_leased() {
            if !self.is_mixed {
                self.mixed_at = ctx.now;
            }
            // The leader may fail before its next heartbeat.
            self.renew_leases(Recipients::All, ctx);
        } else if self.leads() && greeting.is_follower {
            self.send_silences(link, ctx);
        }
    }

    /// Merges the silences of `server`, or the part of them for `ids`, into a new leader's table.
    /// For each session the leader takes the latest time that any member knows. Once a quorum has
    /// sent complete lists, the leader adds the length of the outage, which counts against no
    /// session, and sends the result to the followers. Later lists are ignored.
    ///
    /// For example, server 1 of three had its last contact at 10 s, and leads from 12 s. Server 1
    /// heard a client at 7 s, and server 2 heard that client at 9 s. The client then counts as
    /// heard at 11 s.
    pub(crate) fn collect_silences(
        &mut self,
        server: ServerId,
        silences: &[Silence],
        ids: IdRange,
        ctx: &mut Context<'_>,
    ) {
        let Knowledge::Collecting { from, outage } = &mut self.knowledge else {
            return;
        };

        if !ids.is_last_part() {
            return merge_silences(silences, ids, Ord::max, ctx);
        }

        // Only a quorum is sure to know every touch on which an earlier lease rests (P5).
        from.insert(server);
        if !ctx.voters.is_quorum(&|id| from.contains(&id)) {
            return merge_silences(silences, ids, Ord::max, ctx);
        }

        let now = ctx.now;
        let credit = |own: SessionTime, other| (own.max(other) + *outage).min(now).max(own);
        merge_silences(silences, ids, credit, ctx);

        self.knowledge = Knowledge::Complete;
        ctx.out.push(Output::ContinueTimeouts);
        self.spread_silences(ctx);
    }

    /// Overwrites a follower's times for the sessions in `ids` with the leader's. The last part of
    /// the list completes the follower's knowledge.
    pub(crate) fn adopt_silences(
        &mut self,
        silences: &[Silence],
        ids: IdRange,
        ctx: &mut Context<'_>,
    ) {
        merge_silences(silences, ids, |_, of_leader| of_leader, ctx);
        if ids.is_last_part() {
            self.knowledge = Knowledge::Complete;
        }
    }

    fn send_silences(&self, link: LinkId, ctx: &mut Context<'_>) {
        for part in self.silences_in_parts(ctx) {
            ctx.out.push(Output::Update(link, part));
        }
    }

    fn spread_silences(&self, ctx: &mut Context<'_>) {
        for part in self.silences_in_parts(ctx) {
            self.send_to_followers(&part, ctx);
        }
    }

    /// Splits this member's silences into updates that each fit into one packet. The id ranges of
    /// the parts cover all ids, without gaps. An empty list has one part.
    fn silences_in_parts(&self, ctx: &Context<'_>) -> Vec<SessionUpdate> {
        let entries_max = ctx.settings.entries_max;
        let part = |silences: &[Silence], ids: IdRange| {
            let is_split = ids != IdRange::ALL;
            SessionUpdate {
                silences: Some(silences.to_vec()),
                ages_ms: Trailing(is_split.then(Vec::new)),
                part: Trailing(is_split.then_some(ids)),
                ..SessionUpdate::default()
            }
        };

        let silences = self.silences(ctx);
        let mut rest = &silences[..];
        let mut ids = IdRange::ALL;
        let mut parts = Vec::new();
        while let Some((head, tail @ [next, ..])) = rest.split_at_checked(entries_max.max(1)) {
            let last = SessionId(next.session_id.0 - 1);
            parts.push(part(head, IdRange { last, ..ids }));
            ids.first = next.session_id;
            rest = tail;
        }

        parts.push(part(rest, ids));
        parts
    }

    /// Lists how long ago each session's client was last heard, in the order of the session ids.
    /// The list is empty unless this member's knowledge is complete and the ensemble is not mixed.
    ///
    /// Leaving a session out is always safe, because the receiver counts that session as just
    /// heard. Renegotiated sessions are left out, because a leader could measure them by the wrong
    /// timeout.
    fn silences(&self, ctx: &Context<'_>) -> Vec<Silence> {
        // A Java member repeats no touches, so any client may have been heard there until now.
        if self.is_mixed || self.knowledge != Knowledge::Complete {
            return Vec::new();
        }

        ctx.sessions
            .all()
            .iter()
            .filter(|session| !session.is_renegotiated)
            .map(|session| Silence {
                session_id: session.id,
                silent_ms: (ctx.now - session.heard_at).millis_i32(),
            })
            .collect()
    }
}

/// Raises each session's `heard_at` to the last touch that this member has queued. A new leader
/// needs this, because the last leader's silences may have replaced a touch that this member had
/// yet to report, and a leader sends no report to itself.
fn hear_own_touches(ctx: &mut Context<'_>) {
    let sessions = ctx.sessions.all();
    ctx.sessions.set_heard(&|id, heard_at| {
        let at = sessions.binary_search_by_key(&id, |session| session.id);
        at.map_or(heard_at, |at| heard_at.max(sessions[at].touched_at))
    });
}

/// Sets each session's `heard_at` to the result of `combine`, which gets this member's time and the
/// time from another member's `silences`. A session that is missing from the list counts as just
/// heard. Outside `ids`, both times are this member's.
fn merge_silences(
    silences: &[Silence],
    ids: IdRange,
    combine: impl Fn(SessionTime, SessionTime) -> SessionTime,
    ctx: &mut Context<'_>,
) {
    let now = ctx.now;
    ctx.sessions.set_heard(&|id, own| {
        if !(ids.first..=ids.last).contains(&id) {
            return combine(own, own);
        }

        let at = silences.binary_search_by_key(&id, |one| one.session_id);
        let silent_ms = at.map_or(0, |at| silences[at].silent_ms);
        combine(own, now - millis(silent_ms))
    });
}
