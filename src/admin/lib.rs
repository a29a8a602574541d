//! The interface for operators and their tools: four-letter commands, the AdminServer with its dashboard, and the
//! Prometheus port.
//!
//! [`commands`] and [`four_letter`] only format. [`status`] collects their data from the running server, and
//! `pools` limits the work.

pub mod admin_server;
mod backup;
pub mod commands;
pub mod duplicate;
mod error;
pub mod four_letter;
pub mod json;
pub mod metrics_port;
mod pools;
mod report;
pub mod requests;
pub mod runtime_metrics;
pub mod stats;
pub mod status;

pub use error::OpenError;
