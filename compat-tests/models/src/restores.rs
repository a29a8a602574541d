//! All voters are restored from copies of one history, and start in any order.
//!
//! The running members hear each other between two starts, and elect a leader if they can. Java's
//! first quorum elects its newest copy. The model calls the real rules for standings, staleness and
//! rank. `ensemble` has the epochs and the crashes.

use base::ids::{Epoch, ServerId, Zxid};
use proto::additions::identity::EnsembleId;
use proto::additions::standing::{Lead, MemberStanding};
use stateright::{Model, Property};
use zab::vote;

const ALL_SERVE: &str = "once all voters run, all serve";
const AS_NEW_AS_JAVA: &str = "the tree is at least as new as Java's";
const NO_NEEDLESS_WAIT: &str = "a majority without evidence of a restore does not wait";
const PROTECTED: &str = "old files outvote an absent voter only if a whole quorum was set back";

const ENSEMBLE: Option<EnsembleId> = Some(EnsembleId(1));
const TXNS: u32 = 2;

/// A rule of the page, changed or left out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Wrong {
    IntactQuorumIgnoresCopy,
    CopyNeedsAllVoters,
    CopyCountsItself,
    SetBackMemberVotes,
    SetBackQuorumDrawsIdentity,
    StaleMemberHasNoCopy,
}

/// A running voter's files.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Files {
    end: Zxid,
    /// The directory `ferrokeeper` shows that the member had more. One that was copied or deleted
    /// shows nothing.
    is_set_back: bool,
    /// The position that the record has for the other voters.
    position: Zxid,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct State {
    /// In the order of their starts.
    running: Vec<Files>,
    /// In the same order.
    standings: Vec<MemberStanding>,
    /// Where the leader's history ends. Later starts only join that leader, so the run ends here.
    elected: Option<Zxid>,
    /// The leader has drawn a new identity, to which a later start from whole files is foreign.
    has_new_identity: bool,
}

struct Restores {
    voters: usize,
    wrong: Option<Wrong>,
}

impl State {
    fn intact(&self) -> usize {
        self.standings
            .iter()
            .filter(|standing| standing.has_vote())
            .count()
    }

    /// Whether somebody knows who has had data. A member that was set back has forgotten that,
    /// until it is told.
    fn has_informant(&self) -> bool {
        self.intact() < self.running.len() || self.running.iter().any(|files| !files.is_set_back)
    }

    fn is_stale(&self, own: &Files) -> bool {
        let mut informants = self.running.iter().filter(|other| !other.is_set_back);
        informants.any(|other| vote::is_stale(own.end, Some(&other.position), other.end))
    }
}

impl Restores {
    fn is(&self, wrong: Wrong) -> bool {
        self.wrong == Some(wrong)
    }

    fn quorum(&self) -> usize {
        self.voters / 2 + 1
    }

    fn elect(&self, state: &State) -> Option<Zxid> {
        let running = &state.running;
        let is_copy = |at: usize| state.standings[at].may_lead() == Lead::FromCopy;
        let has_quorum = state.intact() >= self.quorum();
        let is_ignored = |at: usize| {
            (has_quorum && self.is(Wrong::IntactQuorumIgnoresCopy))
                || (!running[at].is_set_back && self.is(Wrong::StaleMemberHasNoCopy))
        };
        let best = (0..running.len())
            .filter(|at| !(is_copy(*at) && is_ignored(*at)))
            .max_by_key(|at| vote::rank(running[*at].end, is_copy(*at), ServerId(*at as i64)))?;
        let votes = match self.wrong {
            Some(Wrong::CopyNeedsAllVoters) if is_copy(best) => 0,
            Some(Wrong::CopyCountsItself) if is_copy(best) => state.intact() + 1,
            _ => state.intact(),
        };
        (votes >= self.quorum() || running.len() == self.voters).then_some(running[best].end)
    }
}

impl Model for Restores {
    type State = State;
    /// A voter starts from these files. If true, a member that is restored later has shown them to
    /// be old.
    type Action = (Files, bool);

    fn init_states(&self) -> Vec<State> {
        vec![State::default()]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Self::Action>) {
        if state.elected.is_some() || state.running.len() == self.voters {
            return;
        }
        let zxid = |counter| Zxid::new(Epoch(1), counter);
        for end in 0..=TXNS {
            let files = |is_set_back, position| Files {
                end: zxid(end),
                is_set_back,
                position: zxid(position),
            };
            actions.extend([
                (files(true, 0), false),
                (files(true, 0), true),
                (files(false, 0), true),
            ]);
            actions.extend((0..=end).map(|position| (files(false, position), false)));
        }
    }

    fn next_state(&self, before: &State, (files, is_lost): Self::Action) -> Option<State> {
        let mut state = before.clone();
        state.running.push(files);
        let at_start = if files.is_set_back {
            MemberStanding::Intact.set_back(ENSEMBLE)
        } else {
            MemberStanding::Intact
        };
        state.standings.push(if is_lost {
            at_start.stale(ENSEMBLE)
        } else {
            at_start
        });

        let is_told = state.has_informant() && !self.is(Wrong::SetBackMemberVotes);
        for at in 0..state.running.len() {
            let standing = state.standings[at];
            state.standings[at] = match standing {
                MemberStanding::SetBack(_) if is_told => standing.lost(),
                MemberStanding::Intact if state.is_stale(&state.running[at]) => {
                    standing.stale(ENSEMBLE)
                }
                _ => standing,
            };
        }
        state.elected = self.elect(&state);
        state.has_new_identity = state.elected.is_some()
            && !state.has_informant()
            && self.is(Wrong::SetBackQuorumDrawsIdentity);
        Some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::<Self>::always(ALL_SERVE, |model, state| {
                if state.running.len() < model.voters {
                    !state.has_new_identity
                } else {
                    state.elected.is_some()
                }
            }),
            Property::<Self>::always(AS_NEW_AS_JAVA, |model, state| {
                let mut first = state.running.iter().take(model.quorum());
                let elected = state.elected;
                elected.is_none_or(|end| first.all(|files| files.end <= end))
            }),
            Property::<Self>::always(NO_NEEDLESS_WAIT, |model, state| {
                state.intact() < model.quorum() || state.elected.is_some()
            }),
            // The absent voters may be intact, and may have committed a write together with the
            // lost ones.
            Property::<Self>::always(PROTECTED, |model, state| {
                let absent = model.voters - state.running.len();
                let standings = state.standings.iter();
                let old = standings.filter(|standing| **standing != MemberStanding::Intact);
                state.elected.is_none()
                    || absent == 0
                    || !state.has_informant()
                    || absent + old.count() < model.quorum()
            }),
        ]
    }
}

#[test]
fn restored_voters_serve_a_tree_as_new_as_that_of_java() {
    for voters in [1, 3, 5] {
        crate::assert_holds(
            "restores",
            Restores {
                voters,
                wrong: None,
            },
        );
    }
}

#[test]
fn each_wrong_rule_breaks_a_promise() {
    for (wrong, promise) in [
        (Wrong::IntactQuorumIgnoresCopy, AS_NEW_AS_JAVA),
        (Wrong::CopyNeedsAllVoters, NO_NEEDLESS_WAIT),
        (Wrong::CopyCountsItself, PROTECTED),
        (Wrong::SetBackMemberVotes, PROTECTED),
        (Wrong::SetBackQuorumDrawsIdentity, ALL_SERVE),
        (Wrong::StaleMemberHasNoCopy, ALL_SERVE),
    ] {
        let model = Restores {
            voters: 5,
            wrong: Some(wrong),
        };
        crate::assert_breaks(wrong, model, promise);
    }
}
