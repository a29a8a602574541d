//! Predicts from the members' self-checks what each member's restart would lead to. Pure.
//!
//! A member may stop if the others would form a quorum without it, and it would come back. Only
//! new connections count. When a follower stops, the leader stays. When the leader stops, any voter
//! may succeed it, so all must be able to. A connection that nobody can probe, as with a Java
//! member, is assumed to work. Anything else for which the checks have no evidence makes the
//! outlook `unknown`, which forbids the stop and raises no alarm.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use base::ids::ServerId;
use zab::quorum::Quorum;

use super::survey::{Member, Survey};
use crate::report::Report;
use crate::report::self_check::{Check, Ports, REFUSED, SelfCheckReport};

base::named_enum! {
    /// What a member's restart would lead to.
    pub enum Outlook {
        MayStop = "may stop",
        /// The member does not check itself, or only in part, and nothing is known against its
        /// restart.
        Unchecked = "unchecked",
        /// The quorum needs the member even without any fault, as with one or two voters.
        Essential = "essential",
        LosesQuorum = "loses quorum",
        StaysOut = "stays out",
        /// The member would come back with incompatible session keys.
        ExpiresSessions = "expires sessions",
        /// A voter does not serve, the checks are not complete, or they leave a doubt.
        Unknown = "unknown",
    }
}

/// The prediction for an ensemble. Empty unless all voters serve.
#[derive(Debug, Default)]
pub struct Restarts {
    outlooks: BTreeMap<ServerId, Outlook>,
    voters: Vec<ServerId>,
    /// All that the members have found, harmful or not. Each text continues a sentence that begins
    /// with the member's name, as in "could not lead: ...".
    pub faults: Vec<(ServerId, String)>,
    /// For each member whose outlook is unknown although the checks are complete, the reason.
    pub doubts: BTreeMap<ServerId, String>,
}

impl Restarts {
    pub fn of(&self, member: ServerId) -> Outlook {
        *self.outlooks.get(&member).unwrap_or(&Outlook::Unknown)
    }

    pub fn with(&self, outlook: Outlook) -> impl Iterator<Item = ServerId> {
        let members = self.outlooks.keys().copied();
        members.filter(move |id| self.of(*id) == outlook)
    }

    /// Sentences that name the voters whose restart would fail, and one reason.
    pub fn risk(&self) -> Option<String> {
        let mut text = String::new();
        for (outlook, consequence) in [
            (Outlook::LosesQuorum, "may leave no quorum"),
            (Outlook::StaysOut, "may keep that member out"),
        ] {
            let ids = ServerId::list(self.with(outlook).filter(|id| self.voters.contains(id)));
            if !ids.is_empty() {
                text += &format!("A restart of server {ids} {consequence}. ");
            }
        }

        let (id, fault) = self
            .faults
            .iter()
            .find(|(id, _)| self.voters.contains(id))?;
        (!text.is_empty()).then(|| format!("{text}Server {id} {fault}."))
    }
}

impl Survey {
    /// Predicts the outcome of each serving member's restart. The prediction is empty unless a
    /// leader is known and all voters serve.
    pub fn restarts(&self) -> Restarts {
        let Some(checks) = Checks::of(self) else {
            return Restarts::default();
        };

        let members = self.serving().filter_map(|member| member.id);
        let outlook = |id| self.with_session_keys(id, checks.outlook(id));
        let outlooks = BTreeMap::from_iter(members.map(|id| (id, outlook(id))));
        let unknown = outlooks
            .iter()
            .filter(|(id, outlook)| **outlook == Outlook::Unknown && checks.are_complete_for(**id));

        Restarts {
            doubts: unknown
                .filter_map(|(id, _)| Some((*id, checks.doubt(*id)?)))
                .collect(),
            outlooks,
            voters: checks.quorum.voters().to_vec(),
            faults: checks.faults(),
        }
    }

    /// This survey without the members that the stop of `stopping` need not wait for. A voter needs
    /// no observer.
    pub fn relevant_to(&self, stopping: Option<ServerId>) -> Survey {
        let mut survey = self.clone();
        let is_voter_stopping = stopping
            .and_then(|id| self.member(id))
            .is_some_and(|member| member.is_voter);
        if is_voter_stopping {
            survey
                .members
                .retain(|member| member.is_voter || member.is_in_quorum());
        }
        survey
    }

    /// The members whose self-check a prediction still needs. A check must have begun within
    /// `slack` before `since`, or later.
    pub fn awaited_checks(&self, since: Instant, slack: Duration) -> Vec<ServerId> {
        let Some(checks) = Checks::of(self) else {
            return Vec::new();
        };

        let is_recent = |id| {
            let report = self.member(id)?.reported()?;
            Some(report.latest_check()?.age.0 <= report.received_at? - since + slack)
        };
        let members = checks.reports.keys().copied();
        let awaited = members.filter(|id| !checks.is_complete(*id) || is_recent(*id) != Some(true));
        awaited.collect()
    }

    /// For each setting that should be equal on all members and is not, the members by value.
    pub fn differing_settings(&self) -> BTreeMap<&str, BTreeMap<&str, Vec<ServerId>>> {
        let mut settings: BTreeMap<&str, BTreeMap<&str, Vec<_>>> = BTreeMap::new();
        for (id, report) in self.members.iter().filter_map(self_check) {
            for (name, value) in &report.settings {
                let values = settings.entry(name).or_default();
                values.entry(value).or_default().push(id);
            }
        }
        settings.retain(|_, values| values.len() > 1);
        settings
    }
}

impl Report {
    pub(crate) fn latest_check(&self) -> Option<&Check> {
        self.member.self_check.as_ref()?.latest.as_ref()
    }
}

pub(super) fn self_check(member: &Member) -> Option<(ServerId, &SelfCheckReport)> {
    Some((member.id?, member.reported()?.member.self_check.as_ref()?))
}

/// The self-checks of an ensemble in which all voters serve.
struct Checks<'a> {
    quorum: Quorum,
    leader: ServerId,
    reports: BTreeMap<ServerId, &'a SelfCheckReport>,
    /// The shortest uptime of a voter. An older check may have found that voter down.
    age_max: Duration,
}

impl<'a> Checks<'a> {
    fn of(survey: &'a Survey) -> Option<Checks<'a>> {
        let quorum = Quorum::new(survey.membership.as_ref()?);
        let reports = BTreeMap::from_iter(survey.serving().filter_map(self_check));
        let mut voters = quorum.voters().iter();
        let uptimes = voters
            .clone()
            .filter_map(|id| Some(reports.get(id)?.uptime.0));
        let age_max = uptimes.min().unwrap_or(Duration::MAX);

        if !voters.all(|id| survey.serves(*id)) {
            return None;
        }

        Some(Checks {
            leader: survey.leader()?.id?,
            quorum,
            reports,
            age_max,
        })
    }

    /// Predicts what this member's restart would lead to. The first finding decides: the quorum
    /// always needs the member; a possible next leader would get no quorum; the member could not
    /// rejoin such a leader; or evidence is missing.
    fn outlook(&self, member: ServerId) -> Outlook {
        let can_lead = |leader| {
            self.check(leader).is_none_or(|check| check.lead.is_none())
                && self.is_quorum_without(member, |id| self.follows(id, leader, None))
        };

        if !self.quorum.met(|id| id != member) {
            Outlook::Essential
        } else if !self.leaders_after(member).all(can_lead) {
            Outlook::LosesQuorum
        } else if !self
            .leaders_after(member)
            .all(|leader| self.comes_back(member, leader))
        {
            Outlook::StaysOut
        } else if !self.are_complete_for(member) || self.doubt(member).is_some() {
            Outlook::Unknown
        } else if self.has_checked_all(member) {
            Outlook::MayStop
        } else {
            Outlook::Unchecked
        }
    }

    /// The voters that may lead after the member has stopped.
    fn leaders_after(&self, member: ServerId) -> impl Iterator<Item = ServerId> {
        self.quorum.voters().iter().copied().filter(move |id| {
            let may_succeed = member == self.leader && self.quorum.has_weight(*id);
            *id != member && (*id == self.leader || may_succeed)
        })
    }

    /// Says what evidence for the member's restart is missing, if any.
    fn doubt(&self, member: ServerId) -> Option<String> {
        let own = self.check(member).map(|check| check.doubts.clone());
        let mut doubts = own.unwrap_or_default();

        let is_reachable = |leader| {
            self.is_quorum_without(member, |id| {
                id == leader || self.follows(id, leader, None) && !self.is_refused_by_leader(id)
            })
        };
        if !self.leaders_after(member).all(is_reachable) {
            let text = "its open quorum port refuses connections, so a firewall may reject those to its successor too";
            doubts.push(text.to_owned());
        }

        (!doubts.is_empty()).then(|| doubts.join(", and "))
    }

    /// Whether the leader's quorum port has refused this member's probe. A follower's quorum port
    /// is closed, so a refusal there normally shows that packets arrive. It shows nothing to a
    /// member that is also refused at the leader's open port.
    fn is_refused_by_leader(&self, member: ServerId) -> bool {
        let ports = self.ports(member, self.leader, None);
        ports.is_some_and(|ports| ports.quorum.as_deref() == Some(REFUSED))
    }

    /// Whether the member would start again, and could then follow `leader`. A member that starts
    /// follows a leader only after it has heard of that leader from a quorum.
    fn comes_back(&self, member: ServerId, leader: ServerId) -> bool {
        self.check(member).is_none_or(|check| check.start.is_none())
            && self.is_quorum_without(member, |id| self.exchange_votes(member, id, Some(member)))
            && self.follows(member, leader, Some(member))
    }

    /// Whether the voters that `counts` accepts form a quorum without `member`. A voter that could
    /// not take part in an election never counts.
    fn is_quorum_without(&self, member: ServerId, counts: impl Fn(ServerId) -> bool) -> bool {
        let can_vote = |id| self.check(id).is_none_or(|check| check.vote.is_none());
        self.quorum
            .met(|id| id != member && can_vote(id) && counts(id))
    }

    /// Whether `learner` could exchange votes with `leader`, and connect to the leader's quorum
    /// port. `restarted` names the member that uses the settings of its next start.
    fn follows(&self, learner: ServerId, leader: ServerId, restarted: Option<ServerId>) -> bool {
        let ports = self.ports(learner, leader, restarted);
        ports.is_none_or(|ports| ports.quorum.is_none())
            && self.exchange_votes(learner, leader, restarted)
    }

    /// Whether no probe of the election ports has failed between the two members. Both directions
    /// count, because the smaller id dials to have the larger one dial back.
    fn exchange_votes(&self, one: ServerId, other: ServerId, restarted: Option<ServerId>) -> bool {
        let both = [(one, other), (other, one)].into_iter();
        both.filter_map(|(from, to)| self.ports(from, to, restarted))
            .all(|ports| ports.election.is_none())
    }

    /// Returns the outcome of the probe from one member to another, for the case that `restarted`
    /// has restarted. `None` if there is no such probe.
    fn ports(&self, from: ServerId, to: ServerId, restarted: Option<ServerId>) -> Option<&Ports> {
        let probes = &self.check(from)?.probes;
        let probe = probes.iter().find(|probe| probe.voter == to)?;
        Some(match restarted {
            Some(id) if id == from => &probe.after_own_restart,
            Some(id) if id == to => &probe.after_voters_restart,
            _ => &probe.now,
        })
    }

    /// Returns the member's latest self-check, unless that check began before the start of a voter.
    fn check(&self, member: ServerId) -> Option<&Check> {
        let latest = self.reports.get(&member)?.latest.as_ref();
        latest.filter(|check| check.age.0 <= self.age_max)
    }

    /// Whether the member has a valid check, or will never have one.
    fn is_complete(&self, member: ServerId) -> bool {
        self.check(member).is_some() || !self.reports.contains_key(&member)
    }

    fn are_complete_for(&self, member: ServerId) -> bool {
        self.is_complete(member) && self.quorum.voters().iter().all(|id| self.is_complete(*id))
    }

    /// Whether the member has probed at least one voter, and has skipped only voters that run no
    /// self-checks. Among Java members, a member may have nobody to probe, or may not know that
    /// another checks itself.
    fn has_checked_all(&self, member: ServerId) -> bool {
        let is_exempt = |id| !self.reports.contains_key(id);
        self.check(member)
            .is_some_and(|check| !check.probes.is_empty() && check.skipped.iter().all(is_exempt))
    }

    /// Names the faults on each machine, and then at most one for each direction between two
    /// members.
    fn faults(&self) -> Vec<(ServerId, String)> {
        let mut starts = Vec::new();
        let mut connections = Vec::new();
        for &id in self.reports.keys() {
            let Some(check) = self.check(id) else {
                continue;
            };

            for (action, fault) in [
                ("take part in an election", &check.vote),
                ("lead", &check.lead),
            ] {
                starts.extend(
                    fault
                        .iter()
                        .map(|why| (id, format!("could not {action}: {why}"))),
                );
            }
            if let Some(why) = &check.start {
                starts.push((
                    id,
                    format!("would not start, or not serve: {why} (see its log)"),
                ));
            }

            for probe in &check.probes {
                let cases = [
                    (&probe.now, ""),
                    (&probe.after_own_restart, " after its own restart"),
                    (&probe.after_voters_restart, " after that server's restart"),
                ];
                connections.extend(cases.into_iter().find_map(|(ports, when)| {
                    let election = Some("election").zip(ports.election.as_ref());
                    let (port, why) = election.or(Some("quorum").zip(ports.quorum.as_ref()))?;
                    let target = format!("the {port} port of server {}", probe.voter);
                    Some((id, format!("cannot connect to {target}{when}: {why}")))
                }));
            }
        }

        [starts, connections].concat()
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use base::time::Millis;

    use super::Outlook::*;
    use super::*;
    use crate::diagnoses::ensemble::verdict::Health;
    use crate::report::self_check::Probe;
    use crate::report::{ReportedRole, ServerState};

    /// Server 1 leads, and no check has found anything.
    fn ensemble(voters: i64) -> Survey {
        let member = |id| {
            let probe = |voter| Probe {
                voter: ServerId(voter),
                ..Probe::default()
            };
            let check = Check {
                probes: (1..=voters).filter(|to| *to != id).map(probe).collect(),
                ..Check::default()
            };
            let mut report = Report {
                state: ServerState::Serving,
                role: Some(if id == 1 {
                    ReportedRole::Leader
                } else {
                    ReportedRole::Follower
                }),
                ..Report::default()
            };
            report.member.self_check.get_or_insert_default().latest = Some(check);
            Member::new(Some(ServerId(id)), Ok(report))
        };
        let lines = String::from_iter((1..=voters).map(|id| format!("server.{id}=h{id}:1:2\n")));
        Survey::default().with_members(lines.parse().unwrap(), (1..=voters).map(member).collect())
    }

    fn report(survey: &mut Survey, id: usize) -> &mut Report {
        survey.members[id - 1].report.as_mut().unwrap()
    }

    fn check(survey: &mut Survey, id: usize) -> &mut Check {
        let own = report(survey, id).member.self_check.as_mut();
        own.unwrap().latest.as_mut().unwrap()
    }

    /// The fault ends with a restart of `from`.
    fn refuse(survey: &mut Survey, from: usize, to: i64) {
        let mut probes = check(survey, from).probes.iter_mut();
        let probe = probes.find(|probe| probe.voter.0 == to).unwrap();
        probe.now.election = Some("refused".to_owned());
        probe.after_voters_restart = probe.now.clone();
    }

    fn outlooks(survey: &Survey) -> Vec<Outlook> {
        survey.restarts().outlooks.into_values().collect()
    }

    #[test]
    fn one_broken_pair_matters_among_three_voters_and_not_among_five() {
        let [mut three, mut five] = [3, 5].map(ensemble);
        refuse(&mut three, 2, 3);
        refuse(&mut five, 2, 3);
        assert_eq!(outlooks(&three), [LosesQuorum, MayStop, StaysOut]);
        assert_eq!(three.verdict().health, Health::Degraded);
        assert_eq!(outlooks(&five), [MayStop; 5]);
        assert_eq!(five.verdict().health, Health::Healthy);
        assert_eq!(five.restarts().faults.len(), 1);
    }

    #[test]
    fn leader_stays_while_a_possible_successor_could_not_lead() {
        let mut five = ensemble(5);
        (1..=4).for_each(|to| refuse(&mut five, 5, to));
        assert_eq!(
            outlooks(&five),
            [LosesQuorum, MayStop, MayStop, MayStop, MayStop]
        );
    }

    #[test]
    fn two_voters_stay_healthy_and_none_may_stop() {
        let mut two = ensemble(2);
        refuse(&mut two, 1, 2);
        assert_eq!(outlooks(&two), [Essential; 2]);
        assert_eq!(two.verdict().health, Health::Healthy);
    }

    #[test]
    fn what_is_not_probed_is_unchecked_and_blocks_nothing() {
        let mut three = ensemble(3);
        check(&mut three, 1).skipped.push(ServerId(3));
        assert_eq!(outlooks(&three), [Unchecked, MayStop, MayStop]);
        report(&mut three, 3).member.self_check = None;
        assert_eq!(outlooks(&three), [MayStop, MayStop, Unchecked]);
    }

    #[test]
    fn doubt_forbids_one_stop_raises_no_alarm_and_hides_no_fault() {
        let mut three = ensemble(3);
        check(&mut three, 2).doubts = vec!["dataDir".to_owned()];
        assert_eq!(outlooks(&three), [MayStop, Unknown, MayStop]);
        assert_eq!(three.restarts().doubts[&ServerId(2)], "dataDir");
        assert_eq!(three.verdict().health, Health::Healthy);
        check(&mut three, 2).start = Some("invalid".to_owned());
        assert_eq!(outlooks(&three), [MayStop, StaysOut, MayStop]);
    }

    #[test]
    fn member_may_stop_exactly_if_a_majority_without_it_could_vote() {
        for voters in 3..=6 {
            for faulty in 0..1 << voters {
                let is_faulty = |id: &usize| faulty & (1 << (id - 1)) != 0;
                let mut survey = ensemble(voters as i64);
                for id in (1..=voters).filter(is_faulty) {
                    check(&mut survey, id).vote = Some("read-only".to_owned());
                }
                for (outlook, id) in outlooks(&survey).into_iter().zip(1..) {
                    let left = (1..=voters).filter(|other| *other != id && !is_faulty(other));
                    assert_eq!(outlook == MayStop, left.count() > voters / 2, "{faulty:b}");
                }
            }
        }
    }

    #[test]
    fn refusals_are_no_evidence_while_the_leader_refuses_too() {
        for (voters, fault, expected) in [
            (3, REFUSED, Unknown),
            (3, "no response", MayStop),
            (5, REFUSED, MayStop),
        ] {
            let mut survey = ensemble(voters);
            check(&mut survey, 2).probes[0].now.quorum = Some(fault.to_owned());
            assert_eq!(outlooks(&survey)[0], expected);
        }
    }

    #[test]
    fn check_from_before_a_restart_counts_neither_way() {
        let mut three = ensemble(3);
        refuse(&mut three, 2, 3);
        check(&mut three, 2).age = Millis(Duration::from_secs(1));
        assert_eq!(outlooks(&three), [Unknown; 3]);
        assert_eq!(three.restarts().risk(), None);
    }
}
