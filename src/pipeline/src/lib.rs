//! The request pipeline. Corresponds to Java's `ZooKeeperServer` and its chain of request processors.
//!
//! ```text
//! standalone   intake -> prep -> sync -> commit -> finalize -> connection
//! leader       intake -> prep -> sync and commit -> finalize -> connection
//! learner      intake -> forward -> (the leader) -> sync and commit -> finalize -> connection
//! a read       intake -> read -> connection
//! ```
//!
//! Each stage is a folder with one type that owns the stage's state. [`Pipeline::new`] wires the stages, and
//! `Pipeline::set_role` sets them up for each role. Stages use each other one way: sync takes groups from prep's queue
//! and passes them to commit, commit calls finalize, and finalize reports to prep and forward what has been applied.
//! [`flow`] decides when intake may take the next request. [`checkpoint`] keeps the tree on disk up to date.
//!
//! [`base::locks::Rank`] gives the lock order.

#![forbid(unsafe_code)]

pub mod admin;
pub mod checkpoint;
mod client_log;
pub mod commit;
mod completion;
pub mod connection;
mod containers;
mod context;
pub mod drain;
pub mod finalize;
pub mod flow;
pub mod forward;
mod group;
pub mod hand_over;
mod hold;
pub mod hot_paths;
mod intake;
pub mod job;
pub mod kill;
mod large_nodes;
mod memory_monitor;
pub mod prep;
mod read;
pub mod restore;
pub mod role;
pub mod sasl;
mod session_tracker;
pub mod settings;
mod slow;
mod stages;
mod stats;
mod sync;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::task::{Poll, Waker};
use std::time::{Duration, Instant};

use base::ids::{Epoch, LinkId, SessionId, Zxid};
use base::injected_bug::{InjectedBug, is_enabled};
use base::locks::RwLockReadGuard;
use base::memory::MemoryBudget;
use base::time::{SessionTime, WallTime};
use checkpoint::{Checkpointer, Checkpoints, StopReceiver};
use client_log::Disconnects;
use commit::{CommitProcessor, Quorum};
use connection::client::Client;
use connection::connections::Connections;
pub use context::Context;
use datatree::access::User;
use datatree::auth::Id;
use datatree::ops::keeper::Reach;
use datatree::ops::{Rules, Write, encoded};
use datatree::session::{Session, Sessions};
use datatree::tree::{Tree, path};
use finalize::FinalProcessor;
use flow::pacer::Grants;
use forward::{Forward, Forwarder, LearnerRequests, Synced, resend};
use hold::{Clients, Hold};
use hot_paths::HotPaths;
pub use intake::frames::Received;
use intake::{handshake, local};
use large_nodes::LargeNodeScan;
use memory_monitor::MemoryMonitor;
use prep::PrepProcessor;
use proto::additions::piggyback::Revalidate;
use proto::client::MultiHeader;
use proto::membership::Membership;
use proto::quorum::{ForwardedRequest, PacketError, QuorumPacket};
pub use role::Role;
use session_tracker::SessionTracker;
pub use settings::Settings;
use stages::Stages;
use stats::Stats;
use storage::{LogHandle, StateStore};
use sync::SyncProcessor;
use telemetry::alarms::Alarms;

/// The data version of `/zookeeper/config`, which never changes.
const CONFIG_VERSION: i32 = -1;

/// Owns the stages, and the [`Context`] that they share.
pub struct Pipeline {
    pub context: Arc<Context>,
    pub stats: Arc<Stats>,
    pub alarms: Alarms,
    disconnects: Disconnects,
    pub connections: Arc<Connections>,
    pub prep: Arc<PrepProcessor>,
    pub sync: SyncProcessor,
    pub commit: Arc<CommitProcessor>,
    pub forwarder: Arc<Forwarder>,
    finalize: Arc<FinalProcessor>,
    hold: Hold,
    pub checkpoints: Checkpoints,
    pub hot_paths: HotPaths,
    memory_monitor: MemoryMonitor,
    pub large_nodes: LargeNodeScan,
}

/// A role, with what the stages need to take it up.
#[derive(Clone, Copy)]
enum NewRole {
    Standalone,
    Leading(Epoch),
    Learner(Epoch),
    ReadOnly,
    Looking(Clients),
}

/// Wiring and roles. Corresponds to `setupRequestProcessors` in the subclasses of Java's `ZooKeeperServer`.
impl Pipeline {
    /// Wires the stages of a standalone server. A member calls [`Pipeline::join`] next.
    pub fn new(tree: Tree, rules: Rules, settings: Settings) -> (Arc<Pipeline>, StopReceiver) {
        let last_zxid = tree.last_zxid();
        let context = Arc::new(Context::new(tree, rules, settings));
        let admission = context.limits.admission.clone();
        let prep = Arc::new(PrepProcessor::new(last_zxid, admission));
        let settings = &context.settings;
        let connections = Arc::new(Connections::new(&settings.memory, context.gate.clone()));
        let forwarder = Arc::new(Forwarder::new(context.clone()));
        let finalize = FinalProcessor::new(&context, &connections, &prep, &forwarder);
        let finalize = Arc::new(finalize);
        let commit = Arc::new(CommitProcessor::new(context.clone(), finalize.clone()));
        let sync = SyncProcessor::new(context.clone(), prep.clone(), commit.clone());

        let (checkpoints, stop) = checkpoint::channel(context.stats.clone());
        let pipeline = Pipeline {
            stats: context.stats.clone(),
            alarms: Alarms::new(context.events.clone()),
            disconnects: Disconnects::default(),
            connections,
            prep,
            sync,
            commit,
            forwarder,
            finalize,
            hold: Hold::default(),
            checkpoints,
            hot_paths: HotPaths::default(),
            memory_monitor: MemoryMonitor::new(&settings.memory),
            large_nodes: LargeNodeScan::new(),
            context,
        };
        (Arc::new(pipeline), stop)
    }

    /// Connects commit to the quorum and forward to the leader. Call before anything runs.
    pub fn join(&self, quorum: Arc<dyn Quorum>, forward: Arc<dyn Forward>, log: LogHandle) {
        self.commit.join(quorum, log);
        self.forwarder.join(forward);
        self.stop_serving();
    }

    /// Sets the stages up for a role. Sync, commit and finalize run in every role, because a member logs and applies a
    /// leader's history before it serves.
    fn set_role(&self, new: NewRole) {
        let mut tree = self.context.tree.write();
        if tree.is_placeholder() {
            match new {
                NewRole::Looking(_) => {}
                // The request was overtaken by a new leader's snapshot.
                NewRole::ReadOnly => return,
                _ => panic!("a server starts serving without its tree"),
            }
        }
        let role = match new {
            // prep -> sync -> commit, once durable -> finalize
            NewRole::Standalone => {
                let applied = tree.applied_zxid();
                self.begin_term(Role::Standalone, &mut tree, applied);
                self.prep.start_after(applied);
                Role::Standalone
            }
            // prep -> sync and commit in parallel -> finalize, once a quorum has acknowledged
            NewRole::Leading(epoch) => {
                self.begin_term(Role::Leading, &mut tree, Zxid::new(epoch, 0));
                self.stats.proposal_bytes.reset();
                self.prep.start_epoch(epoch);
                Role::Leading
            }
            // forward -> the leader -> sync and commit in parallel -> finalize, once the leader has committed
            NewRole::Learner(epoch) => {
                self.begin_term(Role::Learner, &mut tree, Zxid::new(epoch, 0));
                Role::Learner
            }
            // Only reads, in local sessions.
            NewRole::ReadOnly => {
                self.begin_hold(Role::Looking, Clients::Close);
                self.context.gate.set_quorum_contact(None);
                self.sessions().clear();
                self.rules().extensions.set_reach(Reach::Nowhere);
                Role::ReadOnly
            }
            // No requests.
            NewRole::Looking(clients) => {
                let ended = self.role();
                // First, because some readers of the role do not hold the tree's lock.
                self.context.role.set(Role::Looking, &mut tree);
                self.begin_hold(ended, clients);
                self.prep.stop(ended);
                self.forwarder.forget();
                self.finalize.audits.suspend();
                return;
            }
        };
        self.context.role.set(role, &mut tree);
        self.context.gate.open();
        drop(tree);
        self.end_hold();
    }

    /// Each session gets a full timeout, until a quorum has told the new leader which clients are silent.
    fn begin_term(&self, role: Role, tree: &mut Tree, at: Zxid) {
        tree.begin_epoch(at);
        self.resume_held(role, tree);
        let now = self.now();
        if is_enabled(InjectedBug::SessionsForgotten) {
            self.sessions()
                .restart(now, |session| session.conn().is_some());
            return;
        }
        for (id, timeout) in tree.sessions() {
            self.sessions().track_created(id, timeout, now);
        }
    }

    /// Starts leading this epoch. Call after the election, once the history is committed and applied.
    pub fn lead(&self, epoch: Epoch) {
        self.set_role(NewRole::Leading(epoch));
    }

    /// Starts serving as a learner. Call once the leader's history has been received.
    pub fn learn(&self, epoch: Epoch) {
        self.set_role(NewRole::Learner(epoch));
    }

    /// Starts serving read-only clients while there is no leader. Neither the tree nor the disk is written.
    pub fn serve_read_only(&self) {
        self.set_role(NewRole::ReadOnly);
    }

    /// Stops serving until the next role begins, and holds the connections meanwhile.
    pub fn hold_clients(&self) {
        self.set_role(NewRole::Looking(Clients::Hold));
    }

    /// Stops serving. All clients are disconnected and look for another server.
    pub fn stop_serving(&self) {
        self.set_role(NewRole::Looking(Clients::Close));
    }

    #[inline]
    pub(crate) fn stages(&self) -> Stages<'_> {
        Stages {
            context: &self.context,
            connections: &self.connections,
            prep: &self.prep,
            sync: &self.sync,
            commit: &self.commit,
            forwarder: &self.forwarder,
            finalize: &self.finalize,
        }
    }
}

/// What other crates read of the context.
impl Pipeline {
    #[inline]
    pub fn settings(&self) -> &Settings {
        &self.context.settings
    }

    #[inline]
    pub fn rules(&self) -> &Rules {
        &self.context.rules
    }

    pub fn sessions(&self) -> &Sessions {
        &self.context.sessions
    }

    pub fn local_session_count(&self) -> usize {
        if self.settings().local_sessions {
            self.sessions().local_len()
        } else {
            0
        }
    }

    pub fn tree(&self) -> RwLockReadGuard<'_, Tree> {
        self.context.tree.read()
    }

    /// For the simulator, which must not block on a server that it has frozen.
    pub fn try_tree(&self) -> Option<RwLockReadGuard<'_, Tree>> {
        self.context.tree.try_read()
    }

    pub fn user<'a>(&'a self, ids: &'a [Id]) -> User<'a> {
        let providers = &self.rules().providers;
        User { providers, ids }
    }

    #[inline]
    pub fn role(&self) -> Role {
        self.context.role()
    }

    #[inline]
    pub fn now(&self) -> SessionTime {
        self.context.now()
    }

    pub fn uptime(&self) -> Duration {
        self.now() - SessionTime::ZERO
    }
}

/// Entry points for the ensemble's driver.
impl Pipeline {
    /// On a leader: prepares a learner's forwarded requests, and schedules their flush. Subtracts the time spent from
    /// `time_left`, and stops when none is left. Returns the number of packets consumed, at least one.
    pub fn remote_requests(
        &self,
        link: LinkId,
        packets: &[QuorumPacket],
        time_left: &mut Duration,
    ) -> Result<usize, PacketError> {
        self.learner_requests().prepare(link, packets, time_left)
    }

    /// Tracks the session of a createSession that a learner has forwarded.
    pub fn track_requested(&self, request: &ForwardedRequest) -> Arc<Session> {
        self.learner_requests().track_requested(request)
    }

    /// On a leader: whether the learner has to confirm that its client still waits, before the session moves.
    pub fn is_contested(&self, link: LinkId, request: Revalidate) -> bool {
        self.learner_requests().is_contested(link, request)
    }

    /// Revalidates a session whose client has reconnected to that learner. Returns false if the session has ended.
    /// `server_byte` is set if the learner submits the fence.
    pub fn revalidate_remote(
        &self,
        link: LinkId,
        id: SessionId,
        timeout: Duration,
        server_byte: Option<u8>,
    ) -> bool {
        self.learner_requests()
            .revalidate(link, (id, timeout), server_byte)
    }

    /// Handles the leader's response to a session revalidation. Returns the observer's link if an observer asked.
    pub fn revalidated(&self, id: SessionId, is_valid: bool) -> Option<LinkId> {
        handshake::revalidated(self.stages(), id, is_valid)
    }

    /// Handles the leader's response that a resumption is contested. Returns the observer's link if an observer asked.
    pub fn contested(&self, id: SessionId) -> Option<LinkId> {
        handshake::contested(self.stages(), id)
    }

    fn learner_requests(&self) -> LearnerRequests<'_> {
        LearnerRequests {
            context: &self.context,
            prep: &self.prep,
            sync: &self.sync,
            forwarder: &self.forwarder,
        }
    }

    /// On a leader: everything that the oldest local sync waited for has been delivered.
    pub fn synced_here(&self) {
        if self.forwarder.sync_answered().is_none() {
            self.synced();
        }
    }

    /// Everything that the oldest acknowledged sync waited for has been delivered.
    pub fn synced(&self) {
        match self.forwarder.next_synced() {
            Some(Synced::Respond(client)) => self.finalize.complete_sync(&client),
            Some(Synced::Resend) => resend::resend_all(self.stages()),
            None => {}
        }
    }

    /// Submits an empty multi, for a leader that needs a proposal.
    pub fn submit_empty(&self) {
        self.stages()
            .submit_own(SessionId::NONE, Write::Multi, &encoded(&MultiHeader::END));
    }

    /// Updates `/zookeeper/config`. Apart from reconfig transactions, the znode changes only here, locally on each
    /// server before a role begins: for the initial configuration, and for one learned in an election. That fires no
    /// watch, so a new version closes the held connections.
    pub fn set_configuration(&self, membership: &Membership) {
        let mut tree = self.context.tree.write();
        if let Some(node) = tree.find(path::CONFIG) {
            if tree.node(node).mzxid != membership.version {
                self.close_all_held();
            }
            let text = membership.to_string();
            let data = Some(text.as_bytes());
            tree.set_data(
                node,
                data,
                CONFIG_VERSION,
                membership.version,
                WallTime::now(),
            );
        }
    }
}

/// Entry points for the server's background threads and its client port.
impl Pipeline {
    /// Returns a checkpointer that writes this tree to `state`.
    pub fn checkpointer<'a>(
        &'a self,
        state: &'a StateStore,
        log: &'a LogHandle,
    ) -> Checkpointer<'a> {
        Checkpointer {
            checkpoints: &self.checkpoints,
            tree: &self.context.tree,
            memory: &self.settings().memory,
            commit: &self.commit,
            disk_space: &self.prep.disk_space,
            alarms: &self.alarms,
            state,
            log,
        }
    }

    /// The memory budget, with all accounts up to date.
    pub fn sample_memory(&self) -> &MemoryBudget {
        let outstanding_bytes = self.outstanding_bytes() + self.sync.backlog_bytes();
        self.memory_monitor.sample(&self.context, outstanding_bytes);
        &self.settings().memory
    }

    /// Call about once a second.
    pub fn check_memory(&self) {
        self.sample_memory();
        self.memory_monitor.check(&self.context, &self.alarms);
        self.connections.enforce_watch_budget();
    }

    /// Continues the scan for large znodes.
    pub fn scan_large_nodes(&self) {
        self.large_nodes.advance(&self.context, &self.alarms);
    }

    /// Why writes are being refused for lack of memory, if they are. Call about once a second.
    pub fn memory_refusal(&self) -> Option<String> {
        self.memory_monitor.refusal(&self.context)
    }

    #[inline]
    pub fn session_tracker(&self) -> SessionTracker<'_> {
        SessionTracker(self.stages())
    }

    /// Paths of the container and TTL znodes that are due for removal.
    pub fn outdated_nodes(&self) -> Vec<String> {
        containers::outdated(&self.context)
    }

    /// Removes one of those znodes. Returns false if this server is no longer responsible for removals.
    pub fn remove_outdated(&self, path: &str) -> bool {
        containers::remove(self.stages(), path)
    }

    /// Accepted writes that are not applied yet: prepared transactions plus requests forwarded to the leader.
    #[inline]
    pub fn outstanding(&self) -> usize {
        self.context.limits.admission.requests()
    }

    /// The total cost of those writes, and the capacity that is reserved or borrowed.
    pub fn outstanding_bytes(&self) -> usize {
        self.context.limits.admission.bytes()
    }

    /// Beyond this many [`Pipeline::outstanding_bytes`], the writes of this server's clients wait.
    pub fn outstanding_bytes_max(&self) -> usize {
        self.context.limits.admission.bytes_max()
    }

    /// Lowers [`Pipeline::outstanding_bytes_max`] to what the leader can queue for this learner, if known.
    pub fn set_forwarding_window(&self, bytes: Option<usize>) {
        self.context.limits.admission.set_window(bytes);
    }

    /// Handles one batch: the complete frames at the front of `input`, as far as flow control allows. Without `grants`
    /// the batch is not subject to the scheduler.
    #[inline]
    pub fn receive(
        &self,
        client: &Arc<Client>,
        input: &[u8],
        grants: Option<&mut Grants>,
    ) -> Received {
        let receive = |grants: &mut Grants| {
            intake::frames::receive(self.stages(), &self.hot_paths, client, input, grants)
        };
        match grants {
            Some(grants) => receive(grants),
            None => receive(&mut Grants::default()),
        }
    }

    /// When the connection's handshake is overdue, if the handshake waits.
    pub fn handshake_deadline(&self, client: &Client) -> Option<Instant> {
        let pending = client.state().waiting_handshake()?;
        Some(pending.deadline(self.settings().handshake_wait))
    }

    /// Continues a handshake that waits. Always ready if the handshake is overdue.
    pub fn poll_handshake(
        &self,
        client: &Arc<Client>,
        waker: &Waker,
        is_overdue: bool,
    ) -> Poll<()> {
        handshake::poll_waiting(self.stages(), client, waker, is_overdue)
    }

    /// Cleans up a closed connection. The session stays alive.
    pub fn disconnect(&self, client: &Client) {
        self.leave(client);
        while self.connections.forget_some(client) {}
    }

    /// Closes the connection and detaches the session. `Connections::forget_some` does the remaining cleanup.
    pub fn leave(&self, client: &Client) {
        let shared = || self.connections.get(client.id);
        let log = &self.context.events.client_log;
        self.disconnects.record(log, client, shared, self.now());
        client.give_up();
        self.context.gate.forget(client.id);
        if let Some(session) = client.session() {
            session.detach(client.id);
            if session.has_ended_locally() {
                // The queued close will never be processed now.
                self.sessions().remove(session.id);
                local::close_latecomer(&self.connections, &session);
            }
        }
        self.stats.metrics.connection_drop_count.increment();
    }

    /// Finds out why the clients of expired sessions were silent. Call about once a second.
    pub fn check_probes(&self) {
        let log = &self.context.events.client_log;
        self.disconnects.check_probes(log, self.now());
    }

    /// Probability that a handshake is rejected before the token bucket is consulted.
    pub fn connection_drop_chance(&self) -> f64 {
        self.context
            .limits
            .connection_throttle
            .as_ref()
            .map_or(0.0, |throttle| throttle.lock().drop_chance())
    }
}
