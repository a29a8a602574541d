//! Leader election: rounds of voting among LOOKING servers, or joining an ensemble that already has
//! a leader.
//!
//! Lives as long as the peer, because servers in every state respond to LOOKING servers. Must not
//! know what leading and following involve, nor how messages travel: they may be lost, and only the
//! latest one for each server needs to arrive. Corresponds to Java's `FastLeaderElection`, without
//! the oracle for two-server ensembles.
//!
//! ```text
//!          look_for_leader              a quorum agrees                no better vote
//! Waiting -----------------> Looking --------------------> Looking ------------------> Settled
//!    ^                      (Resend) <-------------------- (Settle)                     ^   |
//!    |                          |         a better vote                                 |   |
//!    |                          +-- a quorum has a leader, or a leader invites ---------+   |
//!    +------------------------------------- pause ------------------------------------------+
//! ```
//!
//! The submodules add rules that Java lacks:
//!
//! - `lost_voters`: a lost voter may lack writes that it has acknowledged, so its vote does not
//!   count. A leader that needs lost voters anyway invites the others: its notifications ask them
//!   to follow without a quorum of votes.
//! - `copies`: a lost voter's files may be an old copy of the ensemble's history, and still be the
//!   best history. The others then defer: they name no candidate, and wait for that voter's
//!   invitation.
//! - `newcomers`: empty voters start no new ensemble while another voter shows data.
//! - `yielding`: a server that has failed to lead is no candidate for a while.
//!
//! Example: `transcripts/election.md`.

mod copies;
mod lost_voters;
mod newcomers;
mod yielding;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use base::ids::{Epoch, ServerId, Zxid};
use base::time::{AsMillis, PeerTime};
use bytes::Bytes;
use copies::Deferral;
pub(crate) use lost_voters::QuorumRule;
use lost_voters::{LookingVoters, invitation};
use proto::additions::standing::{Lead, MemberStanding};
use proto::additions::trailer::{MemberSummary, NotificationTrailer};
use proto::election::{Notification, PeerState};
use proto::membership::{Membership, Role};
use yielding::Yielding;

use crate::ballot::{Ballot, ElectionMessage};
use crate::quorum::Quorum;
use crate::vote::{ReceivedVote, Vote};
use crate::{Output, Status};

/// How often an observer that has lost its leader asks without backoff, because no voter tells an
/// observer that an election has ended. That lasts about as long as the observer's clients are
/// held.
const OBSERVER_QUICK_RESENDS: u32 = 25;
/// Limits the backoff of a server that abstains or defers, or of a newcomer that waits, because the
/// responses tell whether the reason still exists.
const ABSTAINING_RESEND_MAX: Duration = Duration::from_secs(1);
/// For how long one such response keeps a server abstaining or waiting.
pub(crate) const ABSTENTION_TIMEOUT: Duration = ABSTAINING_RESEND_MAX.saturating_mul(5);

#[derive(Clone, Copy, Debug)]
pub struct ElectionSettings {
    pub id: ServerId,
    /// Without a response the proposal is resent after this time, with exponential backoff up to
    /// the maximum.
    pub min_notification: Duration,
    pub max_notification: Duration,
    /// How long to wait for a better vote once a quorum agrees.
    pub finalize_wait: Duration,
    /// Whether to adopt newer configurations that other servers send.
    pub reconfig_enabled: bool,
    /// See [`Durable::is_declared_new`](crate::Durable::is_declared_new).
    pub is_declared_new: bool,
}

/// What the caller lends to the election for one call.
#[derive(Debug)]
pub struct ElectionCtx<'a> {
    pub now: PeerTime,
    /// This server's data as it is now, for the rules about lost data and for the trailers of
    /// notifications. With `None` the server sends no trailers, like a Java server.
    pub summary: Option<MemberSummary>,
    pub out: &'a mut Vec<Output>,
}

impl<'a> ElectionCtx<'a> {
    pub fn without_trailer(now: PeerTime, out: &'a mut Vec<Output>) -> ElectionCtx<'a> {
        ElectionCtx {
            now,
            summary: None,
            out,
        }
    }
}

/// This server's credentials as a leader. They go into a vote only if the configuration makes the
/// server a candidate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Candidacy {
    pub standing: MemberStanding,
    /// The end of the durable log, committed or not.
    pub zxid: Zxid,
    pub current_epoch: Epoch,
    /// This server casts no vote, and only looks for a leader that has a quorum, because the
    /// ensemble has been recovered elsewhere.
    pub abstains: bool,
}

impl Candidacy {
    /// The ballot of server `id` before it has heard from others, if it stands for election.
    fn ballot(self, id: ServerId, round: i64) -> Ballot {
        if self.standing.has_vote() {
            Ballot::For(Vote {
                leader: id,
                zxid: self.zxid,
                round,
                peer_epoch: self.current_epoch,
            })
        } else {
            Ballot::Lost {
                candidate: Some(id),
                epoch: self.current_epoch,
            }
        }
    }
}

/// What the caller has to act on after a notification or a timeout.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The election is over.
    Decided(Status),
    /// Another server has a newer configuration, and reconfiguration is enabled. The notification
    /// had no other effect. Call [`Election::set_configs`], then [`Election::look_for_leader`] if
    /// the members changed, and pass the notification in again.
    NewerConfig(Membership),
}

/// One server's part in all elections of its process.
#[derive(Debug)]
pub struct Election {
    settings: ElectionSettings,
    configs: ElectionMemberships,
    /// This server's credentials when its process started.
    at_start: Candidacy,
    /// The round number (logical clock). Incremented for each election, and raised to match other
    /// servers' rounds. Not persisted.
    clock: i64,
    /// The vote that won this server's last election. [`Election::on_serving`] updates the epoch.
    /// The vote outlives the [`Decision`], because non-voters are answered with it in every phase.
    vote: Option<Vote>,
    /// For how long this server is no candidate in its next election.
    yield_for: Option<Duration>,
    phase: Phase,
}

#[derive(Debug)]
enum Phase {
    /// No leader, and not looking for one yet. If this server has just left a leader, the decision
    /// for that leader remains, because the driver may not have raised its alarm yet.
    Waiting(Option<Decision>),
    Looking(Box<Round>),
    Settled(Decision),
}

/// A vote that has won, and the rule by which it has won.
#[derive(Clone, Copy, Debug)]
struct Winner {
    vote: Vote,
    quorum_rule: QuorumRule,
    /// The voters that have lost data are no quorum, so every committed write has survived.
    is_lossless: bool,
}

/// How this server came to its leader.
#[derive(Debug)]
struct Decision {
    /// Whether this server leads, follows or observes.
    state: PeerState,
    quorum_rule: QuorumRule,
    /// The voters that have lost data are no quorum. If they are one, and the election needed all
    /// voters, this server reports that acknowledged writes may be lost.
    is_lossless: bool,
    /// The servers that agreed with the winning vote.
    supporters: BTreeSet<ServerId>,
    /// The election needed voters that have lost data, or some of those were waiting.
    has_lost_voters: bool,
    /// If this server leads, it asks the others to follow without a quorum of votes. That is so if
    /// it leads from a copy or with the help of lost voters, and does not serve yet.
    invites: bool,
}

impl Decision {
    /// The decision of a server that knows its leader without an election.
    fn without_election(status: Status) -> Decision {
        Decision {
            state: peer_state(status),
            quorum_rule: QuorumRule::IntactVoters,
            is_lossless: true,
            supporters: BTreeSet::new(),
            has_lost_voters: false,
            invites: false,
        }
    }
}

/// The configurations that decide the election.
#[derive(Debug)]
struct ElectionMemberships {
    committed: Membership,
    /// The committed configuration as text, sent with each notification.
    text: Bytes,
    /// The voters of the committed configuration and of a proposed newer one, if any. Both quorums
    /// are needed.
    quorums: Vec<Quorum>,
}

impl ElectionMemberships {
    fn new(committed: &Membership, last_seen: Option<&Membership>) -> ElectionMemberships {
        let newer = last_seen.filter(|seen| seen.version > committed.version);
        ElectionMemberships {
            committed: committed.clone(),
            text: committed.to_string().into(),
            quorums: std::iter::once(committed)
                .chain(newer)
                .map(Quorum::new)
                .collect(),
        }
    }

    fn is_voter(&self, id: ServerId) -> bool {
        self.quorums.iter().any(|quorum| quorum.is_voter(id))
    }

    fn voters(&self) -> Vec<ServerId> {
        let voters = self.quorums.iter().flat_map(|quorum| quorum.voters());
        let mut voters: Vec<ServerId> = voters.copied().collect();
        voters.sort_unstable();
        voters.dedup();
        voters
    }

    /// Whether the servers for which `agrees` holds are a quorum of both configurations.
    fn is_quorum(&self, agrees: impl Fn(ServerId) -> bool) -> bool {
        self.quorums.iter().all(|quorum| quorum.met(&agrees))
    }

    /// Compares votes under the committed configuration. A zero-weight server never wins, and any
    /// eligible candidate beats such a server or no candidate. Otherwise a server that votes only
    /// in the newer configuration would wait for a candidate with a log as long as its own. Entries
    /// that only such a server has are not committed.
    fn is_better(&self, vote: &Vote, than: Option<Vote>) -> bool {
        let can_win = |vote: &Vote| self.quorums[0].has_weight(vote.leader);
        let rival = than.filter(can_win);
        can_win(vote) && rival.is_none_or(|rival| vote.is_better_than(&rival))
    }

    /// Whether a server is a participant or an observer. An unlisted server is a non-voting
    /// participant.
    fn role(&self, id: ServerId) -> Role {
        let listed = self.committed.servers.get(&id);
        listed.map_or(Role::Participant, |server| server.role)
    }
}

/// One leader election. The round number may rise while it runs.
#[derive(Debug)]
struct Round {
    candidacy: Candidacy,
    /// This server's ballot before it has heard from others.
    initial: Ballot,
    /// The best vote of the current round. A lost server adopts none.
    proposal: Option<Vote>,
    /// Votes of the current round, from servers in any state.
    received: BTreeMap<ServerId, ReceivedVote>,
    /// The last notification of each server that has a leader.
    established: BTreeMap<ServerId, ReceivedVote>,
    /// The leader that this server lost before this election. The election does not wait for its
    /// vote.
    former_leader: Option<ServerId>,
    /// What the other LOOKING voters have said about their data.
    others: LookingVoters,
    /// Whether this server waits for a lost voter to lead from a copy.
    deferral: Deferral,
    /// If this server is a newcomer: the voters that have shown data, and until when that counts.
    voters_with_data: BTreeMap<ServerId, PeerTime>,
    /// Present if this server is no candidate, because it has failed to lead.
    yielding: Option<Yielding>,
    /// The proposal is resent at this interval.
    resend_interval: Duration,
    /// How many resends remain before the interval starts to grow.
    quick_resends: u32,
    /// The voters that have sent anything in this election.
    heard: BTreeSet<ServerId>,
    wake: Wake,
}

impl Round {
    /// The proposal, or why this server has none.
    fn ballot(&self) -> Ballot {
        self.proposal.map_or(self.initial, Ballot::For)
    }

    /// Ends the backoff of resends at a voter's first notification. After an outage the others may
    /// decide before this server's proposal arrives, or respond while their epochs still differ,
    /// and they say no more unless they are asked again.
    fn end_backoff_if_new(&mut self, now: PeerTime, voter: ServerId, resend_min: Duration) {
        if self.heard.insert(voter) && self.resend_interval > resend_min {
            self.resend_interval = Duration::from_millis(resend_min.millis_u64().div_ceil(4));
            if let Wake::Resend(at) = &mut self.wake {
                *at = (now + self.resend_interval).min(*at);
            }
        }
    }

    /// Cancels the wait for a better vote. Unlike in Java, a notification does not postpone the
    /// next resend: a server that hears from others often would never replace a notification that
    /// was lost.
    fn keep_asking(&mut self, now: PeerTime) {
        if let Wake::Settle(_) = self.wake {
            self.wake = Wake::Resend(now + self.resend_interval);
        }
    }
}

/// What happens at a round's deadline.
#[derive(Clone, Copy, Debug)]
enum Wake {
    /// Resend the proposal.
    Resend(PeerTime),
    /// A quorum agrees. The proposal wins at this time.
    Settle(PeerTime),
}

impl Election {
    /// Creates an election that is idle until [`Election::look_for_leader`].
    pub fn new(
        settings: ElectionSettings,
        candidacy: Candidacy,
        committed: &Membership,
        last_seen: Option<&Membership>,
    ) -> Election {
        Election {
            settings,
            configs: ElectionMemberships::new(committed, last_seen),
            at_start: candidacy,
            clock: 0,
            vote: None,
            yield_for: None,
            phase: Phase::Waiting(None),
        }
    }

    /// Sets the configurations. If the members changed, a running election has to be restarted.
    pub fn set_configs(&mut self, committed: &Membership, last_seen: Option<&Membership>) {
        self.configs = ElectionMemberships::new(committed, last_seen);
    }

    /// Resets the round number after a membership change, where Java creates a new election object.
    /// Otherwise a server with no candidate to propose could be in a higher round than the others,
    /// and unable to tell them.
    pub fn reset(&mut self) {
        self.clock = 0;
        self.phase = Phase::Waiting(None);
    }

    /// Leaves the current leader without starting an election yet.
    pub fn pause(&mut self) {
        self.phase = Phase::Waiting(
            match std::mem::replace(&mut self.phase, Phase::Waiting(None)) {
                Phase::Waiting(last) => last,
                Phase::Looking(_) => None,
                Phase::Settled(decision) => Some(decision),
            },
        );
    }

    /// How this server came to its leader. `None` without a leader.
    fn decision(&self) -> Option<&Decision> {
        match &self.phase {
            Phase::Settled(decision) => Some(decision),
            Phase::Waiting(_) | Phase::Looking(_) => None,
        }
    }

    /// Starts an election in the next round, and sends this server's first ballot to all voters.
    /// The ballot names this server, unless the server is no voter, yields or abstains.
    ///
    /// `former_leader` is the leader that this server has just lost. The election does not wait for
    /// that server's vote.
    pub fn look_for_leader(
        &mut self,
        candidacy: Candidacy,
        former_leader: Option<ServerId>,
        ctx: &mut ElectionCtx<'_>,
    ) {
        self.clock = self.clock.saturating_add(1);

        let id = self.settings.id;
        let is_observer = self.configs.role(id) == Role::Observer;
        let yielding = self.yield_for.take().map(Yielding::new);
        let is_candidate =
            self.configs.quorums[0].is_voter(id) && yielding.is_none() && !candidacy.abstains;
        let initial = if is_observer {
            Ballot::Observer
        } else if is_candidate {
            candidacy.ballot(id, self.clock)
        } else {
            candidacy.ballot(id, self.clock).withheld()
        };

        let resend_interval = self.settings.min_notification;
        let mut round = Round {
            candidacy,
            initial,
            proposal: initial.vote(),
            received: BTreeMap::new(),
            established: BTreeMap::new(),
            former_leader,
            others: LookingVoters::default(),
            deferral: Deferral::None,
            voters_with_data: BTreeMap::new(),
            yielding,
            resend_interval,
            quick_resends: if is_observer && former_leader.is_some() {
                OBSERVER_QUICK_RESENDS
            } else {
                0
            },
            heard: BTreeSet::new(),
            wake: Wake::Resend(ctx.now + resend_interval),
        };

        self.broadcast_proposal(&mut round, ctx);
        self.settle_if_supported(&mut round, ctx);
        self.phase = Phase::Looking(Box::new(round));
    }

    /// Settles without an election, because the previous leader designated the new one.
    pub(crate) fn settle_on_successor(&mut self, vote: Vote, status: Status) {
        self.vote = Some(vote);
        self.settle_on_last_leader(status);
    }

    /// Settles on the last leader again, without an election.
    pub(crate) fn settle_on_last_leader(&mut self, status: Status) {
        self.phase = Phase::Settled(Decision::without_election(status));
    }

    /// Whether this server has just started, and finds a Java voter in an election that began
    /// earlier.
    ///
    /// Java waits 200 ms for a better vote. One that arrives as that wait ends can turn some voters
    /// and not others, and leave a leader without followers until `initLimit`. A restarted JVM is
    /// too slow to meet that moment.
    pub(crate) fn is_late_for_java(&self, from: ServerId, message: &ElectionMessage) -> bool {
        let is_first_round = matches!(self.phase, Phase::Looking(_)) && self.clock == 1;
        let is_java_voter = message.trailer.is_none() && self.configs.is_voter(from);
        let is_in_later_round = message.state == PeerState::Looking && message.round > self.clock;
        is_first_round && is_java_voter && is_in_later_round
    }

    /// Whether `voter` supported the winner of this server's last election.
    pub(crate) fn was_decided_by(&self, voter: ServerId) -> bool {
        self.decision()
            .is_some_and(|decision| decision.supporters.contains(&voter))
    }

    /// Sets the epoch of the ensemble that this server leads or has joined. Joining servers compare
    /// the epochs that members report.
    pub fn on_serving(&mut self, epoch: Epoch) {
        if let Some(vote) = &mut self.vote {
            vote.peer_epoch = epoch;
        }
        if let Phase::Settled(decision) = &mut self.phase {
            decision.invites = false;
        }
    }

    /// The vote that won this server's last election.
    pub fn vote(&self) -> Option<Vote> {
        self.vote
    }

    /// The round of that vote, or 0.
    pub(crate) fn decided_round(&self) -> i64 {
        self.vote.map_or(0, |vote| vote.round)
    }

    /// When [`Election::on_time`] is due. `None` unless an election is running.
    pub fn deadline(&self) -> Option<PeerTime> {
        match &self.phase {
            Phase::Looking(round) => match round.wake {
                Wake::Resend(at) => {
                    let stands_at = round.yielding.and_then(|yielding| yielding.until);
                    Some(stands_at.map_or(at, |stands_at| stands_at.min(at)))
                }
                Wake::Settle(at) => Some(at),
            },
            Phase::Waiting(_) | Phase::Settled(_) => None,
        }
    }

    /// Handles the [`Election::deadline`]. If a quorum has agreed and no better vote has come, the
    /// proposal wins. Otherwise the proposal is resent with backoff, and the waits that depend on
    /// time are checked.
    pub fn on_time(&mut self, ctx: &mut ElectionCtx<'_>) -> Option<Outcome> {
        // A server that has yielded for long enough starts a new round, in which it may be a
        // candidate again.
        if let Phase::Looking(round) = &self.phase
            && let (Wake::Resend(_), Some(yielding)) = (round.wake, round.yielding)
            && yielding.until.is_some_and(|until| until <= ctx.now)
        {
            self.look_for_leader(round.candidacy, None, ctx);
        }

        self.with_round(ctx, |election, round, ctx| match round.wake {
            Wake::Settle(at) if ctx.now >= at => Some(Winner {
                vote: round.proposal?,
                quorum_rule: election
                    .winning_rule(round, ctx)
                    .unwrap_or(QuorumRule::IntactVoters),
                is_lossless: !election.is_quorum_lost(round),
            }),
            Wake::Resend(at) if ctx.now >= at => {
                if round.quick_resends > 0 {
                    round.quick_resends -= 1;
                } else {
                    let is_holding_back = round.candidacy.abstains
                        || round.deferral.is_waiting()
                        || round.would_start_second_ensemble(round.ballot());
                    let interval_max = if is_holding_back {
                        ABSTAINING_RESEND_MAX
                    } else {
                        election.settings.max_notification
                    };
                    round.resend_interval = (round.resend_interval * 2).min(interval_max);
                }
                round.wake = Wake::Resend(ctx.now + round.resend_interval);

                election.broadcast_proposal(round, ctx);
                election.forget_silent_voters(round, ctx);
                election.defer_to_copy(round, ctx);
                // A sole voter gets no notification.
                election.lead_from_copy(round, ctx)
            }
            _ => None,
        })
    }

    /// Handles a notification from another server. Either server may be in any state.
    ///
    /// A server that has a leader only tells a LOOKING sender about that leader. A server that is
    /// looking notes what the sender says about its data, responds if the sender is behind, and
    /// then counts the vote. That may decide the election.
    pub fn on_notification(
        &mut self,
        from: ServerId,
        notification: &ElectionMessage,
        ctx: &mut ElectionCtx<'_>,
    ) -> Option<Outcome> {
        if let Some(config) = self.newer_config(notification) {
            return Some(Outcome::NewerConfig(config));
        }

        if !self.configs.is_voter(from) {
            // New servers and observers only want to learn who the leader is. Their votes are
            // ignored.
            if self.should_answer_non_voter(notification) {
                let first = self.at_start.ballot(self.settings.id, self.clock);
                let ballot = self.vote.map_or(first, Ballot::For);
                self.send_notification(from, ballot, self.clock, self.state(), ctx);
            }
            return None;
        }

        match self.phase {
            Phase::Waiting(_) => None,
            Phase::Settled(_) => {
                if notification.state == PeerState::Looking {
                    self.send_leader(from, ctx);
                }
                None
            }
            Phase::Looking(_) => self.with_round(ctx, |election, round, ctx| {
                round.end_backoff_if_new(ctx.now, from, election.settings.min_notification);
                election.note_voter_with_data(ctx.now, round, from, notification);

                let has_changed = election.update_looking_voter(round, from, notification, ctx);
                // The sender has turned out to be lost, so earlier votes by and for the sender are
                // void.
                if has_changed && round.others.is_lost(from) {
                    election.discard_votes(round, from, notification, ctx);
                }
                if invitation(from, notification).is_none() {
                    election.defer_to_copy(round, ctx);
                }

                let needs_response = notification.state == PeerState::Looking
                    && (election.claim_presence_reply(round, from, notification)
                        || notification.round < election.clock);
                // A non-voter must not respond here: the sender would respond in turn, forever.
                if needs_response && election.configs.is_voter(election.settings.id) {
                    election.send_proposal(from, round, ctx);
                }

                let decided = election.handle_vote(round, from, notification, ctx);
                decided.or_else(|| election.lead_from_copy(round, ctx))
            }),
        }
    }

    /// Whether to respond to a non-voter. Java always responds, but the notification may itself be
    /// a response, and then the two servers loop forever.
    fn should_answer_non_voter(&self, notification: &ElectionMessage) -> bool {
        let is_voter = self.configs.is_voter(self.settings.id);
        let is_outdated = |config: Membership| config.version < self.configs.committed.version;
        let has_leader = matches!(self.phase, Phase::Settled(_));
        match (has_leader, notification.state == PeerState::Looking) {
            (true, true) => true,
            (true, false) => is_voter,
            (false, true) => is_voter || config_of(notification).is_some_and(is_outdated),
            (false, false) => false,
        }
    }

    /// Runs `work` on the current round, if an election is running. If `work` returns a winner,
    /// records the [`Decision`], and returns this server's new role.
    fn with_round(
        &mut self,
        ctx: &mut ElectionCtx<'_>,
        work: impl FnOnce(&mut Election, &mut Round, &mut ElectionCtx<'_>) -> Option<Winner>,
    ) -> Option<Outcome> {
        let phase = std::mem::replace(&mut self.phase, Phase::Waiting(None));
        let Phase::Looking(mut round) = phase else {
            self.phase = phase;
            return None;
        };

        let Some(winner) = work(self, &mut round, ctx) else {
            self.phase = Phase::Looking(round);
            return None;
        };

        let vote = winner.vote;

        let id = self.settings.id;
        let status = match self.configs.role(id) {
            _ if vote.leader == id => Status::Leading,
            Role::Participant => Status::Following(vote.leader),
            Role::Observer => Status::Observing(vote.leader),
        };

        let all = round.received.iter().chain(&round.established);
        let agreeing = all.filter(|(_, message)| message.vote.leader == vote.leader);
        let leads_from_copy =
            vote.leader == id && ctx.summary.as_ref().is_some_and(copies::has_copy);
        let invites = winner.quorum_rule != QuorumRule::IntactVoters || leads_from_copy;

        self.vote = Some(vote);
        self.phase = Phase::Settled(Decision {
            state: peer_state(status),
            quorum_rule: winner.quorum_rule,
            is_lossless: winner.is_lossless,
            supporters: agreeing.map(|(voter, _)| *voter).collect(),
            has_lost_voters: invites || round.others.has_lost_voter(),
            invites,
        });
        Some(Outcome::Decided(status))
    }

    /// The notification's configuration, if this server has to adopt it. An unparsable one is
    /// ignored.
    fn newer_config(&self, notification: &ElectionMessage) -> Option<Membership> {
        let is_looking = !matches!(self.phase, Phase::Settled(_));
        let may_adopt = is_looking && self.settings.reconfig_enabled;
        let text = notification.config.as_ref()?;
        if !may_adopt || *text == self.configs.text {
            return None;
        }

        let config = config_of(notification)?;
        (config.version > self.configs.committed.version).then_some(config)
    }

    fn state(&self) -> PeerState {
        self.decision()
            .map_or(PeerState::Looking, |decision| decision.state)
    }

    /// Tells a server which leader this one has, if any.
    fn send_leader(&self, to: ServerId, ctx: &mut ElectionCtx<'_>) {
        if let (Some(decision), Some(vote)) = (self.decision(), self.vote) {
            self.send_notification(to, Ballot::For(vote), vote.round, decision.state, ctx);
        }
    }

    /// Sends this server's current ballot, without the candidate while this server defers to a
    /// copy.
    fn send_proposal(&self, to: ServerId, round: &Round, ctx: &mut ElectionCtx<'_>) {
        let ballot = if round.deferral.is_waiting() {
            round.ballot().deferred()
        } else {
            round.ballot()
        };
        self.send_notification(to, ballot, self.clock, PeerState::Looking, ctx);
    }

    /// Sends a ballot, with the committed configuration and the trailer. The trailer of a new
    /// leader may invite the receiver.
    fn send_notification(
        &self,
        to: ServerId,
        ballot: Ballot,
        round: i64,
        state: PeerState,
        ctx: &mut ElectionCtx<'_>,
    ) {
        let inviting = self
            .decision()
            .filter(|decision| decision.invites && state == PeerState::Leading);
        let trailer = ctx.summary.clone().map(|sender| {
            Box::new(NotificationTrailer {
                sender,
                invites: inviting.is_some(),
                is_lossless: inviting.is_some_and(|decision| decision.is_lossless),
                ..NotificationTrailer::default()
            })
        });

        let message = ElectionMessage {
            state,
            round,
            ballot,
            version: Notification::VERSION,
            config: Some(self.configs.text.clone()),
            trailer,
        };
        ctx.out.push(Output::Notify(to, message.into()));
    }

    /// Sends the proposal to all other voters, and counts this server's own vote.
    fn broadcast_proposal(&self, round: &mut Round, ctx: &mut ElectionCtx<'_>) {
        let id = self.settings.id;
        let voters = self.configs.voters();
        for voter in voters.iter().filter(|voter| **voter != id) {
            self.send_proposal(*voter, round, ctx);
        }

        if let Some(proposal) = round.proposal
            && self.configs.is_voter(id)
            && self.configs.is_voter(proposal.leader)
        {
            round.received.insert(id, looking(proposal));
        }
    }

    /// Handles the vote in a voter's notification, unless a rule excludes that vote. The vote of a
    /// LOOKING sender is counted. The vote of a sender that has a leader is evidence for that
    /// leader.
    ///
    /// Returns a winner if this server can join an existing leader at once. A proposal that has a
    /// quorum wins later, in [`Election::on_time`].
    fn handle_vote(
        &mut self,
        round: &mut Round,
        from: ServerId,
        notification: &ElectionMessage,
        ctx: &mut ElectionCtx<'_>,
    ) -> Option<Winner> {
        let is_looking = notification.state == PeerState::Looking;
        if let Some(yielding) = round.yielding.as_mut().filter(|_| is_looking) {
            yielding.on_voter_looking(ctx.now);
        }
        let vote = notification.ballot.vote()?;

        // A server yields after it has led without keeping a quorum of followers. It must not help
        // to elect itself again, nor a candidate with an older history than its own.
        let is_refused = is_looking
            && round.yielding.is_some()
            && (vote.leader == self.settings.id || !yielding::accepts(round.candidacy, &vote));

        // A lost voter may have acknowledged what only an absent voter still has. So a vote by that
        // voter, or for it, could elect a leader that lacks a committed write (P2). Only LOOKING
        // voters count as lost: the caller has already removed a sender that now leads from a copy,
        // so its invitation passes.
        if round.others.is_lost(from) {
            return None;
        }
        let is_for_lost_voter = is_looking && round.others.is_lost(vote.leader);
        if is_refused || is_for_lost_voter || !self.configs.is_voter(vote.leader) {
            return None;
        }

        // An invitation comes from a leader that has a copy or needs lost voters. It needs no
        // quorum of votes, because the leader checks its rule again in discovery.
        if let Some(winner) = invitation(from, notification) {
            self.clock = vote.round;
            return Some(winner);
        }

        // Once a quorum agrees, a vote that is no better does not reopen the election.
        if let Wake::Settle(_) = round.wake
            && !self.configs.is_better(&vote, round.proposal)
        {
            if is_looking {
                // This also records a vote of the current round, so the wait can end as soon as all
                // voters agree.
                self.respond_to_worse_vote(round, from, vote, ctx);
            } else if notification.state == PeerState::Leading {
                // If the candidate already leads in this round, this entry makes `finalize_delay`
                // end the wait.
                round.established.insert(from, received(vote, notification));
            }
            round.wake = Wake::Settle(ctx.now + self.finalize_delay(round));
            return None;
        }

        round.keep_asking(ctx.now);
        let joined = match notification.state {
            PeerState::Looking => {
                self.count_vote(round, from, vote, ctx);
                None
            }
            // An empty newcomer does not follow a leader without a history while some voter shows
            // data, because that would found a second ensemble.
            _ if round.would_start_second_ensemble(notification.ballot) => None,
            PeerState::Following | PeerState::Leading => {
                self.join_if_established(round, from, vote, notification)
            }
            PeerState::Observing => None,
        };

        if joined.is_none() {
            self.settle_if_supported(round, ctx);
        }
        joined.map(|vote| Winner {
            vote,
            quorum_rule: QuorumRule::IntactVoters,
            is_lossless: true,
        })
    }

    /// Whether this server is an observer that no proposed configuration makes a voter.
    fn only_observes(&self) -> bool {
        let id = self.settings.id;
        self.configs.role(id) == Role::Observer && !self.configs.is_voter(id)
    }

    /// Counts the vote of another LOOKING server. If the vote is better than the proposal, or from
    /// a later round, this server updates the proposal and broadcasts that. A new round discards
    /// the votes of the old one. A server that is lost or abstains counts nothing.
    fn count_vote(
        &mut self,
        round: &mut Round,
        from: ServerId,
        vote: Vote,
        ctx: &mut ElectionCtx<'_>,
    ) {
        if round.initial.is_lost() || round.candidacy.abstains {
            return;
        }

        // A server without a candidate announces no round, and so adopts the round of any server
        // that has one.
        if vote.round < self.clock && round.proposal.is_some() {
            return;
        }

        let is_other_round = vote.round != self.clock;
        let rival = if is_other_round {
            round.initial.vote()
        } else {
            round.proposal
        };
        let is_better = self.configs.is_better(&vote, rival);
        if is_better && round.initial.candidate() == Some(vote.leader) {
            self.reject_stale_vote(round, vote.round, ctx);
            return;
        }

        if !is_other_round && !is_better {
            self.respond_to_worse_vote(round, from, vote, ctx);
            return;
        }

        if is_other_round {
            self.clock = vote.round;
            round.received.clear();
        }
        let best = if is_better { Some(vote) } else { rival };
        round.proposal = best.map(|best| self.in_this_round(best));
        self.broadcast_proposal(round, ctx);
        round.received.insert(from, looking(vote));
    }

    /// Handles a vote for this server that claims a longer log than this server has. The log was
    /// that long once, but a leader truncated it or the disk lost entries. A new round makes all
    /// servers discard the stale votes. Java adopts such a vote, and may be elected for a log that
    /// it does not have.
    fn reject_stale_vote(&mut self, round: &mut Round, cast_in: i64, ctx: &mut ElectionCtx<'_>) {
        self.clock = cast_in.saturating_add(1);
        round.received.clear();
        round.proposal = round.initial.vote().map(|own| self.in_this_round(own));
        self.broadcast_proposal(round, ctx);
    }

    fn in_this_round(&self, vote: Vote) -> Vote {
        Vote {
            round: self.clock,
            ..vote
        }
    }

    /// Responds to a worse vote with the proposal, which the sender may have missed, perhaps
    /// because it still had a leader. In Java the sender waits until the proposal is resent. Each
    /// vote gets only one response, because servers with different configurations may disagree
    /// about which vote is better.
    fn respond_to_worse_vote(
        &self,
        round: &mut Round,
        from: ServerId,
        vote: Vote,
        ctx: &mut ElectionCtx<'_>,
    ) {
        if vote.round != self.clock {
            return;
        }
        let before = round.received.insert(from, looking(vote));
        let is_news = before.is_none_or(|before| before.vote != vote);
        if is_news && Some(vote) != round.proposal {
            self.send_proposal(from, round, ctx);
        }
    }

    /// Records the vote of a follower or leader. Returns that vote if a quorum now has the same
    /// leader, so that this server can join. The quorum may consist of the votes of the current
    /// round, or of the servers that report a leader in any round.
    fn join_if_established(
        &mut self,
        round: &mut Round,
        from: ServerId,
        vote: Vote,
        notification: &ElectionMessage,
    ) -> Option<Vote> {
        // The followers may not have noticed yet that their leader has restarted with less data.
        if vote.leader == self.settings.id && round.candidacy.standing.may_lead() != Lead::IfElected
        {
            return None;
        }

        let heard = received(vote, notification);
        if vote.round == self.clock {
            let unversioned = ReceivedVote {
                version: 0,
                ..heard
            };
            round.received.insert(from, unversioned);
            if self.is_established(&round.received, &heard) {
                return Some(vote);
            }
        }

        round.established.insert(from, heard);
        if self.is_established(&round.established, &heard) {
            self.clock = vote.round;
            return Some(vote);
        }
        None
    }

    /// Whether a quorum supports the leader of `heard`, and that leader itself reports LEADING. If
    /// the leader is this server, only its current round counts.
    ///
    /// For another leader, a quorum of the committed configuration is enough. Otherwise servers
    /// that have seen a proposed configuration that was never committed could wait for each other
    /// forever. If the configuration was committed, the leader knows it, having learned what a
    /// quorum of the committed configuration has.
    fn is_established(
        &self,
        votes: &BTreeMap<ServerId, ReceivedVote>,
        heard: &ReceivedVote,
    ) -> bool {
        let leader = heard.vote.leader;
        if leader == self.settings.id {
            return heard.vote.round == self.clock && self.has_quorum_for(votes, heard);
        }

        let leads = |message: &ReceivedVote| message.state == PeerState::Leading;
        votes.get(&leader).is_some_and(leads)
            && self.configs.quorums[0].met(supporters(votes, heard))
    }

    fn has_quorum_for(
        &self,
        votes: &BTreeMap<ServerId, ReceivedVote>,
        heard: &ReceivedVote,
    ) -> bool {
        self.configs.is_quorum(supporters(votes, heard))
    }

    /// Starts the final wait for a better vote, if the proposal has enough support and no rule
    /// holds this server back.
    fn settle_if_supported(&self, round: &mut Round, ctx: &ElectionCtx<'_>) {
        // A LOOKING voter responds to an observer with the winner of its previous election, who may
        // be dead or frozen. The observer still passes votes on: a proposed configuration that the
        // observer has missed may need them.
        let is_stale = self.only_observes() && round.former_leader == round.ballot().candidate();
        let waits =
            round.deferral.is_waiting() || round.would_start_second_ensemble(round.ballot());
        if !is_stale && !waits && self.winning_rule(round, ctx).is_some() {
            round.wake = Wake::Settle(ctx.now + self.finalize_delay(round));
        }
    }

    /// How long to wait for a better vote before the proposal wins. Java always waits. Here the
    /// wait is skipped if all voters agree, because no better vote can arrive. The lost leader need
    /// not agree: it is dead, or will have to follow. The wait also ends once the candidate leads
    /// in this round.
    fn finalize_delay(&self, round: &Round) -> Duration {
        let agrees = |id: &ServerId| {
            let message = round.received.get(id);
            message.is_some_and(|message| Some(message.vote) == round.proposal)
                || round.others.is_lost(*id)
        };
        let voters = self.configs.voters();
        let is_unanimous = voters
            .iter()
            .all(|id| round.former_leader == Some(*id) || agrees(id));

        let candidate = round
            .proposal
            .and_then(|proposal| round.established.get(&proposal.leader));
        let leads = |message: &ReceivedVote| {
            message.state == PeerState::Leading && message.vote.round == self.clock
        };
        let has_begun_to_lead = candidate.is_some_and(leads);

        if has_begun_to_lead || is_unanimous {
            Duration::ZERO
        } else {
            self.settings.finalize_wait
        }
    }
}

fn config_of(notification: &ElectionMessage) -> Option<Membership> {
    crate::role::membership(notification.config.as_ref()?)
}

/// A predicate for the servers whose vote names the same leader as `heard`.
fn supporters(
    votes: &BTreeMap<ServerId, ReceivedVote>,
    heard: &ReceivedVote,
) -> impl Fn(ServerId) -> bool {
    move |id| {
        let message = votes.get(&id);
        message.is_some_and(|message| heard.agrees_with(message))
    }
}

fn received(vote: Vote, notification: &ElectionMessage) -> ReceivedVote {
    ReceivedVote {
        vote,
        state: notification.state,
        version: notification.version,
    }
}

fn looking(vote: Vote) -> ReceivedVote {
    ReceivedVote {
        vote,
        state: PeerState::Looking,
        version: 0,
    }
}

fn peer_state(status: Status) -> PeerState {
    match status {
        Status::Looking => PeerState::Looking,
        Status::Following(_) => PeerState::Following,
        Status::Observing(_) => PeerState::Observing,
        Status::Leading => PeerState::Leading,
    }
}

#[cfg(test)]
mod tests;
