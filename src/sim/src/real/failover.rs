//! Failovers that clients must not notice. One member at a time fails in a healthy ensemble, and
//! returns. Clients of the other members keep their connections and get no error, a leader is
//! replaced in time, and no further election follows.

use std::collections::BTreeSet;

use base::hooks::reached;
use base::ids::Epoch;
use proto::ErrorCode;

use super::system::sockets::{self, Stream};
use super::system::threads;
use super::{CLIENT_PORT, MS, Node, Time, World};
use crate::checkers::{Verdict, violated};
use crate::workload::{Response, Role};

const NAME: &str = "failover";

/// The time limit for replacing a leader whose failure only a timeout of 500 ms reveals.
const SILENCE_MAX: Time = 1000 * MS;
/// The default failure timeout is longer by this much.
const DEFAULT_TIMEOUT_EXTRA: Time = 1500 * MS;
const SHORT_PAUSE: Time = 800 * MS;
const HAND_OVER_MAX: Time = 150 * MS;
/// The time limit from the end of a failure until the member serves again.
const RETURN_MAX: Time = 20_000 * MS;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Failure {
    Killed,
    /// The machine is gone without closing its connections.
    PowerLoss,
    Frozen,
    CutOff,
    CannotSend,
    CannotReceive,
    Terminated,
    /// A follower gets `rqld`.
    LeadershipRequested,
    /// The leader gets `ydld`.
    LeadershipYielded,
}

const FAILURES: &[Failure] = &[
    Failure::Killed,
    Failure::PowerLoss,
    Failure::Frozen,
    Failure::CutOff,
    Failure::CannotSend,
    Failure::CannotReceive,
    Failure::Terminated,
];
const HAND_OVERS: &[Failure] = &[Failure::LeadershipRequested, Failure::LeadershipYielded];

impl Failure {
    /// The time limit until a new leader serves. `None` if nothing is promised: the followers of a
    /// leader that cannot receive still hear that leader.
    fn replaced_within(self) -> Option<Time> {
        use Failure as F;
        match self {
            F::Terminated | F::LeadershipRequested | F::LeadershipYielded => Some(HAND_OVER_MAX),
            F::Killed => Some(250 * MS),
            F::PowerLoss | F::Frozen | F::CutOff | F::CannotSend => Some(SILENCE_MAX),
            F::CannotReceive => None,
        }
    }
}

/// One failure, from its start until all members serve again.
pub(crate) struct Round {
    failure: Failure,
    victim: usize,
    began_at: Time,
    ends_at: Time,
    /// The epoch of the leader that has to be replaced, or else has to stay.
    epoch: Epoch,
    /// The time limit, while the leader is yet to be replaced.
    limit: Option<Time>,
    /// The connection of a four-letter command.
    _command: Option<Stream>,
}

impl World {
    /// Begins a round in an ensemble whose members all serve.
    pub(super) fn begin_round(&mut self) {
        let Some(leader) = self.nodes.iter().position(Node::leads) else {
            return;
        };
        if self.scenario.has_default_timeout && self.rng.chance(200) {
            return self.begin_short_pause(leader);
        }

        let voters = self.scenario.voters;
        let follower = (leader + 1 + self.rng.index(voters - 1)) % voters;
        let is_planned = self.rng.chance(250);
        // With a long failure timeout, only the lease keeps a follower that is cut off from
        // responding.
        let tests_lease = !is_planned && self.scenario.detects_slowly && self.rng.chance(800);
        let failure = if tests_lease {
            Failure::CutOff
        } else {
            *self
                .rng
                .pick(if is_planned { HAND_OVERS } else { FAILURES })
        };

        let limit = failure.replaced_within();
        let limit = limit.filter(|limit| *limit < SILENCE_MAX || !self.detects_slowly);
        let limit = limit.filter(|_| is_planned || self.rng.chance(800));
        let hits_leader = limit.is_some();

        // Until an observer notices that its master is silent, the observer is cut off too.
        let cuts_off_observers =
            self.detects_slowly && !matches!(failure, Failure::Killed | Failure::Terminated);
        // A follower that has suspected a live leader is more patient afterwards.
        self.detects_slowly |=
            !hits_leader && matches!(failure, Failure::CutOff | Failure::CannotReceive);

        let victim = if hits_leader { leader } else { follower };
        trace!(
            "{failure:?} at server {}; leader: {hits_leader}",
            victim + 1
        );

        let loses_master = |server| self.wires.master_of(server) == Some(victim);
        // An observer that returns to the same epoch is more patient afterwards, too.
        self.detects_slowly |= (voters..self.nodes.len()).any(loses_master);
        for driver in &mut self.drivers {
            let survives = |server| is_planned || server != victim;
            // An observer that changes its master within an epoch cannot know what became of a
            // write.
            let needs_master = cuts_off_observers || driver.client.role == Role::Worker;
            driver.is_protected = driver
                .server()
                .is_some_and(|server| survives(server) && !(needs_master && loses_master(server)));
            driver.is_protected &= !std::mem::take(&mut driver.has_stale_handshake);
        }

        // Some failures outlast the sessions of clients that cannot reach another member.
        let ends_at = if is_planned {
            self.within(200, 400)
        } else if tests_lease || self.rng.chance(300) {
            self.within(4000, 7000)
        } else {
            self.within(1100, 3000)
        };
        let is_later = self.scenario.has_default_timeout && limit == Some(SILENCE_MAX);
        let extra = if is_later { DEFAULT_TIMEOUT_EXTRA } else { 0 };
        let ends_at = ends_at + extra;
        let limit = limit.map(|limit| limit + extra);

        self.nemesis_at = threads::NEVER;
        self.round = Some(Round {
            failure,
            victim,
            began_at: self.now,
            ends_at,
            epoch: self.newest,
            limit,
            _command: self.fail(failure, victim, follower, ends_at),
        });
    }

    /// Freezes the leader as a CPU limit would. That must cause no election, and close no
    /// connection.
    fn begin_short_pause(&mut self, leader: usize) {
        trace!("server {} pauses", leader + 1);
        reached("failover: short pause");

        for driver in &mut self.drivers {
            driver.is_protected =
                !std::mem::take(&mut driver.has_stale_handshake) && driver.server().is_some();
        }

        let ends_at = self.now + SHORT_PAUSE;
        threads::freeze(leader, ends_at);
        self.nemesis_at = threads::NEVER;
        self.round = Some(Round {
            failure: Failure::Frozen,
            victim: leader,
            began_at: self.now,
            ends_at,
            epoch: self.newest,
            limit: None,
            _command: None,
        });
    }

    fn fail(
        &mut self,
        failure: Failure,
        victim: usize,
        successor: usize,
        until: Time,
    ) -> Option<Stream> {
        let others = (0..self.nodes.len()).filter(|other| *other != victim);
        let outbound = others.clone().map(|other| (victim, other));
        let inbound = others.map(|other| (other, victim));
        let mut blocked = BTreeSet::new();

        match failure {
            Failure::Killed | Failure::PowerLoss => {
                self.end_process(victim, failure == Failure::PowerLoss);
                self.nodes[victim].starts_at = Some(until);
            }
            Failure::Frozen => threads::freeze(victim, until),
            Failure::CutOff => blocked.extend(outbound.chain(inbound)),
            Failure::CannotSend => blocked.extend(outbound),
            Failure::CannotReceive => blocked.extend(inbound),
            Failure::Terminated => self.nodes[victim].stop = None,
            Failure::LeadershipRequested => return command(successor, b"rqld"),
            Failure::LeadershipYielded => return command(victim, b"ydld"),
        }

        self.wires.block(blocked);
        self.confine_clients(victim);
        self.heal_at = Some(until);
        None
    }

    /// Checks the leadership during a round, and ends the round.
    pub(super) fn follow_round(&mut self) -> Verdict {
        let Some(round) = &mut self.round else {
            return Ok(());
        };
        let failure = round.failure;

        if failure == Failure::Frozen && self.now < round.ends_at {
            for driver in &mut self.drivers {
                driver.has_stale_handshake |= driver.is_connecting_to(round.victim);
            }
        }

        let took = self.now - round.began_at;
        let wrong =
            |what: &str| violated(NAME, format!("{} ms after {failure:?}: {what}", took / MS));
        let serves = |node: &Node| node.serves() && node.epoch == self.newest;

        if let Some(limit) = round.limit {
            let mut voters = self.nodes[..self.scenario.voters].iter().enumerate();
            let is_replaced = self.newest > round.epoch
                && voters.all(|(at, node)| at == round.victim || serves(node));
            if is_replaced {
                trace!("the leader is replaced {} ms after {failure:?}", took / MS);
                reached(match limit {
                    SILENCE_MAX.. => "failover: silent leader",
                    HAND_OVER_MAX => "failover: hand-over",
                    _ => "failover: killed leader",
                });
                round.epoch = self.newest;
                round.limit = None;
            } else if took > limit {
                return wrong("the survivors do not serve under a new leader");
            }
        } else if self.newest > round.epoch {
            return wrong("a needless election");
        } else if self.now > round.ends_at + 200 * MS && self.nodes.iter().all(serves) {
            self.round = None;
            self.nemesis_at = self.now + self.rng.between(300, 1000) * MS;
        } else if self.now > round.ends_at + RETURN_MAX {
            return wrong("not all members serve again");
        }
        Ok(())
    }
}

/// Sends a four-letter command.
fn command(server: usize, name: &[u8]) -> Option<Stream> {
    let stream = Stream::connect(sockets::address(server, CLIENT_PORT)).ok()?;
    stream.write(name).ok().map(|_| stream)
}

/// Checks a response to a client of a survivor. The only errors are those that the tree's contents
/// explain.
pub(super) fn check_response(client: usize, response: &Response) -> Verdict {
    match response {
        Response::Reply {
            error:
                error @ (ErrorCode::SYSTEM_ERROR
                | ErrorCode::CONNECTION_LOSS
                | ErrorCode::OPERATION_TIMEOUT
                | ErrorCode::SESSION_EXPIRED
                | ErrorCode::SESSION_MOVED
                | ErrorCode::NOT_READ_ONLY),
            ..
        } => noticed(client, &format!("gets {error}")),
        _ => Ok(()),
    }
}

pub(super) fn noticed(client: usize, how: &str) -> Verdict {
    violated(NAME, format!("client {} of a survivor {how}", client + 1))
}
