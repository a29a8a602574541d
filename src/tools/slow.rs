//! `ferrokeeper slow`: merges the slow logs of all members, and names the likely cause.

use std::cmp::Reverse;

use admin::slow::{SlowReport, summary};
use base::timestamp;
use clap::Args;
use proto::additions::admin::AdminCommand;
use serde_json::json;

use crate::arguments::Environment;
use crate::ensemble::survey::Survey;
use crate::error::Result;
use crate::remote::RemoteArgs;
use crate::responses::{Responses, cell, with_server};
use crate::text::{self, Table};
use crate::time;

/// The table lists this many of the slowest requests.
const ROWS_MAX: usize = 30;
const HEADINGS: [&str; 10] = [
    "TIME", "SERVER", ">WAITED", "FOR", "CLIENT", "USER", "SESSION", "REQUEST", ">SIZE", "PATH",
];

#[derive(Clone, Debug, PartialEq, Eq, Args)]
#[command(
    after_help = "Example: ferrokeeper slow --since 5m --server zk1:2181\n\n\
    Needs all permissions on the root znode. See `ferrokeeper help tools find-slow-requests`.\n\n\
    Exit codes: 0 done, perhaps with warnings; 1 no member answered; 2 wrong arguments."
)]
pub struct SlowArgs {
    /// How far to look back: 5m, 15:04 or 2026-11-21T15:04:05
    #[arg(long, value_name = "TIME", default_value = "1h", value_parser = time::parse)]
    since: i64,
    #[command(flatten)]
    remote: RemoteArgs,
}

pub(crate) fn run(arguments: &SlowArgs, environment: &Environment) -> Result<()> {
    let remote = arguments.remote.open(environment)?;
    let survey = Survey::take(&remote);
    let responses = Responses::collect(&remote, &survey, AdminCommand::SLOW, &arguments.since)?;
    let summary = summary(responses.reports.iter().map(|(_, report)| report));
    let mut rows = Vec::new();
    for (server, SlowReport { requests, .. }) in &responses.reports {
        rows.extend(requests.iter().map(|request| (*server, request)));
    }
    rows.sort_by_key(|(_, request)| Reverse(request.waited_ms));
    let requests = Vec::from_iter(rows.iter().map(with_server));
    let json = json!({ "requests": requests, "summary": summary });

    rows.truncate(ROWS_MAX);
    rows.sort_by_key(|(_, request)| request.unix_ms);
    let mut table = Table::new(&HEADINGS);
    for (server, request) in rows {
        table.row(vec![
            timestamp::local(request.unix_ms, "%FT%T"),
            cell(server),
            format!("{} ms", request.waited_ms),
            request.cause.to_string(),
            request.address.to_string(),
            request.users.join(","),
            request.session.clone(),
            request.operation.clone(),
            text::bytes(request.bytes as u64),
            cell(request.path.as_ref()),
        ]);
    }
    responses.print(&remote, &format!("{table}\n{summary}"), json)
}
