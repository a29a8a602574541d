//! Two empty newcomers, and a third voter on their list that may have data, and may not list them.
//!
//! A run ends with the first election, where the model in `ensemble` begins. Time is abstract: a
//! newcomer's wait can run out only while the third voter is down. The order of votes, and which of
//! them have a history, are the real rules.

use base::ids::{Epoch, ServerId, Zxid};
use stateright::{Model, Property};
use zab::ballot::Ballot;
use zab::vote::Vote;

const NEWCOMERS: [usize; 2] = [0, 1];
const THIRD: usize = 2;
/// Each leader, with the follower that completes its quorum.
const QUORUMS: [[usize; 2]; 6] = [[0, 1], [1, 0], [0, 2], [2, 0], [1, 2], [2, 1]];

const NO_SECOND_ENSEMBLE: &str =
    "a newcomer that has seen data founds nothing, unless it was declared new";
const ORDINARY_START: &str = "a newcomer can elect with a voter that lists it and has responded";
const WAY_OUT: &str = "newcomers can found an ensemble if they were declared new, or see no data";

/// A rule of the page, changed or left out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Wrong {
    DataIgnored,
    OnlyLeaderWaits,
    NewcomerAbstains,
    WaitStored,
    InitializeIgnored,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct State {
    newcomers: [Newcomer; 2],
    /// `None` while the third voter is down.
    third: Option<Third>,
    elected: Option<[usize; 2]>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Newcomer {
    is_declared_new: bool,
    waits: bool,
    /// For the properties: the sender of the last response, until the timeout or a restart.
    heard: Option<Third>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Third {
    data: Data,
    lists_newcomers: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Data {
    None,
    /// The vote has only a zxid.
    Standalone,
    /// The vote has only an epoch, because it was cast before the first write.
    FirstEpoch,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Action {
    /// The third voter stops, or starts with other files. A forgery is a start, a response and a
    /// stop.
    Replace(Option<Third>),
    Respond(usize),
    TimeOut(usize),
    Restart(usize),
    /// The newcomer restarts with the file `initialize`.
    Initialize(usize),
    Elect([usize; 2]),
}

impl Newcomer {
    fn may_found(&self) -> bool {
        self.is_declared_new || self.heard.is_none_or(|third| third.data == Data::None)
    }
}

impl State {
    fn data(&self, at: usize) -> Data {
        let third = self.third.filter(|_| at == THIRD);
        third.map_or(Data::None, |third| third.data)
    }

    fn vote(&self, at: usize) -> Vote {
        Vote {
            leader: ServerId(at as i64),
            zxid: Zxid((self.data(at) == Data::Standalone).into()),
            round: 0,
            peer_epoch: Epoch((self.data(at) == Data::FirstEpoch).into()),
        }
    }
}

struct Founding(Option<Wrong>);

impl Founding {
    fn is(&self, wrong: Wrong) -> bool {
        self.0 == Some(wrong)
    }

    fn can_elect(&self, state: &State, [leader, follower]: [usize; 2]) -> bool {
        let vote = state.vote(leader);
        let accepts = |at: usize| match state.newcomers.get(at) {
            None => state.third.is_some_and(|third| third.lists_newcomers),
            Some(newcomer) => {
                !newcomer.waits
                    || (Ballot::For(vote).shows_history() && !self.is(Wrong::NewcomerAbstains))
                    || (newcomer.is_declared_new && !self.is(Wrong::InitializeIgnored))
                    || (at == follower && self.is(Wrong::OnlyLeaderWaits))
            }
        };
        vote.is_better_than(&state.vote(follower)) && accepts(leader) && accepts(follower)
    }

    fn forget(&self, newcomer: &mut Newcomer) {
        newcomer.heard = None;
        newcomer.waits &= self.is(Wrong::WaitStored);
    }
}

impl Model for Founding {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        vec![State::default()]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        use Action::*;
        if state.elected.is_some() {
            return;
        }
        actions.push(Replace(None));
        for data in [Data::None, Data::Standalone, Data::FirstEpoch] {
            let start = |lists_newcomers| {
                Replace(Some(Third {
                    data,
                    lists_newcomers,
                }))
            };
            actions.extend([false, true].map(start));
        }
        for at in NEWCOMERS {
            let contact = state.third.map_or(TimeOut(at), |_| Respond(at));
            actions.extend([contact, Restart(at), Initialize(at)]);
        }
        actions.extend(QUORUMS.map(Elect));
    }

    fn next_state(&self, before: &State, action: Action) -> Option<State> {
        let mut state = *before;
        match action {
            Action::Replace(third) => state.third = third,
            Action::Respond(at) => {
                let newcomer = &mut state.newcomers[at];
                newcomer.heard = before.third;
                newcomer.waits =
                    Ballot::For(before.vote(THIRD)).shows_history() && !self.is(Wrong::DataIgnored);
            }
            Action::TimeOut(at) | Action::Restart(at) => self.forget(&mut state.newcomers[at]),
            Action::Initialize(at) => {
                self.forget(&mut state.newcomers[at]);
                state.newcomers[at].is_declared_new = true;
            }
            Action::Elect(quorum) if self.can_elect(before, quorum) => state.elected = Some(quorum),
            Action::Elect(_) => return None,
        }
        Some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::<Self>::always(NO_SECOND_ENSEMBLE, |_, state| {
                let founders = state
                    .elected
                    .filter(|[leader, _]| state.data(*leader) == Data::None);
                let mut founders = founders.into_iter().flatten();
                founders.all(|at| state.newcomers.get(at).is_none_or(Newcomer::may_found))
            }),
            Property::<Self>::always(ORDINARY_START, |model, state| {
                let is_listed = state.third.is_some_and(|third| third.lists_newcomers);
                let mut informed = NEWCOMERS
                    .into_iter()
                    .filter(|at| state.newcomers[*at].heard == state.third);
                !is_listed || informed.all(|at| model.can_elect(state, [THIRD, at]))
            }),
            Property::<Self>::always(WAY_OUT, |model, state| {
                !state.newcomers.iter().all(Newcomer::may_found) || model.can_elect(state, [1, 0])
            }),
        ]
    }
}

#[test]
fn newcomers_found_nothing_beside_data() {
    crate::assert_holds("newcomers", Founding(None));
}

#[test]
fn each_wrong_rule_breaks_a_promise() {
    for (wrong, promise) in [
        (Wrong::DataIgnored, NO_SECOND_ENSEMBLE),
        (Wrong::OnlyLeaderWaits, NO_SECOND_ENSEMBLE),
        (Wrong::NewcomerAbstains, ORDINARY_START),
        (Wrong::WaitStored, WAY_OUT),
        (Wrong::InitializeIgnored, WAY_OUT),
    ] {
        crate::assert_breaks(wrong, Founding(Some(wrong)), promise);
    }
}
