//! Helpers for the tests of this crate and of the crates above.

#![allow(clippy::unwrap_used, clippy::new_without_default)]

use std::io;
use std::sync::Arc;
use std::time::Duration;

use base::ids::{Epoch, LinkId, SessionId, Zxid};
use base::locks::{Mutex, RwLockReadGuard};
use base::time::{AsMillis, SessionTime, millis};
use config::{GroupCommitSettings, LargeRequestSettings, Reloadable, RequestThrottleSettings};
use connection::client::{Client, Phase, Sink};
use connection::flow::pacer::Grants;
use context::settings::LiveSettings;
use context::{PipelineRole, Settings};
use datatree::auth::{AuthSettings, Providers};
use datatree::ops::{Rules, Write, put};
use datatree::session::Sessions;
use datatree::tree::Tree;
use proto::client::{
    ConnectRequest, CreateRequest, DeleteRequest, GetDataRequest, ReplyHeader, RequestHeader,
    SetAclRequest,
};
use proto::{Acl, Buffer, ErrorCode, Id, OpCode, Text, Trailing};
use storage::{Headroom, Log, StorageConfig};

use crate::commit::Final;
use crate::intake::handshake;
use crate::{Clients, NewRole, Pipeline, Received, Replica};

/// A sink that records its output.
#[derive(Clone, Default)]
pub struct Wire(pub Arc<Mutex<Vec<u8>>>);

impl Sink for Wire {
    fn try_send(&self, bytes: &[u8], _last: bool) -> io::Result<usize> {
        self.0.lock().extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn end(&self) {}
}

/// A group with one dummy transaction, which can be logged but not applied.
pub fn group_of(zxid: i64, data_bytes: usize) -> Vec<u8> {
    let mut txn = vec![0; 32 + data_bytes];
    txn[12..20].copy_from_slice(&zxid.to_be_bytes());
    let mut group = (txn.len() as u32).to_be_bytes().to_vec();
    group.extend(txn);
    group
}

/// A pipeline without sockets or a disk.
pub struct Rig {
    pub pipeline: Arc<Pipeline>,
}

pub struct Peer {
    pub client: Arc<Client>,
    pub wire: Wire,
}

pub fn pipeline_of(tree: Tree) -> Arc<Pipeline> {
    pipeline_with(tree, settings())
}

pub fn pipeline_with(tree: Tree, settings: Settings) -> Arc<Pipeline> {
    let rules = Rules {
        providers: Providers::new(AuthSettings::default()).unwrap(),
        extended_types: true,
        enforce_quota: false.into(),
        close_session_lists_paths: true,
        txn_bytes_max: 2 << 20,
        reconfig_enabled: false,
        unused_container_age_max: None,
        quota_warnings: Default::default(),
        metrics: Default::default(),
        tree_limit: Default::default(),
        multi_read: Default::default(),
        extensions: datatree::ops::keeper::Extensions::new(true, 1 << 20),
    };
    Pipeline::new(tree, rules, settings)
}

pub fn settings() -> Settings {
    Settings {
        session_id_byte: 0x5e,
        session_keys: Default::default(),
        tick: millis(1000),
        session_timeout_min: millis(2000),
        session_timeout_max: millis(20_000),
        frame_bytes_max: 1 << 20,
        outstanding_max: 1000,
        counter_end: u32::MAX,
        live: LiveSettings::new(&Reloadable {
            slow_request_threshold: Duration::from_hours(1),
            ..Reloadable::default()
        }),

        group_commit: GroupCommitSettings {
            flush_delay: None,
            write_queue_poll: Duration::ZERO,
            batch_max: 1000,
        },
        large_request: LargeRequestSettings {
            threshold_bytes: usize::MAX,
            in_flight_bytes_max: usize::MAX,
        },
        request_throttle: None,
        connection_throttle: None,
        local_sessions: false,
        local_session_upgrades: false,
        audit: false,
        leader_serves: true,
        seamless_elections: true,
        eager_acl_check: false,
        handshake_wait: Duration::ZERO,
        memory: base::memory::MemoryBudget::unlimited(),
    }
}

impl Rig {
    pub fn new() -> Rig {
        Rig::of(settings())
    }

    pub fn throttled(requests_max: usize) -> Rig {
        let throttle = RequestThrottleSettings {
            requests_max,
            stall: Duration::from_millis(100),
            drop_stale: false,
            stale_connection_check: false,
            stale_latency_check: false,
            op_wait: None,
        };
        Rig::of(Settings {
            request_throttle: Some(throttle),
            ..settings()
        })
    }

    pub fn of(settings: Settings) -> Rig {
        let pipeline = pipeline_with(Tree::new(true), settings);
        Rig { pipeline }
    }

    pub fn peer(&self) -> Peer {
        let wire = Wire::default();
        let remote = "127.0.0.1:1000".parse().unwrap();
        let client = self.pipeline.connections().add(
            remote,
            Vec::new(),
            Box::new(wire.clone()),
            Arc::default(),
        );
        Peer { client, wire }
    }

    pub fn connected(&self) -> Peer {
        let peer = self.peer();
        self.send(&peer, &connect());
        self.disk();
        assert_eq!(peer.client.phase(), Phase::Established);
        peer.client.flush();
        peer.wire.0.lock().clear();
        peer
    }

    pub fn send(&self, peer: &Peer, mut frames: &[u8]) {
        // `receive` may yield before it has consumed everything.
        while !frames.is_empty() {
            let received = self.pipeline.receive_unpaced(&peer.client, frames);
            assert_ne!(received.consumed, 0);
            frames = &frames[received.consumed..];
        }
    }

    /// Does the sync thread's work, without a disk. Returns the number of transactions.
    pub fn disk(&self) -> usize {
        let mut group = self.pipeline.stages.prep.take_prepared();
        self.pipeline.stages.finalize.finalize(&mut group);
        let mismatches = self.pipeline.tree().digest().map(|d| d.mismatches());
        assert_eq!(mismatches, Some(0));
        group.txns.len()
    }

    /// Discards the connect response.
    pub fn connect_responses(&self, peer: &Peer) {
        peer.client.flush();
        peer.wire.0.lock().clear();
    }

    /// The xids and error codes of the responses so far.
    pub fn answers(&self, peer: &Peer) -> Vec<(i32, i32)> {
        peer.client.flush();
        let sent = std::mem::take(&mut *peer.wire.0.lock());
        let mut rest = &sent[..];
        let mut answers = Vec::new();
        while let Some((frame, after)) = jute::frame::split(rest, usize::MAX).unwrap() {
            let header: ReplyHeader = jute::from_slice(frame).unwrap();
            answers.push((header.xid, header.err.0));
            rest = after;
        }
        assert!(rest.is_empty());
        answers
    }
}

pub fn framed(fill: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
    let mut body = Vec::new();
    fill(&mut body);
    let mut out = (body.len() as u32).to_be_bytes().to_vec();
    out.extend(body);
    out
}

pub fn connect() -> Vec<u8> {
    greeting(SessionId::NONE, 4000, false)
}

/// A handshake with the right password.
pub fn greeting(session: SessionId, time_out: i32, read_only: bool) -> Vec<u8> {
    framed(|out| {
        put(
            out,
            &ConnectRequest {
                protocol_version: 0,
                last_zxid_seen: Zxid::ZERO,
                time_out,
                session_id: session,
                passwd: Buffer::from(&datatree::session::password::zookeeper_password(session)),
                read_only: Trailing(Some(read_only)),
            },
        );
    })
}

pub fn request(xid: i32, op: OpCode, record: &impl serde::Serialize) -> Vec<u8> {
    framed(|out| {
        put(out, &RequestHeader { xid, op });
        put(out, record);
    })
}

pub fn create(xid: i32, path: &'static str, flags: i32) -> Vec<u8> {
    let open = Acl {
        perms: 31,
        id: Id {
            scheme: Text::from("world"),
            id: Text::from("anyone"),
        },
    };
    let record = CreateRequest {
        path: Text::from(path),
        data: Buffer::from(b"x"),
        acl: Some(vec![open]),
        flags,
    };
    request(xid, OpCode::CREATE, &record)
}

/// A setACL that revokes all permissions.
pub fn closed_to_all(xid: i32, path: &'static str) -> Vec<u8> {
    let none = Acl {
        perms: 0,
        id: Id {
            scheme: Text::from("world"),
            id: Text::from("anyone"),
        },
    };
    let record = SetAclRequest {
        path: Text::from(path),
        acl: Some(vec![none]),
        version: -1,
    };
    request(xid, OpCode::SET_ACL, &record)
}

pub fn get(xid: i32, path: &'static str) -> Vec<u8> {
    let record = GetDataRequest {
        path: Text::from(path),
        watch: false,
    };
    request(xid, OpCode::GET_DATA, &record)
}

pub fn delete(xid: i32, path: &'static str) -> Vec<u8> {
    let record = DeleteRequest {
        path: Text::from(path),
        version: -1,
    };
    request(xid, OpCode::DELETE, &record)
}

pub fn close(xid: i32) -> Vec<u8> {
    bare(xid, OpCode::CLOSE_SESSION)
}

pub fn ping() -> Vec<u8> {
    bare(-2, OpCode::PING)
}

/// A request with only a header.
pub fn bare(xid: i32, op: OpCode) -> Vec<u8> {
    framed(|out| put(out, &RequestHeader { xid, op }))
}

pub const OK: i32 = 0;
pub const NO_NODE: i32 = ErrorCode::NO_NODE.0;

pub fn stores(dir: &std::path::Path) -> (Log, storage::StateStore) {
    let (store, _) = storage::open(&StorageConfig::new(dir)).unwrap();
    (store.log, store.state)
}

/// Stops the sync thread on drop, so that a failing test does not hang.
pub struct Stop<'a>(pub &'a Pipeline);

impl Drop for Stop<'_> {
    fn drop(&mut self) {
        self.0.stop_sync();
    }
}

/// Opens a session and consumes the connect response, which may arrive some time after the phase
/// changes.
pub fn opened(rig: &Rig) -> Peer {
    let peer = rig.peer();
    rig.send(&peer, &connect());
    wait_until(|| !rig.answers(&peer).is_empty());
    peer
}

pub fn wait_until(mut done: impl FnMut() -> bool) {
    while !done() {
        std::thread::sleep(Duration::from_micros(100));
    }
}

pub fn leave(rig: &Rig, bytes: i64) {
    let reserved = 1000;
    rig.pipeline.context().disk_space.note(
        base::time::SessionTime::ZERO,
        Headroom {
            bytes,
            reserved,
            ..Headroom::default()
        },
        None,
    );
}

/// Short forms for what many tests do with a pipeline.
pub trait Shorthand {
    fn pipeline(&self) -> &Pipeline;

    fn tree(&self) -> RwLockReadGuard<'_, Tree> {
        self.pipeline().context().tree.read()
    }

    fn sessions(&self) -> &Sessions {
        &self.pipeline().context().sessions
    }

    fn role(&self) -> PipelineRole {
        self.pipeline().context().role()
    }

    fn now(&self) -> SessionTime {
        self.pipeline().context().now()
    }

    fn outstanding(&self) -> usize {
        self.pipeline().connections().limits.admission.requests()
    }

    fn outstanding_bytes(&self) -> usize {
        self.pipeline().connections().limits.admission.bytes()
    }

    fn lead(&self, epoch: Epoch) {
        self.pipeline().stages.set_role(NewRole::Leading(epoch));
    }

    fn learn(&self, epoch: Epoch) {
        self.pipeline().stages.set_role(NewRole::Learner(epoch));
    }

    fn serve_read_only(&self) {
        self.pipeline().stages.set_role(NewRole::ReadOnly);
    }

    fn hold_clients(&self) {
        self.pipeline()
            .stages
            .set_role(NewRole::Looking(Clients::Hold));
    }

    fn stop_serving(&self) {
        self.pipeline()
            .stages
            .set_role(NewRole::Looking(Clients::Close));
    }

    /// Handles a batch that is not subject to the scheduler.
    fn receive_unpaced(&self, client: &Arc<Client>, input: &[u8]) -> Received {
        self.pipeline()
            .receive(client, input, &mut Grants::default())
    }

    /// Cleans up a closed connection, as its task would.
    fn disconnect(&self, client: &Client) {
        let connections = self.pipeline().connections();
        connections.leave(client);
        while connections.remove_some_watches(client.id) {}
    }

    fn revalidated(&self, id: SessionId, is_valid: bool) -> Option<LinkId> {
        handshake::on_revalidated(&self.pipeline().stages, id, is_valid)
    }

    /// Completes the oldest sync of a leader's own client.
    fn synced_here(&self) {
        assert_eq!(self.pipeline().stages.record_sync_response(), None);
        self.pipeline().stages.complete_sync();
    }

    /// Takes the sessions that are queued for the next ping, with their timeouts.
    fn take_touched_timeouts(&self) -> Vec<(SessionId, i32)> {
        let touched = self.pipeline().stages.forwarder.take_touched().into_iter();
        touched
            .map(|one| (one.id, one.timeout().millis_i32()))
            .collect()
    }

    /// Submits a write that has no session.
    fn submit_own(&self, op: Write, body: &[u8]) {
        self.pipeline().stages.submit_own(SessionId::NONE, op, body);
    }

    /// Does the pending work of the sync thread.
    fn write_all(&self, log: &mut Option<Log>) {
        self.pipeline().stages.sync.write_all(log);
    }

    /// Blocks until the sync thread has installed the log.
    fn await_disk(&self) {
        self.pipeline().stages.sync.await_disk();
    }

    fn has_queued_log_job(&self) -> bool {
        !self.pipeline().stages.prep.queue().sealed.is_empty()
    }
}

impl Shorthand for Pipeline {
    fn pipeline(&self) -> &Pipeline {
        self
    }
}
