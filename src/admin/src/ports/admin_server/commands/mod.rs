//! The AdminServer's commands: names, requirements and responses. The HTTP server checks
//! permissions, runs the command and sends the response.
//!
//! Corresponds to Java's `Commands`.

mod replies;
#[cfg(test)]
mod tests;

pub(crate) use replies::{Arguments, set_trace_mask};
use serde_json::{Value, json};

use crate::status::Status;

/// Builds the response of a command. May block: some commands take locks, and some stat many files.
pub(crate) type Reply = fn(&Status) -> Value;

/// How a command is executed.
#[derive(Clone, Copy)]
pub(crate) enum Action {
    /// Needs only the [`Status`].
    Reply(Reply),
    /// Like `Reply`, but scans the data directories, and so may block on a hung disk.
    Scan(Reply),
    /// Like `Reply`, but clients can make the response arbitrarily large.
    List(Reply),
    /// `Snapshot` and `Restore` transfer binary data and need the tree and the disk.
    Snapshot,
    Restore,
    /// The response depends on the client's permissions.
    Children,
    Shed,
    SetTraceMask,
}

pub(crate) struct Command {
    /// The primary name, which appears in responses, followed by aliases.
    pub names: &'static [&'static str],
    /// The command fails while this server is not serving clients.
    pub needs_server: bool,
    pub action: Action,
}

impl Command {
    pub(crate) fn name(&self) -> &'static str {
        self.names[0]
    }

    pub(crate) fn is_post(&self) -> bool {
        matches!(self.action, Action::Restore | Action::Shed)
    }
}

const fn command(names: &'static [&'static str], reply: Reply) -> Command {
    serving(names, Action::Reply(reply))
}

const fn list(names: &'static [&'static str], reply: Reply) -> Command {
    serving(names, Action::List(reply))
}

const fn always(names: &'static [&'static str], reply: Reply) -> Command {
    Command {
        names,
        needs_server: false,
        action: Action::Reply(reply),
    }
}

const fn serving(names: &'static [&'static str], action: Action) -> Command {
    Command {
        names,
        needs_server: true,
        action,
    }
}

/// An extension: lists the znodes that the client may read. Omitted from the index page, which
/// matches Java's.
static CHILDREN: Command = serving(&["children"], Action::Children);

/// Java's commands, sorted by primary name, as on the index page.
pub(crate) const COMMANDS: &[Command] = &[
    command(&["configuration", "conf", "config"], replies::configuration),
    command(
        &["connection_stat_reset", "crst"],
        replies::reset_connections,
    ),
    list(&["connections", "cons"], replies::connections),
    serving(&["dirs"], Action::Scan(replies::dirs)),
    list(&["dump"], replies::dump),
    always(&["environment", "env", "envi"], replies::environment),
    always(&["get_trace_mask", "gtmk"], replies::get_trace_mask),
    command(&["hash"], replies::hash),
    command(&["initial_configuration", "icfg"], replies::config_file),
    command(&["is_read_only", "isro"], replies::is_read_only),
    command(&["last_snapshot", "lsnp"], replies::last_snapshot),
    command(&["leader", "lead"], replies::leader),
    always(&["monitor", "mntr"], replies::monitor),
    // This server keeps no statistics for observer connections.
    command(&["observer_connection_stat_reset", "orst"], |_| json!({})),
    command(&["observers", "obsr"], replies::observers),
    serving(&["restore", "rest"], Action::Restore),
    command(&["ruok"], |_| json!({})),
    serving(
        &["server_stats", "srvr"],
        Action::Scan(replies::server_stats),
    ),
    Command {
        names: &["set_trace_mask", "stmk"],
        needs_server: false,
        action: Action::SetTraceMask,
    },
    serving(&["shed_connections", "shed"], Action::Shed),
    serving(&["snapshot", "snap"], Action::Snapshot),
    command(&["stat_reset", "srst"], replies::stat_reset),
    list(&["stats", "stat"], replies::stats),
    always(&["system_properties", "sysp"], replies::system_properties),
    command(&["voting_view"], replies::voting_view),
    list(&["watch_summary", "wchs"], replies::watch_summary),
    list(&["watches", "wchc"], replies::watches),
    list(&["watches_by_path", "wchp"], replies::watches_by_path),
    always(&["zabstate"], replies::zab_state),
];

pub(crate) fn find(name: &str) -> Option<&'static Command> {
    COMMANDS
        .iter()
        .chain([&CHILDREN])
        .find(|command| command.names.contains(&name))
}

/// Adds the common fields, `command` and `error`. An error set by the command is preserved.
pub(crate) fn finished(mut response: Value, name: &str) -> Value {
    response["command"] = name.into();
    if response.get("error").is_none() {
        response["error"] = Value::Null;
    }
    response
}

/// The index page, with a link to every command.
pub(crate) fn links(command_url: &str) -> String {
    let lines = COMMANDS.iter().map(|command| {
        let name = command.name();
        format!("<a href=\"{command_url}/{name}\">{name}</a>\n<br/>\n")
    });
    lines.collect()
}
