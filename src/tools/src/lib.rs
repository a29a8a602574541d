//! The commands for znodes, diagnosis and operation. Each tool takes arguments, prints lines and returns an exit code.
//!
//! Corresponds to Java's `zkServer.sh status` and `zkTxnLogToolkit.sh`. Java has no backup tool.
//!
//! This file only dispatches. All commands share one error type with its exit codes (`error`), and one `--output`
//! (`output`). `restore` and `recover` install a tree by the same steps (`install`). At Ctrl-C, `client::interrupt` closes
//! the sessions of any command.
//!
//! Remote tools, the shell and the load generator share their connection options (`remote`). They use the client port in
//! three ways:
//!
//! - **Without a session**, so that a member without a quorum responds too: `rprt` gives one member's report, and `mbrs`
//!   those of the others. `admin::ensemble` surveys all members, and judges by `zab`'s quorum rule.
//! - **Ordinary requests**, so that ACLs hold and Java works: `get`, `tree`, and the steps of `ensemble add` and `remove`.
//!   Trailing bytes of a getACL, which Java ignores, ask whether the znode is a container or has a TTL.
//! - **Administrative requests** (`admin::requests`): the queries of `diagnose` and `top`, which the dashboard sends too,
//!   `session kill`, `drain`, `rebalance`, the log level, and backups in chunks.
//!
//! `storage::view` opens the stores of another process, read-only and without a lock, so a local `backup` and `tree` need no
//! cooperation from the server. Under root, the tools use those files as their owner (`owner`).
//!
//! `dev` runs members as child processes, behind a proxy for their client ports. Every fault is a signal, an act of that
//! proxy or a `session kill`, so the server has no code for faults.

mod arguments;
pub mod backup;
mod bench;
mod data;
mod dev;
mod diagnose;
mod digest;
pub mod ensemble;
mod error;
mod history;
mod install;
pub mod java_command_line;
mod kill;
mod leader;
mod locate;
mod log_level;
mod moment;
pub mod output;
pub mod owner;
pub mod progress;
pub mod recover;
mod remote;
pub mod shell;
mod staging;
mod status;
#[cfg(test)]
mod testing;
pub mod text;
pub mod time;
mod top;
mod tree;
mod znodes;

use std::io::{self, Write};
use std::process::ExitCode;

pub use arguments::Environment;
use backup::restore;
use clap::Subcommand;
use client::tls::Properties;
use config::SystemProperties;
pub use error::Error;
use error::Result;
use net::descriptors;

#[derive(Debug, PartialEq, Subcommand)]
pub enum Tool {
    /// Run a throwaway ensemble on this machine, and inject faults into it
    Dev(Box<dev::DevArgs>),
    #[command(flatten)]
    Znode(Box<znodes::ZnodeTool>),
    /// Show whether a server serves, and whether it leads or follows. The exit code is 1 if it does not serve
    Status(status::StatusArgs),
    /// Measure how fast a server is. Do not point this at production
    Bench(Box<bench::BenchArgs>),
    /// Back up a server, over the network or from its files. The next backup into the same directory adds what is new
    Backup(backup::command::BackupArgs),
    /// Create the data of a new server from a backup
    Restore(restore::RestoreArgs),
    /// Check the files of a stopped server, and offer a way on if they are damaged. Keeps the old files
    Recover(recover::files::FilesArgs),
    /// Show who changed what and when, from the log of a server, a backup or a Java server
    History(history::HistoryArgs),
    /// Make the digest of a password, for superDigest or an ACL
    Digest(digest::DigestArgs),
    /// Show why a session ended and whose it was, or list the sessions that expired
    Session(Box<diagnose::SessionArgs>),
    /// Show the busiest clients, hosts and paths of all members
    Top(Box<top::TopArgs>),
    /// Show the log level of the members, or raise it for a limited time
    LogLevel(Box<log_level::LogLevelArgs>),
    /// Show who holds a lock, who waits for the lock, and who watches the path
    Lock(Box<diagnose::LockArgs>),
    /// Show the elections, pauses and alarms of all members, in the order of time
    Events(Box<diagnose::EventsArgs>),
    /// Show which requests were slow, and what they waited for
    Slow(Box<diagnose::SlowArgs>),
    /// Write one archive for a bug report, with what all members say of themselves
    Report(Box<diagnose::report::ReportArgs>),
    /// Measure, search, dump and load subtrees, of a server or of a backup
    #[command(subcommand)]
    Tree(Box<tree::TreeTool>),
    /// Show the health of an ensemble and its members, wait until it is healthy, or change it
    Ensemble(Box<ensemble::EnsembleArgs>),
}

pub fn run(tool: &Tool, server: &SystemProperties, client: &Properties) -> ExitCode {
    // A view keeps all of a server's tables open, and there may be thousands.
    if let Err(e) = descriptors::raise_limit() {
        tracing::warn!("cannot raise the limit of file descriptors: {e}");
    }
    // Before the first thread. A tool that needs Kerberos reports a failure when it logs in.
    let _ = client::sasl::select_krb5_conf(client);
    // The load generator reads SIGINT from a descriptor, which a second thread would prevent.
    if !matches!(tool, Tool::Bench(_)) {
        progress::enable();
    }
    // `bench` and `dev` handle these signals themselves. If this call fails, a signal leaves the sessions to expire.
    if !matches!(tool, Tool::Bench(_) | Tool::Dev(_)) {
        let _ = client::interrupt::close_sessions_at(&[libc::SIGINT, libc::SIGTERM]);
    }
    exit(dispatch(tool, &Environment { server, client }))
}

/// Prints the error of a command, if any, and returns the exit code.
pub fn exit(result: Result<()>) -> ExitCode {
    let Err(error) = result else {
        return ExitCode::SUCCESS;
    };
    let text = error.to_string();
    let exit_code = error.exit_code();
    if exit_code != 0 && !text.is_empty() {
        let _ = writeln!(io::stderr(), "{text}");
    }
    ExitCode::from(exit_code)
}

fn dispatch(tool: &Tool, environment: &Environment) -> Result<()> {
    match tool {
        Tool::Dev(arguments) => dev::run(arguments, environment),
        Tool::Znode(tool) => znodes::run(tool, environment),
        Tool::Status(arguments) => status::run(arguments, environment),
        Tool::Bench(arguments) => bench::run(arguments, environment),
        Tool::Backup(arguments) => backup::command::run(arguments, environment),
        Tool::Restore(arguments) => restore::run(arguments, environment),
        Tool::Recover(arguments) => recover::files::run(arguments, environment),
        Tool::Digest(arguments) => digest::run(arguments),
        Tool::History(arguments) => history::run(arguments, environment),
        Tool::Session(arguments) => diagnose::session(arguments, environment),
        Tool::Top(arguments) => top::run(arguments, environment),
        Tool::LogLevel(arguments) => log_level::run(arguments, environment),
        Tool::Lock(arguments) => diagnose::lock(arguments, environment),
        Tool::Events(arguments) => diagnose::events(arguments, environment),
        Tool::Slow(arguments) => diagnose::slow(arguments, environment),
        Tool::Report(arguments) => diagnose::report::run(arguments, environment),
        Tool::Tree(tool) => tree::run(tool, environment),
        Tool::Ensemble(arguments) => ensemble::run(arguments, environment),
    }
}
