//! Whole ensembles of the production server, in one process and in simulated time. Each server is a
//! call of `server::run_until`, with all its threads, tokio and RocksDB. Only the operating system
//! is simulated (`system`), so the server has no second code path. One thread runs at a time, and
//! may be preempted before every lock.
//!
//! The simulator kills and freezes servers, cuts their power (`system::media`), partitions the
//! network, skews clocks, and makes disks hang, fail or fill up. Links become slow, narrow or cut
//! in one direction (`sessions`). The clients check that each response matches the committed state
//! at its zxid, that watches fire once and on time, that writes persist, once and in order, and
//! that no client outlives its session.
//!
//! The world is one more thread. At each `STEP` the world injects faults, moves bytes between the
//! servers, compares what they have applied, and runs the clients. Each world needs its own process
//! (`seeds`), because killed servers leak their threads and memory.
//!
//! `procedures` is a second kind of world, in which an operator follows the handbook's recoveries.

#![allow(clippy::disallowed_methods)]

#[macro_use]
mod trace;

mod accidents;
mod client_driver;
mod clients;
mod directories;
mod failover;
mod history;
mod hooks;
mod kind;
mod nemesis;
mod operator;
mod procedures;
mod relays;
mod scenario;
pub mod seeds;
mod servers;
mod sessions;
mod side_workloads;
mod system;
#[cfg(test)]
mod tests;
mod wires;

use base::ids::Epoch;
use base::injected_bug::{self, InjectedBug};
use base::rng::Rng;
use client_driver::ClientDriver;
use clients::Passwords;
use kind::Kind;
use operator::Operator;
use scenario::{Fault, Scenario};
use servers::Node;
use side_workloads::SideWorkload;
use system::threads;
use wires::Wires;

use crate::checkers::{Verdict, Violation, ephemerals, linearizability, liveness, violated};
use crate::truth::Truth;
use crate::workload::{History, Leave, MS, Role, Time};

const STEP: Time = 2 * MS;
/// Time limits: from the last fault until a write succeeds through every server, and from then
/// until all clients and sessions are gone.
const RECOVERY_MAX: Time = 60_000 * MS;
const LEAVING_MAX: Time = 30_000 * MS;

const CLIENT_PORT: u16 = 2181;
const QUORUM_PORT: u16 = 2888;
const ELECTION_PORT: u16 = 3888;
const OBSERVER_MASTER_PORT: u16 = 2190;
const ADMIN_PORT: u16 = 8080;
/// The operator's name and password.
const SUPER: &str = "super:secret";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Faults,
    Recovery,
    Leaving,
}

struct World {
    now: Time,
    rng: Rng,
    scenario: Scenario,
    nodes: Vec<Node>,
    wires: Wires,
    drivers: Vec<ClientDriver>,
    passwords: Passwords,
    operator: Operator,
    side_workloads: Vec<SideWorkload>,
    truth: Truth,
    history: History,
    /// The newest epoch of any server.
    newest: Epoch,
    /// How many snapshots the servers have installed from a leader or a backup.
    snapshots: u64,
    phase: Phase,
    since: Time,
    nemesis_at: Time,
    /// The next fault, if the previous fault chose one as its follow-up.
    planned: Option<Fault>,
    heal_at: Option<Time>,
    /// Set in a calm scenario once all servers are serving. From then on no server may stop
    /// serving.
    must_serve: bool,
    /// Whether all servers of a calm scenario have served, and so the disturbance has begun.
    has_begun: bool,
    round: Option<failover::Round>,
    sessions: sessions::SessionChecker,
    /// Some member would take more than the failure timeout to suspect a leader.
    detects_slowly: bool,
    /// Whether [`holders`](crate::checkers::holders) applies.
    keeps_one_holder: bool,
}

/// Runs one world, prints the result, and exits: with status 0 if there was no violation.
fn run(seed: u64, traces: bool, bug: Option<InjectedBug>) -> ! {
    let mut rng = Rng::new(seed);
    let scenario = Scenario::of(&mut rng);
    injected_bug::inject(bug);
    hooks::shrink_by(scenario.shrinks_by);
    hooks::slow_down_by(scenario.cpu_slowdown);
    begin(rng.fork(), scenario.preemptions, traces);

    let mut world = World::new(scenario, rng);
    let verdict = world.run();
    let stats = seeds::RunStats {
        simulated_ms: world.now / MS,
        txns: world.truth.committed.len() as u64,
        epochs: world.newest.0 as u64,
        snapshots: world.snapshots,
    };
    end(&verdict, &stats)
}

/// Makes this process a world, and the calling thread its first thread.
fn begin(rng: Rng, preemptions: u64, traces: bool) {
    leave_on_panic();
    // An interrupted run may have had the same process id.
    let _ = std::fs::remove_dir_all(directories::of_world(std::process::id()));
    base::hooks::register(&hooks::Hooks);

    // Read before the world begins, so that this machine's zone files have no part in a run.
    base::timestamp::local_zone();
    threads::begin(rng, preemptions);
    trace::begin(traces);
}

/// Prints the result of a world for `seeds`, and exits.
fn end(verdict: &Verdict, stats: &seeds::RunStats) -> ! {
    match verdict {
        Ok(()) => {
            for name in hooks::reached() {
                print!("\n{}{name}", seeds::REACHED);
            }
            println!("\n{stats}");
        }
        Err(violation) => trace::print(violation),
    }
    leave(verdict.is_err().into())
}

fn leave_on_panic() {
    std::panic::set_hook(Box::new(|panic| {
        trace::print(panic);
        leave(1)
    }));
}

/// Exits immediately, because the state of killed servers cannot be torn down cleanly.
fn leave(status: i32) -> ! {
    // SAFETY: no code runs after this.
    unsafe { libc::_exit(status) }
}

impl World {
    fn new(scenario: Scenario, mut rng: Rng) -> World {
        let mut world = World {
            now: 0,
            operator: Operator::new(scenario.voters, scenario.observers, rng.fork()),
            nodes: Vec::new(),
            wires: Wires::default(),
            drivers: Vec::new(),
            passwords: Passwords::new(),
            side_workloads: Vec::new(),
            truth: Truth::default(),
            history: History::default(),
            newest: Epoch(0),
            snapshots: 0,
            phase: Phase::Faults,
            since: 0,
            nemesis_at: 1500 * MS,
            planned: None,
            heal_at: None,
            must_serve: false,
            has_begun: false,
            round: None,
            sessions: Default::default(),
            detects_slowly: scenario.detects_slowly,
            keeps_one_holder: scenario.is_seamless && scenario.kind != Kind::Restore,
            rng,
            scenario,
        };

        world.truth.restarts_xids = world.scenario.behaviour.restarts_xids
            || world.scenario.kind == Kind::HostileClients
            || world.scenario.has(Fault::HostileClient);
        world.history.effects.has_local_refusals = world.scenario.may_run_out_of_space();
        trace!("{:?}", world.scenario);

        for _ in 0..world.scenario.servers() {
            world.add_server();
        }
        for _ in 0..world.scenario.clients {
            world.add_client(Role::Worker);
        }
        for _ in 0..world.scenario.holders {
            world.add_client(Role::Holder);
        }

        if world.scenario.kind == Kind::Sessions {
            for driver in world
                .drivers
                .iter_mut()
                .rev()
                .take(world.scenario.holders / 2)
            {
                driver.client.timeout_ms = sessions::LONG_TIMEOUT_MS;
            }
        }
        world
    }

    /// Runs until a check fails or everything is done.
    fn run(&mut self) -> Verdict {
        while !self.advance()? {
            self.now += STEP;
            threads::sleep(self.now.saturating_sub(threads::now()));

            self.poll_servers()?;
            self.compare_trees()?;
            self.follow_accidents()?;
            self.follow_round()?;
            self.check_sessions()?;

            self.nemesis();
            self.wires
                .pass(self.now, self.scenario.link_delay, &mut self.rng);
            self.operate();
            self.reap_side_workloads()?;
            for driver in 0..self.drivers.len() {
                self.drive_client(driver)?;
            }
        }

        if hooks::reached().contains("tree differs") {
            return violated(
                "history",
                "a server has repaired a tree that differed".to_owned(),
            );
        }

        match self.scenario.kind {
            // A restore rolls back acknowledged writes.
            Kind::Restore => Ok(()),
            _ => linearizability::check(&self.history.operations).map(drop),
        }
    }

    fn enter(&mut self, phase: Phase) {
        trace!("---- {phase:?}");
        self.phase = phase;
        self.since = self.now;
    }

    /// Enters the next phase when the current one is complete. Returns true when the run is over.
    fn advance(&mut self) -> Result<bool, Violation> {
        let (waiting, limit) = match self.phase {
            Phase::Faults => {
                let waits = self.scenario.kind != Kind::Faults && !self.side_workloads.is_empty();
                let is_disturbed = self.round.is_some()
                    || (self.scenario.kind == Kind::Sessions && self.now < self.nemesis_at - STEP);

                let is_over = self.now >= self.scenario.faults_until && !waits && !is_disturbed;
                if is_over {
                    if self.scenario.kind != Kind::Faults && !self.has_begun {
                        violated("calm", "the servers have not begun to serve".to_owned())?;
                    }
                    self.end_faults();
                    self.enter(Phase::Recovery);
                    (0..self.nodes.len()).for_each(|node| self.add_client(Role::Probe(node)));
                }
                return Ok(false);
            }
            Phase::Recovery => {
                let waits = |c: &&ClientDriver| {
                    matches!(c.client.role, Role::Probe(_)) && !c.client.is_done
                };
                let waiting = self.drivers.iter().find(waits);
                let waiting = waiting.map(|c| format!("no write: {:?}", c.client.role));
                let waits_for_members = self.scenario.reconfigures && !self.has_first_members();
                let waiting = if waits_for_members {
                    Some("the members of the beginning are not back".to_owned())
                } else {
                    waiting
                };

                if waiting.is_none() {
                    self.leave();
                    self.enter(Phase::Leaving);
                }
                (waiting, RECOVERY_MAX)
            }
            Phase::Leaving => {
                let waiting = self.pending_work();
                if waiting.is_none() {
                    ephemerals::all_gone(&self.truth)?;
                    return Ok(true);
                }
                (waiting, LEAVING_MAX)
            }
        };

        liveness::in_time(waiting, self.since, self.now, limit)?;
        Ok(false)
    }

    fn leave(&mut self) {
        for driver in &mut self.drivers {
            let client = &mut driver.client;
            let properly = client.timeout_ms >= sessions::LONG_TIMEOUT_MS
                || (client.role == Role::Worker && self.rng.chance(600));
            client.leaving = Some(if properly {
                Leave::Properly
            } else {
                Leave::Vanish
            });
            client.is_done &= client.role == Role::Worker;
            driver.wakes_at = Some(self.now);
            driver.is_protected = false;
        }
    }

    /// Describes a remaining client or session, or a server that has not caught up, if any.
    fn pending_work(&self) -> Option<String> {
        if let Some(at) = self.drivers.iter().position(|c| !c.client.is_done) {
            return Some(format!("client {} is there", at + 1));
        }
        let sessions = self.truth.tree.sessions().count();
        if sessions > 0 {
            return Some(format!("{sessions} sessions live"));
        }
        let last = self.truth.last();
        let behind = self.nodes.iter().position(|node| node.compared < last);
        behind.map(|at| format!("server {} has not applied {last}", at + 1))
    }
}
