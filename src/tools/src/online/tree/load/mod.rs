//! `ferrokeeper tree load`: creates the znodes of a dump, and restores their counters and versions.
//!
//! A load passes over the dump twice. The first pass is a dry run, which finds what the load costs
//! and which numbers cannot be restored, while nothing is changed yet.
//!
//! [`plan`] decides for each znode, and [`budget`] for the whole load. [`loader`] and [`advance`]
//! send the requests.

mod advance;
mod budget;
mod loader;
mod plan;
mod totals;

use std::path::PathBuf;

use clap::Args;
use client::{Client, ClientState};

use self::budget::{Budget, Method, NoRaise};
use self::loader::{Loader, Pass};
use self::plan::LOAD_USER;
use self::totals::Totals;
use super::format::Reader;
use super::input::Input;
use super::{incomplete, note, sync};
use crate::common::error::{Error, Result};
use crate::common::remote::{Remote, RemoteArgs};
use crate::common::text;

/// The maximum number of znodes in one batch. A multi of this size delays other clients by about a
/// millisecond, and is far below the default `jute.maxbuffer`.
const BATCH_ZNODES: usize = 250;
const BATCH_BYTES: usize = 128 << 10;

#[derive(Debug, PartialEq, Args)]
pub struct LoadArgs {
    /// The output of `tree dump`. By default, or with -, stdin
    file: Option<PathBuf>,
    /// Load the subtree to this path instead of the path that was dumped
    #[arg(long, value_name = "PATH", value_parser = super::path)]
    to: Option<String>,
    /// Also give existing znodes the data and the ACL of the dump
    #[arg(long)]
    overwrite: bool,
    /// Ignore the ACLs of the dump: new znodes are open to everybody, and existing znodes keep
    /// their ACLs
    #[arg(long)]
    no_acls: bool,
    /// Advance all sequence counters together by at most this much. Where numbers advance in steps,
    /// as with Java, the default is 10000000
    #[arg(long, value_name = "N")]
    max_sequence_gap: Option<u64>,
    /// Restore data and ACL versions up to this number. Where numbers advance in steps, the default
    /// is 1000
    #[arg(long, value_name = "N")]
    max_version: Option<u32>,
    /// Load even if that adds 256 MiB or 100000 transactions to the log, so that servers may purge
    /// their history
    #[arg(long)]
    allow_purge: bool,
    /// Load even if some sequence counters or versions stay below those of the dump
    #[arg(long)]
    allow_reset: bool,
    /// Only list the znodes that would be created or overwritten, and those that differ from the
    /// dump
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    pub(super) remote: RemoteArgs,
}

pub(super) fn run(arguments: &LoadArgs, remote: &Remote) -> Result<()> {
    let mut input = Input::open(arguments.file.as_deref())?;
    // Wrong input is reported even if no server responds.
    Reader::new(input.read_from_start()?).map_err(failed)?;

    let (client, method) = connect_and_find_method(remote)?;
    let mut checker = Loader::new(arguments, &client, method, Pass::Check);
    let checked = check(arguments, &mut checker, &mut input);
    if arguments.dry_run {
        return report(arguments, &checker.totals, checked);
    }

    let mut writer = Loader::new(arguments, &client, method, Pass::Write);
    let written = checked.and_then(|()| write(&mut writer, &mut input));
    report(arguments, &writer.totals, written)
}

/// Makes the first pass, which fails unless the load may write.
fn check(arguments: &LoadArgs, checker: &mut Loader<'_>, input: &mut Input) -> Result<()> {
    checker.load(input)?;
    for text in checker.budget.notes() {
        note(format_args!("note: {text}"));
    }
    approve(arguments, &checker.totals, &checker.budget)
        .map_err(|why| failed(format!("nothing was loaded, because {why}")))
}

/// Makes the second pass.
fn write(writer: &mut Loader<'_>, input: &mut Input) -> Result<()> {
    let written = writer.load(input);
    if written.is_err() && writer.ancestors.has_unfinished_acls() {
        note(format_args!(
            "warning: some parents do not have their final ACL yet, and may have entries for {LOAD_USER} and for your \
             --auth. The next load with a super user's --auth finishes those ACLs. So does one with your --auth, which \
             needs --allow-reset if it cannot read the finished znodes"
        ));
    }
    written
}

/// Prints the totals, also of a pass that has failed, and returns the result of the command.
fn report(arguments: &LoadArgs, totals: &Totals, outcome: Result<()>) -> Result<()> {
    let json = totals.json(arguments.dry_run, outcome.is_ok());
    let summary = totals.summary(arguments.dry_run);
    let printed = arguments.remote.output.print(summary, json);

    // A failure of the load goes before an error of the output, because a closed pipe would end
    // with exit code 0.
    outcome?;
    totals.explain();
    printed?;

    match (totals.unreadable.count, totals.stale_counters) {
        (0, 0) if totals.reset_versions == 0 || arguments.allow_reset => Ok(()),
        (0, _) => Err(incomplete(format!("incomplete: {}", totals.shortfall()))),
        (count, _) => Err(incomplete(format!(
            "incomplete: the dump lacks {} and all descendants, which could not be read. Dump again \
             with --auth",
            text::count(count, "znode")
        ))),
    }
}

/// Decides after the first pass whether the load may write.
fn approve(arguments: &LoadArgs, totals: &Totals, budget: &Budget) -> Result<(), String> {
    let resets_numbers = totals.stale_counters + totals.reset_versions > 0;
    if resets_numbers && !arguments.allow_reset {
        let options = budget.needed_options();
        let remedy = if options.is_empty() {
            "Follow the warnings".to_owned()
        } else {
            format!("Load with {}", options.join(" "))
        };
        return Err(format!(
            "{}. {remedy}. If no client relies on these numbers, as with plain configuration, add --allow-reset instead",
            totals.shortfall()
        ));
    }

    if arguments.allow_purge {
        return Ok(());
    }
    budget.check_history()
}

fn failed(text: String) -> Error {
    Error::failed(text::escaped(&text))
}

/// Opens a session, and asks whether the server accepts raises.
///
/// A server that does not may close the connection, but so may an election. So an unclear result
/// gets a second try.
fn connect_and_find_method(remote: &Remote) -> Result<(Client, Method)> {
    const UNSUPPORTED: Method = Method::Step(NoRaise::Unsupported);
    for _ in 0..2 {
        let client = connect(remote)?;
        match advance::find_method(&client) {
            Some(UNSUPPORTED) => break,
            Some(method) => return Ok((client, method)),
            None => {}
        }
    }
    Ok((connect(remote)?, UNSUPPORTED))
}

/// Opens a session that also has the identity [`LOAD_USER`], unless the server has disabled
/// digests.
fn connect(remote: &Remote) -> Result<Client> {
    let credentials = format!(
        "{LOAD_USER}:{}",
        crate::common::password::random_password()?
    );
    let mut client = remote.session()?;
    client.add_auth("digest", credentials.as_bytes());

    let mut synced = sync(&client);
    if client.state() == ClientState::AuthFailed {
        client = remote.session()?;
        synced = sync(&client);
    }
    synced.map(|()| client)
}
