//! Why a member cannot start.

use storage::StorageError;

#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    #[error(transparent)]
    Storage(#[from] StorageError),
    #[error("invalid configuration: {0}")]
    Config(String),
    #[error("cannot join the ensemble: {0}")]
    Ensemble(String),
    #[error("cannot start: {0}")]
    Start(#[from] std::io::Error),
}
