//! Why a server cannot start.

use std::net::SocketAddr;

use quorum::JoinError;
use storage::StorageError;

/// The error that ends a start.
#[derive(Debug, thiserror::Error)]
pub enum ServerError {
    #[error(transparent)]
    Storage(#[from] StorageError),
    #[error("invalid configuration: {0}")]
    Config(String),
    #[error("cannot listen on {address}: {error}")]
    Listen {
        address: SocketAddr,
        error: std::io::Error,
    },
    #[error(transparent)]
    Admin(admin::OpenError),
    #[error("cannot join the ensemble: {0}")]
    Ensemble(String),
    #[error("cannot start: {0}")]
    Start(#[from] std::io::Error),
}

impl From<JoinError> for ServerError {
    fn from(error: JoinError) -> ServerError {
        match error {
            JoinError::Storage(error) => ServerError::Storage(error),
            JoinError::Config(why) => ServerError::Config(why),
            JoinError::Ensemble(why) => ServerError::Ensemble(why),
            JoinError::Start(error) => ServerError::Start(error),
        }
    }
}

impl From<admin::OpenError> for ServerError {
    fn from(error: admin::OpenError) -> ServerError {
        match error {
            admin::OpenError::Unresolved(error) => ServerError::config(error),
            error => ServerError::Admin(error),
        }
    }
}

impl ServerError {
    pub(crate) fn config(why: impl ToString) -> ServerError {
        ServerError::Config(why.to_string())
    }

    /// Advice for the operator, if the error alone does not say what to do.
    pub fn advice(&self) -> &'static str {
        use std::io::ErrorKind;
        let (error, is_port) = match self {
            ServerError::Listen { error, .. }
            | ServerError::Admin(
                admin::OpenError::Admin { error, .. } | admin::OpenError::Metrics { error, .. },
            ) => (error, true),
            ServerError::Storage(
                StorageError::CannotCreateDirectory { source, .. }
                | StorageError::CannotWriteDirectory { source, .. },
            ) => (source, false),
            _ => return "",
        };

        match (error.kind(), is_port) {
            (ErrorKind::AddrInUse, _) => {
                ". Another program has this port: stop it, or configure another port."
            }
            (ErrorKind::AddrNotAvailable, _) => {
                ". This machine does not have that address: correct it in the configuration."
            }
            (ErrorKind::PermissionDenied, true) => {
                ". The server's user may not open this port: configure one above 1023."
            }
            (ErrorKind::PermissionDenied, false) => {
                ". Give the server's user the right to write there, or configure another directory."
            }
            (ErrorKind::ReadOnlyFilesystem, false) => {
                ". If systemd runs this server, name the directory in ReadWritePaths of its unit (systemctl edit)."
            }
            (_, true) => "",
            (_, false) => ". Correct dataDir or dataLogDir in the configuration.",
        }
    }
}
