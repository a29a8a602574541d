//! The interface for operators and their tools: four-letter commands, the AdminServer with its dashboard, and the
//! Prometheus port.
//!
//! [`commands`] and [`four_letter`] only format. [`status`] collects their data from the running server, and
//! `pools` limits the work.

pub mod admin_server;
pub mod commands;
pub mod four_letter;
pub mod json;
pub mod metrics_port;
mod pools;
pub mod runtime_metrics;
pub mod stats;
pub mod status;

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
