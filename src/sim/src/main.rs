//! Runs seeds until one fails.
//!
//! ```text
//! sim --seeds 0..10000            each of them; ends with 1 and prints the first that fails
//! sim --seed 77 --trace           one, with every step
//!     --servers 3                 the number of voters, overriding the seed
//!     --operator                  with reconfigurations in some seeds
//!     --bug AckBeforeDurable      with an injected bug; `--bug all` names a seed that finds each
//!                                 (as `compat-tests/with-bugs sim`, which adds the wrong code)
//!
//! sim --real --seeds 0..100       servers as they ship, in simulated time; a process for each seed
//!     --accidents                 only the seeds with wiped, damaged or foreign disks and lost
//!                                 quorums
//!     --failovers                 only the seeds with elections that clients must not notice, or
//!                                 that must not happen
//!     --observer-masters          only the seeds in which a follower serves an observer
//!     --procedures                worlds in which an operator follows the handbook's recoveries
//! ```

use std::ops::Range;
use std::process::ExitCode;
use std::time::Instant;

use base::injected_bug::{HAS_BUGS, InjectedBug, NO_BUGS};
use clap::Parser;
use sim::Options;
use sim::real::seeds::{Search, run_world_if_asked};

#[derive(Parser)]
struct Args {
    /// A range of seeds, the end not included.
    #[arg(long, value_parser = range, conflicts_with = "seed")]
    seeds: Option<(u64, u64)>,
    #[arg(long)]
    seed: Option<u64>,
    /// Prints every step.
    #[arg(long)]
    trace: bool,
    /// The number of voters.
    #[arg(long)]
    servers: Option<usize>,
    /// Reconfigures the ensemble in some seeds.
    #[arg(long)]
    operator: bool,
    /// Injects a bug into the servers. Needs `compat-tests/with-bugs` in place of `cargo`.
    #[arg(long)]
    bug: Option<String>,
    /// Whole servers, with the code that ships.
    #[arg(long, conflicts_with_all = ["servers", "operator"])]
    real: bool,
    /// Only the seeds with wiped, damaged or foreign disks and lost quorums.
    #[arg(long, requires = "real")]
    accidents: bool,
    /// Only the seeds with elections that clients must not notice, or that must not happen.
    #[arg(long, requires = "real")]
    failovers: bool,
    /// Only the seeds in which a follower serves an observer.
    #[arg(long, requires = "real")]
    observer_masters: bool,
    /// Other worlds, in which an operator follows the handbook's recoveries.
    #[arg(long, requires = "real")]
    #[arg(conflicts_with_all = ["bug", "accidents", "failovers", "observer_masters"])]
    procedures: bool,
    /// Goes on after a failure, and counts them.
    #[arg(long)]
    keep_going: bool,
}

impl Args {
    /// The options that are needed, besides the seed, to replay a run.
    fn more(&self) -> String {
        let mut more = String::new();
        if self.operator {
            more += "--operator ";
        }
        if self.procedures {
            more += "--procedures ";
        }
        if let Some(servers) = self.servers {
            more += &format!("--servers {servers} ");
        }
        if let Some(bug) = &self.bug {
            more += &format!("--bug {bug} ");
        }
        more
    }
}

fn range(text: &str) -> Result<(u64, u64), String> {
    let wrong = || format!("{text}: expected two numbers, as in 0..1000");
    let (from, to) = text.split_once("..").ok_or_else(wrong)?;
    let number = |text: &str| text.parse().map_err(|_| wrong());
    Ok((number(from)?, number(to)?))
}

fn named(name: &str, is_real: bool) -> Result<InjectedBug, String> {
    match InjectedBug::named(name) {
        None => Err(format!("{name} is none of {:?}", InjectedBug::OF_PROTOCOL)),
        Some(bug) if !is_real && InjectedBug::OF_SERVERS.contains(&bug) => {
            Err(format!("{name} is a bug of real servers: --real"))
        }
        Some(bug) => Ok(bug),
    }
}

/// For each injected bug, prints the first seed that detects the bug, and the violation.
fn detect_all_bugs(seeds: Range<u64>, is_real: bool) -> ExitCode {
    std::panic::set_hook(Box::new(|_| {}));
    let bugs = if is_real {
        InjectedBug::OF_SERVERS
    } else {
        InjectedBug::OF_PROTOCOL
    };

    let mut passed = 0;
    let mut missed = 0;
    for bug in bugs {
        let name = format!("{bug:?}");
        let caught = if is_real {
            let search = Search {
                bug: Some(*bug),
                ..Search::default()
            };
            search.run(seeds.clone()).failures.into_iter().next()
        } else {
            first_detecting_seed(seeds.clone(), *bug)
        };
        match caught {
            Some((seed, what)) => {
                passed += 1;
                println!("{name}: seed {seed}: {what}");
            }
            None => {
                missed += 1;
                println!("{name}: not detected");
            }
        }
    }

    println!("bugs: {passed} passed, {missed} failed");
    match missed {
        0 => ExitCode::SUCCESS,
        _ => ExitCode::FAILURE,
    }
}

fn first_detecting_seed(mut seeds: Range<u64>, bug: InjectedBug) -> Option<(u64, String)> {
    let options = Options {
        bug: Some(bug),
        operator: bug.needs_reconfig(),
        ..Options::default()
    };
    seeds.find_map(|seed| Some((seed, sim::run(seed, options).violation?.to_string())))
}

fn run_real(seeds: Range<u64>, bug: Option<InjectedBug>, args: &Args) -> ExitCode {
    let search = Search {
        arguments: &[],
        procedures: args.procedures,
        bug,
        only_accidents: args.accidents,
        only_failovers: args.failovers,
        only_observer_masters: args.observer_masters,
        traces: args.trace,
        keeps_going: args.keep_going,
    };

    let began = Instant::now();
    let found = search.run(seeds);
    let passed = found.passed;
    let failed = found.failures.len();

    if let Some((seed, what)) = found.failures.first() {
        println!("seed {seed} failed: {what}");
        println!(
            "replay it with: sim --real {}--seed {seed} --trace",
            args.more()
        );
    }
    println!(
        "{passed} seeds in {:.1} s, {} with an operator: {}",
        began.elapsed().as_secs_f64(),
        found.reconfigured,
        found.stats
    );
    for (name, seeds) in &found.reached {
        println!("{seeds} seeds reached: {name}");
    }

    println!("sim: {passed} passed, {failed} failed");
    match failed {
        0 if passed > 0 => ExitCode::SUCCESS,
        _ => ExitCode::FAILURE,
    }
}

fn main() -> ExitCode {
    run_world_if_asked();
    let args = Args::parse();
    let (from, to) = match args.seed {
        Some(seed) => (seed, seed + 1),
        None => args.seeds.unwrap_or((0, 1000)),
    };

    if args.bug.is_some() && !HAS_BUGS {
        eprintln!("{NO_BUGS}");
        return ExitCode::FAILURE;
    }
    if args.bug.as_deref() == Some("all") {
        return detect_all_bugs(from..to, args.real);
    }

    let bug = args.bug.as_ref().map(|name| named(name, args.real));
    let bug = match bug.transpose() {
        Ok(bug) => bug,
        Err(why) => {
            eprintln!("{why}");
            return ExitCode::FAILURE;
        }
    };

    if args.real {
        return run_real(from..to, bug, &args);
    }

    let began = Instant::now();
    let options = Options {
        servers: args.servers,
        operator: args.operator,
        trace: args.trace,
        bug,
    };
    // A panic counts as an ordinary failure. Its location is only useful with a trace.
    if !args.trace && args.seed.is_none() {
        std::panic::set_hook(Box::new(|_| {}));
    }

    let mut failed = 0u64;
    let mut events = 0;
    let mut committed = 0;
    let mut epochs = 0;
    let mut ran = 0;
    let mut accidents = 0;
    for seed in from..to {
        ran += 1;
        let outcome = sim::run(seed, options);
        events += outcome.events;
        committed += outcome.committed;
        epochs += outcome.epochs;
        accidents += outcome.accidents;
        if let Some(violation) = outcome.violation {
            failed += 1;
            println!("seed {seed} failed: {violation}");
            if !args.keep_going {
                println!("replay it with: sim {}--seed {seed} --trace", args.more());
                break;
            }
        }
    }

    let took = began.elapsed().as_secs_f64();
    println!(
        "{ran} seeds in {took:.1} s: {events} events, {committed} transactions, {epochs} epochs, {accidents} accidents"
    );
    println!("sim: {} passed, {failed} failed", ran - failed);
    match failed {
        0 => ExitCode::SUCCESS,
        _ => ExitCode::FAILURE,
    }
}
