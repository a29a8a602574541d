//! Runs each seed in its own process, by re-executing this program with the seed in the
//! environment.

use std::collections::BTreeMap;
use std::fmt;
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};

use base::injected_bug::InjectedBug;
use base::rng::Rng;
use parking_lot::Mutex;

use super::directories;
use super::kind::Kind;
use super::procedures::{self, Procedure};
use super::scenario::Scenario;

const SEED: &str = "SIM_WORLD_SEED";
const BUG: &str = "SIM_WORLD_BUG";
const PROCEDURES: &str = "SIM_WORLD_PROCEDURES";
const TRACE: &str = "SIM_WORLD_TRACE";
/// The prefix of the lines in which a world lists the rare branches that it reached.
pub(super) const REACHED: &str = "reached: ";
/// A watchdog timeout, because a world whose threads block in a call that is not simulated would
/// never end.
const HANGS_AFTER_S: u32 = 300;

/// Options for running seeds.
#[derive(Clone, Copy, Default)]
pub struct Search<'a> {
    /// The command-line arguments that make this program call [`run_world_if_asked`].
    pub arguments: &'a [&'a str],
    /// Searches the recovery procedures. The bug and the filters below do not apply to those.
    pub procedures: bool,
    /// The bug to inject. Seeds that are unlikely to expose the bug are skipped.
    pub bug: Option<InjectedBug>,
    /// Skips the seeds in which no member loses its data or brings foreign data.
    pub only_accidents: bool,
    /// Skips the seeds other than those of plain failovers, slow machines and disturbed sessions.
    pub only_failovers: bool,
    /// Skips the seeds in which no follower serves an observer.
    pub only_observer_masters: bool,
    pub traces: bool,
    /// Prints each failure and continues.
    pub keeps_going: bool,
}

#[derive(Default)]
pub struct Found {
    pub passed: u64,
    /// How many of the passed worlds had reconfigurations.
    pub reconfigured: u64,
    pub stats: RunStats,
    /// For each name of `base::hooks::reached`, how many of the passed worlds reached that branch.
    pub reached: BTreeMap<String, u64>,
    /// The failed seeds in ascending order, each with its output.
    pub failures: Vec<(u64, String)>,
}

/// Statistics of one world, or summed over many.
#[derive(Debug, Default)]
pub struct RunStats {
    pub simulated_ms: u64,
    pub txns: u64,
    pub epochs: u64,
    pub snapshots: u64,
}

impl fmt::Display for RunStats {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} ms simulated, {} transactions, {} epochs, {} snapshots",
            self.simulated_ms, self.txns, self.epochs, self.snapshots
        )
    }
}

impl RunStats {
    /// Adds the statistics that a world printed.
    fn add(&mut self, line: &str) {
        let numbers = line.split(' ').filter_map(|word| word.parse::<u64>().ok());
        let sums = [
            &mut self.simulated_ms,
            &mut self.txns,
            &mut self.epochs,
            &mut self.snapshots,
        ];
        for (sum, number) in sums.into_iter().zip(numbers) {
            *sum += number;
        }
    }
}

/// Runs a world and exits if this process was started for one. Otherwise returns.
pub fn run_world_if_asked() {
    let variable = |name| std::env::var(name).ok();
    let Some(seed) = variable(SEED).and_then(|seed| seed.parse().ok()) else {
        return;
    };

    let bug = variable(BUG).and_then(|name| InjectedBug::named(&name));
    let traces = variable(TRACE).is_some_and(|traces| traces == "true");
    let searches_procedures = variable(PROCEDURES).is_some();
    nix::unistd::alarm::set(HANGS_AFTER_S);
    // A new thread's stack has the same address regardless of the size of the environment.
    let world = std::thread::spawn(move || {
        if searches_procedures {
            procedures::run(seed, traces)
        } else {
            super::run(seed, traces, bug)
        }
    });
    let _ = world.join();
}

impl Search<'_> {
    /// Runs one world per core at a time, until one fails.
    pub fn run(&self, seeds: impl Iterator<Item = u64> + Send) -> Found {
        let worlds = seeds.map(|seed| (seed, Scenario::of(&mut Rng::new(seed))));
        let worlds = worlds.filter(|(_, world)| self.bug.is_none_or(|bug| world.can_expose(bug)));
        let worlds = worlds.filter(|(_, world)| !self.only_accidents || world.has_accidents());
        let is_failover =
            |world: &Scenario| matches!(world.kind, Kind::Failover | Kind::Slow | Kind::Sessions);
        let worlds = worlds.filter(|(_, world)| !self.only_failovers || is_failover(world));
        let worlds =
            worlds.filter(|(_, world)| !self.only_observer_masters || world.has_observer_master());

        let worlds = Mutex::new(worlds);
        let found = Mutex::new(Found::default());
        let next = || {
            if self.keeps_going || found.lock().failures.is_empty() {
                worlds.lock().next()
            } else {
                None
            }
        };

        let work = || {
            while let Some((seed, scenario)) = next() {
                let outcome = self.run_one(seed);
                let mut found = found.lock();
                match outcome {
                    Ok(output) => {
                        found.passed += 1;
                        found.reconfigured += u64::from(!self.procedures && scenario.reconfigures);
                        found.stats.add(output.lines().last().unwrap_or_default());
                        for name in output.lines().filter_map(|line| line.strip_prefix(REACHED)) {
                            *found.reached.entry(name.to_owned()).or_default() += 1;
                        }
                    }
                    Err(what) => {
                        if self.keeps_going && self.procedures {
                            let procedure = Procedure::of(&mut Rng::new(seed));
                            println!("seed {seed} ({procedure:?}) failed: {what}");
                        } else if self.keeps_going {
                            println!("seed {seed} ({:?}) failed: {what}", scenario.kind);
                        }
                        found.failures.push((seed, what));
                    }
                }
            }
        };

        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        std::thread::scope(|scope| (0..cores).for_each(|_| drop(scope.spawn(work))));
        let mut found = found.into_inner();
        found.failures.sort();
        found
    }

    /// Runs one seed and returns the world's output.
    fn run_one(&self, seed: u64) -> Result<String, String> {
        let mut command = Command::new("/proc/self/exe");
        command.args(self.arguments).env(SEED, seed.to_string());
        command.envs(self.bug.map(|bug| (BUG, format!("{bug:?}"))));
        command.envs(self.procedures.then_some((PROCEDURES, "true")));
        command.env(TRACE, self.traces.to_string());
        if !self.traces {
            command.stdout(Stdio::piped());
        }

        // SAFETY: a plain system call. parking_lot and RocksDB derive some choices from addresses,
        // so those must not be random.
        unsafe {
            command.pre_exec(|| {
                libc::personality(libc::ADDR_NO_RANDOMIZE as libc::c_ulong);
                Ok(())
            });
        }

        let world = command.spawn().expect("this program can be started");
        let directory = directories::of_world(world.id());
        let ended = world.wait_with_output().expect("it is our own child");
        let _ = std::fs::remove_dir_all(directory);

        let output = String::from_utf8_lossy(&ended.stdout).trim().to_owned();
        match ended.status.code() {
            Some(0) => Ok(output),
            Some(_) => Err(output),
            None => Err(format!("{} {output}", ended.status)),
        }
    }
}
