//! `ferrokeeper cli`: gives the shell the connection options that all tools share.

use std::path::Path;
use std::process::ExitCode;

use clap::{Args, Command, FromArgMatches};
use client::shell::arguments::Arguments;
use client::shell::{self, Security};

use crate::common::arguments::Environment;
use crate::common::error::{Error, Result};
use crate::common::remote::RemoteArgs;

/// Runs the shell. With `as_java` the shell stands in for Java's, and ignores the tools' variables:
/// a probe that names no server means the local one.
pub fn run(mut arguments: Arguments, environment: &Environment, as_java: bool) -> Result<ExitCode> {
    let command = RemoteArgs::augment_args(Command::new("ferrokeeper cli"))
        .no_binary_name(true)
        .args_override_self(true)
        .mut_args(|option| if as_java { option.env(None) } else { option });
    let options = command
        .try_get_matches_from(&arguments.connection)
        .and_then(|found| RemoteArgs::from_arg_matches(&found))
        .map_err(Error::wrong)?;
    arguments.is_json = options.output.is_json();

    // The shell parses a connect string itself, by zkCli's rules: `zk1/app.conf` is not a missing
    // file.
    let server = options.server();
    let (server, remote) = if !as_java && Path::new(server).is_file() {
        let remote = options.open(environment)?;
        (remote.addresses()[0].to_string(), remote)
    } else {
        (server.to_owned(), options.without_servers(environment)?)
    };
    let security = Security {
        tls: remote.given_tls,
        login: remote.login,
        auth: remote.auth,
    };

    if !as_java {
        // If this call fails, Ctrl-C leaves the session to expire.
        let _ = client::interrupt::close_sessions_at(&[platform::signals::Signal::SIGINT]);
    }
    Ok(shell::run(arguments, &server, security))
}
