//! `ferrokeeper lock`: shows who holds a lock, who waits for the lock, and who watches the path.

use admin::diagnoses::lock::{Lock, Participant, ParticipantState};
use base::time::Millis;
use clap::Args;
use client::connect_string::ConnectString;
use jiff::SignedDuration;
use serde_json::json;

use super::diagnosis::diagnose;
use crate::common::arguments::{self, Environment};
use crate::common::error::{Result, bail};
use crate::common::remote::RemoteArgs;
use crate::common::text::{Table, WIDTH, cell};

/// What the columns beside a lock's path may take, however long the path is.
const HOLDER_WIDTH: usize = 75;

#[derive(Debug, PartialEq, Args)]
#[command(
    after_help = "Example: ferrokeeper lock /locks/orders --server zk1:2181\n\n\
    Needs all permissions on the root znode. See `ferrokeeper help tools find-who-holds-a-lock`.\n\n\
    Exit codes: 0 done, perhaps with warnings; 1 no such znode, or no member answered; 2 wrong arguments."
)]
pub struct LockArgs {
    /// The path of a lock, a leader election or any other znode. For a parent, the locks below are
    /// listed
    #[arg(value_parser = arguments::path)]
    path: String,
    #[command(flatten)]
    remote: RemoteArgs,
}

pub(crate) fn run(arguments: &LockArgs, environment: &Environment) -> Result<()> {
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
        Ok((render(&lock), json!(lock)))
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

fn render(lock: &Lock) -> String {
    let mut text = String::new();
    if !lock.participants.is_empty() {
        let mut table = Table::new(&[
            "STATE", ">QUEUED", "SESSION", "SERVER", "~CLIENT", "~USER", "~DATA",
        ]);
        for participant in &lock.participants {
            let Participant { state, mode, .. } = participant;
            let client = participant.client.as_ref();
            table.row(vec![
                match &**mode {
                    "shared" => format!("{state} (shared)"),
                    _ => state.to_string(),
                },
                age(participant),
                cell(participant.session.as_ref()),
                cell(client.and_then(|client| client.server)),
                cell(client.map(|client| &client.record.address)),
                cell(client.map(|client| client.record.users.join(","))),
                match state {
                    ParticipantState::Watches => format!("({mode} watch on {})", participant.znode),
                    _ if participant.session.is_none() => format!("(znode {})", participant.znode),
                    ParticipantState::Holds | ParticipantState::Waits => {
                        cell(participant.data.as_ref())
                    }
                },
            ]);
        }
        text += &format!("{}\n", table.fit(WIDTH));
    }

    if !lock.locks_below.is_empty() {
        let mut table = Table::new(&["LOCK", ">WAITING", ">QUEUED", "HOLDER", "~CLIENT", "~DATA"]);
        for below in &lock.locks_below {
            let holder = &below.holder;
            table.row(vec![
                below.path.clone(),
                below.waiting.to_string(),
                age(holder),
                cell(holder.session.as_ref()),
                cell(holder.client.as_ref().map(|client| &client.record.address)),
                cell(holder.data.as_ref()),
            ]);
        }

        // People paste these paths, so a long one widens the table.
        let widths = lock
            .locks_below
            .iter()
            .map(|below| below.path.len() + HOLDER_WIDTH);
        text += &format!("{}\n", table.fit(widths.fold(WIDTH, usize::max)));
    }

    text + &lock.summary
}

fn age(participant: &Participant) -> String {
    let text = |age: Millis| format!("{:#}", SignedDuration::from_secs(age.0.as_secs() as i64));
    cell(participant.age.map(text))
}
