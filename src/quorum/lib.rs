//! The I/O driver of an ensemble member. Feeds socket, disk and timer events to the ZAB state machine ([`Peer::step`])
//! and executes the outputs. Decides only what depends on the contents of the tree or the stores (`recovery`,
//! `repair`). Corresponds to the threads of Java's `QuorumPeer`.
//!
//! One lock, the core, guards the state machine and orders the outputs: packets are buffered on their links and writes
//! are queued for the log under the lock. Work that is slow or takes pipeline locks (applying, responding, changing
//! roles) is deferred, and runs in the same order on the first available thread.

#[path = "status/acks.rs"]
mod acks;
#[path = "forwarding/backlog.rs"]
mod backlog;
#[path = "election/mod.rs"]
mod client_addresses;
#[path = "driver/combining_lock.rs"]
mod combining_lock;
#[path = "records/config_files.rs"]
mod config_files;
#[path = "records/mod.rs"]
mod disk;
#[path = "election/duplicates.rs"]
mod duplicates;
#[path = "records/epochs.rs"]
mod epochs;
mod error;
#[path = "status/events.rs"]
mod events;
#[path = "role/extensions.rs"]
mod extensions;
#[path = "forwarding/mod.rs"]
mod forwarded;
#[path = "role/hand_over.rs"]
mod hand_over;
#[path = "status/health.rs"]
pub mod health;
mod hold;
#[path = "status/alarms.rs"]
mod identity;
mod jitter;
#[path = "links/dial.rs"]
mod learner_master;
mod links;
mod listeners;
#[path = "status/metrics.rs"]
mod metrics;
#[path = "driver/order.rs"]
mod order;
mod read_only;
#[path = "sync/mod.rs"]
mod receive;
#[path = "records/recovery.rs"]
pub mod recovery;
#[path = "sync/repair.rs"]
mod repair;
#[path = "role/sessions.rs"]
mod sessions;
#[path = "driver/shutdown.rs"]
mod shutdown;
#[path = "records/start.rs"]
mod start;
mod status;
#[path = "sync/streams.rs"]
mod sync_stream;
#[path = "driver/timer.rs"]
mod timer;
#[path = "status/monitor.rs"]
mod times;
#[path = "status/tree_check.rs"]
mod tree_check;
#[path = "status/view.rs"]
pub mod view;
mod voters;

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use acks::Acks;
use base::ids::{Epoch, LinkId, ServerId, SessionId, Zxid};
use base::injected_bug::{InjectedBug, is_enabled};
use base::locks::{Condvar, Mutex, MutexGuard, RwLock};
use base::memory::Reservation;
use base::metrics::DetailedSummary;
use base::timestamp::wall_ms;
use combining_lock::CombiningLock;
use config_files::ConfigFiles;
use datatree::ops::members::Members;
pub use error::JoinError;
use extensions::{ExtensionState, Served};
pub use identity::start_standalone;
use learner_master::Masters;
pub use listeners::Listeners;
use metrics::LearnerQueueMetrics;
use net::election::ElectionNet;
use net::peer_auth::PeerAuth;
use net::peer_stream::PeerSecurity;
use net::quorum::{self, Chunks, Dialling, Link, LinkLimits, Links};
use order::ZxidOrder;
use pipeline::Pipeline;
use pipeline::commit::Quorum;
use pipeline::forward::ServingPeriod;
use pipeline::prep::LogJob;
use pipeline::role::Role;
use proto::membership::change::Limits;
use proto::quorum::{NO_ZXID, PacketKind, QuorumPacket};
pub use start::{election_config, forget_initialize};
pub use status::MemberView;
use storage::{Epochs, LogHandle, Purge, State, StoreDirs};
use times::ElectionTimes;
use tokio::runtime;
use tokio::sync::oneshot;
pub use zab::DataDirHealth;
use zab::quorum::is_quorum;
use zab::{Input, Mark, Output, Peer, Status, Timestamp, Txn, Write};

/// The driver's settings. The state machine has its own.
pub struct QuorumPeerSettings {
    pub id: ServerId,
    pub listen_on_all_addresses: bool,
    /// How a learner connects to its leader.
    pub dialling: Dialling,
    /// Maximum random delay before an observer connects to a leader.
    pub observer_reconnect_ms_max: u64,
    /// How long either side of a connection may take to authenticate.
    pub handshake_limit: Duration,
    /// `syncLimit`
    pub sync_limit: Duration,
    /// How long a stopping leader waits for lagging followers.
    pub leaving_limit: Duration,
    /// `None`: members do not authenticate.
    pub auth: Option<Arc<PeerAuth>>,
    /// The port at which followers serve observers. `None`: observers connect to the leader.
    pub observer_master_port: Option<u16>,
    pub link_limits: LinkLimits,
    /// Restrictions on the reconfigurations that clients may request.
    pub change_limits: Limits,
    /// After this long without a leader, serve clients that allow read-only mode. `None`: never.
    pub read_only_after: Option<Duration>,
    /// `syncEnabled=false`: a serving observer does not wait for the disk, because nothing relies on an observer's log.
    pub observes_lazily: bool,
    /// TLS at the quorum port.
    pub security: PeerSecurity,
}

/// The stores on disk, which a leader's snapshot may replace.
pub struct Stores {
    pub log: LogHandle,
    pub state: Arc<State>,
    pub places: StoreDirs,
    pub epochs: Epochs,
    /// See [`storage::Opened`].
    pub ran_out_of_space: bool,
}

pub struct QuorumPeer {
    settings: QuorumPeerSettings,
    core: Mutex<Core>,
    /// Runs deferred actions outside the core lock.
    deferred: CombiningLock<DeferredAction>,
    pipeline: Arc<Pipeline>,
    election: ElectionNet,
    address_book: client_addresses::AddressBook,
    log: LogHandle,
    state: Arc<State>,
    places: StoreDirs,
    links: Mutex<HashMap<LinkId, Arc<Link>>>,
    backlogs: Mutex<BTreeMap<LinkId, backlog::Backlog>>,
    transport: Links,
    /// Connection slots for learners.
    inbound: quorum::InboundSlots,
    /// The link on which a learner forwards requests.
    upstream: RwLock<Option<Arc<Link>>>,
    snapshot: receive::IncomingSnapshot,
    epochs: epochs::SharedEpochs,
    /// Sessions that are being closed because the data was restored from a backup.
    restored_sessions: Mutex<Option<Vec<SessionId>>>,
    /// `None` if reconfiguration is disabled.
    config_files: Option<Mutex<ConfigFiles>>,
    /// The client ports, for logging and reconfiguration. Set by [`QuorumPeer::begin`].
    listeners: OnceLock<Box<dyn Listeners>>,
    runtime: runtime::Handle,
    hand_over_results: Mutex<hand_over::Results>,
    /// Wakes the timer thread. Used with the core.
    timer: Condvar,
    /// Set at shutdown.
    leaving: AtomicBool,
    /// Set while this server is an observer, and therefore sends no ACKs.
    observes: AtomicBool,
    began: Instant,
}

struct Core {
    peer: Peer,
    /// Pays for [`Peer::proposal_bytes`] from the account of the links.
    proposals_charge: Reservation,
    order: ZxidOrder,
    out: Vec<Output>,
    deferred: VecDeque<DeferredAction>,
    /// Transactions that this step appends to a learner's log, as one batch.
    appended: Vec<Txn>,
    /// Links with packets buffered in this step.
    unflushed: Vec<Arc<Link>>,
    accepting: Option<links::Accepting>,
    /// The connection attempt to a leader.
    dialing: Option<tokio::task::AbortHandle>,
    /// The followers that an observer may learn from.
    masters: Masters,
    /// The link on which each learner has last served under this role.
    last_links: BTreeMap<ServerId, LinkId>,
    /// When the timer thread wakes next.
    wake_at: Option<Timestamp>,
    /// The timer that starts read-only mode if no leader is found in time.
    read_only_timer: Option<tokio::task::AbortHandle>,
    /// Set while the log's writer is in [`Quorum::propose`]. `accepted` then tells the writer whether to write the
    /// group.
    proposing: bool,
    accepted: bool,
    /// Whether jobs submitted to the log thread may still be pending.
    has_log_jobs: bool,
    leading_since: Option<Instant>,
    /// When this server last responded to a ping from the leader.
    pinged_at: Option<Instant>,
    /// The value of [`Peer::contact`] that the pipeline has.
    contact: Option<Timestamp>,
    times: ElectionTimes,
    recorder: events::Recorder,
    acks: Acks,
    extended: ExtensionState,
    sessions: sessions::SessionExchange,
    mismatches: tree_check::Mismatches,
    /// The last value of [`Peer::deserted`].
    deserted: u64,
}

/// Work that runs after the core lock is released.
enum DeferredAction {
    Deliver(Zxid),
    /// Consecutive packets of one link.
    Forwarded(LinkId, Vec<QuorumPacket>),
    ContinueTimeouts,
    SyncedHere,
    ServingPeriod(ServingPeriod),
    DropBacklog(LinkId),
    MeasureTree(Zxid),
    ProposeEmpty,
    PausePrep,
    ResumePrep,
    Became(Status),
    Serve(Epoch, Option<LinkId>),
    ServeReadOnly,
    Configure,
    Extensions(Served),
    /// A barrier: dropping the sender signals that all earlier actions have completed.
    Report(oneshot::Sender<()>),
}

impl QuorumPeer {
    fn now(&self) -> Timestamp {
        Timestamp(self.began.elapsed().as_millis() as u64)
    }

    /// Feeds one input to the state machine. Every input goes through here or `inputs`.
    pub fn input(self: &Arc<Self>, input: Input) {
        self.inputs([input]);
    }

    /// Feeds inputs that arrived together, under one hold of the core lock.
    fn inputs(self: &Arc<Self>, inputs: impl IntoIterator<Item = Input>) {
        let leaving = self.leaving.load(Ordering::Relaxed);
        let counts = |input: &Input| !leaving || shutdown::still_counts(input);
        let mut core = self.core.lock();
        let now = self.now();
        for input in inputs.into_iter().filter(counts) {
            self.step_at(now, &mut core, input);
        }
        self.finish(core);
    }

    /// Called while this server is the leader and rejects writes because the disk is full.
    pub fn is_out_of_space(self: &Arc<Self>) {
        self.input(Input::OutOfSpace);
    }

    /// Called periodically.
    pub fn report_data_dir(self: &Arc<Self>, health: DataDirHealth) {
        let mut core = self.core.lock();
        self.step(&mut core, Input::DataDir(health));
        self.finish_with(core, QuorumPeer::run_deferred_later);
    }

    fn step(self: &Arc<Self>, core: &mut Core, input: Input) {
        self.step_at(self.now(), core, input);
    }

    fn step_at(self: &Arc<Self>, now: Timestamp, core: &mut Core, input: Input) {
        let input = self.addressed(input);
        let mut out = std::mem::take(&mut core.out);
        let introduced = self.look_at(core, &input);
        let has_left = matches!(input, Input::Down(_));
        let passed_on = self.passed_on(core, &input);
        core.peer.step(now, input, &mut out);
        if let Some((metric, began)) = passed_on {
            metric.record(began.elapsed().as_millis() as i64);
        }
        if let Some(link) = introduced {
            self.measure(core, link);
        }
        if introduced.is_some() || has_left {
            self.update_extensions(core);
        }
        for output in out.drain(..) {
            core.order.check(&output);
            self.execute(core, output);
        }
        core.out = out;
    }

    /// Feeds the sync requests of the leader's own clients to the state machine.
    fn ask_for_syncs(self: &Arc<Self>, core: &mut Core) {
        for last in self.pipeline.forwarder.take_syncs() {
            self.step(core, Input::SyncHere(last));
        }
    }

    /// Updates metrics and the driver's bookkeeping. Returns the link if the input is a learner's greeting.
    fn look_at(&self, core: &mut Core, input: &Input) -> Option<LinkId> {
        match input {
            Input::Persisted(Mark::Log(zxid)) => {
                core.order.durable(*zxid);
                core.acks.durable(*zxid, wall_ms);
            }
            Input::Down(link) => {
                core.acks.left(*link);
                core.sessions.left(*link);
                self.left(core, *link);
                self.record_departure(core, *link);
            }
            Input::Notification(server, _) => core.recorder.heard_from(*server),
            Input::Packet(link, packet) => match packet.kind {
                PacketKind::ACK => core.acks.acked(*link, Zxid(packet.zxid), wall_ms),
                PacketKind::FOLLOWERINFO | PacketKind::OBSERVERINFO => {
                    self.greeted(core, *link, packet);
                    return Some(*link);
                }
                PacketKind::PING => self.read_observer_report(core, *link, packet),
                PacketKind::LEADERINFO => core.times.registered(),
                PacketKind::NEWLEADER => core.masters.waits_for_quorum(),
                _ => {}
            },
            _ => {}
        }
        None
    }

    /// On a follower that serves observers: the metric for the processing time of this leader packet, and the start
    /// time.
    fn passed_on(&self, core: &Core, input: &Input) -> Option<(&DetailedSummary, Instant)> {
        self.settings.observer_master_port?;
        let metrics = &self.pipeline.stats.metrics;
        let metric = match input {
            Input::Packet(_, packet) => match packet.kind {
                PacketKind::PROPOSAL => &metrics.om_proposal_process_time_ms,
                PacketKind::COMMIT => &metrics.om_commit_process_time_ms,
                _ => return None,
            },
            _ => return None,
        };
        let serves = core.peer.serving().is_some();
        let follows = serves && matches!(core.peer.status(), Status::Following(_));
        follows.then(|| (metric, Instant::now()))
    }

    /// Sets up the metrics for a learner that has just sent the greeting.
    fn measure(&self, core: &mut Core, id: LinkId) {
        let learners = core.peer.learners();
        let learner = learners.iter().find(|learner| learner.link == id);
        let Some((server, learner)) = learner.and_then(|l| Some((l.server?, l))) else {
            return;
        };
        let metrics = &self.pipeline.stats.metrics;
        if !learner.is_observer {
            core.acks.greeted(id, server, metrics);
        }
        if let Some(link) = self.link(id) {
            link.belongs_to(server);
            link.measure(Box::new(LearnerQueueMetrics::new(server, metrics)));
        }
    }

    /// Releases the core lock, flushes the links, and runs the deferred actions.
    fn finish(self: &Arc<Self>, core: MutexGuard<'_, Core>) {
        self.finish_with(core, QuorumPeer::run_deferred);
    }

    fn finish_with(self: &Arc<Self>, mut core: MutexGuard<'_, Core>, run_deferred: fn(&Arc<Self>)) {
        let contact = core.peer.contact();
        if std::mem::replace(&mut core.contact, contact) != contact {
            self.pipeline
                .gate
                .set_quorum_contact(contact.map(|at| self.instant(at)));
        }
        self.append(&mut core);
        let proposal_bytes = core.peer.proposal_bytes();
        core.proposals_charge.resize_in_steps(proposal_bytes);
        let unflushed = std::mem::take(&mut core.unflushed);
        let deadline = core.peer.deadline();
        let sooner = match (deadline, core.wake_at) {
            (Some(deadline), Some(wake_at)) => deadline < wake_at,
            (deadline, _) => deadline.is_some(),
        };
        let has_deferred = !core.deferred.is_empty();
        drop(core);
        for link in &unflushed {
            link.flush();
        }
        if self.transport.is_over_budget() {
            self.transport.close_largest(self.links.lock().values());
        }
        if sooner {
            self.timer.notify_one();
        }
        if has_deferred {
            run_deferred(self);
        }
    }

    fn run_deferred(self: &Arc<Self>) {
        let swap = |doing: &mut _| std::mem::swap(&mut self.core.lock().deferred, doing);
        let is_more_left = || !self.core.lock().deferred.is_empty();
        let do_one = |action| self.do_one(action);
        if self.deferred.run(swap, is_more_left, do_one) {
            self.run_deferred_later();
        }
    }

    fn run_deferred_later(self: &Arc<Self>) {
        let member = self.clone();
        self.runtime.spawn(async move { member.run_deferred() });
    }

    fn do_one(self: &Arc<Self>, action: DeferredAction) {
        match action {
            DeferredAction::Deliver(zxid) => {
                if let Err(e) = self.pipeline.commit.deliver(zxid) {
                    storage::fatal(&e);
                }
            }
            DeferredAction::Forwarded(link, packets) => self.handle_forwarded(link, packets),
            DeferredAction::ContinueTimeouts => self.pipeline.session_tracker().continue_timeouts(),
            DeferredAction::SyncedHere => self.pipeline.synced_here(),
            DeferredAction::ServingPeriod(period) => self.pipeline.forwarder.set_period(period),
            DeferredAction::DropBacklog(link) => drop(self.backlogs.lock().remove(&link)),
            DeferredAction::MeasureTree(zxid) => self.measure_tree(zxid),
            DeferredAction::ProposeEmpty => self.pipeline.submit_empty(),
            DeferredAction::PausePrep => self.pause_prep(),
            DeferredAction::ResumePrep => self.pipeline.resume_prep(),
            DeferredAction::Became(status) => {
                tracing::info!("{}", describe(status));
                *self.upstream.write() = None;
                self.backlogs.lock().clear();
                self.hold_clients();
                self.serve_extensions(Served::default());
            }
            DeferredAction::Extensions(served) => self.serve_extensions(served),
            DeferredAction::Serve(epoch, None) => {
                self.tree_is_exact();
                self.show_configuration();
                self.publish_members();
                self.pipeline.lead(epoch);
                self.end_restored_sessions();
                self.log_serving("the leader");
            }
            DeferredAction::Serve(epoch, Some(upstream)) => {
                self.tree_is_exact();
                *self.upstream.write() = self.link(upstream);
                self.show_configuration();
                self.pipeline.learn(epoch);
                // The leader's sessions now apply, not those from the backup.
                self.forget_restore();
                let status = self.core.lock().peer.status();
                match status {
                    Status::Following(leader) => {
                        self.log_serving(&format!("a follower of server {leader}"));
                    }
                    Status::Observing(leader) => {
                        self.log_serving(&format!("an observer of server {leader}"));
                    }
                    // The leader was lost in the meantime. The next `Became` handles that.
                    Status::Looking | Status::Leading => {}
                }
            }
            DeferredAction::Configure => self.move_client_ports(),
            DeferredAction::ServeReadOnly => self.serve_read_only(),
            DeferredAction::Report(done) => drop(done),
        }
    }

    /// The first leader after a restore closes all restored sessions, because their clients cannot know what happened
    /// to their ephemeral znodes.
    fn end_restored_sessions(&self) {
        let is_restored = self.epochs.read(Epochs::is_restored);
        let is_over =
            |timeout_ms| is_restored || timeout_ms == datatree::session::RESTORED_TIMEOUT_MS;
        let ending = self.pipeline.session_tracker().end_sessions(is_over);
        if is_restored {
            *self.restored_sessions.lock() = Some(ending);
        }
    }

    /// Called periodically. Clears the restored flag once all sessions from before the restore are closed.
    pub fn check_restored_sessions(&self) {
        if !self.epochs.read(Epochs::is_restored) || self.pipeline.role() != Role::Leading {
            return;
        }
        let is_over = {
            let (sessions, tree) = (self.restored_sessions.lock(), self.pipeline.tree());
            let has_ended = |id: &SessionId| tree.session_timeout(*id).is_none();
            sessions
                .as_ref()
                .is_some_and(|all| all.iter().all(has_ended))
        };
        if is_over {
            self.forget_restore();
        }
    }

    fn forget_restore(&self) {
        if self.epochs.read(Epochs::is_restored)
            && let Err(e) = self.epochs.write(|epochs| epochs.set_restored(false))
        {
            storage::fatal(&e);
        }
    }

    /// Overwrites the config znode with the committed configuration. The tree's own copy is not trusted, because a
    /// snapshot may come from a server with different formatting.
    fn show_configuration(&self) {
        let committed = self.core.lock().peer.committed_config().clone();
        self.pipeline.set_configuration(&committed);
    }

    /// Passes the membership to the leader's prep stage. Later changes are passed under the same lock.
    fn publish_members(&self) {
        let core = self.core.lock();
        let (id, limits) = (self.settings.id, self.settings.change_limits);
        let mut members = Members::new(id, limits, is_quorum, core.peer.committed_config());
        let learners = core.peer.learners().into_iter();
        let synced = learners.filter(|learner| learner.is_synced && !learner.is_observer);
        members.set_synced(synced.filter_map(|learner| learner.server).collect());
        self.pipeline.prep.set_members(members);
    }

    /// Logs one line with the new role and the addresses.
    fn log_serving(&self, role: &str) {
        if let Some(listeners) = self.listeners.get() {
            tracing::info!("serving as {role}: {listeners}");
        }
    }

    /// Moves the client ports to the addresses in the committed configuration.
    fn move_client_ports(&self) {
        let committed = self.core.lock().peer.committed_config().clone();
        let own = committed.servers.get(&self.settings.id);
        if let (Some(listeners), Some(own)) = (self.listeners.get(), own) {
            listeners.follow(own);
        }
    }

    fn execute(self: &Arc<Self>, core: &mut Core, output: Output) {
        match output {
            Output::Notify(server, mut notification) => {
                self.address_book.announce(&mut notification);
                self.election.send(server, &notification);
            }
            Output::CloseElection(server) => self.election.disconnect(server),
            Output::Foreign(server, other) => self.report_foreign(core, server, other),
            Output::Dial(server) => self.dial(core, server),
            Output::Send(link, mut packet) => {
                self.announce_extensions(core, link, &mut packet);
                if matches!(packet.kind, PacketKind::DIFF | PacketKind::TRUNC) {
                    let metrics = &self.pipeline.stats.metrics;
                    metrics.diff_count.increment();
                    let under_way = core.peer.syncs_under_way(false);
                    metrics.inflight_diff_count.record(under_way as i64);
                }
                if packet.kind == PacketKind::PING {
                    self.spread_touches(core);
                }
                if packet.kind == PacketKind::UPTODATE
                    && let Some(learner) = self.link(link)
                {
                    learner.mark_served();
                    self.send(core, link, &packet);
                    learner.pin_queued();
                    return self.note_learner(core, link);
                }
                self.send(core, link, &packet);
            }
            Output::SendHistory {
                link,
                after,
                up_to,
                form,
            } => {
                let history = sync_stream::history(self.log.clone(), after, up_to, form);
                self.send_stream(core, link, history, move |_| Input::Sent(link));
            }
            Output::SendSnapshot(link) => {
                let metrics = &self.pipeline.stats.metrics;
                metrics.snap_count.increment();
                let under_way = core.peer.syncs_under_way(true);
                metrics.inflight_snap_count.record(under_way as i64);
                let snapshot = sync_stream::snapshot(self.pipeline.clone(), core.peer.log());
                self.send_stream(core, link, snapshot, move |snapshot| {
                    Input::SentSnapshot(link, snapshot.zxid())
                });
            }
            // The log's writer already has these transactions, and is waiting for this result.
            Output::Persist(Write::Append(_)) if core.proposing => core.accepted = true,
            Output::Persist(Write::Append(txns)) => core.appended.extend(txns),
            Output::Persist(write) => self.persist(core, write),
            Output::Deliver(zxid) => match core.deferred.back_mut() {
                Some(DeferredAction::Deliver(last)) => *last = zxid,
                _ => core.deferred.push_back(DeferredAction::Deliver(zxid)),
            },
            Output::Forwarded(link, packet)
                if matches!(packet.kind, PacketKind::PING | PacketKind::SESSIONS) =>
            {
                if self.read_sessions(core, link, &packet).is_none() {
                    tracing::warn!(
                        "closing the connection to a member: malformed {}",
                        packet.kind
                    );
                    self.execute(core, Output::Close(link));
                }
            }
            Output::Forwarded(link, packet) => match core.deferred.back_mut() {
                Some(DeferredAction::Forwarded(of, packets)) if *of == link => packets.push(packet),
                _ => core
                    .deferred
                    .push_back(DeferredAction::Forwarded(link, vec![packet])),
            },
            Output::Reported(link, asked_at) => self.record_report(core, link, asked_at),
            Output::SyncedHere => core.deferred.push_back(DeferredAction::SyncedHere),
            Output::MeasureTree(zxid) => core.deferred.push_back(DeferredAction::MeasureTree(zxid)),
            Output::ProposeEmpty => core.deferred.push_back(DeferredAction::ProposeEmpty),
            Output::PausePrep => core.deferred.push_back(DeferredAction::PausePrep),
            Output::ResumePrep => core.deferred.push_back(DeferredAction::ResumePrep),
            Output::HandOverRefused { why, ticket } => {
                self.hand_over_results.lock().refused(ticket, why);
            }
            Output::AnswerPing(_, Zxid(NO_ZXID)) if is_enabled(InjectedBug::LinkWaitsForDisk) => {}
            Output::AnswerPing(link, zxid) => {
                core.pinged_at = Some(Instant::now());
                self.answer_ping(core, link, zxid);
            }
            Output::Became(status) => {
                let metrics = &self.pipeline.stats.metrics;
                core.times.became(status, metrics);
                if let Some(end) = core.peer.last_end() {
                    core.recorder.role_ended(end, self.events());
                }
                let leads = (status == Status::Leading).then_some(self.settings.id);
                core.acks.began(leads, metrics);
                let deserted = core.peer.deserted();
                let newly = deserted - std::mem::replace(&mut core.deserted, deserted);
                metrics.quit_leading_due_to_disloyal_voter.add(newly);
                let observes = matches!(status, Status::Observing(_));
                self.observes.store(observes, Ordering::Relaxed);
                // Even for an observer, because the ACK of NEWLEADER counts if a proposed configuration makes this
                // server a voter.
                self.wait_for_the_disk(core, true);
                core.leading_since = (status == Status::Leading).then(Instant::now);
                self.forget_extensions(core);
                core.last_links.clear();
                self.change_role(core);
                self.reset_read_only_timer(core, status);
                core.deferred.push_back(DeferredAction::Became(status));
            }
            Output::Serve {
                upstream: Some(link),
                ..
            } if core.masters.visits_leader() && core.peer.is_observer() => {
                tracing::info!("leaving the leader, to look for a follower that serves observers");
                core.masters.end_visit();
                self.execute(core, Output::Close(link));
            }
            Output::Serve { upstream, .. } if core.peer.withholds_tree() => {
                self.begin_session_exchange(core, upstream);
                tracing::warn!("not serving clients: most members have another tree");
            }
            Output::Serve { epoch, upstream } => {
                let status = core.peer.status();
                let id = self.settings.id;
                self.hand_over_results.lock().serves(id, status, epoch);
                self.report_exclusion(core);
                core.times.serves(status, &self.pipeline.stats.metrics);
                core.recorder.serves(status, epoch, self.events());
                self.report_lost_writes(&core.peer);
                if matches!(status, Status::Observing(_)) {
                    self.wait_for_the_disk(core, false);
                }
                self.update_extensions(core);
                self.listen(core);
                self.announce_period(core, epoch);
                self.begin_session_exchange(core, upstream);
                core.deferred
                    .push_back(DeferredAction::Serve(epoch, upstream));
            }
            Output::Configure {
                committed,
                last_seen,
            } => {
                self.election.reconfigure(&committed, last_seen.as_ref());
                core.recorder.configured(&committed, self.events());
                self.pipeline
                    .prep
                    .change_members(|members| members.commit(&committed));
                if !is_enabled(InjectedBug::LeaderKeepsOldPort) {
                    self.listen(core);
                }
                self.update_extensions(core);
                core.deferred.push_back(DeferredAction::Configure);
            }
            Output::Synced(servers) => {
                self.pipeline
                    .prep
                    .change_members(|members| members.set_synced(servers));
            }
            Output::ReceiveSnapshot(link) => self.receive_snapshot(core, link),
            Output::Close(link) => {
                if let Some(link) = self.link(link) {
                    link.close();
                }
            }
            Output::Stop(why) => base::process::exit(1, &why),
        }
    }

    fn link(&self, id: LinkId) -> Option<Arc<Link>> {
        self.links.lock().get(&id).cloned()
    }

    fn send(&self, core: &mut Core, link: LinkId, packet: &QuorumPacket) {
        let is_urgent = core.sessions.is_urgent(link, packet.kind);
        match self.unflushed(core, link) {
            Some(link) if is_urgent => link.send_urgent(packet),
            Some(link) => link.send(packet),
            None => {}
        }
    }

    /// Streams `chunks` to the link. After the last chunk, feeds the input that `sent` returns to the state machine.
    fn send_stream<P: Chunks + 'static>(
        self: &Arc<Self>,
        core: &mut Core,
        link: LinkId,
        chunks: P,
        sent: impl Fn(&P) -> Input + Send + 'static,
    ) {
        if let Some(link) = self.unflushed(core, link) {
            let member = self.clone();
            let tell = move |chunks: &P| member.input(sent(chunks));
            link.send_chunks(Box::new(sync_stream::OnComplete::new(chunks, tell)));
        }
    }

    /// Returns the link, marked to be flushed after this step.
    fn unflushed<'a>(&self, core: &'a mut Core, link: LinkId) -> Option<&'a Arc<Link>> {
        if let Some(at) = core.unflushed.iter().position(|other| other.id == link) {
            return core.unflushed.get(at);
        }
        core.unflushed.push(self.link(link)?);
        core.unflushed.last()
    }
}

impl Quorum for QuorumAdapter {
    fn propose(&self, txns: Vec<Txn>) -> Option<Vec<LogJob>> {
        let mut core = self.0.core.lock();
        self.0.ask_for_syncs(&mut core);
        core.proposing = true;
        core.accepted = false;
        core.acks.proposed(&txns);
        self.0.step(&mut core, Input::Propose(txns));
        core.proposing = false;
        // The state machine's writes must stay in order. These jobs were queued before the group that is about to be
        // written, so they must run first.
        let before = core.accepted.then(|| {
            if core.has_log_jobs {
                self.0.pipeline.sync.take_log_jobs()
            } else {
                Vec::new()
            }
        });
        core.has_log_jobs &= before.is_none();
        self.0.finish(core);
        before
    }

    fn durable(&self, zxid: Zxid) {
        self.0.input(Input::Persisted(Mark::Log(zxid)));
    }

    fn acknowledges(&self) -> bool {
        !self.0.observes.load(Ordering::Relaxed)
    }

    fn may_purge(&self, purge: Purge) -> bool {
        let mut core = self.0.core.lock();
        let has_stub_in_range =
            |link: &Arc<Link>| link.first_stub().is_some_and(|zxid| zxid <= purge.up_to);
        let is_needed =
            core.peer.needs_log() || self.0.links.lock().values().any(has_stub_in_range);
        let may = purge.is_pressing || !is_needed || is_enabled(InjectedBug::PurgedLogSkipped);
        if may {
            self.0.step(&mut core, Input::Purged(purge.up_to));
        }
        self.0.finish(core);
        may
    }

    fn sync(&self) {
        let mut core = self.0.core.lock();
        self.0.ask_for_syncs(&mut core);
        self.0.finish(core);
    }
}

/// The member's interface to the pipeline.
struct QuorumAdapter(Arc<QuorumPeer>);

fn describe(status: Status) -> String {
    match status {
        Status::Looking => "LOOKING".to_owned(),
        Status::Leading => "LEADING".to_owned(),
        Status::Following(leader) => format!("FOLLOWING server {leader}"),
        Status::Observing(leader) => format!("OBSERVING server {leader}"),
    }
}

#[cfg(test)]
mod tests;
