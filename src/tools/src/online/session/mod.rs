//! `ferrokeeper session`: shows why a session ended and whose it was, or lists the sessions that
//! expired. `kill` ends one.

pub(crate) mod kill;

use admin::diagnoses::sessions::{SESSIONS_MAX, SessionReport};
use clap::{Args, Subcommand};
use kill::KillArgs;
use serde_json::json;

use super::diagnosis::diagnose;
use crate::common::arguments::Environment;
use crate::common::error::{Error, Result};
use crate::common::remote::RemoteArgs;
use crate::common::text::{Table, cell, count, escaped};
use crate::common::time::PeriodArgs;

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
    /// A session id, a client's IP address with or without the port, or a user [default: the
    /// sessions that expired]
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

pub(crate) fn run(arguments: &SessionArgs, environment: &Environment) -> Result<()> {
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
        Ok((render(&sessions, who), json!({ "sessions": sessions })))
    })
}

fn render(reports: &[SessionReport], who: &str) -> String {
    match reports {
        [] if who.is_empty() => "No expired session is on record.".to_owned(),
        [] => format!("No session with the id, IP address or user {who} is on record."),
        [report] => details(report),
        _ => list(reports),
    }
}

fn list(reports: &[SessionReport]) -> String {
    let mut table = Table::new(&["SESSION", "ENDED", "CLIENT", ">EPHEMERALS", "CAUSE"]);
    for report in reports {
        table.row(vec![
            report.session.clone(),
            cell(report.ended_at.map(|time| time.local("%FT%T"))),
            owner(report),
            report.record.ephemerals.to_string(),
            report.cause.to_owned(),
        ]);
    }

    let mut text = format!("{table}\n`ferrokeeper session ID` explains one session.");
    if reports.len() == SESSIONS_MAX {
        text += " There may be more: give an address, a user, --since or --until.";
    }
    text
}

fn details(report: &SessionReport) -> String {
    let record = &report.record;
    let mut text = format!("Session {} of {}", report.session, owner(report));
    if !record.timeout.0.is_zero() {
        let ephemerals = count(record.ephemerals as u64, "ephemeral znode");
        text += &format!(
            ", timeout {} ms, {ephemerals}",
            record.timeout.0.as_millis()
        );
    }

    for path in &record.paths {
        text += &format!("\n  {}", escaped(path));
    }
    if let hidden @ 1.. = record.ephemerals.saturating_sub(record.paths.len()) {
        text += &format!(
            "\n  ({hidden} not shown: not recorded, outside the chroot, or hidden by ACLs)"
        );
    }

    text += "\n\n";
    for line in &report.history {
        text += &format!("{}  {}\n", line.time, escaped(&line.text));
    }
    format!("{text}\n{}", report.verdict)
}

fn owner(report: &SessionReport) -> String {
    match report.address {
        None => "an unknown client".to_owned(),
        Some(address) if report.users.is_empty() => address.to_string(),
        Some(address) => escaped(&format!("{address} ({})", report.users.join(", "))),
    }
}
