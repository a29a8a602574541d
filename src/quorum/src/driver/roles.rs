//! Executes the steps of a role, in this order: the role begins, the member dials or listens,
//! learners join, and clients are served.
//!
//! A function that takes the core runs within a step. The others are the deferred halves, which
//! change the pipeline's role once all earlier transactions are applied.

use std::sync::Arc;
use std::time::{Duration, Instant};

use base::ids::{Epoch, LinkId, ServerId};
use datatree::ops::members::Members;
use net::election::ElectionInbox;
use pipeline::{Clients, JobLength, NewRole, ServingPeriod};
use proto::membership::Membership;
use storage::Epochs;
use tokio::sync::oneshot;
use zab::quorum::is_quorum;
use zab::{Input, LearnerStatus, Peer, RoleEnd, Status};

use super::inputs::{FromLeader, FromLearner};
use super::{Core, Deferred, Task};
use crate::links::Destination;
use crate::role::DriverRole;
use crate::status::LearnerQueueMetrics;
use crate::{Listeners, QuorumPeer};

/// Whether an append to the log waits for the disk.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum AppendMode {
    Fsync,
    /// Only for a serving observer with `syncEnabled=false`.
    NoFsync,
}

impl QuorumPeer {
    /// Starts the first election.
    pub fn begin(self: &Arc<Self>, inbox: ElectionInbox, listeners: impl Listeners + 'static) {
        let first = self.listeners.set(Box::new(listeners)).is_ok();
        assert!(first, "a quorum peer is started only once");

        self.records.report_lost_data(&self.core.lock().peer);
        self.apply_committed();

        self.feed.spawn(self.clone().read_notifications(inbox));
        self.restart_read_only_timer(&mut self.core.lock());
        self.input(Input::Tick);
        self.start_timer();
    }

    /// Applies what was known to be committed before the restart. A leader needs a quorum to commit
    /// the rest, and a follower with a full disk can only join through a snapshot that is newer
    /// than its own log.
    fn apply_committed(&self) {
        // A checkpoint could use up the disk space needed for the leader's snapshot.
        if self.core.lock().peer.is_log_out_of_space() {
            return;
        }
        let committed = self.records.epochs.read(Epochs::committed);
        self.inputs(committed.map(Input::WasCommitted));
    }

    /// Ends the previous role and begins the role `status`: records the change, replaces the role's
    /// state and tasks, and defers the stop of the pipeline. A leader or a learner begins to serve
    /// later, in [`QuorumPeer::serve`].
    pub(super) fn on_role_change(&self, core: &mut Core, status: Status) {
        core.monitor.on_role_change(&core.peer, status);
        let end = core.peer.take_role_end();
        let silence = end.as_ref().and_then(|end| silence_before(end, core));
        if let Some(end) = end {
            core.monitor.recorder.on_role_ended(end);
        }

        // Even for an observer, because the ACK of NEWLEADER counts if a proposed configuration
        // makes this server a voter.
        self.set_append_mode(core, AppendMode::Fsync);
        core.extensions.on_role_ended();
        core.left_at.get_or_insert_with(Instant::now);
        if status == Status::Looking {
            self.election.net.drop_stale_messages();
        }

        // This ends the tasks of the previous role, and so closes its port.
        core.role = DriverRole::new(status, &self.settings, &self.context);
        self.listen(core);
        self.restart_read_only_timer(core);

        core.outbox.defer(Deferred::Became(status));
        if let Some(silence) = silence {
            core.outbox.defer(Deferred::BackdateOutage(silence));
        }
    }

    /// Logs the new role, stops forwarding requests, and holds or closes the clients' connections.
    /// This is the deferred half of a role change.
    pub(super) fn stop_serving(&self, status: Status) {
        match status {
            Status::Looking => tracing::info!("LOOKING"),
            Status::Leading => tracing::info!("LEADING"),
            Status::Following(leader) => tracing::info!("FOLLOWING server {leader}"),
            Status::Observing(leader) => tracing::info!("OBSERVING server {leader}"),
        }

        self.forwarding.stop();
        self.hold_clients();
        self.context.rules.tree_limit.set_lowest_of_voters(None);
    }

    /// Stops serving requests, and decides whether the clients' connections stay open during the
    /// election.
    ///
    /// The connections are closed if the ensemble is mixed (some member takes no leases, as Java),
    /// or if this member is not going to serve them from its current tree: the configuration does
    /// not list the member, the data is foreign, the tree is wrong, or the disk is stalled.
    fn hold_clients(&self) {
        let core = self.core.lock();
        let peer = &core.peer;
        let is_listed = peer.own_line().is_some();
        let holds = is_listed
            && !self.context.leases.lock().is_mixed()
            && peer.exclusion().is_none()
            && !peer.withholds_tree()
            && !peer.is_disk_stalled();

        if peer.role_timed_out() {
            self.replica.extend_hold(self.settings.sync_limit);
        }
        drop(core);

        let clients = if holds { Clients::Hold } else { Clients::Close };
        self.replica.set_role(NewRole::Looking(clients));
    }

    /// Sets whether appends wait for the disk, from the next append on. Does nothing unless
    /// `syncEnabled=false`. After a switch to [`AppendMode::Fsync`], earlier appends are durable
    /// once [`QuorumPeer::await_durable_log`] returns.
    pub(crate) fn set_append_mode(&self, core: &mut Core, mode: AppendMode) {
        if self.settings.observes_lazily {
            core.outbox.log_job(JobLength::Short, move |log| {
                log.set_sync_on_append(mode == AppendMode::Fsync)
            });
        }
    }

    /// Waits until the log is as durable as the current role requires. Await this before reporting
    /// the log's contents to other servers: an observer that becomes a voter acknowledges earlier
    /// log entries.
    pub(crate) async fn await_durable_log(&self) {
        if self.settings.observes_lazily {
            let (done, ready) = oneshot::channel();
            self.replica.log_job(
                JobLength::Short,
                Box::new(move |_| {
                    let _ = done.send(());
                    Ok(())
                }),
            );
            // An error means that the disk thread has exited, and the process is about to.
            let _ = ready.await;
        }
    }

    /// Opens or moves the port for learners, if the role has one. Call when the role or the
    /// configuration changes.
    fn listen(&self, core: &mut Core) {
        if let Some(learners) = core.role.learners() {
            let events = Arc::new(FromLearner(self.feed.member()));
            let port = &mut learners.port;
            port.follow(&core.peer, &self.links, &self.feed, events);
        }
    }

    /// Starts a task that connects to `leader`, or to a follower that serves observers, and cancels
    /// any earlier attempt. The task first waits until the previous role's deferred work is done
    /// and the log is durable. A failure is reported to the state machine.
    pub(super) fn dial(&self, core: &mut Core, leader: ServerId) {
        let (DriverRole::Following { dialing, .. } | DriverRole::Observing { dialing }) =
            &mut core.role
        else {
            unreachable!("only a learner dials");
        };

        *dialing = None;
        let Some(destination) = self.links.destination(&core.peer, leader) else {
            tracing::warn!("server {leader} leads, but is not in the configuration");
            return self.feed.input_later(Input::Unreachable(leader));
        };

        // The previous role may still have much to apply. A snapshot must not overtake that work:
        // the old clients would see the new tree, and their watches would miss the changes in
        // between.
        let (done, last_role_ends) = oneshot::channel();
        core.outbox.defer(Deferred::Barrier(done));

        let member = self.feed.member();
        let delay = self.links.dial_delay(&core.peer);
        let events = Arc::new(FromLeader {
            member: member.clone(),
            leader,
            server: matches!(destination, Destination::Leader(_)).then_some(leader),
            packet_metrics: Default::default(),
        });

        *dialing = Some(Task(self.feed.spawn(async move {
            tokio::time::sleep(delay).await;
            let _ = last_role_ends.await;
            member.await_durable_log().await;
            if let Err(e) = member.links.clone().dial(destination, events).await {
                tracing::warn!("cannot reach the leader, server {leader}: {e}");
                member.input(Input::Unreachable(leader));
            }
        })));
    }

    /// Sets up the metrics for a learner that has just sent the greeting.
    pub(super) fn on_learner_greeted(&self, core: &mut Core, link: LinkId) {
        let Some((server, learner)) = learner_on(&core.peer, link) else {
            return;
        };

        let metrics = &self.context.stats.metrics;
        if let DriverRole::Leading { acks, .. } = &mut core.role
            && !learner.is_observer
        {
            acks.on_greeted(link, server, metrics);
        }

        if let Some(link) = self.links.get(link) {
            link.set_server(server);
            link.measure(Box::new(LearnerQueueMetrics::new(server, metrics)));
        }
    }

    /// Records that a learner gets UPTODATE. Drops the backlog of its previous link, because a
    /// learner that returns within the epoch resends its requests.
    pub(super) fn on_learner_joined(&self, core: &mut Core, link: LinkId) {
        let Some((server, _)) = learner_on(&core.peer, link) else {
            return;
        };
        core.monitor.recorder.on_learner_joined(server);
        if let Some(old) = core.role.on_joined(server, link) {
            core.outbox.defer(Deferred::DropBacklog(old));
        }
    }

    /// Begins to serve in `epoch`, and defers the change of the pipeline's role. `upstream` is a
    /// learner's link, and `None` on the leader.
    ///
    /// Two kinds of learner serve no clients. An observer that has connected to the leader only
    /// because no follower accepted the connection closes the link, and tries the followers again.
    /// A learner whose tree differs from that of most members keeps the link.
    pub(super) fn serve(&self, core: &mut Core, epoch: Epoch, upstream: Option<LinkId>) {
        core.left_at = None;

        if let Some(link) = upstream
            && core.peer.is_observer()
            && self.links.end_visit()
        {
            tracing::info!("leaving the leader, to look for a follower that serves observers");
            return self.links.close(link);
        }
        if core.peer.withholds_tree() {
            return tracing::warn!("not serving clients: most members have another tree");
        }

        let status = core.peer.status();
        let leader = core.peer.leader().unwrap_or(self.settings.id);
        self.hand_overs.on_serving(leader, epoch);
        self.check_exclusion(core);
        core.monitor.on_serving(&core.peer, epoch);

        if matches!(status, Status::Observing(_)) {
            self.set_append_mode(core, AppendMode::NoFsync);
        }
        core.extensions.serve(&core.peer, &mut core.outbox);
        self.listen(core);

        let peer = &core.peer;
        let outbox = &mut core.outbox;
        outbox.defer(Deferred::ServingPeriod(ServingPeriod {
            epoch,
            fenced_since: peer.fenced_since(),
            is_relayed: peer.is_observer() && self.settings.observer_master_port.is_some(),
        }));
        outbox.defer(match upstream {
            None => Deferred::Lead(epoch),
            Some(link) => Deferred::Learn(epoch, status, link),
        });
    }

    /// Switches the pipeline to the role of the leader, and closes the sessions that were restored
    /// from a backup. This is the deferred half of [`QuorumPeer::serve`] on a leader.
    pub(super) fn lead(&self, epoch: Epoch) {
        self.records.mark_tree_exact();
        self.overwrite_config_znode();
        self.publish_members();

        self.core.lock().sessions.restore_gate();
        self.replica.set_role(NewRole::Leading(epoch));

        if let Some(ending) = self.records.end_restored_sessions()
            && let DriverRole::Leading { restored, .. } = &mut self.core.lock().role
        {
            *restored = Some(ending);
        }

        self.log_serving("the leader");
    }

    /// Switches the pipeline to the role of a learner, whose requests go to the link `upstream`.
    /// This is the deferred half of [`QuorumPeer::serve`] on a follower or an observer.
    pub(super) fn learn(&self, epoch: Epoch, status: Status, upstream: LinkId) {
        self.records.mark_tree_exact();
        self.forwarding.start(status, upstream);
        self.overwrite_config_znode();

        self.core.lock().sessions.restore_gate();
        self.replica.set_role(NewRole::Learner(epoch));
        // The leader's sessions now apply, not those from the backup.
        self.records.forget_restore();

        let role = match self.core.lock().peer.status() {
            Status::Following(leader) => format!("a follower of server {leader}"),
            Status::Observing(leader) => format!("an observer of server {leader}"),
            // The leader was lost in the meantime. The next `Became` handles that.
            Status::Looking | Status::Leading => return,
        };
        self.log_serving(&role);
    }

    /// Overwrites the config znode with the committed configuration. The tree's own copy is not
    /// trusted, because a snapshot may come from a server with different formatting.
    fn overwrite_config_znode(&self) {
        let committed = self.core.lock().peer.committed_config().clone();
        self.replica.set_configuration(&committed);
    }

    /// Passes the membership to the leader's prep stage. Later changes are passed under the same
    /// lock.
    fn publish_members(&self) {
        let core = self.core.lock();
        let id = self.settings.id;
        let limits = self.settings.change_limits;
        let mut members = Members::new(id, limits, is_quorum, core.peer.committed_config());
        members.set_synced(core.peer.synced_followers());
        self.replica.set_members(members);
    }

    /// Logs one line with the new role and the addresses.
    fn log_serving(&self, role: &str) {
        if let Some(listeners) = self.listeners.get() {
            tracing::info!("serving as {role}: {listeners}");
        }
    }

    /// Passes a changed configuration on to the election port, the prep stage, the port for
    /// learners and the client ports. `new` is the committed configuration, and `seen` the last
    /// proposed one.
    pub(super) fn configure(&self, core: &mut Core, new: &Membership, seen: Option<&Membership>) {
        self.election.net.reconfigure(new, seen);
        core.monitor.recorder.on_configured(new);
        self.replica.change_members(&|members| members.commit(new));
        self.listen(core);
        core.extensions.update(&core.peer, &mut core.outbox);
        core.outbox.defer(Deferred::MoveClientPorts);
    }

    /// Moves the client ports to the addresses in the committed configuration.
    pub(super) fn move_client_ports(&self) {
        let own = self.core.lock().peer.own_line().cloned();
        if let (Some(listeners), Some(own)) = (self.listeners.get(), own) {
            listeners.follow(&own);
        }
    }

    /// Restarts the timer after which a looking member begins read-only mode, if that mode is
    /// enabled. Corresponds to the part of Java's `QuorumPeer.run` that starts a
    /// `ReadOnlyZooKeeperServer`.
    ///
    /// If the last role has ended because other members fell silent, the grace period begins only
    /// `syncLimit` after that end, because Java would have noticed the silence that much later.
    fn restart_read_only_timer(&self, core: &mut Core) {
        if let DriverRole::Looking { read_only_timer } = &mut core.role
            && let Some(grace) = self.settings.read_only_after
        {
            let until_sync_limit = match core.left_at {
                Some(at) if core.peer.role_timed_out() => {
                    self.settings.sync_limit.saturating_sub(at.elapsed())
                }
                _ => Duration::ZERO,
            };

            let member = self.feed.member();
            *read_only_timer = Some(Task(self.feed.spawn(async move {
                tokio::time::sleep(until_sync_limit + grace).await;
                member.begin_read_only();
            })));
        }
    }

    /// Starts read-only mode, if the member is still looking. Without a leader the commit point is
    /// unknown, so this applies only what was recorded as committed, possibly before a restart. A
    /// log that has come without such a record is applied completely, as in Java. If a leader then
    /// lacks its end, the member takes a snapshot.
    pub(crate) fn begin_read_only(&self) {
        let committed = self
            .records
            .epochs
            .read(Epochs::committed)
            .max(self.records.unmarked_log_end);

        let mut core = self.core.lock();
        let is_tree_unusable = !core.peer.has_tree()
            || core.peer.exclusion().is_some()
            || core.peer.voter_with_data().is_some();
        if is_tree_unusable {
            // The tree is still being loaded after an interrupted snapshot, is foreign, or is empty
            // beside a voter with data, so try again later.
            self.restart_read_only_timer(&mut core);
        } else if core.peer.status() == Status::Looking && !core.peer.withholds_tree() {
            if let Some(committed) = committed {
                self.step(&mut core, Input::WasCommitted(committed));
            }
            core.outbox.defer(Deferred::ServeReadOnly);
        }

        self.finish(core);
    }

    /// Switches the pipeline to read-only mode, unless this member has lost its data or has only a
    /// fuzzy snapshot. This is the deferred half of [`QuorumPeer::begin_read_only`].
    pub(crate) fn serve_read_only(&self) {
        if self.core.lock().peer.record().standing.is_lost() {
            tracing::warn!("not serving read-only: this member has lost its data");
            return;
        }
        if self.records.epochs.read(Epochs::is_fuzzy) {
            tracing::warn!(
                "not serving read-only: the synchronisation with the last leader is incomplete"
            );
            return;
        }

        self.replica.set_role(NewRole::ReadOnly);
        if self.context.role() != context::PipelineRole::ReadOnly {
            return;
        }

        tracing::info!("Read-only server started");
        self.log_serving("a read-only server, as there is no leader");
    }

    /// Updates the alarm about this server's own data, and ends read-only mode if that data is
    /// foreign, or if this server is empty beside a voter with data.
    pub(super) fn check_exclusion(&self, core: &mut Core) {
        let is_foreign = core.monitor.report_exclusion(&core.peer);
        let is_tree_unusable = is_foreign || core.peer.voter_with_data().is_some();
        if is_tree_unusable
            && self.context.role() == context::PipelineRole::ReadOnly
            && core.peer.status() == Status::Looking
        {
            core.outbox.defer(Deferred::Became(Status::Looking));
            self.restart_read_only_timer(core);
        }
    }
}

/// Returns for how long the clients had been waiting for a silent leader or quorum when the role
/// ended, without the time that already counts as an outage. `None` if this member was not serving,
/// or if no silence came before the end.
fn silence_before(end: &RoleEnd, core: &mut Core) -> Option<Duration> {
    let of_leader = core.peer.take_leader_silence();
    let recorder = &core.monitor.recorder;
    let silence = match (recorder.serving()?, end) {
        (Status::Leading, RoleEnd::NoContact(_)) => core.now - core.sessions.contact()?,
        _ => of_leader?,
    };
    Some(recorder.uncounted_part(silence))
}

fn learner_on(peer: &Peer, link: LinkId) -> Option<(ServerId, LearnerStatus)> {
    let learner = peer.learners().into_iter().find(|one| one.link == link)?;
    Some((learner.server?, learner))
}
