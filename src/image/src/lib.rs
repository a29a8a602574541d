//! What the container image and the Helm chart do before the server starts. The scripts in
//! `docker/bin` call `ferrokeeper image`, which is internal and may change.
//!
//! Each command first looks (at variables, mounts, files and the other pods), then decides in a
//! function without I/O, and then acts.
//!
//! | Question | Decides | Looks and acts |
//! |---|---|---|
//! | Which directories hold the data? | `directories` | `entry_point`, `volumes` |
//! | Which zoo.cfg do the variables ask for? | `zoo_cfg`, `pod::settings` | `entry_point` |
//! | Does this pod found, join or resume an ensemble, and who leaves? | `pod::members` | `pod` |
//! | May Kubernetes evict the next pod? | `pod::readiness` | `pod` |
//!
//! Corresponds to the entry points of the official image, of Bitnami's and of Confluent's.

// The image has Linux, and so have these tests.
#![cfg(any(target_os = "linux", not(test)))]

mod directories;
mod entry_point;
mod mounts;
mod pod;
mod variables;
mod volumes;
mod zoo_cfg;

use std::ffi::OsString;
use std::fmt::Display;
use std::io::{self, Write};
use std::process::ExitCode;

use anyhow::{Result, bail};
#[cfg(test)]
use rocksdb_unity as _;
use variables::Variables;

/// The server's exit code for an invalid configuration.
const INVALID: u8 = 2;

/// Runs a script: the first argument is its name. Most scripts end by executing another program.
pub fn run(arguments: &[OsString]) -> ExitCode {
    match dispatch(arguments) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            log(format!("{error:#}"));
            ExitCode::from(INVALID)
        }
    }
}

fn dispatch(arguments: &[OsString]) -> Result<()> {
    match arguments {
        [script, command @ ..] if script == "entry-point" => {
            entry_point::enter(Variables::with_files()?, command)
        }
        [script, file] if script == "check-volumes" => {
            entry_point::check_volumes(&Variables::of_process(), file.as_ref())
        }
        [script] if script == "zoo-cfg" => entry_point::print_zoo_cfg(&Variables::with_files()?),
        [script, arguments @ ..] if script == "ensemble" => {
            pod::run(Variables::with_files()?, arguments)
        }
        _ => bail!(
            "this command is for the scripts of the container image: see `ferrokeeper help containers`"
        ),
    }
}

/// Writes a line to the container's log, whatever the server's log level is.
fn log(line: impl Display) {
    let _ = writeln!(io::stderr(), "{line}");
}
