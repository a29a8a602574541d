//! `--detach`: runs the same command again in the background, and returns once the members serve.
//!
//! The background process is ready when it closes its stdout. Until then, its errors go to the
//! caller's stderr.

use std::fs::File;
use std::process::{Command, Stdio};
use std::{env, io};

use nix::unistd::{dup2_stderr, dup2_stdout};

use crate::common::error::{Error, FAILED, Result};
use crate::common::output::print_line;

pub(super) fn start_in_background() -> Result<()> {
    let mut child = Command::new(env::current_exe()?)
        .args(env::args_os().skip(1))
        .arg("--in-background")
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .spawn()?;

    let printed = io::read_to_string(child.stdout.take().expect("stdout is piped"))?;
    if !printed.is_empty() {
        return print_line(printed.trim_end());
    }

    match child.wait()?.code().and_then(|code| code.try_into().ok()) {
        Some(code @ FAILED..) => Err(Error::exit(code, "")),
        _ => Err(Error::failed("a signal ended `dev` during its start")),
    }
}

/// Redirects stdout and stderr to the log, which tells the caller that `dev` is ready. Releases the
/// caller's stderr too, because a CI runner waits until nobody has that pipe open.
pub(super) fn continue_in(log: &File) -> io::Result<()> {
    dup2_stderr(log)?;
    Ok(dup2_stdout(log)?)
}
