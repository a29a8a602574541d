//! Operator tools: import and export, status, backup and restore, recovery, hand-over, and the change log. Each tool
//! takes arguments, prints lines and returns an exit code.
//!
//! Corresponds to Java's `zkServer.sh status` and `zkTxnLogToolkit.sh`. Java has no backup tool.

mod arguments;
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
use clap::Subcommand;
use client::tls::Properties;
use config::{Config, Invalid, SystemProperties};
use migrate::switch;
use net::descriptors;
use server::ServerError;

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
    Status(status::StatusArgs),
    /// Back up a server, over the network or from its files. The next backup into the same directory adds what is new
    Backup(backup::command::BackupArgs),
    /// Create the data of a new server from a backup
    Restore(restore::RestoreArgs),
    /// Let a stopped server start from what can be read of damaged, incomplete or copied files. Keeps the old files
    Salvage(salvage::SalvageArgs),
    /// Show who changed what and when, from the log of a server, a backup or a Java server
    Log(history::LogArgs),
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
        Tool::Status(arguments) => status::run(arguments, properties, client),
        Tool::Backup(arguments) => backup::command::run(arguments, properties, client),
        Tool::Restore(arguments) => restore::run(arguments, properties),
        Tool::Salvage(arguments) => salvage::run(arguments, properties),
        Tool::Digest(arguments) => digest::run(arguments),
        Tool::Log(arguments) => history::run(arguments, properties),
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

/// The field size limit for another server's log, whose own limit is unknown.
const FIELD_BYTES_MAX: usize = 1 << 30;

fn refused(error: impl std::fmt::Display) -> ServerError {
    ServerError::Refused(error.to_string())
}
