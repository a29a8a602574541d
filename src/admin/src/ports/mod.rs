//! The ports at which operators and their monitoring ask a server: four-letter commands
//! (`four_letter`), the AdminServer with its dashboard (`admin_server`), and Prometheus
//! (`metrics`).
//!
//! They format the same `gauges` and `listings`, and `common::pools` limits their work.

pub(crate) mod admin_server;
pub(crate) mod error;
mod four_letter;
mod gauges;
mod json;
mod listings;
pub(crate) mod metrics;
