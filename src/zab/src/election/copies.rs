//! Lets a lost voter lead from its **copy**: files that hold an old state of this ensemble's
//! history, as after a restore.
//!
//! A copy is a candidate, but has no vote. The best copy leads if an intact quorum defers to it, or
//! if all other voters rank below it. Nobody votes for a lost voter, so that voter compares the
//! histories itself, and invites the others. They defer to the copy meanwhile: their notifications
//! name no candidate, so that a voter that starts later finds no quorum for an older history. Java
//! has no counterpart.
//!
//! A voter is lost if it may lack writes that it has acknowledged, as after its volume was wiped.
//! Otherwise the voter is intact.
//!
//! Example: `transcripts/newest-copy.md`.

use base::ids::{ServerId, Zxid};
use base::time::PeerTime;
use proto::additions::trailer::MemberSummary;

use super::{ABSTENTION_TIMEOUT, Election, ElectionCtx, QuorumRule, Round, Winner};

use crate::ballot::Ballot;
use crate::vote::{self, Vote};

/// A voter's wait for the invitation from a copy.
#[derive(Clone, Copy, Debug)]
pub(super) enum Deferral {
    /// No invitation is expected.
    None,
    /// The intact voters are no quorum, so the wait costs nothing.
    Unlimited,
    /// They are a quorum. The copy's member may have stopped, or may run a release that sends no
    /// invitation.
    Until(PeerTime),
    /// The limited wait is over.
    Expired,
}

impl Deferral {
    pub(super) fn is_waiting(self) -> bool {
        matches!(self, Deferral::Unlimited | Deferral::Until(_))
    }
}

impl Election {
    /// Returns the winner if this server has a copy that may lead: the copy is the best history
    /// that this server hears of, and either an intact quorum defers to the copy, or all voters are
    /// present.
    pub(super) fn lead_from_copy(&self, round: &Round, ctx: &ElectionCtx<'_>) -> Option<Winner> {
        let id = self.settings.id;
        let copy_end = ctx.summary.as_ref()?.copy_end?;
        let others = &round.others;

        // A copy keeps the committed writes only if no voter that this server hears may have more
        // (P2). Ranking is not enough, because a lost voter's imported or damaged files may be
        // ahead although they rank lower.
        let has_best_copy = self.best_copy(round, ctx) == Some(id);
        // A server that yields, abstains or is no voter has not proposed itself.
        let is_candidate = round.initial.candidate() == Some(id);
        if !has_best_copy || !is_candidate || others.may_be_ahead() {
            return None;
        }

        let has_intact_quorum = self.configs.is_quorum(|voter| others.is_intact(voter));
        let quorum_rule = if has_intact_quorum {
            // A voter that does not defer may have taken writes since a restore, which the copy
            // would displace.
            if !others.all_intact_defer() {
                return None;
            }
            QuorumRule::IntactVoters
        } else {
            // Without an intact quorum, any absent voter may be the only one that has kept a
            // committed write (P2).
            let is_present = |voter: ServerId| voter == id || others.reports.contains_key(&voter);
            if !self.configs.voters().into_iter().all(is_present) {
                return None;
            }
            QuorumRule::AllVoters
        };

        // Discovery waits for the promises that `quorum_rule` demands. `is_lossless` only decides
        // whether the members raise the alarm `data_may_be_lost`.
        Some(Winner {
            quorum_rule,
            is_lossless: !self.is_quorum_lost(round),
            vote: Vote {
                leader: id,
                zxid: copy_end,
                round: self.clock,
                peer_epoch: round.candidacy.current_epoch,
            },
        })
    }

    /// Starts or stops waiting for the invitation from a copy, and broadcasts the changed ballot.
    /// The wait is limited once the intact voters could elect a leader by themselves.
    pub(super) fn defer_to_copy(&self, round: &mut Round, ctx: &mut ElectionCtx<'_>) {
        let votes = |voter| voter == self.settings.id || round.others.is_intact(voter);
        let before = round.deferral;
        round.deferral = match before {
            _ if !self.expects_invitation(round, ctx) => Deferral::None,
            Deferral::Expired => before,
            _ if !self.configs.is_quorum(votes) => Deferral::Unlimited,
            Deferral::None | Deferral::Unlimited => Deferral::Until(ctx.now + ABSTENTION_TIMEOUT),
            Deferral::Until(due) if ctx.now < due => before,
            Deferral::Until(_) => Deferral::Expired,
        };

        if round.deferral.is_waiting() != before.is_waiting() {
            round.keep_asking(ctx.now);
            self.broadcast_proposal(round, ctx);
            self.settle_if_supported(round, ctx);
        }
    }

    /// The LOOKING voter with the best history, if that history is a copy. Its member may not know
    /// yet that it is lost. `None` if some history cannot be compared, like that of a Java server.
    fn best_copy(&self, round: &Round, ctx: &ElectionCtx<'_>) -> Option<ServerId> {
        let others = round.others.reports.iter();
        let all = others
            .map(|(voter, (_, message))| (*voter, message.sender()))
            .chain([(self.settings.id, ctx.summary.as_ref())]);
        let (best, copy) = all
            .clone()
            .filter_map(|(voter, trailer)| Some((voter, trailer?)))
            .max_by_key(|(voter, trailer)| rank(*voter, trailer))?;

        let is_copy = copy.record.standing.copy_of().is_some();
        let mut trailers = all.map(|(_, trailer)| trailer);
        let are_all_comparable =
            trailers.all(|other| other.is_some_and(|other| is_comparable(copy, other)));
        let can_lead = is_copy && self.configs.quorums[0].has_weight(best) && are_all_comparable;
        can_lead.then_some(best)
    }

    /// Whether this server has a vote, and the best history is the copy of a lost voter that is a
    /// candidate.
    ///
    /// False once this process has entered an epoch. If that followed a restore, the ensemble may
    /// have taken writes under the copy's zxids, and the copy must not displace those. Timelines
    /// make such a copy foreign, but a copy from Java has none.
    fn expects_invitation(&self, round: &Round, ctx: &ElectionCtx<'_>) -> bool {
        let others = &round.others;
        let is_candidate = |copy| others.is_lost(copy) && !others.names_nobody(copy);

        let has_vote = self.configs.is_voter(self.settings.id)
            && matches!(round.initial, Ballot::For(_) | Ballot::Withheld { .. });
        let has_entered_epoch = round.candidacy.current_epoch != self.at_start.current_epoch;
        self.best_copy(round, ctx).is_some_and(is_candidate) && has_vote && !has_entered_epoch
    }
}

/// Whether a lost voter may lead from its files.
pub(super) fn has_copy(trailer: &MemberSummary) -> bool {
    trailer.copy_end.is_some()
}

/// Whether nothing shows that the other voter's zxids are those of another ensemble than the
/// copy's.
fn is_comparable(copy: &MemberSummary, other: &MemberSummary) -> bool {
    let origin = other.record.origin();
    origin.is_none() || origin == copy.record.origin()
}

/// Where a voter's history or copy ends.
pub(super) fn history_end(trailer: &MemberSummary) -> Zxid {
    trailer.copy_end.or(trailer.history).unwrap_or_default()
}

pub(super) fn rank(server: ServerId, trailer: &MemberSummary) -> impl Ord + use<> {
    vote::rank(history_end(trailer), has_copy(trailer), server)
}
