//! `ferrokeeper tree`: measures, searches, dumps and loads subtrees. Only ordinary requests are
//! needed, so a Java server works too, and ACLs hold.
//!
//! `du`, `find` and `dump` consume one stream of znodes ([`source`]), which comes from a server or
//! from a backup.

mod du;
mod dump;
mod find;
mod format;
mod input;
mod live;
mod load;
mod numbers;
mod source;

use std::fmt::Display;
use std::thread;
use std::time::{Duration, Instant};

use clap::Subcommand;
use client::{Client, ClientState};
use proto::ErrorCode;

use crate::common::arguments::Environment;
use crate::common::error::{Error, Result, bail};
use crate::common::progress::note;
use crate::common::text;

/// The exit code of a command that did what it could, but left out znodes.
const INCOMPLETE: u8 = 3;
/// How long a request is repeated after lost connections. Covers an election.
const RETRY_LIMIT: Duration = Duration::from_secs(30);
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// The same kind of warning is printed for this many znodes, and then only counted.
const WARNINGS_MAX: u64 = 20;

const EXIT_CODES: &str =
    "Exit codes: 0 done, 1 failed, 2 wrong arguments, 3 incomplete: see the warnings";

fn epilogue(examples: &str) -> String {
    format!("Examples:\n{examples}\n\n{EXIT_CODES}")
}

#[derive(Debug, PartialEq, Subcommand)]
pub enum TreeTool {
    /// Show the largest subtrees. SIZE counts paths and data
    #[command(after_help = epilogue(
        "  ferrokeeper tree du\n  ferrokeeper tree du /kafka --max-depth 2 --sort znodes"
    ))]
    Du(du::DuArgs),
    /// List the znodes that meet all given conditions
    #[command(after_help = epilogue(
        "  ferrokeeper tree find --min-size 500k --long\n  ferrokeeper tree find /locks --name 'lock-*' --older 1d"
    ))]
    Find(find::FindArgs),
    /// Write a subtree to stdout, with data and ACLs, without ephemerals. The output is always JSON
    /// lines
    #[command(after_help = epilogue(
        "  ferrokeeper tree dump /kafka > kafka.jsonl\n  \
         ferrokeeper tree dump /kafka --time 15m | ferrokeeper tree load\n  \
         ferrokeeper tree dump /kafka --from backup --time 15m | ferrokeeper tree load"
    ))]
    Dump(source::SourceArgs),
    /// Create the znodes of a dump that do not exist. Deletes nothing, and can be run again
    #[command(after_help = epilogue(
        "  ferrokeeper tree load kafka.jsonl --dry-run\n  ferrokeeper tree load kafka.jsonl --to /kafka-copy"
    ))]
    Load(load::LoadArgs),
}

pub(crate) fn run(tool: &TreeTool, environment: &Environment) -> Result<()> {
    match tool {
        TreeTool::Du(arguments) => du::run(arguments, arguments.source.open(environment)?),
        TreeTool::Find(arguments) => find::run(arguments, arguments.source.open(environment)?),
        TreeTool::Dump(arguments) => dump::run(arguments.open(environment)?),
        TreeTool::Load(arguments) => load::run(arguments, &arguments.remote.open(environment)?),
    }
}

/// Validates a path argument. Accepts the trailing slash that a directory would have.
pub(crate) fn path(text: &str) -> Result<String, client::path::PathError> {
    let trimmed = text.strip_suffix('/').filter(|path| !path.is_empty());
    crate::common::arguments::path(trimmed.unwrap_or(text))
}

fn incomplete(text: String) -> Error {
    Error::exit(INCOMPLETE, text)
}

/// Counts the warnings of one kind, and prints the first ones.
#[derive(Default)]
struct Warnings {
    count: u64,
}

impl Warnings {
    fn add(&mut self, warning: impl Display) {
        self.count += 1;
        if self.count <= WARNINGS_MAX {
            note(format_args!("warning: {warning}"));
        } else if self.count == WARNINGS_MAX + 1 {
            note("warning: further warnings of this kind are only counted");
        }
    }
}

/// Repeats idempotent requests while the client reconnects.
fn retry<T>(client: &Client, mut attempt: impl FnMut() -> Result<T, ErrorCode>) -> Result<T> {
    let mut first_loss = None;
    loop {
        let code = match attempt() {
            Ok(value) => return Ok(value),
            Err(code) => code,
        };

        let lost_for = first_loss.get_or_insert_with(Instant::now).elapsed();
        if code != ErrorCode::CONNECTION_LOSS || lost_for > RETRY_LIMIT {
            let why = match client.state() {
                ClientState::Connecting => client.last_failure(),
                _ => None,
            };
            let why = text::escaped(&why.unwrap_or_else(|| code.to_string()));
            bail!(
                "a request failed ({why}): check the server with `ferrokeeper ensemble`, and run the command again"
            );
        }

        thread::sleep(RETRY_PAUSE);
    }
}

/// Lets a follower catch up with what the operator may just have seen elsewhere.
pub(crate) fn sync(client: &Client) -> Result<()> {
    retry(client, || client.sync("/").map_err(|error| error.code()))
}
