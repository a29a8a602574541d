//! Sends the same generated operations to two ZooKeeper servers and compares all responses and
//! notifications.
//!
//! `../test_differential.py` runs this program.

mod admin;
mod compare;
mod connection;
mod coverage;
mod defects;
mod deliberate;
mod generate;
mod keeper;
mod play;
mod profile;
mod reply;
mod report;
mod request;
mod rng;
mod script;
mod servers;
mod shrink;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::Parser;
use compare::{Difference, compare};
use coverage::Coverage;
use play::{Player, Timeouts, Transcript};
use profile::Profile;
use report::Report;
use script::Script;
use servers::Server;

#[derive(Parser)]
#[command(args_override_self = true)]
struct Arguments {
    /// The path of `harness/launch`, which starts the servers.
    #[arg(long)]
    launcher: PathBuf,
    /// An empty directory for the servers' files and for the scripts that fail.
    #[arg(long)]
    directory: PathBuf,
    /// A kind of server, or several kinds separated by commas: an ensemble whose first server
    /// leads.
    #[arg(long, default_value = "java")]
    left: String,
    #[arg(long, default_value = "ferrokeeper")]
    right: String,
    /// The configuration of both servers; see `profile.rs`.
    #[arg(long, default_value = "plain")]
    config: String,
    /// The minimum number of operations to send.
    #[arg(long, default_value_t = 10_000)]
    ops: usize,
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Fails unless every operation and error code that the configuration should cover was seen.
    #[arg(long)]
    coverage: bool,
    /// How many distinct differences to shrink.
    #[arg(long, default_value_t = 12)]
    shrinks: usize,
    /// How many scripts to try while shrinking one difference.
    #[arg(long, default_value_t = 400)]
    attempts: usize,
    /// Ignores differences whose first line contains this text, to find the ones that they hide.
    #[arg(long)]
    ignore: Vec<String>,
    /// Plays a script from a file instead of generated ones.
    #[arg(long)]
    replay: Option<PathBuf>,
    /// How often to replay the script, for intermittent differences.
    #[arg(long, default_value_t = 1)]
    times: u64,
    /// Prints the whole transcript of the left server.
    #[arg(long)]
    verbose: bool,
    /// Prints the script of --seed and --config, and exits.
    #[arg(long)]
    print: bool,
    /// Lists the deliberate differences, and exits.
    #[arg(long)]
    deliberate: bool,
    /// Sends the requests that would harm a Java server, to the right server only.
    #[arg(long)]
    defects: bool,
}

impl Arguments {
    fn profile(&self, name: &str) -> Result<Profile> {
        let profile = Profile::named(name).context("no such configuration")?;
        ensure!(
            !profile.extensions || !self.right.contains("java"),
            "Java does not have ClickHouse Keeper's extensions"
        );
        Ok(if self.left.contains(',') {
            profile.of_ensemble()
        } else {
            profile
        })
    }
}

fn main() -> Result<()> {
    let arguments = Arguments::parse();
    if arguments.deliberate {
        for d in deliberate::LIST {
            println!("{}: {}", d.name, d.reason);
        }
        return Ok(());
    }
    if arguments.print {
        let profile = arguments.profile(&arguments.config)?;
        print!("{}", generate::generate(arguments.seed, &profile).to_text());
        return Ok(());
    }
    let mut report = Report::default();
    let completed = if let Some(file) = &arguments.replay {
        replay(&arguments, file, &mut report)
    } else if arguments.defects {
        let launcher = &arguments.launcher;
        let directory = &arguments.directory;
        defects::run(launcher, directory, &arguments.right, &mut report)
    } else {
        compare_generated(&arguments, &mut report)
    };
    completed.and(report.finish())
}

fn replay(arguments: &Arguments, file: &Path, report: &mut Report) -> Result<()> {
    let script = Script::parse(&std::fs::read_to_string(file)?)?;
    let mut comparison = Comparison::start(arguments, &arguments.profile(&script.config)?)?;
    for round in 1..=arguments.times {
        let name = format!("replay-{round}");
        report.record(&name, comparison.check(&name, &script)?);
    }
    Ok(())
}

fn compare_generated(arguments: &Arguments, report: &mut Report) -> Result<()> {
    let profile = arguments.profile(&arguments.config)?;
    let mut comparison = Comparison::start(arguments, &profile)?;
    let initial = initial_difference(&mut comparison.pair)?;
    report.record("initial tree", initial.as_ref().map(describe));

    let mut sent = 0;
    let mut seed = arguments.seed.wrapping_mul(1_000_003);
    while sent < arguments.ops {
        seed += 1;
        let script = generate::generate(seed, &profile);
        sent += script.requests();
        let name = format!("seed-{seed}");
        report.record(&name, comparison.check(&name, &script)?);
    }
    ensure!(sent > 0, "nothing was compared");
    report.record("digests", digest_mismatches(&comparison.pair)?);

    comparison.coverage.print();
    println!("{sent} operations");
    if arguments.coverage {
        let gaps = comparison.coverage.gaps(profile.covers);
        report.record("coverage", (!gaps.is_empty()).then(|| gaps.join("\n")));
    }
    Ok(())
}

/// Plays scripts on a pair of servers, and shrinks those that show a new difference.
struct Comparison<'a> {
    arguments: &'a Arguments,
    pair: Pair,
    coverage: Coverage,
    /// The signatures of the differences that were shrunk.
    shrunk: BTreeSet<String>,
}

impl<'a> Comparison<'a> {
    fn start(arguments: &'a Arguments, profile: &Profile) -> Result<Self> {
        Ok(Comparison {
            arguments,
            pair: Pair::start(arguments, profile)?,
            coverage: Coverage::default(),
            shrunk: BTreeSet::new(),
        })
    }

    /// If the servers differ, saves the script as `name`.script and returns a description of the
    /// difference.
    fn check(&mut self, name: &str, script: &Script) -> Result<Option<String>> {
        let played = self.pair.play(script, LONG_TIMEOUTS)?;
        self.coverage.add(&played.left);
        if self.arguments.verbose {
            print_transcript(&played.left);
        }
        let Some(mut difference) = played.difference else {
            return Ok(None);
        };
        // Saved and logged first, because shrinking may outlast the test's timeout.
        let file = self.arguments.directory.join(format!("{name}.script"));
        std::fs::write(&file, script.to_text())?;
        eprintln!("{name}: {}", describe(&difference));

        let mut shrunk = String::new();
        if self.shrunk.len() < self.arguments.shrinks
            && self.shrunk.insert(difference.signature.clone())
        {
            shrunk = self.shrink(script, &mut difference).to_text();
            std::fs::write(&file, &shrunk)?;
        }
        let difference = describe(&difference);
        let file = file.display();
        Ok(Some(format!("{difference}script: {file}\n{shrunk}")))
    }

    /// Updates `difference` to what the shrunk script shows.
    fn shrink(&mut self, script: &Script, difference: &mut Difference) -> Script {
        shrink::shrink(script, self.arguments.attempts, |candidate| {
            match self
                .pair
                .play(candidate, SHORT_TIMEOUTS)
                .map(|p| p.difference)
            {
                Ok(Some(found)) if found.signature == difference.signature => {
                    *difference = found;
                    true
                }
                _ => false,
            }
        })
    }
}

fn describe(difference: &Difference) -> String {
    format!("{}\n{}", difference.signature, difference.report)
}

/// Generous enough for a loaded machine. A later response counts as missing.
const LONG_TIMEOUTS: Timeouts = Timeouts {
    reply: Duration::from_secs(30),
    close: Duration::from_secs(15),
};
/// Shorter, because missing responses are common while shrinking.
const SHORT_TIMEOUTS: Timeouts = Timeouts {
    reply: Duration::from_secs(3),
    close: Duration::from_secs(2),
};

struct Pair {
    left: Server,
    right: Server,
    ignored: Vec<String>,
    extensions: bool,
    played: u64,
}

struct Played {
    left: Transcript,
    difference: Option<Difference>,
}

impl Pair {
    fn start(arguments: &Arguments, profile: &Profile) -> Result<Pair> {
        let directory = |side| arguments.directory.join(side);
        Ok(Pair {
            left: Server::start(
                &arguments.left,
                &arguments.launcher,
                directory("left"),
                profile,
            )?,
            right: Server::start(
                &arguments.right,
                &arguments.launcher,
                directory("right"),
                profile,
            )?,
            ignored: arguments.ignore.clone(),
            extensions: profile.extensions,
            played: 0,
        })
    }

    /// Resets both servers to the same state, restarting them if that fails, and plays the script
    /// on both at the same time.
    fn play(&mut self, script: &Script, timeouts: Timeouts) -> Result<Played> {
        let (left_base, right_base) = match self.level() {
            Ok(base) => base,
            Err(e) => {
                eprintln!("restarting both servers: {e:#}");
                self.left.restart()?;
                self.right.restart()?;
                self.level()?
            }
        };
        // In an ensemble, each script rotates the clients to different members.
        self.played += 1;
        let turn = self.played;
        let play = |server: &mut Server, base, has_model| {
            let addresses = server.addresses(turn);
            Player::new(addresses, server.admins(), base, timeouts)
                .with_model(has_model)
                .play(script)
        };
        let (left, right) = std::thread::scope(|scope| {
            let right = scope.spawn(|| play(&mut self.right, right_base, false));
            (
                play(&mut self.left, left_base, self.extensions),
                right.join(),
            )
        });
        let right = right.map_err(|_| anyhow::anyhow!("the right player panicked"))?;
        Ok(match (left, right) {
            (Ok(left), Ok(right)) => Played {
                difference: compare(&left, &right, &self.ignored),
                left,
            },
            (left, right) => {
                let side = |name: &str, failure: Option<&anyhow::Error>, server: &mut Server| {
                    failure.map_or(String::new(), |e| {
                        let ended = server
                            .check()
                            .err()
                            .map_or(String::new(), |e| format!(" ({e:#})"));
                        format!("{name} failed: {e:#}{ended} ")
                    })
                };
                let signature = side("left", left.as_ref().err(), &mut self.left)
                    + &side("right", right.as_ref().err(), &mut self.right);
                let report = "  a server no longer serves\n".to_string();
                let left = left.unwrap_or(Transcript { steps: Vec::new() });
                Played {
                    left,
                    difference: Some(Difference { signature, report }),
                }
            }
        })
    }

    /// Aligns both servers, and returns the zxids that the next script starts from.
    fn level(&mut self) -> Result<(i64, i64)> {
        admin::level(self.left.admin()?, self.right.admin()?)
    }
}

/// Each server's tree must have matched the digests in its own transactions.
fn digest_mismatches(pair: &Pair) -> Result<Option<String>> {
    for server in [&pair.left, &pair.right] {
        let count = server.digest_mismatches()?;
        if count > 0 && server.has_reliable_digests() {
            return Ok(Some(format!("{}: {count} digest mismatches", server.kind)));
        }
    }
    Ok(None)
}

/// Compares the trees of two new servers, before the first script.
fn initial_difference(pair: &mut Pair) -> Result<Option<Difference>> {
    let empty = Script {
        config: String::new(),
        steps: Vec::new(),
    };
    let mut transcripts = Vec::new();
    for server in [&mut pair.left, &mut pair.right] {
        let addresses = server.addresses(0);
        let epoch = server.admin()?.zxid & !0xffff_ffff;
        transcripts
            .push(Player::new(addresses, server.admins(), epoch, LONG_TIMEOUTS).play(&empty)?);
    }
    Ok(compare(&transcripts[0], &transcripts[1], &[]))
}

fn print_transcript(transcript: &Transcript) {
    for (number, step) in transcript.steps.iter().enumerate() {
        for entry in step {
            println!(
                "{number} client {} {} {}\n      {}",
                entry.client, entry.op, entry.cause, entry.text
            );
        }
    }
}
