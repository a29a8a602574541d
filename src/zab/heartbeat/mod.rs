//! Quick failure detection, which [`leases`] make safe. Java has neither, and waits for `syncLimit`.
//!
//! A leader or an observer master pings its live learners at a short interval. A Ferrokeeper learner also gets a LEASE
//! before UPTODATE and before each of these pings. A learner that got none, as under a Java leader, keeps `syncLimit`.
//!
//! **Suspicion** (`monitor`). A learner leaves a leader that is silent for the failure timeout. That deposes nobody:
//! unless a quorum does the same, the learner finds the same leader again.

mod monitor;

use base::ids::{Epoch, ServerId};
pub(crate) use monitor::Monitor;

use crate::Timestamp;

/// How long a gap between a leader's packets raises the failure timeout.
const GAP_MEMORY_MS: u64 = 60_000;

/// The settings of quick failure detection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Heartbeat {
    pub interval_ms: u64,
    pub timeout_ms: u64,
}

impl Heartbeat {
    /// No more than needed, because pings are most of what an idle leader does.
    const PINGS_PER_TIMEOUT: u64 = 4;
    /// Leases are renewed at this interval even if the timeout is long. An observer's contact is up to five intervals
    /// old, and the shortest lease is a second.
    const INTERVAL_MS_MAX: u64 = 125;

    pub fn with_timeout(timeout_ms: u64) -> Heartbeat {
        Heartbeat {
            interval_ms: (timeout_ms / Self::PINGS_PER_TIMEOUT).clamp(1, Self::INTERVAL_MS_MAX),
            timeout_ms,
        }
    }
}

/// The state that outlives roles.
#[derive(Debug)]
pub(crate) struct FailureDetector {
    /// Whether the leader that this server has followed last grants leases.
    pub(crate) is_leased: bool,
    /// The leader that this server has followed last.
    leader: Option<ServerId>,
    /// The longest recent gap between that leader's packets, and when the gap is forgotten.
    gap: (u64, Timestamp),
    /// The leader that this server left last because of silence.
    suspicion: Option<Suspicion>,
    /// The role in which this server served last has ended because other members were silent.
    pub(crate) role_timed_out: bool,
}

#[derive(Clone, Copy, Debug)]
struct Suspicion {
    leader: ServerId,
    epoch: Epoch,
    silence_ms: u64,
}

impl FailureDetector {
    pub(crate) fn new(now: Timestamp) -> FailureDetector {
        FailureDetector {
            is_leased: false,
            leader: None,
            gap: (0, now),
            suspicion: None,
            role_timed_out: false,
        }
    }

    /// A learner starts to serve. If the epoch is the one that the learner left, the leader was alive all the time.
    pub(crate) fn joined(
        &mut self,
        leader: ServerId,
        epoch: Epoch,
        is_leased: bool,
        now: Timestamp,
    ) {
        (self.is_leased, self.role_timed_out) = (is_leased, false);
        if self.leader.replace(leader) != Some(leader) {
            self.gap = (0, now);
        }
        if let Some(suspicion) = self.suspicion.take().filter(|last| last.epoch == epoch) {
            self.record_gap(suspicion.silence_ms, now);
        }
    }

    /// Whether this server has left that leader because of silence, and has not served since.
    pub(crate) fn suspects(&self, leader: ServerId) -> bool {
        self.suspicion.is_some_and(|last| last.leader == leader)
    }

    fn record_gap(&mut self, gap_ms: u64, now: Timestamp) {
        if gap_ms >= self.gap_ms(now) {
            self.gap = (gap_ms, now.after(GAP_MEMORY_MS));
        }
    }

    fn gap_ms(&self, now: Timestamp) -> u64 {
        let (gap_ms, until) = self.gap;
        if now < until { gap_ms } else { 0 }
    }
}
