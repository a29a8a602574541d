//! Records elections, synchronisations and role changes as metrics and events. Corresponds to the
//! metrics of Java's `QuorumPeer` and `FastLeaderElection`.

use std::sync::Arc;
use std::time::Instant;

use base::ids::{Epoch, ServerId};
use base::time::AsMillis;
use context::Context;
use zab::{Peer, Status, SyncKind};

use super::events::Recorder;

/// Times elections, synchronisations and outages, and raises the alarms about foreign data.
pub(crate) struct Monitor {
    pub(super) context: Arc<Context>,
    pub recorder: Recorder,
    /// The last value of [`Peer::aborted_leaderships`].
    deserted: u64,
    /// When this server started looking for a leader. `None` in any other role.
    looking: Option<Instant>,
    /// When this server stopped serving clients. `None` while serving.
    unavailable: Option<Instant>,
    /// When the sync with the leader started. `None` while not syncing.
    syncing: Option<Instant>,
}

impl Monitor {
    /// Creates the monitor of a member that starts out looking for a leader.
    pub(crate) fn new(context: &Arc<Context>, peer: &Peer) -> Monitor {
        context.stats.metrics.looking_count.increment();
        let now = Some(Instant::now());
        Monitor {
            context: context.clone(),
            recorder: Recorder::new(peer.committed_config().clone(), context.events.clone()),
            deserted: 0,
            looking: now,
            unavailable: now,
            syncing: None,
        }
    }

    pub(crate) fn on_role_change(&mut self, peer: &Peer, status: Status) {
        let metrics = &self.context.stats.metrics;
        self.syncing = None;
        if status == Status::Looking {
            metrics.looking_count.increment();
            self.looking.get_or_insert_with(Instant::now);
            self.unavailable.get_or_insert_with(Instant::now);
        } else if let Some(since) = self.looking.take() {
            metrics.election_time.record(since.elapsed().millis_i64());
        }

        let newly = peer.aborted_leaderships()
            - std::mem::replace(&mut self.deserted, peer.aborted_leaderships());
        metrics.quit_leading_due_to_disloyal_voter.add(newly);
    }

    /// Starts timing the sync. Call when the leader has accepted this server, with LEADERINFO.
    pub(crate) fn on_registered(&mut self) {
        self.syncing = Some(Instant::now());
    }

    /// Records that this member starts to serve, and how long the outage and a learner's sync have
    /// taken. Raises an alarm if writes may have been lost.
    pub(crate) fn on_serving(&mut self, peer: &Peer, epoch: Epoch) {
        let status = peer.status();
        let metrics = &self.context.stats.metrics;
        self.recorder.on_serving(status, epoch);
        self.report_lost_writes(peer);

        if let Some(since) = self.unavailable.take() {
            let ms = since.elapsed().millis_i64();
            metrics.unavailable_time.record(ms);
            if status == Status::Leading {
                metrics.leader_unavailable_time.record(ms);
            }
        }

        let of_learner = match status {
            Status::Following(_) => &metrics.follower_sync_time,
            Status::Observing(_) => &metrics.observer_sync_time,
            Status::Leading | Status::Looking => return,
        };
        if let Some(since) = self.syncing.take() {
            of_learner.record(since.elapsed().millis_i64());
        }
    }

    pub(crate) fn count_diff(&self, peer: &Peer) {
        let metrics = &self.context.stats.metrics;
        metrics.diff_count.increment();
        let under_way = peer.syncs_under_way(SyncKind::Log);
        metrics.inflight_diff_count.record(under_way as i64);
    }

    pub(crate) fn count_snapshot(&self, peer: &Peer) {
        let metrics = &self.context.stats.metrics;
        metrics.snap_count.increment();
        let under_way = peer.syncs_under_way(SyncKind::Snapshot);
        metrics.inflight_snap_count.record(under_way as i64);
    }

    pub(crate) fn on_learner_left(&mut self, peer: &Peer, server: ServerId) {
        // Learners close their links when they move to the successor.
        if !peer.is_handing_over() {
            self.recorder.record_loss(server);
        }
    }
}
