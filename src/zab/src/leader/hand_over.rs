//! A planned hand-over on the leader: chooses a successor, completes the writes in flight, and
//! names the successor to all learners, which then skip the election. Java has no counterpart.
//!
//! ```text
//! Offering ---------------> Draining ------------------------------> Announced ------------> the role ends
//!   a follower accepts,       prep is paused; the successor has        the learners have left
//!   and has caught up         logged all, and all is applied here
//! ```
//! Clients wait only from Draining on. The first two phases have a time limit, after which the
//! leader goes on as before. Safety does not depend on this module: the successor establishes an
//! epoch like any elected leader, and no voter with a more recent history counts for that epoch.
//!
//! A Java voter cannot be told of the successor. Beside one, the leader drains and then leaves the
//! election to the others.
//!
//! Prep is the stage that turns clients' requests into transactions. A learner is live once it has
//! been sent UPTODATE.
//!
//! Example: `transcripts/hand-over.md`.

use std::collections::BTreeMap;
use std::time::Duration;

use base::ids::{LinkId, ServerId, Zxid};
use base::time::PeerTime;
use proto::additions::hand_over::{HandOverMessage, Refusal};

use super::Leader;
use crate::configs::PeerMemberships;
use crate::errors::Cause;
use crate::learner_link::{LearnerLink, links_where, of_server};
use crate::learner_master::LearnerMaster;
use crate::role::{End, RoleCtx};
use crate::{Output, PeerConfig};

/// How long the leader waits for a better candidate to accept, and for the last learners to leave.
const STRAGGLER_WAIT: Duration = Duration::from_millis(100);
/// The shortest time limit for a step. A step includes fsyncs, which a short failure timeout does
/// not allow for.
const LIMIT_MIN: Duration = Duration::from_secs(1);
/// The leader hands over in the last 1/64 of the epoch's zxids: some minutes at full load, so
/// attempts may fail.
const COUNTER_RESERVE_DIVISOR: u32 = 64;

/// A hand-over that is under way.
#[derive(Debug)]
pub(super) struct HandOver {
    requester: Option<Requester>,
    phase: Phase,
    /// The followers that accept the offer must be a quorum.
    needs_quorum: bool,
    /// When the phase began.
    since: PeerTime,
    deadline: PeerTime,
}

/// The recipient of a refusal.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Requester {
    /// `None`: a client of this server.
    pub(crate) link: Option<LinkId>,
    pub(crate) ticket: i64,
}

/// Whether a candidate has accepted the offer to lead next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum OfferState {
    Pending,
    Accepted,
}

#[derive(Debug)]
enum Phase {
    Offering {
        /// A candidate has caught up once this zxid is in its log.
        zxid: Zxid,
        candidates: BTreeMap<ServerId, OfferState>,
    },
    Draining {
        /// `None`: the other voters elect one.
        successor: Option<ServerId>,
        /// Prep's last zxid, once prep has paused.
        prepared: Option<Zxid>,
    },
    Announced(ServerId),
}

impl HandOver {
    fn new(requester: Option<Requester>, phase: Phase, ctx: &RoleCtx<'_>) -> HandOver {
        let limit = match phase {
            Phase::Offering { .. } | Phase::Announced(_) => STRAGGLER_WAIT,
            Phase::Draining { .. } => ctx.config.hand_over_limit(),
        };
        HandOver {
            requester,
            phase,
            needs_quorum: false,
            since: ctx.now,
            deadline: ctx.now + limit,
        }
    }

    pub(super) fn deadline(&self) -> PeerTime {
        self.deadline
    }
}

impl PeerConfig {
    /// The time limit for each step of a hand-over: half the failure timeout, and short of
    /// `syncLimit`.
    pub(crate) fn hand_over_limit(&self) -> Duration {
        let timeout = self
            .heartbeat
            .map_or(Duration::ZERO, |heartbeat| heartbeat.timeout);
        (timeout / 2).min(self.sync_limit / 2).max(LIMIT_MIN)
    }
}

impl Requester {
    pub(crate) fn refuse(self, why: Refusal, out: &mut Vec<Output>) {
        let ticket = self.ticket;
        out.push(match self.link {
            Some(link) => Output::Send(link, HandOverMessage::Refused { why, ticket }.to_packet()),
            None => Output::HandOverRefused { why, ticket },
        });
    }
}

impl Leader {
    pub(crate) fn is_handing_over(&self) -> bool {
        self.hand_over.is_some()
    }

    pub(crate) fn has_announced_successor(&self) -> bool {
        let phase = self.hand_over.as_ref().map(|hand_over| &hand_over.phase);
        matches!(phase, Some(Phase::Announced(_)))
    }

    /// Whether this server does not serve yet, and too few voters are connected for that to change.
    pub(crate) fn lacks_learners(&self, configs: &PeerMemberships) -> bool {
        let is_connected = |id| id == self.id || of_server(&self.links, id).is_some();
        self.serving().is_none() && !configs.met(is_connected)
    }

    /// Begins a hand-over to this server, or to any, and tells the requester if that is refused. A
    /// request for the leader itself needs no action.
    pub(crate) fn hand_over_on_request(
        &mut self,
        to: Option<ServerId>,
        requester: Requester,
        ctx: &mut RoleCtx<'_>,
    ) {
        if to == Some(self.id) {
            return;
        }

        match self.begin_hand_over(to, Some(requester), ctx) {
            Ok(()) => tracing::info!("handing leadership over, on request"),
            Err(why) => {
                tracing::info!("hand-over refused: {why}");
                requester.refuse(why, ctx.out);
            }
        }
    }

    /// Begins a hand-over to any follower, and ignores a refusal. Without a hand-over the role ends
    /// soon anyway, and an election follows.
    pub(crate) fn hand_over_if_possible(&mut self, cause: Cause, ctx: &mut RoleCtx<'_>) {
        if self.begin_hand_over(None, None, ctx).is_ok() {
            tracing::info!("handing leadership over: {cause}");
        }
    }

    /// Like [`Self::hand_over_if_possible`], but a successor is chosen only if the followers that
    /// accept are a quorum. For a server that can go on leading, but cannot take part in the next
    /// epoch.
    pub(crate) fn hand_over_to_quorum(&mut self, cause: Cause, ctx: &mut RoleCtx<'_>) {
        self.hand_over_if_possible(cause, ctx);
        if let Some(hand_over) = &mut self.hand_over {
            hand_over.needs_quorum = true;
        }
    }

    /// Begins a hand-over when the epoch is about to run out of zxids. Without heartbeats the
    /// leader behaves like Java's, and steps down at the last zxid.
    pub(super) fn check_zxid_counter(&mut self, ctx: &mut RoleCtx<'_>) {
        let last = self.proposals.last();
        let end = ctx.config.counter_end;
        let is_near_end =
            last.epoch() == self.epoch && last.counter() >= end - end / COUNTER_RESERVE_DIVISOR;
        if is_near_end && ctx.config.heartbeat.is_some() {
            self.hand_over_if_possible(Cause::CounterNearlyExhausted, ctx);
        }
    }

    /// Offers the role to `to`, or to all suitable followers.
    ///
    /// Beside a Java voter no successor can be named. Then only an operator's request for any
    /// successor is served, by draining the writes and leaving the election to the followers.
    fn begin_hand_over(
        &mut self,
        to: Option<ServerId>,
        requester: Option<Requester>,
        ctx: &mut RoleCtx<'_>,
    ) -> Result<(), Refusal> {
        if self.serving().is_none() {
            return Err(Refusal::NO_LEADER);
        }
        if self.hand_over.is_some() || self.is_reconfiguring() {
            return Err(Refusal::IN_PROGRESS);
        }
        if let Some(to) = to {
            self.check_successor(to, ctx)?;
        }

        let quorum = ctx.configs.quorum();
        let is_java_voter = |learner: &LearnerLink| {
            learner.is_greeted() && learner.trailer.is_none() && quorum.is_voter(learner.server)
        };
        let has_java_voter = self.links.values().any(is_java_voter);
        let is_request_for_any = to.is_none() && requester.is_some();
        let phase = if !has_java_voter {
            self.offer(to, ctx)?
        } else if !is_request_for_any {
            return Err(Refusal::JAVA_VOTER);
        } else if self.has_quorum_without_self(ctx) {
            drain(None, ctx)
        } else {
            return Err(Refusal::TOO_FEW_FOLLOWERS);
        };

        self.hand_over = Some(HandOver::new(requester, phase, ctx));
        Ok(())
    }

    pub(super) fn is_reconfiguring(&self) -> bool {
        self.reconfig.is_some() || self.overlap.is_some() || self.successor.is_some()
    }

    /// Checks that the server is a voter with weight, and a live follower.
    fn check_successor(&self, server: ServerId, ctx: &RoleCtx<'_>) -> Result<(), Refusal> {
        let quorum = ctx.configs.quorum();
        let follows = |learner: &LearnerLink| learner.is_follower(server) && learner.is_live();
        if !ctx.configs.committed().servers.contains_key(&server) {
            Err(Refusal::UNKNOWN_SERVER)
        } else if !quorum.is_voter(server) || !quorum.has_weight(server) {
            Err(Refusal::NOT_A_VOTER)
        } else if !self.links.values().any(follows) {
            Err(Refusal::NOT_CONNECTED)
        } else {
            Ok(())
        }
    }

    /// Sends the offer to `to`, or to every follower that could lead, and returns the first phase.
    /// The round trip shows that a candidate is alive, which ACKs cannot in an idle ensemble.
    fn offer(&self, to: Option<ServerId>, ctx: &mut RoleCtx<'_>) -> Result<Phase, Refusal> {
        let mut candidates = BTreeMap::new();
        for (link, learner) in &self.links {
            let is_candidate = learner.is_live()
                && to.is_none_or(|to| to == learner.server)
                && self.check_successor(learner.server, ctx).is_ok();
            if is_candidate {
                candidates.insert(learner.server, OfferState::Pending);
                let offer = HandOverMessage::Offer(offer_number(ctx.now));
                ctx.send(*link, offer.to_packet());
            }
        }

        if candidates.is_empty() {
            return Err(Refusal::TOO_FEW_FOLLOWERS);
        }
        let zxid = self.proposals.last();
        Ok(Phase::Offering { zxid, candidates })
    }

    pub(crate) fn on_offer_accepted(&mut self, link: LinkId, number: i64) {
        if let Some(hand_over) = &mut self.hand_over
            && offer_number(hand_over.since) == number
            && let Phase::Offering { candidates, .. } = &mut hand_over.phase
            && let Some(learner) = self.links.get(&link)
            && let Some(state) = candidates.get_mut(&learner.server)
        {
            *state = OfferState::Accepted;
        }
    }

    /// Notes the last zxid that prep has assigned. The drain waits for that transaction.
    pub(crate) fn on_prep_paused(&mut self, last: Zxid) {
        if let Some(hand_over) = &mut self.hand_over
            && let Phase::Draining { prepared, .. } = &mut hand_over.phase
            && last.epoch() == self.epoch
        {
            *prepared = Some(last);
        }
    }

    /// Moves a hand-over to its next phase, or abandons it. Returns an error when this server's
    /// role ends. Call after every input.
    pub(crate) fn advance_hand_over(&mut self, ctx: &mut RoleCtx<'_>) -> Result<(), End> {
        let Some(mut hand_over) = self.hand_over.take() else {
            return Ok(());
        };

        let is_late = ctx.now >= hand_over.deadline;
        let next = match hand_over.phase {
            // An announcement cannot be taken back. The role ends when the last learner has read it
            // and closed its link, or at the deadline.
            Phase::Announced(successor) => {
                self.hand_over = Some(hand_over);
                if is_late {
                    return Err(End::Designated(successor));
                }
                return self.end_if_learners_left();
            }
            _ if self.is_reconfiguring() => Err(Refusal::IN_PROGRESS),
            Phase::Offering {
                zxid,
                ref mut candidates,
            } => {
                candidates.retain(|server, _| self.check_successor(*server, ctx).is_ok());
                // The first deadline only wakes the leader after `STRAGGLER_WAIT`. The phase itself
                // lasts until `limit`.
                let limit = hand_over.since + ctx.config.hand_over_limit();
                if is_late {
                    hand_over.deadline = limit;
                }

                let has_waited = ctx.now >= hand_over.since + STRAGGLER_WAIT;
                let has_accepted = |id| candidates.get(&id) == Some(&OfferState::Accepted);
                // A leader whose disk hangs or is stalled cannot take part in the next epoch, and
                // sets `needs_quorum`. The successor could not establish that epoch unless the
                // followers are a quorum by themselves.
                let may_choose = !hand_over.needs_quorum || ctx.configs.met(has_accepted);
                let chosen = if may_choose {
                    self.choose(zxid, candidates, has_waited)
                } else {
                    None
                };
                match chosen {
                    Some(successor) => Ok(Some(drain(Some(successor), ctx))),
                    None if candidates.is_empty() => Err(Refusal::NOT_CONNECTED),
                    None if ctx.now >= limit => Err(Refusal::LAGS),
                    None => Ok(None),
                }
            }
            Phase::Draining {
                successor,
                prepared,
            } => match (self.is_drained(successor, prepared, ctx), successor) {
                (Err(why), _) => Err(why),
                (Ok(true), Some(successor)) => Ok(Some(self.announce(successor, ctx))),
                (Ok(true), None) => return Err(End::StepDown(Cause::HandOverRequested)),
                (Ok(false), _) if is_late => Err(Refusal::NOT_DRAINED),
                (Ok(false), _) => Ok(None),
            },
        };

        match next {
            Ok(None) => self.hand_over = Some(hand_over),
            Ok(Some(phase)) => {
                self.hand_over = Some(HandOver::new(hand_over.requester, phase, ctx));
            }
            Err(why) => abandon(&hand_over, why, ctx),
        }
        Ok(())
    }

    /// The candidate with the highest id, as in an election, if that one has accepted and has
    /// logged `zxid`. After a short wait, the highest candidate that is ready will do.
    fn choose(
        &self,
        zxid: Zxid,
        candidates: &BTreeMap<ServerId, OfferState>,
        has_waited: bool,
    ) -> Option<ServerId> {
        let count = if has_waited { candidates.len() } else { 1 };
        let mut best = candidates.iter().rev().take(count);
        best.find(|(server, state)| {
            **state == OfferState::Accepted && self.acked(**server) >= Some(zxid)
        })
        .map(|(server, _)| *server)
    }

    /// Whether the leader's own clients have all their responses, and the next leader has all
    /// transactions. Before an election that means every follower: Java 3.8 may lose what it has
    /// applied and not logged (ZOOKEEPER-4409).
    fn is_drained(
        &self,
        successor: Option<ServerId>,
        prepared: Option<Zxid>,
        ctx: &RoleCtx<'_>,
    ) -> Result<bool, Refusal> {
        let last = self.proposals.last();
        let is_logged = match successor {
            Some(successor) => {
                self.check_successor(successor, ctx)?;
                self.acked(successor) >= Some(last)
            }
            None if !self.has_quorum_without_self(ctx) => return Err(Refusal::TOO_FEW_FOLLOWERS),
            None => !self.links.values().any(|learner| learner.is_behind(last)),
        };

        // Counter 0 marks the start of an epoch, not a transaction.
        let is_proposed = prepared.is_some_and(|zxid| zxid.counter() == 0 || zxid <= last);
        let has_responded = ctx.disk.committed() >= last && self.syncs.is_empty();
        Ok(is_logged && is_proposed && has_responded)
    }

    /// Names the successor to all live Ferrokeeper learners, disconnects the other learners, and
    /// stops committing.
    ///
    /// The learners close their links when they have read the packet. Closing the links here could
    /// discard the packet.
    fn announce(&mut self, successor: ServerId, ctx: &mut RoleCtx<'_>) -> Phase {
        tracing::info!("server {successor} is the next leader");
        for link in links_where(&self.links, |one| !one.is_live() || one.trailer.is_none()) {
            self.forget(link);
            ctx.out.push(Output::Close(link));
        }

        for link in self.links.keys() {
            ctx.send(*link, HandOverMessage::Designate(successor).to_packet());
        }
        self.set_successor(successor, ctx);
        Phase::Announced(successor)
    }
}

/// Identifies the offers made at this time.
fn offer_number(since: PeerTime) -> i64 {
    since.as_millis()
}

/// Pauses prep, and returns the phase that waits for the writes in flight.
fn drain(successor: Option<ServerId>, ctx: &mut RoleCtx<'_>) -> Phase {
    ctx.out.push(Output::PausePrep);
    Phase::Draining {
        successor,
        prepared: None,
    }
}

fn abandon(hand_over: &HandOver, why: Refusal, ctx: &mut RoleCtx<'_>) {
    tracing::warn!("hand-over abandoned: {why}");
    if let Phase::Draining { .. } = hand_over.phase {
        ctx.out.push(Output::ResumePrep);
    }
    if let Some(requester) = hand_over.requester {
        requester.refuse(why, ctx.out);
    }
}
