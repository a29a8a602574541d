//! Turns what happens in a [`Cluster`] into the text of a transcript.

use std::collections::BTreeMap;

use proto::additions::hand_over::HandOverMessage;
use proto::additions::standing::MemberStanding;
use proto::additions::timeline::EpochTag;
use proto::additions::trailer::NotificationTrailer;
use proto::additions::tree_check::TreeCheck;
use proto::election::PeerState;
use proto::quorum::PacketKind;

use crate::ballot::Ballot;
use crate::identity::Exclusion;
use crate::tests::cluster::{Cluster, Store};
use crate::tests::*;

/// A kind of event that a step may show. Changes of a server's state are always shown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Topic {
    /// Notifications on the election port, without resends.
    Votes,
    /// Only those notifications with which a leader invites the others.
    Invitations,
    /// Packets on the quorum port, without pings.
    Packets,
    Pings,
    /// Disk writes when they complete, and the transactions that are applied to the tree.
    Writes,
}

/// One line of a transcript: what these servers do, or send to the receivers.
#[derive(Debug)]
struct Line {
    at: PeerTime,
    servers: Vec<i64>,
    receivers: Vec<i64>,
    text: String,
}

#[derive(Debug, Default)]
pub(in crate::tests) struct Recorder {
    topics: Vec<Topic>,
    lines: Vec<Line>,
    /// The last notification from one server to another in this step, to recognise a resend.
    last_notifications: BTreeMap<(i64, i64), String>,
    /// The last result of [`conditions`] for each server.
    conditions: BTreeMap<i64, Vec<String>>,
    letters: Letters,
}

/// Replaces the random identities and tags by letters, in the order of their appearance.
#[derive(Debug, Default)]
struct Letters {
    identities: Vec<EnsembleId>,
    tags: Vec<EpochTag>,
}

impl Recorder {
    /// The first table shows the stored standings, so the steps show only changes from those.
    pub(super) fn new(cluster: &Cluster) -> Recorder {
        let mut recorder = Recorder::default();
        for (id, node) in &cluster.nodes {
            let standing = unusual_standing(node.store.record.standing);
            recorder.conditions.insert(*id, Vec::from_iter(standing));
        }
        recorder
    }

    pub(super) fn begin_step(&mut self, topics: &[Topic]) {
        self.topics = topics.to_vec();
        self.last_notifications.clear();
    }

    /// Returns the lines of the step that began at `began`. Neighbouring lines are merged if they
    /// differ only in the text, only in the receiver, or only in the server.
    pub(super) fn end_step(&mut self, began: PeerTime) -> String {
        let mut lines = std::mem::take(&mut self.lines);
        lines.dedup_by(|next, line| {
            let is_same = (next.at, &next.servers) == (line.at, &line.servers);
            let joins = is_same && !next.receivers.is_empty() && next.receivers == line.receivers;
            if joins {
                line.text += &format!(", {}", next.text);
            }
            joins
        });
        lines.dedup_by(|next, line| {
            let is_same = (next.at, &next.text) == (line.at, &line.text);
            if is_same && next.servers == line.servers {
                line.receivers.append(&mut next.receivers);
                true
            } else if is_same && next.receivers == line.receivers {
                line.servers.append(&mut next.servers);
                true
            } else {
                false
            }
        });

        let mut text = String::new();
        let mut now = began;
        for line in lines {
            // The clock of a cluster advances by at least 1 ms, even if nobody waits.
            if line.at > now + millis(1) {
                text += &format!("... {} ms later\n", (line.at - now).as_millis());
            }
            now = line.at;

            let mut servers = list(&line.servers);
            if !line.receivers.is_empty() {
                servers += &format!(" -> {}", list(&line.receivers));
            }
            text += &format!("{servers:<13} {}\n", line.text);
        }
        text
    }
}

/// The hooks that the cluster calls. They do nothing unless a transcript is being recorded.
impl Cluster {
    fn shows(&self, topic: Topic) -> bool {
        let recorder = self.recorder.as_ref();
        recorder.is_some_and(|recorder| recorder.topics.contains(&topic))
    }

    fn add_line(&mut self, server: i64, receiver: Option<i64>, text: String) {
        if let Some(recorder) = &mut self.recorder {
            recorder.lines.push(Line {
                at: self.now,
                servers: vec![server],
                receivers: Vec::from_iter(receiver),
                text,
            });
        }
    }

    pub(in crate::tests) fn record_notification(
        &mut self,
        from: i64,
        to: i64,
        said: &Notification,
    ) {
        let invites = said.trailer.as_ref().is_some_and(|trailer| trailer.invites);
        let is_shown = self.shows(Topic::Votes) || (invites && self.shows(Topic::Invitations));
        if !is_shown {
            return;
        }

        let mut parts = vec![describe_ballot(said)];
        let trailer = said.trailer.as_deref().unwrap();
        parts.extend(describe_trailer(trailer, to, &self.nodes[&to].store));
        let text = parts.join("; ");

        // The same vote in a later round counts as a resend.
        let content = text.replace(&format!(" in round {}", said.election_epoch), "");
        let last = &mut self.recorder.as_mut().unwrap().last_notifications;
        if last.insert((from, to), content.clone()) != Some(content) {
            self.add_line(from, Some(to), text);
        }
    }

    pub(in crate::tests) fn record_packet(&mut self, from: i64, to: i64, packet: &QuorumPacket) {
        let topic = match packet.kind {
            PacketKind::LEASE | PacketKind::SESSIONS => return,
            PacketKind::PING => Topic::Pings,
            _ => Topic::Packets,
        };
        if self.shows(topic) {
            self.add_line(from, Some(to), describe_packet(packet));
        }
    }

    /// Call before the write changes the server's store.
    pub(in crate::tests) fn record_write(&mut self, id: i64, write: &Write) {
        if self.shows(Topic::Writes)
            && let Some(Recorder { letters, .. }) = &mut self.recorder
            && let Some(text) = describe_write(write, &self.nodes[&id].store, letters)
        {
            self.add_line(id, None, text);
        }
    }

    /// Records an output of a server that had this status until then.
    pub(in crate::tests) fn record_output(&mut self, id: i64, status: Status, output: &Output) {
        if self.recorder.is_none() {
            return;
        }

        let text = match output {
            Output::Became(Status::Leading) => "leads".to_owned(),
            Output::Became(Status::Following(leader)) => format!("follows {leader}"),
            Output::Became(Status::Looking) => {
                let peer = self.nodes.get_mut(&id).unwrap().peer.as_mut().unwrap();
                let verb = if status == Status::Looking {
                    "restarts its election"
                } else {
                    "ends its role"
                };
                match peer.take_role_end() {
                    Some(RoleEnd::Failure(why) | RoleEnd::NoContact(why)) => {
                        format!("{verb}: {why}")
                    }
                    Some(RoleEnd::Successor(next)) => format!("{verb}: {next} leads next"),
                    None => return,
                }
            }
            Output::Serve { epoch, .. } => format!("serves in epoch {}", epoch.0),
            Output::Deliver(to) if self.shows(Topic::Writes) => format!("applies {}", short(*to)),
            Output::Send(link, packet)
                if packet.kind == PacketKind::PING
                    && self.shows(Topic::Pings)
                    && !self.links.contains_key(link) =>
            {
                "sends PING on links that the followers have closed".to_owned()
            }
            Output::PausePrep => "pauses new writes".to_owned(),
            Output::SyncedHere => "responds to the sync".to_owned(),
            _ => return,
        };
        self.add_line(id, None, text);
    }

    /// Records the conditions that a server has entered or left in its last step.
    pub(in crate::tests) fn record_conditions(&mut self, id: i64) {
        let (Some(recorder), Some(peer)) = (&mut self.recorder, &self.nodes[&id].peer) else {
            return;
        };

        // A lost server acts as intact as soon as the write of its current epoch is queued, behind
        // the leader's data. But the server neither acknowledges nor votes before that write
        // completes, so the transcript shows the change only then.
        let is_entering_epoch = self.nodes[&id].store.current < peer.current_epoch();
        if is_entering_epoch
            && peer.standing() == MemberStanding::Intact
            && recorder
                .conditions
                .get(&id)
                .into_iter()
                .flatten()
                .any(|old| old.starts_with("standing Lost"))
        {
            return;
        }

        let now = conditions(peer);
        let before = recorder.conditions.insert(id, now.clone());
        let before = before.unwrap_or_default();
        for ended in before.iter().filter(|old| !now.contains(old)) {
            self.add_line(id, None, format!("- {ended}"));
        }
        for begun in now.iter().filter(|new| !before.contains(new)) {
            self.add_line(id, None, format!("+ {begun}"));
        }
    }
}

/// What is unusual about a server. The driver raises alarms for most of these.
fn conditions(peer: &Peer) -> Vec<String> {
    let standing = peer.standing();
    let exclusion = peer.exclusion().map(|exclusion| match exclusion {
        Exclusion::Outnumbered(others) => format!("excluded: {} are foreign", list(&others)),
        Exclusion::Forked(others, fork) => {
            let epoch = fork.last_shared.unwrap().0;
            let others = list(&others);
            format!("excluded: {others} are on another branch after epoch {epoch}")
        }
        Exclusion::Superseded(_) => "abstains: the ensemble was recovered elsewhere".to_owned(),
    });
    let waits = |voter| format!("starts no new ensemble: {voter} has data");

    let conditions = [
        unusual_standing(standing),
        exclusion,
        peer.voter_with_data().map(waits),
        peer.may_have_lost_writes()
            .then(|| "acknowledged writes may be lost".to_owned()),
        peer.is_disk_stalled().then(|| "stalled disk".to_owned()),
        matches!(peer.tree_verdict(), TreeVerdict::Wrong(_)).then(|| "wrong tree".to_owned()),
    ];
    conditions.into_iter().flatten().collect()
}

fn describe_ballot(said: &Notification) -> String {
    let round = said.election_epoch;
    match (said.state, Ballot::of(said)) {
        (PeerState::Leading, _) => "I lead".to_owned(),
        (PeerState::Following | PeerState::Observing, _) => format!("I follow {}", said.leader),
        (_, Ballot::For(vote)) => format!(
            "vote for {} (epoch {}, zxid {}) in round {round}",
            vote.leader,
            vote.peer_epoch.0,
            short(vote.zxid)
        ),
        (_, Ballot::Lost { .. }) => "no vote: I have lost data".to_owned(),
        (_, Ballot::Deferred { .. }) => "no vote: I wait for a better copy to lead".to_owned(),
        (_, Ballot::Withheld { .. } | Ballot::Observer) => "no vote".to_owned(),
    }
}

/// The parts of a notification's trailer that matter to the receiver, which has this store.
fn describe_trailer(trailer: &NotificationTrailer, receiver: i64, store: &Store) -> Vec<String> {
    let record = &trailer.sender.record;
    let receiver = ServerId(receiver);
    let has_no_history = store.current == Epoch::ZERO || store.record.standing.is_of_unknown_age();
    let history = vote::history(store.current, store.log_end());
    let position = record.reached.get(&receiver).filter(|at| **at > history);
    let copy_end = trailer.sender.copy_end;

    let parts = [
        copy_end.map(|end| format!("my copy ends at {}", short(end))),
        (has_no_history && record.had_data.contains(&receiver))
            .then(|| "you have had data".to_owned()),
        position.map(|at| format!("you had reached {}", short(*at))),
        trailer
            .invites
            .then(|| "join me without a quorum of votes".to_owned()),
        trailer.is_refusal.then(|| "you are foreign".to_owned()),
    ];
    parts.into_iter().flatten().collect()
}

fn describe_packet(packet: &QuorumPacket) -> String {
    let kind = packet.kind;
    let zxid = short(packet.zxid);
    let epoch = packet.zxid.epoch().0;
    match kind {
        PacketKind::FOLLOWERINFO => format!("{kind} (accepted epoch {epoch})"),
        PacketKind::LEADERINFO | PacketKind::NEWLEADER => format!("{kind} (epoch {epoch})"),
        PacketKind::ACKEPOCH => {
            let last = if packet.zxid == Zxid::NONE {
                "asks for a snapshot".to_owned()
            } else {
                format!("last zxid {zxid}")
            };
            match packet.number().unwrap() {
                -1 => format!("{kind} (had already accepted this epoch, {last})"),
                current => format!("{kind} (current epoch {current}, {last})"),
            }
        }
        PacketKind::UPTODATE | PacketKind::PING => kind.to_string(),
        PacketKind::HANDOVER => match HandOverMessage::from_packet(packet).unwrap() {
            HandOverMessage::Offer(_) => format!("{kind} offer"),
            HandOverMessage::Accept(_) => format!("{kind} accept"),
            HandOverMessage::Designate(successor) => format!("{kind} designate {successor}"),
            other => format!("{kind} {other:?}"),
        },
        PacketKind::TREECHECK => match TreeCheck::from_packet(packet).unwrap() {
            TreeCheck::Request => format!("{kind} request at {zxid}"),
            TreeCheck::Response(digest) => format!("{kind} digest {digest}"),
            TreeCheck::Tally(tally) => {
                let quorum = tally.quorum.unwrap();
                format!("{kind} tally (leader {}, quorum {quorum})", tally.sender)
            }
        },
        _ => format!("{kind} {zxid}"),
    }
}

/// Describes a write to this store. `None` for a write that no transcript is about.
fn describe_write(write: &Write, store: &Store, letters: &mut Letters) -> Option<String> {
    Some(match write {
        Write::AcceptedEpoch(epoch) => format!("stores acceptedEpoch {}", epoch.0),
        Write::CurrentEpoch(epoch) => format!("stores currentEpoch {}", epoch.0),
        Write::Append(txns) => format!("logs {}", list(txns.iter().map(|txn| short(txn.zxid)))),
        Write::Truncate(to) => format!("truncates its log to {}", short(*to)),
        Write::Snapshot { zxid, .. } => format!("installs the snapshot at {}", short(*zxid)),
        Write::DropSnapshot(_) => "discards the snapshot".to_owned(),
        Write::SeenConfig(_) | Write::CommittedConfig(_) => return None,
        Write::Record(record) => {
            let old = describe_record(&store.record, letters);
            let new = describe_record(record, letters).into_iter();
            let changed = Vec::from_iter(new.filter(|field| !old.contains(field)));
            if changed.is_empty() {
                return None;
            }
            format!("stores {}", changed.join("; "))
        }
    })
}

fn describe_record(record: &MemberRecord, letters: &mut Letters) -> [String; 3] {
    [
        format!("identity {}", letters.identity(record)),
        format!("timeline {}", letters.timeline(record)),
        format!("standing {}", describe_standing(record.standing)),
    ]
}

fn unusual_standing(standing: MemberStanding) -> Option<String> {
    (standing != MemberStanding::Intact)
        .then(|| format!("standing {}", describe_standing(standing)))
}

/// The standing as `PROTOCOL.md` names it, without the identity of a copy.
fn describe_standing(standing: MemberStanding) -> String {
    let text = format!("{standing:?}");
    match standing.copy_of() {
        Some(ensemble) => text.replace(&format!("({ensemble:?})"), ""),
        None => text,
    }
}

impl Letters {
    fn identity(&mut self, record: &MemberRecord) -> String {
        let Some(identity) = record.identity else {
            return "none".to_owned();
        };
        let letter = letter(&mut self.identities, identity.id).to_ascii_uppercase();
        if identity.is_confirmed {
            letter.to_string()
        } else {
            format!("{letter} (tentative)")
        }
    }

    fn timeline(&mut self, record: &MemberRecord) -> String {
        match record.timeline.epochs() {
            [] => "none".to_owned(),
            epochs => {
                list(epochs.iter().map(|entry| {
                    format!("{}:{}", entry.epoch.0, letter(&mut self.tags, entry.tag))
                }))
            }
        }
    }
}

/// The letter of a value among those that were seen so far.
fn letter<T: Copy + PartialEq>(seen: &mut Vec<T>, value: T) -> char {
    if !seen.contains(&value) {
        seen.push(value);
    }
    let index = seen.iter().position(|other| *other == value).unwrap();
    ('a'..='z').nth(index).unwrap()
}

/// A table of what each server does, and has on its disk. The standings have a column only if some
/// server is not intact.
pub(super) fn describe_servers(cluster: &mut Cluster) -> String {
    let letters = &mut cluster.recorder.as_mut().unwrap().letters;
    let mut standings = cluster
        .nodes
        .values()
        .map(|node| node.store.record.standing);
    let shows_standing = standings.any(|standing| standing != MemberStanding::Intact);
    let (heading, rule) = if shows_standing {
        (" Standing |", "---|")
    } else {
        ("", "")
    };
    let mut text = format!(
        "| Server | State | Current epoch | Log | Applied | Identity | Timeline |{heading}\n\
         |---|---|---|---|---|---|---|{rule}\n"
    );
    for (id, node) in &cluster.nodes {
        let store = &node.store;
        let state = match node.peer.as_ref().map(Peer::status) {
            None => "stopped".to_owned(),
            Some(Status::Looking) => "looking".to_owned(),
            Some(Status::Leading) => "leads".to_owned(),
            Some(Status::Following(leader) | Status::Observing(leader)) => {
                format!("follows {leader}")
            }
        };
        let snapshot = (store.base > Zxid::ZERO).then(|| format!("snapshot {}", short(store.base)));
        let entries = store.log.iter().map(|txn| short(txn.zxid));
        let log = Vec::from_iter(snapshot.into_iter().chain(entries)).join(", ");
        text += &format!(
            "| {id} | {state} | {} | {log} | {} | {} | {} |",
            store.current.0,
            short(store.tree_zxid),
            letters.identity(&store.record),
            letters.timeline(&store.record),
        );
        if shows_standing {
            text += &format!(" {} |", describe_standing(store.record.standing));
        }
        text.push('\n');
    }
    text
}

/// A zxid as `epoch.counter`.
fn short(zxid: Zxid) -> String {
    format!("{}.{}", zxid.epoch().0, zxid.counter())
}

fn list(items: impl IntoIterator<Item: ToString>) -> String {
    Vec::from_iter(items.into_iter().map(|item| item.to_string())).join(",")
}
