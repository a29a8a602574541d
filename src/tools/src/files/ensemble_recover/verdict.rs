//! Decides from the members' reports whether this server may be recovered. Does no I/O.

use base::ids::{Epoch, ServerId, Zxid};
use proto::additions::identity::{EnsembleId, Identity};
use proto::membership::Membership;
use quorum::recovery::HistoryReport;
use zab::quorum::is_quorum;
use zab::timeline::Lineage;
use zab::vote;

/// What a query told about another member.
#[derive(Debug)]
pub(super) enum Response {
    Report(HistoryReport),
    /// Something listens at the election port, but sent no report: a Java server, an older release, or a member that
    /// rejects this server's credentials.
    Opaque(String),
    Unreachable(String),
}

/// This server and the other members.
#[derive(Debug)]
pub(super) struct Survey {
    pub id: ServerId,
    pub own: HistoryReport,
    pub others: Vec<(ServerId, Response)>,
}

impl Survey {
    fn reports(&self) -> impl Iterator<Item = (ServerId, &HistoryReport)> {
        self.others
            .iter()
            .filter_map(|(id, response)| match response {
                Response::Report(report) => Some((*id, report)),
                _ => None,
            })
    }

    /// Members with data that may be of this server's ensemble.
    fn survivors(&self) -> impl Iterator<Item = (ServerId, &HistoryReport)> {
        let reports = self.reports();
        reports.filter(|(_, report)| !report.is_unused && !self.is_foreign(report))
    }

    pub(crate) fn is_foreign(&self, report: &HistoryReport) -> bool {
        let ids = confirmed(&self.own).zip(confirmed(report));
        ids.is_some_and(|(own, other)| own != other)
    }

    pub(crate) fn is_on_another_branch(&self, report: &HistoryReport) -> bool {
        lineage(&self.own).fork(lineage(report)).is_some()
    }

    /// A member of an ensemble that has been recovered already, and that this server can join.
    pub(crate) fn successor(&self) -> Option<(ServerId, Identity, &HistoryReport)> {
        let own = &self.own.record;
        self.reports().find_map(|(id, report)| {
            let identity = report.record.identity?;
            let succeeds = own
                .identity
                .is_some_and(|own| identity.predecessor == Some(own.id));
            // A member that has only joined so far has none of the recovered data.
            let has_data = !report.record.has_lost_data;
            let is_joinable = report.record.is_recovering || (succeeds && has_data);
            is_joinable.then_some((id, identity, report))
        })
    }

    /// The identity of the other survivors.
    pub(crate) fn old_identity(&self) -> Option<EnsembleId> {
        self.survivors().find_map(|(_, report)| confirmed(report))
    }

    pub(crate) fn highest_epoch(&self) -> Epoch {
        let epochs = self.reports().map(|(_, report)| report.accepted_epoch);
        epochs.fold(self.own.accepted_epoch, Epoch::max)
    }

    /// The reason not to recover from this server's data. `kept` is the membership after `--voters`.
    pub(crate) fn objection(
        &self,
        members: &Membership,
        kept: Option<&Membership>,
    ) -> Option<String> {
        // The recovered ensemble would succeed that member's too, which would then stop voting.
        let mut survivors = self.survivors();
        if let Some((id, _)) = survivors.find(|(_, report)| self.is_on_another_branch(report)) {
            return Some(format!(
                "server {id} is running on another branch of the history, and may have writes that this server lacks. \
                 To choose between the two, see `ferrokeeper help recovery two-histories`"
            ));
        }

        let stays = |id| kept.is_none_or(|kept| kept.is_voter(id));
        for (id, report) in self.reports() {
            if !report.is_serving || report.is_unused {
                continue;
            }
            if !self.is_foreign(report) {
                return Some(format!(
                    "the quorum is not lost: server {id} is serving. Start this server, and it joins"
                ));
            }
            if stays(id) {
                return Some(format!(
                    "server {id} is serving another ensemble, to which clients have written. To replace that data by \
                     this server's, stop the members of that ensemble and run `ferrokeeper recover zoo.cfg --empty` on each"
                ));
            }
        }

        let best = self.survivors().max_by_key(|(_, report)| history(report));
        if let Some((id, best)) = best.filter(|(_, best)| history(best) > history(&self.own)) {
            return Some(format!(
                "server {id} is ahead of this server, at zxid {}. Start this server, and recover there",
                best.last
            ));
        }

        if is_quorum(members, &|id| self.may_vote(id)) && members.voters().count() > 1 {
            return Some(
                "the quorum is not lost: this server and the members that are running can elect a leader. Start this \
                 server. Members that send no report count here: stop those that have no data"
                    .to_owned(),
            );
        }

        // Two recoveries that do not know of each other would start two ensembles.
        let is_silent = |(id, response): &&(ServerId, Response)| match response {
            Response::Report(_) => false,
            Response::Opaque(_) => true,
            Response::Unreachable(_) => kept.is_some() && stays(*id),
        };
        self.others.iter().find(is_silent).map(|(id, _)| {
            format!(
                "server {id} may be ahead of this server, and sends no report. Start that member if it is stopped. If \
                 it is a Java server, compare with `ferrokeeper history`, and stop it"
            )
        })
    }

    fn may_vote(&self, id: ServerId) -> bool {
        let mut reports = self.reports();
        let had_data = reports.any(|(_, report)| report.record.had_data.contains(&id));
        let reach = |report: &HistoryReport| vote::history(report.current_epoch, report.last);
        let with_data = || self.survivors().chain([(self.id, &self.own)]);
        let votes = |report: &HistoryReport| {
            let is_stale = with_data().any(|(_, other)| {
                vote::is_stale(reach(report), other.record.reached.get(&id), reach(other))
            });
            let has_replaced_data = report.record.is_imported && had_data;
            !(report.record.has_lost_data || is_stale || has_replaced_data)
        };

        let is_opaque = |(other, response): &(ServerId, Response)| {
            *other == id && matches!(response, Response::Opaque(_))
        };
        with_data().any(|(other, report)| other == id && votes(report))
            || self.others.iter().any(is_opaque)
    }
}

fn confirmed(report: &HistoryReport) -> Option<EnsembleId> {
    let identity = report.record.identity?;
    identity.is_confirmed.then_some(identity.id)
}

fn lineage(report: &HistoryReport) -> Lineage<'_> {
    Lineage::new(&report.record.timeline, report.current_epoch, report.last)
}

/// Histories are ordered as in an election.
fn history(report: &HistoryReport) -> (Epoch, Zxid) {
    (report.current_epoch.max(report.last.epoch()), report.last)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use proto::additions::identity::MemberRecord;

    use super::*;

    const OWN: u64 = 0xa;

    fn report(ensemble: u64, counter: u32) -> HistoryReport {
        let identity = Identity {
            id: EnsembleId(ensemble),
            is_confirmed: true,
            predecessor: None,
        };
        HistoryReport {
            is_serving: false,
            is_unused: counter == 0,
            is_damaged: false,
            accepted_epoch: Epoch(1),
            current_epoch: Epoch(1),
            last: Zxid::new(Epoch(1), counter),
            voters: Vec::new(),
            record: MemberRecord {
                identity: Some(identity),
                ..MemberRecord::default()
            },
        }
    }

    fn serving(ensemble: u64, counter: u32) -> Response {
        Response::Report(HistoryReport {
            is_serving: true,
            ..report(ensemble, counter)
        })
    }

    fn members(count: i64) -> Membership {
        let lines: Vec<_> = (1..=count)
            .map(|id| format!("server.{id}=h{id}:1:2"))
            .collect();
        lines.join("\n").parse().unwrap()
    }

    /// This server is server 1, at counter 5.
    fn survey(others: impl IntoIterator<Item = Response>) -> Survey {
        Survey {
            id: ServerId(1),
            own: report(OWN, 5),
            others: (2..).map(ServerId).zip(others).collect(),
        }
    }

    #[test]
    fn objections() {
        let looking = |ensemble, counter| Response::Report(report(ensemble, counter));
        let down = || Response::Unreachable(String::new());
        let opaque = || Response::Opaque(String::new());
        let cases = [
            (3, None, vec![down(), down()], None),
            (3, None, vec![serving(OWN, 5)], Some("server 2 is serving.")),
            (3, None, vec![looking(OWN, 4)], Some("can elect")),
            (3, None, vec![opaque()], Some("can elect")),
            (5, None, vec![opaque()], Some("sends no report")),
            (5, None, vec![looking(OWN, 5)], None),
            (5, None, vec![down(), looking(OWN, 6)], Some("3 is ahead")),
            (3, None, vec![looking(0xb, 9)], None),
            (3, None, vec![serving(0xb, 0), serving(0xb, 0)], None),
            (3, None, vec![serving(0xb, 1)], Some("another ensemble")),
            (3, Some(1), vec![serving(0xb, 1), down()], None),
            (5, Some(2), vec![down()], Some("sends no report")),
        ];
        for (count, kept, others, expected) in cases {
            let survey = survey(others);
            let objection = survey.objection(&members(count), kept.map(members).as_ref());
            match (objection, expected) {
                (None, None) => {}
                (Some(text), Some(part)) if text.contains(part) => {}
                (objection, _) => panic!("{survey:?}: {objection:?}"),
            }
        }
    }

    #[test]
    fn running_member_on_another_branch_prevents_a_recovery() {
        let tag = |report: &mut HistoryReport, tag: &str| {
            let text = format!("timeline={}:{tag}", report.last.epoch());
            report.record.timeline = MemberRecord::decode(&text).unwrap().timeline;
        };
        for (ensemble, other_tag, is_refused) in
            [(OWN, "a", false), (OWN, "b", true), (0xb, "b", false)]
        {
            let mut other = report(ensemble, 1);
            tag(&mut other, other_tag);
            let mut survey = survey(vec![Response::Report(other)]);
            tag(&mut survey.own, "a");

            let objection = survey.objection(&members(5), Some(&members(1)));
            assert_eq!(objection.is_some(), is_refused, "{objection:?}");
        }
    }

    #[test]
    fn only_a_member_with_the_recovered_data_is_joined() {
        let recovered = zab::recovery::recovered(&report(OWN, 5).record, EnsembleId(0xb), None);
        let served = MemberRecord {
            is_recovering: false,
            ..recovered.clone()
        };
        let joined = zab::recovery::joined(recovered.identity.unwrap());
        let foreign = report(0xb, 5).record;
        for (record, is_joined) in [
            (recovered, true),
            (served, true),
            (joined, false),
            (foreign, false),
        ] {
            let other = HistoryReport {
                record,
                ..report(0xb, 5)
            };
            let survey = survey([Response::Report(other)]);
            assert_eq!(survey.successor().is_some(), is_joined, "{survey:?}");
        }
    }
}
