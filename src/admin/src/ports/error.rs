//! The errors from opening the AdminServer and the metrics port.

use std::net::SocketAddr;

use net::resolve::Unresolved;

/// Why an HTTP port cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    #[error("invalid configuration: {0}")]
    Unresolved(#[from] Unresolved),
    #[error("Unable to start AdminServer on {address}: {error}")]
    Admin {
        address: SocketAddr,
        error: std::io::Error,
    },
    #[error("Cannot boot MetricsProvider: {address}: {error}")]
    Metrics {
        address: SocketAddr,
        error: std::io::Error,
    },
}
