//! The commands for znodes, diagnosis and operation. Each tool takes arguments, prints lines and
//! returns an exit code.
//!
//! Corresponds to Java's `zkServer.sh status` and `zkTxnLogToolkit.sh`. Java has no backup tool.
//!
//! This file only dispatches. The commands are grouped by what they work on, and a command's module
//! has the command's name. Each module may use only those above it:
//!
//! | Module | Has |
//! |---|---|
//! | `common` | what all commands share: arguments, the connection to servers, output and errors |
//! | `digest` | the one command that needs neither a server nor its files |
//! | `files` | the commands that work on the files of a server or of a backup |
//! | `online` | the commands that talk to running servers |
//! | `development` | the commands for development |
//!
//! At Ctrl-C, `client::interrupt` closes the sessions of any command.

pub mod common;
mod development;
mod digest;
pub mod files;
pub mod online;
#[cfg(test)]
mod testing;

use std::io::{self, Write};
use std::process::ExitCode;

use clap::Subcommand;
use client::tls::Properties;
pub use common::arguments::Environment;
pub use common::error::Error;
use common::error::Result;
use common::progress;
use config::SystemProperties;
use development::{bench, dev};
use files::{backup, history, recover, restore};
use online::{ensemble, events, lock, log_level, report, session, slow, status, top, tree, znodes};
use platform::signals::Signal;

#[derive(Debug, PartialEq, Subcommand)]
pub enum Tool {
    /// Run a throwaway ensemble on this machine, and inject faults into it
    Dev(Box<dev::DevArgs>),
    #[command(flatten)]
    Znode(Box<znodes::ZnodeTool>),
    /// Show whether a server serves, and whether it leads or follows. The exit code is 1 if it does
    /// not serve
    Status(status::StatusArgs),
    /// Measure how fast a server is. Do not point this at production
    Bench(Box<bench::BenchArgs>),
    /// Back up a server, over the network or from its files. The next backup into the same
    /// directory adds what is new
    Backup(backup::command::BackupArgs),
    /// Create the data of a new server from a backup
    Restore(restore::RestoreArgs),
    /// Check the files of a stopped server, and offer a way on if they are damaged. Keeps the old
    /// files
    Recover(recover::RecoverArgs),
    /// Show who changed what and when, from the log of a server, a backup or a Java server
    History(history::HistoryArgs),
    /// Make the digest of a password, for superDigest or an ACL
    Digest(digest::DigestArgs),
    /// Show why a session ended and whose it was, or list the sessions that expired
    Session(Box<session::SessionArgs>),
    /// Show the busiest clients, hosts and paths of all members
    Top(Box<top::TopArgs>),
    /// Show the log level of the members, or raise it for a limited time
    LogLevel(Box<log_level::LogLevelArgs>),
    /// Show who holds a lock, who waits for the lock, and who watches the path
    Lock(Box<lock::LockArgs>),
    /// Show the elections, pauses and alarms of all members, in the order of time
    Events(Box<events::EventsArgs>),
    /// Show which requests were slow, and what they waited for
    Slow(Box<slow::SlowArgs>),
    /// Write one archive for a bug report, with what all members say of themselves
    Report(Box<report::ReportArgs>),
    /// Measure, search, dump and load subtrees, of a server or of a backup
    #[command(subcommand)]
    Tree(Box<tree::TreeTool>),
    /// Show the health of an ensemble and its members, wait until it is healthy, or change it
    Ensemble(Box<ensemble::EnsembleArgs>),
}

pub fn run(tool: &Tool, server: &SystemProperties, client: &Properties) -> ExitCode {
    // A view keeps all of a server's tables open, and there may be thousands.
    if let Err(e) = platform::descriptors::raise_limit() {
        tracing::warn!("cannot raise the limit of file descriptors: {e}");
    }

    // Before the first thread. A tool that needs Kerberos reports a failure when it logs in.
    let _ = client::sasl::select_krb5_conf(client);

    // The load generator reports its own progress.
    if !matches!(tool, Tool::Bench(_)) {
        progress::enable();
    }

    // `bench` and `dev` handle these signals themselves. If this call fails, a signal leaves the
    // sessions to expire.
    if !matches!(tool, Tool::Bench(_) | Tool::Dev(_)) {
        let _ = client::interrupt::close_sessions_at(&[Signal::SIGINT, Signal::SIGTERM]);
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

/// Runs a command. Unlike [`run`], this changes nothing about the process, such as its signals.
pub fn dispatch(tool: &Tool, environment: &Environment) -> Result<()> {
    match tool {
        Tool::Dev(arguments) => dev::run(arguments, environment),
        Tool::Znode(tool) => znodes::run(tool, environment),
        Tool::Status(arguments) => status::run(arguments, environment),
        Tool::Bench(arguments) => bench::run(arguments, environment),
        Tool::Backup(arguments) => backup::command::run(arguments, environment),
        Tool::Restore(arguments) => restore::run(arguments, environment),
        Tool::Recover(arguments) => recover::run(arguments, environment),
        Tool::Digest(arguments) => digest::run(arguments),
        Tool::History(arguments) => history::run(arguments, environment),
        Tool::Session(arguments) => session::run(arguments, environment),
        Tool::Top(arguments) => top::run(arguments, environment),
        Tool::LogLevel(arguments) => log_level::run(arguments, environment),
        Tool::Lock(arguments) => lock::run(arguments, environment),
        Tool::Events(arguments) => events::run(arguments, environment),
        Tool::Slow(arguments) => slow::run(arguments, environment),
        Tool::Report(arguments) => report::run(arguments, environment),
        Tool::Tree(tool) => tree::run(tool, environment),
        Tool::Ensemble(arguments) => ensemble::run(arguments, environment),
    }
}
