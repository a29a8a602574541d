//! `ferrokeeper events`: shows the elections, pauses and alarms of all members, in the order of
//! time.

use admin::diagnoses::events::{Line, longest_pause};
use clap::Args;
use serde_json::json;

use super::diagnosis::diagnose;
use crate::common::arguments::Environment;
use crate::common::error::Result;
use crate::common::remote::RemoteArgs;
use crate::common::text::Table;
use crate::common::time::PeriodArgs;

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

pub(crate) fn run(arguments: &EventsArgs, environment: &Environment) -> Result<()> {
    diagnose(&arguments.remote.open(environment)?, |inquiry| {
        let events = admin::diagnoses::events::gather(inquiry, arguments.period.period())?;
        Ok((render(&events), json!({ "events": events })))
    })
}

fn render(events: &[Line]) -> String {
    let mut table = Table::new(&["TIME", "KIND", "EVENT"]);
    for line in events {
        table.row(vec![
            line.record.time.local("%FT%T%.3f"),
            line.kind.to_string(),
            line.text.clone(),
        ]);
    }

    match longest_pause(events) {
        Some(pause) => format!("{table}\n{pause}"),
        None if events.is_empty() => "No event is on record for this period.".to_owned(),
        None => table.to_string(),
    }
}
