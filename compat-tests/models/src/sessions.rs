//! Sessions and leases in discrete time, with the arithmetic of [`datatree::session::lease`].
//!
//! Three voters: the leader, the member that has the client, and a third one. An election swaps the leader and the
//! third voter. The member has one exchange of ping, report and lease in flight, and each packet may take any time or
//! be lost. Times are kept as ages that saturate, so runs of any length, with any number of elections, are covered.

use datatree::session::lease::{self, LastReport};
use stateright::{Model, Property};

/// A number of ticks.
type Age = u8;

const TICK_MS: i64 = 2000;
const TIMEOUT: Age = 6;
const TIMEOUT_MS: i32 = TIMEOUT as i32 * TICK_MS as i32;
/// No rule tells older times apart.
const LONG_AGO: Age = TIMEOUT * 3 / 2;

const ONE_HOLDER: &str = "a session does not expire while its client holds a lock";
/// Weaker than P6, which promises about 3T/2.
const DEAD_SESSION_ENDS: &str = "a dead session ends within twice its timeout";
const FULL_TIMEOUT: &str = "a living client has a whole timeout to find a new leader";

/// A rule of the page, changed or left out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Wrong {
    /// The first design: sessions expire by their last touch, and are touched once when their member falls silent.
    CreditOnlyForSilence,
    NoLease,
    LeaseCountsFromItsArrival,
    ReportCompleteUpToItsArrival,
    LeaseBeforeQuorumKnows,
    LostTouchesNotRepeated,
    NewLeaderTrustsItsOwnTimes,
    NewLeaderContinuesPlainTimeout,
    RejoinTouchesSession,
    LateTouchCountsAsNew,
    ElectionRestartsTimeouts,
    OutageCounts,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct State {
    client: Client,
    member: Member,
    leader: Leader,
    exchange: Exchange,
    /// When the member and the third voter believe that the client was last heard.
    heard_by_followers: [Age; 2],
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Client {
    Connected {
        sent: Age,
        received: Age,
    },
    /// Disconnected by an outage that has just ended, and was heard in time before.
    Reconnecting {
        since: Age,
    },
    /// `served` counts the ticks of service since the client died, except while a touch is in flight.
    Gone {
        served: Age,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Member {
    contact: Age,
    touch: Touch,
}

/// How far the member's last touch has come, and its age.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Touch {
    Queued(Age),
    Reported(Age),
    Confirmed,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Leader {
    heard: Age,
    /// The last touch or the election, whichever is later.
    timer: Age,
    /// A quorum has told its times.
    is_informed: bool,
    /// The member's last report: when the ping was sent, and when the response arrived.
    report: Option<(Age, Age)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Exchange {
    Idle,
    Ping {
        asked: Age,
    },
    Report {
        asked: Age,
        sent: Age,
        /// The age of the touch when the report was sent.
        touch: Option<Age>,
    },
    /// The leader has the report, and no quorum has answered a ping since.
    Arrived {
        sent: Age,
    },
    Lease {
        sent: Age,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Action {
    Tick,
    ClientSends,
    ClientDies,
    MemberResponds,
    /// The next packet of the exchange is sent, or arrives.
    Advance,
    /// On a slow link, one of the reports that are ahead of the exchange arrives.
    EarlierReportArrives,
    /// The link breaks, and the member joins again.
    Rejoin,
    /// This follower gets the leader's touches, and answers the ping behind them.
    FollowerAnswers(usize),
    /// This follower's times reach a new leader.
    FollowerInforms(usize),
    Elect,
    /// Nobody serves for a whole timeout, and then a leader is elected.
    Outage,
}

impl State {
    /// Leases and reports matter only to a connected client. For the others they get the least favourable values.
    /// A reconnecting client's pending touch is dropped, because that touch could only delay the expiry.
    fn merge_equivalent(&mut self) {
        if self.leader.is_informed {
            self.leader.timer = self.leader.timer.min(TIMEOUT);
        }
        self.leader.report = match self.client {
            Client::Connected { .. } => return,
            Client::Reconnecting { .. } => {
                (self.member.touch, self.exchange) = (Touch::Confirmed, Exchange::Idle);
                None
            }
            Client::Gone { .. } => Some((LONG_AGO, 0)),
        };
        self.member.contact = TIMEOUT / 2;
        match &mut self.exchange {
            Exchange::Idle => {}
            Exchange::Ping { asked } => *asked = 0,
            Exchange::Report { asked, sent, .. } => (*asked, *sent) = (0, 0),
            Exchange::Arrived { sent } | Exchange::Lease { sent } => *sent = 0,
        }
    }
}

/// The time of an age. The present is 0.
fn ms(age: Age) -> i64 {
    -i64::from(age) * TICK_MS
}

struct Sessions(Option<Wrong>);

impl Sessions {
    fn is(&self, wrong: Wrong) -> bool {
        self.0 == Some(wrong)
    }

    fn expires(&self, leader: &Leader) -> bool {
        if self.is(Wrong::CreditOnlyForSilence) {
            return leader.timer >= TIMEOUT;
        }
        let heard_ms = ms(if leader.is_informed {
            leader.heard
        } else {
            leader.timer
        });
        let is_due = leader.timer >= TIMEOUT
            || lease::latest_expiry_ms(heard_ms, TIMEOUT_MS) <= 0
            || self.is(Wrong::NewLeaderContinuesPlainTimeout);
        let report = leader.report.map(|(asked, arrived)| LastReport {
            complete_ms: ms(asked),
            arrived_ms: ms(arrived),
        });
        is_due && lease::expiry_ms(heard_ms, TIMEOUT_MS, report.into_iter()) <= 0
    }

    /// `None` if the client has to send first.
    fn tick(&self, state: &mut State) -> Option<()> {
        let works = state.leader.is_informed
            && !matches!(state.exchange, Exchange::Report { touch: Some(_), .. });
        state.client = match state.client {
            Client::Connected { sent, .. } if sent == TIMEOUT / 2 => return None,
            Client::Connected { sent, received } if received + 1 < TIMEOUT * 2 / 3 => {
                Client::Connected {
                    sent: sent + 1,
                    received: received + 1,
                }
            }
            Client::Reconnecting { since } if since + 1 < TIMEOUT => {
                Client::Reconnecting { since: since + 1 }
            }
            Client::Connected { .. } | Client::Reconnecting { .. } => Client::Gone { served: 0 },
            Client::Gone { served } => Client::Gone {
                served: served + Age::from(works),
            },
        };
        let grow = |age: &mut Age, max: Age| *age = max.min(*age + 1);
        let leader = &mut state.leader;
        grow(&mut state.member.contact, TIMEOUT / 2);
        if let Touch::Queued(age) | Touch::Reported(age) = &mut state.member.touch {
            grow(age, LONG_AGO);
        }
        grow(&mut leader.heard, LONG_AGO);
        grow(&mut leader.timer, LONG_AGO);
        state
            .heard_by_followers
            .iter_mut()
            .for_each(|age| grow(age, LONG_AGO));
        if let Some((asked, arrived)) = &mut leader.report {
            grow(asked, TIMEOUT);
            grow(arrived, TIMEOUT);
            if self.is(Wrong::CreditOnlyForSilence) && *arrived == 2 {
                leader.timer = 0;
            }
        }
        if let Exchange::Ping { asked } | Exchange::Report { asked, .. } = &mut state.exchange {
            grow(asked, TIMEOUT);
        }
        if let Exchange::Report { sent, .. }
        | Exchange::Arrived { sent }
        | Exchange::Lease { sent } = &mut state.exchange
        {
            grow(sent, TIMEOUT / 2);
        }
        Some(())
    }

    fn advance(&self, state: &mut State) {
        let (member, leader) = (&mut state.member, &mut state.leader);
        state.exchange = match state.exchange {
            Exchange::Arrived { sent } if self.is(Wrong::LeaseBeforeQuorumKnows) => {
                Exchange::Lease { sent }
            }
            Exchange::Idle | Exchange::Arrived { .. } => Exchange::Ping { asked: 0 },
            Exchange::Ping { asked } => {
                let mut touch = None;
                if let Touch::Queued(age) = member.touch {
                    (member.touch, touch) = (Touch::Reported(age), Some(age));
                }
                Exchange::Report {
                    asked,
                    sent: 0,
                    touch,
                }
            }
            Exchange::Report { asked, sent, touch } => {
                if let Some(age) = touch {
                    let age = if self.is(Wrong::LateTouchCountsAsNew) {
                        0
                    } else {
                        age
                    };
                    (leader.heard, leader.timer) = (leader.heard.min(age), leader.timer.min(age));
                }
                let asked = if self.is(Wrong::ReportCompleteUpToItsArrival) {
                    0
                } else {
                    asked
                };
                leader.report = Some((asked, 0));
                Exchange::Arrived { sent }
            }
            Exchange::Lease { sent } => {
                member.contact = if self.is(Wrong::LeaseCountsFromItsArrival) {
                    0
                } else {
                    sent
                };
                if let Touch::Reported(_) = member.touch {
                    member.touch = Touch::Confirmed;
                }
                Exchange::Idle
            }
        };
    }

    fn rejoin(&self, state: &mut State) {
        state.exchange = Exchange::Idle;
        state.member.touch = match state.member.touch {
            _ if self.is(Wrong::RejoinTouchesSession) => Touch::Queued(0),
            Touch::Reported(age) if !self.is(Wrong::LostTouchesNotRepeated) => Touch::Queued(age),
            touch => touch,
        };
    }

    /// A leader that no quorum has informed passes on no times, which starts the timeouts again, as in ZooKeeper.
    fn time_of_leader(state: &mut State) -> Age {
        if state.leader.is_informed {
            return state.leader.heard;
        }
        if let Client::Gone { served } = &mut state.client {
            *served = 0;
        }
        0
    }

    fn elect(&self, state: &mut State) {
        let of_old_leader = Self::time_of_leader(state);
        let heard = std::mem::replace(&mut state.heard_by_followers[1], of_old_leader);
        state.leader = Leader {
            heard: if self.is(Wrong::ElectionRestartsTimeouts) {
                0
            } else {
                heard
            },
            timer: 0,
            is_informed: self.is(Wrong::NewLeaderTrustsItsOwnTimes),
            report: None,
        };
        // A lease of the old leader may still arrive.
        if !matches!(state.exchange, Exchange::Lease { .. }) {
            self.rejoin(state);
        }
    }

    /// `None` unless the client is connected and a quorum knows that.
    fn outage(&self, state: &mut State) -> Option<()> {
        let known = state
            .heard_by_followers
            .into_iter()
            .min()?
            .max(state.leader.heard);
        if !matches!(state.client, Client::Connected { .. }) || known > TIMEOUT / 2 {
            return None;
        }
        state.client = Client::Reconnecting { since: 0 };
        if self.is(Wrong::OutageCounts) {
            let ages = state
                .heard_by_followers
                .iter_mut()
                .chain([&mut state.leader.heard]);
            ages.for_each(|age| *age = LONG_AGO.min(*age + TIMEOUT));
        }
        self.elect(state);
        Some(())
    }
}

impl Model for Sessions {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        vec![State {
            client: Client::Connected {
                sent: 0,
                received: 0,
            },
            member: Member {
                contact: 0,
                touch: Touch::Confirmed,
            },
            leader: Leader {
                heard: 0,
                timer: 0,
                is_informed: true,
                report: Some((0, 0)),
            },
            exchange: Exchange::Idle,
            heard_by_followers: [0; 2],
        }]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        use Action::*;
        if !self.expires(&state.leader) {
            actions.extend([
                Tick,
                ClientSends,
                ClientDies,
                MemberResponds,
                Advance,
                EarlierReportArrives,
                Rejoin,
                Elect,
                Outage,
            ]);
            actions.extend((0..2).flat_map(|at| [FollowerAnswers(at), FollowerInforms(at)]));
        }
    }

    fn next_state(&self, before: &State, action: Action) -> Option<State> {
        let mut state = before.clone();
        let has_lease =
            ms(state.member.contact) + lease::lease_ms(TIMEOUT_MS) > 0 || self.is(Wrong::NoLease);
        match (action, &mut state.client) {
            (Action::Tick, _) => self.tick(&mut state)?,
            (Action::ClientSends, Client::Connected { sent, .. }) => {
                (*sent, state.member.touch) = (0, Touch::Queued(0))
            }
            (Action::ClientDies, Client::Connected { .. }) => {
                state.client = Client::Gone { served: 0 }
            }
            (Action::MemberResponds, Client::Connected { received, .. }) if has_lease => {
                *received = 0
            }
            (Action::Advance, _) => self.advance(&mut state),
            (Action::EarlierReportArrives, _) => state.leader.report.as_mut()?.1 = 0,
            (Action::Rejoin, _) => self.rejoin(&mut state),
            (Action::FollowerAnswers(at), _) => {
                state.heard_by_followers[at] = Self::time_of_leader(&mut state);
                if let Exchange::Arrived { sent } = state.exchange {
                    state.exchange = Exchange::Lease { sent };
                }
            }
            (Action::FollowerInforms(at), _) if !state.leader.is_informed => {
                state.leader.heard = state.leader.heard.min(state.heard_by_followers[at]);
                state.leader.is_informed = true;
            }
            (Action::Elect, _) => self.elect(&mut state),
            (Action::Outage, _) => self.outage(&mut state)?,
            _ => return None,
        }
        state.merge_equivalent();
        Some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::<Self>::always(ONE_HOLDER, |model, state| {
                !(model.expires(&state.leader) && matches!(state.client, Client::Connected { .. }))
            }),
            Property::<Self>::always(FULL_TIMEOUT, |model, state| {
                !(model.expires(&state.leader)
                    && matches!(state.client, Client::Reconnecting { .. }))
            }),
            Property::<Self>::always(
                DEAD_SESSION_ENDS,
                |_, state| !matches!(state.client, Client::Gone { served } if served >= 2 * TIMEOUT),
            ),
            Property::<Self>::sometimes("a new leader expires a session early", |model, state| {
                model.expires(&state.leader) && state.leader.timer < TIMEOUT
            }),
        ]
    }
}

#[test]
fn promises_hold() {
    crate::assert_holds("sessions", Sessions(None));
}

#[test]
fn each_wrong_rule_breaks_a_promise() {
    for (wrong, promise) in [
        (Wrong::CreditOnlyForSilence, ONE_HOLDER),
        (Wrong::NoLease, ONE_HOLDER),
        (Wrong::LeaseCountsFromItsArrival, ONE_HOLDER),
        (Wrong::ReportCompleteUpToItsArrival, ONE_HOLDER),
        (Wrong::LeaseBeforeQuorumKnows, ONE_HOLDER),
        (Wrong::LostTouchesNotRepeated, ONE_HOLDER),
        (Wrong::NewLeaderTrustsItsOwnTimes, ONE_HOLDER),
        (Wrong::NewLeaderContinuesPlainTimeout, ONE_HOLDER),
        (Wrong::RejoinTouchesSession, DEAD_SESSION_ENDS),
        (Wrong::LateTouchCountsAsNew, DEAD_SESSION_ENDS),
        (Wrong::ElectionRestartsTimeouts, DEAD_SESSION_ENDS),
        (Wrong::OutageCounts, FULL_TIMEOUT),
    ] {
        crate::assert_breaks(wrong, Sessions(Some(wrong)), promise);
    }
}
