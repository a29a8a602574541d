//! Finds the members that lack a protection which other members have. Pure.
//!
//! A client may connect to any member, so the ensemble is as open as its weakest member. Yet a
//! difference is only a warning, and changes neither the verdict nor who may stop: each rolling
//! change that adds a protection has one.

use base::ids::ServerId;

use super::restarts::self_check;
use super::survey::Survey;
use crate::report::self_check::Protections;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Protection {
    RequiredLogin,
    Accounts,
    NoRemotePlaintext,
}

impl Protection {
    const ALL: [Protection; 3] = [
        Protection::RequiredLogin,
        Protection::Accounts,
        Protection::NoRemotePlaintext,
    ];

    /// Whether a member has this protection. `None` if the member has not reported that.
    fn is_in_force(self, reported: Protections) -> Option<bool> {
        match self {
            Protection::RequiredLogin => reported.requires_login,
            Protection::Accounts => reported.has_accounts,
            Protection::NoRemotePlaintext => reported.refuses_remote_plaintext,
        }
    }
}

/// A protection that some members have and others lack.
#[derive(Debug, PartialEq, Eq)]
pub struct ProtectionGap {
    protection: Protection,
    pub weaker: Vec<ServerId>,
    stronger: Vec<ServerId>,
}

impl ProtectionGap {
    /// Returns the warning about a weaker member, and what to do. The text continues a sentence
    /// that begins with the member's name, as in "requires no login, unlike server 2".
    pub fn warning(&self) -> String {
        let (lack, remedy, section) = match self.protection {
            Protection::RequiredLogin => (
                "requires no login",
                "copy the enforce.auth settings and the JVMFLAGS",
                "require-logins",
            ),
            Protection::Accounts => (
                "has no accounts for SASL logins",
                "copy the JAAS file and the JVMFLAGS, and restart",
                "issue-certificates-and-passwords",
            ),
            Protection::NoRemotePlaintext => (
                "has a plaintext port beyond loopback",
                "close the port or bind it to loopback, in zoo.cfg and in the server.N line",
                "close-the-plaintext-port",
            ),
        };

        let stronger = ServerId::list(self.stronger.iter().copied());
        format!(
            "{lack}, unlike server {stronger}. Unless a rolling change is under way, {remedy} \
             (`ferrokeeper help security {section}`)"
        )
    }
}

impl Survey {
    /// Lists the protections that some members have and others lack. A member that does not report
    /// a protection, such as a Java member, counts for neither side.
    pub fn protection_gaps(&self) -> Vec<ProtectionGap> {
        let members_with = |protection: Protection, is_in_force| {
            let reports = self.members.iter().filter_map(self_check);
            let matching = reports.filter(|(_, report)| {
                protection.is_in_force(report.protections) == Some(is_in_force)
            });
            Vec::from_iter(matching.map(|(id, _)| id))
        };

        let gaps = Protection::ALL.into_iter().map(|protection| ProtectionGap {
            protection,
            weaker: members_with(protection, false),
            stronger: members_with(protection, true),
        });
        gaps.filter(|gap| !gap.weaker.is_empty() && !gap.stronger.is_empty())
            .collect()
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use serde_json::{Value, json};

    use super::*;
    use crate::diagnoses::ensemble::survey::Member;
    use crate::diagnoses::ensemble::verdict::Health;

    /// In the order of `Protection::ALL`.
    const FIELDS: [&str; 3] = ["requires_login", "has_accounts", "refuses_remote_plaintext"];

    /// Server 1 leads.
    fn survey(self_checks: [Value; 3]) -> Survey {
        let member = |(self_check, id)| {
            let role = if id == 1 { "leader" } else { "follower" };
            let report = json!({"state": "serving", "role": role, "self_check": self_check});
            let report = serde_json::from_str(&report.to_string()).unwrap();
            Member::new(Some(ServerId(id)), Ok(report))
        };

        let lines = "server.1=a:1:2\nserver.2=b:1:2\nserver.3=c:1:2";
        let members = self_checks.into_iter().zip(1..).map(member).collect();
        Survey::default().with_members(lines.parse().unwrap(), members)
    }

    /// Tries each combination of three answers by three members about three protections.
    #[test]
    fn member_is_named_exactly_if_it_lacks_what_another_has_and_nothing_is_blocked() {
        for case in 0..3_usize.pow(9) {
            let answer = |member: u32, field: u32| {
                [None, Some(false), Some(true)][case / 3_usize.pow(3 * member + field) % 3]
            };
            let survey = survey([0, 1, 2].map(|member| {
                let fields = FIELDS.into_iter().zip(0..);
                let fields = fields.map(|(name, field)| (name, answer(member, field)));
                json!({"protections": Value::from_iter(fields), "latest": {}})
            }));

            let gaps = survey.protection_gaps();
            for (protection, field) in Protection::ALL.into_iter().zip(0..) {
                let gap = gaps.iter().find(|gap| gap.protection == protection);
                let has_any = (0..3).any(|member| answer(member, field) == Some(true));
                for member in 0..3 {
                    let id = ServerId(i64::from(member) + 1);
                    let is_named = gap.is_some_and(|gap| gap.weaker.contains(&id));
                    let is_weaker = has_any && answer(member, field) == Some(false);
                    assert_eq!(is_named, is_weaker, "{case}");
                }
            }

            let restarts = survey.restarts();
            assert!(restarts.faults.is_empty() && restarts.doubts.is_empty());
            assert_eq!(survey.verdict().health, Health::Healthy);
        }
    }

    #[test]
    fn java_and_older_or_newer_versions_are_no_difference() {
        let newer = json!({"protections": {"requires_login": true, "unknown": false}});
        let older = json!({"settings": {"skipACL": "false"}});
        assert_eq!(survey([newer, older, Value::Null]).protection_gaps(), []);
    }
}
