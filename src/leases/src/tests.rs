//! Single cases beside the model in `compat-tests/models`: mixed ensembles, and lists in several
//! packets.

use base::ids::SessionId;
use base::time::{SessionTime, millis};

use super::*;

const SESSION: SessionId = SessionId(7);
const TIMEOUT_MS: i64 = 4000;
const ELECTED_MS: i64 = 1000;
const ENTRIES_MAX: usize = 65_000;
const LINK: LinkId = LinkId(1);
const FOLLOWER: Terms = Terms {
    is_follower: true,
    is_leased: true,
};
const JAVA_LINK: LinkId = LinkId(4);
const JAVA_OBSERVER: LearnerGreeting = LearnerGreeting {
    server: ServerId(4),
    is_follower: false,
    lessee: None,
};
const JAVA_JOINS: Input = Input::Joined(JAVA_LINK, JAVA_OBSERVER);

fn at(ms: i64) -> SessionTime {
    SessionTime::from_millis(ms)
}

struct Three;

impl Voters for Three {
    fn is_quorum(&self, has: &dyn Fn(ServerId) -> bool) -> bool {
        (1..=3).filter(|id| has(ServerId(*id))).count() >= 2
    }
}

struct Member {
    id: ServerId,
    leases: Leases,
    sessions: PlainTable,
    out: Vec<Output>,
    entries_max: usize,
}

impl Member {
    fn new(id: i64) -> Member {
        let mut sessions = PlainTable::default();
        sessions.apply(SESSION, millis(TIMEOUT_MS), at(0));
        Member {
            id: ServerId(id),
            leases: Leases::default(),
            sessions,
            out: Vec::new(),
            entries_max: ENTRIES_MAX,
        }
    }

    fn step(&mut self, now_ms: i64, input: Input) {
        let settings = Settings {
            id: self.id,
            interval: Some(millis(125)),
            tick: millis(2000),
            timeout_max: millis(40_000),
            entries_max: self.entries_max,
        };
        let mut ctx = Context {
            now: at(now_ms),
            settings: &settings,
            voters: &Three,
            sessions: &mut self.sessions,
            out: &mut self.out,
        };
        self.leases.step(input, &mut ctx);
    }

    fn tell(&mut self, now_ms: i64, other: &mut Member) {
        for output in self.out.drain(..) {
            match output {
                Output::Update(link, update) => {
                    assert_eq!(link, LINK, "Java gets no new packet");
                    let silences = update.silences.as_ref().map_or(0, Vec::len);
                    assert!(silences + update.touched.len() <= self.entries_max);
                    let input = Input::from_packet(link, &update.to_packet());
                    other.step(now_ms, input.expect("a valid packet"));
                }
                Output::Touches(_, touches) | Output::Report(touches) => {
                    assert!(touches.len() <= self.entries_max);
                    other.step(now_ms, Input::Touches(LINK, touches));
                }
                Output::Lease(link, lease) => {
                    assert_eq!(link, LINK, "Java gets no new packet");
                    other.step(now_ms, Input::Lease(lease));
                }
                Output::ContinueTimeouts => {}
            }
        }
    }

    fn lead(&mut self, now_ms: i64, follower: &mut Member) {
        self.step(now_ms, Input::RoleEnded);
        self.step(now_ms, Input::Lead);
        self.step(now_ms, Input::Joined(LINK, greeting_of(follower)));
        follower.step(now_ms, Input::RoleEnded);
        follower.step(now_ms, Input::Learn(LINK, FOLLOWER));
        follower.tell(now_ms, self);
    }

    /// Exchanges heartbeats with the follower. Returns the time at which the session expires.
    fn expires_within(&mut self, times_ms: std::ops::Range<i64>) -> Option<i64> {
        times_ms.step_by(125).find(|now_ms| {
            let responded = Input::Responded {
                link: LINK,
                is_waiting: false,
            };
            for input in [Input::Heartbeat, Input::Ping(LINK), responded] {
                self.step(*now_ms, input);
            }
            let expiry = self.leases.expiry(&self.sessions.all()[0]);
            expiry.is_some_and(|expiry| expiry <= at(*now_ms))
        })
    }
}

fn greeting_of(follower: &Member) -> LearnerGreeting {
    LearnerGreeting {
        server: follower.id,
        is_follower: true,
        lessee: Some(Lessee(0)),
    }
}

#[test]
fn no_lease_applies_while_a_java_member_is_connected() {
    let [mut leader, mut follower] = [1, 2].map(Member::new);
    leader.lead(0, &mut follower);
    let java_leaves = vec![Input::Left(JAVA_LINK), Input::Heartbeat];
    for (now_ms, inputs, is_mixed) in [
        (0, vec![], false),
        (1000, vec![JAVA_JOINS], true),
        (2000, java_leaves, false),
    ] {
        inputs
            .into_iter()
            .for_each(|input| leader.step(now_ms, input));
        leader.tell(now_ms, &mut follower);
        assert!(follower.leases.contact().is_some(), "no quorum knows yet");
        for ping_ms in [now_ms + 125, now_ms + 250, now_ms + 375] {
            follower.step(ping_ms, Input::Report { is_response: true });
            leader.expires_within(ping_ms..ping_ms + 1);
            leader.tell(ping_ms, &mut follower);
        }
        assert_eq!(leader.leases.is_mixed(), is_mixed);
        assert_eq!(follower.leases.is_mixed(), is_mixed);
        assert_eq!(follower.leases.contact().is_none(), is_mixed);
    }
}

#[test]
fn leader_dates_its_contact_by_the_ping_and_not_by_the_response() {
    let [mut leader, mut follower] = [1, 2].map(Member::new);
    leader.lead(0, &mut follower);
    leader.step(100, Input::Ping(LINK));
    leader.step(200, Input::Ping(LINK));
    let responded = Input::Responded {
        link: LINK,
        is_waiting: false,
    };
    leader.step(3000, responded);
    assert_eq!(leader.leases.contact(), Some(at(100)));
}

#[test]
fn leader_keeps_its_lease_until_a_quorum_knows_of_the_java_member() {
    let [mut leader, mut follower] = [1, 2].map(Member::new);
    leader.lead(0, &mut follower);
    leader.expires_within(0..500);
    leader.step(500, JAVA_JOINS);
    leader.step(1000, Input::Heartbeat);
    assert!(leader.leases.contact().is_some());
    leader.expires_within(1000..1500);
    assert_eq!(leader.leases.contact(), None);
}

/// More than one packet holds. The sessions have different times, and ids of both signs.
fn crowded(id: i64) -> Member {
    let mut member = Member::new(id);
    for number in -35_000..35_000_i64 {
        member.sessions.apply(
            SessionId(3 * number),
            millis(TIMEOUT_MS),
            at(number.rem_euclid(500)),
        );
    }
    member
}

/// Two members that have just lost their leader. The second knows later times for every third
/// session.
fn crowded_survivors(entries_max: usize) -> [Member; 2] {
    let [mut leader, mut follower] = [2, 3].map(crowded);
    for member in [&mut leader, &mut follower] {
        member.entries_max = entries_max;
        member.leases.knowledge = Knowledge::Complete;
        member.leases.is_leased = true;
        member.leases.contact = at(ELECTED_MS - 100);
    }
    for session in follower.sessions.all().iter().step_by(3) {
        follower
            .sessions
            .apply(session.id, millis(TIMEOUT_MS), at(600));
    }
    [leader, follower]
}

#[test]
fn silences_in_parts_have_the_effect_of_one_packet() {
    let times = |entries_max| {
        let [mut leader, mut follower] = crowded_survivors(entries_max);
        leader.lead(ELECTED_MS, &mut follower);
        leader.tell(ELECTED_MS, &mut follower);
        assert_eq!(leader.sessions.all(), follower.sessions.all());
        assert_eq!(follower.leases.knowledge, Knowledge::Complete);
        leader.sessions.all()
    };
    let expected = times(usize::MAX);
    assert!(expected.iter().all(|session| session.heard_at <= at(700)));
    for entries_max in [ENTRIES_MAX, 70_000, 10_000] {
        assert!(times(entries_max) == expected, "{entries_max}");
    }
}

#[test]
fn silences_count_only_after_their_last_part() {
    let [mut leader, mut follower] = crowded_survivors(ENTRIES_MAX);
    leader.step(ELECTED_MS, Input::Lead);
    leader.step(ELECTED_MS, Input::Joined(LINK, greeting_of(&follower)));
    leader.out.clear();
    follower.step(ELECTED_MS, Input::Learn(LINK, FOLLOWER));
    let last = follower.out.pop();
    follower.tell(ELECTED_MS, &mut leader);
    assert_ne!(leader.leases.knowledge, Knowledge::Complete);
    follower.out.extend(last);
    follower.tell(ELECTED_MS, &mut leader);
    assert_eq!(leader.leases.knowledge, Knowledge::Complete);

    leader.out.pop();
    leader.tell(ELECTED_MS, &mut follower);
    assert_eq!(follower.leases.knowledge, Knowledge::Incomplete);
}

#[test]
fn long_report_reaches_the_leader_and_is_spread_with_its_ages() {
    for is_leased in [true, false] {
        let [mut leader, mut follower] = crowded_survivors(ENTRIES_MAX);
        let [_, mut other] = crowded_survivors(ENTRIES_MAX);
        leader.lead(ELECTED_MS, &mut other);
        leader.tell(ELECTED_MS, &mut other);
        follower.step(
            ELECTED_MS,
            Input::Learn(
                LINK,
                Terms {
                    is_leased,
                    ..FOLLOWER
                },
            ),
        );
        follower.out.clear();
        for session in follower.sessions.all() {
            follower.sessions.touch(session.id, at(2000));
        }
        follower.step(3000, Input::Report { is_response: true });
        let is_update = |output: &Output| matches!(output, Output::Update(..));
        assert_eq!(follower.out.iter().any(is_update), is_leased);
        follower.tell(3000, &mut leader);
        leader.step(3000, Input::Ping(LINK));
        leader.tell(3000, &mut other);
        let heard_at = at(if is_leased { 2000 } else { 3000 });
        assert!(
            other
                .sessions
                .all()
                .iter()
                .all(|session| session.heard_at == heard_at)
        );
    }
}

#[test]
fn new_leader_counts_the_touches_that_it_has_not_reported() {
    const TOUCHED_MS: i64 = 500;
    let [mut old, mut leader, mut follower] = [1, 2, 3].map(Member::new);
    old.lead(0, &mut follower);
    old.tell(0, &mut follower);
    // The old leader's silences replace the time of a touch that the old leader never hears of.
    leader.sessions.touch(SESSION, at(TOUCHED_MS));
    leader.step(TOUCHED_MS, Input::Learn(LINK, FOLLOWER));
    leader.out.clear();
    old.step(TOUCHED_MS, Input::Joined(LINK, greeting_of(&leader)));
    old.tell(TOUCHED_MS, &mut leader);
    assert_eq!(leader.sessions.all()[0].heard_at, at(0));

    leader.step(ELECTED_MS, Input::RoleEnded);
    leader.step(ELECTED_MS, Input::Lead);
    assert_eq!(leader.sessions.all()[0].heard_at, at(TOUCHED_MS));
}
