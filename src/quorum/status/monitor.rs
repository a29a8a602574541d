//! Measures election, sync and unavailability times. Corresponds to the metrics of Java's `QuorumPeer` and
//! `FastLeaderElection`.

use std::time::Instant;

use base::metrics::Metrics;
use zab::Status;

pub(super) struct ElectionTimes {
    /// When this server started looking for a leader. `None` in any other role.
    looking: Option<Instant>,
    /// When this server stopped serving clients. `None` while serving.
    unavailable: Option<Instant>,
    /// When the sync with the leader started. `None` while not syncing.
    syncing: Option<Instant>,
}

impl ElectionTimes {
    /// A member starts out looking for a leader.
    pub fn begin(metrics: &Metrics) -> ElectionTimes {
        metrics.looking_count.increment();
        let now = Some(Instant::now());
        ElectionTimes {
            looking: now,
            unavailable: now,
            syncing: None,
        }
    }

    pub fn became(&mut self, status: Status, metrics: &Metrics) {
        self.syncing = None;
        if status == Status::Looking {
            metrics.looking_count.increment();
            self.looking.get_or_insert_with(Instant::now);
            self.unavailable.get_or_insert_with(Instant::now);
        } else if let Some(since) = self.looking.take() {
            metrics.election_time.record(milliseconds(since));
        }
    }

    /// The leader has accepted this server, and the sync starts.
    pub fn registered(&mut self) {
        self.syncing = Some(Instant::now());
    }

    pub fn serves(&mut self, status: Status, metrics: &Metrics) {
        if let Some(since) = self.unavailable.take() {
            let ms = milliseconds(since);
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
            of_learner.record(milliseconds(since));
        }
    }
}

fn milliseconds(since: Instant) -> i64 {
    since.elapsed().as_millis() as i64
}
