//! Operator tools: import and export, status, backup and restore, recovery, hand-over, and the change log. Each tool
//! takes arguments, prints lines and returns an exit code.
//!
//! Corresponds to Java's `zkServer.sh status` and `zkTxnLogToolkit.sh`. Java has no backup tool.

pub mod backup;
mod chown;
mod digest;
pub mod ensemble;
mod history;
mod leader;
mod log_level;
pub mod migrate;
pub mod progress;
pub mod recover;
pub mod remote;
pub mod salvage;
mod staging;
mod status;
pub mod text;
pub mod time;
mod top;
mod tree;

use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use backup::restore;
use base::ids::{ServerId, Zxid};
use base::json::Json;
use base::timestamp;
use clap::{Args, Subcommand};
use client::tls::Properties;
use config::{Config, Invalid, SystemProperties};
use history::{Change, Filter};
use migrate::switch;
use net::descriptors;
use proto::txn::TxnHeader;
use server::ServerError;
use server::client_log::{self, ClientLogEntry};
use storage::StorageError;

const FAILED: u8 = 1;
const WRONG: u8 = 2;

#[derive(Clone, Debug, PartialEq, Eq, Subcommand)]
pub enum Tool {
    /// Import the data of a stopped Java server. The server does that too, when it starts
    Import {
        /// The configuration file of the Java server
        file: PathBuf,
    },
    /// Write the data of this server for a Java server. Stop this server first
    Export {
        /// The configuration file of this server
        file: PathBuf,
        /// The directory that Java will use as dataDir and dataLogDir. By default the server's own directories
        to: Option<PathBuf>,
        #[command(flatten)]
        copy: salvage::QuarantineArgs,
    },
    /// Commands for a migration from ZooKeeper
    #[command(subcommand)]
    Migration(MigrationTool),
    /// Let a stopped server start without data. A member then gets the data from its leader. Keeps the old files
    Reset {
        /// The server's configuration file
        file: PathBuf,
    },
    /// Show whether a server serves, and whether it leads or follows. The exit code is 1 if it does not serve
    Status(StatusArgs),
    /// Back up a server, over the network or from its files. The next backup into the same directory adds what is new
    Backup(backup::command::BackupArgs),
    /// Create the data of a new server from a backup
    Restore(RestoreArgs),
    /// Let a stopped server start from what can be read of damaged, incomplete or copied files. Keeps the old files
    Salvage(salvage::SalvageArgs),
    /// Show who changed what and when, from the log of a server, a backup or a Java server
    Log(LogArgs),
    /// Make the digest of a password, for superDigest or an ACL
    Digest(digest::DigestArgs),
    /// Show the busiest clients, hosts and paths of all members
    Top(Box<top::TopArgs>),
    /// Show the log level of the members, or raise it for a limited time
    LogLevel(Box<log_level::LogLevelArgs>),
    /// Measure, search, dump and load subtrees, of a server or of a backup
    #[command(subcommand)]
    Tree(Box<tree::TreeTool>),
    /// Show the health of an ensemble and its members, wait until it is healthy, or change it
    Ensemble(Box<ensemble::EnsembleArgs>),
}

#[derive(Clone, Debug, PartialEq, Eq, Subcommand)]
pub enum MigrationTool {
    /// Stop exporting the data for Java at every stop. The server may be running
    Finish {
        /// The server's configuration file
        file: PathBuf,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, Args)]
pub struct RecoverArgs {
    /// The member's configuration file
    file: PathBuf,
    /// Shrink the ensemble to these members, and make them voters: 3,4
    #[arg(long, value_name = "IDS", value_delimiter = ',')]
    keep: Vec<i64>,
    /// Only show what would happen. The member may be running
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
    /// Recover even if a quorum seems to live or another member is ahead. This can lose data, or split the ensemble
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    copy: salvage::QuarantineArgs,
}

#[derive(Clone, Debug, PartialEq, Eq, Args)]
pub struct StatusArgs {
    /// host:port, or several separated by commas, or the server's configuration file
    #[arg(default_value = "localhost:2181")]
    server: String,
    /// The same as SERVER
    #[arg(long = "server", value_name = "SERVER", conflicts_with = "server")]
    server_option: Option<String>,
    #[arg(long, value_parser = ["text", "json"], default_value = "text")]
    output: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Args)]
pub struct RestoreArgs {
    /// The backup's directory
    from: PathBuf,
    /// The configuration file of the new server. Its data directory must have no data
    #[arg(required_unless_present = "verify")]
    file: Option<PathBuf>,
    /// Restore up to this transaction, and including it: 0x100000007
    #[arg(long, value_parser = zxid)]
    zxid: Option<i64>,
    /// Restore the state at this time: 2026-11-21T15:04:05, with Z or +01:00 if it is not local time; or 15m, 2h, 3d
    /// ago
    #[arg(long, value_parser = time::parse, conflicts_with = "zxid")]
    time: Option<i64>,
    /// Only check every file of the backup, and show what it holds
    #[arg(long)]
    verify: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Args)]
pub struct LogArgs {
    /// The server's configuration file, or the directory of a backup, of a quarantined copy or of a Java server's logs
    source: PathBuf,
    /// Only changes of this node
    #[arg(long, value_parser = path)]
    path: Option<String>,
    /// Only changes of this node and all nodes below it
    #[arg(long, value_parser = path)]
    below: Option<String>,
    /// Only changes by this session: 0x100000abcdef0000
    #[arg(long, value_parser = session)]
    session: Option<i64>,
    /// Only changes since this time: 2026-11-21T15:04:05, or 15m, 2h, 3d ago
    #[arg(long, value_parser = time::parse)]
    since: Option<i64>,
    /// Only changes until this time
    #[arg(long, value_parser = time::parse)]
    until: Option<i64>,
    /// Only this transaction, or a range: first..last
    #[arg(long, value_parser = zxids)]
    zxid: Option<(i64, i64)>,
    #[arg(long, value_parser = ["text", "json"], default_value = "text")]
    output: String,
}

fn hex(text: &str) -> Option<i64> {
    let digits = text.strip_prefix("0x").unwrap_or(text);
    u64::from_str_radix(digits, 16).ok().map(|bits| bits as i64)
}

fn zxid(text: &str) -> Result<i64, String> {
    hex(text).ok_or_else(|| "a zxid is hexadecimal, as 0x100000007".to_owned())
}

fn session(text: &str) -> Result<i64, String> {
    hex(text).ok_or_else(|| "a session is hexadecimal, as 0x100000abcdef0000".to_owned())
}

/// Validates a path filter. An invalid path matches no znode, so the output would suggest that nothing had changed.
fn path(text: &str) -> Result<String, String> {
    client::path::validate(text).map(|()| text.to_owned())
}

fn zxids(text: &str) -> Result<(i64, i64), String> {
    match text.split_once("..") {
        None => zxid(text).map(|one| (one, one)),
        Some((first, "")) => Ok((zxid(first)?, i64::MAX)),
        Some(("", last)) => Ok((0, zxid(last)?)),
        Some((first, last)) => Ok((zxid(first)?, zxid(last)?)),
    }
}

pub fn run(tool: &Tool, properties: &SystemProperties, client: &Properties) -> ExitCode {
    raise_descriptor_limit();
    // Before the first thread. A tool that needs Kerberos reports a failure when it logs in.
    let _ = client::sasl::select_krb5_conf(client);
    progress::enable();
    let done = match tool {
        Tool::Import { file } => on_files(file, properties, |config| {
            Ok(format!("imported: {}", migrate::import(config)?))
        }),
        Tool::Export { file, to, copy } => on_files(file, properties, |config| {
            let exported = match (to, &copy.quarantine) {
                (Some(to), _) => migrate::export(&copy.select(config), to, to),
                (None, None) => switch::export_in_place(config),
                (None, Some(_)) => Err(refused("--quarantine needs a directory to export to")),
            };
            Ok(format!("exported: {}", exported?))
        }),
        Tool::Migration(MigrationTool::Finish { file }) => on_files(file, properties, |config| {
            switch::finish(config)?;
            Ok("finished: from now on Java can start only after `ferrokeeper export`".to_owned())
        }),
        Tool::Reset { file } => on_files(file, properties, |config| {
            let copy = switch::reset(config)?;
            Ok(format!(
                "reset: any previous data stays in {} until you delete it",
                copy.display()
            ))
        }),
        Tool::Status(arguments) => status::run(
            arguments
                .server_option
                .as_ref()
                .unwrap_or(&arguments.server),
            is_json(&arguments.output),
            properties,
            client,
        ),
        Tool::Backup(arguments) => backup::command::run(arguments, properties, client),
        Tool::Restore(arguments) => run_restore(arguments, properties),
        Tool::Salvage(arguments) => salvage::run(arguments, properties),
        Tool::Digest(arguments) => digest::run(arguments),
        Tool::Log(arguments) => tell(arguments, properties),
        Tool::Top(arguments) => top::run(arguments, properties, client),
        Tool::LogLevel(arguments) => log_level::run(arguments, properties, client),
        Tool::Tree(tool) => tree::run(tool, properties, client),
        Tool::Ensemble(arguments) => ensemble::run(arguments, properties, client),
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(Stopped { text, exit_code }) => {
            if !text.is_empty() {
                let _ = writeln!(io::stderr(), "{text}");
            }
            ExitCode::from(exit_code)
        }
    }
}

/// Runs a tool on the directories that a configuration file names, and prints the outcome.
fn on_files(
    file: &Path,
    properties: &SystemProperties,
    work: impl FnOnce(&Config) -> Result<String, ServerError>,
) -> Result<(), Stopped> {
    let outcome = work(&Config::load(file, properties)?.0)?;
    Ok(writeln!(io::stdout(), "{outcome}")?)
}

/// A view keeps all of a server's tables open, and there may be thousands.
pub fn raise_descriptor_limit() {
    if let Err(e) = descriptors::raise_limit() {
        tracing::warn!("cannot raise the limit of file descriptors: {e}");
    }
}

/// Why a tool failed.
#[derive(Debug)]
pub struct Stopped {
    text: String,
    exit_code: u8,
}

impl Stopped {
    pub fn failed(text: impl Into<String>) -> Stopped {
        Stopped {
            text: text.into(),
            exit_code: FAILED,
        }
    }

    /// For wrong arguments.
    pub fn wrong(text: impl Into<String>) -> Stopped {
        Stopped {
            text: text.into(),
            exit_code: WRONG,
        }
    }
}

impl From<Invalid> for Stopped {
    fn from(invalid: Invalid) -> Stopped {
        Stopped {
            text: invalid.to_string(),
            exit_code: WRONG,
        }
    }
}

impl From<ServerError> for Stopped {
    fn from(error: ServerError) -> Stopped {
        Stopped {
            text: error.to_string(),
            exit_code: FAILED,
        }
    }
}

/// A reader that closes the pipe has seen enough, and the tool ends with success. So a tool with work left after its
/// output must handle write errors itself.
impl From<io::Error> for Stopped {
    fn from(error: io::Error) -> Stopped {
        if error.kind() == io::ErrorKind::BrokenPipe {
            return Stopped {
                text: String::new(),
                exit_code: 0,
            };
        }
        Stopped::failed(error.to_string())
    }
}

fn is_json(output: &str) -> bool {
    output == "json"
}

fn run_restore(arguments: &RestoreArgs, properties: &SystemProperties) -> Result<(), Stopped> {
    let Some(file) = arguments.file.as_ref().filter(|_| !arguments.verify) else {
        for line in restore::verify(&arguments.from)? {
            writeln!(io::stdout(), "{line}")?;
        }
        return Ok(());
    };
    let (config, _) = Config::load(file, properties)?;
    let target = restore::Target::of(arguments.zxid, arguments.time);
    let restored = restore::restore(&config, &arguments.from, target).map_err(|error| match error {
        ServerError::Storage(StorageError::InUse { holder, .. }) => refused(format!(
            "this server is running ({holder}), and `restore` replaces all data of a stopped one. To bring znodes back \
             into a running ensemble, see `ferrokeeper help recovery restore-a-subtree`"
        )),
        error => error,
    })?;
    writeln!(io::stdout(), "restored: {restored}")?;
    Ok(())
}

fn run_recover(arguments: &RecoverArgs, properties: &SystemProperties) -> Result<(), Stopped> {
    let (config, _) = Config::load(&arguments.file, properties)?;
    let options = recover::Options {
        keep: arguments.keep.iter().copied().map(ServerId).collect(),
        force: arguments.force,
        copy: arguments.copy.clone(),
    };
    let mut out = io::stdout();
    if arguments.dry_run {
        return Ok(write!(out, "{}", recover::preview(&config, &options)?)?);
    }
    let plan = recover::plan(&config, &options).map_err(|error| match error {
        ServerError::Storage(StorageError::InUse { holder, .. }) => refused(format!(
            "this server is running ({holder}): stop it first, or add --dry-run"
        )),
        error => error,
    })?;
    write!(out, "{plan}").map_err(refused)?;
    if !arguments.yes {
        write!(out, "Type yes to go on: ").map_err(refused)?;
        out.flush().map_err(refused)?;
        let mut answer = String::new();
        io::stdin().read_line(&mut answer)?;
        if answer.trim() != "yes" {
            return Err(refused("not confirmed: nothing was changed").into());
        }
    }
    plan.execute()?;
    let next = "now start this server, and go on with `ferrokeeper help recovery lost-quorum`";
    writeln!(out, "recovered: {next}")?;
    Ok(())
}

fn tell(arguments: &LogArgs, properties: &SystemProperties) -> Result<(), Stopped> {
    let wanted = Filter {
        path: arguments.path.clone(),
        below: arguments.below.clone(),
        session: arguments.session,
        since_ms: arguments.since,
        until_ms: arguments.until,
        first_zxid: arguments.zxid.map(|(first, _)| first),
        last_zxid: arguments.zxid.map(|(_, last)| last),
    };
    let json = is_json(&arguments.output);
    let source = &arguments.source;
    let config = if source.is_dir() {
        None
    } else {
        Some(Config::load(source, properties)?.0)
    };
    // Clients are unknown when reading another server's files.
    let client_log = config
        .as_ref()
        .map(|config| client_log::read(&config.data_dir));
    let client_log = client_log.unwrap_or_default();
    let is_member = config.as_ref().is_some_and(Config::is_distributed);
    let mut out = io::BufWriter::new(io::stdout().lock());
    let mut written = Ok(());
    let mut print = |header: &TxnHeader, change: &_| {
        if written.is_ok() {
            let who = match client_log.get(&header.client_id) {
                Some(visitor) => SessionOrigin::Known(visitor),
                // Each member only knows its own clients. The top byte of the session id identifies the member that
                // created the session.
                None if is_member && header.client_id != 0 => {
                    SessionOrigin::AtServer((header.client_id >> 56) as u8)
                }
                None => SessionOrigin::Unknown,
            };
            written = writeln!(out, "{}", line(header, change, who, json));
        }
    };
    let began_behind = match &config {
        None => history::of_files(source, FIELD_BYTES_MAX, &wanted, &mut print)?,
        Some(config) => history::of_server(config, &wanted, &mut print)?,
    };
    match written.and_then(|()| out.flush()) {
        // The reader has closed the pipe.
        Err(e) if e.kind() == io::ErrorKind::BrokenPipe => return Ok(()),
        written => written?,
    }
    let asked_from = wanted.first_zxid.unwrap_or(0);
    if !json && began_behind > 0 && asked_from <= began_behind {
        writeln!(
            io::stderr(),
            "the log begins after zxid {}: earlier transactions are not retained",
            Zxid(began_behind)
        )?;
    }
    Ok(())
}

/// The field size limit for another server's log, whose own limit is unknown.
const FIELD_BYTES_MAX: usize = 1 << 30;

/// The client of a session.
#[derive(Clone, Copy)]
enum SessionOrigin<'a> {
    Known(&'a ClientLogEntry),
    AtServer(u8),
    Unknown,
}

fn line(header: &TxnHeader, change: &Change, who: SessionOrigin<'_>, json: bool) -> String {
    let time = timestamp::iso_date(header.time);
    if json {
        let (address, users, server) = match who {
            SessionOrigin::Known(ClientLogEntry { address, users }) => {
                (Some(address), Some(users), None)
            }
            SessionOrigin::AtServer(number) => (None, None, Some(i64::from(number))),
            SessionOrigin::Unknown => (None, None, None),
        };
        return Json::object(vec![
            ("time", time.into()),
            ("zxid", format!("0x{:x}", header.zxid).into()),
            ("session", format!("0x{:x}", header.client_id).into()),
            ("cxid", header.cxid.into()),
            ("op", change.op.into()),
            ("path", change.path.clone().into()),
            ("detail", change.detail.as_str().into()),
            ("address", address.cloned().into()),
            ("users", users.cloned().into()),
            ("server", server.into()),
        ])
        .to_string();
    }
    let mut text = format!(
        "{time} session 0x{:x} cxid 0x{:x} zxid 0x{:x} {}",
        header.client_id, header.cxid, header.zxid, change.op
    );
    if let Some(path) = &change.path {
        text.push(' ');
        text.push_str(path);
    }
    if !change.detail.is_empty() {
        text.push_str(&format!(" ({})", change.detail));
    }
    text.push_str(&match who {
        SessionOrigin::Known(ClientLogEntry { address, users }) if users.is_empty() => {
            format!(" by {address}")
        }
        SessionOrigin::Known(ClientLogEntry { address, users }) => {
            format!(" by {address} ({users})")
        }
        SessionOrigin::AtServer(number) => format!(" by a client of server {number}"),
        SessionOrigin::Unknown => String::new(),
    });
    // ACLs contain client-supplied text, which must not inject newlines or terminal control sequences.
    text::escaped(&text)
}

fn refused(error: impl std::fmt::Display) -> ServerError {
    ServerError::Refused(error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_paths_are_rejected() {
        assert_eq!(path("/a/b"), Ok("/a/b".to_owned()));
        assert!(
            ["a", "/a/", "//a", ""]
                .iter()
                .all(|text| path(text).is_err())
        );
    }

    #[test]
    fn control_characters_are_escaped_in_output() {
        let change = Change {
            op: "setAcl",
            path: Some("/a".to_owned()),
            detail: "digest:x\n2026-12-22 delete /b\u{1b}[2J:r".to_owned(),
        };
        let header = TxnHeader {
            client_id: 1,
            cxid: 1,
            zxid: 1,
            time: 0,
            op: proto::OpCode::SET_ACL,
        };
        let told = line(&header, &change, SessionOrigin::Unknown, false);
        let end = " setAcl /a (digest:x\\n2026-12-22 delete /b\\u{1b}[2J:r)";
        assert!(told.ends_with(end), "{told}");
        let visitor = ClientLogEntry {
            address: "10.0.0.7:4711".to_owned(),
            users: "digest:bob".to_owned(),
        };
        let told = line(&header, &change, SessionOrigin::Known(&visitor), false);
        assert!(told.ends_with(" by 10.0.0.7:4711 (digest:bob)"), "{told}");
    }
}
