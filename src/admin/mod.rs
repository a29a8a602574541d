//! The interface for operators and their tools: four-letter commands, AdminServer commands and metrics.
//!
//! Formatting only: no sockets, tree or session table. The server supplies the data (`four_letter::StatusSource`) and
//! records the metrics.

pub mod commands;
pub mod four_letter;
pub mod java_text;
pub mod json;
pub mod metrics;
pub mod process;
pub mod prometheus;
pub mod runtime_metrics;
pub mod stats;
pub mod version;
