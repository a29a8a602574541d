//! Asks one server for its report: with `rprt`, or with `srvr` if the server is Java.

use std::io;
use std::time::{Duration, Instant};

use admin::diagnoses::ensemble::survey::{Given, NoReport, Probe};
use admin::report::RelayedReport;
pub(crate) use admin::report::{Report, ReportedRole, ServerState};
use base::ids::ServerId;
use client::Watch;
use proto::four_letter::Command;
use proto::membership::Membership;

use crate::common::remote::{Address, Remote};

/// The timeout of one query, and so the delay that a frozen member causes.
pub(super) const TIMEOUT: Duration = Duration::from_secs(3);

impl Probe for Remote {
    fn given(&self) -> Given {
        Given {
            addresses: self.addresses(),
            uses_tls: self.uses_tls(),
            membership: self.membership.clone(),
        }
    }

    /// Asks any server, member or not.
    fn report(&self, address: &Address) -> Result<Report, NoReport> {
        let ask = |command| self.ask_within(address, command, TIMEOUT);
        let unreachable = |e: io::Error| NoReport::Unreachable(e.to_string());
        let srvr = ask(Command::Srvr).map_err(unreachable)?;
        let has_version = |report: &Report| report.summary.iter().all(|s| s.version.is_some());
        let brief = Report::from_srvr(&srvr).filter(has_version);
        let brief = brief.ok_or(NoReport::NotZooKeeper)?;

        let report = match (!brief.is_java).then(|| ask(Command::Rprt)) {
            Some(Err(e)) if e.kind() == io::ErrorKind::TimedOut => return Err(unreachable(e)),
            Some(Ok(text)) if !text.is_empty() && Report::from_srvr(&text).is_none() => {
                serde_json::from_str(&text).map_err(|e| NoReport::Invalid(e.into()))?
            }
            // A Java server, which without a quorum does not even report its version.
            _ => brief,
        };

        Ok(Report {
            received_at: Some(Instant::now()),
            ..report
        })
    }

    /// Asks a member for the others' reports with `mbrs`. `None` if the member does not relay
    /// reports, as Java does not.
    fn relayed_reports(&self, address: &Address) -> Option<Vec<RelayedReport>> {
        if !self.accepts_relayed_reports {
            return None;
        }
        serde_json::from_str(&self.ask(address, Command::Mbrs).ok()?).ok()
    }

    /// Reads a Java member's id and membership: from `conf` if that is allowed, and otherwise in a
    /// session.
    fn identify_java(&self, address: &Address) -> Option<(ServerId, Membership)> {
        let conf = self.ask_within(address, Command::Conf, TIMEOUT).ok()?;
        of_conf(&conf).or_else(|| {
            let client = self.session_at(std::slice::from_ref(address)).ok()?;
            let text = String::from_utf8(client.get_config(Watch::None).ok()?.0?).ok()?;
            let membership: Membership = text.parse().ok()?;

            // The top byte of a session id is the low byte of the id of the server that created the
            // session.
            let creator = client.session_id().server_byte();
            let id = *membership.servers.keys().find(|id| id.0 as u8 == creator)?;
            Some((id, membership))
        })
    }
}

fn of_conf(text: &str) -> Option<(ServerId, Membership)> {
    let (settings, membership) = text.split_once("membership:")?;
    let id = settings
        .lines()
        .find_map(|line| line.strip_prefix("serverId="))?;
    Some((ServerId(id.parse().ok()?), membership.parse().ok()?))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn java_is_identified_by_conf() {
        let (id, members) = of_conf("serverId=2\nmembership: \nserver.2=a:1:2\nversion=0").unwrap();
        assert_eq!((id, members.servers.len()), (ServerId(2), 1));
    }
}
