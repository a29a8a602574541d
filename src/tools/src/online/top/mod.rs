//! `ferrokeeper top`: the busiest clients, hosts and paths of all members. `sample` reads the
//! counters of one member, and `view` turns two samples of each member into rates.

mod sample;
mod view;

use std::collections::BTreeMap;
use std::io::{self, IsTerminal, Write};
use std::thread;
use std::time::Duration;

use admin::diagnoses::query::NoResponse;
use clap::Args;
use client::shell::pager;
use datatree::auth::scheme;
use sample::{Sample, Sampler};
use view::{Order, View};

use crate::common::arguments::Environment;
use crate::common::error::Result;
use crate::common::output::stdout;
use crate::common::progress::Progress;
use crate::common::remote::{Address, Remote, RemoteArgs, in_parallel};
use crate::common::time;
use crate::online::ensemble::survey::Survey;

const ROWS_DEFAULT: usize = 10;
/// The lines of a screen besides the rows and the warnings: summary, headings, blank lines and the
/// cursor.
const FRAME_LINES: usize = 8;
/// Clears the screen, and cuts off long lines.
const BEGIN_SCREEN: &str = "\x1b[H\x1b[2J\x1b[?7l";
const END_SCREEN: &str = "\x1b[?7h";

#[derive(Debug, PartialEq, Args)]
#[command(after_help = "Example: ferrokeeper top --once --server zk1:2181\n\n\
    Needs all permissions on the root znode, which everybody has by default. The rates of paths are estimates; \
    /parent/* stands for many children. Of a Java member only the clients are shown, if it allows `cons`.\n\n\
    Exit codes: 0 done, perhaps with warnings; 1 no member could be read; 2 wrong arguments.")]
pub struct TopArgs {
    /// Measure for one interval, print the result and exit
    #[arg(long)]
    once: bool,
    /// The period over which rates are measured
    #[arg(long, value_name = "DURATION", default_value = "2s", value_parser = interval)]
    interval: Duration,
    /// The rows of each table; 0 for all [default: 10, or what fits the screen]
    #[arg(long, value_name = "ROWS")]
    limit: Option<usize>,
    /// The order of clients and hosts
    #[arg(long, value_enum, default_value = "requests")]
    sort: Order,
    /// Show only the clients that lack an identity of any of these schemes, and no paths. x509 is a
    /// TLS certificate
    #[arg(long, value_name = "SCHEMES", value_delimiter = ',')]
    #[arg(value_parser = [scheme::X509, scheme::SASL, scheme::DIGEST])]
    without: Vec<String>,
    #[command(flatten)]
    remote: RemoteArgs,
}

/// Parses `--interval`, which is between a second and a minute. The server samples paths by the
/// second, and remembers a minute.
fn interval(text: &str) -> Result<Duration, String> {
    let interval = time::duration(text)?;
    if !(Duration::from_secs(1)..=telemetry::hot_paths::WINDOW_MAX).contains(&interval) {
        return Err("the interval is between 1s and 1m".to_owned());
    }
    Ok(interval)
}

pub(crate) fn run(arguments: &TopArgs, environment: &Environment) -> Result<()> {
    let remote = arguments.remote.open(environment)?;
    let mut progress = Some(Progress::new("measuring", 0));
    let mut survey = Survey::take(&remote);
    let mut samplers = BTreeMap::new();
    let mut before = Round::take(&remote, &survey, &mut samplers).required()?;

    loop {
        thread::sleep(arguments.interval);
        let mut now = Round::take(&remote, &survey, &mut samplers);
        if arguments.once {
            now = now.required()?;
        }
        progress.take();

        let mut view = View::new(survey.members.len(), std::mem::take(&mut now.warnings));
        for (address, sample) in &mut now.samples {
            if !arguments.without.is_empty() {
                sample.keep_clients_without(&arguments.without);
            }
            match before.samples.get(address) {
                Some(earlier) => view.add(earlier, sample),
                None => view.warn(format!("{address}: has only just responded")),
            }
        }

        show(arguments, view)?;
        if arguments.once {
            return Ok(());
        }

        before = now;
        survey = survey.again(&remote);
    }
}

/// One sample of each member that responds.
#[derive(Default)]
struct Round {
    samples: BTreeMap<Address, Sample>,
    warnings: Vec<String>,
}

impl Round {
    fn take(remote: &Remote, survey: &Survey, samplers: &mut BTreeMap<Address, Sampler>) -> Round {
        let mut round = Round::default();
        let mut serving = Vec::new();
        for member in &survey.members {
            match member.serving_address() {
                Ok(at) => serving.push((member, at, samplers.remove(at).unwrap_or_default())),
                Err(why) => round.warnings.push(format!("{}: {why}", member.name())),
            }
        }

        let sampled = in_parallel(serving, |(member, address, mut sampler)| {
            let sample = if member.is_java() {
                sample::of_java(remote, member.id, address)
            } else {
                sampler.sample(remote, member.id, address)
            };
            (member, address, sampler, sample)
        });

        for (member, address, sampler, sample) in sampled {
            samplers.insert(address.clone(), sampler);
            let name = member.name();
            match sample {
                Ok(sample) => {
                    let omission = sample.omission().map(|text| format!("{name}: {text}"));
                    round.warnings.extend(omission);
                    round.samples.insert(address.clone(), sample);
                }
                Err(why) => round.warnings.push(format!("{name}: {why}")),
            }
        }
        round
    }

    /// Fails unless some member has responded.
    fn required(self) -> Result<Round> {
        if self.samples.is_empty() {
            return Err(NoResponse(self.warnings).into());
        }
        Ok(self)
    }
}

fn show(arguments: &TopArgs, mut view: View) -> io::Result<()> {
    let is_json = arguments.remote.output.is_json();
    let is_live = !arguments.once && !is_json && io::stdout().is_terminal();

    let rows = if is_live {
        let free = pager::size().rows;
        (free.saturating_sub(FRAME_LINES + view.warnings().count()) / 3).max(1)
    } else {
        ROWS_DEFAULT
    };
    let rows = match arguments.limit {
        Some(0) => usize::MAX,
        limit => limit.unwrap_or(rows),
    };
    view.rank(arguments.sort, rows);

    let warnings: String = view.warnings().collect();
    let text = if is_json {
        format!("{}\n", view.json())
    } else if is_live {
        format!("{BEGIN_SCREEN}{view}{warnings}{END_SCREEN}")
    } else {
        let _ = io::stderr().write_all(warnings.as_bytes());
        format!("{view}{}", if arguments.once { "" } else { "\n" })
    };

    let mut out = stdout();
    out.write_all(text.as_bytes())?;
    out.flush()
}
