//! Decides when the vote of a voter that has lost its data counts in an election. Normally it does
//! not.
//!
//! Such a voter may have acknowledged what only an absent voter still has. So the others need a
//! quorum among themselves, with the two exceptions in [`QuorumRule`]. Only the winning candidate
//! decides on an exception. Its notifications then invite the others to follow without a quorum,
//! and discovery checks the same condition again.
//!
//! If all voters are present and too few have data, the best history wins, with an alarm if a whole
//! quorum was lost. If a damaged member had come further than that history, the operator decides.
//!
//! The best history may be a lost voter's own: see `copies`.
//!
//! A voter that has not lost data is intact. A copy is an old state of this ensemble's files, which
//! a lost voter may still have.
//!
//! Examples: `transcripts/lost-volume.md`, `transcripts/lost-majority.md`,
//! `transcripts/recovery.md`.

use std::collections::BTreeMap;

use base::ids::ServerId;

use proto::additions::trailer::MemberSummary;
use proto::election::PeerState;

use super::copies::{has_copy, history_end, rank};
use super::{Election, ElectionCtx, Phase, Round, Winner, looking, supporters};

use crate::ballot::{Ballot, ElectionMessage};

/// Which voters must support a new leader, in the election and in discovery.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum QuorumRule {
    /// A quorum of voters that have their data. A leader from a copy is not one of them.
    IntactVoters,
    /// Every voter, with or without data. The leader then has the best history that is left.
    AllVoters,
    /// Any quorum, because the operator has recovered the ensemble from the leader's data.
    AnyQuorum,
}

impl QuorumRule {
    /// Whether discovery counts a learner. "All voters" includes those of a proposed configuration,
    /// which connect as observers if they have missed the proposal.
    pub(crate) fn includes(self, is_observer: bool) -> bool {
        !is_observer || self == QuorumRule::AllVoters
    }
}

/// What a LOOKING voter has, as this server judges it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum VoterData {
    Intact,
    Lost,
    /// The voter has lost data, but its files may be newer than this server's.
    LostMaybeAhead,
}

/// The other voters that are LOOKING, as one election knows them.
#[derive(Debug, Default)]
pub(super) struct LookingVoters {
    /// Each voter's last notification.
    pub(super) reports: BTreeMap<ServerId, (VoterData, ElectionMessage)>,
    /// The round in which each other voter was last told that this server is present.
    presence_reported: BTreeMap<ServerId, i64>,
}

impl LookingVoters {
    /// Whether another voter is LOOKING, and has lost data.
    pub(super) fn is_lost(&self, voter: ServerId) -> bool {
        self.reports.contains_key(&voter) && !self.is_intact(voter)
    }

    /// Whether another voter is LOOKING, and has its data.
    pub(super) fn is_intact(&self, voter: ServerId) -> bool {
        matches!(self.reports.get(&voter), Some((VoterData::Intact, _)))
    }

    /// Whether another voter is LOOKING, and proposes no leader.
    pub(super) fn names_nobody(&self, voter: ServerId) -> bool {
        let report = self.reports.get(&voter);
        report.is_some_and(|(_, message)| message.ballot.candidate().is_none())
    }

    /// Whether every intact voter defers to a copy, or takes itself for an observer.
    pub(super) fn all_intact_defer(&self) -> bool {
        self.reports.values().all(|(data, message)| {
            *data != VoterData::Intact
                || matches!(message.ballot, Ballot::Deferred { .. } | Ballot::Observer)
        })
    }

    pub(super) fn has_lost_voter(&self) -> bool {
        self.reports.keys().any(|voter| self.is_lost(*voter))
    }

    /// Whether any lost voter's files may be newer than this server's.
    pub(super) fn may_be_ahead(&self) -> bool {
        let mut reports = self.reports.values();
        reports.any(|(data, _)| *data == VoterData::LostMaybeAhead)
    }
}

impl Election {
    /// Whether a whole quorum had lost its data when the last election was decided.
    pub(crate) fn may_have_lost_writes(&self) -> bool {
        let (Phase::Settled(decision) | Phase::Waiting(Some(decision))) = &self.phase else {
            return false;
        };
        decision.quorum_rule == QuorumRule::AllVoters && !decision.is_lossless
    }

    /// Whether the lost voters alone, which may include this server, may have committed a write.
    pub(super) fn is_quorum_lost(&self, round: &Round) -> bool {
        let own = round.initial.is_lost().then_some(self.settings.id);
        let is_lost = |id| own == Some(id) || round.others.is_lost(id);
        self.configs
            .quorums
            .iter()
            .any(|quorum| quorum.met(is_lost))
    }

    /// The rule by which the current leader was elected.
    pub(crate) fn quorum_rule(&self) -> QuorumRule {
        self.decision()
            .map_or(QuorumRule::IntactVoters, |decision| decision.quorum_rule)
    }

    /// Tells all voters, unasked, which leader this server has.
    pub(crate) fn announce(&self, ctx: &mut ElectionCtx<'_>) {
        let voters = self.configs.voters().into_iter();
        for voter in voters.filter(|voter| *voter != self.settings.id) {
            self.send_leader(voter, ctx);
        }
    }

    /// Tells all voters the result, if the election has involved lost voters. Those cannot see the
    /// end of an election coming, and would ask only after their backoff.
    pub(crate) fn announce_to_lost_voters(&self, ctx: &mut ElectionCtx<'_>) {
        if self
            .decision()
            .is_some_and(|decision| decision.has_lost_voters)
        {
            self.announce(ctx);
        }
    }

    /// Keeps the notification of a LOOKING voter, with a judgement of the voter's data, or forgets
    /// a voter that is no longer LOOKING. Returns whether that changes the voter's [`VoterData`].
    pub(super) fn update_looking_voter(
        &self,
        round: &mut Round,
        from: ServerId,
        message: &ElectionMessage,
        ctx: &ElectionCtx<'_>,
    ) -> bool {
        let own = ctx.summary.as_ref();
        let reports = &mut round.others.reports;
        if message.state != PeerState::Looking {
            return reports.remove(&from).is_some();
        }

        let theirs = message.sender();
        let data = if !self.counts_as_lost(from, message, own) {
            VoterData::Intact
        } else if theirs.is_some_and(|theirs| self.may_be_ahead(from, theirs, own)) {
            VoterData::LostMaybeAhead
        } else {
            VoterData::Lost
        };

        let before = reports.insert(from, (data, message.clone()));
        before.is_none_or(|(before, _)| before != data)
    }

    /// Whether a LOOKING server says that it is lost, or is empty and has had data.
    fn counts_as_lost(
        &self,
        from: ServerId,
        message: &ElectionMessage,
        own: Option<&MemberSummary>,
    ) -> bool {
        let is_empty = message.sender().is_some_and(|theirs| theirs.is_empty);
        let had_data = own.is_some_and(|own| own.record.had_data.contains(&from));
        message.ballot.is_lost() || (is_empty && had_data)
    }

    /// Returns true if this server has to respond to a LOOKING voter only to show that it is
    /// present, and notes that response.
    ///
    /// A lost voter takes no part in the rounds, so an intact sender would not hear from a lost
    /// server. And a sender with a copy has to hear from all others before it may lead. There is
    /// one such response for each of the sender's rounds, so the exchange ends.
    pub(super) fn claim_presence_reply(
        &self,
        round: &mut Round,
        from: ServerId,
        message: &ElectionMessage,
    ) -> bool {
        let their_round = message.round;
        let has_copy = message.sender().is_some_and(has_copy);
        let is_only_this_lost = round.initial.is_lost() && !message.ballot.is_lost();
        if !has_copy && !is_only_this_lost {
            return false;
        }

        round.others.presence_reported.insert(from, their_round) != Some(their_round)
    }

    /// Discards any vote that was cast by or for a voter before its loss was known.
    pub(super) fn discard_votes(
        &mut self,
        round: &mut Round,
        from: ServerId,
        message: &ElectionMessage,
        ctx: &mut ElectionCtx<'_>,
    ) {
        if !message.ballot.is_lost() {
            // The voter does not know yet, and learns of the loss from any notification.
            self.send_proposal(from, round, ctx);
        }

        round.received.remove(&from);
        round.established.remove(&from);
        if round.proposal.is_some_and(|vote| vote.leader == from) {
            // The proposal names a history that is gone, and would beat every history that is left.
            self.reject_stale_vote(round, self.clock, ctx);
        }

        round.keep_asking(ctx.now);
        self.settle_if_supported(round, ctx);
    }

    /// Whether a voter's files may be newer than this server's, although they give that voter no
    /// vote: a better copy, other imported data, or damaged stores that had come further.
    fn may_be_ahead(
        &self,
        from: ServerId,
        theirs: &MemberSummary,
        own: Option<&MemberSummary>,
    ) -> bool {
        let Some(own) = own else {
            return true;
        };

        if has_copy(theirs) && theirs.record.origin() == own.record.origin() {
            return rank(from, theirs) > rank(self.settings.id, own);
        }

        // A member with damaged files runs on empty stores, but its record still has its position.
        let reached = theirs.record.reached.get(&from).copied();
        theirs.record.standing.is_of_unknown_age()
            || (theirs.is_empty && reached > Some(history_end(own)))
    }

    /// The rule by which the proposal has enough support, if any.
    ///
    /// Normally that is a quorum of agreeing voters. Lost voters count as present only for this
    /// server's own candidacy: any quorum is enough after `ensemble recover`, and otherwise all
    /// voters are needed.
    pub(super) fn winning_rule(&self, round: &Round, ctx: &ElectionCtx<'_>) -> Option<QuorumRule> {
        let vote = round.proposal?;
        let proposal = looking(vote);
        let agrees = supporters(&round.received, &proposal);
        let is_present = |id| agrees(id) || round.others.is_lost(id);

        let id = self.settings.id;
        let can_lead = vote.leader == id
            && round.ballot().shows_history()
            && self.configs.quorums[0].has_weight(id);
        let own = ctx.summary.as_ref();
        let is_recovering = own.is_some_and(|own| own.record.is_recovering);

        if can_lead && is_recovering {
            self.configs
                .is_quorum(is_present)
                .then_some(QuorumRule::AnyQuorum)
        } else if self.configs.is_quorum(&agrees) {
            Some(QuorumRule::IntactVoters)
        } else {
            // A better copy leads by itself. Only an operator can tell whether imported or damaged
            // data is better.
            let has_all = can_lead
                && !round.others.may_be_ahead()
                && self.configs.voters().into_iter().all(is_present);
            has_all.then_some(QuorumRule::AllVoters)
        }
    }
}

/// The winner, if the notification comes from a leader that invites servers to follow without a
/// quorum of votes.
pub(super) fn invitation(from: ServerId, message: &ElectionMessage) -> Option<Winner> {
    let trailer = message.trailer.as_ref()?;
    let leads = message.state == PeerState::Leading && message.ballot.candidate() == Some(from);
    let quorum_rule = if trailer.sender.record.is_recovering {
        QuorumRule::AnyQuorum
    } else {
        QuorumRule::AllVoters
    };
    (leads && trailer.invites).then_some(Winner {
        vote: message.ballot.vote()?,
        quorum_rule,
        is_lossless: trailer.is_lossless,
    })
}
