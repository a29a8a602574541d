//! The conditions that need an operator's attention. Each server has one list, which the log,
//! `ferrokeeper status`, the dashboard and the metrics all show. The module that detects a
//! condition raises and clears the alarm. Java has no equivalent.
//!
//! The list's lock is followed only by that of the events, so alarms may be raised under any other
//! lock. Nothing here belongs on the request path.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use base::ids::ServerId;
use base::locks::{Mutex, Rank};
use base::time::WallTime;

pub use crate::events::Severity;
use crate::events::{Events, ServerEvent, Text};

/// A lasting alarm is logged again at this interval, so that a rotated log still shows the alarm.
const LOG_INTERVAL: Duration = Duration::from_hours(1);
/// Other servers choose their ids, so the alarms about them need a bound.
const PER_KIND_MAX: usize = 16;

macro_rules! kinds {
    ($($(#[$doc:meta])* $kind:ident: $name:literal, $severity:ident;)*) => {
        base::named_enum! {
            /// In the order of display: critical alarms first, and causes before their effects. The
            /// names appear in logs and in the metric's label.
            pub enum AlarmKind {
                $($(#[$doc])* $kind = $name,)*
            }
        }

        impl AlarmKind {
            pub fn severity(self) -> Severity {
                match self {
                    $(AlarmKind::$kind => Severity::$severity,)*
                }
            }
        }
    };
}

kinds! {
    /// This member holds the data of another ensemble or of another branch of the history, and
    /// stays out.
    ForeignData: "foreign_data", Critical;
    /// This member lost its data, and does not vote.
    LostData: "lost_data", Critical;
    /// The voters went on with the best history that was left.
    DataMayBeLost: "data_may_be_lost", Critical;
    TreesDiffer: "trees_differ", Critical;
    /// Two processes use one `myid`.
    DuplicateId: "duplicate_id", Critical;
    NoQuorum: "no_quorum", Critical;
    WritesRefused: "writes_refused", Critical;
    /// No snapshot can be written, so the log grows until the disk is full.
    SnapshotsFailing: "snapshots_failing", Critical;
    /// Another member holds the data of another ensemble or of another branch of the history.
    ForeignMember: "foreign_member", Warning;
    NotAMember: "not_a_member", Warning;
    Synchronising: "synchronising", Warning;
    NoSpareVoter: "no_spare_voter", Warning;
    /// All voters serve, but the restart of one would fail.
    RestartUnsafe: "restart_unsafe", Warning;
    /// This member has repaired itself recently.
    Repaired: "repaired", Warning;
    /// Files have vanished, were damaged, or were replaced by older ones.
    FilesLost: "files_lost", Warning;
    PurgesFailing: "purges_failing", Warning;
    CheckpointsFailing: "checkpoints_failing", Warning;
    DiskLow: "disk_low", Warning;
    MemoryLow: "memory_low", Warning;
    SlowDisk: "slow_disk", Warning;
    CertificateExpiring: "certificate_expiring", Warning;
    LargeNode: "large_node", Warning;
    SequenceCounter: "sequence_counter", Warning;
}

/// One condition that needs an operator's attention.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Alarm {
    pub kind: AlarmKind,
    /// What is wrong, and what to do. One line, which anybody who reaches a port may read.
    pub text: String,
    /// The znodes concerned. Kept apart from the text, because ACLs decide who may see a path.
    pub paths: Vec<String>,
    pub since: WallTime,
    member: Option<ServerId>,
    lifetime: Option<Duration>,
}

impl Alarm {
    pub fn new(kind: AlarmKind, text: impl Into<String>) -> Alarm {
        Alarm {
            kind,
            text: text.into().replace(char::is_control, " "),
            paths: Vec::new(),
            since: WallTime::now(),
            member: None,
            lifetime: None,
        }
    }

    /// Keeps this alarm apart from alarms of the same kind about other members.
    pub fn about(mut self, member: ServerId) -> Alarm {
        self.member = Some(member);
        self
    }

    /// The alarm ends after this time, unless raised again.
    pub fn lasting(mut self, lifetime: Duration) -> Alarm {
        self.lifetime = Some(lifetime);
        self
    }

    /// Backdates the alarm, for a condition that began before the alarm is raised.
    pub fn since(mut self, since: WallTime) -> Alarm {
        self.since = since;
        self
    }

    pub fn with_paths(mut self, paths: Vec<String>) -> Alarm {
        self.paths = paths;
        self
    }

    /// The text, followed by the paths that the reader may see.
    pub fn describe(&self, may_see: impl Fn(&str) -> bool) -> String {
        let visible = self.paths.iter().filter(|path| may_see(path));
        let mut names: Vec<String> = visible.map(|path| format!("{path:?}")).collect();
        if names.len() < self.paths.len() {
            names.push("see the server's log for the paths that ACLs hide".to_owned());
        }

        if names.is_empty() {
            self.text.clone()
        } else {
            format!("{}: {}", self.text, names.join(", "))
        }
    }

    fn log(&self) {
        let name = self.kind.name();
        let text = self.describe(|_| true);
        match self.kind.severity() {
            Severity::Critical => tracing::error!("alarm {name}: {text}"),
            Severity::Warning => tracing::warn!("alarm {name}: {text}"),
        }
    }
}

/// The alarms of one server.
pub struct Alarms {
    raised: Mutex<BTreeMap<(AlarmKind, Option<ServerId>), Raised>>,
    /// Where the start and the end of each alarm are recorded.
    events: Arc<Events>,
}

struct Raised {
    alarm: Alarm,
    raised_at: Instant,
    logged_at: Instant,
}

impl Alarms {
    pub fn new(events: Arc<Events>) -> Alarms {
        Alarms {
            raised: Rank::AboveLeaves.mutex(BTreeMap::new()),
            events,
        }
    }

    /// Raises an alarm. A new alarm is logged and recorded as an event, unless its kind has reached
    /// `PER_KIND_MAX`. If the alarm is raised already, for the same kind and member, the new one
    /// replaces it and keeps the start time.
    pub fn raise(&self, mut alarm: Alarm) {
        let key = (alarm.kind, alarm.member);
        let now = Instant::now();
        let mut all = self.raised.lock();

        if let Some(raised) = all.get_mut(&key) {
            alarm.since = raised.alarm.since;
            raised.alarm = alarm;
            raised.raised_at = now;
        } else if all.keys().filter(|(kind, _)| *kind == alarm.kind).count() < PER_KIND_MAX {
            alarm.log();
            self.events.record(ServerEvent::AlarmRaised {
                alarm: alarm.kind.name().to_owned(),
                severity: alarm.kind.severity(),
                why: Text::new(&alarm.text),
            });
            let raised = Raised {
                alarm,
                raised_at: now,
                logged_at: now,
            };
            all.insert(key, raised);
        }
    }

    /// For a condition that is polled: raises the alarm with this text, or clears the alarm.
    pub fn set(&self, kind: AlarmKind, text: Option<String>) {
        match text {
            Some(text) => self.raise(Alarm::new(kind, text)),
            None => self.clear(kind),
        }
    }

    /// Clears all alarms of this kind.
    pub fn clear(&self, kind: AlarmKind) {
        self.end(|raised| raised.alarm.kind == kind);
    }

    pub fn clear_about(&self, kind: AlarmKind, member: ServerId) {
        self.end(|raised| raised.alarm.kind == kind && raised.alarm.member == Some(member));
    }

    pub fn is_raised(&self, kind: AlarmKind) -> bool {
        self.raised.lock().keys().any(|(raised, _)| *raised == kind)
    }

    /// The raised alarms, in the order of [`AlarmKind`].
    pub fn list(&self) -> Vec<Alarm> {
        let all = self.raised.lock();
        all.values().map(|raised| raised.alarm.clone()).collect()
    }

    /// Ends the alarms whose lifetime is over, and repeats the others in the log. Call about once a
    /// second.
    pub fn sweep(&self, now: Instant) {
        self.end(|raised| {
            let age = now.saturating_duration_since(raised.raised_at);
            raised.alarm.lifetime.is_some_and(|limit| age >= limit)
        });

        for raised in self.raised.lock().values_mut() {
            if now.saturating_duration_since(raised.logged_at) >= LOG_INTERVAL {
                raised.logged_at = now;
                raised.alarm.log();
            }
        }
    }

    /// Removes the alarms that satisfy `has_ended`, and logs and records the end of each.
    fn end(&self, has_ended: impl Fn(&Raised) -> bool) {
        self.raised.lock().retain(|(kind, member), raised| {
            if !has_ended(raised) {
                return true;
            }

            let about = member.map_or_else(String::new, |id| format!(" about server {id}"));
            tracing::info!("the alarm {}{about} has ended", kind.name());
            self.events.record(ServerEvent::AlarmEnded {
                alarm: kind.name().to_owned(),
                member: *member,
            });
            false
        });
    }
}

#[cfg(test)]
mod tests {
    use super::AlarmKind::*;
    use super::*;

    fn texts(alarms: &Alarms) -> Vec<String> {
        alarms.list().into_iter().map(|alarm| alarm.text).collect()
    }

    #[test]
    fn raising_again_replaces_the_text_and_keeps_the_start_time() {
        let alarms = Alarms::new(Arc::default());
        alarms.raise(Alarm::new(DiskLow, "9 MiB").since(WallTime::from_millis(1)));
        alarms.raise(Alarm::new(DiskLow, "8\nMiB").since(WallTime::from_millis(2)));
        assert_eq!(texts(&alarms), ["8 MiB"]);
        assert_eq!(alarms.list()[0].since.as_millis(), 1);
        alarms.set(DiskLow, None);
        alarms.raise(Alarm::new(DiskLow, "7 MiB").since(WallTime::from_millis(3)));
        assert_eq!(alarms.list()[0].since.as_millis(), 3);
    }

    #[test]
    fn alarms_about_members_are_separate_and_bounded() {
        let alarms = Alarms::new(Arc::default());
        for id in 0..1000 {
            alarms.raise(Alarm::new(ForeignMember, id.to_string()).about(ServerId(id)));
        }
        alarms.raise(Alarm::new(NoQuorum, "critical"));
        alarms.clear_about(ForeignMember, ServerId(0));
        assert_eq!(texts(&alarms)[..2], ["critical", "1"]);
        assert_eq!(alarms.list().len(), PER_KIND_MAX);
        alarms.clear(ForeignMember);
        assert!(alarms.is_raised(NoQuorum) && !alarms.is_raised(ForeignMember));
    }

    #[test]
    fn only_alarms_with_a_lifetime_end_by_themselves() {
        let alarms = Alarms::new(Arc::default());
        let before = Instant::now();
        alarms.raise(Alarm::new(Repaired, "event").lasting(LOG_INTERVAL));
        alarms.raise(Alarm::new(DiskLow, "condition"));
        alarms.sweep(before + LOG_INTERVAL / 2);
        assert_eq!(texts(&alarms), ["event", "condition"]);
        alarms.sweep(Instant::now() + LOG_INTERVAL);
        assert_eq!(texts(&alarms), ["condition"]);
    }

    #[test]
    fn start_and_end_are_events_without_paths() {
        let alarms = Alarms::new(Arc::default());
        for _ in 0..2 {
            alarms.raise(Alarm::new(LargeNode, "large").with_paths(vec!["/a".into()]));
        }
        alarms.clear(LargeNode);
        let texts = Vec::from_iter(alarms.events.list().iter().map(|one| one.event.to_string()));
        assert_eq!(
            texts,
            [
                "raised the alarm large_node: large",
                "cleared the alarm large_node"
            ]
        );
    }

    #[test]
    fn hidden_paths_are_left_out() {
        let alarm = Alarm::new(LargeNode, "large").with_paths(vec!["/a".into(), "/b".into()]);
        assert_eq!(alarm.describe(|_| true), r#"large: "/a", "/b""#);
        let shown = alarm.describe(|path| path == "/a");
        assert!(shown.contains("/a") && !shown.contains("/b") && shown.contains("log"));
    }
}
