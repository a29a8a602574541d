//! Runs seeds, each in a process of its own. That process is this program again, with the seed in its environment.

use std::fmt;
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};

use parking_lot::Mutex;

use super::directories;
use super::scenario::Scenario;
use crate::mistake::Mistake;
use crate::sim::rng::Rng;

const SEED: &str = "SIM_WORLD_SEED";
const MISTAKE: &str = "SIM_WORLD_MISTAKE";
const TRACE: &str = "SIM_WORLD_TRACE";
/// A world whose threads wait in a call that is not simulated would never end.
const HANGS_AFTER_S: u32 = 300;

/// How worlds are run.
#[derive(Clone, Copy, Default)]
pub struct Search<'a> {
    /// With these arguments this program calls [`run_world_if_asked`].
    pub arguments: &'a [&'a str],
    /// Seeds whose worlds cannot show it are left out.
    pub mistake: Option<Mistake>,
    pub traces: bool,
    /// Prints each failure, and goes on.
    pub keeps_going: bool,
}

#[derive(Default)]
pub struct Found {
    pub passed: u64,
    /// In so many of these an operator changed the members.
    pub reconfigured: u64,
    pub figures: Figures,
    /// The seeds in their order, and what went wrong in each.
    pub failures: Vec<(u64, String)>,
}

/// What happened in one world, or in many.
#[derive(Debug, Default)]
pub struct Figures {
    pub simulated_ms: u64,
    pub txns: u64,
    pub epochs: u64,
    pub snapshots: u64,
}

impl fmt::Display for Figures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} ms simulated, {} transactions, {} epochs, {} snapshots",
            self.simulated_ms, self.txns, self.epochs, self.snapshots
        )
    }
}

impl Figures {
    /// Adds the figures that a world has printed.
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

/// Returns only if this process was not started for a world.
pub fn run_world_if_asked() {
    let variable = |name| std::env::var(name).ok();
    let Some(seed) = variable(SEED).and_then(|seed| seed.parse().ok()) else {
        return;
    };
    let mistake = variable(MISTAKE).and_then(|name| Mistake::named(&name));
    let traces = variable(TRACE).is_some_and(|traces| traces == "true");
    // SAFETY: the call has no precondition.
    unsafe { libc::alarm(HANGS_AFTER_S) };
    // The stack of a new thread lies at the same address whatever the environment holds.
    let _ = std::thread::spawn(move || super::run(seed, traces, mistake)).join();
}

impl Search<'_> {
    /// Runs a world on each core, until one fails.
    pub fn run(&self, seeds: impl Iterator<Item = u64> + Send) -> Found {
        let worlds = seeds.map(|seed| (seed, Scenario::of(&mut Rng::new(seed))));
        let worlds = worlds.filter(|(_, world)| self.mistake.is_none_or(|m| world.can_show(m)));
        let (worlds, found) = (Mutex::new(worlds), Mutex::new(Found::default()));
        let next = || match self.keeps_going || found.lock().failures.is_empty() {
            true => worlds.lock().next(),
            false => None,
        };
        let work = || {
            while let Some((seed, scenario)) = next() {
                let outcome = self.run_one(seed);
                let mut found = found.lock();
                match outcome {
                    Ok(said) => {
                        found.passed += 1;
                        found.reconfigured += u64::from(scenario.reconfigures);
                        found.figures.add(said.lines().last().unwrap_or_default());
                    }
                    Err(what) => {
                        if self.keeps_going {
                            println!("seed {seed} ({:?}) failed: {what}", scenario.plot);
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

    /// What the world has printed.
    fn run_one(&self, seed: u64) -> Result<String, String> {
        let mut command = Command::new("/proc/self/exe");
        command.args(self.arguments).env(SEED, seed.to_string());
        command.envs(self.mistake.map(|m| (MISTAKE, format!("{m:?}"))));
        command.env(TRACE, self.traces.to_string());
        if !self.traces {
            command.stdout(Stdio::piped());
        }
        // SAFETY: a plain system call. parking_lot and RocksDB derive some choices from addresses, so those must not be random.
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
        let said = String::from_utf8_lossy(&ended.stdout).trim().to_owned();
        match ended.status.code() {
            Some(0) => Ok(said),
            Some(_) => Err(said),
            None => Err(format!("{} {said}", ended.status)),
        }
    }
}
