//! A member's pipeline, with a mock quorum and a mock leader that only record their calls.

use std::sync::Weak;

use base::ids::{Epoch, LinkId, ServerId, Zxid};
use base::time::{SessionTime, millis};
use proto::Txn;
use proto::additions::piggyback::Revalidate;
use proto::client::SyncRequest;
use proto::quorum::{ForwardedRequest, PacketKind, QuorumPacket};
use storage::Log;

use super::*;
use crate::ensemble::{Forward, Quorum};

#[derive(Default)]
pub(super) struct MockQuorum {
    pub(super) proposed: Mutex<Vec<Txn>>,
    pub(super) durable: Mutex<Vec<i64>>,
    pipeline: Weak<Pipeline>,
}

impl leases::Voters for MockQuorum {
    fn is_quorum(&self, _: &dyn Fn(ServerId) -> bool) -> bool {
        true
    }
}

const LEASED: leases::Terms = leases::Terms {
    is_follower: false,
    is_leased: true,
};

/// Steps the machine, as the ensemble's driver does.
pub(super) fn step_leases(pipeline: &Pipeline, now: SessionTime, input: leases::Input) {
    let settings = leases::Settings {
        id: ServerId(1),
        interval: Some(millis(125)),
        tick: millis(2000),
        timeout_max: millis(40_000),
        entries_max: 100,
    };
    let mut ctx = leases::Context {
        now,
        settings: &settings,
        voters: &MockQuorum::default(),
        sessions: &mut pipeline.session_tracker(),
        out: &mut Vec::new(),
    };
    pipeline.context().leases.lock().step(input, &mut ctx);
}

/// A learner reports its touches at that time, gets a lease for the report, and rejoins.
pub(super) fn rejoin_after_contact(pipeline: &Pipeline, contact: SessionTime) {
    use leases::Input::{Learn, Lease, Report, RoleEnded};
    let lease = proto::additions::lease::Lease {
        interval_ms: 125,
        responses: 1,
        is_mixed: false,
    };
    for input in [
        Learn(LINK, LEASED),
        Report { is_response: true },
        Lease(lease),
        RoleEnded,
        Learn(LINK, LEASED),
    ] {
        step_leases(pipeline, contact, input);
    }
}

impl Quorum for MockQuorum {
    fn propose(&self) {
        let sync = &self.pipeline.upgrade().unwrap().stages.sync;
        if let Some((txns, proposal)) = sync.take_proposal() {
            let ends_epoch = txns[0].bytes.is_empty();
            self.proposed.lock().extend(txns);
            if !ends_epoch {
                sync.append_own(proposal);
            }
        }
    }

    fn on_durable(&self, zxid: Zxid) {
        self.durable.lock().push(zxid.0);
    }

    fn acknowledges(&self) -> bool {
        true
    }

    fn sync(&self) {}
}

/// Session, cxid, operation, record.
pub(super) type Request = (SessionId, i32, OpCode, Vec<u8>);

#[derive(Default)]
pub(super) struct Upstream {
    pub(super) requests: Mutex<Vec<Request>>,
    pub(super) revalidations: Mutex<Vec<(SessionId, i32)>>,
    pub(super) last_revalidation: Mutex<Option<Revalidate>>,
    /// Requests that are queued but not flushed.
    pub(super) unsent: Mutex<usize>,
}

impl Forward for Upstream {
    fn request(
        &self,
        session: SessionId,
        cxid: i32,
        op: OpCode,
        body: &[u8],
        _ids: &[datatree::auth::Id],
        _joined_at: Zxid,
    ) {
        let request = (session, cxid, op, body.to_vec());
        self.requests.lock().push(request);
        *self.unsent.lock() += 1;
    }

    fn revalidate(&self, request: Revalidate) {
        let session = request.touch.session_id;
        self.revalidations
            .lock()
            .push((session, request.touch.timeout_ms));
        *self.last_revalidation.lock() = Some(request);
    }

    fn flush(&self) {
        *self.unsent.lock() = 0;
    }
}

pub(super) struct Server {
    pub(super) rig: Rig,
    pub(super) told: Arc<MockQuorum>,
    pub(super) upstream: Arc<Upstream>,
    pub(super) log: Option<Log>,
    pub(super) state: storage::StateStore,
    _dir: Option<tempfile::TempDir>,
}

impl Server {
    pub(super) fn new() -> Server {
        Server::of(settings())
    }

    pub(super) fn of(settings: Settings) -> Server {
        let dir = tempfile::tempdir().unwrap();
        let server = Server::at(dir.path(), settings);
        Server {
            _dir: Some(dir),
            ..server
        }
    }

    pub(super) fn at(dir: &std::path::Path, settings: Settings) -> Server {
        let (log, state) = stores(dir);
        let rig = Rig::of(settings);
        let told = Arc::new(MockQuorum {
            pipeline: Arc::downgrade(&rig.pipeline),
            ..MockQuorum::default()
        });
        let upstream = Arc::<Upstream>::default();
        rig.pipeline
            .join(told.clone(), upstream.clone(), log.handle());
        Server {
            rig,
            told,
            upstream,
            log: Some(log),
            state,
            _dir: None,
        }
    }

    pub(super) fn leader() -> Server {
        let server = Server::new();
        server.rig.pipeline.lead(Epoch(1));
        server
    }

    pub(super) fn learner() -> Server {
        let server = Server::new();
        server.rig.pipeline.learn(Epoch(1));
        server
    }

    pub(super) fn pipeline(&self) -> &Pipeline {
        &self.rig.pipeline
    }

    /// Does the log writer's pending work.
    pub(super) fn write(&mut self) {
        let pipeline = &*self.rig.pipeline;
        pipeline.stages.sync.write_all(&mut self.log);
    }

    /// Proposes, logs and commits what the leader has prepared. Returns the proposals.
    pub(super) fn commit(&mut self) -> Vec<Txn> {
        self.write();
        let txns = std::mem::take(&mut *self.told.proposed.lock());
        for before in self.pipeline().stages.forwarder.take_syncs() {
            if before.counter() > 0 {
                self.pipeline().stages.commit.deliver(before).unwrap();
            }
            self.pipeline().synced_here();
        }
        if let Some(last) = txns.last() {
            self.deliver(last);
        }
        txns
    }

    /// Logs and delivers transactions that a leader has committed.
    pub(super) fn follow(&mut self, txns: &[Txn]) {
        self.pipeline().stages.sync.append(txns);
        self.write();
        self.deliver(txns.last().unwrap());
    }

    pub(super) fn deliver(&self, up_to: &Txn) {
        self.pipeline().stages.commit.deliver(up_to.zxid).unwrap();
    }

    /// Passes all of the learner's forwarded requests to the leader.
    pub(super) fn pass_on(&self, link: LinkId, leader: &Server) {
        leader.hears(link, &self.take_packets());
    }

    pub(super) fn take_packets(&self) -> Vec<QuorumPacket> {
        let requests = std::mem::take(&mut *self.upstream.requests.lock());
        assert_eq!(*self.upstream.unsent.lock(), 0);
        let packets = requests
            .into_iter()
            .map(|(session, cxid, op, body)| forwarded(session, cxid, op, &body));
        let zxid = self.pipeline().stages.forwarder.joined_at();
        packets
            .map(|packet| QuorumPacket { zxid, ..packet })
            .collect()
    }

    /// Has the leader prepare all of these forwarded requests.
    pub(super) fn hears(&self, link: LinkId, packets: &[QuorumPacket]) {
        let mut time_left = std::time::Duration::from_hours(1);
        let taken = self
            .pipeline()
            .stages
            .prepare_forwarded(link, packets, &mut time_left);
        assert_eq!(taken.unwrap(), packets.len());
    }
}

pub(super) fn forwarded(session: SessionId, cxid: i32, op: OpCode, body: &[u8]) -> QuorumPacket {
    let request = ForwardedRequest {
        session_id: session,
        cxid,
        op,
        record: body.to_vec().into(),
    };
    QuorumPacket::with_data(PacketKind::REQUEST, Zxid(-1), request.encode())
}

pub(super) const LINK: LinkId = LinkId(7);

/// Connects a client to the learner, with a session that exists on both servers.
pub(super) fn client_of(learner: &mut Server, leader: &mut Server) -> Peer {
    let peer = learner.rig.peer();
    learner.rig.send(&peer, &connect());
    assert_eq!(peer.client.phase(), Phase::Connecting);
    learner.pass_on(LINK, leader);
    learner.follow(&leader.commit());
    assert_eq!(peer.client.phase(), Phase::Established);
    peer.client.flush();
    peer.wire.0.lock().clear();
    peer
}

pub(super) fn sync(xid: i32) -> Vec<u8> {
    let record = SyncRequest {
        path: Text::from("/"),
    };
    request(xid, OpCode::SYNC, &record)
}

pub(super) fn create_as(
    leader: &Server,
    link: LinkId,
    session: SessionId,
    cxid: i32,
    path: &'static str,
) {
    let frame = create(cxid, path, 0);
    let request = forwarded(session, cxid, OpCode::CREATE, &frame[12..]);
    leader.hears(link, &[request]);
}

pub(super) fn has_ended(peer: &Peer) -> bool {
    peer.client.flush();
    let next = peer.client.next(Waker::noop(), false);
    matches!(next, Next::Close | Next::AwaitEnd)
}

/// The error of a transaction, or 0.
pub(super) fn error_of(txn: &Txn) -> i32 {
    let op = i32::from_be_bytes(*txn.bytes[28..].first_chunk().unwrap());
    if op == OpCode::ERROR.0 {
        i32::from_be_bytes(*txn.bytes[32..].first_chunk().unwrap())
    } else {
        0
    }
}
