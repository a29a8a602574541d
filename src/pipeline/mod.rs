//! Requests on their way through the server. Answers to `ZooKeeperServer` and its chain of request processors.
//!
//! Three parts own what they work with, and are used by their methods alone:
//! - [`serving`]: clients, what they ask and what they are told. Reads never leave their connection's task: they are answered from
//!   the tree, under one shared lock for all the frames of a wake-up.
//! - [`journal`]: requests become transactions, which are written, in an ensemble committed, and given back to be applied.
//! - [`checkpoint`]: the tree on disk follows the tree in memory.

pub mod checkpoint;
pub mod journal;
pub mod restore;
pub mod serving;
pub mod stats;
#[cfg(test)]
pub(crate) mod tests;
mod unheard;

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::{Instant, SystemTime, UNIX_EPOCH};

use crate::locks::{Mutex, RwLock, RwLockReadGuard};

use crate::ids::{SessionId, Zxid};
use crate::ops::{Rules, Write};
use crate::session::Sessions;
use crate::storage::{Log, LogHandle, State, StorageError};
use crate::tree::Tree;
use checkpoint::recovery::remove_orphans;
use checkpoint::{Checkpointer, Checkpoints, Pending};
use journal::{
    BroughtBy, GROUP_BYTES_MAX, Gathering, Journal, OUTSTANDING_BYTES_MAX, Quorum, Request, Wake,
};
use serving::admission::{LargeRequests, RequestThrottle, RequestThrottleSettings};
use serving::client::Client;
use serving::connection_throttle::{ConnectionThrottle, ConnectionThrottleSettings};
use serving::connections::Connections;
pub use serving::frames::Received;
use serving::hot_paths::HotPaths;
use serving::sasl::SaslSettings;
use serving::upstream::Forward;
use serving::upstream::Upstream;
use serving::visitors::Visitors;
use stats::Stats;
use unheard::Unheard;

/// What the configuration says about requests.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Top byte of the session ids that this server makes up: no two members of an ensemble have the same.
    pub session_id_byte: u8,
    pub tick_ms: i32,
    pub session_timeout_ms_min: i32,
    pub session_timeout_ms_max: i32,
    /// `jute.maxbuffer`.
    pub frame_bytes_max: usize,
    /// `globalOutstandingLimit`.
    pub outstanding_max: usize,
    /// Schemes of which a connection must have one; empty: anybody may ask.
    pub enforced_schemes: Vec<String>,
    /// `None`: there is no SASL.
    pub sasl: Option<SaslSettings>,
    pub gathering: Gathering,
    pub container_check_ms: u64,
    pub container_per_minute: u64,
    pub large_request_threshold: usize,
    pub large_request_bytes_max: usize,
    /// `None`: off.
    pub request_throttle: Option<RequestThrottleSettings>,
    /// `None`: off.
    pub connection_throttle: Option<ConnectionThrottleSettings>,
    /// New sessions are known to this server alone.
    pub local_sessions: bool,
    /// Those that want an ephemeral are made known to all.
    pub local_session_upgrades: bool,
    /// `audit.enable`.
    pub audit: bool,
    /// `leaderServes`.
    pub leader_serves: bool,
    /// `enableEagerACLCheck`.
    pub eager_acl_check: bool,
    /// What answers that connections do not take may have together, and requests that they do not finish, and watches, as much
    /// again each.
    pub memory_share_bytes: usize,
}

pub struct Pipeline {
    tree: RwLock<Tree>,
    pub connections: Connections,
    pub journal: Journal,
    sessions: Sessions,
    /// See [`Pipeline::spare_sessions`].
    spares_sessions: AtomicBool,
    rules: Rules,
    settings: Settings,
    large: LargeRequests,
    line: serving::line::Line,
    throttle: Option<Arc<RequestThrottle>>,
    connection_throttle: Option<Mutex<ConnectionThrottle>>,
    pub checkpoints: Checkpoints,
    pub stats: Arc<Stats>,
    pub hot_paths: HotPaths,
    long_nodes: Mutex<serving::long_nodes::Look>,
    epoch: Instant,
    pub upstream: Upstream,
    unheard: Arc<Unheard>,
    pub visitors: Visitors,
    unrecorded: serving::audit::Unrecorded,
}

/// Work of the journal that ends with [`Final::finalize`](journal::Final).
impl Pipeline {
    /// Makes this the pipeline of a member, before anything runs.
    pub fn join(&self, quorum: Arc<dyn Quorum>, forward: Arc<dyn Forward>, log: LogHandle) {
        self.journal.join(quorum, log);
        self.upstream.join(forward);
        self.rest();
    }

    /// See [`Journal::run`].
    pub fn run_disk(&self, log: Log) -> Result<Log, StorageError> {
        self.journal.run(log, self)
    }

    /// See [`Journal::see_to`].
    pub fn see_to(&self, wake: Wake) {
        self.journal.see_to(wake, self);
    }

    /// See [`Journal::see_to_soon`].
    pub fn see_to_soon(&self, wake: Wake) {
        self.journal.see_to_soon(wake, self);
    }

    /// Writes checkpoints of this tree to `state`.
    pub fn checkpointer<'a>(&'a self, state: &'a State, log: &'a LogHandle) -> Checkpointer<'a> {
        Checkpointer {
            checkpoints: &self.checkpoints,
            tree: &self.tree,
            journal: &self.journal,
            state,
            log,
        }
    }

    /// Committed: applies everything up to here.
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
        let (stats, unheard) = (Arc::<Stats>::default(), Arc::<Unheard>::default());
        let (checkpoints, pending) = checkpoint::channel(stats.clone());
        let journal = Journal::new(
            tree.last_zxid(),
            settings.gathering,
            stats.clone(),
            unheard.clone(),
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
            spares_sessions: AtomicBool::new(false),
            rules,
            settings,
            checkpoints,
            stats,
            hot_paths: Default::default(),
            long_nodes: Default::default(),
            epoch,
            upstream,
            unheard,
            visitors: Default::default(),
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

    /// The simulator must not wait for a server that it has frozen.
    #[cfg(any(test, feature = "sim"))]
    pub fn try_tree(&self) -> Option<RwLockReadGuard<'_, Tree>> {
        self.tree.try_read()
    }

    /// Milliseconds on the clock that sessions live by.
    pub fn now_ms(&self) -> i64 {
        self.ms_at(Instant::now())
    }

    fn ms_at(&self, instant: Instant) -> i64 {
        (instant - self.epoch).as_millis() as i64
    }

    pub fn outstanding(&self) -> usize {
        self.journal.outstanding() + self.upstream.outstanding()
    }

    /// The connection is gone; its session lives on.
    pub fn disconnect(&self, client: &Client) {
        self.leave(client);
        while self.connections.forget_some(client) {}
    }

    /// Ends the connection for both sides. [`Connections::forget_some`] does the rest.
    pub fn leave(&self, client: &Client) {
        client.give_up();
        self.count_abandoned(client);
        if let Some(session) = client.session() {
            session.detach(client.id);
            if session.has_ended_locally() {
                // Its turn to be closed does not come any more.
                self.sessions.remove(session.id);
                self.close_latecomer(&session);
            }
        }
        self.stats.metrics.connection_drop_count.increment();
    }

    pub fn request_throttle(&self) -> Option<&Arc<RequestThrottle>> {
        self.throttle.as_ref()
    }

    /// The chance of a handshake to be refused before tokens are asked for.
    pub fn connection_drop_chance(&self) -> f64 {
        self.connection_throttle
            .as_ref()
            .map_or(0.0, |throttle| throttle.lock().drop_chance())
    }

    /// Whether connections that already wait for an answer are not read for now.
    pub fn is_busy(&self) -> bool {
        self.outstanding() > self.settings.outstanding_max
            || self.has_made_too_much()
            || self.asks_too_much()
    }

    /// Whether too many bytes of this server's transactions wait for the disk or the quorum.
    fn has_made_too_much(&self) -> bool {
        self.journal.waiting_bytes() > GROUP_BYTES_MAX
            || self.journal.outstanding_bytes() > OUTSTANDING_BYTES_MAX
    }

    /// Bytes of writes that this server has taken on and not applied: as transactions, or as requests to its leader.
    pub fn outstanding_bytes(&self) -> usize {
        self.journal.outstanding_bytes() + self.upstream.outstanding_bytes()
    }

    /// Whether the leader has too many requests of this server to answer.
    fn asks_too_much(&self) -> bool {
        self.upstream.outstanding_bytes() > GROUP_BYTES_MAX
    }

    /// Submits a request of the server itself. False if this server makes no transactions.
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
        preparing.submitted(1, BroughtBy::Many);
        drop(tree);
        self.see_to(Wake::Disk);
        true
    }
}

pub fn wall_ms() -> i64 {
    SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .map_or(0, |d| d.as_millis() as i64)
}
