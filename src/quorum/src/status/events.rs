//! Records this member's view of the ensemble in [`telemetry::events`], and remembers since when
//! other members are absent. Only observes.
//!
//! A leader sees its learners come and go. A learner sees only its leader, and the election
//! connections of the others.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use base::ids::{Epoch, ServerId};
use proto::membership::Membership;
use proto::membership::change::describe;
use telemetry::events::{Events, ServerEvent, Text};
use zab::{RoleEnd, Status};

/// How long a server may take to find out, after a pause, that the others have gone on without it.
const AFTERMATH: Duration = Duration::from_secs(3);

/// Turns changes of the role, the configuration and the connections into events.
pub(crate) struct Recorder {
    events: Arc<Events>,
    /// The role in which this server serves.
    serving: Option<Status>,
    /// When this server last began to serve, or left a role. An earlier pause explains nothing
    /// more.
    role_changed_at: Instant,
    committed: Membership,
    /// The members that had an election connection at the last poll.
    connected: BTreeSet<ServerId>,
    /// When contact with a member ended. Any later sign of life removes the entry.
    pub(super) absent: BTreeMap<ServerId, Instant>,
}

impl Recorder {
    pub(crate) fn new(committed: Membership, events: Arc<Events>) -> Recorder {
        Recorder {
            events,
            serving: None,
            role_changed_at: Instant::now(),
            committed,
            connected: BTreeSet::new(),
            absent: BTreeMap::new(),
        }
    }

    /// Records why a role has ended. A role in which this server never served is only logged, so
    /// that futile attempts do not flood the record.
    pub(crate) fn on_role_ended(&mut self, end: RoleEnd) {
        let served = self.serving.take();
        let was_just_paused = self.was_just_paused();
        self.role_changed_at = Instant::now();

        let event = match (end, served) {
            (RoleEnd::NoContact(_), _) if was_just_paused => ServerEvent::DroppedOut,
            (RoleEnd::Successor(_), None) => return,
            (RoleEnd::Successor(successor), _) => ServerEvent::HandedOver { successor },
            (RoleEnd::Failure(why) | RoleEnd::NoContact(why), _) => match served {
                None => return tracing::warn!("looking for a leader: {why}"),
                Some(Status::Following(leader) | Status::Observing(leader)) => {
                    self.note_absence(leader);
                    let why = Text::new(&why);
                    ServerEvent::LostLeader { leader, why }
                }
                Some(Status::Leading | Status::Looking) => ServerEvent::SteppedDown {
                    why: Text::new(&why),
                },
            },
        };

        self.events.record(event);
    }

    pub(crate) fn serving(&self) -> Option<Status> {
        self.serving
    }

    /// Returns the part of a silence, which ends now, that is not yet counted as an outage. The
    /// time before the current role has counted as the previous election, and a pause of this
    /// process has counted as a pause.
    pub(crate) fn uncounted_part(&self, silence: Duration) -> Duration {
        let now = Instant::now();
        let in_role = silence.min(now - self.role_changed_at);
        in_role.saturating_sub(self.events.paused_during(now - in_role..now))
    }

    /// Whether this process was paused since the last role change, and until less than
    /// [`AFTERMATH`] ago. If so, the others may have given up on this server, and not the other way
    /// round.
    fn was_just_paused(&self) -> bool {
        let now = Instant::now();
        let pause = self.events.last_pause(now);
        pause.is_some_and(|pause| pause.end > self.role_changed_at && now < pause.end + AFTERMATH)
    }

    pub(crate) fn on_serving(&mut self, status: Status, epoch: Epoch) {
        self.serving = Some(status);
        self.role_changed_at = Instant::now();

        let event = match status {
            Status::Following(leader) | Status::Observing(leader) => {
                self.record_contact(leader);
                ServerEvent::JoinedLeader { leader, epoch }
            }
            Status::Leading | Status::Looking => ServerEvent::Elected { epoch },
        };
        self.events.record(event);
    }

    /// Records a reconfiguration, unless only the version has changed. Forgets the absences of
    /// servers that are no longer members.
    pub(crate) fn on_configured(&mut self, committed: &Membership) {
        let change = describe(&self.committed, committed);
        // The first leader gives the operator's configuration a version, and changes nothing else.
        if change != describe(committed, committed) {
            let change = Text::new(&change);
            self.events.record(ServerEvent::Reconfigured {
                change,
                is_reload: false,
            });
        }

        self.committed = committed.clone();
        self.absent
            .retain(|id, _| committed.servers.contains_key(id));
    }

    pub(crate) fn on_learner_joined(&mut self, member: ServerId) {
        self.record_contact(member);
        self.events.record(ServerEvent::LearnerJoined { member });
    }

    pub(super) fn record_loss(&mut self, member: ServerId) {
        self.note_absence(member);
        self.events.record(ServerEvent::Disconnected { member });
    }

    pub(crate) fn record_contact(&mut self, server: ServerId) {
        self.absent.remove(&server);
    }

    /// Remembers when contact with `server` ended. Only members are remembered, because an observer
    /// may choose any id.
    fn note_absence(&mut self, server: ServerId) {
        if self.committed.servers.contains_key(&server) {
            self.absent.entry(server).or_insert_with(Instant::now);
        }
    }

    /// Compares the members that have an election connection with those at the last poll, and
    /// records who has connected or disconnected. A serving leader only remembers the new set.
    pub(super) fn update_connections(&mut self, connected: BTreeSet<ServerId>) {
        let before = std::mem::replace(&mut self.connected, connected.clone());
        // A leader knows better from its links: a learner may follow without an election
        // connection.
        if self.serving == Some(Status::Leading) {
            return;
        }

        for &member in before.difference(&connected) {
            if self.committed.servers.contains_key(&member) && !self.absent.contains_key(&member) {
                self.record_loss(member);
            }
        }

        for &member in connected.difference(&before) {
            self.record_contact(member);
            self.events.record(ServerEvent::Connected { member });
        }
    }
}

#[cfg(test)]
mod tests {
    use base::ids::Zxid;

    use super::*;

    const THREE: &str = "server.1=a:1:2\nserver.2=b:1:2\nserver.3=c:1:2";

    fn membership(lines: &str) -> Membership {
        lines.parse().expect("valid lines")
    }

    fn texts(recorder: &Recorder) -> Vec<String> {
        let records = recorder.events.list();
        records.iter().map(|one| one.event.to_string()).collect()
    }

    #[test]
    fn new_version_alone_is_no_reconfiguration() {
        let mut recorder = Recorder::new(membership(THREE), Arc::default());
        let mut committed = membership(THREE);
        committed.version = Zxid(7);
        recorder.on_configured(&committed);
        assert!(texts(&recorder).is_empty());
        committed.servers.remove(&ServerId(3));
        recorder.on_configured(&committed);
        assert!(texts(&recorder)[0].starts_with("applied a reconfiguration that removes server.3"));
    }

    #[test]
    fn lost_leader_is_absent_until_heard_from_and_recorded_once() {
        let mut recorder = Recorder::new(membership(THREE), Arc::default());
        let leader = ServerId(3);
        let failure = RoleEnd::Failure("silence".to_owned());
        recorder.update_connections([leader].into());
        recorder.on_serving(Status::Following(leader), Epoch(1));
        recorder.on_role_ended(failure.clone());
        recorder.on_role_ended(failure.clone());
        recorder.update_connections([].into());
        assert_eq!(
            texts(&recorder)[2..],
            ["lost the leader, server 3: silence"]
        );
        assert!(recorder.absent.contains_key(&leader));
        recorder.record_contact(leader);
        assert!(recorder.absent.is_empty());
    }

    #[test]
    fn pause_explains_lost_contact_until_the_server_serves_again() {
        let mut recorder = Recorder::new(membership(THREE), Arc::default());
        let mut last_event = |is_paused: bool, end: fn(String) -> RoleEnd| {
            recorder.on_serving(Status::Following(ServerId(3)), Epoch(1));
            if is_paused {
                recorder.events.sleep(Instant::now() - AFTERMATH, || {});
            }
            recorder.on_role_ended(end("why".to_owned()));
            texts(&recorder).pop().unwrap_or_default()
        };
        assert!(last_event(true, RoleEnd::NoContact).ends_with("its own pause"));
        assert!(last_event(false, RoleEnd::NoContact).ends_with("server 3: why"));
        assert!(last_event(true, RoleEnd::Failure).ends_with("server 3: why"));
    }

    #[test]
    fn silence_counts_neither_before_the_role_nor_during_a_pause() {
        let mut recorder = Recorder::new(membership(THREE), Arc::default());
        assert!(recorder.uncounted_part(Duration::MAX) <= recorder.role_changed_at.elapsed());
        let silence = Duration::from_secs(10);
        recorder.role_changed_at -= silence;
        assert_eq!(recorder.uncounted_part(silence), silence);
        recorder.events.sleep(Instant::now() - AFTERMATH, || {});
        assert!(recorder.uncounted_part(silence) <= silence - AFTERMATH);
    }

    #[test]
    fn dropped_election_connection_does_not_date_a_later_outage() {
        let mut recorder = Recorder::new(membership(THREE), Arc::default());
        let other = ServerId(2);
        recorder.update_connections([other].into());
        recorder.update_connections([].into());
        assert!(recorder.absent.contains_key(&other));
        recorder.update_connections([other].into());
        assert!(recorder.absent.is_empty());
        recorder.on_serving(Status::Leading, Epoch(1));
        recorder.update_connections([].into());
        assert!(recorder.absent.is_empty());
    }

    #[test]
    fn neither_a_former_leader_nor_a_stranger_is_absent() {
        let mut recorder = Recorder::new(membership(THREE), Arc::default());
        recorder.on_serving(Status::Following(ServerId(3)), Epoch(1));
        recorder.on_role_ended(RoleEnd::Successor(ServerId(2)));
        recorder.note_absence(ServerId(99));
        assert!(recorder.absent.is_empty());
    }
}
