//! Peers with a zero-latency network and disks, and a clock that jumps from one deadline to the
//! next.
//!
//! Events run in FIFO order. `chaos` runs them in any order that preserves the order of each link
//! and each disk.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use proto::quorum::PacketKind;

use super::transcripts::Recorder;
use super::*;

/// The state that survives a crash, and the tree, modelled as the list of applied transactions.
#[derive(Clone, Debug)]
pub(super) struct Store {
    pub(super) accepted: Epoch,
    pub(super) current: Epoch,
    pub(super) base: Zxid,
    pub(super) log: Vec<Txn>,
    pub(super) tree: Vec<Zxid>,
    pub(super) tree_zxid: Zxid,
    pub(super) committed: Membership,
    pub(super) last_seen: Option<Membership>,
    pub(super) record: MemberRecord,
    pub(super) is_restored: bool,
    pub(super) is_declared_new: bool,
}

impl Store {
    fn durable(&self) -> Durable {
        let mut log = LogShape::starting_at(self.base);
        for txn in &self.log {
            log.append(txn.zxid).unwrap();
        }
        Durable {
            accepted_epoch: self.accepted,
            current_epoch: self.current,
            log,
            delivered: self.tree_zxid,
            starts_lost: false,
            is_declared_new: self.is_declared_new,
            is_restored: self.is_restored,
            record: self.record.clone(),
        }
    }

    /// The part of the tree that the disk has too.
    fn durable_tree_zxid(&self) -> Zxid {
        self.tree_zxid.min(self.log_end())
    }

    pub(super) fn log_end(&self) -> Zxid {
        self.log.last().map_or(self.base, |txn| txn.zxid)
    }

    fn deliver(&mut self, to: Zxid, backlog: &[Txn]) {
        let new = self.log.iter().chain(backlog).map(|txn| txn.zxid);
        let new = new.filter(|zxid| *zxid > self.tree_zxid && *zxid <= to);
        self.tree.extend(new);
        assert_eq!(self.tree.last(), Some(&to), "delivered, not appended");
        self.tree_zxid = to;
    }
}

pub(super) struct Node {
    pub(super) peer: Option<Peer>,
    pub(super) leases: PlainLeases,
    pub(super) store: Store,
    pub(super) serving: Option<Epoch>,
    /// The appends that are not durable yet.
    backlog: Vec<Txn>,
    snapshots: BTreeMap<LinkId, (Zxid, Vec<Zxid>)>,
    /// The recorded outputs, except those for disk and network.
    pub(super) notes: Vec<Output>,
}

/// Events of one channel keep their order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Channel {
    /// Identified by its receiving end.
    Link(LinkId),
    Disk,
    Election(ServerId),
    Here,
}

#[derive(Debug)]
enum Event {
    Input(Input),
    Write(Write),
}

pub(super) struct Cluster {
    /// The servers that log no fences as leader.
    pub(super) unfenced: Vec<i64>,
    pub(super) now: PeerTime,
    pub(super) nodes: BTreeMap<i64, Node>,
    queue: VecDeque<(i64, Channel, Event)>,
    /// All transactions that any server has delivered. Each server has to deliver the same ones.
    pub(super) history: Vec<Zxid>,
    pub(super) established: BTreeMap<Epoch, i64>,
    pub(super) links: BTreeMap<LinkId, (i64, LinkId)>,
    dials: Vec<(i64, ServerId)>,
    cut_off: BTreeSet<i64>,
    /// Servers whose quorum port drops all packets.
    pub(super) firewalled: BTreeSet<i64>,
    /// Directions (from, to) in which packets and notifications vanish, while the links stay open.
    pub(super) muted: BTreeSet<(i64, i64)>,
    /// If set, notifications collect here with their receivers, and the test delivers them.
    pub(super) intercepted: Option<Vec<(i64, Input)>>,
    pub(super) heartbeat: Option<Heartbeat>,
    /// The servers whose disks hang, and the writes that wait.
    stalled: BTreeMap<i64, Vec<Write>>,
    next_link: u64,
    /// For the servers that are started from now on.
    pub(super) counter_end: u32,
    pub(super) early_commits: bool,
    /// Present while a transcript is being recorded.
    pub(super) recorder: Option<Recorder>,
}

impl Cluster {
    pub(super) fn new(members: &Membership) -> Cluster {
        let mut cluster = Cluster {
            unfenced: Vec::new(),
            now: PeerTime::ZERO,
            nodes: BTreeMap::new(),
            queue: VecDeque::new(),
            history: Vec::new(),
            established: BTreeMap::new(),
            links: BTreeMap::new(),
            dials: Vec::new(),
            cut_off: BTreeSet::new(),
            firewalled: BTreeSet::new(),
            muted: BTreeSet::new(),
            intercepted: None,
            heartbeat: None,
            stalled: BTreeMap::new(),
            next_link: 1,
            counter_end: u32::MAX,
            early_commits: true,
            recorder: None,
        };
        for id in members.servers.keys() {
            cluster.add(id.0, members);
        }
        cluster
    }

    pub(super) fn add(&mut self, id: i64, members: &Membership) {
        let node = Node {
            peer: None,
            leases: PlainLeases::default(),
            store: Store {
                accepted: Epoch(0),
                current: Epoch(0),
                base: Zxid::ZERO,
                log: Vec::new(),
                tree: Vec::new(),
                tree_zxid: Zxid::ZERO,
                committed: members.clone(),
                last_seen: None,
                record: MemberRecord::default(),
                is_restored: false,
                is_declared_new: false,
            },
            serving: None,
            backlog: Vec::new(),
            snapshots: BTreeMap::new(),
            notes: Vec::new(),
        };
        self.nodes.insert(id, node);
    }

    /// Kills the server, and empties its data directory.
    pub(super) fn wipe(&mut self, id: i64) {
        self.crash(id);
        let members = self.nodes[&id].store.committed.clone();
        self.add(id, &members);
    }

    pub(super) fn start(&mut self, id: i64) {
        let node = self.nodes.get_mut(&id).unwrap();
        let config = PeerConfig {
            last_seen: node.store.last_seen.clone(),
            counter_end: self.counter_end,
            early_commits: self.early_commits,
            fences_sessions: !self.unfenced.contains(&id),
            heartbeat: self.heartbeat,
            ..config(id, node.store.committed.clone())
        };
        node.leases = PlainLeases::default();
        node.peer = Some(Peer::new(self.now, config, node.store.durable()));
        self.push(id, Channel::Here, Input::Tick);
    }

    fn push(&mut self, to: i64, channel: Channel, input: Input) {
        self.queue.push_back((to, channel, Event::Input(input)));
    }

    pub(super) fn start_all(&mut self) {
        for id in self.nodes.keys().copied().collect::<Vec<_>>() {
            self.start(id);
        }
    }

    /// Kills the server's process and breaks its connections.
    pub(super) fn crash(&mut self, id: i64) {
        let node = self.nodes.get_mut(&id).unwrap();
        node.peer = None;
        node.serving = None;
        node.snapshots.clear();
        node.backlog.clear();
        let kept = node.store.durable_tree_zxid();
        node.store.tree_zxid = kept;
        node.store.tree.retain(|zxid| *zxid <= kept);
        self.stalled.remove(&id);
        self.queue.retain(|(to, ..)| *to != id);
        self.dials.retain(|(from, _)| *from != id);
        let links: Vec<LinkId> = self.links.keys().copied().collect();
        for link in links {
            if self.links.get(&link).is_some_and(|(peer, _)| *peer == id) {
                // During a snapshot the peer has no timeout: the driver notices that the transfer
                // stalls.
                let owner = self.links[&self.links[&link].1].0;
                if self.nodes[&owner].snapshots.contains_key(&link) {
                    self.push(owner, Channel::Link(link), Input::Down(link));
                }
                self.break_link(link);
            }
        }
    }

    /// Partitions the server from all others.
    pub(super) fn cut_off(&mut self, id: i64) {
        self.cut_off.insert(id);
        let links: Vec<LinkId> = self.links.keys().copied().collect();
        for link in links {
            let Some((peer, other)) = self.links.get(&link).copied() else {
                continue;
            };
            let me = self.links[&other].0;
            if peer == id || me == id {
                self.push(me, Channel::Link(link), Input::Down(link));
                self.break_link(link);
            }
        }
    }

    pub(super) fn stall_disk(&mut self, id: i64) {
        self.stalled.insert(id, Vec::new());
    }

    pub(super) fn resume_disk(&mut self, id: i64) {
        for write in self.stalled.remove(&id).unwrap() {
            self.write(id, write);
        }
    }

    fn write(&mut self, id: i64, write: Write) {
        match self.stalled.get_mut(&id) {
            Some(writes) => writes.push(write),
            None => self
                .queue
                .push_back((id, Channel::Disk, Event::Write(write))),
        }
    }

    pub(super) fn reconnect(&mut self, id: i64) {
        self.cut_off.remove(&id);
    }

    fn break_link(&mut self, link: LinkId) {
        if let Some((peer, other)) = self.links.remove(&link) {
            self.links.remove(&other);
            self.push(peer, Channel::Link(other), Input::Down(other));
        }
    }

    /// Runs all pending events without advancing the clock.
    pub(super) fn run(&mut self) {
        for _ in 0..100_000 {
            if !self.happen(0) {
                return;
            }
        }
        panic!("no end of it");
    }

    /// Runs the next event of the channel that `turn` selects. Returns false if no event is left.
    pub(super) fn happen(&mut self, turn: usize) -> bool {
        let Some(at) = turn.checked_rem(self.queue.len()) else {
            return false;
        };
        let to = self.queue[at].0;
        let channel = self.queue[at].1;
        let first = self
            .queue
            .iter()
            .position(|next| (next.0, next.1) == (to, channel));
        let (id, _, event) = self.queue.remove(first.unwrap()).unwrap();
        match event {
            Event::Input(input) => self.step(id, input),
            Event::Write(write) => {
                let mark = write.mark();
                let takes_away = matches!(write, Write::Truncate(_) | Write::Snapshot { .. });
                self.record_write(id, &write);
                self.persist(id, write);
                if takes_away {
                    self.check_committed(0);
                }
                self.step(id, Input::Persisted(mark));
            }
        }
        true
    }

    /// Checks that what was delivered anywhere is on the disks of a quorum.
    fn check_committed(&self, from: usize) {
        let has = |id: &ServerId, zxid: Zxid| {
            let store = &self.nodes[&id.0].store;
            store.base >= zxid
                || store
                    .log
                    .binary_search_by_key(&zxid, |txn| txn.zxid)
                    .is_ok()
        };
        let config = self.nodes.values().map(|node| &node.store.committed);
        let config = config.max_by_key(|config| config.version).unwrap();
        let quorum = quorum::Quorum::new(config);
        for zxid in &self.history[from..] {
            assert!(
                quorum.met(|id| has(&id, *zxid)),
                "{zxid} is on too few disks"
            );
        }
    }

    pub(super) fn step(&mut self, id: i64, input: Input) {
        let node = self.nodes.get_mut(&id).unwrap();
        let Some(peer) = &mut node.peer else { return };
        let mut out = Vec::new();
        let mut status = peer.status();
        peer.step(self.now, input, &mut out);
        for output in out {
            self.record_output(id, status, &output);
            if let Output::Became(next) = output {
                status = next;
            }
            self.act(id, output);
        }
        self.record_conditions(id);
    }

    fn act(&mut self, id: i64, output: Output) {
        let node = self.nodes.get_mut(&id).unwrap();
        if let Some(peer) = &node.peer
            && let Some(packets) = node.leases.execute(self.now, peer, &output)
        {
            for (link, packet) in packets {
                self.send(link, packet);
            }
            return;
        }
        match output {
            Output::Notify(to, notification) => {
                let is_up = self
                    .nodes
                    .get(&to.0)
                    .is_some_and(|node| node.peer.is_some());
                let is_up = is_up && !self.muted.contains(&(id, to.0));
                if is_up && !self.cut_off.contains(&id) && !self.cut_off.contains(&to.0) {
                    self.record_notification(id, to.0, &notification);
                    let input = Input::Notification(ServerId(id), notification);
                    match &mut self.intercepted {
                        Some(intercepted) => intercepted.push((to.0, input)),
                        None => self.push(to.0, Channel::Election(ServerId(id)), input),
                    }
                }
            }
            Output::Dial(to) => {
                self.dials.retain(|(from, _)| *from != id);
                self.dials.push((id, to));
                self.dial();
            }
            Output::Send(link, packet) => self.send(link, packet),
            Output::SendHistory {
                link,
                after,
                up_to,
                form,
            } => {
                self.send_history(id, link, after, up_to, form);
                self.push(id, Channel::Here, Input::Sent(link));
            }
            Output::SendSnapshot(link) => {
                let node = &self.nodes[&id];
                let tree = (node.store.tree_zxid, node.store.tree.clone());
                let of = tree.0;
                if let Some((peer, other)) = self.links.get(&link).copied() {
                    self.nodes
                        .get_mut(&peer)
                        .unwrap()
                        .snapshots
                        .insert(other, tree);
                    self.send(link, QuorumPacket::new(PacketKind::SNAP, of));
                    self.push(id, Channel::Here, Input::SentSnapshot(link, of));
                }
            }
            Output::Persist(write) => {
                if let Write::Append(txns) = &write {
                    node.backlog.extend_from_slice(txns);
                }
                self.write(id, write);
            }
            Output::Deliver(to) => {
                let store = &mut node.store;
                store.deliver(to, &node.backlog);
                let known = store.tree.len().min(self.history.len());
                assert_eq!(
                    store.tree[..known],
                    self.history[..known],
                    "{id} delivered something else"
                );
                if store.tree.len() > known {
                    self.history = store.tree.clone();
                    self.check_committed(known);
                }
            }
            Output::Close(link) => self.break_link(link),
            Output::ReceiveSnapshot(_) => {}
            Output::PausePrep => {
                let start = Zxid::new(self.nodes[&id].serving.unwrap(), 0);
                let last = self.peer(id).log().last().max(start);
                self.push(id, Channel::Here, Input::PrepPaused(last));
                self.nodes.get_mut(&id).unwrap().notes.push(output);
            }
            output => {
                let node = self.nodes.get_mut(&id).unwrap();
                match &output {
                    Output::Serve { epoch, upstream } => {
                        node.serving = Some(*epoch);
                        let leader = self.established.entry(*epoch);
                        if upstream.is_none() {
                            assert_eq!(*leader.or_insert(id), id, "two leaders of {epoch:?}");
                        }
                    }
                    Output::Stop(reason) => panic!("{id} stops: {reason}"),
                    Output::Became(_) => {
                        node.serving = None;
                        self.dials.retain(|(from, _)| *from != id);
                    }
                    _ => {}
                }
                node.notes.push(output);
                self.dial();
            }
        }
    }

    fn persist(&mut self, id: i64, write: Write) {
        let node = self.nodes.get_mut(&id).unwrap();
        let store = &mut node.store;
        match write {
            Write::AcceptedEpoch(epoch) => store.accepted = epoch,
            Write::CurrentEpoch(epoch) => store.current = epoch,
            Write::Append(txns) => store.log.extend(node.backlog.drain(..txns.len())),
            Write::Truncate(to) => store.log.retain(|txn| txn.zxid <= to),
            Write::Snapshot { link, zxid } => {
                let (of, tree) = node.snapshots.remove(&link).unwrap();
                assert_eq!(of, zxid);
                store.base = zxid;
                store.tree_zxid = zxid;
                store.tree = tree;
                store.log.clear();
            }
            Write::DropSnapshot(link) => drop(node.snapshots.remove(&link)),
            Write::SeenConfig(config) => store.last_seen = Some(config),
            Write::CommittedConfig(config) => store.committed = config,
            Write::Record(record) => store.record = *record,
        }
    }

    fn send(&mut self, link: LinkId, packet: QuorumPacket) {
        if let Some((peer, other)) = self.links.get(&link).copied()
            && !self.muted.contains(&(self.links[&other].0, peer))
        {
            self.record_packet(self.links[&other].0, peer, &packet);
            self.push(peer, Channel::Link(other), Input::Packet(other, packet));
        }
    }

    fn send_history(&mut self, id: i64, link: LinkId, after: Zxid, up_to: Zxid, form: HistoryForm) {
        let store = &self.nodes[&id].store;
        assert!(up_to <= store.log_end(), "{id} cannot read {up_to} yet");
        let log = store.log.clone();
        for txn in log
            .iter()
            .filter(|txn| txn.zxid > after && txn.zxid <= up_to)
        {
            let with = |kind| QuorumPacket::with_data(kind, txn.zxid, txn.bytes.clone());
            match form {
                HistoryForm::Inform => self.send(link, with(PacketKind::INFORM)),
                HistoryForm::Committed => {
                    self.send(link, with(PacketKind::PROPOSAL));
                    self.send(link, QuorumPacket::new(PacketKind::COMMIT, txn.zxid));
                }
            }
        }
    }

    fn dial(&mut self) {
        for (from, to) in std::mem::take(&mut self.dials) {
            let status = |id| {
                self.nodes
                    .get(&id)
                    .and_then(|node| Some(node.peer.as_ref()?.status()))
            };
            let reachable = !self.cut_off.contains(&from) && !self.cut_off.contains(&to.0);
            let is_open = status(to.0) == Some(Status::Leading) && !self.firewalled.contains(&to.0);
            if !is_open || !reachable {
                self.dials.push((from, to));
                continue;
            }
            let near = LinkId(self.next_link);
            let far = LinkId(self.next_link + 1);
            self.next_link += 2;
            self.links.insert(near, (to.0, far));
            self.links.insert(far, (from, near));
            self.push(to.0, Channel::Link(far), Input::Accepted(far));
            self.push(from, Channel::Link(near), Input::Connected(to, near));
        }
    }

    /// Jumps from deadline to deadline until `holds` is true.
    pub(super) fn until(&mut self, what: &str, holds: impl Fn(&Cluster) -> bool) {
        self.run();
        for _ in 0..2000 {
            if holds(self) {
                return;
            }
            self.jump();
        }
        let states = self
            .nodes
            .iter()
            .map(|(id, node)| (id, node.peer.as_ref().map(Peer::status)));
        panic!("never: {what}; {:?}", states.collect::<Vec<_>>());
    }

    /// The next deadline of any peer.
    pub(super) fn deadline(&self) -> Option<PeerTime> {
        let peers = self.nodes.values().filter_map(|node| node.peer.as_ref());
        peers.filter_map(Peer::deadline).min()
    }

    /// Jumps to the next deadline.
    pub(super) fn jump(&mut self) {
        self.now = self
            .deadline()
            .unwrap_or(self.now)
            .max(self.now + millis(1));
        self.tick_all();
        self.run();
    }

    pub(super) fn tick_all(&mut self) {
        self.dial();
        for id in self.nodes.keys().copied().collect::<Vec<_>>() {
            self.push(id, Channel::Here, Input::Tick);
        }
    }

    pub(super) fn pass(&mut self, length: Duration) {
        let end = self.now + length;
        while self.now < end {
            self.jump();
        }
    }

    pub(super) fn peer(&self, id: i64) -> &Peer {
        self.nodes[&id].peer.as_ref().unwrap()
    }

    pub(super) fn leader(&self) -> Option<i64> {
        let leads = |node: &Node| {
            let peer = node.peer.as_ref();
            node.serving.is_some() && peer.is_some_and(|peer| peer.status() == Status::Leading)
        };
        let mut leaders = self.nodes.iter().filter(|(_, node)| leads(node));
        leaders.next_back().map(|(id, _)| *id)
    }

    pub(super) fn serves(&self, ids: &[i64]) -> bool {
        ids.iter().all(|id| self.nodes[id].serving.is_some())
    }

    pub(super) fn until_served_by(&mut self, ids: &[i64]) {
        self.until(&format!("served by {ids:?}"), |cluster| cluster.serves(ids));
    }

    /// Lets the leader propose `count` transactions.
    pub(super) fn propose(&mut self, count: u32) -> Zxid {
        let leader = self.leader().unwrap();
        let epoch = self.nodes[&leader].serving.unwrap();
        let last = self.peer(leader).log().last().max(Zxid::new(epoch, 0));
        let txns: Vec<Txn> = (1..=i64::from(count))
            .map(|n| txn(Zxid(last.0 + n)))
            .collect();
        let end = txns.last().unwrap().zxid;
        self.step(leader, Input::Propose(txns));
        end
    }

    /// Proposes `count` transactions, and runs all resulting events.
    pub(super) fn commit(&mut self, count: u32) -> Zxid {
        let end = self.propose(count);
        self.run();
        end
    }

    pub(super) fn input(&mut self, id: i64, input: Input) {
        self.step(id, input);
        self.run();
    }

    /// Breaks one link.
    pub(super) fn break_any(&mut self, turn: usize) {
        let link = turn
            .checked_rem(self.links.len())
            .and_then(|at| self.links.keys().nth(at));
        if let Some(link) = link.copied() {
            let me = self.links[&self.links[&link].1].0;
            self.push(me, Channel::Link(link), Input::Down(link));
            self.break_link(link);
        }
    }

    /// Purges the log as far as it is applied and durable.
    pub(super) fn purge(&mut self, id: i64) {
        let to = self.nodes[&id].store.durable_tree_zxid();
        let node = &self.nodes[&id];
        if node.peer.is_some() {
            self.step(id, Input::Purged(to));
            let node = self.nodes.get_mut(&id).unwrap();
            node.store.base = to.max(node.store.base);
            node.store.log.retain(|txn| txn.zxid > to);
        }
    }

    pub(super) fn assert_trees_equal(&self, ids: &[i64]) {
        let first = &self.nodes[&ids[0]].store.tree;
        for id in ids {
            assert_eq!(&self.nodes[id].store.tree, first, "{id} and {}", ids[0]);
        }
        assert!(first.is_sorted_by(|a, b| a < b));
    }
}
