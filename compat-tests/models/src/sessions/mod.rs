//! Sessions and leases. Each member is the server's own [`Leases`] machine, and `ensemble` plays
//! `zab` and the network.
//!
//! A scenario lists a few events. The model tries every subset of them, in every order and at every
//! tick, with every timing of the client's touches. Ticks are coarse, but the checks are exact to
//! the millisecond: after each step of a machine they ask what would happen if the network failed
//! for good at that moment.

mod ensemble;

use std::time::Duration;

use base::injected_bug::{InjectedBug, inject};
use base::time::SessionTime;
use ensemble::{Ensemble, Way};
use stateright::{Model, Property};

const TIMEOUT: Duration = Duration::from_secs(12);
/// A sixth of the timeout.
const TICK: Duration = Duration::from_secs(2);

/// At first A leads, and B is the observer's master.
const A: usize = 0;
const B: usize = 1;
const C: usize = 2;
const OBSERVER: usize = 3;

const ONE_HOLDER: &str = "a session does not expire while its client holds a lock";
const DEAD_SESSION_ENDS: &str = "a dead session ends after about 3T/2 of service";
const LEASE_KEPT: &str = "a lease is waived only if a quorum knows of a Java member";
const FULL_TIMEOUT: &str = "a living client has a whole timeout to find a new leader";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Event {
    /// Packets queue up in one direction of this learner's link.
    Stall(usize, Way),
    Flow(usize, Way),
    /// The follower's link breaks, and the follower joins the newest leader.
    Rejoin(usize),
    /// The same, and the follower forgets its sessions in between.
    RejoinAfterReadOnly(usize),
    /// The follower forgets everything, and has no role.
    Restart(usize),
    /// The observer's link breaks, and the observer joins this follower.
    Observe(usize),
    /// The first voter leads and the second follows. The third notices nothing.
    Elect(usize, usize),
    /// Nobody serves for a whole timeout, and then that election follows.
    Outage(usize, usize),
    /// A Java observer joins the newest leader, or leaves that leader.
    JavaJoins,
    JavaLeaves,
    Disconnect,
    /// The client resumes its session at this member, and its fence is committed.
    Resume(usize),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Client {
    Connected {
        member: usize,
        sent_at: SessionTime,
    },
    Disconnected,
    /// Has not noticed the crash of its member, which had that contact.
    Orphaned {
        contact: SessionTime,
    },
    /// Was connected when an outage began, or when a mixed ensemble lost its leader. The next
    /// leader began at that time.
    Reconnecting {
        since: SessionTime,
    },
    /// The time of the last touch, plus the time for which new leaders were without a quorum.
    Dead {
        since: SessionTime,
    },
}

#[derive(Clone, Copy)]
struct Scenario {
    name: &'static str,
    /// The member that has just heard the client.
    client_at: usize,
    is_client_dead: bool,
    /// A follower that has not applied the session.
    lagging: Option<usize>,
    events: &'static [Event],
    ticks: u8,
    /// Per tick. With one, events fall between a report and its lease. With more, contacts are
    /// fresh, so that an election credits the sessions with next to nothing.
    heartbeats: i64,
    /// The bugs with which the scenario must break this promise.
    finds: (&'static str, &'static [InjectedBug]),
}

const SCENARIOS: &[Scenario] = {
    use Event::*;
    use InjectedBug::*;
    use Way::*;
    const USUAL: Scenario = Scenario {
        name: "",
        client_at: B,
        is_client_dead: false,
        lagging: None,
        events: &[],
        ticks: 8,
        heartbeats: 1,
        finds: (ONE_HOLDER, &[]),
    };
    &[
        Scenario {
            name: "slow link",
            events: &[
                Stall(B, Up),
                Flow(B, Up),
                Stall(B, Down),
                Flow(B, Down),
                Rejoin(B),
            ],
            ticks: 7,
            finds: (
                ONE_HOLDER,
                &[
                    LeaseDoubled,
                    MissingReportsIgnored,
                    LeaseCountsFromItsArrival,
                    ReportCompleteUpToItsArrival,
                    LostTouchesNotRepeated,
                ],
            ),
            ..USUAL
        },
        Scenario {
            name: "client's member restarts",
            events: &[Stall(B, Up), Restart(B), Rejoin(B)],
            finds: (ONE_HOLDER, &[RestartKeepsLessee]),
            ..USUAL
        },
        Scenario {
            name: "follower left behind",
            heartbeats: 2,
            events: &[Stall(C, Down), Elect(C, A), Rejoin(B), Elect(A, C)],
            finds: (ONE_HOLDER, &[EarlierLeasesIgnored]),
            ..USUAL
        },
        Scenario {
            name: "new leader has missed a touch",
            events: &[Stall(B, Up), Flow(B, Up), Stall(C, Down), Elect(C, A)],
            finds: (ONE_HOLDER, &[NewLeaderTrustsItsOwnTimes]),
            ..USUAL
        },
        Scenario {
            name: "leader left behind",
            heartbeats: 2,
            client_at: A,
            events: &[Stall(C, Down), Stall(B, Up), Restart(B), Elect(C, B)],
            ..USUAL
        },
        Scenario {
            name: "observer's slow report",
            client_at: OBSERVER,
            events: &[
                Stall(OBSERVER, Up),
                Flow(OBSERVER, Up),
                Stall(B, Up),
                Rejoin(B),
            ],
            finds: (ONE_HOLDER, &[ReportsOutliveRole, LeaseBeforeQuorumKnows]),
            ..USUAL
        },
        Scenario {
            name: "observer changes its master",
            client_at: OBSERVER,
            lagging: Some(C),
            events: &[Stall(B, Up), RejoinAfterReadOnly(B), Observe(C), Observe(B)],
            finds: (
                ONE_HOLDER,
                &[ReportsOutliveReadOnlyMode, UnappliedSessionNotRelayed],
            ),
            ..USUAL
        },
        Scenario {
            name: "observer in an election",
            heartbeats: 3,
            client_at: OBSERVER,
            events: &[
                Stall(OBSERVER, Down),
                Flow(OBSERVER, Down),
                Elect(C, A),
                Observe(A),
            ],
            ..USUAL
        },
        Scenario {
            name: "client moves",
            heartbeats: 3,
            events: &[Disconnect, Resume(A), Resume(OBSERVER), Elect(C, B)],
            finds: (ONE_HOLDER, &[FenceIsNoTouch]),
            ..USUAL
        },
        Scenario {
            name: "dead client",
            heartbeats: 2,
            is_client_dead: true,
            events: &[
                Stall(B, Down),
                Rejoin(B),
                Rejoin(B),
                Elect(C, A),
                Elect(A, C),
            ],
            ticks: 18,
            finds: (
                DEAD_SESSION_ENDS,
                &[
                    RejoinTouchesSessions,
                    LateTouchCountsAsNew,
                    ElectionRestartsTimeouts,
                ],
            ),
            ..USUAL
        },
        Scenario {
            name: "mixed phase ends",
            heartbeats: 2,
            events: &[JavaJoins, JavaLeaves, Stall(B, Up), Elect(C, A)],
            ..USUAL
        },
        Scenario {
            name: "election in a mixed ensemble",
            heartbeats: 2,
            events: &[JavaJoins, Disconnect, Elect(C, B)],
            finds: (FULL_TIMEOUT, &[TimeoutsContinueBesideJava]),
            ..USUAL
        },
        Scenario {
            name: "Java joins a leader that is cut off",
            client_at: OBSERVER,
            events: &[Observe(A), Stall(B, Down), Stall(C, Down), JavaJoins],
            finds: (LEASE_KEPT, &[LeaseWaivedEarly]),
            ..USUAL
        },
        Scenario {
            name: "outage",
            heartbeats: 2,
            events: &[Outage(C, A), Outage(B, C)],
            finds: (FULL_TIMEOUT, &[OutageCountsAsSilence]),
            ..USUAL
        },
    ]
};

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct State {
    ensemble: Ensemble,
    ticks: u8,
    /// One bit for each of the scenario's events.
    happened: u8,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Action {
    Tick,
    Touch,
    Event(usize, Event),
}

struct Sessions(Scenario, Option<InjectedBug>);

impl Model for Sessions {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        inject(self.1);
        vec![State {
            ensemble: Ensemble::new(&self.0),
            ticks: 0,
            happened: 0,
        }]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        if state.ticks < self.0.ticks && !state.ensemble.has_expired() {
            actions.extend([Action::Tick, Action::Touch]);
            let left = (0..self.0.events.len()).filter(|at| state.happened & (1 << at) == 0);
            actions.extend(left.map(|at| Action::Event(at, self.0.events[at])));
        }
    }

    fn next_state(&self, before: &State, action: Action) -> Option<State> {
        // The checker has its own thread.
        inject(self.1);
        let mut state = before.clone();
        match action {
            Action::Tick => {
                state.ensemble.tick(self.0.heartbeats)?;
                state.ticks += 1;
            }
            Action::Touch => state.ensemble.touch()?,
            Action::Event(at, event) => {
                state.ensemble.happen(event)?;
                state.happened |= 1 << at;
            }
        }
        Some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::<Self>::always(ONE_HOLDER, |_, state| !state.ensemble.had_two_holders),
            Property::<Self>::always(LEASE_KEPT, |_, state| !state.ensemble.waives_lease_early()),
            Property::<Self>::always(FULL_TIMEOUT, |_, State { ensemble, .. }| {
                let Client::Reconnecting { since } = ensemble.client else {
                    return true;
                };
                ensemble.expiry().is_none_or(|at| at >= since + TIMEOUT)
            }),
            Property::<Self>::always(DEAD_SESSION_ENDS, |_, State { ensemble, .. }| {
                let Client::Dead { since } = ensemble.client else {
                    return true;
                };
                // A new leader needs a heartbeat to expire anything.
                ensemble.has_expired() || ensemble.now <= since + TIMEOUT * 3 / 2 + TICK
            }),
            Property::<Self>::sometimes("all events happen", |model, state| {
                state.happened.count_ones() as usize == model.0.events.len()
            }),
            Property::<Self>::sometimes("the session expires", |_, state| {
                state.ensemble.has_expired()
            }),
        ]
    }
}

#[test]
fn promises_hold() {
    for scenario in SCENARIOS {
        crate::assert_holds(scenario.name, Sessions(*scenario, None));
    }
}

#[test]
#[ignore = "injects bugs: compat-tests/with-bugs test --release -p compat-models -- --ignored"]
fn each_injected_bug_breaks_a_promise() {
    let mut left = InjectedBug::OF_MODEL.to_vec();
    for scenario in SCENARIOS {
        let (promise, bugs) = scenario.finds;
        for bug in bugs {
            crate::assert_breaks(bug, Sessions(*scenario, Some(*bug)), promise);
        }
        left.retain(|bug| !bugs.contains(bug));
    }
    assert_eq!(left, []);
}
