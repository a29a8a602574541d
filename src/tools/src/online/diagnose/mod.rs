//! `ferrokeeper events`, `slow`, `lock` and `session`: each asks all members on their client ports, and prints what `admin`
//! makes of the responses. See [`admin::diagnoses::query`].

mod render;
pub(crate) mod report;

use admin::diagnoses::ensemble::in_parallel;
use admin::diagnoses::ensemble::survey::{AskError, Member, Survey};
use admin::diagnoses::lock::{Lock, ParticipantState};
use admin::diagnoses::query::{Inquiry, Query};
use admin::diagnoses::sessions::SessionReport;
use base::time::WallTime;
use clap::{Args, Subcommand};
use client::connect_string::ConnectString;
use serde_json::{Value, json};

use crate::common::arguments::{self, Environment};
use crate::common::error::{Error, Result, bail};
use crate::common::progress::note;
use crate::common::remote::{self, Remote, RemoteArgs};
use crate::common::time::{self, PeriodArgs};
use crate::online::kill::{self, KillArgs};

#[derive(Debug, PartialEq, Args)]
#[command(
    after_help = "Example: ferrokeeper events --since 10m --server zk1:2181\n\n\
    Needs all permissions on the root znode. See `ferrokeeper help tools see-what-happened`.\n\n\
    Exit codes: 0 done, perhaps with warnings; 1 no member answered; 2 wrong arguments."
)]
pub struct EventsArgs {
    #[command(flatten)]
    period: PeriodArgs,
    #[command(flatten)]
    remote: RemoteArgs,
}

#[derive(Debug, PartialEq, Args)]
#[command(
    after_help = "Example: ferrokeeper slow --since 5m --server zk1:2181\n\n\
    Needs all permissions on the root znode. See `ferrokeeper help tools find-slow-requests`.\n\n\
    Exit codes: 0 done, perhaps with warnings; 1 no member answered; 2 wrong arguments."
)]
pub struct SlowArgs {
    /// How far to look back: 5m, 15:04 or 2026-11-21T15:04:05
    #[arg(long, value_name = "TIME", default_value = "1h", value_parser = time::parse)]
    since: WallTime,
    #[command(flatten)]
    remote: RemoteArgs,
}

#[derive(Debug, PartialEq, Args)]
#[command(
    after_help = "Example: ferrokeeper lock /locks/orders --server zk1:2181\n\n\
    Needs all permissions on the root znode. See `ferrokeeper help tools find-who-holds-a-lock`.\n\n\
    Exit codes: 0 done, perhaps with warnings; 1 no such znode, or no member answered; 2 wrong arguments."
)]
pub struct LockArgs {
    /// The path of a lock, a leader election or any other znode. For a parent, the locks below are listed
    #[arg(value_parser = arguments::path)]
    path: String,
    #[command(flatten)]
    remote: RemoteArgs,
}

#[derive(Debug, PartialEq, Args)]
#[command(
    after_help = "Example: ferrokeeper session 10.0.0.7 --server zk1:2181\n\n\
    Needs all permissions on the root znode, which everybody has by default. \
    `ferrokeeper help troubleshooting why-did-a-session-end` explains the causes.\n\n\
    Exit codes: 0 done, perhaps with warnings; 1 no member could be read; 2 wrong arguments."
)]
pub struct SessionArgs {
    #[command(subcommand)]
    change: Option<Change>,
    /// A session id, a client's IP address with or without the port, or a user [default: the sessions that expired]
    #[arg(value_name = "ID|ADDRESS|USER")]
    who: Option<String>,
    #[command(flatten)]
    period: PeriodArgs,
    #[command(flatten)]
    remote: RemoteArgs,
}

#[derive(Debug, PartialEq, Subcommand)]
enum Change {
    /// End a session, such as that of a stuck lock holder
    Kill(KillArgs),
}

pub(crate) fn events(arguments: &EventsArgs, environment: &Environment) -> Result<()> {
    diagnose(&arguments.remote.open(environment)?, |inquiry| {
        let events = admin::diagnoses::events::gather(inquiry, arguments.period.period())?;
        Ok((render::events(&events), json!({ "events": events })))
    })
}

pub(crate) fn slow(arguments: &SlowArgs, environment: &Environment) -> Result<()> {
    let remote = arguments.remote.open(environment)?;
    diagnose(&remote, |inquiry| {
        let mut slow = admin::diagnoses::slow::gather(inquiry, arguments.since)?;
        // A request outside the chroot stays in the list, because it may have delayed the others.
        for row in &mut slow.requests {
            let path = row.record.path.as_deref();
            row.record.path = path.and_then(|path| remote.servers.relative(path));
        }
        Ok((render::slow(&slow), json!(slow)))
    })
}

pub(crate) fn lock(arguments: &LockArgs, environment: &Environment) -> Result<()> {
    let remote = arguments.remote.open(environment)?;
    let path = &arguments.path;
    let mut exists = false;
    diagnose(&remote, |inquiry| {
        let mut lock = admin::diagnoses::lock::gather(inquiry, &remote.servers.absolute(path))?;
        exists = lock.exists;
        // Clients may watch a path that does not exist. Those are printed before the error.
        if !exists && lock.participants.is_empty() {
            bail!("{path}: no such znode");
        }
        strip_chroot(&mut lock, &remote.servers);
        Ok((render::lock(&lock), json!(lock)))
    })?;
    if !exists {
        bail!("{path}: no such znode");
    }
    Ok(())
}

/// Makes the paths relative to the chroot.
/// A recursive watch above the chroot is a watch on the root, as far as the application can tell.
fn strip_chroot(lock: &mut Lock, servers: &ConnectString) {
    let participants = lock.participants.iter_mut();
    let watchers =
        participants.filter(|participant| participant.state == ParticipantState::Watches);
    let below = lock.locks_below.iter_mut().map(|lock| &mut lock.path);
    for path in watchers.map(|watcher| &mut watcher.znode).chain(below) {
        *path = servers.relative(path).unwrap_or_else(|| "/".to_owned());
    }
}

pub(crate) fn session(arguments: &SessionArgs, environment: &Environment) -> Result<()> {
    let who = match (&arguments.change, arguments.who.as_deref()) {
        (Some(Change::Kill(arguments)), None) => return kill::run(arguments, environment),
        (Some(Change::Kill(_)), Some(_)) => return Err(Error::wrong("write `session kill ID`")),
        (None, who) => who.unwrap_or_default(),
    };
    let remote = arguments.remote.open(environment)?;
    diagnose(&remote, |inquiry| {
        let mut sessions =
            admin::diagnoses::sessions::gather(inquiry, who, arguments.period.period())?;
        for SessionReport { record, .. } in &mut sessions {
            let paths = record.paths.iter();
            record.paths = paths
                .filter_map(|path| remote.servers.relative(path))
                .collect();
        }
        Ok((
            render::sessions(&sessions, who),
            json!({ "sessions": sessions }),
        ))
    })
}

/// Finds the members, lets `gather` ask them, and prints the warnings and the resulting text or JSON.
fn diagnose(
    remote: &Remote,
    gather: impl FnOnce(&mut Inquiry<'_>) -> Result<(String, Value)>,
) -> Result<()> {
    let survey = Survey::take(remote);
    let members = |query: &Query| ask_all(remote, &survey, query);
    let mut inquiry = Inquiry::new(&members);
    let (text, json) = gather(&mut inquiry)?;
    print_warnings(&inquiry);
    remote.output.print(text, inquiry.finish(json))
}

fn ask_all<'a>(
    remote: &Remote,
    survey: &'a Survey,
    query: &Query,
) -> Vec<(&'a Member, Result<Value, AskError>)> {
    let ask = |member: &Member| remote::query(&remote.admin_session(member)?, query);
    in_parallel(&survey.members, |member| (member, ask(member)))
}

fn print_warnings(inquiry: &Inquiry<'_>) {
    for warning in &inquiry.warnings {
        note(format!("warning: {warning}"));
    }
}
