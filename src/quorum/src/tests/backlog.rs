//! Tests with learners that overload a member, or fall behind it.

use base::ids::LinkId;
use base::time::{SessionTime, millis};
use datatree::auth::perm;
use datatree::ops;
use pipeline::testing::Shorthand;
use proto::client::{CreateRequest, MultiHeader, RemoveRecursiveRequest, SetDataRequest};
use proto::quorum::{ForwardedRequest, Revalidated};
use proto::{Acl, Id};
use storage::Purge;

use super::*;

const SESSION: SessionId = SessionId(7);

/// A learner that the test plays.
struct Learner {
    stream: TcpStream,
    received: BytesMut,
}

impl Learner {
    async fn join(member: &QuorumPeer, port: u16, kind: PacketKind, serverid: i64) -> Learner {
        Learner::join_with(member, port, kind, serverid, &[]).await
    }

    /// `trailer` follows Java's part of the greeting.
    async fn join_with(
        member: &QuorumPeer,
        port: u16,
        kind: PacketKind,
        serverid: i64,
        trailer: &[u8],
    ) -> Learner {
        let members = member.core.lock().peer.committed_config().clone();
        let host = &members.servers[&ServerId(1)].addresses[0].host;
        let stream = connect(host, port).await;
        let received = BytesMut::new();
        let mut learner = Learner { stream, received };
        let info = LearnerInfo {
            serverid: ServerId(serverid),
            protocol_version: PROTOCOL_VERSION,
            config_version: Zxid::ZERO,
        };
        let greeting = [&info.encode()[..], trailer].concat();
        learner
            .say(QuorumPacket::with_data(kind, Zxid::ZERO, greeting))
            .await;
        learner.hears(PacketKind::LEADERINFO).await;
        learner
            .say(QuorumPacket::with_number(
                PacketKind::ACKEPOCH,
                Zxid::ZERO,
                0,
            ))
            .await;
        let begin = learner.hears(PacketKind::NEWLEADER).await.zxid;
        learner.say(QuorumPacket::new(PacketKind::ACK, begin)).await;
        learner.hears(PacketKind::UPTODATE).await;
        until(|| member.context.role() != PipelineRole::Looking).await;
        learner
    }

    /// False if the connection is closed.
    async fn say(&mut self, packet: QuorumPacket) -> bool {
        let mut bytes = BytesMut::new();
        packet.encode(&mut bytes);
        self.stream.write_all(&bytes).await.is_ok()
    }

    /// Skips packets of other kinds.
    async fn hears(&mut self, kind: PacketKind) -> QuorumPacket {
        loop {
            match QuorumPacket::decode(&mut self.received, 2 << 20).unwrap() {
                Some(packet) if packet.kind == kind => return packet,
                Some(_) => {}
                None => assert_ne!(self.stream.read_buf(&mut self.received).await.unwrap(), 0),
            }
        }
    }

    /// The window in the next ping.
    async fn window(&mut self) -> Option<usize> {
        let ping = self.hears(PacketKind::PING).await;
        let bytes = ping.data_or_empty().get(2..)?.first_chunk()?;
        Some(u64::from_be_bytes(*bytes) as usize)
    }

    /// Forwards the writes, and acknowledges them. Returns their proposals.
    async fn commit(&mut self, writes: Vec<QuorumPacket>) -> Vec<QuorumPacket> {
        let count = writes.len();
        for write in writes {
            assert!(self.say(write).await);
        }
        let mut proposals = Vec::new();
        while proposals.len() < count {
            proposals.push(self.hears(PacketKind::PROPOSAL).await);
        }
        let last = proposals[count - 1].zxid;
        self.say(QuorumPacket::new(PacketKind::ACK, last)).await;
        while self.hears(PacketKind::COMMIT).await.zxid < last {}
        proposals
    }

    /// Sends large writes and a ping, and waits until the member has handled the ping.
    async fn flood(&mut self, member: &QuorumPeer, writes: i32, is_heard: impl Fn() -> bool) {
        member
            .context
            .sessions
            .track(SESSION, millis(4000), SessionTime::ZERO);
        for cxid in 0..writes {
            assert!(self.say(long_write(cxid)).await);
        }
        self.say(ping_response(Zxid::NONE, &[(SESSION, 5000)]))
            .await;
        until(is_heard).await;
    }
}

fn long_write(cxid: i32) -> QuorumPacket {
    let record = SetDataRequest {
        path: Text::from("/"),
        data: Buffer::from(vec![0; 1_000_000]),
        version: -1,
    };
    write(cxid, OpCode::SET_DATA, jute::to_vec(&record).unwrap())
}

fn write(cxid: i32, op: OpCode, record: Vec<u8>) -> QuorumPacket {
    let request = ForwardedRequest {
        session_id: SESSION,
        cxid,
        op,
        record: record.into(),
    };
    QuorumPacket::with_data(PacketKind::REQUEST, Zxid::NONE, request.encode())
}

#[tokio::test]
async fn follower_keeps_its_leader_when_an_observer_floods_it() {
    let mut follower = Follower::serving_with("observerMasterPort=9891\n").await;
    let member = follower.member.clone();
    let mut observer = Learner::join(&member, 9891, PacketKind::OBSERVERINFO, 9).await;
    let pipeline = follower.disk.pipeline.clone();
    let is_heard = || !pipeline.take_touched_timeouts().is_empty();
    observer.flood(&member, 60, is_heard).await;
    let leader = member.forwarding.upstream().unwrap();
    assert!(leader.unsent_bytes() < 40 << 20);
    for cxid in 0..60 {
        let request = ForwardedRequest::decode(&follower.hears().await);
        assert_eq!(request.unwrap().cxid, cxid);
    }
    while observer.say(long_write(0)).await {}
    let account = &member.context.settings.memory.backlogs;
    until(|| account.used() == 0).await;
    assert_eq!(account.refusals(), 1);
    assert_eq!(member.context.role(), PipelineRole::Learner);
    member.leave();
    follower.disk.stop();
}

#[tokio::test]
async fn writes_that_wait_fail_when_their_session_moves_to_another_observer() {
    let mut follower = Follower::serving_with("observerMasterPort=9891\n").await;
    let member = follower.member.clone();
    let mut old = Learner::join(&member, 9891, PacketKind::OBSERVERINFO, 8).await;
    let mut new = Learner::join(&member, 9891, PacketKind::OBSERVERINFO, 9).await;
    let revalidate = |data| QuorumPacket::with_data(PacketKind::REVALIDATE, Zxid::NONE, data);
    let session_id = SESSION;
    let question = Touch {
        session_id,
        timeout_ms: 4000,
    };
    new.say(revalidate(Touch::encode_all(&[question]))).await;
    assert_eq!(follower.hears().await.kind, PacketKind::REVALIDATE);
    let pipeline = follower.disk.pipeline.clone();
    let is_heard = || !pipeline.take_touched_timeouts().is_empty();
    old.flood(&member, 80, is_heard).await;
    let answer = Revalidated {
        session_id,
        is_valid: true,
    };
    follower.say(&[revalidate(answer.encode())]).await;
    new.hears(PacketKind::REVALIDATE).await;
    let mut ops = Vec::new();
    for cxid in 0..80 {
        let request = ForwardedRequest::decode(&follower.hears().await).unwrap();
        assert_eq!(request.cxid, cxid);
        ops.push(request.op);
    }
    ops.dedup();
    assert_eq!(ops, [OpCode::SET_DATA, OpCode::DELETE]);
    member.leave();
    follower.disk.stop();
}

#[tokio::test]
async fn a_follower_reports_the_timeout_that_its_observer_granted() {
    let mut follower = Follower::serving_with("observerMasterPort=9891\n").await;
    let member = follower.member.clone();
    let mut observer = Learner::join(&member, 9891, PacketKind::OBSERVERINFO, 9).await;
    member
        .context
        .sessions
        .track(SESSION, millis(4000), SessionTime::ZERO);
    let revalidate = |data| QuorumPacket::with_data(PacketKind::REVALIDATE, Zxid::NONE, data);
    let not_applied_yet = SessionId(8);
    let expired = SessionId(9);
    for session in [SESSION, not_applied_yet, expired] {
        let session_id = session.0;
        let question = Touch {
            session_id: SessionId(session_id),
            timeout_ms: 30_000,
        };
        let question = revalidate(Touch::encode_all(&[question]));
        observer.say(question).await;
        assert_eq!(follower.hears().await.kind, PacketKind::REVALIDATE);
        let answer = Revalidated {
            session_id: SessionId(session_id),
            is_valid: session != expired,
        };
        follower.say(&[revalidate(answer.encode())]).await;
        observer.hears(PacketKind::REVALIDATE).await;
        member
            .replica
            .session_tracker()
            .queue(session, SessionTime::ZERO);
    }
    let reported = follower.disk.pipeline.take_touched_timeouts();
    member.leave();
    follower.disk.stop();
    assert_eq!(reported, [(SESSION, 30_000), (not_applied_yet, 30_000)]);
}

/// The observer gets the transaction, and serves the client, before the follower's log write
/// completes.
#[tokio::test]
async fn a_follower_reports_a_new_session_of_its_observer_before_it_is_applied() {
    let mut follower = Follower::serving_with("observerMasterPort=9891\n").await;
    let member = follower.member.clone();
    let mut observer = Learner::join(&member, 9891, PacketKind::OBSERVERINFO, 9).await;
    let request = ForwardedRequest {
        session_id: SESSION,
        cxid: 0,
        op: OpCode::CREATE_SESSION,
        record: 30_000i32.to_be_bytes().to_vec().into(),
    };
    let request = QuorumPacket::with_data(PacketKind::REQUEST, Zxid::NONE, request.encode());
    observer.say(request).await;
    assert_eq!(follower.hears().await.kind, PacketKind::REQUEST);
    member
        .replica
        .session_tracker()
        .queue(SESSION, SessionTime::ZERO);
    let reported = follower.disk.pipeline.take_touched_timeouts();
    member.leave();
    follower.disk.stop();
    assert_eq!(reported, [(SESSION, 30_000)]);
}

/// Server 1 leads, and the test plays its only follower.
async fn leader(dir: &std::path::Path, lines: &str) -> (Arc<QuorumPeer>, Learner, SyncThread) {
    let zoo_cfg = format!(
        "dataDir={}\nclientPort=2181\ninitLimit=1000\nsyncLimit=1000\n\
         server.1={}:9888:9889\nserver.2=127.0.0.1:10:11\n{lines}",
        dir.display(),
        own_host(),
    );
    let (member, inbox, disk) = member_of(dir, &zoo_cfg).await;
    member.begin(inbox, NoListeners);
    let vote = Notification {
        leader: ServerId(1),
        ..said(PeerState::Looking)
    };
    member.input(Input::Notification(ServerId(2), vote));
    let follower = Learner::join(&member, 9888, PacketKind::FOLLOWERINFO, 2).await;
    (member, follower, disk)
}

#[tokio::test]
async fn leader_handles_pings_while_requests_are_backlogged() {
    let dir = tempfile::tempdir().unwrap();
    let (member, mut follower, disk) = leader(dir.path(), "").await;
    let is_heard = || member.context.sessions.get(SESSION).unwrap().timeout() == millis(5000);
    follower.flood(&member, 100, is_heard).await;
    assert!(disk.pipeline.connections().limits.admission.requests() < 90);
    for cxid in 0..100 {
        let proposal = follower.hears(PacketKind::PROPOSAL).await;
        let header: TxnHeader = jute::from_slice(proposal.data_or_empty()).unwrap();
        assert_eq!((header.cxid, header.op), (cxid, OpCode::SET_DATA));
        follower
            .say(QuorumPacket::new(PacketKind::ACK, proposal.zxid))
            .await;
    }
    until(|| member.forwarding.has_no_backlog()).await;
    member.leave();
    disk.stop();
}

/// Deliveries wait in the same queue as the ping.
#[tokio::test]
async fn a_leader_does_other_work_between_costly_requests_of_a_follower() {
    const REMOVALS: i32 = 40;
    let dir = tempfile::tempdir().unwrap();
    let (member, mut follower, disk) = leader(dir.path(), "").await;
    let session = member
        .context
        .sessions
        .track(SESSION, millis(4000), SessionTime::ZERO);
    let anyone = Acl {
        perms: perm::ALL,
        id: Id {
            scheme: Text::from("world"),
            id: Text::from("anyone"),
        },
    };
    let create = |path: String| CreateRequest {
        path: Text::from(path),
        data: Buffer::from(b""),
        acl: Some(vec![anyone.clone()]),
        flags: 0,
    };
    let mut multi = Vec::new();
    for path in (0..9000)
        .map(|i| format!("/t/{i}"))
        .chain(["/t".into()])
        .rev()
    {
        ops::put(
            &mut multi,
            &(MultiHeader::success(OpCode::CREATE), create(path)),
        );
    }
    ops::put(&mut multi, &MultiHeader::END);
    follower.say(write(0, OpCode::MULTI, multi)).await;
    follower.hears(PacketKind::PROPOSAL).await;

    // The leader visits all znodes but one before rejecting the request.
    let removal = RemoveRecursiveRequest {
        path: Text::from("/t"),
        limit: 9000,
    };
    let mut bytes = BytesMut::new();
    for cxid in 1..=REMOVALS {
        let record = jute::to_vec(&removal).unwrap();
        write(cxid, OpCode::REMOVE_RECURSIVE, record).encode(&mut bytes);
    }
    ping_response(Zxid::NONE, &[(SESSION, 5000)]).encode(&mut bytes);
    follower.stream.write_all(&bytes).await.unwrap();
    until(|| session.timeout() == millis(5000)).await;
    let prepared = member.replica.prepared().unwrap();
    assert!(prepared.counter() < REMOVALS as u32);
    for cxid in 1..=REMOVALS {
        let proposal = follower.hears(PacketKind::PROPOSAL).await;
        let header: TxnHeader = jute::from_slice(proposal.data_or_empty()).unwrap();
        assert_eq!((header.cxid, header.op), (cxid, OpCode::ERROR));
    }
    until(|| member.forwarding.has_no_backlog()).await;
    member.leave();
    disk.stop();
}

/// Each transaction is larger than the account, and the observer falls behind by far more than its
/// socket holds.
#[tokio::test]
async fn lagging_learner_gets_everything_from_the_log() {
    let dir = tempfile::tempdir().unwrap();
    let (member, mut follower, disk) = leader(dir.path(), "memory.limit=64m").await;
    let mut observer = Learner::join(&member, 9888, PacketKind::OBSERVERINFO, 9).await;
    member
        .context
        .sessions
        .track(SESSION, millis(4000), SessionTime::ZERO);
    let account = &member.context.settings.memory.links;
    let proposals = follower.commit((0..60).map(long_write).collect()).await;
    until(|| account.used() < 8 << 20).await;
    let purge = Purge {
        up_to: proposals[59].zxid,
        is_pressing: false,
    };
    let may_purge = || member.may_purge(purge);
    assert!(!may_purge());

    for proposal in &proposals {
        let inform = observer.hears(PacketKind::INFORM).await;
        assert!((inform.zxid, &inform.data) == (proposal.zxid, &proposal.data));
    }
    until(|| account.used() == 0 && may_purge()).await;
    assert_eq!(account.refusals(), 0);
    stop(&member, disk);
}

#[tokio::test]
async fn frozen_learner_is_closed_when_its_stubs_exhaust_the_account() {
    let dir = tempfile::tempdir().unwrap();
    let (member, mut follower, disk) = leader(dir.path(), "memory.limit=64m").await;
    let _frozen = Learner::join(&member, 9888, PacketKind::OBSERVERINFO, 9).await;
    member
        .context
        .sessions
        .track(SESSION, millis(4000), SessionTime::ZERO);
    let account = &member.context.settings.memory.links;
    // Fill the observer's socket.
    follower.commit((0..20).map(long_write).collect()).await;
    let short_write = |cxid| write(cxid, OpCode::SET_DATA, Vec::new());
    // A stub has 20 bytes.
    for _ in 0..SMALL_LINKS_BYTES / 20 / 1000 + 2 {
        follower.commit((0..1000).map(short_write).collect()).await;
    }
    assert_eq!(account.refusals(), 1);
    until(|| member.core.lock().peer.learners().len() == 1 && account.used() == 0).await;
    follower.commit(vec![long_write(0)]).await;
    stop(&member, disk);
}

/// The trailer of a learner with plenty of memory and without the extensions.
const LARGE_LEARNER: [u8; 10] = [0, 0, 0, 0, 1, 0, 0, 0, 0, 0];

/// Pings the follower as a leader that announces `window`, and returns the follower's limit.
async fn announce(follower: &mut Follower, window: Option<u64>) -> usize {
    let trailer = window.map(|bytes| [&[0, 0][..], &bytes.to_be_bytes()].concat());
    let ping = QuorumPacket::with_data(PacketKind::PING, Zxid::ZERO, trailer.unwrap_or_default());
    follower.say(&[ping]).await;
    while follower.hears().await.kind != PacketKind::PING {}
    follower.member.replica.admitted_bytes_max()
}

#[tokio::test]
async fn follower_admits_no_more_than_the_window_of_its_current_leader() {
    let mut follower = Follower::serving().await;
    let member = follower.member.clone();
    let own = member.replica.admitted_bytes_max();
    assert_eq!(announce(&mut follower, Some(5000)).await, 5000);
    assert_eq!(announce(&mut follower, Some(u64::MAX)).await, own);
    assert_eq!(announce(&mut follower, Some(6000)).await, 6000);
    let link = member.links.all()[0].id;
    member.input(Input::Down(link));
    assert_eq!(member.replica.admitted_bytes_max(), own);
    stop(&member, follower.disk);
}

#[tokio::test]
async fn follower_shares_its_window_with_its_observers() {
    let mut follower = Follower::serving_with("observerMasterPort=9891\n").await;
    let member = follower.member.clone();
    assert_eq!(announce(&mut follower, Some(6000)).await, 6000);
    let kind = PacketKind::OBSERVERINFO;
    let mut observer = Learner::join_with(&member, 9891, kind, 9, &LARGE_LEARNER).await;
    assert_eq!(announce(&mut follower, Some(6000)).await, 3000);
    // A ping may have been sent before the announcement.
    let shared = async { while observer.window().await != Some(3000) {} };
    tokio::time::timeout(PATIENCE, shared).await.unwrap();
    stop(&member, follower.disk);
}

#[tokio::test]
async fn windows_of_all_learners_fit_in_the_backlogs_of_the_leader() {
    let dir = tempfile::tempdir().unwrap();
    let zoo_cfg = format!(
        "dataDir={}\ntickTime=200\ninitLimit=1000\nsyncLimit=1000\nstandaloneEnabled=false\n\
         server.1={}:9888:9889:participant;2181\n",
        dir.path().display(),
        own_host(),
    );
    let (member, inbox, disk) = member_of(dir.path(), &zoo_cfg).await;
    member.begin(inbox, NoListeners);
    until(|| member.context.role() == PipelineRole::Leading).await;
    let kind = PacketKind::OBSERVERINFO;
    let account = &member.context.settings.memory.backlogs;
    let mut learners = Vec::new();
    for id in 10..16 {
        let mut learner = Learner::join_with(&member, 9888, kind, id, &LARGE_LEARNER).await;
        let window = learner.window().await.expect("a window is announced");
        learners.push(learner);
        assert!((1..=member.replica.admitted_bytes_max()).contains(&window));
        assert!(window * learners.len() <= account.limit());
    }
    let mut java = Learner::join(&member, 9888, kind, 20).await;
    assert_eq!(java.hears(PacketKind::PING).await.data_or_empty(), [0; 0]);
    stop(&member, disk);
}

#[tokio::test]
async fn reported_touches_are_charged_until_they_are_passed_on() {
    const TOUCHES: usize = 65_000;
    let dir = tempfile::tempdir().unwrap();
    let (member, _follower, disk) = leader(dir.path(), "").await;
    let account = &member.context.settings.memory.links;
    let of_unknown_session = Touch {
        session_id: SESSION,
        timeout_ms: 4000,
    };
    for last in [leases::Input::Sweep, leases::Input::RoleEnded] {
        // The lock keeps the next ping from passing the touches on.
        let mut core = member.core.lock();
        let report = vec![of_unknown_session; TOUCHES];
        core.step_leases(leases::Input::Touches(LinkId(u64::MAX), report));
        let charged_bytes = TOUCHES * size_of::<Touch>();
        assert!(account.used() >= charged_bytes);
        core.step_leases(last);
        assert!(account.used() < charged_bytes);
    }
    stop(&member, disk);
}

fn ping_response(zxid: Zxid, touched: &[(SessionId, i32)]) -> QuorumPacket {
    let touch = |&(SessionId(session_id), timeout_ms): &_| Touch {
        session_id: SessionId(session_id),
        timeout_ms,
    };
    let touches = Vec::from_iter(touched.iter().map(touch));
    QuorumPacket::with_data(PacketKind::PING, zxid, Touch::encode_all(&touches))
}
