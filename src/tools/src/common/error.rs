//! The error type of all tools: a message for the operator, and an exit code.

use std::fmt::Display;
use std::io;
use std::path::Path;

use admin::diagnoses::query::NoResponse;

use crate::common::output::is_closed_output;
use crate::common::text::escaped;

pub(crate) const FAILED: u8 = 1;
pub(crate) const WRONG: u8 = 2;

pub(crate) type Result<T, E = Error> = std::result::Result<T, E>;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// Ends the tool with this message and exit code. The text is empty if the tool's output has
    /// told everything.
    #[error("{text}")]
    Exit { text: String, exit_code: u8 },
    /// The server's history does not continue the backup's. The text says where they differ.
    #[error(
        "{0}: the backup does not match this server's data. Unless you have just restored or recovered the ensemble, \
         or have named the wrong server, it may have lost its data, and this backup may be the only copy: see \
         `ferrokeeper help backups the-history-has-changed`. To start a new backup and keep this one, use another \
         directory, or --rotate"
    )]
    OtherHistory(String),
    #[error("the server has not kept the log since the last backup: back up another member")]
    LogPurged,
    #[error(transparent)]
    ConfigFile(#[from] config::Invalid),
    #[error("invalid configuration: {0}")]
    Auth(#[from] datatree::auth::AuthConfigError),
    #[error(transparent)]
    Storage(#[from] storage::StorageError),
    #[error(transparent)]
    Java(#[from] storage::java::JavaError),
    #[error(transparent)]
    Record(#[from] jute::Error),
    /// An I/O error. A reader that closes the standard output has seen enough, and the tool ends
    /// with success. So a tool with work left after its output must handle write errors itself.
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl Error {
    pub fn exit(exit_code: u8, text: impl Display) -> Error {
        let text = text.to_string();
        Error::Exit { text, exit_code }
    }

    pub fn failed(text: impl Display) -> Error {
        Error::exit(FAILED, text)
    }

    /// Creates the error for wrong arguments, with exit code 2.
    pub fn wrong(text: impl Display) -> Error {
        Error::exit(WRONG, text)
    }

    pub(crate) fn exit_code(&self) -> u8 {
        match self {
            Error::Exit { exit_code, .. } => *exit_code,
            Error::ConfigFile(_) => WRONG,
            Error::Io(error) if is_closed_output(error) => 0,
            _ => FAILED,
        }
    }
}

impl From<String> for Error {
    fn from(text: String) -> Error {
        Error::failed(text)
    }
}

impl From<NoResponse> for Error {
    fn from(error: NoResponse) -> Error {
        let lines = Vec::from_iter(error.0.iter().map(|line| escaped(line)));
        Error::failed(lines.join("\n"))
    }
}

/// Why a step has failed, and whether to repeat the step.
pub(crate) enum Failure {
    /// An election, a lost connection or a concurrent change.
    Transient(String),
    Final(Error),
}

impl Failure {
    pub(crate) fn refused(why: impl AsRef<str>) -> Failure {
        Failure::Final(Error::failed(escaped(why.as_ref())))
    }

    pub(crate) fn transient(why: impl ToString) -> Failure {
        Failure::Transient(why.to_string())
    }
}

/// For `map_err`: names the file or directory that an error is about.
pub(crate) fn in_file<E: Display>(path: &Path) -> impl Fn(E) -> Error {
    move |error| Error::failed(format!("{}: {error}", path.display()))
}

/// Returns an error with a formatted message, like `anyhow::bail`.
macro_rules! bail {
    ($($format:tt)+) => {
        return Err(format!($($format)+).into())
    };
}
pub(crate) use bail;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn broken_pipe_of_a_socket_or_a_file_is_a_failure() {
        let error = Error::from(io::Error::from(io::ErrorKind::BrokenPipe));
        assert_eq!(error.exit_code(), FAILED);
    }
}
