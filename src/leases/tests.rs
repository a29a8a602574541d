//! What the model in `compat-tests/models` leaves out: members that take no leases.

use base::ids::SessionId;

use super::*;

const SESSION: SessionId = SessionId(7);
const TIMEOUT_MS: i64 = 4000;
const SYNC_LIMIT_MS: i64 = 10_000;
const ELECTED_MS: i64 = 1000;
const LINK: LinkId = LinkId(1);
const FOLLOWER: Terms = Terms {
    is_follower: true,
    is_leased: true,
};
const JAVA_LINK: LinkId = LinkId(4);
const JAVA_OBSERVER: Greeting = Greeting {
    server: ServerId(4),
    is_follower: false,
    lessee: None,
};
const JAVA_JOINS: Input = Input::Joined(JAVA_LINK, JAVA_OBSERVER);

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
}

impl Member {
    fn new(id: i64) -> Member {
        let mut sessions = PlainTable::default();
        sessions.apply(SESSION, TIMEOUT_MS as i32, 0);
        Member {
            id: ServerId(id),
            leases: Leases::default(),
            sessions,
            out: Vec::new(),
        }
    }

    fn step(&mut self, now_ms: i64, input: Input) {
        let settings = Settings {
            id: self.id,
            interval_ms: Some(125),
            tick_ms: 2000,
            sync_limit_ms: SYNC_LIMIT_MS,
            timeout_ms_max: 40_000,
            entries_max: 100,
        };
        let mut ctx = Context {
            now_ms,
            settings: &settings,
            voters: &Three,
            sessions: &mut self.sessions,
            out: &mut self.out,
        };
        self.leases.step(input, &mut ctx);
    }

    fn tell(&mut self, now_ms: i64, other: &mut Member) {
        for output in self.out.drain(..) {
            if let Output::Update(link, update) = output {
                assert_eq!(link, LINK, "Java gets no new packet");
                other.step(now_ms, Input::Update(link, update));
            }
        }
    }

    fn lead(&mut self, now_ms: i64, follower: &mut Member) {
        self.step(now_ms, Input::RoleEnded);
        self.step(now_ms, Input::Lead);
        let greeting = Greeting {
            server: follower.id,
            is_follower: true,
            lessee: Some(Lessee(0)),
        };
        self.step(now_ms, Input::Joined(LINK, greeting));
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
            let expiry_ms = self.leases.expiry_ms(&self.sessions.all()[0]);
            expiry_ms.is_some_and(|at_ms| at_ms <= *now_ms)
        })
    }
}

/// The successors of a leader that got these inputs: its follower, and a member that only this follower informs.
fn successors(inputs: &[Input]) -> [Member; 2] {
    [false, true].map(|is_newcomer| {
        let [mut old, mut leader, mut follower] = [1, 2, 3].map(Member::new);
        old.lead(0, &mut leader);
        inputs.iter().for_each(|input| old.step(0, input.clone()));
        old.tell(0, &mut leader);
        if is_newcomer {
            std::mem::swap(&mut leader, &mut follower);
        }
        leader.lead(ELECTED_MS, &mut follower);
        leader
    })
}

#[test]
fn timeouts_begin_when_the_java_member_joins_the_new_leader() {
    for mut leader in successors(&[JAVA_JOINS]) {
        assert_eq!(leader.expires_within(ELECTED_MS..9000), None);
        leader.step(9000, JAVA_JOINS);
        assert_eq!(leader.expires_within(9000..60_000), Some(9000 + TIMEOUT_MS));
    }
}

#[test]
fn java_member_is_awaited_until_sync_limit() {
    for mut leader in successors(&[JAVA_JOINS]) {
        let expected_ms = ELECTED_MS + SYNC_LIMIT_MS + TIMEOUT_MS;
        assert_eq!(leader.expires_within(ELECTED_MS..60_000), Some(expected_ms));
    }
}

#[test]
fn neither_a_leased_member_nor_a_java_member_that_had_left_is_awaited() {
    let greeting = Greeting {
        lessee: Some(Lessee(4)),
        ..JAVA_OBSERVER
    };
    let leased = successors(&[Input::Joined(JAVA_LINK, greeting)]);
    let left = successors(&[JAVA_JOINS, Input::Left(JAVA_LINK)]);
    for mut leader in leased.into_iter().chain(left) {
        let expected_ms = ELECTED_MS + TIMEOUT_MS;
        assert_eq!(leader.expires_within(ELECTED_MS..60_000), Some(expected_ms));
    }
}
