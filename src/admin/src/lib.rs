//! The interface for operators and their tools: four-letter commands, the AdminServer with its
//! dashboard, and the Prometheus port.
//!
//! Each module may use only those above it:
//!
//! | Module | Has |
//! |---|---|
//! | `report` | what a server says about itself, as data |
//! | `common` | what a user may see, the pools that limit the work, and the way to ask other members |
//! | `backup` | snapshots and restores of the running server |
//! | `monitors` | the periodic measurements of this server |
//! | `status` | [`Status`], the running server as the modules below see it |
//! | `diagnoses` | the ensemble's health and the queries to all members, which the tools and the dashboard share |
//! | `checks` | the periodic checks that ask other members |
//! | `requests` | the administrative requests that tools send in a session |
//! | `ports` | four-letter commands, the AdminServer and Prometheus |

#![forbid(unsafe_code)]

pub mod backup;
pub mod checks;
mod common;
pub mod diagnoses;
mod monitors;
mod ports;
pub mod report;
pub mod requests;
pub mod status;
#[cfg(test)]
mod testing;

use std::sync::Arc;

pub use backup::Backup;
use checks::duplicate;
use common::other_members::ReportRelay;
pub use ports::admin_server::AdminServer;
pub use ports::error::OpenError;
pub use ports::metrics::open as open_metrics_port;
pub use status::Status;
use status::self_check::PAUSE_FOR_MEMBERS;

/// Responds, on the current runtime, to administrative requests and to other members' queries and
/// relayed requests.
pub fn serve(status: &Arc<Status>) {
    if let Some(member) = &status.member {
        status
            .report_relay
            .get_or_init(|| ReportRelay::start(member));

        let status = Arc::downgrade(status);
        let response = move || {
            let status = status.upgrade()?;
            status.refresh_self_check(PAUSE_FOR_MEMBERS);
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
    ports::admin_server::relay::serve(status);
    if status.config.ensemble.listen_on_all_addresses {
        tokio::spawn(duplicate::watch(status.clone()));
    }
}
