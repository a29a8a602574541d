//! One peer. The test plays the disk, the network and all other servers. Outputs are compared as
//! text.

use proto::additions::lease::Lease;
use proto::additions::trailer::{GreetingTrailer, Trailer};
use proto::additions::tree_check::TreeCheck;
use proto::election::PeerState;
use proto::quorum::{LearnerInfo, PROTOCOL_VERSION, PacketKind};

use super::*;

pub(super) const UP: LinkId = LinkId(9);

pub(super) struct Script {
    pub(super) peer: Peer,
    pub(super) leases: PlainLeases,
    pub(super) now: PeerTime,
    /// Writes in flight.
    pub(super) writes: Vec<Mark>,
    /// The learners that ask for early commits when they next connect.
    pub(super) takes_early_commits: Vec<i64>,
}

/// The other servers of a script send no trailers, like Java's. Among them an identity stays
/// tentative.
fn tentative() -> MemberRecord {
    MemberRecord::decode("identity=7").unwrap()
}

pub(super) fn fresh() -> Durable {
    Durable {
        accepted_epoch: Epoch(0),
        current_epoch: Epoch(0),
        log: LogShape::default(),
        delivered: Zxid::ZERO,
        starts_lost: false,
        is_declared_new: false,
        is_restored: false,
        record: tentative(),
    }
}

/// A disk with epoch 1 and the entries 1 to `last`, of which `delivered` are delivered.
pub(super) fn used(last: u32, delivered: u32) -> Durable {
    Durable {
        accepted_epoch: Epoch(1),
        current_epoch: Epoch(1),
        log: LogShape::read(Zxid::ZERO, [(z(1, 1), z(1, last))]).unwrap(),
        delivered: z(1, delivered),
        starts_lost: false,
        is_declared_new: false,
        is_restored: false,
        record: tentative(),
    }
}

pub(super) fn packet(kind: PacketKind, zxid: Zxid) -> QuorumPacket {
    QuorumPacket::new(kind, zxid)
}

pub(super) fn proposal(zxid: Zxid) -> QuorumPacket {
    QuorumPacket::with_data(PacketKind::PROPOSAL, zxid, txn(zxid).bytes)
}

pub(super) fn said(state: PeerState, leader: i64, zxid: Zxid, peer_epoch: i64) -> Notification {
    Notification {
        state,
        leader: ServerId(leader),
        zxid,
        election_epoch: 1,
        peer_epoch: Epoch(peer_epoch),
        version: 2,
        config: None,
        trailer: None,
    }
}

impl Script {
    pub(super) fn new(config: PeerConfig, durable: Durable) -> Script {
        let now = PeerTime::from_millis(1_000_000);
        let peer = Peer::new(now, config, durable);
        Script {
            peer,
            leases: PlainLeases::default(),
            now,
            writes: Vec::new(),
            takes_early_commits: Vec::new(),
        }
    }

    /// Server 1 of three, which has learned that server 2 is the leader.
    pub(super) fn following(durable: Durable) -> Script {
        let mut script = Script::new(config(1, members(3, 0)), durable);
        script.find_leader();
        script
    }

    /// Server 4, an observer of three voters. Server 2 leads.
    pub(super) fn observing(durable: Durable) -> Script {
        let mut script = Script::new(config(4, members(3, 1)), durable);
        script.find_leader();
        script
    }

    pub(super) fn find_leader(&mut self) {
        self.tick();
        let of = |state| said(state, 2, Zxid::ZERO, 0);
        self.step(Input::Notification(ServerId(2), of(PeerState::Leading)));
        let out = self.step(Input::Notification(ServerId(3), of(PeerState::Following)));
        assert!(out.iter().any(|line| line == "dial 2"), "{out:?}");
    }

    /// A follower that sent FOLLOWERINFO, got LEADERINFO with that epoch, and sent ACKEPOCH.
    pub(super) fn asking(durable: Durable, epoch: i64) -> Script {
        let mut script = Script::following(durable);
        script.ask(epoch);
        script
    }

    pub(super) fn ask(&mut self, epoch: i64) {
        self.step(Input::Connected(ServerId(2), UP));
        let number = PROTOCOL_VERSION;
        let info = QuorumPacket::with_number(PacketKind::LEADERINFO, z(epoch, 0), number);
        self.step(Input::Packet(UP, info));
        self.persist_all();
    }

    /// A follower serving in epoch 2, after an empty DIFF.
    pub(super) fn serving(durable: Durable) -> Script {
        let last = durable.log.last();
        let mut script = Script::asking(durable, 2);
        script.join(last);
        script
    }

    pub(super) fn join(&mut self, last: Zxid) {
        self.up(PacketKind::DIFF, last);
        self.up(PacketKind::NEWLEADER, z(2, 0));
        self.persist_all();
        let out = self.step(Input::Packet(
            UP,
            QuorumPacket::new(PacketKind::UPTODATE, Zxid(-1)),
        ));
        assert!(out.iter().any(|line| line == "serve 2"), "{out:?}");
    }

    /// Server 3 of three, which was elected.
    pub(super) fn leading(durable: Durable) -> Script {
        Script::elected(config(3, members(3, 0)), durable)
    }

    pub(super) fn elected(config: PeerConfig, durable: Durable) -> Script {
        Script::elected_with(config, durable, &[1, 2])
    }

    pub(super) fn elected_with(config: PeerConfig, durable: Durable, by: &[i64]) -> Script {
        let last = durable.log.last();
        let epoch = durable.current_epoch.0;
        let mut script = Script::new(config, durable);
        script.tick();
        for id in by {
            let vote = said(PeerState::Looking, 3, last, epoch);
            script.step(Input::Notification(ServerId(*id), vote));
        }
        let out = script.pass(millis(200));
        assert_eq!(out, ["became Leading"]);
        script
    }

    /// A leader serving in the epoch after the accepted one. Followers 1 and 2 are on links 1
    /// and 2.
    pub(super) fn leading_two(durable: Durable) -> Script {
        Script::leading_two_with(config(3, members(3, 0)), durable)
    }

    pub(super) fn leading_two_with(config: PeerConfig, durable: Durable) -> Script {
        let last = durable.log.last();
        let current = durable.current_epoch.0;
        let mut script = Script::elected(config, durable);
        for id in [1, 2] {
            script.greet(id, current);
        }
        script.persist_all();
        for id in [1, 2] {
            script.ack_epoch(id, current, last);
        }
        script.persist_all();
        let epoch = script.peer.accepted_epoch();
        for id in [1, 2] {
            script.from(id, PacketKind::ACK, Zxid::new(epoch, 0));
        }
        assert_eq!(script.peer.serving(), Some(epoch));
        script.persist_all();
        script
    }

    pub(super) fn greet(&mut self, id: i64, accepted: i64) -> Vec<String> {
        self.step(Input::Accepted(LinkId(id as u64)));
        let info = LearnerInfo {
            serverid: ServerId(id),
            protocol_version: PROTOCOL_VERSION,
            config_version: Zxid::ZERO,
        };
        let kind = if id > 3 {
            PacketKind::OBSERVERINFO
        } else {
            PacketKind::FOLLOWERINFO
        };
        let mut info = QuorumPacket::with_data(kind, z(accepted, 0), info.encode());
        if self.takes_early_commits.contains(&id) {
            info = info
                .with_trailer(&GreetingTrailer::decode("identity=7\nearly-commits=true").unwrap());
        }
        self.step(Input::Packet(LinkId(id as u64), info))
    }

    pub(super) fn ack_epoch(&mut self, id: i64, current: i64, last: Zxid) -> Vec<String> {
        let ack = QuorumPacket::with_number(PacketKind::ACKEPOCH, last, current as i32);
        self.step(Input::Packet(LinkId(id as u64), ack))
    }

    /// The leader gets a packet from a learner.
    pub(super) fn from(&mut self, id: i64, kind: PacketKind, zxid: Zxid) -> Vec<String> {
        self.step(Input::Packet(LinkId(id as u64), packet(kind, zxid)))
    }

    /// The learner gets a packet from the leader.
    pub(super) fn up(&mut self, kind: PacketKind, zxid: Zxid) -> Vec<String> {
        self.step(Input::Packet(UP, packet(kind, zxid)))
    }

    pub(super) fn propose(&mut self, zxids: impl IntoIterator<Item = Zxid>) -> Vec<String> {
        self.step(Input::Propose(zxids.into_iter().map(txn).collect()))
    }

    pub(super) fn up_proposal(&mut self, zxid: Zxid) -> Vec<String> {
        self.step(Input::Packet(UP, proposal(zxid)))
    }

    pub(super) fn tick(&mut self) -> Vec<String> {
        self.step(Input::Tick)
    }

    pub(super) fn pass(&mut self, length: Duration) -> Vec<String> {
        self.now += length;
        self.tick()
    }

    /// The disk finishes the oldest write.
    pub(super) fn persist(&mut self) -> Vec<String> {
        let mark = self.writes.remove(0);
        self.step(Input::Persisted(mark))
    }

    pub(super) fn persist_all(&mut self) -> Vec<String> {
        let mut lines = Vec::new();
        while !self.writes.is_empty() {
            lines.extend(self.persist());
        }
        lines
    }

    /// The outputs, except those for the election port.
    pub(super) fn step(&mut self, input: Input) -> Vec<String> {
        let mut out = Vec::new();
        self.peer.step(self.now, input, &mut out);
        let mut lines = Vec::new();
        for output in &out {
            if let Output::Persist(write) = output {
                self.writes.push(write.mark());
            }
            lines.extend(line(output));
            let packets = self.leases.execute(self.now, &self.peer, output);
            for (link, packet) in packets.unwrap_or_default() {
                if packet.kind == PacketKind::LEASE {
                    lines.extend(line(&Output::Send(link, packet)));
                }
            }
        }
        lines
    }
}

fn line(output: &Output) -> Option<String> {
    let zxid = |zxid: i64| match zxid {
        -1 => "-1".to_owned(),
        zxid => format!("{}.{}", Zxid(zxid).epoch().0, Zxid(zxid).counter()),
    };
    Some(match output {
        Output::Notify(..) | Output::Configure { .. } | Output::Synced(_) => return None,
        Output::CloseElection(server) => format!("close election {server}"),
        Output::Foreign(server, _) => format!("foreign {server}"),
        Output::Dial(to) => format!("dial {to}"),
        Output::Send(link, packet) => {
            let number = match packet.kind {
                PacketKind::ACKEPOCH => format!(" {}", packet.number().unwrap()),
                PacketKind::LEASE => {
                    let lease = Lease::from_packet(packet).unwrap();
                    return Some(format!("{} <- lease {}", link.0, lease.responses));
                }
                PacketKind::TREECHECK => {
                    let check = TreeCheck::from_packet(packet).unwrap();
                    return Some(format!("{} <- {check:?} {}", link.0, zxid(packet.zxid.0)));
                }
                _ => String::new(),
            };
            format!(
                "{} <- {} {}{number}",
                link.0,
                packet.kind,
                zxid(packet.zxid.0)
            )
        }
        Output::SendHistory {
            link,
            after,
            up_to,
            form,
        } => {
            format!(
                "{} <- history ({}, {}] {form:?}",
                link.0,
                zxid(after.0),
                zxid(up_to.0)
            )
        }
        Output::SendSnapshot(link) => format!("{} <- snapshot", link.0),
        Output::Persist(Write::Append(txns)) => {
            let zxids = txns.iter().map(|txn| zxid(txn.zxid.0));
            format!("write log {}", zxids.collect::<Vec<_>>().join(" "))
        }
        Output::Persist(write) => match write.mark() {
            Mark::AcceptedEpoch(epoch) => format!("write accepted {}", epoch.0),
            Mark::CurrentEpoch(epoch) => format!("write current {}", epoch.0),
            Mark::Log(_) => unreachable!("above"),
            Mark::Truncate(to) => format!("write cut {}", zxid(to.0)),
            Mark::Snapshot(of) => format!("write snapshot {}", zxid(of.0)),
            Mark::DropSnapshot(link) => format!("{} drop snapshot", link.0),
            Mark::SeenConfig(version) => format!("write seen {}", zxid(version.0)),
            Mark::CommittedConfig(version) => format!("write config {}", zxid(version.0)),
            Mark::Record => "write record".to_owned(),
        },
        Output::Deliver(to) => format!("deliver {}", zxid(to.0)),
        Output::Forwarded(link, packet) => format!("{} upward {}", link.0, packet.kind),
        Output::PausePrep => "pause prep".to_owned(),
        Output::ResumePrep => "resume prep".to_owned(),
        Output::HandOverRefused { why, .. } => format!("hand-over refused: {why}"),
        Output::ProposeEmpty => "propose empty".to_owned(),
        Output::MeasureTree(at) => format!("measure {}", zxid(at.0)),
        Output::Leases(_) => return None,
        Output::SyncedHere => "synced here".to_owned(),
        Output::AnswerPing(link, of) => format!("{} <- touches {}", link.0, zxid(of.0)),
        Output::Became(status) => format!("became {status:?}"),
        Output::Serve { epoch, .. } => format!("serve {}", epoch.0),
        Output::ReceiveSnapshot(link) => format!("{} receive snapshot", link.0),
        Output::Close(link) => format!("{} close", link.0),
        Output::Stop(reason) => format!("stop: {reason}"),
    })
}
