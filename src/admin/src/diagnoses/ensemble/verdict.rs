//! Judges a survey by the ensemble's own quorum rule. Pure.

use std::time::Duration;

use base::ids::ServerId;
use proto::membership::Membership;
use telemetry::alarms::{AlarmKind, Severity};
use telemetry::metrics::recent_latency::INTERVALS;
use zab::quorum::Quorum;

use super::survey::{Member, Survey};
use crate::report::{Alarm, ReportedRole, ServerState};

/// A write to the log that takes this long is a stall, which the member's clients notice.
const LOG_WAIT_MAX: Duration = Duration::from_secs(2);
/// The mean latency from which writes count as slow. That is several times what the most distant
/// zones cost, and more than a busy machine keeps up for seconds.
const SLOW_WRITE_US: u64 = 1_000_000;
/// The mean fsync latency from which a disk counts as slow. A write waits for two fsyncs at most,
/// so a much quicker disk cannot be what makes the write slow.
const SLOW_FSYNC_US: u64 = SLOW_WRITE_US / 4;

base::named_enum! {
    /// The health of an ensemble, ordered from the best to the worst.
    pub enum Health {
        /// Every member serves, keeps up with the leader, and has neither a stalled disk nor a
        /// critical alarm. No voter's restart is known to fail, and the session keys are
        /// compatible.
        Healthy = "healthy",
        /// Healthy, but some member's clients wait long for their writes. A slow disk that no
        /// client waits for is not enough.
        Slow = "slow",
        Degraded = "degraded",
        /// No quorum serves, or nobody responds.
        Unavailable = "unavailable",
    }
}

#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
pub struct Verdict {
    pub health: Health,
    pub summary: String,
}

impl Survey {
    /// Judges the ensemble's health. A known risk of a restart, or of the session keys, makes the
    /// ensemble degraded at best.
    pub fn verdict(&self) -> Verdict {
        let mut verdict = self.judge_present();
        let risks = [self.restarts().risk(), self.session_key_risk()];
        for risk in risks.into_iter().flatten() {
            verdict.health = verdict.health.max(Health::Degraded);
            verdict.summary += &format!(" {risk}");
        }
        verdict
    }

    /// Judges how the members serve now, whatever a restart would lead to.
    fn judge_present(&self) -> Verdict {
        let (mut health, mut summary) = match &self.membership {
            _ if self.reports().next().is_none() => {
                (Health::Unavailable, "No server responds.".to_owned())
            }
            Some(membership) => self.judge_quorum(membership),
            None => self.judge_without_membership(),
        };
        if health == Health::Unavailable {
            return Verdict { health, summary };
        }

        for member in self.serving() {
            if let Some(trouble) = trouble(member) {
                health = Health::Degraded;
                let name = member
                    .id
                    .map_or("The server".to_owned(), |id| format!("Server {id}"));
                summary += &format!(" {name} {trouble}.");
            }
        }

        let alarmed = self.serving().filter(|member| member.may_have_lost_data());
        let names = Vec::from_iter(alarmed.map(Member::name)).join(", ");
        if !names.is_empty() {
            let alarm = AlarmKind::DataMayBeLost.name();
            summary += &format!(" The critical alarm {alarm} is raised at {names}.");
        }

        if let Some(slowness) = self.slowness() {
            health = health.max(Health::Slow);
            summary += &slowness;
        }
        Verdict { health, summary }
    }

    /// Sentences that say where writes are slow, and which member is to blame.
    fn slowness(&self) -> Option<String> {
        let slow = self
            .serving()
            .filter_map(|member| Some((member.slow_write_us()?, member)));
        let (write_us, slowest) = slow.max_by_key(|(write_us, _)| *write_us)?;

        let mut causes = String::new();
        for member in self.serving() {
            if let Some(fsync_us) = member.slow_fsync_us() {
                let name = member.name();
                causes += &format!(" The disk of {name} takes {}.", latency(fsync_us));
            }
        }

        if causes.is_empty() {
            // Every write passes through the leader, so one quick write clears the leader.
            let latest = |member: &Member| member.reported()?.process.write_us.first().copied();
            let is_any_quick = self
                .serving()
                .filter_map(latest)
                .any(|us| us < SLOW_WRITE_US / 2);
            let suspect = if is_any_quick {
                slowest
            } else {
                self.leader().unwrap_or(slowest)
            };
            let name = suspect.name();
            causes = format!(" No disk is slow: check the load and the network of {name}.");
        }

        let name = slowest.name();
        Some(format!(
            " Writes at {name} take {}.{causes}",
            latency(write_us)
        ))
    }

    /// Whether the ensemble was healthy in both rounds, and nothing has restarted or changed roles
    /// in between. One round is not enough: a member that was just told to stop may not have
    /// noticed yet. Slow writes are no obstacle: they do not endanger the quorum, and a rolling
    /// restart may be their cure. The caller judges [`Survey::restarts`].
    pub fn has_settled_since(&self, earlier: &Survey) -> bool {
        let marks = |survey: &Survey| {
            Vec::from_iter(survey.members.iter().map(|member| {
                let report = member.reported();
                (
                    member.id,
                    report.map(|report| (report.process.instance, report.role, report.epoch)),
                )
            }))
        };

        let is_healthy = |survey: &Survey| survey.judge_present().health <= Health::Slow;
        is_healthy(earlier) && is_healthy(self) && marks(earlier) == marks(self)
    }

    /// Whether a member serves although no quorum is seen. The others are out of reach, or have
    /// only just crashed.
    pub fn lacks_visible_quorum(&self) -> bool {
        let lacks_quorum = |membership| !Quorum::new(membership).met(|id| self.serves(id));
        self.members.iter().any(Member::is_in_quorum)
            && self.membership.as_ref().is_some_and(lacks_quorum)
    }

    /// Returns how many voters serve, and how many voters there are.
    pub fn count_voters(&self) -> (usize, usize) {
        self.count(|member| member.is_voter)
    }

    /// Returns how many of the matching members serve, and how many members match.
    fn count(&self, matches: fn(&Member) -> bool) -> (usize, usize) {
        let all = self.members.iter().filter(|member| matches(member));
        (
            all.clone().filter(|member| member.is_in_quorum()).count(),
            all.count(),
        )
    }

    /// Judges whether a quorum serves under a leader, and whether that quorum survives one more
    /// failure. If a member serves while voters are out of reach, those voters may complete the
    /// quorum, so the ensemble counts as degraded, and not as unavailable.
    fn judge_quorum(&self, membership: &Membership) -> (Health, String) {
        let quorum = Quorum::new(membership);
        let serves = |id: ServerId| self.serves(id);
        let is_unreachable =
            |id: ServerId| self.member(id).is_some_and(|member| member.report.is_err());

        let (serving_voters, all_voters) = self.count_voters();
        let mut counts = format!("{serving_voters} of {all_voters} voters");
        if let (serving, all @ 1..) = self.count(|member| !member.is_voter) {
            counts += &format!(" and {serving} of {all} observers");
        }

        if self.leader().is_some() && quorum.met(serves) {
            let mut voters = quorum.voters().iter();
            let has_spare = voters.all(|lost| quorum.met(|id| id != *lost && serves(id)));
            let is_complete = self.members.iter().all(Member::is_in_quorum);
            let risk = match (has_spare, is_complete) {
                (true, _) => "",
                (false, true) => " One failure stops the ensemble.",
                (false, false) => " One more failure stops the ensemble.",
            };

            let health = if is_complete {
                Health::Healthy
            } else {
                Health::Degraded
            };
            return (health, format!("{counts} serve.{risk}"));
        }

        // A member serves only while it has contact with a quorum, which the tool may be unable to
        // reach.
        let serving_member = self.serving().next();
        let is_possible = quorum.met(|id| serves(id) || is_unreachable(id))
            && quorum.voters().iter().any(|id| is_unreachable(*id));
        match serving_member
            .and_then(|member| member.id)
            .filter(|_| is_possible)
        {
            Some(id) => (
                Health::Degraded,
                format!(
                    "{counts} are seen to serve. Server {id} reports a quorum, which is out of reach from here."
                ),
            ),
            None if quorum.met(serves) => (
                Health::Unavailable,
                format!("{counts} serve, but none leads."),
            ),
            None => (
                Health::Unavailable,
                format!("{counts} serve. There is no quorum."),
            ),
        }
    }

    fn judge_without_membership(&self) -> (Health, String) {
        let is_standalone = |member: &Member| {
            member.is_in_quorum() && member.role() == Some(ReportedRole::Standalone)
        };
        let (health, summary) = if self.serving().next().is_none() {
            (Health::Unavailable, "No server is known to serve.")
        } else if self.members.iter().all(is_standalone) {
            (Health::Healthy, "The server is standalone, and serves.")
        } else {
            (
                Health::Degraded,
                "A server serves, but does not tell who the members are: give --server a member's zoo.cfg.",
            )
        };
        (health, summary.to_owned())
    }
}

impl Member {
    /// Whether the member's writes or its disk have been slow for some seconds.
    pub(crate) fn is_slow(&self) -> bool {
        self.slow_write_us().or(self.slow_fsync_us()).is_some()
    }

    fn may_have_lost_data(&self) -> bool {
        self.reported()
            .is_some_and(|report| report.process.alarms.iter().any(is_about_the_past))
    }

    fn slow_write_us(&self) -> Option<u64> {
        sustained(&self.reported()?.process.write_us, SLOW_WRITE_US)
    }

    pub fn slow_fsync_us(&self) -> Option<u64> {
        sustained(&self.reported()?.process.fsync_us, SLOW_FSYNC_US)
    }
}

/// Returns the latest mean latency, if each of the last `INTERVALS` means has reached the
/// threshold. A failover or a single stall is over sooner.
fn sustained(means_us: &[u64], threshold_us: u64) -> Option<u64> {
    let means_us = means_us.get(..INTERVALS)?;
    means_us
        .iter()
        .all(|us| *us >= threshold_us)
        .then(|| means_us[0])
}

/// Formats a latency, as in `0.4 ms`, `25 ms` or `1.3 s`.
pub fn latency(us: u64) -> String {
    match us {
        0..10_000 => format!("{:.1} ms", us as f64 / 1e3),
        10_000..1_000_000 => format!("{} ms", us / 1000),
        _ => format!("{:.1} s", us as f64 / 1e6),
    }
}

/// Whether this is the alarm that data may have been lost. That alarm stays after the ensemble has
/// recovered, and so does not change the health.
fn is_about_the_past(alarm: &Alarm) -> bool {
    alarm.name == AlarmKind::DataMayBeLost.name()
}

/// What is wrong with a member that takes part in the quorum.
fn trouble(member: &Member) -> Option<String> {
    let report = member.reported()?;
    let is_critical =
        |alarm: &&Alarm| alarm.severity == Severity::Critical.name() && !is_about_the_past(alarm);
    let is_stall = |lag| member.is_lagging || lag > LOG_WAIT_MAX;

    match report.process.alarms.iter().find(is_critical) {
        Some(alarm) => Some(format!("has the alarm {}", alarm.name)),
        None if member.disk_lag().is_some_and(is_stall) => Some(format!(
            "has been waiting for its disk for {} s",
            report.process.log_wait.0.as_secs()
        )),
        None if report.state == ServerState::Drained => Some("is drained".to_owned()),
        None => member
            .is_lagging
            .then(|| "lags behind the leader".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use base::ids::{Epoch, Zxid};

    use super::Health::*;
    use super::*;
    use crate::report::{ProcessReport, Report};

    /// One letter per member: Leader, Follower, Observer; lagging (b), drained, alarmed, syncing,
    /// quitting, without contact (n), following a former leader (x), deposed (y), unreachable (-).
    /// Members from `voters` on observe.
    fn survey_of(letters: &str, voters: usize, groups: &str) -> Survey {
        let role = |id| {
            if id > voters {
                "observer"
            } else {
                "participant"
            }
        };
        let lines = (1..=letters.len()).map(|id| format!("server.{id}=h{id}:1:2:{}\n", role(id)));
        let membership: Membership = (lines.collect::<String>() + groups).parse().unwrap();
        let member = |(letter, id): (char, i64)| {
            let alarm = Alarm {
                name: "writes_refused".to_owned(),
                severity: "critical".to_owned(),
                ..Alarm::default()
            };
            let report = Report {
                state: match letter {
                    'd' => ServerState::Drained,
                    's' => ServerState::Syncing,
                    'q' => ServerState::Stopping,
                    'n' => ServerState::NoContact,
                    _ => ServerState::Serving,
                },
                role: Some(match letter {
                    'L' | 'y' => ReportedRole::Leader,
                    'O' => ReportedRole::Observer,
                    _ => ReportedRole::Follower,
                }),
                epoch: Some(Epoch(if "xy".contains(letter) { 1 } else { 2 })),
                zxid: Some(Zxid(if letter == 'b' { 4 } else { 5 })),
                process: ProcessReport {
                    alarms: Vec::from_iter((letter == 'a').then_some(alarm)),
                    ..ProcessReport::default()
                },
                ..Report::default()
            };
            let report = if letter == '-' {
                Err(crate::diagnoses::ensemble::survey::NoReport::UnknownAddress)
            } else {
                Ok(report)
            };
            Member {
                is_voter: membership.is_voter(ServerId(id)),
                ..Member::new(Some(ServerId(id)), report)
            }
        };
        let members = letters.chars().zip(1..).map(member).collect();
        let mut survey = Survey::default().with_members(membership, members);
        survey.compare_with(&survey.clone());
        survey
    }

    fn survey(letters: &str) -> Survey {
        survey_of(letters, letters.len(), "")
    }

    #[test]
    fn any_flaw_of_a_member_degrades_the_ensemble() {
        assert_eq!(survey("LFF").verdict().health, Healthy);
        for flaw in "bdasqnxy-".chars() {
            assert_eq!(
                survey(&format!("LF{flaw}")).verdict().health,
                Degraded,
                "{flaw}"
            );
        }
        assert_eq!(survey_of("LFFO", 3, "").verdict().health, Healthy);
        assert_eq!(survey_of("LFF-", 3, "").verdict().health, Degraded);
    }

    #[test]
    fn possible_loss_of_data_is_named_and_leaves_the_ensemble_healthy() {
        let mut survey = survey("Laa");
        for member in &mut survey.members[1..] {
            let report = member.report.as_mut().unwrap();
            report.process.alarms[0].name = "data_may_be_lost".to_owned();
        }

        let Verdict { health, summary } = survey.verdict();
        assert_eq!(health, Healthy);
        assert_eq!(
            summary,
            "3 of 3 voters serve. The critical alarm data_may_be_lost is raised at server 2, server 3."
        );
        assert!(survey.has_settled_since(&survey));
    }

    #[test]
    fn lag_of_the_disk_is_told_from_lag_of_the_tree() {
        let summary = survey("LFb").verdict().summary;
        assert!(summary.contains("3 lags behind the leader"), "{summary}");
        let mut survey = survey("LFF");
        survey.members[2]
            .report
            .as_mut()
            .unwrap()
            .process
            .log_wait
            .0 = Duration::from_millis(1500);
        survey.compare_with(&survey.clone());
        let summary = survey.verdict().summary;
        assert!(
            summary.contains("3 has been waiting for its disk"),
            "{summary}"
        );
    }

    /// Server 1 leads. For each member, its recent writes and its fsync, in milliseconds.
    fn with_latency(members: [(&[u64], u64); 3]) -> Survey {
        let mut survey = survey("LFF");
        for (member, (write_ms, fsync_ms)) in survey.members.iter_mut().zip(members) {
            let report = member.report.as_mut().unwrap();
            report.process.write_us = write_ms.iter().map(|ms| ms * 1000).collect();
            report.process.fsync_us = vec![fsync_ms * 1000; INTERVALS];
        }
        survey
    }

    #[test]
    fn slow_writes_name_the_member_to_blame() {
        let slow = &[1300, 1400, 1200][..];
        for (members, cause) in [
            (
                [(&[][..], 1), (slow, 1), (&[], 1300)],
                "The disk of server 3 takes 1.3 s.",
            ),
            (
                [(&[][..], 1), (slow, 1), (&[], 1)],
                "the network of server 1.",
            ),
            (
                [(&[][..], 1), (slow, 1), (&[2], 1)],
                "the network of server 2.",
            ),
        ] {
            let survey = with_latency(members);
            let Verdict { health, summary } = survey.verdict();
            assert_eq!(health, Slow);
            assert!(
                summary.contains("Writes at server 2 take 1.3 s.") && summary.ends_with(cause),
                "{summary}"
            );
            assert!(survey.has_settled_since(&survey));
        }
    }

    #[test]
    fn ordinary_days_are_not_slow() {
        for (day, write_ms, fsync_ms) in [
            ("a failover", &[4000, 3000][..], 1),
            ("a stall", &[4000, 3000, 2], 1),
            ("a repair", &[2, 1300, 1300], 1),
            ("another continent", &[650, 650, 650], 1),
            ("a slow disk that nobody waits for", &[2, 2, 2], 900),
        ] {
            let survey = with_latency([(&[], 1), (write_ms, fsync_ms), (&[], 1)]);
            assert_eq!(survey.verdict().health, Healthy, "{day}");
        }
    }

    #[test]
    fn summary_warns_when_no_voter_is_spare() {
        let summary = |letters| survey(letters).verdict().summary;
        assert_eq!(
            summary("LFs"),
            "2 of 3 voters serve. One more failure stops the ensemble."
        );
        assert_eq!(summary("LFFF-"), "4 of 5 voters serve.");
        assert_eq!(summary("LFd"), "3 of 3 voters serve. Server 3 is drained.");
    }

    #[test]
    fn quorum_follows_observers_groups_and_weights() {
        for letters in ["Lss", "sss", "---", "n--", "FFF"] {
            assert_eq!(survey(letters).verdict().health, Unavailable, "{letters}");
        }
        assert_eq!(survey_of("LssOO", 3, "").verdict().health, Unavailable);
        let weighted = |letters| {
            survey_of(letters, 3, "group.1=1:2:3\nweight.1=5")
                .verdict()
                .health
        };
        assert_eq!((weighted("Lss"), weighted("sLF")), (Degraded, Unavailable));
    }

    #[test]
    fn serving_member_vouches_for_a_quorum_that_is_out_of_reach() {
        assert_eq!(survey("F--").verdict().health, Degraded);
        assert_eq!(survey("Fsss-").verdict().health, Unavailable);
    }

    #[test]
    fn settling_needs_two_healthy_rounds_with_the_same_processes_and_roles() {
        let settles = |earlier, now| survey(now).has_settled_since(&survey(earlier));
        assert!(settles("LFF", "LFF"));
        assert!(!settles("LFs", "LFF") && !settles("LFF", "LFq") && !settles("LFF", "FLF"));
        let mut restarted = survey("LFF");
        restarted.members[1]
            .report
            .as_mut()
            .unwrap()
            .process
            .instance = Some(1);
        assert!(!restarted.has_settled_since(&survey("LFF")));
    }
}
