//! Tests of a single member. The test plays the leader.

#![allow(clippy::unwrap_used)]

mod backlog;
mod extensions;
mod observers;
mod snapshots;

use std::sync::atomic::{AtomicU8, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use base::ids::{Epoch, ServerId, SessionId, Zxid};
use base::memory::{Account, MemoryBudget};
use base::time::{SessionTime, millis};
use bytes::BytesMut;
use config::{Config, SystemProperties};
use context::PipelineRole;
use context::settings::{rules, settings};
use leases::SessionTable;
use net::peer_stream::PeerSecurity;
use net::quorum::{self, Chunks};
use pipeline::JobLength;
use proto::election::{Notification, PeerState};
use proto::quorum::{LearnerInfo, PROTOCOL_VERSION, PacketKind, QuorumPacket, Touch};
use proto::txn::{ErrorTxn, SetDataTxn, TxnHeader};
use proto::{Buffer, ErrorCode, OpCode, Text};
use storage::{Epochs, Log, LogHandle, Replay, Storage, StorageConfig, StorageError};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use zab::{Input, Output, Status, Txn};

use super::*;
use crate::driver::Deferred;
use crate::sync::streams::Snapshot;

struct NoListeners;

impl Listeners for NoListeners {
    fn addresses(&self) -> [Option<ListenAddress>; 2] {
        [None, None]
    }

    fn follow(&self, _: &proto::membership::ServerLine) {}
}

impl std::fmt::Display for NoListeners {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("no port for clients")
    }
}

const LEADER: ServerId = ServerId(2);
const EPOCH: Epoch = Epoch(2);
/// Only a failing test waits this long.
const PATIENCE: Duration = Duration::from_mins(1);

/// The account for links of a member whose configuration has a `memory.limit`.
const SMALL_LINKS_BYTES: usize = 256 << 10;

/// Server 1 of three, which follows server 2.
struct Follower {
    member: Arc<QuorumPeer>,
    log: LogHandle,
    disk: SyncThread,
    listener: TcpListener,
    leader: TcpStream,
    received: BytesMut,
    _dir: tempfile::TempDir,
}

/// A unique loopback address for each member, so that the ports are free. The ports are below
/// 10,000, because other suites use the higher ones, some on the wildcard address.
fn own_host() -> String {
    static GIVEN: AtomicU8 = AtomicU8::new(1);
    let [.., high, low] = std::process::id().to_be_bytes();
    let number = GIVEN.fetch_add(1, Ordering::Relaxed);
    format!("127.{high}.{low}.{number}")
}

/// Server 1 before the election. `role` and `lines` go into its configuration.
async fn member(
    dir: &std::path::Path,
    quorum_port: u16,
    (role, lines): (&str, &str),
) -> (Arc<QuorumPeer>, net::election::ElectionInbox, SyncThread) {
    let text = format!(
        "dataDir={}\nclientPort=2181\ntickTime=2000\ninitLimit=1000\nsyncLimit=1000\n\
         server.1={}:9888:9889:{role}\nserver.2=127.0.0.1:{quorum_port}:9\nserver.3=127.0.0.1:10:11\n\
         server.4=127.0.0.1:12:13\n{lines}",
        dir.display(),
        own_host(),
    );
    member_of(dir, &text).await
}

/// Server 1 with this configuration.
async fn member_of(
    dir: &std::path::Path,
    zoo_cfg: &str,
) -> (Arc<QuorumPeer>, net::election::ElectionInbox, SyncThread) {
    // A starved test must not look like a failed member.
    let zoo_cfg = format!("election.failureTimeoutMs=1000000\n{zoo_cfg}");
    std::fs::write(dir.join("zoo.cfg"), zoo_cfg).unwrap();
    std::fs::write(dir.join("myid"), "1").unwrap();
    let loaded = Config::load(&dir.join("zoo.cfg"), &SystemProperties::default());
    let (config, _) = loaded.unwrap();
    let store = StorageConfig {
        log_file_bytes: 1 << 20,
        replay: Replay::None,
        ..StorageConfig::new(dir)
    };
    let (store, tree) = storage::open(&store).unwrap();
    let Storage {
        log,
        state,
        epochs,
        files,
        opened,
    } = store;
    let pipeline = Pipeline::new(
        tree,
        rules(&config).unwrap(),
        context::Settings {
            memory: MemoryBudget {
                backlogs: Account::with_limit(128 << 20),
                links: Account::with_limit(
                    config
                        .memory_limit_bytes
                        .map_or(1 << 30, |_| SMALL_LINKS_BYTES),
                ),
                ..MemoryBudget::unlimited()
            },
            ..settings(&config)
        },
    );
    let stores = Stores {
        log: log.handle(),
        state: Arc::new(state),
        files,
        epochs,
        ran_out_of_space: opened.ran_out_of_space,
    };
    let security = PeerSecurity::default();
    let id = ServerId(1);
    let (member, inbox) = QuorumPeer::new(&config, id, &pipeline, stores, security, None)
        .await
        .unwrap();
    let thread = std::thread::spawn({
        let pipeline = pipeline.clone();
        move || pipeline.run_sync(log)
    });
    (member, inbox, SyncThread { pipeline, thread })
}

/// The thread that writes a member's log.
struct SyncThread {
    pipeline: Arc<Pipeline>,
    thread: JoinHandle<Result<Log, StorageError>>,
}

impl SyncThread {
    fn stop(self) {
        self.pipeline.stop_sync();
        self.thread.join().unwrap().unwrap();
    }
}

fn said(state: PeerState) -> Notification {
    Notification {
        state,
        leader: LEADER,
        zxid: Zxid::ZERO,
        election_epoch: 1,
        peer_epoch: Epoch::ZERO,
        version: Notification::VERSION,
        config: None,
        trailer: None,
    }
}

/// The notifications that the other members send to a looking member.
fn notifications() -> [Input; 3] {
    let leads = PeerState::Leading;
    let follows = PeerState::Following;
    [
        (LEADER, leads),
        (ServerId(3), follows),
        (ServerId(4), follows),
    ]
    .map(|(from, state)| Input::Notification(from, said(state)))
}

/// Sends notifications whenever the member is looking, until it connects to the leader.
async fn accept(listener: &TcpListener, member: &Arc<QuorumPeer>) -> TcpStream {
    let tell = async {
        let began = Instant::now();
        while began.elapsed() < PATIENCE {
            if member.core.lock().peer.status() == Status::Looking {
                member.inputs(notifications());
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::select! {
        accepted = listener.accept() => accepted.unwrap().0,
        () = tell => panic!("the member does not connect to its leader"),
    }
}

fn proposal(counter: u32) -> QuorumPacket {
    let zxid = Zxid::new(EPOCH, counter).0;
    QuorumPacket::with_data(PacketKind::PROPOSAL, Zxid(zxid), txn(zxid))
}

impl Follower {
    /// A follower that has connected to the leader but received no response yet.
    async fn connected(role: &str, lines: &str) -> Follower {
        let dir = tempfile::tempdir().unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let quorum_port = listener.local_addr().unwrap().port();
        let (member, inbox, disk) = member(dir.path(), quorum_port, (role, lines)).await;
        member.begin(inbox, NoListeners);
        let leader = accept(&listener, &member).await;
        Follower {
            log: member.records.log.clone(),
            member,
            disk,
            listener,
            leader,
            received: BytesMut::new(),
            _dir: dir,
        }
    }

    /// A follower that serves clients, with an empty log.
    async fn serving() -> Follower {
        Follower::serving_with("").await
    }

    async fn serving_with(lines: &str) -> Follower {
        let mut follower = Follower::connected("participant", lines).await;
        assert_eq!(follower.hears().await.kind, PacketKind::FOLLOWERINFO);
        follower.synchronise().await;
        follower.acknowledges(0).await;
        follower
    }

    /// Plays the leader from the greeting up to UPTODATE.
    async fn synchronise(&mut self) {
        self.give_history().await;
        let up_to_date = QuorumPacket::new(PacketKind::UPTODATE, Zxid(-1));
        self.say(&[up_to_date]).await;
    }

    /// Plays the leader from the greeting until it waits for a quorum.
    async fn give_history(&mut self) {
        let begin = Zxid::new(EPOCH, 0).0;
        let number = PROTOCOL_VERSION;
        let info = QuorumPacket::with_number(PacketKind::LEADERINFO, Zxid(begin), number);
        self.say(&[info]).await;
        assert_eq!(self.hears().await.kind, PacketKind::ACKEPOCH);
        let diff = QuorumPacket::new(PacketKind::DIFF, Zxid::ZERO);
        let new_leader = QuorumPacket::new(PacketKind::NEWLEADER, Zxid(begin));
        self.say(&[diff, new_leader]).await;
        self.acknowledges(0).await;
    }

    async fn say(&mut self, packets: &[QuorumPacket]) {
        let mut bytes = BytesMut::new();
        packets.iter().for_each(|packet| packet.encode(&mut bytes));
        self.leader.write_all(&bytes).await.unwrap();
    }

    /// The next packet that the leader receives.
    async fn hears(&mut self) -> QuorumPacket {
        loop {
            let decoded = QuorumPacket::decode(&mut self.received, 1 << 20);
            if let Some(packet) = decoded.unwrap() {
                return packet;
            }
            let read = self.leader.read_buf(&mut self.received).await.unwrap();
            assert_ne!(read, 0, "the follower left");
        }
    }

    async fn acknowledges(&mut self, counter: u32) {
        let ack = self.hears().await;
        let zxid = Zxid::new(EPOCH, counter).0;
        assert_eq!((ack.kind, ack.zxid.0), (PacketKind::ACK, zxid));
    }
}

/// Connects to a quorum port. A sole voter leads before that port is open.
async fn connect(host: &str, port: u16) -> TcpStream {
    loop {
        match TcpStream::connect((host, port)).await {
            Ok(stream) => return stream,
            Err(_) => tokio::time::sleep(Duration::from_millis(1)).await,
        }
    }
}

async fn until(done: impl Fn() -> bool) {
    while !done() {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

fn stop(member: &QuorumPeer, disk: SyncThread) {
    member.leave();
    disk.stop();
}

/// The last zxid on disk. Must not race with a write.
fn last(log: &LogHandle) -> Zxid {
    let runs = log.runs().runs;
    runs.last().map_or(Zxid::ZERO, |(_, last)| *last)
}

/// If the leader sent faster than the disk writes, the member would never finish stopping. So the
/// member first stops accepting packets.
#[tokio::test]
async fn stopping_member_accepts_no_new_proposals() {
    let mut follower = Follower::serving().await;
    follower.say(&[proposal(1)]).await;
    follower.acknowledges(1).await;
    let links = follower.member.links.all();
    assert_eq!(links.len(), 1);

    follower.member.leave();
    // A packet that was read just before. With no await in between, the member has not yet noticed
    // that the link is closed.
    let late = links.iter().map(|link| Input::Packet(link.id, proposal(2)));
    follower.member.inputs(late);
    let mut rest = Vec::new();
    let ended = tokio::time::timeout(PATIENCE, follower.leader.read_to_end(&mut rest));
    ended.await.expect("the leader is left").unwrap();
    assert!(rest.is_empty(), "an answer to what came too late");

    follower.disk.stop();
    assert_eq!(last(&follower.log), Zxid::new(EPOCH, 1));
}

#[tokio::test]
async fn follower_records_metrics_for_leader_packets() {
    let mut follower = Follower::serving().await;
    while follower.member.context.role() != PipelineRole::Learner {
        tokio::task::yield_now().await;
    }
    let metrics = follower.member.context.stats.metrics.clone();
    follower.say(&[proposal(1), proposal(2)]).await;
    let mut acked = Zxid::ZERO;
    while acked < Zxid::new(EPOCH, 2) {
        acked = follower.hears().await.zxid;
    }
    let commit = |counter| QuorumPacket::new(PacketKind::COMMIT, Zxid::new(EPOCH, counter));
    follower.say(&[commit(1), commit(2)]).await;
    // The ping response shows that all earlier packets were handled.
    follower
        .say(&[QuorumPacket::new(PacketKind::PING, Zxid::ZERO)])
        .await;
    assert_eq!(follower.hears().await.kind, PacketKind::PING);
    assert_eq!(metrics.learner_proposal_received_count.get(), 2);
    assert_eq!(metrics.learner_commit_received_count.get(), 2);
    assert_eq!(metrics.follower_sync_time.totals().count, 1);
    for measured in [
        &metrics.proposal_latency,
        &metrics.proposal_ack_creation_latency,
        &metrics.commit_propagation_latency,
    ] {
        assert_eq!(measured.totals().count, 2);
    }
    follower.member.leave();
    follower.disk.stop();
}

/// A Java leader's pings can be late, because they queue behind its proposals.
#[tokio::test]
async fn follower_sends_touches_when_pings_are_late() {
    let mut follower = Follower::serving().await;
    let member = follower.member.clone();
    while member.context.role() != PipelineRole::Learner {
        tokio::task::yield_now().await;
    }
    let session = SessionId(7);
    member
        .context
        .sessions
        .track(session, millis(4000), SessionTime::ZERO);
    let tells = |follower: &Follower| {
        member
            .replica
            .session_tracker()
            .queue(session, SessionTime::ZERO);
        follower.member.send_heartbeat_if_due();
    };
    tells(&follower);
    let told = follower.hears().await;
    assert_eq!((told.kind, told.zxid), (PacketKind::PING, Zxid::NONE));
    assert_eq!(Touch::decode_all(&told).unwrap().len(), 1);

    let ping = QuorumPacket::new(PacketKind::PING, Zxid::ZERO);
    follower.say(std::slice::from_ref(&ping)).await;
    assert_eq!(follower.hears().await.zxid, Zxid::ZERO);
    tells(&follower);
    follower.say(&[ping]).await;
    let told = follower.hears().await;
    assert_eq!(told.zxid, Zxid::ZERO, "it asks in time");
    assert_eq!(Touch::decode_all(&told).unwrap().len(), 1);
    follower.member.leave();
    follower.disk.stop();
}

/// Every proposal that the member accepted is on disk at exit.
#[tokio::test]
async fn stopping_member_logs_accepted_proposals() {
    let follower = Follower::serving().await;
    let links = follower.member.links.all();
    let taken = links.iter().map(|link| Input::Packet(link.id, proposal(1)));
    follower.member.inputs(taken);
    follower.member.leave();
    follower.disk.stop();
    assert_eq!(last(&follower.log), Zxid::new(EPOCH, 1));
}

/// Read-only mode begins as deferred work, which can lag behind a whole election.
#[tokio::test]
async fn late_read_only_mode_leaves_the_next_leader_its_lease() {
    let dir = tempfile::tempdir().unwrap();
    let (member, _inbox, disk) = member(dir.path(), 8, ("participant", "")).await;
    {
        let mut core = member.core.lock();
        core.outbox.defer(Deferred::ServeReadOnly);
        core.outbox.defer(Deferred::Became(Status::Leading));
        core.step_leases(leases::Input::Lead);
        core.outbox.defer(Deferred::Lead(EPOCH));
        core.sessions.update_gate();
        assert!(member.replica.is_leased());
        member.finish(core);
    }
    until(|| member.context.role() == PipelineRole::Leading).await;
    assert!(
        member.replica.is_leased(),
        "the leader serves without a lease"
    );
    stop(&member, disk);
}

/// The leader is the only voter, and so stays leader through any other change.
#[tokio::test]
async fn leader_moves_its_quorum_port_on_reconfig() {
    let dir = tempfile::tempdir().unwrap();
    let host = own_host();
    let line = |quorum_port: u16| format!("server.1={host}:{quorum_port}:9889:participant;2181");
    let zoo_cfg = format!(
        "dataDir={}\ntickTime=2000\ninitLimit=1000\nsyncLimit=1000\nreconfigEnabled=true\n\
         standaloneEnabled=false\n{}\n",
        dir.path().display(),
        line(9888),
    );
    let (member, inbox, disk) = member_of(dir.path(), &zoo_cfg).await;
    member.begin(inbox, NoListeners);
    let listens = async |port: u16, expected: bool| {
        while TcpStream::connect((host.as_str(), port)).await.is_ok() != expected {
            tokio::task::yield_now().await;
        }
    };
    let moved = async {
        while member.context.role() != PipelineRole::Leading {
            tokio::task::yield_now().await;
        }
        listens(9888, true).await;
        let epoch = member.core.lock().peer.serving().unwrap();
        let zxid = Zxid::new(epoch, 1);
        let text = format!("{}\nversion={:x}", line(9890), zxid.0);
        member.input(Input::Propose(vec![reconfiguration(zxid, &text)]));
        listens(9890, true).await;
        listens(9888, false).await;
    };
    let moved = tokio::time::timeout(PATIENCE, moved).await;
    moved.expect("it listens on its new port and not on the old one");
    member.leave();
    disk.stop();
}

/// Server 1, leading a single-member ensemble.
async fn only_voter(dir: &std::path::Path) -> (Arc<QuorumPeer>, SyncThread) {
    let zoo_cfg = format!(
        "dataDir={}\ntickTime=2000\ninitLimit=1000\nsyncLimit=1000\nstandaloneEnabled=false\n\
         server.1={}:9888:9889:participant;2181\n",
        dir.display(),
        own_host(),
    );
    let (member, inbox, disk) = member_of(dir, &zoo_cfg).await;
    member.begin(inbox, NoListeners);
    let leads = async {
        while member.context.role() != PipelineRole::Leading {
            tokio::task::yield_now().await;
        }
    };
    let leads = tokio::time::timeout(PATIENCE, leads).await;
    leads.expect("it leads");
    (member, disk)
}

#[tokio::test]
async fn a_leader_proposes_an_empty_transaction_when_its_peer_asks() {
    let dir = tempfile::tempdir().unwrap();
    let (member, disk) = only_voter(dir.path()).await;
    let applied = async {
        {
            let mut core = member.core.lock();
            member.execute(&mut core, Output::ProposeEmpty);
            member.finish(core);
        }
        while member.context.tree.read().last_zxid().counter() == 0 {
            tokio::task::yield_now().await;
        }
    };
    let applied = tokio::time::timeout(PATIENCE, applied).await;
    applied.expect("a transaction is applied");
    member.leave();
    disk.stop();
}

/// A stopping leader no longer receives session touches, but the followers would still commit the
/// expirations.
#[tokio::test]
async fn stopping_leader_expires_no_sessions() {
    let dir = tempfile::tempdir().unwrap();
    let (member, disk) = only_voter(dir.path()).await;
    let long_ago = SessionTime::from_millis(-3_600_000);
    let overdue = |id| {
        member
            .context
            .sessions
            .track(SessionId(id), millis(4000), long_ago)
    };
    // Otherwise every session has a timeout from the election on.
    *member.context.leases.lock() = leases::Leases::default();
    let before = overdue(7);
    member.replica.session_tracker().expire_sessions();
    assert!(before.is_closing());
    member.leave();
    let after = overdue(8);
    member.replica.session_tracker().expire_sessions();
    assert!(!after.is_closing());
    disk.stop();
}

#[tokio::test]
async fn stopping_leader_closes_new_links() {
    let dir = tempfile::tempdir().unwrap();
    let (member, disk) = only_voter(dir.path()).await;
    let config = member.core.lock().peer.committed_config().clone();
    let own = config.servers[&ServerId(1)].addresses[0].clone();
    member.leave();
    let ended = async {
        let mut learner = loop {
            match TcpStream::connect((own.host.as_str(), own.quorum_port)).await {
                Ok(learner) => break learner,
                Err(_) => tokio::task::yield_now().await,
            }
        };
        let mut greeting = BytesMut::new();
        QuorumPacket::new(PacketKind::OBSERVERINFO, Zxid::ZERO).encode(&mut greeting);
        learner.write_all(&greeting).await.unwrap();
        // A reset also counts as closed.
        learner.read(&mut [0]).await.unwrap_or(0)
    };
    let read = tokio::time::timeout(PATIENCE, ended).await;
    assert_eq!(read.expect("the link ends"), 0);
    disk.stop();
}

/// Writes a log of `txns` no-op transactions of 1 MiB each.
fn write_long_log(dir: &std::path::Path, txns: i64) {
    let store = StorageConfig {
        force_sync: false,
        ..StorageConfig::new(dir)
    };
    let mut store = storage::open(&store).unwrap().0;
    for zxid in 1..=txns {
        let mut group = Vec::new();
        storage::group::push(&mut group, &[txn(zxid), vec![0; 1 << 20]].concat());
        store.log.append(Zxid(zxid), &group).unwrap();
    }
}

/// Joins as an observer whose log ends at `last`. Returns the kind of sync that the leader chooses.
async fn way_to_join(mut leader: TcpStream, last: i64) -> PacketKind {
    let mut kind = PacketKind::LEADERINFO;
    for packet in [
        QuorumPacket::new(PacketKind::OBSERVERINFO, Zxid::ZERO),
        QuorumPacket::with_number(PacketKind::ACKEPOCH, Zxid(last), 0),
    ] {
        let mut bytes = BytesMut::new();
        packet.encode(&mut bytes);
        leader.write_all_buf(&mut bytes).await.unwrap();
        kind = loop {
            assert_ne!(leader.read_buf(&mut bytes).await.unwrap(), 0);
            if let Some(answer) = QuorumPacket::decode(&mut bytes, 1 << 20).unwrap() {
                break answer.kind;
            }
        };
    }
    kind
}

#[tokio::test]
async fn a_learner_that_lacks_few_but_long_transactions_gets_a_snapshot() {
    let dir = tempfile::tempdir().unwrap();
    let txns = (sync::HISTORY_BYTES_MAX >> 20) as i64 + 8;
    write_long_log(dir.path(), txns);
    let host = own_host();
    let zoo_cfg = format!(
        "dataDir={}\ntickTime=2000\ninitLimit=1000\nsyncLimit=1000\nstandaloneEnabled=false\n\
         server.1={host}:9888:9889:participant;2181\n",
        dir.path().display(),
    );
    let (member, inbox, disk) = member_of(dir.path(), &zoo_cfg).await;
    member.begin(inbox, NoListeners);
    for (last, expected) in [(1, PacketKind::SNAP), (txns - 1, PacketKind::DIFF)] {
        let leader = loop {
            if member.context.role() == PipelineRole::Leading
                && let Ok(leader) = TcpStream::connect((host.as_str(), 9888)).await
            {
                break leader;
            }
            tokio::task::yield_now().await;
        };
        assert_eq!(way_to_join(leader, last).await, expected);
    }
    member.leave();
    disk.stop();
}

fn reconfiguration(zxid: Zxid, members: &str) -> Txn {
    let header = TxnHeader {
        client_id: SessionId::NONE,
        cxid: 0,
        zxid,
        time: 0,
        op: OpCode::RECONFIG,
    };
    let record = SetDataTxn {
        path: Text::from(datatree::tree::path::CONFIG),
        data: Buffer::from(members.as_bytes()),
        version: -1,
    };
    let mut bytes = jute::to_vec(&header).unwrap();
    bytes.extend(jute::to_vec(&record).unwrap());
    Txn {
        zxid,
        bytes: bytes.into(),
    }
}

/// Otherwise the state machine would offer learners a purged part of the log, or truncate applied
/// transactions.
#[tokio::test]
async fn the_peer_knows_what_a_read_only_server_has_applied() {
    let mut follower = Follower::serving().await;
    for counter in [1, 2] {
        follower.say(&[proposal(counter)]).await;
        follower.acknowledges(counter).await;
    }
    let member = follower.member;
    let link = member.links.all()[0].id;
    member.input(Input::Down(link));
    let [no_txn, first] = [0, 1].map(|counter| Zxid::new(EPOCH, counter));
    for (noted, delivered) in [(no_txn, Zxid::ZERO), (first, first)] {
        member
            .records
            .epochs
            .write(|epochs| epochs.note_committed(noted));
        member.begin_read_only();
        assert_eq!(member.core.lock().peer.delivered(), delivered);
    }
    member.leave();
    follower.disk.stop();
}

/// Otherwise the member's snapshot would be as old as the last checkpoint, and a follower with a
/// full disk would have to log everything since.
#[tokio::test]
async fn a_member_applies_what_was_committed_before_it_looks_for_a_leader() {
    let zxids = [1, 2].map(|counter| Zxid::new(EPOCH, counter));
    for (is_outgrown, applied) in [(false, zxids[0]), (true, Zxid::ZERO)] {
        let dir = tempfile::tempdir().unwrap();
        {
            let config = StorageConfig::new(dir.path());
            let mut store = storage::open(&config).unwrap().0;
            for Zxid(zxid) in zxids {
                let mut group = Vec::new();
                storage::group::push(&mut group, &txn(zxid));
                store.log.append(Zxid(zxid), &group).unwrap();
            }
            store.epochs.note_committed(zxids[0]);
            if is_outgrown {
                store.log.handle().check_space(usize::MAX / 4).unwrap_err();
            }
        }
        let (member, inbox, disk) = member(dir.path(), 8, ("participant", "")).await;
        member.begin(inbox, NoListeners);
        assert_eq!(member.context.tree.read().applied_zxid(), applied);
        assert_eq!(member.core.lock().peer.delivered(), applied);
        member.leave();
        disk.stop();
    }
}

/// The restored member may lose leadership after sending a snapshot.
#[tokio::test]
async fn any_leader_ends_the_sessions_of_a_backup() {
    let dir = tempfile::tempdir().unwrap();
    let restored = SessionId(1);
    let live = SessionId(2);
    let mut tree = datatree::tree::Tree::new(true);
    tree.set_last_zxid(Zxid(2));
    tree.add_session(restored, datatree::session::RESTORED_TIMEOUT);
    tree.add_session(live, millis(4000));
    {
        let config = StorageConfig::new(dir.path());
        let mut store = storage::open(&config).unwrap().0;
        let install = store.files.stage(&tree).unwrap();
        install.switch(&mut store.log, &store.state).unwrap();
    }
    let (member, _inbox, disk) = member(dir.path(), 8, ("participant", "")).await;
    let sessions = [restored, live].map(|id| {
        member
            .context
            .sessions
            .track(id, millis(4000), SessionTime::ZERO)
    });
    member.records.end_restored_sessions();
    assert_eq!(sessions.map(|session| session.is_closing()), [true, false]);
    member.leave();
    disk.stop();
}

/// A role ends only after all transactions are applied, and a snapshot could overtake that. A
/// client that read from the new tree would see the new zxid, and never get events for the watched
/// changes.
#[tokio::test]
async fn member_joins_a_leader_only_after_its_previous_role_ends() {
    let follower = Follower::serving().await;
    let member = follower.member;
    let (begin, began) = std::sync::mpsc::channel();
    let (end, ended) = std::sync::mpsc::channel::<()>();
    let same = member.clone();
    let applying = std::thread::spawn(move || {
        let take_long = |_: &mut _| {
            begin.send(()).unwrap();
            ended.recv().unwrap_err();
        };
        same.deferred.run(take_long, || false, drop);
        same.run_deferred();
    });
    began.recv().unwrap();
    let link = member.links.all()[0].id;
    member.input(Input::Down(link));
    // Each sleep lets all other tasks run, however slow the machine is, because they share this
    // thread.
    let turn = || tokio::time::sleep(Duration::from_millis(1));
    while !matches!(
        member.core.lock().role,
        role::DriverRole::Following {
            dialing: Some(_),
            ..
        }
    ) {
        member.inputs(notifications());
        turn().await;
    }
    // The member's connection attempt starts in one round, and the delay ends in the next. If
    // nothing else held it back, that attempt would arrive before ours, which takes the same code
    // path.
    turn().await;
    turn().await;
    let port = follower.listener.local_addr().unwrap().port();
    let leader = [("127.0.0.1".to_owned(), port)];
    let settings = &member.settings;
    let dialled = quorum::dial(&leader, &settings.dialling, &settings.security);
    let (mut own, _) = dialled.await.unwrap();
    own.write_all(b"test").await.unwrap();
    let (mut first, _) = follower.listener.accept().await.unwrap();
    let mut said = [0; 4];
    first.read_exact(&mut said).await.unwrap();
    assert_eq!(&said, b"test", "it joins while it has its old clients");
    drop(end);
    accept(&follower.listener, &member).await;
    assert_eq!(member.context.role(), PipelineRole::Looking);
    applying.join().unwrap();
    member.leave();
    follower.disk.stop();
}

/// A fuzzy snapshot may contain half of a multi until the following transactions are applied.
#[tokio::test]
async fn fuzzy_snapshot_is_not_served_read_only() {
    for (is_completed, role) in [
        (false, PipelineRole::Looking),
        (true, PipelineRole::ReadOnly),
    ] {
        let mut follower = Follower::connected("participant", "").await;
        let member = follower.member.clone();
        let begin = Zxid::new(EPOCH, 0).0;
        follower.hears().await;
        let info = QuorumPacket::with_number(PacketKind::LEADERINFO, Zxid(begin), PROTOCOL_VERSION);
        follower.say(&[info]).await;
        follower.hears().await;
        let mut snapshot = Snapshot::new(member.context.clone(), &zab::LogShape::default());
        let mut bytes = BytesMut::new();
        while snapshot.next(&mut bytes).unwrap() {}
        QuorumPacket::new(PacketKind::NEWLEADER, Zxid(begin)).encode(&mut bytes);
        follower.leader.write_all(&bytes).await.unwrap();
        follower.acknowledges(0).await;
        if is_completed {
            follower
                .say(&[QuorumPacket::new(PacketKind::UPTODATE, Zxid(-1))])
                .await;
            while member.context.role() != PipelineRole::Learner {
                tokio::task::yield_now().await;
            }
        }
        let link = member.links.all()[0].id;
        member.input(Input::Down(link));
        while member.context.role() != PipelineRole::Looking {
            tokio::task::yield_now().await;
        }
        member.serve_read_only();
        assert_eq!(member.context.role(), role);
        member.leave();
        follower.disk.stop();
    }
}

/// The data is older than the dynamic configuration files, for example after restoring a volume
/// snapshot.
#[tokio::test]
async fn accepted_epoch_from_config_version_is_persisted() {
    let dir = tempfile::tempdir().unwrap();
    let members = dir.path().join("zoo.cfg.dynamic.200000005");
    let line = format!("server.1={}:9888:9889:participant;2181", own_host());
    std::fs::write(&members, line).unwrap();
    let zoo_cfg = format!(
        "dataDir={}\ninitLimit=10\nsyncLimit=5\nreconfigEnabled=true\nstandaloneEnabled=false\n\
         dynamicConfigFile={}\n",
        dir.path().display(),
        members.display(),
    );
    let (member, _inbox, disk) = member_of(dir.path(), &zoo_cfg).await;
    assert_eq!(member.core.lock().peer.accepted_epoch(), Epoch(2));
    assert_eq!(member.records.epochs.read(Epochs::accepted), Some(Epoch(2)));
    disk.stop();
}

/// The leader may be lost before UPTODATE. As the next leader, this member would then close live
/// sessions.
#[tokio::test]
async fn a_restore_is_over_when_a_newer_snapshot_is_installed() {
    let mut follower = Follower::connected("participant", "").await;
    follower
        .member
        .records
        .epochs
        .write(|epochs| epochs.set_restored(true))
        .unwrap();
    let begin = Zxid::new(EPOCH, 0).0;
    follower.hears().await;
    let info = QuorumPacket::with_number(PacketKind::LEADERINFO, Zxid(begin), PROTOCOL_VERSION);
    follower.say(&[info]).await;
    follower.hears().await;
    let tree = datatree::tree::Tree::new(true);
    let mut bytes = Vec::new();
    let mut writer = storage::snapshot::SnapshotWriter::packet(&tree);
    while writer.fill(&tree, 1 << 20, &mut bytes) {}
    let [snap, new_leader] =
        [PacketKind::SNAP, PacketKind::NEWLEADER].map(|kind| QuorumPacket::new(kind, Zxid(begin)));
    follower.say(&[snap]).await;
    follower.leader.write_all(&bytes).await.unwrap();
    follower.say(&[new_leader]).await;
    follower.acknowledges(0).await;
    assert!(!follower.member.records.epochs.read(Epochs::is_restored));
    follower.member.leave();
    follower.disk.stop();
}

#[tokio::test]
async fn a_learner_that_joins_reads_no_faster_than_its_disk_writes() {
    let mut follower = Follower::connected("participant", "").await;
    let member = follower.member.clone();
    let replica = &member.replica;
    let begin = Zxid::new(EPOCH, 0).0;
    follower.hears().await;
    let info = QuorumPacket::with_number(PacketKind::LEADERINFO, Zxid(begin), PROTOCOL_VERSION);
    follower.say(&[info]).await;
    follower.hears().await;
    let (release, hang) = std::sync::mpsc::channel::<()>();
    replica.log_job(
        JobLength::Short,
        Box::new(move |_| {
            let _ = hang.recv();
            Ok(())
        }),
    );
    let bytes_max = driver::inputs::JOINING_BYTES_MAX;
    let mut packets = vec![QuorumPacket::new(PacketKind::DIFF, Zxid::ZERO)];
    let txns = 48;
    for zxid in begin + 1..=begin + txns {
        let long = [txn(zxid), vec![0; bytes_max / 32]].concat();
        packets.push(QuorumPacket::with_data(
            PacketKind::PROPOSAL,
            Zxid(zxid),
            long,
        ));
    }
    packets.push(QuorumPacket::new(PacketKind::NEWLEADER, Zxid(begin)));
    let watch = async {
        while replica.backlog().bytes <= bytes_max {
            tokio::task::yield_now().await;
        }
        // The link's task runs on this thread. Without backpressure, these yields would let the
        // task read the rest.
        for _ in 0..2000 {
            tokio::task::yield_now().await;
        }
        assert!(replica.backlog().bytes < bytes_max + bytes_max / 2);
        drop(release);
    };
    tokio::join!(follower.say(&packets), watch);
    follower.acknowledges(0).await;
    assert_eq!(follower.log.last_zxid(), Zxid(begin + txns));
    member.leave();
    follower.disk.stop();
}

/// A transaction that changes nothing.
pub(crate) fn txn(zxid: i64) -> Vec<u8> {
    let header = TxnHeader {
        client_id: SessionId(1),
        cxid: 2,
        zxid: Zxid(zxid),
        time: 3,
        op: OpCode::ERROR,
    };
    let err = ErrorCode::NO_NODE;
    jute::to_vec(&(header, ErrorTxn { err })).unwrap()
}
