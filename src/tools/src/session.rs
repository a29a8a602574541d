//! `ferrokeeper session`: asks all members about sessions, and prints what `admin::sessions` concludes.

use admin::sessions::{Request, SESSIONS_MAX, SessionReport};
use clap::{Args, Subcommand};

use crate::arguments::Environment;
use crate::error::{Error, Result};
use crate::kill::{self, KillArgs};
use crate::remote::RemoteArgs;
use crate::responses::{RemoteMembers, cell};
use crate::text::{Table, count, escaped};
use crate::time::PeriodArgs;

#[derive(Clone, Debug, PartialEq, Eq, Args)]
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

#[derive(Clone, Debug, PartialEq, Eq, Subcommand)]
enum Change {
    /// End a session, such as that of a stuck lock holder
    Kill(KillArgs),
}

pub(crate) fn run(arguments: &SessionArgs, environment: &Environment) -> Result<()> {
    match (&arguments.change, &arguments.who) {
        (Some(Change::Kill(arguments)), None) => return kill::run(arguments, environment),
        (Some(Change::Kill(_)), Some(_)) => return Err(Error::wrong("write `session kill ID`")),
        (None, _) => {}
    }
    let remote = arguments.remote.open(environment)?;
    let members = RemoteMembers::find(&remote);
    let request = Request {
        who: arguments.who.clone().unwrap_or_default(),
        period: arguments.period.period(),
        sessions: Vec::new(),
    };
    let mut found = admin::sessions::gather(&members, request)?;
    for SessionReport { record, .. } in &mut found.sessions {
        let paths = record.paths.iter();
        record.paths = paths
            .filter_map(|path| remote.servers.relative(path))
            .collect();
    }
    let text = match (&found.sessions[..], &arguments.who) {
        ([], Some(who)) => {
            format!("No session with the id, IP address or user {who} is on record.")
        }
        ([], None) => "No expired session is on record.".to_owned(),
        ([report], _) => details(report),
        (reports, _) => list(reports),
    };
    members.print(&text, &found, &found.warnings)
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
