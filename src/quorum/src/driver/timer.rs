//! Periodic work: the thread that ticks the state machine, and so sends the pings, and what
//! housekeeping calls.
//!
//! Silence deposes a leader within the failure timeout, so a ping must not wait for the runtime:
//! its workers may be reading the log or applying a large transaction. This thread does neither. It
//! takes the core, writes to sockets without blocking, and leaves deferred work to the runtime.

use std::sync::atomic::Ordering;
use std::time::Duration;

use base::ids::Zxid;
use storage::Epochs;
use telemetry::alarms::AlarmKind;
use zab::{DataDirHealth, Input};

use crate::QuorumPeer;
use crate::role::DriverRole;
use crate::status::tree_check::alarm_text;

impl QuorumPeer {
    /// Starts the timer thread, which ends when the member leaves.
    pub(crate) fn start_timer(&self) {
        let member = self.feed.member();
        let run = move || {
            while member.await_deadline() {
                member.tick();
            }
        };
        base::threads::spawn_named("quorum-timer", run).expect("cannot spawn a thread at startup");
    }

    /// Blocks until the state machine's next deadline. Returns false if the member is leaving.
    fn await_deadline(&self) -> bool {
        let mut core = self.core.lock();
        while !self.leaving.load(Ordering::Relaxed) {
            core.wake_at = core.peer.deadline();
            match core.wake_at.map(|at| (at, at - self.clock.now())) {
                Some((_, Duration::ZERO)) => return true,
                Some((at, left)) => {
                    let events = &self.context.events;
                    events.sleep(self.clock.instant(at), || {
                        self.timer.wait_for(&mut core, left);
                    });
                }
                None => self.timer.wait(&mut core),
            }
        }
        false
    }

    /// Feeds a tick to the state machine. If a heartbeat is late, first reports the links with
    /// unread bytes: the other end of such a link is not silent, and must not be timed out.
    fn tick(&self) {
        let mut core = self.core.lock();
        if self.leaving.load(Ordering::Relaxed) {
            return;
        }

        let now = self.clock.now();
        if core.peer.is_contact_overdue(core.sessions.contact(), now) {
            for link in self.links.with_unread_input() {
                self.step_at(now, &mut core, Input::Unread(link));
                // The worker that polled the sockets may be blocked. An empty task wakes another
                // one to take over.
                self.feed.spawn(async {});
            }
        }

        self.step_at(now, &mut core, Input::Tick);
        if core.peer.serving().is_none() {
            self.check_exclusion(&mut core);
        }

        self.finish_with(core, QuorumPeer::run_deferred_later);
    }

    /// Tells the state machine that this leader rejects writes because its disk is full.
    pub fn report_out_of_space(&self) {
        self.input(Input::OutOfSpace);
    }

    /// Tells the state machine the health of `dataDir`, and whether the log's backlog is full.
    /// Called once a second: `zab` takes a longer gap for a pause, which does not count against the
    /// disk.
    pub fn report_disks(&self, data_dir: DataDirHealth) {
        let mut core = self.core.lock();
        self.step(&mut core, Input::DataDir(data_dir));
        if self.replica.backlog().is_full {
            self.step(&mut core, Input::BacklogFull);
        }
        self.finish_with(core, QuorumPeer::run_deferred_later);
    }

    /// Sends an unsolicited ping response if this learner has answered no ping for a tick, to keep
    /// this server and its sessions alive. A Java leader's pings may be stuck behind other traffic.
    ///
    /// Called periodically. In every role, also lets the lease machine prune old reports and spread
    /// touches.
    pub fn send_heartbeat_if_due(&self) {
        let tick = self.context.settings.tick;
        let upstream = self.forwarding.upstream_id();
        let mut guard = self.core.lock();
        let core = &mut *guard;
        core.now = self.clock.now();
        core.step_leases(leases::Input::Sweep);

        let pinged_at = core.sessions.pinged_at;
        let is_due = pinged_at.is_none_or(|at| at.elapsed() >= tick);
        if let Some(link) = upstream
            && is_due
            && self.links.get(link).is_some()
        {
            core.answer_ping(link, Zxid::NONE);
        }
        self.finish_with(guard, QuorumPeer::run_deferred_later);
    }

    /// Lets the state machine compare the members' trees, and updates the alarm about differing
    /// trees. Called periodically.
    pub fn compare_trees(&self) {
        let may_repair = self.sync.may_repair();
        self.input(Input::CompareTrees { may_repair });

        let has_mismatches = {
            let tree = self.context.tree.read();
            tree.digest().is_some_and(|digest| digest.differs())
        };
        let core = self.core.lock();
        let verdict = core.peer.tree_verdict();
        let status = core.peer.status();
        drop(core);

        let text = alarm_text(verdict, status, may_repair, has_mismatches);
        self.context.alarms.set(AlarmKind::TreesDiffer, text);
    }

    /// Passes the tree's digest to the state machine. Runs as deferred work, when the tree is at
    /// `zxid`.
    pub(crate) fn measure_tree(&self, zxid: Zxid) {
        let digest = {
            let tree = self.context.tree.read();
            // The role may have ended since, and a snapshot may be arriving.
            tree.digest_sum().filter(|_| !tree.is_placeholder())
        };
        if let Some(digest) = digest {
            self.input(Input::TreeMeasured(zxid, digest));
        }
    }

    /// Persists the zxid up to which the log is known to be committed. On a leader with restored
    /// data, also clears the restore flag once all restored sessions are closed. Called
    /// periodically.
    pub fn store_progress(&self) {
        self.records.note_committed();

        let is_restored = self.records.epochs.read(Epochs::is_restored);
        if is_restored && self.context.role() == context::PipelineRole::Leading {
            let sessions = match &self.core.lock().role {
                DriverRole::Leading { restored, .. } => restored.clone(),
                _ => None,
            };
            if let Some(sessions) = sessions {
                self.records.forget_restore_once_closed(&sessions);
            }
        }
    }

    /// Stores how far each voter is known to be. Called periodically, so that the log does not wait
    /// for these writes.
    pub fn store_positions(&self) {
        let known = self.core.lock().peer.record().clone();
        // An outdated copy must not erase the position that marks a recovered history as sent.
        if !known.is_recovering {
            self.records.store_positions(known);
        }
    }
}
