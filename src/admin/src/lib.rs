//! The interface for operators and their tools: four-letter commands, the AdminServer with its dashboard, and the
//! Prometheus port.
//!
//! [`Status`] is the running server, and [`report`] what a server says about itself. `four_letter`, `commands` and
//! `metrics_port` format the same `gauges` and `listings`, and `pools` limits the work. [`query`] describes the
//! diagnoses that ask all members.

#![forbid(unsafe_code)]

mod access;
mod admin_server;
mod backup;
pub mod clients;
mod commands;
mod duplicate;
pub mod ensemble;
mod error;
pub mod events;
mod four_letter;
mod gauges;
mod json;
mod large_nodes;
mod listings;
pub mod lock;
mod memory_monitor;
mod metrics_port;
mod other_members;
mod pools;
pub mod query;
pub mod report;
pub mod requests;
pub mod restore;
mod runtime_metrics;
pub mod self_check;
pub mod sessions;
pub mod slow;
mod status;
#[cfg(test)]
mod testing;

use std::sync::Arc;

pub use admin_server::AdminServer;
pub use backup::Backup;
pub use error::OpenError;
pub use metrics_port::open as open_metrics_port;
use other_members::ReportRelay;
pub use status::Status;

/// Responds, on the current runtime, to administrative requests and to other members' queries and relayed requests.
pub fn serve(status: &Arc<Status>) {
    if let Some(member) = &status.member {
        status
            .report_relay
            .get_or_init(|| ReportRelay::start(member));
        let status = Arc::downgrade(status);
        let response = move || {
            let status = status.upgrade()?;
            status.refresh_self_check(self_check::PAUSE_FOR_MEMBERS);
            let mut report = status.report();
            // The texts name paths, and the asker may be unable to use the client port.
            for alarm in &mut report.process.alarms {
                alarm.text.clear();
            }
            report.process.dashboard = status.dashboard.get().cloned();
            report.member.history = Some(status.member.as_ref()?.history_report());
            serde_json::to_string(&report).ok()
        };
        let net = member.election_net();
        net.respond_with(Arc::new(move || response().unwrap_or_default()));
    }
    requests::serve(status);
    admin_server::relay::serve(status);
    if status.config.ensemble.listen_on_all_addresses {
        tokio::spawn(duplicate::watch(status.clone()));
    }
}
