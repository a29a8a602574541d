//! An I/O error that can be cloned and compared.

use std::io;

/// The kind and the message of an [`io::Error`], which is neither `Clone` nor `PartialEq`. The
/// errors that contain an `IoError` must be `Clone`, because some are cached and reported again.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct IoError {
    pub kind: io::ErrorKind,
    message: String,
}

impl From<io::Error> for IoError {
    fn from(error: io::Error) -> IoError {
        IoError {
            kind: error.kind(),
            message: error.to_string(),
        }
    }
}
