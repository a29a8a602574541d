//! Predicts from the members' self-checks what each member's restart would lead to. Pure.
//!
//! A member **may stop** if the others would form a quorum without it, and it would come back. Only new connections
//! count. When a follower stops, the leader stays. When the leader stops, any voter may succeed it, so all must be able
//! to. A connection that nobody can probe, as with a Java member, is assumed to work.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use base::ids::ServerId;
use zab::quorum::Quorum;

use super::survey::{Member, Survey};
use crate::report::Report;
use crate::self_check::record::{Check, Ports, SelfCheckReport};

base::named_enum! {
    /// What a member's restart would lead to.
    pub enum Outlook {
        MayStop = "may stop",
        /// The member does not check itself, or only in part, and nothing is known against its restart.
        Unchecked = "unchecked",
        /// The quorum needs the member even without any fault, as with one or two voters.
        Essential = "essential",
        LosesQuorum = "loses quorum",
        StaysOut = "stays out",
        /// The member would come back with incompatible session keys.
        ExpiresSessions = "expires sessions",
        /// A voter does not serve, or the checks are not complete.
        Unknown = "unknown",
    }
}

/// The prediction for an ensemble. Empty unless all voters serve.
#[derive(Debug, Default)]
pub struct Restarts {
    outlooks: BTreeMap<ServerId, Outlook>,
    voters: Vec<ServerId>,
    /// All that the members have found, harmful or not. Each text is a predicate for the member.
    pub faults: Vec<(ServerId, String)>,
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
    pub fn restarts(&self) -> Restarts {
        let Some(checks) = Checks::of(self) else {
            return Restarts::default();
        };
        let members = self.serving().filter_map(|member| member.id);
        Restarts {
            outlooks: members
                .map(|id| (id, self.with_session_keys(id, checks.outlook(id))))
                .collect(),
            voters: checks.quorum.voters().to_vec(),
            faults: checks.faults(),
        }
    }

    /// The members whose self-check a prediction still needs. A check must have begun within `slack` before `since`, or later.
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

fn self_check(member: &Member) -> Option<(ServerId, &SelfCheckReport)> {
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
        voters.all(|id| survey.serves(*id)).then_some(Checks {
            leader: survey.leader()?.id?,
            quorum,
            reports,
            age_max,
        })
    }

    fn outlook(&self, member: ServerId) -> Outlook {
        let voters = self.quorum.voters().iter().copied();
        let mut leaders = voters.clone().filter(|id| {
            let may_succeed = member == self.leader && self.quorum.has_weight(*id);
            *id != member && (*id == self.leader || may_succeed)
        });
        let can_lead = |leader| self.is_quorum_without(member, |id| self.follows(id, leader, None));
        if !self.is_quorum_without(member, |_| true) {
            Outlook::Essential
        } else if !leaders.clone().all(can_lead) {
            Outlook::LosesQuorum
        } else if !leaders.all(|leader| self.comes_back(member, leader)) {
            Outlook::StaysOut
        } else if !voters.chain([member]).all(|id| self.is_complete(id)) {
            Outlook::Unknown
        } else if self.has_probed_all(member) {
            Outlook::MayStop
        } else {
            Outlook::Unchecked
        }
    }

    /// A member that starts follows a leader only after it has heard of that leader from a quorum.
    fn comes_back(&self, member: ServerId, leader: ServerId) -> bool {
        self.check(member).is_none_or(|check| check.start.is_none())
            && self.is_quorum_without(member, |id| self.exchange_votes(member, id, Some(member)))
            && self.follows(member, leader, Some(member))
    }

    fn is_quorum_without(&self, member: ServerId, counts: impl Fn(ServerId) -> bool) -> bool {
        self.quorum.met(|id| id != member && counts(id))
    }

    fn follows(&self, learner: ServerId, leader: ServerId, restarted: Option<ServerId>) -> bool {
        let ports = self.ports(learner, leader, restarted);
        ports.is_none_or(|ports| ports.quorum.is_none())
            && self.exchange_votes(learner, leader, restarted)
    }

    /// Both directions count, because the smaller id dials to have the larger one dial back.
    fn exchange_votes(&self, one: ServerId, other: ServerId, restarted: Option<ServerId>) -> bool {
        let both = [(one, other), (other, one)].into_iter();
        both.filter_map(|(from, to)| self.ports(from, to, restarted))
            .all(|ports| ports.election.is_none())
    }

    fn ports(&self, from: ServerId, to: ServerId, restarted: Option<ServerId>) -> Option<&Ports> {
        let probes = &self.check(from)?.probes;
        let probe = probes.iter().find(|probe| probe.voter == to)?;
        Some(match restarted {
            Some(id) if id == from => &probe.after_own_restart,
            Some(id) if id == to => &probe.after_voters_restart,
            _ => &probe.now,
        })
    }

    fn check(&self, member: ServerId) -> Option<&Check> {
        let latest = self.reports.get(&member)?.latest.as_ref();
        latest.filter(|check| check.age.0 <= self.age_max)
    }

    /// Whether the member has a valid check, or will never have one.
    fn is_complete(&self, member: ServerId) -> bool {
        self.check(member).is_some() || !self.reports.contains_key(&member)
    }

    /// Among Java members, a member may have nobody to probe, or may not know that another checks itself.
    fn has_probed_all(&self, member: ServerId) -> bool {
        let is_exempt = |id| !self.reports.contains_key(id);
        self.check(member)
            .is_some_and(|check| !check.probes.is_empty() && check.skipped.iter().all(is_exempt))
    }

    /// Names at most one fault for each start, and one for each direction between two members.
    fn faults(&self) -> Vec<(ServerId, String)> {
        let mut starts = Vec::new();
        let mut connections = Vec::new();
        for &id in self.reports.keys() {
            let Some(check) = self.check(id) else {
                continue;
            };
            if let Some(why) = &check.start {
                starts.push((id, format!("would not start: {why} (see its log)")));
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
    use crate::ensemble::verdict::Health;
    use crate::report::{Role, ServerState};
    use crate::self_check::record::Probe;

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
                    Role::Leader
                } else {
                    Role::Follower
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
    fn check_from_before_a_restart_counts_neither_way() {
        let mut three = ensemble(3);
        refuse(&mut three, 2, 3);
        check(&mut three, 2).age = Millis(Duration::from_secs(1));
        assert_eq!(outlooks(&three), [Unknown; 3]);
        assert_eq!(three.restarts().risk(), None);
    }
}
