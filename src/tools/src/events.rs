//! `ferrokeeper events`: prints the events of all members in the order of time.

use admin::events::longest_pause;
use clap::Args;

use crate::arguments::Environment;
use crate::error::Result;
use crate::remote::RemoteArgs;
use crate::responses::RemoteMembers;
use crate::text::Table;
use crate::time::PeriodArgs;

#[derive(Clone, Debug, PartialEq, Eq, Args)]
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
    let remote = arguments.remote.open(environment)?;
    let members = RemoteMembers::find(&remote);
    let timeline = admin::events::gather(&members, arguments.period.period())?;
    let mut table = Table::new(&["TIME", "KIND", "EVENT"]);
    for line in &timeline.events {
        table.row(vec![
            line.record.time.local("%FT%T%.3f"),
            line.kind.to_string(),
            line.text.clone(),
        ]);
    }
    let text = match longest_pause(&timeline.events) {
        Some(pause) => format!("{table}\n{pause}"),
        None if timeline.events.is_empty() => "No event is on record for this period.".to_owned(),
        None => table.to_string(),
    };
    members.print(text.trim_end(), &timeline, &timeline.warnings)
}
