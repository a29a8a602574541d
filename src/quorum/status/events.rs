//! Records this member's view of the ensemble in [`base::events`], and remembers since when other members are absent.
//! Only observes.
//!
//! A leader sees its learners come and go. A learner sees only its leader, and the election connections of the others.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use base::events::{EventKind, Events};
use base::ids::{Epoch, ServerId};
use proto::membership::Membership;
use proto::membership::change::describe;
use zab::{RoleEnd, Status};

pub(crate) struct Recorder {
    /// The role in which this server serves.
    serving: Option<Status>,
    /// When this server last stopped serving.
    interrupted: Option<Instant>,
    committed: Membership,
    /// The members that had an election connection at the last poll.
    connected: BTreeSet<ServerId>,
    /// When contact with a member ended. Any later sign of life removes the entry.
    pub(super) absent: BTreeMap<ServerId, Instant>,
}

impl Recorder {
    pub(crate) fn new(committed: Membership) -> Recorder {
        Recorder {
            serving: None,
            interrupted: None,
            committed,
            connected: BTreeSet::new(),
            absent: BTreeMap::new(),
        }
    }

    /// A role in which this server never served leaves no event, so that futile attempts do not flood the history.
    pub(crate) fn role_ended(&mut self, end: &RoleEnd, events: &Events) {
        let Some(status) = self.serving.take() else {
            return;
        };
        self.interrupted = Some(Instant::now());
        let text = match (end, status) {
            (RoleEnd::Successor(next), _) => format!("Leadership moves to server {next}"),
            (RoleEnd::Failure(why), Status::Following(leader) | Status::Observing(leader)) => {
                self.note_absence(leader);
                format!("Lost the leader, server {leader}: {why}")
            }
            (RoleEnd::Failure(why), _) => format!("This server gave up leadership: {why}"),
        };
        events.record(EventKind::Election, text);
    }

    pub(crate) fn serves(&mut self, status: Status, epoch: Epoch, events: &Events) {
        self.serving = Some(status);
        let role = match status {
            Status::Following(leader) | Status::Observing(leader) => {
                self.heard_from(leader);
                format!("Joined server {leader}, the leader")
            }
            Status::Leading | Status::Looking => "This server is the leader".to_owned(),
        };
        let mut text = format!("{role} of epoch {}", epoch.0);
        if let Some(pause) = self.interrupted.take().map(|since| since.elapsed()) {
            text += &format!(", after {:.2} s without a leader", pause.as_secs_f64());
        }
        events.record(EventKind::Leader, text);
    }

    pub(crate) fn configured(&mut self, committed: &Membership, events: &Events) {
        let change = describe(&self.committed, committed);
        // The first leader gives the operator's configuration a version, and changes nothing else.
        if change != describe(committed, committed) {
            let text = format!("A reconfiguration {change}");
            events.record(EventKind::Reconfiguration, text);
        }
        self.committed = committed.clone();
        self.absent
            .retain(|id, _| committed.servers.contains_key(id));
    }

    pub(crate) fn heard_from(&mut self, server: ServerId) {
        self.absent.remove(&server);
    }

    /// Only members are remembered, because an observer may choose any id.
    pub(super) fn note_absence(&mut self, server: ServerId) {
        if self.committed.servers.contains_key(&server) {
            self.absent.entry(server).or_insert_with(Instant::now);
        }
    }

    pub(super) fn connections_are(&mut self, connected: BTreeSet<ServerId>, events: &Events) {
        let before = std::mem::replace(&mut self.connected, connected.clone());
        // A leader knows better from its links: a learner may follow without an election connection.
        if self.serving == Some(Status::Leading) {
            return;
        }
        for id in before.difference(&connected) {
            let is_news = self.committed.servers.contains_key(id) && !self.absent.contains_key(id);
            if is_news {
                let text = format!("Lost the connection to server {id}");
                events.record(EventKind::Departure, text);
            }
            self.note_absence(*id);
        }
        for id in connected.difference(&before) {
            self.heard_from(*id);
            events.record(EventKind::Join, format!("Connected to server {id}"));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const THREE: &str = "server.1=a:1:2\nserver.2=b:1:2\nserver.3=c:1:2";

    fn membership(lines: &str) -> Membership {
        lines.parse().expect("valid lines")
    }

    fn kinds(events: &Events) -> Vec<&'static str> {
        let events = events.list();
        events.iter().map(|event| event.kind.name()).collect()
    }

    #[test]
    fn new_version_alone_is_no_reconfiguration() {
        let (mut recorder, events) = (Recorder::new(membership(THREE)), Events::default());
        let mut committed = membership(THREE);
        committed.version = 7;
        recorder.configured(&committed, &events);
        assert!(events.list().is_empty());
        committed.servers.remove(&ServerId(3));
        recorder.configured(&committed, &events);
        assert_eq!(kinds(&events), ["reconfiguration"]);
    }

    #[test]
    fn lost_leader_is_absent_until_heard_from_and_recorded_once() {
        let (mut recorder, events) = (Recorder::new(membership(THREE)), Events::default());
        let (leader, failure) = (ServerId(3), RoleEnd::Failure("silence".to_owned()));
        recorder.connections_are([leader].into(), &events);
        recorder.serves(Status::Following(leader), Epoch(1), &events);
        recorder.role_ended(&failure, &events);
        recorder.role_ended(&failure, &events);
        recorder.connections_are([].into(), &events);
        assert_eq!(kinds(&events), ["join", "leader", "election"]);
        assert_eq!(events.list()[2].text, "Lost the leader, server 3: silence");
        assert!(recorder.absent.contains_key(&leader));
        recorder.heard_from(leader);
        assert!(recorder.absent.is_empty());
    }

    #[test]
    fn dropped_election_connection_does_not_date_a_later_outage() {
        let (mut recorder, events) = (Recorder::new(membership(THREE)), Events::default());
        let other = ServerId(2);
        recorder.connections_are([other].into(), &events);
        recorder.connections_are([].into(), &events);
        assert!(recorder.absent.contains_key(&other));
        recorder.connections_are([other].into(), &events);
        assert!(recorder.absent.is_empty());
        recorder.serves(Status::Leading, Epoch(1), &events);
        recorder.connections_are([].into(), &events);
        assert!(recorder.absent.is_empty());
    }

    #[test]
    fn neither_a_former_leader_nor_a_stranger_is_absent() {
        let (mut recorder, events) = (Recorder::new(membership(THREE)), Events::default());
        recorder.serves(Status::Following(ServerId(3)), Epoch(1), &events);
        recorder.role_ended(&RoleEnd::Successor(ServerId(2)), &events);
        recorder.note_absence(ServerId(99));
        assert!(recorder.absent.is_empty());
    }
}
