//! `ferrokeeper slow`: shows which requests were slow at any member, and what they waited for.

use admin::diagnoses::slow::SlowRequests;
use base::time::WallTime;
use clap::Args;
use serde_json::json;

use super::diagnosis::diagnose;
use crate::common::arguments::Environment;
use crate::common::error::Result;
use crate::common::remote::RemoteArgs;
use crate::common::text::{self, Table, cell};
use crate::common::time;

/// The table lists this many of the slowest requests.
const ROWS_MAX: usize = 30;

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

pub(crate) fn run(arguments: &SlowArgs, environment: &Environment) -> Result<()> {
    let remote = arguments.remote.open(environment)?;
    diagnose(&remote, |inquiry| {
        let mut slow = admin::diagnoses::slow::gather(inquiry, arguments.since)?;
        // A request outside the chroot stays in the list, because it may have delayed the others.
        for row in &mut slow.requests {
            let path = row.record.path.as_deref();
            row.record.path = path.and_then(|path| remote.servers.relative(path));
        }
        Ok((render(&slow), json!(slow)))
    })
}

fn render(slow: &SlowRequests) -> String {
    let mut rows = Vec::from_iter(slow.requests.iter().take(ROWS_MAX));
    rows.sort_by_key(|row| row.record.time);

    let mut table = Table::new(&[
        "TIME", "SERVER", ">WAITED", "FOR", "CLIENT", "USER", "SESSION", "REQUEST", ">SIZE", "PATH",
    ]);
    for row in rows {
        let request = &row.record;
        table.row(vec![
            request.time.local("%FT%T"),
            cell(row.server),
            format!("{} ms", request.waited.0.as_millis()),
            request.cause.to_string(),
            request.address.to_string(),
            request.users.join(","),
            request.session.clone(),
            request.operation.clone(),
            text::bytes(request.bytes as u64),
            cell(request.path.as_ref()),
        ]);
    }

    format!("{table}\n{}", slow.summary)
}
