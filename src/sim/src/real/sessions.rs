//! Checks which sessions and connections end while links and disks misbehave, and no process dies.
//! One disturbance follows another.
//!
//! - A dead session ends within twice its timeout of service, through rejoins and elections.
//! - No living client loses its session.
//! - An idle client keeps its connection wherever Java would keep the client, unless the lease is
//!   too short for that.

use base::hooks::reached;
use base::ids::SessionId;

use super::kind::Kind;
use super::relays::RelayScript;
use super::side_workloads::{administrator, hostile_clients};
use super::system::{disks, threads};
use super::wires::Impairment;
use super::{MS, Node, Phase, STEP, Time, World};
use crate::checkers::{Verdict, violated};
use crate::workload::{Leave, Role};

/// Less than `syncLimit`, so a Java ensemble would keep its leader and its clients.
const LENGTH_MS: (u64, u64) = (3000, 8000);
/// A client may get its last response T/3 before the lease of T/4 ends, and gives up 2T/3 later.
/// With this timeout, those 7T/12 cover the longest disturbance and an election.
pub(crate) const LONG_TIMEOUT_MS: i32 = 20_000;
/// All members serve for this long before a disturbance, so that a quorum knows when each client
/// was last heard.
const REST: Time = 600 * MS;
/// The delay towards a learner whose link flaps.
const FLAPPING_DELAY: Time = 150 * STEP;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Disturbance {
    /// A follower's connections break. A distant follower's may break again and again, each time
    /// before a lease arrives.
    Rejoin,
    /// The leader pauses, loses its connections, or hands over.
    Election,
    /// No packet passes between any two members.
    Outage,
    /// This and the next two affect one direction between a learner and its leader or observer
    /// master.
    OneWayCut,
    OneWayDelay,
    GrowingDelay,
    /// A burst of writes needs seconds to reach a learner.
    NarrowLink,
    /// The leader's disk hangs for less than `syncLimit`, and the leader's clients know no other
    /// member.
    LeaderStall,
    /// The leader's disk hangs for longer.
    LongLeaderStall,
}

pub(crate) const DISTURBANCES: &[Disturbance] = &[
    Disturbance::Rejoin,
    Disturbance::Election,
    Disturbance::Outage,
    Disturbance::OneWayCut,
    Disturbance::OneWayDelay,
    Disturbance::GrowingDelay,
    Disturbance::NarrowLink,
    Disturbance::LeaderStall,
    Disturbance::LongLeaderStall,
];

#[derive(Default)]
pub(crate) struct SessionChecker {
    /// The sessions of vanished clients, each with the service that the session may still last.
    dead: Vec<(SessionId, Time)>,
    /// The members may not have noticed yet that there is no service.
    no_service_until: Time,
    /// A delay outlasts its disturbance until the last delayed packet has arrived.
    delayed_until: Time,
    is_resting: bool,
    flapping: Option<Flapping>,
    pub relay: Option<RelayScript>,
}

impl SessionChecker {
    /// The shortest session timeout with which an idle client must stay connected during a
    /// disturbance that begins now.
    fn protected_from_ms(
        &self,
        disturbance: Disturbance,
        is_at_leader: bool,
        now: Time,
    ) -> Option<i32> {
        match disturbance {
            Disturbance::LongLeaderStall if is_at_leader => None,
            _ if now < self.delayed_until => Some(LONG_TIMEOUT_MS),
            Disturbance::NarrowLink | Disturbance::LeaderStall | Disturbance::LongLeaderStall => {
                Some(0)
            }
            _ => Some(LONG_TIMEOUT_MS),
        }
    }
}

struct Flapping {
    learner: usize,
    until: Time,
    /// For how long the learner has served since its link last broke.
    served: Time,
    has_victim: bool,
}

impl World {
    /// Alternates between a rest, at whose start a client dies, and a disturbance.
    pub(super) fn disturb_sessions(&mut self) {
        let mut clients = self.drivers.iter().map(|driver| &driver.client);
        let is_whole = self.nodes.iter().all(|node| self.is_current(node))
            && clients.all(|client| client.is_done || client.is_connected());
        if !is_whole {
            return;
        }
        let Some(leader) = self.nodes.iter().position(Node::leads) else {
            return;
        };

        self.sessions.is_resting = !self.sessions.is_resting;
        if self.sessions.is_resting {
            self.kill_a_holder(None);
            self.nemesis_at = self.now + REST;
            return;
        }

        let disturbance = if self.rng.chance(850) {
            self.scenario.disturbance
        } else {
            *self.rng.pick(DISTURBANCES)
        };

        for driver in &mut self.drivers {
            let client = &driver.client;
            let is_idle = client.role == Role::Holder && client.leaving.is_none();
            let is_at_leader = driver.server() == Some(leader);
            let shortest_ms = self
                .sessions
                .protected_from_ms(disturbance, is_at_leader, self.now);
            driver.is_protected = is_idle && shortest_ms.is_some_and(|ms| client.timeout_ms >= ms);
        }

        if let Some(fault) = self.scenario.relay_fault {
            self.nemesis_at = threads::NEVER;
            return self.begin_relay_script(fault, leader);
        }
        let until = self.disturb(disturbance, leader);
        self.heal_at = Some(until);
        self.nemesis_at = until + REST;
    }

    /// Returns when the disturbance ends.
    fn disturb(&mut self, disturbance: Disturbance, leader: usize) -> Time {
        let count = self.nodes.len();
        let learner = (leader + 1 + self.rng.index(count - 1)) % count;
        let upstream = self.wires.master_of(learner).unwrap_or(leader);
        let direction = *self.rng.pick(&[(upstream, learner), (learner, upstream)]);
        trace!("{disturbance:?}; counted from 0: leader {leader}, direction {direction:?}");

        let flaps = disturbance == Disturbance::Rejoin && self.rng.chance(200);
        let until = match disturbance {
            _ if flaps => self.now + LENGTH_MS.1 * MS,
            Disturbance::Rejoin | Disturbance::Election => self.within(100, 1000),
            Disturbance::LeaderStall => self.now + LENGTH_MS.1 * MS,
            Disturbance::LongLeaderStall => self.within(12_000, 18_000),
            _ => self.within(LENGTH_MS.0, LENGTH_MS.1),
        };

        match disturbance {
            Disturbance::Rejoin if flaps => {
                let delay = Impairment::Delay(FLAPPING_DELAY);
                self.wires.impaired.insert((upstream, learner), delay);
                self.sessions.flapping = Some(Flapping {
                    learner,
                    until,
                    served: 0,
                    has_victim: false,
                });
            }
            Disturbance::Rejoin => self.wires.cut(learner, || true),
            Disturbance::Election => match self.rng.below(3) {
                0 => self.wires.cut(leader, || true),
                1 => drop(self.spawn_script(learner, administrator::asks_for_leadership)),
                _ => {
                    threads::freeze(leader, until);
                    self.sessions.no_service_until = until;
                }
            },
            Disturbance::Outage => {
                let pairs = (0..count).flat_map(|from| (0..count).map(move |to| (from, to)));
                self.wires.block(pairs.collect());
                self.sessions.no_service_until = until;
            }
            Disturbance::OneWayCut => self.wires.block([direction].into()),
            Disturbance::OneWayDelay => {
                let delay = self.rng.between(100, 1500) * MS;
                self.sessions.delayed_until = until + delay;
                let delay = Impairment::Delay(delay);
                self.wires.impaired.insert(direction, delay);
            }
            Disturbance::GrowingDelay => {
                let since = self.now;
                let percent = self.rng.between(10, 60);
                self.sessions.delayed_until = until + (until - since) * percent / 100;
                let delay = Impairment::GrowingDelay { since, percent };
                self.wires.impaired.insert(direction, delay);
            }
            Disturbance::NarrowLink => {
                let narrow = Impairment::BytesPerSecond(1_000_000);
                self.wires.impaired.insert((upstream, learner), narrow);
                self.spawn_side_workload(leader, hostile_clients::writes_a_burst);
            }
            Disturbance::LeaderStall => {
                self.spawn_side_workload(leader, hostile_clients::stalls_the_disk);
                for driver in &mut self.drivers {
                    driver.confined_to = driver.server().filter(|server| *server == leader);
                }
            }
            Disturbance::LongLeaderStall => disks::of(leader).hangs_until = until,
        }

        until
    }

    /// Breaks a flapping link. At the first break one of the learner's clients dies, whose last
    /// touch may be unconfirmed.
    fn flap(&mut self) {
        let Some(mut link) = self.sessions.flapping.take() else {
            return;
        };
        if self.now >= link.until {
            return;
        }

        link.served = if self.nodes[link.learner].serves() {
            link.served + STEP
        } else {
            0
        };

        if link.served == FLAPPING_DELAY {
            self.wires.cut(link.learner, || true);
            if !std::mem::replace(&mut link.has_victim, true) {
                self.kill_a_holder(Some(link.learner));
            }
        }

        self.sessions.flapping = Some(link);
    }

    /// Kills the oldest holder with a short session, at `member` if given, and starts a new holder.
    fn kill_a_holder(&mut self, member: Option<usize>) {
        let victim = self.drivers.iter_mut().find(|driver| {
            let client = &driver.client;
            client.role == Role::Holder
                && !client.is_done
                && client.timeout_ms < LONG_TIMEOUT_MS
                && (member.is_none() || driver.server() == member)
        });

        if let Some(driver) = victim {
            let client = &mut driver.client;
            trace!("the client of session {} dies", client.session);
            let service_max = 2 * client.timeout_ms as Time * MS;
            self.sessions.dead.push((client.session, service_max));
            client.leaving = Some(Leave::Vanish);
            driver.wakes_at = Some(self.now);
            self.add_client(Role::Holder);
        }
    }

    /// The member that a client tries next: all in turn, like Java's client. Random choices could
    /// miss the serving members for a whole timeout. So could a client that tries a failed master
    /// and each of its observers, also with Java.
    pub(super) fn server_after(&self, last: usize) -> usize {
        let next = (last + 1) % self.nodes.len();
        let is_disturbed =
            self.heal_at.is_some() || self.sessions.relay.is_some() || !self.nodes[next].serves();
        let is_relayed = self.scenario.has_observer_master() && next >= self.scenario.voters;
        if is_disturbed && is_relayed { 0 } else { next }
    }

    fn is_current(&self, node: &Node) -> bool {
        node.serves() && node.epoch == self.newest
    }

    /// Call at each step. Also breaks a flapping link.
    pub(super) fn check_sessions(&mut self) -> Verdict {
        if self.scenario.kind != Kind::Sessions {
            return Ok(());
        }

        if self.phase != Phase::Leaving {
            self.flap();
        }
        self.follow_relay_script()?;

        // That client cannot leave its observer, so only the check for two holders applies.
        let confined = self.sessions.relay.as_ref().map(|script| script.client);
        for (at, driver) in self.drivers.iter().enumerate() {
            let client = &driver.client;
            let is_alive = !client.is_done && client.leaving.is_none() && Some(at) != confined;
            if is_alive && self.truth.expiry_of(client.session).is_some() {
                let what = format!("client {} has lost session {}", at + 1, client.session);
                return violated("living session", what);
            }
        }

        let voters = &self.nodes[..self.scenario.voters];
        let serving = voters.iter().filter(|node| self.is_current(node)).count();
        let has_service = serving > voters.len() / 2 && self.now >= self.sessions.no_service_until;
        if !has_service {
            return Ok(());
        }

        for (session, left) in &mut self.sessions.dead {
            if self.truth.expiry_of(*session).is_some() {
                reached("dead session ended");
            } else if *left < STEP {
                let what = format!("session {session} outlives twice its timeout of service");
                return violated("dead session", what);
            } else {
                *left -= STEP;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lease_that_an_earlier_delay_has_ended_is_not_blamed_on_a_narrow_link() {
        let checker = SessionChecker {
            delayed_until: 1000 * MS,
            ..SessionChecker::default()
        };
        let protected_from_ms =
            |now| checker.protected_from_ms(Disturbance::NarrowLink, false, now);
        assert_eq!(protected_from_ms(999 * MS), Some(LONG_TIMEOUT_MS));
        assert_eq!(protected_from_ms(1000 * MS), Some(0));
    }
}
