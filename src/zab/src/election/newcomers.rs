//! Keeps empty voters from founding a second ensemble while a voter on their list shows data.
//!
//! A **newcomer** is a voter that has neither a transaction nor an epoch, and is not known to have
//! lost any. The voter with data may not list the newcomers, and so neither knows them as lost, nor
//! casts a vote that they could adopt. Abstaining would not do either, because a server that grows
//! into an ensemble needs their votes. So a newcomer votes as usual, and only refuses a winner
//! without a history. The response may be forged, or come from a reused address, so the refusal
//! lasts only while responses arrive. Java has no counterpart.
//!
//! Example: `transcripts/newcomers.md`.

use base::ids::ServerId;
use base::time::PeerTime;

use super::{ABSTENTION_TIMEOUT, Election, ElectionCtx, Phase, Round};
use crate::ballot::{Ballot, ElectionMessage};

impl Round {
    /// Whether the winner of this ballot would start an empty ensemble beside a voter with data.
    pub(super) fn would_start_second_ensemble(&self, ballot: Ballot) -> bool {
        !ballot.shows_history() && !self.voters_with_data.is_empty()
    }
}

impl Election {
    /// The voter whose data keeps this server from founding an ensemble.
    pub(crate) fn voter_with_data(&self) -> Option<ServerId> {
        let Phase::Looking(round) = &self.phase else {
            return None;
        };
        if !round.would_start_second_ensemble(round.ballot()) {
            return None;
        }
        round.voters_with_data.keys().next().copied()
    }

    /// Notes whether a voter's notification shows data, if this server is a newcomer. If so, the
    /// wait for a better vote is cancelled unless the proposal has a history. Any other
    /// notification ends the note about that voter.
    pub(super) fn note_voter_with_data(
        &self,
        now: PeerTime,
        round: &mut Round,
        from: ServerId,
        message: &ElectionMessage,
    ) {
        let is_newcomer = matches!(round.initial, Ballot::For(_) | Ballot::Withheld { .. })
            && !round.initial.shows_history()
            && self.configs.is_voter(self.settings.id)
            && !self.settings.is_declared_new;
        // An empty voter may pass on another's vote.
        let is_empty = message.sender().is_some_and(|theirs| theirs.is_empty);
        let shows_data = !is_empty && message.ballot.shows_history();
        if !is_newcomer || !shows_data {
            round.voters_with_data.remove(&from);
            return;
        }

        round
            .voters_with_data
            .insert(from, now + ABSTENTION_TIMEOUT);
        if round.would_start_second_ensemble(round.ballot()) {
            round.keep_asking(now);
        }
    }

    /// Forgets the voters that no longer respond. The votes that have arrived may then be enough.
    pub(super) fn forget_silent_voters(&self, round: &mut Round, ctx: &ElectionCtx<'_>) {
        let has_waited = round.would_start_second_ensemble(round.ballot());
        round.voters_with_data.retain(|_, until| *until > ctx.now);
        if has_waited {
            self.settle_if_supported(round, ctx);
        }
    }
}
