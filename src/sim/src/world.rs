//! The world: one event queue ordered by (time, sequence), one thread, one seed. Owns the servers
//! and the network, advances time, and handles one event at a time. `drive` processes a server's
//! inputs, `work` generates writes, and `faults` injects faults.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::sync::Arc;

use base::ids::{LinkId, ServerId};
use base::rng::Rng;
use datatree::auth::{AuthSettings, Providers};
use datatree::ops::Rules;
use datatree::tree::Tree;
use proto::membership::{self, ListenAddress, Membership, PeerAddress, ServerLine};

use crate::accidents::Data;
use crate::checkers::{Violation, liveness};
use crate::disk::{Disk, Stable};
use crate::image::Image;
use crate::network::{Network, NodeIx, Side, WireId};
use crate::oracle::Oracle;
use crate::scenario::Scenario;
use crate::server::Server;
use crate::workload::{MS, Time};

pub(crate) enum Event {
    Start(NodeIx),
    /// A peer's deadline is reached.
    Timer(NodeIx, u32),
    /// An fsync completes.
    Disk(NodeIx, u32),
    /// A periodic chance of a checkpoint.
    HalfTick(NodeIx, u32),
    /// A member writes or sends a sync.
    Work(NodeIx, u32),
    /// A leader's prepared transactions are passed to the core.
    Flush(NodeIx, u32),
    /// Data arrives at the end of a link. The side is the sender's.
    Arrive(WireId, Side),
    /// A lane's queued message is sent.
    Lane(NodeIx, NodeIx),
    /// A connection attempt, with its number.
    Dial(NodeIx, u32, u64),
    /// The timeout of a snapshot stream. If the link is still silent, it is closed.
    StreamLimit(NodeIx, u32, LinkId),
    /// The server's client is due.
    Touch(NodeIx),
    Nemesis,
    Accident,
    /// The operator copies this server's disk, for a restore at the end of the run.
    Copy(NodeIx),
    /// The leader loses its disk while this server lags behind.
    WipeLeader(NodeIx),
    /// The operator may reconfigure the ensemble.
    Operator,
    /// The operator asks a member for a hand-over.
    HandOver,
    /// A leader writes right after a reconfiguration.
    WriteBehind(NodeIx),
    /// A partition ends.
    Heal,
}

struct Scheduled {
    at: Time,
    sequence: u64,
    event: Event,
}

impl PartialEq for Scheduled {
    fn eq(&self, other: &Self) -> bool {
        self.sequence == other.sequence
    }
}

impl Eq for Scheduled {}

impl PartialOrd for Scheduled {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Scheduled {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        (self.at, self.sequence).cmp(&(other.at, other.sequence))
    }
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Phase {
    Faults,
    /// The faults are over. New transactions must be committed.
    Recovery,
    /// Writes have stopped. Every server must catch up.
    Settling,
    Over,
}

pub(crate) struct World {
    pub now: Time,
    sequence: u64,
    queue: BinaryHeap<Reverse<Scheduled>>,
    pub rng: Rng,
    pub scenario: Scenario,
    pub rules: Rules,
    /// The initial membership.
    pub membership: Membership,
    /// The configuration line of every server, member or not.
    pub lines: Vec<ServerLine>,
    pub operator: Rng,
    pub servers: Vec<Server>,
    pub network: Network,
    pub next_dial: u64,
    pub oracle: Oracle,
    pub phase: Phase,
    phase_since: Time,
    /// How many transactions were committed when the phase began.
    phase_began_with: usize,
    pub slow_link_until: Time,
    pub tracing: bool,
    pub events: u64,
    pub accidents: u64,
}

/// The time limit from the last fault until new transactions commit. Elections, timeouts of
/// half-open connections and a discovery with the wrong leader can each take ten ticks, one after
/// the other.
const RECOVERY_MAX: Time = 30_000 * MS;
/// The time limit from recovery until all servers have caught up.
const SETTLING_MAX: Time = 20_000 * MS;
/// The number of new transactions that proves recovery. Fewer may all be from the old leader.
const NEW_TXNS: usize = 20;
/// The maximum number of events in a run. More would indicate an endless message loop.
const EVENTS_MAX: u64 = 3_000_000;

pub struct Outcome {
    pub violation: Option<Violation>,
    pub events: u64,
    pub committed: usize,
    pub epochs: usize,
    pub accidents: u64,
}

impl World {
    pub(crate) fn new(scenario: Scenario, mut rng: Rng, tracing: bool) -> World {
        let nodes = scenario.voters + scenario.observers + scenario.spares;
        let empty = Arc::new(Image::of(&Tree::new(true)));
        let servers = (0..nodes)
            .map(|node| Server {
                id: ServerId(node as i64 + 1),
                disk: Disk::of(Stable::empty(Arc::clone(&empty))),
                data: Data::Own,
                former_disks: Vec::new(),
                copy: None,
                process: None,
                holder: Default::default(),
                incarnation: 0,
                clock_ppm: rng.between(0, 2 * scenario.clock_skew_ppm) as i64
                    - scenario.clock_skew_ppm as i64,
                clock_offset: rng.below(100_000) * MS,
                slow_disk_until: 0,
                crash_in: None,
            })
            .collect();

        let providers = Providers::new(AuthSettings::default()).expect("the default is valid");
        let rules = Rules {
            providers,
            extended_types: true,
            enforce_quota: false.into(),
            close_session_lists_paths: true,
            txn_bytes_max: 2 << 20,
            reconfig_enabled: scenario.reconfigures,
            unused_container_age_max: None,
            quota_warnings: Default::default(),
            metrics: Default::default(),
            tree_limit: Default::default(),
            multi_read: Default::default(),
            extensions: datatree::ops::keeper::Extensions::new(true, 1 << 20),
        };

        let lines = lines(&scenario);
        let membership = members(&scenario, &lines);
        let mut world = World {
            now: 0,
            sequence: 0,
            queue: BinaryHeap::new(),
            rules,
            oracle: Oracle::new(nodes, membership.clone()),
            membership,
            lines,
            // Seeded from a clone, so that the operator takes no draw from the world's generator.
            operator: Rng::new(rng.clone().next_u64()),
            servers,
            network: Network::new(nodes),
            next_dial: 0,
            phase: Phase::Faults,
            phase_since: 0,
            phase_began_with: 0,
            slow_link_until: 0,
            tracing,
            events: 0,
            accidents: 0,
            rng,
            scenario,
        };

        for node in 0..nodes {
            let at = world.rng.below(100) * MS;
            world.schedule(at, Event::Start(node));
            world.schedule(at, Event::Touch(node));
        }

        let first_fault = world.scenario.faults_from;
        world.schedule(first_fault, Event::Nemesis);
        if !world.scenario.accidents.is_empty() {
            world.schedule(first_fault, Event::Accident);
        }
        world.schedule(first_fault, Event::HandOver);
        if world.scenario.reconfigures {
            world.schedule(first_fault, Event::Operator);
        }

        world
    }

    pub(crate) fn schedule(&mut self, at: Time, event: Event) {
        self.sequence += 1;
        self.queue.push(Reverse(Scheduled {
            at: at.max(self.now),
            sequence: self.sequence,
            event,
        }));
    }

    pub(crate) fn trace(&self, line: impl FnOnce() -> String) {
        if self.tracing {
            println!("{:>10.3} ms  {}", self.now as f64 / 1000.0, line());
        }
    }

    /// Runs until a check fails or everything is done.
    pub(crate) fn run(&mut self) -> Outcome {
        while self.phase != Phase::Over && self.oracle.violation.is_none() {
            let Some(event) = self.next_event(Time::MAX) else {
                self.oracle
                    .fail("liveness", "nothing will ever happen again".to_owned());
                break;
            };

            self.events += 1;
            self.happen(event);
            self.advance();
            if self.events > EVENTS_MAX {
                self.oracle
                    .fail("liveness", format!("{EVENTS_MAX} events and no end"));
            }
        }

        Outcome {
            violation: self.oracle.violation.clone(),
            events: self.events,
            committed: self.oracle.truth.committed.len(),
            epochs: self.oracle.leadership.count(),
            accidents: self.accidents,
        }
    }

    /// Advances the time to the next event, unless that comes after `end`.
    pub(crate) fn next_event(&mut self, end: Time) -> Option<Event> {
        if self.queue.peek()?.0.at > end {
            return None;
        }

        let Reverse(next) = self.queue.pop()?;
        self.now = next.at;
        Some(next.event)
    }

    pub(crate) fn happen(&mut self, event: Event) {
        match event {
            Event::Start(node) => self.start(node),
            Event::Timer(node, incarnation) => self.timer(node, incarnation),
            Event::Disk(node, incarnation) => self.disk_done(node, incarnation),
            Event::HalfTick(node, incarnation) => self.half_tick(node, incarnation),
            Event::Work(node, incarnation) => self.work(node, incarnation),
            Event::Flush(node, incarnation) => self.flush(node, incarnation),
            Event::Arrive(wire, from) => self.arrive(wire, from),
            Event::Lane(from, to) => self.lane(from, to),
            Event::Dial(node, incarnation, number) => self.dial(node, incarnation, number),
            Event::StreamLimit(node, incarnation, link) => {
                self.stream_limit(node, incarnation, link);
            }
            Event::Touch(node) => self.touch(node),
            Event::Nemesis => self.nemesis(),
            Event::Accident => self.accident(),
            Event::Copy(node) => self.copy_disk(node),
            Event::WipeLeader(lagging) => self.wipe_leader(lagging),
            Event::Operator => self.operate(),
            Event::HandOver => self.ask_for_hand_over(),
            Event::WriteBehind(node) => self.write_something(node),
            Event::Heal => self.heal(),
        }
    }

    // ---
    // phases --------------------------------------------------------------------------------

    fn enter(&mut self, phase: Phase) {
        self.trace(|| format!("---- {phase:?}"));
        self.phase = phase;
        self.phase_since = self.now;
        self.phase_began_with = self.oracle.truth.committed.len();
    }

    fn advance(&mut self) {
        match self.phase {
            Phase::Faults if self.now >= self.scenario.faults_until => {
                self.end_faults();
                self.enter(Phase::Recovery);
            }
            Phase::Recovery => {
                let new = self.oracle.truth.committed.len() - self.phase_began_with;
                let waiting = (new < NEW_TXNS).then(|| format!("{new} new transactions"));
                match waiting {
                    None => self.enter(Phase::Settling),
                    waiting => self.in_time(waiting, RECOVERY_MAX),
                }
            }
            Phase::Settling => match self.behind() {
                None => {
                    for (node, server) in self.servers.iter().enumerate() {
                        if let Some(process) = &server.process {
                            self.oracle.tree_is_at(node, &process.tree);
                        }
                    }
                    self.enter(Phase::Over);
                }
                waiting => self.in_time(waiting, SETTLING_MAX),
            },
            _ => {}
        }
    }

    fn in_time(&mut self, waiting: Option<String>, limit: Time) {
        let verdict = liveness::in_time(waiting, self.phase_since, self.now, limit);
        self.oracle.note(verdict);
    }

    /// Describes a server that is not serving or has not caught up, if any.
    fn behind(&self) -> Option<String> {
        let all = self.oracle.truth.committed.len();
        let is_behind = |node: &NodeIx| {
            let serves = self.servers[*node]
                .process
                .as_ref()
                .is_some_and(|process| process.serving.is_some());
            (!serves || self.oracle.delivery.position(*node) < all) && !self.is_out(*node)
        };

        let node = (0..self.servers.len()).find(is_behind)?;
        let has = self.oracle.delivery.position(node);
        Some(format!("server {node} has {has} of {all} transactions"))
    }

    /// Whether a non-voting server has accepted a later epoch than the current one. Such a server
    /// cannot join before the next election. A voter in this state triggers an election.
    fn is_out(&self, node: NodeIx) -> bool {
        let server = &self.servers[node];
        let newest = self.oracle.leadership.newest();
        !self.oracle.configs.is_voter(server.id)
            && newest.is_some_and(|epoch| server.disk.stable.accepted > epoch)
    }
}

fn lines(scenario: &Scenario) -> Vec<ServerLine> {
    let nodes = scenario.voters + scenario.observers + scenario.spares;
    let line = |node: usize| {
        let id = node as i64 + 1;
        let is_observer = node >= scenario.voters && node < scenario.voters + scenario.observers;
        ServerLine {
            id: ServerId(id),
            addresses: vec![PeerAddress {
                host: format!("host{id}"),
                quorum_port: 2888,
                election_port: 3888,
            }],
            role: if is_observer {
                membership::Role::Observer
            } else {
                membership::Role::Participant
            },
            client: Some(ListenAddress::new(None, 2181)),
            secure_client: None,
        }
    };

    (0..nodes).map(line).collect()
}

fn members(scenario: &Scenario, lines: &[ServerLine]) -> Membership {
    let members = lines.iter().take(scenario.voters + scenario.observers);
    Membership {
        servers: members.map(|line| (line.id, line.clone())).collect(),
        ..Membership::default()
    }
}
