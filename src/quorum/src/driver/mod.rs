//! Steps the state machine, and passes each output to the part that executes the output.
//!
//! ```text
//! inputs, timer -> step -> execute -> outbox -> finish -> flush the links -> run_deferred
//!                  \______ under the core lock ______/
//! ```
//!
//! One lock, the core, guards the state machine and orders the outputs: packets are buffered on
//! their links and writes are queued for the log under the lock. Work that is slow or locks the
//! tree (applying, responding, changing roles) is deferred, and runs in the same order on the first
//! available thread.

mod combining_lock;
mod feed;
pub(crate) mod inputs;
mod order;
mod outbox;
pub(crate) mod roles;
mod shutdown;
mod timer;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use base::ids::{LinkId, Zxid};
use base::locks::MutexGuard;
use base::memory::Reservation;
use base::time::{self, AsMillis, Clock, PeerTime, WallTime};
pub(crate) use combining_lock::CombiningLock;
pub(crate) use feed::{DriverHandle, Task};
use order::ZxidOrder;
pub(crate) use outbox::{Deferred, Outbox};
use pipeline::{JobLength, Pipeline};
use proto::quorum::{PacketKind, QuorumPacket, Touch};
use telemetry::metrics::DetailedSummary;
use zab::{Input, Mark, Output, Peer, Status, Write};

use crate::QuorumPeer;
use crate::links::Links;
use crate::role::{DriverRole, Extensions, Sessions};
use crate::settings::Settings;
use crate::status::Monitor;
use crate::sync::streams::{self, History, Snapshot};

/// The state machine, and the state that changes in step with it.
pub(crate) struct Core {
    pub peer: Peer,
    pub role: DriverRole,
    pub outbox: Outbox,
    pub sessions: Sessions,
    pub extensions: Extensions,
    pub monitor: Monitor,
    order: ZxidOrder,
    /// The buffer for a step's outputs. Empty between steps, and kept for its allocation.
    outputs: Vec<Output>,
    /// Pays for [`Peer::proposal_bytes`] from the account of the links.
    proposals_charge: Reservation,
    /// When the last role in which this member served has ended. `None` while the member serves.
    left_at: Option<Instant>,
    /// The time of the current step.
    now: PeerTime,
    /// When the timer thread wakes next.
    wake_at: Option<PeerTime>,
}

impl Core {
    pub(crate) fn new(
        peer: Peer,
        settings: &Arc<Settings>,
        pipeline: &Pipeline,
        links: &Arc<Links>,
        clock: Clock<time::PeerClock>,
    ) -> Core {
        let context = pipeline.context();
        Core {
            role: DriverRole::new(Status::Looking, settings, context),
            outbox: Outbox::new(pipeline, links),
            sessions: Sessions::new(settings, pipeline, &peer),
            extensions: Extensions::new(settings, pipeline),
            monitor: Monitor::new(context, &peer),
            order: ZxidOrder::new(peer.delivered(), peer.log().last()),
            outputs: Vec::new(),
            proposals_charge: context.settings.memory.links.reserve(0),
            left_at: None,
            now: clock.now(),
            wake_at: None,
            peer,
        }
    }

    /// Steps the lease machine at the time of the current step. Returns the touches of a report.
    pub(crate) fn step_leases(&mut self, input: leases::Input) -> Vec<Touch> {
        self.sessions
            .step(self.now, input, &self.peer, &mut self.outbox)
    }

    /// Sends a PING with the touched sessions on `link`. `zxid` is that of the ping which is
    /// answered, or [`Zxid::NONE`] for an unsolicited report.
    fn answer_ping(&mut self, link: LinkId, zxid: Zxid) {
        let is_response = zxid != Zxid::NONE;
        let touches = Touch::encode_all(&self.step_leases(leases::Input::Report { is_response }));
        let mut response = QuorumPacket::with_data(PacketKind::PING, zxid, touches);
        let peer = &self.peer;
        let outbox = &mut self.outbox;
        self.extensions.report_observers(peer, &mut response);
        self.sessions.send(outbox, link, &response);
    }
}

impl QuorumPeer {
    pub(crate) fn input(&self, input: Input) {
        self.inputs([input]);
    }

    /// Feeds inputs that arrived together, under one hold of the core lock.
    ///
    /// A member that is shutting down drops all inputs except ACKs and completed writes.
    pub(crate) fn inputs(&self, inputs: impl IntoIterator<Item = Input>) {
        let leaving = self.leaving.load(Ordering::Relaxed);
        let counts = |input: &Input| !leaving || shutdown::still_counts(input);
        let mut core = self.core.lock();
        let now = self.clock.now();
        for input in inputs.into_iter().filter(counts) {
            self.step_at(now, &mut core, input);
        }
        self.finish(core);
    }

    pub(crate) fn step(&self, core: &mut Core, input: Input) {
        self.step_at(self.clock.now(), core, input);
    }

    fn step_at(&self, now: PeerTime, core: &mut Core, input: Input) {
        self.step_with(now, core, input, |core, output| self.execute(core, output));
    }

    /// Steps the state machine with one input, and passes each output to `execute`. Every input
    /// goes through here.
    fn step_with(
        &self,
        now: PeerTime,
        core: &mut Core,
        input: Input,
        mut execute: impl FnMut(&mut Core, Output),
    ) {
        let input = self.forwarding.addressed(input);
        let mut outputs = std::mem::take(&mut core.outputs);

        let greeted = self.observe(core, &input);
        let has_left = matches!(input, Input::Down(_));
        let passed_on = self.passed_on(core, &input);

        core.now = now;
        core.peer.step(now, input, &mut outputs);
        if let Some((metric, began)) = passed_on {
            metric.record(began.elapsed().millis_i64());
        }

        if let Some(link) = greeted {
            self.on_learner_greeted(core, link);
        }
        if greeted.is_some() || has_left {
            core.extensions.update(&core.peer, &mut core.outbox);
        }

        for output in outputs.drain(..) {
            core.order.check(&output);
            execute(core, output);
        }
        core.outputs = outputs;
    }

    /// Lets the metrics, the events, the extensions and the links take note of an input, before the
    /// state machine consumes that input. Returns the link if the input is a learner's greeting
    /// (FOLLOWERINFO or OBSERVERINFO).
    fn observe(&self, core: &mut Core, input: &Input) -> Option<LinkId> {
        let peer = &core.peer;
        let outbox = &mut core.outbox;

        match input {
            Input::Persisted(Mark::Log(zxid)) => {
                core.order.on_durable(*zxid);
                if let DriverRole::Leading { acks, .. } = &mut core.role {
                    acks.on_durable(*zxid, WallTime::now);
                }
            }
            Input::Down(link) => {
                core.extensions.on_left(*link);
                if let Some(server) = core.role.on_left(*link) {
                    core.monitor.on_learner_left(peer, server);
                }
            }
            Input::Notification(server, _) => core.monitor.recorder.record_contact(*server),
            Input::Packet(link, packet) => match packet.kind {
                PacketKind::HANDOVER => self.note_planned_stop(*link, packet),
                PacketKind::ACK => {
                    if let DriverRole::Leading { acks, .. } = &mut core.role {
                        acks.on_ack(*link, packet.zxid, WallTime::now);
                    }
                }
                PacketKind::FOLLOWERINFO | PacketKind::OBSERVERINFO => {
                    core.extensions.on_greeted(*link, packet);
                    return Some(*link);
                }
                PacketKind::PING => core.extensions.read_observers(peer, outbox, *link, packet),
                PacketKind::LEADERINFO => core.monitor.on_registered(),
                PacketKind::NEWLEADER => self.links.on_leader_waiting(),
                _ => {}
            },
            _ => {}
        }
        None
    }

    /// Starts timing a PROPOSAL or COMMIT on a follower that serves observers. Returns the metric
    /// for the processing time, and the start time. `None` for any other input or role.
    fn passed_on(&self, core: &Core, input: &Input) -> Option<(&DetailedSummary, Instant)> {
        self.settings.observer_master_port?;

        let metrics = &self.context.stats.metrics;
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

    /// Executes one output of the state machine, under the core lock. Packets and writes are only
    /// queued here, and slow work is deferred.
    pub(crate) fn execute(&self, core: &mut Core, output: Output) {
        let peer = &core.peer;
        let outbox = &mut core.outbox;

        match output {
            // Broadcast.
            Output::Send(link, packet) if is_broadcast(packet.kind) => outbox.send(link, &packet),
            Output::Send(link, packet) => self.send_control(core, link, packet),
            Output::Persist(Write::Append(txns)) => outbox.append(txns),
            Output::Persist(write) => self.persist(core, write),
            Output::Deliver(zxid) => outbox.deliver(zxid),
            Output::Forwarded(link, packet) => match packet.kind {
                PacketKind::PING | PacketKind::SESSIONS => self.read_sessions(core, link, &packet),
                _ => outbox.push_forwarded(link, packet),
            },
            Output::SyncedHere => outbox.defer(Deferred::SyncedHere),
            Output::MeasureTree(zxid) => outbox.defer(Deferred::MeasureTree(zxid)),
            Output::ProposeEmpty => outbox.defer(Deferred::ProposeEmpty),
            Output::Leases(input) => drop(core.step_leases(input)),
            Output::AnswerPing(link, zxid) => {
                core.sessions.pinged_at = Some(Instant::now());
                core.answer_ping(link, zxid);
            }

            // Elections and roles.
            Output::Notify(server, notification) => self.election.send(server, notification),
            Output::CloseElection(server) => self.election.net.disconnect(server),
            Output::Foreign(server, other) => core.monitor.report_foreign(peer, server, other),
            Output::Became(status) => self.on_role_change(core, status),
            Output::Dial(leader) => self.dial(core, leader),
            Output::Serve { epoch, upstream } => self.serve(core, epoch, upstream),
            Output::Configure {
                committed,
                last_seen,
            } => self.configure(core, &committed, last_seen.as_deref()),
            Output::Synced(servers) => self
                .replica
                .change_members(&|members| members.set_synced(servers.clone())),
            Output::PausePrep => outbox.defer(Deferred::PausePrep),
            Output::ResumePrep => outbox.defer(Deferred::ResumePrep),
            Output::HandOverRefused { why, ticket } => self.hand_overs.record_refusal(ticket, why),
            Output::Close(link) => self.links.close(link),
            Output::Stop(why) => telemetry::process::exit(1, &why),

            // Synchronisation.
            Output::SendHistory {
                link,
                after,
                up_to,
                form,
            } => {
                let history = History::new(self.records.log.clone(), after, up_to, form);
                let sent = move |_: &History| Input::Sent(link);
                outbox.send_stream(link, streams::reporting(history, &self.feed, sent));
            }
            Output::SendSnapshot(link) => {
                core.monitor.count_snapshot(peer);
                let snapshot = Snapshot::new(self.context.clone(), peer.log());
                let sent = move |snapshot: &Snapshot| Input::SentSnapshot(link, snapshot.zxid());
                outbox.send_stream(link, streams::reporting(snapshot, &self.feed, sent));
            }
            Output::ReceiveSnapshot(link) => self.sync.receive(outbox, link, peer.delivered()),
        }
    }

    /// Sends a packet that is not part of the broadcast, such as a packet of the handshake or a
    /// ping. Adds the announcement of features, counts a DIFF or TRUNC, and records at UPTODATE
    /// that the learner has joined.
    fn send_control(&self, core: &mut Core, link: LinkId, mut packet: QuorumPacket) {
        core.extensions.announce(link, &mut packet);

        match packet.kind {
            PacketKind::DIFF | PacketKind::TRUNC => core.monitor.count_diff(&core.peer),
            PacketKind::UPTODATE => {
                if let Some(learner) = self.links.get(link) {
                    learner.mark_served();
                    core.outbox.send(link, &packet);
                    // A learner does not respond to pings before UPTODATE, so none may overtake
                    // that packet.
                    learner.pin_queued();
                    return self.on_learner_joined(core, link);
                }
            }
            _ => {}
        }

        core.sessions.send(&mut core.outbox, link, &packet);
    }

    /// Passes a learner's PING, or a SESSIONS packet, to the lease machine. Closes the link if the
    /// packet is malformed.
    fn read_sessions(&self, core: &mut Core, link: LinkId, packet: &QuorumPacket) {
        if let Some(input) = leases::Input::from_packet(link, packet) {
            core.step_leases(input);
        } else {
            let kind = packet.kind;
            tracing::warn!("closing the connection to a member: malformed {kind}");
            self.links.close(link);
        }
    }

    /// Has the log writer execute any write other than an append.
    ///
    /// A truncation or a snapshot is announced to the pipeline at once. The job itself runs after
    /// all earlier appends, and then reports the completed write to the state machine.
    fn persist(&self, core: &mut Core, write: Write) {
        match write {
            Write::Record(_) => self.records.report_lost_data(&core.peer),
            Write::Truncate(zxid) => self.replica.truncate_after(zxid),
            Write::Snapshot { zxid, .. } => self.replica.reset_to(zxid),
            _ => {}
        }

        let member = self.feed.member();
        let length = match write {
            Write::Snapshot { .. } | Write::DropSnapshot(_) => JobLength::WholeTree,
            _ => JobLength::Short,
        };
        core.outbox.log_job(length, move |log| {
            let mark = write.mark();
            let verdict = || member.core.lock().peer.tree_verdict();
            match write {
                Write::Snapshot { zxid, .. } => member.sync.install(log, zxid, verdict)?,
                Write::DropSnapshot(_) => member.sync.drop_snapshot()?,
                write => member.records.write(log, write)?,
            }
            member.input(Input::Persisted(mark));
            Ok(())
        });
    }

    /// Releases the core lock, flushes the links, and runs the deferred actions.
    pub(crate) fn finish(&self, core: MutexGuard<'_, Core>) {
        self.finish_with(core, QuorumPeer::run_deferred);
    }

    /// Ends a hold of the core lock. Under the lock, publishes the lease and submits the appends.
    /// After the unlock, flushes the links, wakes the timer thread if the state machine's deadline
    /// is now sooner, and calls `run_deferred` if deferred work is queued.
    fn finish_with(&self, mut core: MutexGuard<'_, Core>, run_deferred: fn(&Self)) {
        core.sessions.update_gate();
        core.outbox.submit_appends();
        let proposal_bytes = core.peer.proposal_bytes();
        core.proposals_charge.resize_in_steps(proposal_bytes);

        let unflushed = std::mem::take(&mut core.outbox.unflushed);
        let deadline = core.peer.deadline();
        let sooner = match (deadline, core.wake_at) {
            (Some(deadline), Some(wake_at)) => deadline < wake_at,
            (deadline, _) => deadline.is_some(),
        };
        let has_deferred = !core.outbox.deferred.is_empty();
        drop(core);

        for link in &unflushed {
            link.flush();
        }
        self.links.enforce_budget();

        if sooner {
            self.timer.notify_one();
        }
        if has_deferred {
            run_deferred(self);
        }
    }

    /// Runs the deferred actions in order, unless another thread is doing so. After the time limit,
    /// a new task continues.
    pub(crate) fn run_deferred(&self) {
        let swap = |doing: &mut _| std::mem::swap(&mut self.core.lock().outbox.deferred, doing);
        let is_more_left = || !self.core.lock().outbox.deferred.is_empty();
        let do_one = |action| self.run_action(action);
        if self.deferred.run(swap, is_more_left, do_one) {
            self.run_deferred_later();
        }
    }

    fn run_deferred_later(&self) {
        let member = self.feed.member();
        self.feed.spawn(async move { member.run_deferred() });
    }

    /// Runs one deferred action. The caller does not hold the core lock.
    fn run_action(&self, action: Deferred) {
        match action {
            Deferred::Deliver(zxid) => {
                if let Err(e) = self.replica.deliver(zxid) {
                    storage::fatal(&e);
                }
            }
            Deferred::Forwarded(link, packets) => self.forwarding.receive(link, packets),
            Deferred::DropBacklog(link) => self.forwarding.drop_backlog(link),
            Deferred::ContinueTimeouts => self.replica.session_tracker().continue_timeouts(),
            Deferred::SyncedHere => {
                if self.replica.record_sync_response().is_none() {
                    self.replica.complete_sync();
                }
            }
            Deferred::ServingPeriod(period) => self.replica.set_period(period),
            Deferred::MeasureTree(zxid) => self.measure_tree(zxid),
            Deferred::ProposeEmpty => self.replica.prepare_empty(),
            // Learners' requests are deferred work too, so none of those is being prepared.
            Deferred::PausePrep => {
                if let Some(last) = self.replica.pause_prep() {
                    self.input(Input::PrepPaused(last));
                }
            }
            Deferred::ResumePrep => self.replica.resume_prep(),
            Deferred::Became(status) => self.stop_serving(status),
            Deferred::BackdateOutage(silence) => self.replica.backdate_outage(silence),
            Deferred::Extensions(served) => served.publish(&self.context),
            Deferred::Lead(epoch) => self.lead(epoch),
            Deferred::Learn(epoch, status, upstream) => self.learn(epoch, status, upstream),
            Deferred::ServeReadOnly => self.serve_read_only(),
            Deferred::MoveClientPorts => self.move_client_ports(),
            Deferred::Barrier(done) => drop(done),
        }
    }
}

fn is_broadcast(kind: PacketKind) -> bool {
    matches!(
        kind,
        PacketKind::PROPOSAL
            | PacketKind::ACK
            | PacketKind::COMMIT
            | PacketKind::EARLYCOMMIT
            | PacketKind::INFORM
    )
}
