//! `ferrokeeper lock`: joins the newest queue that a member has with the clients and watchers of all members.

use std::collections::BTreeMap;

use admin::lock::{LockReport, Participant};
use clap::Args;
use jiff::SignedDuration;
use proto::additions::admin::AdminCommand;
use serde_json::json;

use crate::arguments::{self, Environment};
use crate::ensemble::survey::Survey;
use crate::error::Result;
use crate::remote::RemoteArgs;
use crate::responses::{Responses, cell, with_server};
use crate::text::Table;

const HEADINGS: [&str; 8] = [
    "STATE", ">QUEUED", "SESSION", "SERVER", "CLIENT", "USER", "DATA", "ZNODE",
];

#[derive(Clone, Debug, PartialEq, Eq, Args)]
#[command(
    after_help = "Example: ferrokeeper lock /locks/orders --server zk1:2181\n\n\
    Needs all permissions on the root znode. See `ferrokeeper help tools find-who-holds-a-lock`.\n\n\
    Exit codes: 0 done, perhaps with warnings; 1 no member answered; 2 wrong arguments."
)]
pub struct LockArgs {
    /// The path of a lock, a leader election or any other znode, including the application's chroot
    #[arg(value_parser = arguments::path)]
    path: String,
    #[command(flatten)]
    remote: RemoteArgs,
}

pub(crate) fn run(arguments: &LockArgs, environment: &Environment) -> Result<()> {
    let remote = arguments.remote.open(environment)?;
    let survey = Survey::take(&remote);
    let ask = |sessions: Vec<i64>| {
        let request = (&arguments.path, sessions);
        Responses::<LockReport>::collect(&remote, &survey, AdminCommand::LOCK, &request)
    };
    let queues = ask(Vec::new())?.reports.into_iter().map(|(_, queue)| queue);
    let queue = queues.max_by_key(|queue| queue.zxid).unwrap_or_default();
    // Each member sees a busy lock at another moment, so a second round asks for the owners of this very queue.
    let owner = |contender: &Participant| arguments::hex(contender.session.as_ref()?);
    let responses = ask(queue.contenders.iter().filter_map(owner).collect())?;

    let (mut clients, mut participants) = (BTreeMap::new(), Vec::from_iter(&queue.contenders));
    let mut watcher_count = 0;
    for (server, report) in &responses.reports {
        clients.extend(report.clients.iter().map(|(id, at)| (id, (*server, at))));
        participants.extend(&report.watchers);
        watcher_count += report.watcher_count;
    }
    let (mut table, mut rows) = (Table::new(&HEADINGS), Vec::new());
    for participant in participants {
        let client = participant.session.as_ref().and_then(|id| clients.get(id));
        let age = |ms| format!("{:#}", SignedDuration::from_secs(ms / 1000));
        table.row(vec![
            format!("{} ({})", participant.state, participant.mode),
            cell(participant.age_ms.map(age)),
            cell(participant.session.as_ref()),
            cell(client.and_then(|(server, _)| *server)),
            cell(client.map(|(_, connection)| &connection.address)),
            cell(client.map(|(_, connection)| connection.users.join(","))),
            cell(participant.data.as_ref()),
            participant.znode.clone(),
        ]);
        let mut row = json!(participant);
        row["client"] = json!(client.map(with_server));
        rows.push(row);
    }
    let summary = format!("{}, {watcher_count} watching.", queue.summary);
    let json = json!({ "participants": rows, "summary": summary });
    responses.print(&remote, &format!("{table}\n{summary}"), json)
}
