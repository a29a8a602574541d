//! Judges whether clients keep their sessions when they move between members, given the members'
//! session keys. Pure.
//!
//! A client holds the password that its last member issued. So the rule is that **every member must
//! accept what every member issues.** For a restart, the rule must hold for the old and the new
//! process together.

use base::ids::ServerId;

use super::restarts::Outlook;
use super::survey::{Member, Survey};
use crate::report::key_fingerprints::KeyFingerprints;

const HELP: &str = "(`ferrokeeper help session-keys`)";

impl Survey {
    /// A sentence for the verdict, if sessions expire now, or would in some member's restart.
    pub fn session_key_risk(&self) -> Option<String> {
        if let Some((one, other)) = self.incompatible_members() {
            return Some(format!(
                "Sessions expire between servers {one} and {other}, whose session keys are incompatible."
            ));
        }

        let mut ids = self.session_keys().map(|(id, _)| id);
        let id = ids.find(|id| self.restart_expires_sessions(*id))?;
        Some(format!(
            "A restart of server {id} would expire sessions, because its next session keys are incompatible."
        ))
    }

    /// Withdraws the permission to stop from a member whose restart would expire sessions.
    pub(super) fn with_session_keys(&self, id: ServerId, outlook: Outlook) -> Outlook {
        match outlook {
            Outlook::MayStop | Outlook::Unchecked if self.restart_expires_sessions(id) => {
                Outlook::ExpiresSessions
            }
            _ => outlook,
        }
    }

    /// Whether the member's restart would break the rule. If the rule is broken already, only
    /// restarts repair that, so this is false for each restart that may be the repair.
    fn restart_expires_sessions(&self, id: ServerId) -> bool {
        let Some(next) = self.member(id).and_then(Member::next_session_keys) else {
            return self.should_await_repair(id);
        };
        let mut running = self.session_keys();
        running.any(|(_, keys)| !keys.is_compatible_with(next))
            && self.incompatible_members().is_none()
    }

    /// Whether the member must not stop until the incompatible keys are repaired. That is so if the
    /// member has the keys of the majority, and its clients could move to a member with
    /// incompatible ones. The minority may stop even without a visible change, because a container
    /// gets its files only when it starts.
    fn should_await_repair(&self, id: ServerId) -> bool {
        let Some(own) = self.member(id).and_then(Member::session_keys) else {
            return false;
        };
        let all = Vec::from_iter(self.session_keys().map(|(_, keys)| keys));
        let same = all.iter().filter(|keys| **keys == own).count();
        same > all.len() / 2 && all.iter().any(|keys| !keys.is_compatible_with(own))
    }

    /// Describes the member's keys, unless all members have the same single key, and would keep it
    /// in a restart.
    pub fn session_key_warning(&self, member: &Member) -> Option<String> {
        let own = member.session_keys()?;
        let mut all = self.members.iter().flat_map(|one| {
            one.session_keys()
                .into_iter()
                .chain(one.next_session_keys())
        });
        let is_single_common_key = own.issue == own.accept && all.all(|keys| keys == own);
        if is_single_common_key {
            return None;
        }

        let remark = match member.next_session_keys() {
            Some(next) => format!(". After a restart it uses {next}"),
            None if member.reported()?.process.session_keys.is_none() => {
                ", because Java knows no other".to_owned()
            }
            None => String::new(),
        };
        Some(format!("uses {own}{remark} {HELP}"))
    }

    fn incompatible_members(&self) -> Option<(ServerId, ServerId)> {
        self.session_keys().find_map(|(one, own)| {
            let (other, _) = self
                .session_keys()
                .find(|(_, keys)| !keys.is_compatible_with(own))?;
            Some((one, other))
        })
    }

    fn session_keys(&self) -> impl Iterator<Item = (ServerId, KeyFingerprints)> {
        self.members
            .iter()
            .filter_map(|member| member.id.zip(member.session_keys()))
    }
}

impl Member {
    /// The keys in force, if they are known.
    fn session_keys(&self) -> Option<KeyFingerprints> {
        let report = self.reported()?;
        // Without an instance, a Ferrokeeper member has responded only to `srvr`.
        let is_complete = report.is_java || report.process.instance.is_some();
        is_complete.then(|| report.process.session_keys.unwrap_or_default())
    }

    fn next_session_keys(&self) -> Option<KeyFingerprints> {
        self.reported()?.process.pending_settings.session_keys
    }
}

#[cfg(test)]
mod tests {
    use base::ids::SessionId;
    use datatree::session::password::{SessionKey, SessionKeys};

    use super::*;
    use crate::report::Report;

    /// Every setting that can be made from ZooKeeper's key and two secret ones.
    fn settings() -> Vec<SessionKeys> {
        let key = |number| match number {
            0 => SessionKey::ZooKeeper,
            _ => SessionKey::secret(&[number; 32]),
        };
        Vec::from_iter((0..9).map(|number| SessionKeys {
            issue: key(number / 3),
            accept: key(number % 3),
        }))
    }

    fn report(keys: &SessionKeys) -> Report {
        let mut report = Report::default();
        report.process.instance = Some(1);
        report.process.session_keys = Some(KeyFingerprints::of(keys));
        report
    }

    fn survey(reports: [Report; 2]) -> Survey {
        let mut survey = Survey::default();
        for (id, report) in (1..).zip(reports) {
            survey
                .members
                .push(Member::new(Some(ServerId(id)), Ok(report)));
        }
        survey
    }

    /// Moves a client from each process to each other.
    fn loses_session(processes: &[&SessionKeys]) -> bool {
        let id = SessionId(7);
        let mut passwords = processes.iter().map(|from| from.password(id));
        passwords.any(|password| processes.iter().any(|to| !to.accepts(id, &password)))
    }

    #[test]
    fn verdicts_agree_with_clients_that_move() {
        let settings = settings();
        for own in &settings {
            for other in &settings {
                let is_broken = loses_session(&[own, other]);
                let risk = survey([report(own), report(other)]).session_key_risk();
                assert_eq!(risk.is_some(), is_broken, "{own:?} {other:?}");
                for next in &settings {
                    let mut edited = report(own);
                    edited.process.pending_settings.session_keys = Some(KeyFingerprints::of(next));
                    assert_eq!(
                        survey([edited, report(other)]).restart_expires_sessions(ServerId(1)),
                        !is_broken && loses_session(&[own, other, next]),
                        "{own:?} {other:?} {next:?}"
                    );
                }
            }
        }
    }

    #[test]
    fn java_and_older_members_have_the_key_of_zookeeper() {
        let java = Report {
            is_java: true,
            ..Report::default()
        };
        let mut older = Report::default();
        older.process.instance = Some(1);
        for keys in settings() {
            let is_at_risk = |other: &Report| {
                survey([report(&keys), other.clone()])
                    .session_key_risk()
                    .is_some()
            };
            let is_broken = loses_session(&[&keys, &SessionKeys::default()]);
            assert_eq!([is_at_risk(&java), is_at_risk(&older)], [is_broken; 2]);
            assert!(!is_at_risk(&Report::default()));
        }
    }
}
