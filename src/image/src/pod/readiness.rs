//! Decides when a pod that has just started may count as ready, without I/O.
//!
//! Kubernetes evicts the next pod as soon as this one is ready. But a new pod has a new address,
//! and can follow the leader while DNS still gives the others the old address. If the leader
//! stopped then, the others might elect this pod, and could not connect to their new leader. So the
//! pod waits until the members' self-checks show new connections in both directions.
//!
//! That is decided once for each start. Afterwards only `/ready` counts, so a pod stays ready while
//! others are down.

#![deny(clippy::disallowed_methods)]

use std::collections::BTreeMap;
use std::time::Duration;

use admin::report::Report;
use base::ids::ServerId;

/// How long a pod that serves waits for the others and for DNS: four times the 30 s for which
/// CoreDNS caches an address. A longer wait would not be for a cache but for a fault, such as a
/// broken link to one pod. That must not keep this pod from its clients, or block every eviction.
const PATIENCE: Duration = Duration::from_mins(2);

/// What the cluster's name servers return for this pod's name.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum DnsRecord {
    Current,
    StaleOrMissing,
}

/// Says why the pod with the report `own` is not ready yet. `others` has an entry for each other
/// pod that is a voter, and `waited` is the time since the first check. Only self-checks of that
/// time count, because an older one may have reached this pod's predecessor.
pub(super) fn check(
    own: &Report,
    others: &BTreeMap<ServerId, Option<Report>>,
    look_up: impl FnOnce() -> DnsRecord,
    waited: Duration,
) -> Result<(), String> {
    let (Some(own_id), Some(members), true) =
        (own.member.id, &own.member.membership, own.is_in_quorum())
    else {
        return Err("its server does not serve".to_owned());
    };
    if others.is_empty() || waited >= PATIENCE {
        return Ok(());
    }

    // A pod that is down is no reason to wait. That pod makes these checks itself when it returns.
    let serving = Vec::from_iter(others.iter().filter_map(|(id, report)| {
        let report = report.as_ref()?;
        let has_same_leader = (report.leader, report.epoch) == (own.leader, own.epoch);
        let serves = report.member.id == Some(*id) && report.is_in_quorum() && has_same_leader;
        serves.then_some((*id, report))
    }));
    if 2 * (others.len() - serving.len()) >= members.voter_ids().count() {
        return Err("too few of the other pods report that they serve".to_owned());
    }

    for (id, report) in serving {
        if !has_reached(report, own_id, waited) {
            return Err(format!("server {id} has not reached this pod yet"));
        }
        if !has_reached(own, id, waited) {
            return Err(format!("this pod has not reached server {id} yet"));
        }
    }
    if look_up() == DnsRecord::StaleOrMissing {
        return Err("a name server does not have this pod's address".to_owned());
    }
    Ok(())
}

/// Whether a recent self-check has opened a new connection to the voter. A voter that the check has
/// skipped passes, because waiting would bring no evidence.
fn has_reached(from: &Report, voter: ServerId, age_max: Duration) -> bool {
    let self_check = from.member.self_check.as_ref();
    let latest = self_check.and_then(|report| report.latest.as_ref());
    latest.is_some_and(|check| {
        let mut probes = check.probes.iter();
        // `election` has the fault at the election port, if any.
        let is_connected = probes.any(|probe| probe.voter == voter && probe.now.election.is_none());
        check.age.0 <= age_max && (is_connected || check.skipped.contains(&voter))
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use admin::report::ServerState;
    use admin::report::self_check::{Check, Probe};

    use super::*;

    const AGE_MAX: Duration = Duration::from_secs(3);

    /// One of three voters, whose self-check has just reached all.
    fn report(id: i64) -> Report {
        let probe = |voter| Probe {
            voter: ServerId(voter),
            ..Probe::default()
        };
        let mut report = Report {
            state: ServerState::Serving,
            leader: Some(ServerId(2)),
            ..Report::default()
        };
        let lines = "server.1=a:1:2\nserver.2=b:1:2\nserver.3=c:1:2";
        report.member.id = Some(ServerId(id));
        report.member.membership = Some(lines.parse().unwrap());
        report.member.self_check.get_or_insert_default().latest = Some(Check {
            probes: (1..=3).filter(|voter| *voter != id).map(probe).collect(),
            ..Check::default()
        });
        report
    }

    fn with_check(id: i64, change: impl FnOnce(&mut Check)) -> Report {
        let mut report = report(id);
        let self_check = report.member.self_check.as_mut().unwrap();
        change(self_check.latest.as_mut().unwrap());
        report
    }

    fn is_ready(own: &Report, second: Option<Report>, third: Option<Report>) -> bool {
        let others = BTreeMap::from([(ServerId(2), second), (ServerId(3), third)]);
        check(own, &others, || DnsRecord::Current, AGE_MAX).is_ok()
    }

    #[test]
    fn pod_waits_for_new_connections_in_both_directions() {
        assert!(is_ready(&report(1), Some(report(2)), Some(report(3))));

        let doubts: [fn(&mut Check); 3] = [
            |check| check.probes[0].now.election = Some("no response".to_owned()),
            |check| check.probes.clear(),
            |check| check.age = (2 * AGE_MAX).into(),
        ];
        for doubt in doubts {
            let (own, third) = (with_check(1, doubt), with_check(3, doubt));
            assert!(!is_ready(&report(1), Some(report(2)), Some(third)));
            assert!(!is_ready(&own, Some(report(2)), Some(report(3))));
        }
    }

    #[test]
    fn lasting_fault_keeps_only_a_pod_unready_that_does_not_serve() {
        let unreachable = with_check(3, |check| check.probes.clear());
        for (third, dns) in [
            (unreachable, DnsRecord::Current),
            (report(3), DnsRecord::StaleOrMissing),
        ] {
            let others =
                BTreeMap::from([(ServerId(2), Some(report(2))), (ServerId(3), Some(third))]);
            assert!(check(&report(1), &others, || dns, AGE_MAX).is_err());
            assert!(check(&report(1), &others, || dns, PATIENCE).is_ok());
            assert!(check(&Report::default(), &others, || dns, PATIENCE).is_err());
        }
    }

    #[test]
    fn pod_does_not_wait_for_a_minority_that_is_down_or_foreign() {
        let mut foreign = with_check(3, |check| check.probes.clear());
        foreign.leader = Some(ServerId(3));
        for third in [None, Some(foreign)] {
            assert!(is_ready(&report(1), Some(report(2)), third.clone()));
            assert!(!is_ready(&report(1), None, third));
        }
    }
}
