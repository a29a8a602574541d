//! A member of an ensemble: its current role, and the state that outlives roles.
//!
//! Must not know how a role works. Only this module ends a role and starts the next. In between it
//! waits for all disk writes to complete, so that each role starts with a stable log
//! (ZOOKEEPER-4712). Corresponds to Java's `QuorumPeer`.
//!
//! A function that returns `Err(End)` ends the role: [`Peer::step`] passes that value to
//! `end_role`.

mod backlog;
mod foreign;
mod hand_over;
mod tree_check;
mod voters;

use std::collections::BTreeMap;
use std::time::Duration;

use backlog::DiskLag;
use base::ids::{Epoch, ServerId, Zxid};
use base::time::PeerTime;
use proto::additions::identity::MemberRecord;
use proto::additions::standing::Fetch;
use proto::additions::trailer::MemberSummary;
use proto::election::PeerState;
use proto::membership::{Membership, ServerLine};
use proto::quorum::PacketKind;
use tree_check::TreeChecker;
pub use tree_check::TreeVerdict;

use crate::ballot::ElectionMessage;
use crate::configs::PeerMemberships;
use crate::disk::Disk;
use crate::election::{Candidacy, Election, ElectionCtx, ElectionSettings, Outcome};
use crate::errors::{Cause, EpochNotAccepted};
use crate::heartbeat::FailureDetector;
use crate::leader::{Leader, Requester};
use crate::learner::Learner;
use crate::learner_link::{LearnerLink, syncs_under_way};
use crate::learner_master::LearnerMaster;
use crate::role::{End, RoleCtx, RoleEnd};
use crate::vote::Vote;
use crate::{
    DataDirHealth, Durable, Input, LearnerStatus, LogShape, Mark, Output, PeerConfig, Status,
    SyncKind, Write, recovery,
};

/// One server's part in the protocol.
#[derive(Debug)]
pub struct Peer {
    config: PeerConfig,
    disk: Disk,
    disk_lag: DiskLag,
    configs: PeerMemberships,
    election: Election,
    detector: FailureDetector,
    trees: TreeChecker,
    role: PeerRole,
    status: Status,
    /// The leader that this server lost before the next election.
    former_leader: Option<ServerId>,
    /// Why the previous role ended, until the driver takes the reason.
    last_end: Option<RoleEnd>,
    /// For how long the leader had been silent then, until the driver takes that time.
    leader_silence: Option<Duration>,
    /// The highest epoch that another server is known to have accepted.
    accepted_elsewhere: Epoch,
    /// When this server last stepped down, and the cooldown before the next step-down.
    stepped_down: Option<(PeerTime, Duration)>,
    /// How often this server gave up leading because a voter that had elected it went back to
    /// LOOKING.
    aborted_leaderships: u64,
    /// How often this server started leading since it last served.
    attempts: u32,
    /// The listed servers whose last notification was foreign, with that notification's trailer.
    foreign: BTreeMap<ServerId, MemberSummary>,
    /// While this server abstains: a server of an ensemble that succeeds this one, and until when
    /// it counts as heard.
    superseded_by: Option<(ServerId, PeerTime)>,
    /// In a role that began with a hand-over: by when the successor has to start an epoch.
    successor_due: Option<PeerTime>,
    is_stopping: bool,
    data_dir: DataDirHealth,
}

/// The latest notification of each server, kept while this server can take no part in an election.
type DeferredNotifications = BTreeMap<ServerId, ElectionMessage>;

/// How long a leader that stepped down stays out of the election.
const STEP_DOWN_PAUSE: Duration = Duration::from_secs(2);
/// How long a member that has just started stays out of an election of Java voters: about as long
/// as a JVM starts.
const JAVA_START_PAUSE: Duration = Duration::from_secs(1);
/// The initial and the maximum cooldown before a leader steps down again.
const COOLDOWN_MIN: Duration = Duration::from_secs(30);
const COOLDOWN_MAX: Duration = Duration::from_mins(10);

/// The cooldown that applies if the server steps down now and is re-elected. `None` during the
/// previous cooldown: the other disks are probably full as well, and leadership should not flap.
fn step_down_cooldown(before: Option<(PeerTime, Duration)>, now: PeerTime) -> Option<Duration> {
    match before {
        Some((at, pause)) if now < at + pause => None,
        Some((at, pause)) if now < at + pause + COOLDOWN_MAX => Some((2 * pause).min(COOLDOWN_MAX)),
        _ => Some(COOLDOWN_MIN),
    }
}

/// What this server is doing, with the state that exists only meanwhile.
#[derive(Debug)]
enum PeerRole {
    /// Waiting for the previous role's disk writes. Notifications are deferred until they complete.
    AwaitingDisk(NextRole, DeferredNotifications),
    /// Waiting to give the other servers time to elect a leader.
    Pausing(PeerTime, DeferredNotifications),
    Looking,
    Leading(Leader),
    Learning(Learner),
    Stopped,
}

impl PeerRole {
    /// The leader, or the part of a follower that serves observers.
    fn master(&self) -> Option<&dyn LearnerMaster> {
        match self {
            PeerRole::Leading(leader) => Some(leader),
            PeerRole::Learning(learner) => Some(learner.observers.as_ref()?),
            _ => None,
        }
    }

    fn master_mut(&mut self) -> Option<&mut dyn LearnerMaster> {
        match self {
            PeerRole::Leading(leader) => Some(leader),
            PeerRole::Learning(learner) => Some(learner.observers.as_mut()?),
            _ => None,
        }
    }
}

/// What follows once the previous role's disk writes have completed.
#[derive(Clone, Debug, PartialEq, Eq)]
enum NextRole {
    /// Start an election.
    Look,
    /// Start an election after this pause.
    LookIn(Duration),
    /// Rejoin this leader, and request a snapshot.
    Resync(ServerId),
    /// Join the leader that a reconfiguration has named.
    Designated(ServerId),
    /// Join the successor of a planned hand-over.
    HandedOver(ServerId),
}

impl leases::Voters for Peer {
    fn is_quorum(&self, has: &dyn Fn(ServerId) -> bool) -> bool {
        self.configs.met(has)
    }
}

impl Peer {
    /// Creates a peer in the LOOKING state. Nothing happens before the first [`Peer::step`].
    pub fn new(now: PeerTime, config: PeerConfig, durable: Durable) -> Peer {
        let is_declared_new = durable.is_declared_new;
        let disk = Disk::new(durable);
        let configs = PeerMemberships::new(
            config.id,
            config.reconfig_enabled,
            config.committed.clone(),
            config.last_seen.clone(),
        );

        let settings = ElectionSettings {
            id: config.id,
            min_notification: config.min_notification,
            max_notification: config.max_notification,
            finalize_wait: config.finalize_wait,
            reconfig_enabled: config.reconfig_enabled,
            is_declared_new,
        };
        let election = Election::new(
            settings,
            candidacy(&disk),
            configs.committed(),
            configs.newer(),
        );

        Peer {
            config,
            disk,
            disk_lag: DiskLag::None,
            configs,
            election,
            detector: FailureDetector::new(now),
            trees: TreeChecker::default(),
            // The pause has already expired, so the first step starts the election.
            role: PeerRole::Pausing(now, DeferredNotifications::new()),
            status: Status::Looking,
            former_leader: None,
            last_end: None,
            leader_silence: None,
            accepted_elsewhere: Epoch::ZERO,
            stepped_down: None,
            aborted_leaderships: 0,
            attempts: 0,
            foreign: BTreeMap::new(),
            superseded_by: None,
            successor_due: None,
            is_stopping: false,
            data_dir: DataDirHealth::Works,
        }
    }

    /// Notes that the disk has no space to extend the log. The next leader is asked for a snapshot:
    /// its tree may have shrunk, and installing the snapshot deletes the old tree and log.
    pub fn mark_log_out_of_space(&mut self) {
        self.disk.mark_log_out_of_space();
    }

    pub fn is_log_out_of_space(&self) -> bool {
        self.disk.is_log_out_of_space()
    }

    /// Handles an input at time `now`, and appends the resulting actions to `out`. Time never goes
    /// backwards.
    pub fn step(&mut self, now: PeerTime, input: Input, out: &mut Vec<Output>) {
        let versions = self.config_versions();
        let taken = self.handle_input(now, input, out);
        let handed_over = taken.and_then(|()| self.advance_hand_over(now, out));
        self.watch_disk_lag(now, self.config.sync_limit, out);

        // The input, a hand-over or a stalled disk may each end the role.
        if let Err(end) = handed_over.and_then(|()| self.leave_if_stalled()) {
            if let PeerRole::Learning(learner) = &self.role {
                self.leader_silence = learner.silence(now, &self.config);
            }
            self.end_role(end, out);
        }

        self.proceed_once_disk_is_idle(now, out);
        self.disk.assert_order();

        if self.config_versions() != versions {
            self.update_election_configs();
        }
        if let PeerRole::Leading(leader) = &mut self.role
            && std::mem::take(&mut leader.links_changed)
        {
            out.push(Output::Synced(self.synced_followers()));
        }

        // Serving ends a series of failed attempts to lead, an abstention, and a recovery.
        if let Some(epoch) = self.serving() {
            self.election.on_serving(epoch);
            self.attempts = 0;
            self.superseded_by = None;
            if self.disk.record().is_recovering {
                self.disk
                    .update_record(|record| record.is_recovering = false, out);
            }
        }
    }

    /// Handles the inputs that concern the whole peer, and passes the others to the current role.
    fn handle_input(
        &mut self,
        now: PeerTime,
        input: Input,
        out: &mut Vec<Output>,
    ) -> Result<(), End> {
        match input {
            Input::Tick => return self.tick(now, out),
            Input::Notification(from, notification) => {
                return self.on_notification(now, from, notification.into(), out);
            }
            Input::WasCommitted(zxid) => {
                if self.disk.has_tree() && self.disk.log().contains(zxid) {
                    self.disk.commit(zxid, out);
                }
            }
            Input::Recovered(identity, unused_at) => {
                if !matches!(self.role, PeerRole::Stopped) {
                    return recovery::yield_to(identity, unused_at, &mut self.disk);
                }
            }
            Input::Purged(zxid) => self.disk.purge(zxid),
            Input::FarBehind(zxid) => self.disk.note_far_behind(zxid),
            Input::OutOfSpace => return self.step_down(now, Cause::DiskFull, out),
            Input::CompareTrees { may_repair } => return self.compare_trees(now, may_repair, out),
            Input::TreeMeasured(zxid, digest) => {
                return self.on_tree_measured(now, zxid, digest, out);
            }
            Input::Packet(link, packet) if packet.kind == PacketKind::TREECHECK => {
                return self.on_tree_check_packet(now, link, &packet, out);
            }
            Input::HandOver { to, ticket } => {
                self.request_hand_over(now, to, Requester { link: None, ticket }, out);
            }
            Input::BacklogFull => self.watch_disk_lag(now, backlog::BLOCKING_MAX, out),
            Input::DataDir(health) => self.on_data_dir_health(now, health, out),
            Input::Stopping => self.hand_over_before_stop(now, out),
            Input::Packet(link, packet) if packet.kind == PacketKind::HANDOVER => {
                return self.on_hand_over_packet(now, link, &packet, out);
            }
            Input::Accepted(link) if self.withholds_tree() => out.push(Output::Close(link)),
            Input::Persisted(mark) => return self.on_persisted(now, mark, out),
            input => return self.dispatch_to_role(now, input, out),
        }
        Ok(())
    }

    /// Handles a notification from the election port. One from a foreign member is dropped. Any
    /// other goes to the election, and the current role is told if a voter is LOOKING. A learner
    /// then doubts a silent leader sooner. A leader that still collects epochs waits less if the
    /// voter has withdrawn its vote, and gives up if `epoch_wait_max` has passed.
    fn on_notification(
        &mut self,
        now: PeerTime,
        from: ServerId,
        mut message: ElectionMessage,
        out: &mut Vec<Output>,
    ) -> Result<(), End> {
        if !self.filter_foreign(now, from, &mut message, out)? {
            return Ok(());
        }

        let is_looking = message.state == PeerState::Looking;
        let round = message.round;
        let ballot = message.ballot;
        self.pass_to_election(now, from, message, out);

        if is_looking && self.configs.quorum().is_voter(from) {
            let is_later_round = round > self.election.decided_round();
            if let (PeerRole::Learning(learner), ctx) = self.role_and_ctx(now, out) {
                learner.on_other_voter_looking(is_later_round, &ctx);
            }
        }

        if is_looking && self.election.was_decided_by(from) {
            let is_withdrawn = ballot.vote() != self.election.vote();
            if let (PeerRole::Leading(leader), ctx) = self.role_and_ctx(now, out) {
                if is_withdrawn {
                    leader.on_vote_withdrawn(now);
                }
                let goes_on = leader.on_voter_looking(from, &ctx);
                self.aborted_leaderships += u64::from(goes_on.is_err());
                return goes_on;
            }
        }
        Ok(())
    }

    /// Steps down, if the followers form a quorum and no cooldown applies.
    fn step_down(&mut self, now: PeerTime, why: Cause, out: &mut Vec<Output>) -> Result<(), End> {
        let Some(pause) = step_down_cooldown(self.stepped_down, now) else {
            return Ok(());
        };

        let (role, ctx) = self.role_and_ctx(now, out);
        match role {
            PeerRole::Leading(leader) if leader.has_quorum_without_self(&ctx) => {
                self.stepped_down = Some((now, pause));
                Err(End::StepDown(why))
            }
            _ => Ok(()),
        }
    }

    /// Ends an abstention that has timed out, and lets the role or the election check its timers.
    fn tick(&mut self, now: PeerTime, out: &mut Vec<Output>) -> Result<(), End> {
        self.end_abstention_if(|_, until| until <= now, now, out);

        let (role, mut ctx) = self.role_and_ctx(now, out);
        match role {
            PeerRole::Leading(leader) => leader.tick(&mut ctx),
            PeerRole::Learning(learner) => learner.tick(&mut ctx),
            PeerRole::Looking => {
                let outcome = self
                    .election
                    .on_time(&mut election_ctx(now, &self.disk, out));
                self.start_role_if_decided(now, outcome, out);
                Ok(())
            }
            PeerRole::AwaitingDisk(..) | PeerRole::Pausing(..) | PeerRole::Stopped => Ok(()),
        }
    }

    /// Records a completed disk write, and lets the role send what was waiting for that write.
    fn on_persisted(
        &mut self,
        now: PeerTime,
        mark: Mark,
        out: &mut Vec<Output>,
    ) -> Result<(), End> {
        let history_before = self.disk.own_history();
        self.disk.on_persisted(mark);
        self.announce_record_after(now, mark, history_before, out);
        if let Mark::Snapshot(_) = mark {
            self.trees.on_tree_replaced();
        }

        let (role, mut ctx) = self.role_and_ctx(now, out);
        match role {
            PeerRole::Leading(leader) => leader.on_persisted(mark, &mut ctx),
            PeerRole::Learning(learner) => learner.on_persisted(mark, &mut ctx),
            _ => Ok(()),
        }
    }

    /// Passes an input about links or proposals to the leader or the learner. Such an input may
    /// arrive after its role has ended. A new link is then closed, and anything else is ignored.
    fn dispatch_to_role(
        &mut self,
        now: PeerTime,
        input: Input,
        out: &mut Vec<Output>,
    ) -> Result<(), End> {
        let (role, mut ctx) = self.role_and_ctx(now, out);
        let ctx = &mut ctx;
        if let Input::Down(link) = input {
            ctx.tell_leases(leases::Input::Left(link));
        }

        match (role, input) {
            (PeerRole::Leading(leader), Input::Accepted(link)) => leader.on_accepted(link, ctx),
            (PeerRole::Leading(leader), Input::Packet(link, packet)) => {
                return leader.on_packet(link, packet, ctx);
            }
            (PeerRole::Leading(leader), Input::Heard(link)) => leader.on_bytes_read(link, now),
            (PeerRole::Leading(leader), Input::Unread(link)) => leader.on_bytes_unread(link, now),
            (PeerRole::Leading(leader), Input::Down(link)) => {
                return leader.on_link_down(link, ctx);
            }
            (PeerRole::Leading(leader), Input::Propose(txns)) => return leader.propose(txns, ctx),
            (PeerRole::Leading(leader), Input::Sync(link, after)) => {
                leader.on_learner_sync(link, after, ctx)
            }
            (PeerRole::Leading(leader), Input::SyncHere(after)) => leader.on_local_sync(after, ctx),
            (PeerRole::Leading(leader), Input::PrepPaused(last)) => leader.on_prep_paused(last),
            (PeerRole::Learning(learner), Input::Connected(to, link)) => {
                learner.on_connected(to, link, ctx);
            }
            (PeerRole::Learning(learner), Input::Unreachable(to)) => {
                return learner.on_unreachable(to);
            }
            (PeerRole::Learning(learner), Input::Packet(link, packet)) => {
                return learner.on_packet(link, packet, ctx);
            }
            (PeerRole::Learning(learner), Input::Heard(link)) => learner.on_bytes_read(link, ctx),
            (PeerRole::Learning(learner), Input::Unread(link)) => {
                learner.on_bytes_unread(link, now)
            }
            (PeerRole::Learning(learner), Input::Synced(observer)) => {
                learner.on_observer_sync_response(observer, ctx)
            }
            (PeerRole::Learning(learner), Input::Down(link)) => {
                return learner.on_link_down(link, ctx);
            }
            (PeerRole::Learning(learner), Input::Accepted(link)) => learner.on_accepted(link, ctx),
            (role, Input::Sent(link)) => {
                if let Some(master) = role.master_mut() {
                    master.on_transfer_sent(link, now);
                }
            }
            (role, Input::SentSnapshot(link, of)) => {
                if let Some(master) = role.master_mut() {
                    master.on_snapshot_sent(link, of, ctx);
                }
            }
            (_, Input::Accepted(link) | Input::Connected(_, link)) => {
                ctx.out.push(Output::Close(link));
            }
            _ => {}
        }
        Ok(())
    }

    /// Borrows the current role, together with the state that the role may use.
    fn role_and_ctx<'a>(
        &'a mut self,
        now: PeerTime,
        out: &'a mut Vec<Output>,
    ) -> (&'a mut PeerRole, RoleCtx<'a>) {
        let ctx = RoleCtx {
            now,
            config: &self.config,
            disk: &mut self.disk,
            configs: &mut self.configs,
            detector: &mut self.detector,
            out,
        };
        (&mut self.role, ctx)
    }

    /// Passes a notification to the election, and starts the role if that decides the election.
    /// Between roles the notification is kept for later.
    ///
    /// The notification may also show that this server has lost data, or bring a newer
    /// configuration. If the members change, the election starts again.
    fn pass_to_election(
        &mut self,
        now: PeerTime,
        from: ServerId,
        message: ElectionMessage,
        out: &mut Vec<Output>,
    ) {
        // A server that has just started must not disturb Java voters that are about to decide.
        if self.election.is_late_for_java(from, &message) {
            self.election.pause();
            self.role = PeerRole::Pausing(now + JAVA_START_PAUSE, DeferredNotifications::new());
        }

        if let PeerRole::AwaitingDisk(_, deferred) | PeerRole::Pausing(_, deferred) = &mut self.role
        {
            // Anyone can claim to be a new server, so only notifications from listed servers are
            // kept. A new server will resend its notification.
            if self.configs.lists(from) {
                deferred.insert(from, message);
            }
            return;
        }

        self.learn_who_had_data(from, &message, out);

        let ctx = &mut election_ctx(now, &self.disk, out);
        let mut outcome = self.election.on_notification(from, &message, ctx);

        if let Some(Outcome::NewerConfig(config)) = outcome {
            let before = self.configs.committed().clone();
            self.configs.commit(config, &mut self.disk, out);
            self.update_election_configs();
            let has_same_members = before.has_same_members(self.configs.committed());
            if matches!(self.role, PeerRole::Looking) && !has_same_members {
                self.election.reset();
                self.look_for_leader(now, out);
            }

            // The vote in this notification still counts. The sender would resend the vote only
            // after a backoff.
            let ctx = &mut election_ctx(now, &self.disk, out);
            outcome = self.election.on_notification(from, &message, ctx);
        }

        self.start_role_if_decided(now, outcome, out);
    }

    fn update_election_configs(&mut self) {
        let committed = self.configs.committed();
        let newer = self.configs.newer();
        self.election.set_configs(committed, newer);
    }

    fn config_versions(&self) -> (Zxid, Zxid) {
        let configs = &self.configs;
        (configs.committed().version, configs.last_seen().version)
    }

    fn look_for_leader(&mut self, now: PeerTime, out: &mut Vec<Output>) {
        assert!(self.disk.has_tree(), "an election without a tree");
        self.role = PeerRole::Looking;
        let former_leader = self.former_leader.take();

        let own = Candidacy {
            abstains: self.superseded_by.is_some(),
            ..candidacy(&self.disk)
        };
        let ctx = &mut election_ctx(now, &self.disk, out);
        self.election.look_for_leader(own, former_leader, ctx);
    }

    fn start_role_if_decided(
        &mut self,
        now: PeerTime,
        outcome: Option<Outcome>,
        out: &mut Vec<Output>,
    ) {
        if let Some(Outcome::Decided(status)) = outcome {
            self.become_role(now, status, Fetch::Difference, out);
            let ctx = &mut election_ctx(now, &self.disk, out);
            self.election.announce_to_lost_voters(ctx);
        }
    }

    /// Starts to lead, or to join a leader. With [`Fetch::Snapshot`], a learner requests a snapshot
    /// even if its log could be continued.
    fn become_role(&mut self, now: PeerTime, status: Status, fetch: Fetch, out: &mut Vec<Output>) {
        assert!(self.disk.has_tree(), "a new role without a tree");
        self.status = status;
        out.push(Output::Became(status));

        let floor = self.accepted_elsewhere;
        let attempts = self.attempts;
        let quorum_rule = self.election.quorum_rule();
        self.attempts = attempts.saturating_add(u32::from(status == Status::Leading));

        let (_, mut ctx) = self.role_and_ctx(now, out);
        let role = match status {
            Status::Leading => {
                let mut leader = Leader::new(floor, attempts, quorum_rule, &mut ctx);
                leader.advance(&mut ctx);
                PeerRole::Leading(leader)
            }
            Status::Following(leader) | Status::Observing(leader) => {
                PeerRole::Learning(Learner::new(leader, fetch, &mut ctx))
            }
            Status::Looking => return,
        };
        self.role = role;
    }

    /// Ends the role, closes its links, and decides what follows: an election, a pause, or a known
    /// leader. That next step begins when the disk is idle.
    fn end_role(&mut self, end: End, out: &mut Vec<Output>) {
        let role = std::mem::replace(&mut self.role, PeerRole::Stopped);
        self.former_leader = match &role {
            PeerRole::Learning(learner) if learner.serving().is_some() => Some(learner.leader()),
            _ => None,
        };
        self.last_end = Some(end.summary(self.detector.role_timed_out));
        if let (PeerRole::Leading(_), End::Look(_) | End::NoContact(_)) = (&role, &end) {
            self.election
                .yield_after_failures(self.attempts, &self.config);
        }

        let next = match (&role, end) {
            (PeerRole::Learning(learner), End::Resync(_)) => NextRole::Resync(learner.leader()),
            (_, End::Look(_) | End::NoContact(_) | End::Resync(_)) => {
                if self.configs.is_observer() {
                    NextRole::LookIn(self.config.observer_election_delay)
                } else {
                    NextRole::Look
                }
            }
            (_, End::LookLater(_)) => NextRole::LookIn(self.config.min_notification),
            // The network may return at any moment, so this server takes part in the election, but
            // not as a candidate.
            (_, End::StepDown(_)) if self.detector.role_timed_out => {
                self.election.yield_after_silence();
                NextRole::Look
            }
            (_, End::StepDown(_)) => NextRole::LookIn(STEP_DOWN_PAUSE),
            (_, End::Outdated(epoch)) => {
                self.accepted_elsewhere = self.accepted_elsewhere.max(epoch);
                NextRole::Look
            }
            // The successor must not count on this server for a quorum.
            (PeerRole::Leading(_), End::Designated(_))
                if self.is_stopping || self.data_dir == DataDirHealth::Hangs =>
            {
                NextRole::LookIn(STEP_DOWN_PAUSE)
            }
            (PeerRole::Leading(old), End::Designated(leader)) if old.has_announced_successor() => {
                NextRole::HandedOver(leader)
            }
            (_, End::Designated(leader)) => NextRole::Designated(leader),
            (_, End::HandedOver(leader)) => NextRole::HandedOver(leader),
        };

        out.push(Output::Leases(leases::Input::RoleEnded));
        match role {
            PeerRole::Leading(leader) => leader.close(out),
            PeerRole::Learning(learner) => learner.close(&mut self.disk, out),
            _ => {}
        }

        self.disk.drop_sync_responses();
        self.trees.on_role_end();
        self.status = Status::Looking;
        out.push(Output::Became(Status::Looking));
        self.election.pause();
        self.role = PeerRole::AwaitingDisk(next, DeferredNotifications::new());
    }

    /// Starts the next role or the election, once any pause is over and all disk writes have
    /// completed. Then handles the notifications that were deferred meanwhile.
    fn proceed_once_disk_is_idle(&mut self, now: PeerTime, out: &mut Vec<Output>) {
        if let PeerRole::Pausing(until, deferred) = &mut self.role
            && *until <= now
        {
            self.role = PeerRole::AwaitingDisk(NextRole::Look, std::mem::take(deferred));
        }

        let PeerRole::AwaitingDisk(..) = &self.role else {
            return;
        };
        // Votes and promises must rest only on what is durable, so the backlog is written first (P1
        // and P2). If the log ends in a later epoch than `currentEpoch`, `check_or_repair_epoch`
        // starts one more write to repair that, or stops the server if that epoch was never
        // accepted.
        if !self.disk.is_idle() || !self.check_or_repair_epoch(out) {
            return;
        }

        let role = std::mem::replace(&mut self.role, PeerRole::Stopped);
        let PeerRole::AwaitingDisk(next, deferred) = role else {
            return;
        };
        // The successor of a planned hand-over may have died, so an election follows if it starts
        // no epoch in time.
        self.successor_due =
            matches!(next, NextRole::HandedOver(_)).then(|| now + self.config.hand_over_limit());
        match next {
            // A former leader pauses so that the others elect a leader without it. The pause is
            // also an observer's election delay, and a learner's backoff from a leader that it
            // cannot join.
            NextRole::LookIn(pause) => {
                self.role = PeerRole::Pausing(now + pause, deferred);
                return;
            }
            NextRole::Look => self.look_for_leader(now, out),
            NextRole::Resync(leader) => {
                // This server rejoins the same leader, and requests a snapshot. The end of the role
                // has paused the election, which must be settled again to tell LOOKING servers who
                // leads.
                let status = self.status_under(leader);
                self.election.settle_on_last_leader(status);
                self.become_role(now, status, Fetch::Snapshot, out);
            }
            NextRole::Designated(leader) | NextRole::HandedOver(leader) => {
                // No election took place, so this server makes up the vote that it reports to
                // LOOKING servers. The epoch is unknown until this server serves, when
                // `Election::on_serving` sets it.
                let vote = Vote {
                    leader,
                    zxid: self.disk.log().last(),
                    round: self.election.decided_round(),
                    peer_epoch: Epoch(-1),
                };
                // The election gets the current configurations, which a reconfiguration may just
                // have changed.
                self.update_election_configs();
                let status = self.status_under(leader);
                self.election.settle_on_successor(vote, status);
                self.become_role(now, status, Fetch::Difference, out);
            }
        }

        for (from, message) in deferred {
            self.pass_to_election(now, from, message, out);
        }

        // A deferred notification may have shown this server to be stale, which ends the new role
        // without a disk write. No input would follow. The server has no vote then, so that cannot
        // happen twice.
        self.proceed_once_disk_is_idle(now, out);
    }

    /// The role that this server has if `leader` leads.
    fn status_under(&self, leader: ServerId) -> Status {
        if leader == self.config.id {
            Status::Leading
        } else if self.configs.is_observer() {
            Status::Observing(leader)
        } else {
            Status::Following(leader)
        }
    }

    /// Returns true if the current epoch fits the log. Otherwise starts the write that repairs the
    /// epoch, or stops the server.
    ///
    /// A log with a transaction of some epoch also has that epoch's initial history. So the epoch
    /// was entered, even if a crash prevented the epoch file from being written. This does not hold
    /// for a server that has lost data.
    fn check_or_repair_epoch(&mut self, out: &mut Vec<Output>) -> bool {
        let last = self.disk.log().last().epoch();
        let disk = &mut self.disk;
        if last <= disk.current_epoch() || disk.standing().is_lost() {
            return true;
        }

        if last <= disk.accepted_epoch() {
            disk.write(Write::CurrentEpoch(last), out);
            return false;
        }

        let accepted = disk.accepted_epoch();
        self.role = PeerRole::Stopped;
        out.push(Output::Stop(EpochNotAccepted { last, accepted }));
        false
    }

    /// When the next [`Input::Tick`] is needed at the latest.
    pub fn deadline(&self) -> Option<PeerTime> {
        let of_role = self.role_deadline().into_iter();
        of_role.chain(self.successor_deadline()).min()
    }

    fn role_deadline(&self) -> Option<PeerTime> {
        match &self.role {
            PeerRole::AwaitingDisk(..) | PeerRole::Stopped => None,
            PeerRole::Pausing(until, _) => Some(*until),
            PeerRole::Looking => self.election.deadline(),
            PeerRole::Leading(leader) => Some(leader.deadline(&self.config)),
            PeerRole::Learning(learner) => learner.deadline(&self.config),
        }
    }

    /// The settings of this server's [`leases`] machine.
    pub fn lease_settings(&self, timeout_max: Duration, entries_max: usize) -> leases::Settings {
        let config = &self.config;
        leases::Settings {
            id: config.id,
            interval: config.heartbeat.map(|own| own.interval),
            tick: config.tick,
            timeout_max,
            entries_max,
        }
    }

    /// Whether this server stopped serving because other members fell silent, and has not served
    /// since.
    pub fn role_timed_out(&self) -> bool {
        self.detector.role_timed_out
    }

    /// Takes the time for which the leader had been silent when the previous role ended. `None` if
    /// no ping was missing.
    pub fn take_leader_silence(&mut self) -> Option<Duration> {
        self.leader_silence.take()
    }

    /// Whether a heartbeat is late. Only then does [`Input::Unread`] matter.
    pub fn is_contact_overdue(&self, contact: Option<PeerTime>, now: PeerTime) -> bool {
        let both = contact.zip(self.config.heartbeat);
        both.is_some_and(|(contact, heartbeat)| now >= contact + 2 * heartbeat.interval)
    }

    pub fn status(&self) -> Status {
        self.status
    }

    /// The server that leads, which may be this one. `None` while looking.
    pub fn leader(&self) -> Option<ServerId> {
        match self.status {
            Status::Looking => None,
            Status::Leading => Some(self.config.id),
            Status::Following(leader) | Status::Observing(leader) => Some(leader),
        }
    }

    /// Takes the reason why the previous role has ended. The driver logs it, because only the
    /// driver knows of pauses.
    pub fn take_role_end(&mut self) -> Option<RoleEnd> {
        self.last_end.take()
    }

    pub fn is_observer(&self) -> bool {
        self.configs.is_observer()
    }

    /// The epoch of the ensemble, if this server serves clients in it.
    pub fn serving(&self) -> Option<Epoch> {
        match &self.role {
            PeerRole::Leading(leader) => leader.serving(),
            PeerRole::Learning(learner) => learner.serving(),
            _ => None,
        }
    }

    /// The epoch since which every leader has logged a fence for each session that moved. `None` if
    /// the current leader logs none. Only meaningful while serving.
    pub fn fenced_since(&self) -> Option<Epoch> {
        self.disk.fenced_since
    }

    /// The accepted epoch, which may not be durable yet.
    pub fn accepted_epoch(&self) -> Epoch {
        self.disk.accepted_epoch()
    }

    pub fn current_epoch(&self) -> Epoch {
        self.disk.current_epoch()
    }

    /// What this server knows about its ensemble, which may not be durable yet.
    pub fn record(&self) -> &MemberRecord {
        self.disk.record()
    }

    /// The standing by which this server acts, which may differ from the one in the record.
    #[cfg(test)]
    pub(crate) fn standing(&self) -> proto::additions::standing::MemberStanding {
        self.disk.standing()
    }

    pub fn log(&self) -> &LogShape {
        self.disk.log()
    }

    /// The zxid of the last [`Output::Deliver`].
    pub fn delivered(&self) -> Zxid {
        self.disk.committed()
    }

    /// Whether the tree is in memory. False while the tree has made way for a snapshot: see
    /// [`Output::ReceiveSnapshot`].
    pub fn has_tree(&self) -> bool {
        self.disk.has_tree()
    }

    pub fn committed_config(&self) -> &Membership {
        self.configs.committed()
    }

    /// This server's line in the committed configuration.
    pub fn own_line(&self) -> Option<&ServerLine> {
        self.configs.committed().servers.get(&self.config.id)
    }

    pub fn last_seen_config(&self) -> &Membership {
        self.configs.last_seen()
    }

    /// How often this server gave up leading, before serving, because one of its voters went back
    /// to LOOKING.
    pub fn aborted_leaderships(&self) -> u64 {
        self.aborted_leaderships
    }

    /// The connected learners of a leader, or the connected observers of a follower.
    pub fn learners(&self) -> Vec<LearnerStatus> {
        self.role
            .master()
            .map_or(Vec::new(), LearnerMaster::learners)
    }

    /// The followers that have this leader's initial history.
    pub fn synced_followers(&self) -> Vec<ServerId> {
        let learners = self.learners().into_iter();
        let synced = learners.filter(|learner| learner.is_synced && !learner.is_observer);
        synced.filter_map(|learner| learner.server).collect()
    }

    /// Whether a learner is being synchronised from the log.
    pub fn needs_log(&self) -> bool {
        let master = self.role.master();
        master.is_some_and(|master| master.links().values().any(LearnerLink::needs_log))
    }

    /// The size of the proposals that a leader or an observer master holds in memory for its
    /// learners.
    pub fn proposal_bytes(&self) -> usize {
        self.role.master().map_or(0, LearnerMaster::proposal_bytes)
    }

    /// How many sync requests are pending at this leader.
    pub fn pending_sync_count(&self) -> usize {
        match &self.role {
            PeerRole::Leading(leader) => leader.pending_sync_count(),
            _ => 0,
        }
    }

    /// How many learners this server is synchronising in this way.
    pub fn syncs_under_way(&self, kind: SyncKind) -> u64 {
        let master = self.role.master();
        master.map_or(0, |master| syncs_under_way(master.links(), kind))
    }
}

fn candidacy(disk: &Disk) -> Candidacy {
    Candidacy {
        standing: disk.standing(),
        zxid: disk.log().last(),
        current_epoch: disk.current_epoch(),
        abstains: false,
    }
}

fn election_ctx<'a>(now: PeerTime, disk: &Disk, out: &'a mut Vec<Output>) -> ElectionCtx<'a> {
    ElectionCtx {
        now,
        summary: Some(disk.summary()),
        out,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn step_down_backs_off_when_all_disks_are_full() {
        let mut before = None;
        let mut times = Vec::new();
        for second in 0..4000 {
            let now = PeerTime::from_millis(1000 * second);
            if let Some(pause) = step_down_cooldown(before, now) {
                before = Some((now, pause));
                times.push(second);
            }
        }
        assert_eq!(
            times,
            [0, 30, 90, 210, 450, 930, 1530, 2130, 2730, 3330, 3930]
        );
        assert_eq!(
            step_down_cooldown(before, PeerTime::from_millis(10_000_000)),
            Some(Duration::from_secs(30))
        );
    }
}
