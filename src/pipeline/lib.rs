//! The request pipeline. Corresponds to Java's `ZooKeeperServer` and its chain of request processors.
//!
//! Each of the three parts owns its data and is accessed only through its methods:
//! - [`serving`]: client connections, requests and responses. Reads never leave their connection's task: they are
//!   served from the tree, under one read lock for all the frames of a wake-up.
//! - [`journal`]: turns requests into transactions, logs them, gets them committed in an ensemble, and hands them back
//!   to be applied.
//! - [`checkpoint`]: keeps the on-disk tree up to date with the in-memory tree.

pub mod checkpoint;
pub mod commit;
pub mod connection;
pub mod finalize;
pub mod flow;
pub mod forward;
pub mod hot_paths;
mod housekeeping;
pub mod journal;
pub mod long_nodes;
pub mod prep;
pub mod restore;
mod role;
mod role_change;
pub mod settings;
pub mod stats;
pub mod sync;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::{Instant, SystemTime, UNIX_EPOCH};

use base::ids::{SessionId, Zxid};
use base::locks::{Mutex, RwLock, RwLockReadGuard};
use checkpoint::recovery::remove_orphans;
use checkpoint::{Checkpointer, Checkpoints, Pending};
use datatree::ops::{Rules, Write};
use datatree::session::Sessions;
use datatree::tree::Tree;
use journal::{
    GROUP_BYTES_MAX, GroupSource, Journal, OUTSTANDING_BYTES_MAX, Quorum, Request, Wake,
};
pub use settings::Settings;
use stats::Stats;
use storage::{Log, LogHandle, State, StorageError};

use crate::connection::client::Client;
use crate::connection::client_log::ClientLog;
use crate::connection::connections::Connections;
pub use crate::connection::frames::Received;
use crate::flow::admission::{LargeRequests, RequestThrottle};
use crate::flow::connection_throttle::ConnectionThrottle;
use crate::flow::pauses::PauseDetector;
use crate::forward::upstream::Forward;
use crate::forward::upstream::Upstream;
use crate::hot_paths::HotPaths;

pub struct Pipeline {
    tree: RwLock<Tree>,
    pub connections: Connections,
    pub journal: Journal,
    sessions: Sessions,
    /// See [`Pipeline::suspend_session_expiry`].
    is_expiry_suspended: AtomicBool,
    rules: Rules,
    settings: Settings,
    large: LargeRequests,
    line: flow::wait_queue::WaitQueue,
    throttle: Option<Arc<RequestThrottle>>,
    connection_throttle: Option<Mutex<ConnectionThrottle>>,
    pub checkpoints: Checkpoints,
    pub stats: Arc<Stats>,
    pub hot_paths: HotPaths,
    long_nodes: Mutex<long_nodes::LargeNodeScan>,
    epoch: Instant,
    pub upstream: Upstream,
    pauses: Arc<PauseDetector>,
    pub client_log: ClientLog,
    unrecorded: finalize::audit::PendingAudits,
}

/// Journal operations that end in [`Final::finalize`](journal::Final).
impl Pipeline {
    /// Switches to ensemble mode. Call before anything runs.
    pub fn join(&self, quorum: Arc<dyn Quorum>, forward: Arc<dyn Forward>, log: LogHandle) {
        self.journal.join(quorum, log);
        self.upstream.join(forward);
        self.rest();
    }

    /// See [`Journal::run`].
    pub fn run_disk(&self, log: Log) -> Result<Log, StorageError> {
        self.journal.run(log, self)
    }

    /// See [`Journal::schedule_flush`].
    pub fn schedule_flush(&self, wake: Wake) {
        self.journal.schedule_flush(wake, self);
    }

    /// See [`Journal::schedule_flush_nonblocking`].
    pub fn schedule_flush_nonblocking(&self, wake: Wake) {
        self.journal.schedule_flush_nonblocking(wake, self);
    }

    /// Returns a checkpointer that writes this tree to `state`.
    pub fn checkpointer<'a>(&'a self, state: &'a State, log: &'a LogHandle) -> Checkpointer<'a> {
        Checkpointer {
            checkpoints: &self.checkpoints,
            tree: &self.tree,
            journal: &self.journal,
            state,
            log,
        }
    }

    /// Applies all transactions up to the committed zxid `up_to`.
    pub fn deliver(&self, up_to: Zxid) -> Result<(), StorageError> {
        self.journal.deliver(up_to, self)
    }
}

impl Pipeline {
    pub fn new(mut tree: Tree, rules: Rules, settings: Settings) -> (Arc<Pipeline>, Pending) {
        let sessions = Sessions::new(settings.tick_ms, settings.session_id_byte, wall_ms());
        for (id, timeout_ms) in tree.sessions() {
            sessions.track(id, timeout_ms, 0);
        }
        remove_orphans(&mut tree);
        let large = LargeRequests::new(
            settings.large_request_threshold,
            settings.large_request_bytes_max,
        );
        let throttle = settings.request_throttle.clone();
        let connection_throttle = settings.connection_throttle.clone();
        let upstream = Upstream::new(settings.session_id_byte, wall_ms());
        let epoch = Instant::now();
        let (stats, pauses) = (Arc::<Stats>::default(), Arc::<PauseDetector>::default());
        let (checkpoints, pending) = checkpoint::channel(stats.clone());
        let journal = Journal::new(
            tree.last_zxid(),
            settings.gathering,
            stats.clone(),
            pauses.clone(),
            epoch,
        );
        let pipeline = Pipeline {
            large,
            line: Default::default(),
            throttle: throttle.map(|settings| Arc::new(RequestThrottle::new(settings))),
            connection_throttle: connection_throttle
                .map(|settings| Mutex::new(ConnectionThrottle::new(settings, 0))),
            journal,
            tree: RwLock::new(tree),
            connections: Connections::new(settings.memory_share_bytes),
            sessions,
            is_expiry_suspended: AtomicBool::new(false),
            rules,
            settings,
            checkpoints,
            stats,
            hot_paths: Default::default(),
            long_nodes: Default::default(),
            epoch,
            upstream,
            pauses,
            client_log: Default::default(),
            unrecorded: Default::default(),
        };
        (Arc::new(pipeline), pending)
    }

    pub fn settings(&self) -> &Settings {
        &self.settings
    }

    pub fn rules(&self) -> &Rules {
        &self.rules
    }

    pub fn sessions(&self) -> &Sessions {
        &self.sessions
    }

    pub fn tree(&self) -> RwLockReadGuard<'_, Tree> {
        self.tree.read()
    }

    /// For the simulator, which must not block on a server that it has frozen.
    pub fn try_tree(&self) -> Option<RwLockReadGuard<'_, Tree>> {
        self.tree.try_read()
    }

    /// The session clock, in milliseconds.
    pub fn now_ms(&self) -> i64 {
        self.ms_at(Instant::now())
    }

    fn ms_at(&self, instant: Instant) -> i64 {
        (instant - self.epoch).as_millis() as i64
    }

    pub fn outstanding(&self) -> usize {
        self.journal.outstanding() + self.upstream.outstanding()
    }

    /// Cleans up a closed connection. The session stays alive.
    pub fn disconnect(&self, client: &Client) {
        self.leave(client);
        while self.connections.forget_some(client) {}
    }

    /// Closes the connection and detaches it from its session. [`Connections::forget_some`] does the remaining cleanup.
    pub fn leave(&self, client: &Client) {
        client.give_up();
        self.count_abandoned(client);
        if let Some(session) = client.session() {
            session.detach(client.id);
            if session.has_ended_locally() {
                // The queued close will never be processed now.
                self.sessions.remove(session.id);
                self.close_latecomer(&session);
            }
        }
        self.stats.metrics.connection_drop_count.increment();
    }

    pub fn request_throttle(&self) -> Option<&Arc<RequestThrottle>> {
        self.throttle.as_ref()
    }

    /// Probability that a handshake is rejected before the token bucket is consulted.
    pub fn connection_drop_chance(&self) -> f64 {
        self.connection_throttle
            .as_ref()
            .map_or(0.0, |throttle| throttle.lock().drop_chance())
    }

    /// Whether backpressure applies: connections that already have an outstanding request are not read.
    pub fn is_busy(&self) -> bool {
        self.outstanding() > self.settings.outstanding_max
            || self.has_txn_backlog()
            || self.has_forward_backlog()
    }

    /// Whether too many bytes of transactions prepared here are waiting for the disk or the quorum.
    fn has_txn_backlog(&self) -> bool {
        self.journal.waiting_bytes() > GROUP_BYTES_MAX
            || self.journal.outstanding_bytes() > OUTSTANDING_BYTES_MAX
    }

    /// Bytes of accepted writes that are not applied yet: prepared transactions plus requests forwarded to the leader.
    pub fn outstanding_bytes(&self) -> usize {
        self.journal.outstanding_bytes() + self.upstream.outstanding_bytes()
    }

    /// Whether too many bytes of forwarded requests are waiting for the leader.
    fn has_forward_backlog(&self) -> bool {
        self.upstream.outstanding_bytes() > GROUP_BYTES_MAX
    }

    /// Submits a server-generated request. Returns false if this server is neither leader nor standalone.
    fn submit_own(&self, session: SessionId, op: Write, body: &[u8]) -> bool {
        let tree = self.tree.read();
        let mut preparing = self.journal.prepare();
        let Some(prep) = preparing.prep() else {
            return false;
        };
        let request = Request {
            session,
            session_error: None,
            ephemeral_error: None,
            cxid: 0,
            op,
            body,
            ids: &[],
            origin: None,
            is_remote: false,
            held: None,
        };
        prep.submit(&tree, &self.rules, wall_ms(), request);
        preparing.submitted(1, GroupSource::Many);
        drop(tree);
        self.schedule_flush(Wake::Disk);
        true
    }
}

pub fn wall_ms() -> i64 {
    SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .map_or(0, |d| d.as_millis() as i64)
}
