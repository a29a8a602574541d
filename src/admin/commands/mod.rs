//! The AdminServer's commands: names, requirements and responses. Formatting only: the HTTP server checks permissions,
//! runs the command and sends the response.
//!
//! Corresponds to Java's `Commands`.

mod replies;
#[cfg(test)]
mod tests;
mod view;

use base::json::{Json, Object};
pub use view::{AdminSource, Arguments, LeaderView, LearnerView, SnapshotView, VoterView, ZabView};

pub const NOT_SERVING: &str = "This ZooKeeper instance is not currently serving requests";

/// How a command is executed.
#[derive(Clone, Copy)]
pub enum Action {
    /// Needs only the data from [`AdminSource`].
    Reply(fn(&dyn AdminSource, &Arguments, &mut Object)),
    /// Like `Reply`, but clients can make the response arbitrarily large.
    List(fn(&dyn AdminSource, &Arguments, &mut Object)),
    /// `Snapshot` and `Restore` transfer binary data and need the tree and the disk.
    Snapshot,
    Restore,
    /// The response depends on the client's permissions.
    Children,
    Shed,
}

pub struct Command {
    /// The primary name, which appears in responses, followed by aliases.
    pub names: &'static [&'static str],
    /// The command fails while this server is not serving clients.
    pub needs_server: bool,
    pub action: Action,
}

impl Command {
    pub fn name(&self) -> &'static str {
        self.names[0]
    }

    /// Whether this [`Action::Reply`] scans the data directories, and so may block on a hung disk.
    pub fn reads_directories(&self) -> bool {
        matches!(self.name(), "dirs" | "server_stats")
    }

    pub fn is_post(&self) -> bool {
        matches!(self.action, Action::Restore | Action::Shed)
    }
}

const fn command(
    names: &'static [&'static str],
    reply: fn(&dyn AdminSource, &Arguments, &mut Object),
) -> Command {
    Command {
        names,
        needs_server: true,
        action: Action::Reply(reply),
    }
}

const fn list(
    names: &'static [&'static str],
    reply: fn(&dyn AdminSource, &Arguments, &mut Object),
) -> Command {
    Command {
        names,
        needs_server: true,
        action: Action::List(reply),
    }
}

const fn always(
    names: &'static [&'static str],
    reply: fn(&dyn AdminSource, &Arguments, &mut Object),
) -> Command {
    Command {
        names,
        needs_server: false,
        action: Action::Reply(reply),
    }
}

const fn binary(names: &'static [&'static str], action: Action) -> Command {
    Command {
        names,
        needs_server: true,
        action,
    }
}

/// An extension: lists the znodes that the client may read. Omitted from the index page, which matches Java's.
static CHILDREN: Command = binary(&["children"], Action::Children);

/// Sorted by primary name, as on the index page.
pub const COMMANDS: &[Command] = &[
    command(&["configuration", "conf", "config"], replies::configuration),
    command(
        &["connection_stat_reset", "crst"],
        replies::connection_stat_reset,
    ),
    list(&["connections", "cons"], replies::connections),
    command(&["dirs"], replies::dirs),
    list(&["dump"], replies::dump),
    always(&["environment", "env", "envi"], replies::environment),
    always(&["get_trace_mask", "gtmk"], replies::get_trace_mask),
    command(&["hash"], replies::hash),
    command(
        &["initial_configuration", "icfg"],
        replies::initial_configuration,
    ),
    command(&["is_read_only", "isro"], replies::is_read_only),
    command(&["last_snapshot", "lsnp"], replies::last_snapshot),
    command(&["leader", "lead"], replies::leader),
    always(&["monitor", "mntr"], replies::monitor),
    command(
        &["observer_connection_stat_reset", "orst"],
        replies::observer_connection_stat_reset,
    ),
    command(&["observers", "obsr"], replies::observers),
    binary(&["restore", "rest"], Action::Restore),
    command(&["ruok"], |_, _, _| {}),
    command(&["server_stats", "srvr"], replies::server_stats),
    always(&["set_trace_mask", "stmk"], replies::set_trace_mask),
    binary(&["shed_connections", "shed"], Action::Shed),
    binary(&["snapshot", "snap"], Action::Snapshot),
    command(&["stat_reset", "srst"], replies::stat_reset),
    list(&["stats", "stat"], replies::stats),
    always(&["system_properties", "sysp"], replies::system_properties),
    command(&["voting_view"], replies::voting_view),
    list(&["watch_summary", "wchs"], replies::watch_summary),
    list(&["watches", "wchc"], replies::watches),
    list(&["watches_by_path", "wchp"], replies::watches_by_path),
    always(&["zabstate"], replies::zab_state),
];

pub fn find(name: &str) -> Option<&'static Command> {
    COMMANDS
        .iter()
        .chain([&CHILDREN])
        .find(|command| command.names.contains(&name))
}

/// A response with only the common fields, `command` and `error`.
pub fn bare(name: &str, error: Option<&str>) -> Object {
    finished(Object::default(), name, error)
}

/// Adds the common fields, `command` and `error`. An error set by the command is preserved.
pub fn finished(mut members: Object, name: &str, error: Option<&str>) -> Object {
    let has_own = members.get("error").is_some();
    members.put("command", name);
    if !has_own {
        members.put("error", error.map_or(Json::Null, Json::from));
    }
    members
}

/// Runs a command that needs only the data from [`AdminSource`].
pub fn run(
    command: &Command,
    reply: fn(&dyn AdminSource, &Arguments, &mut Object),
    arguments: &Arguments,
    source: &dyn AdminSource,
) -> Object {
    let mut members = Object::default();
    reply(source, arguments, &mut members);
    finished(members, command.name(), None)
}

/// The index page, with a link to every command.
pub fn links(command_url: &str) -> String {
    let lines = COMMANDS.iter().map(|command| {
        let name = command.name();
        format!("<a href=\"{command_url}/{name}\">{name}</a>\n<br/>\n")
    });
    lines.collect()
}
