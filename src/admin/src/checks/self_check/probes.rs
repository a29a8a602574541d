//! Probes one voter in all ways, and words the failures for the report.

use std::io::{self, ErrorKind};
use std::sync::Arc;

use base::ids::ServerId;
use net::election::ElectionNetConfig;
use proto::membership::PeerAddress;

use crate::report::Report;
use crate::report::self_check::{Ports, Probe, REFUSED};

#[derive(Clone, Copy)]
pub(super) struct Target {
    pub voter: ServerId,
    pub leads: bool,
}

impl Target {
    /// Dials the voter with the running settings and with those of this member's next start, and
    /// asks the voter for a rehearsal. Returns the outcomes, and the voter's report. `next` is
    /// `None` if this member would not start.
    pub(super) async fn probe(
        self,
        running: Arc<ElectionNetConfig>,
        next: Option<Arc<ElectionNetConfig>>,
    ) -> (Probe, Option<Report>) {
        // A changed line makes the outlook unknown. Its address may work only after the voter's own
        // restart.
        let next = next.filter(|next| self.addresses(next) == self.addresses(&running));
        let ((now, report), after_own_restart, rehearsal) = tokio::join!(
            self.dial(&running),
            self.dial_as_new_process(next.as_deref()),
            running.rehearse(self.voter),
        );

        let mut after_voters_restart = now.clone();
        if let Some(outcome) = rehearsal {
            after_voters_restart.election = outcome.err().map(describe);
        }

        let probe = Probe {
            voter: self.voter,
            now,
            after_own_restart,
            after_voters_restart,
        };
        (probe, report)
    }

    fn addresses(self, settings: &ElectionNetConfig) -> Option<&[PeerAddress]> {
        Some(&settings.committed.servers.get(&self.voter)?.addresses)
    }

    async fn dial_as_new_process(self, next: Option<&ElectionNetConfig>) -> Ports {
        let Some(next) = next else {
            return Ports::default();
        };
        if next.resolves(self.voter).await {
            return self.dial(next).await.0;
        }
        Ports {
            election: Some("the name does not resolve".to_owned()),
            quorum: None,
        }
    }

    /// Probes the voter's election port and quorum port, and returns the faults and the voter's
    /// report. A refusal at the quorum port is a fault only at the leader, because a follower keeps
    /// that port closed.
    async fn dial(self, settings: &ElectionNetConfig) -> (Ports, Option<Report>) {
        let (response, connected) = tokio::join!(
            settings.probe_election_port(self.voter),
            settings.probe_quorum_port(self.voter),
        );

        let report = response.and_then(|text| match Report::from_json(&text) {
            Some(report) if report.member.id == Some(self.voter) => Ok(report),
            Some(_) => Err(io::Error::other("another server responds")),
            None => Err(ErrorKind::UnexpectedEof.into()),
        });
        let report = report.map_err(describe);

        let is_fault = |e: &io::Error| self.leads || e.kind() != ErrorKind::ConnectionRefused;
        let ports = Ports {
            election: report.as_ref().err().cloned(),
            quorum: connected.err().filter(is_fault).map(describe),
        };
        (ports, report.ok())
    }
}

fn describe(error: io::Error) -> String {
    match error.kind() {
        ErrorKind::TimedOut => "no response".to_owned(),
        ErrorKind::ConnectionRefused => REFUSED.to_owned(),
        // The errors of Kerberos and of revocation lists may name files.
        ErrorKind::PermissionDenied
        | ErrorKind::UnexpectedEof
        | ErrorKind::ConnectionReset
        | ErrorKind::BrokenPipe => "TLS or SASL fails".to_owned(),
        ErrorKind::InvalidData => format!("TLS or SASL fails: {error}"),
        _ => error.to_string(),
    }
}
