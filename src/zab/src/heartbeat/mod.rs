//! Detects a failed leader quickly, by frequent pings. [`leases`] make that safe for sessions. Java
//! has neither, and waits for `syncLimit`.
//!
//! A leader or an observer master pings its live learners at a short interval. A Ferrokeeper
//! learner also gets a LEASE before UPTODATE and before each of these pings. Beside a Java leader
//! or learner, all members keep `syncLimit`.
//!
//! A learner leaves a leader that is silent for the failure timeout (`monitor`). That deposes
//! nobody: unless a quorum does the same, the learner finds the same leader again.

mod monitor;

use std::time::Duration;

use base::ids::{Epoch, ServerId};
use base::time::{AsMillis, PeerTime, millis};
pub(crate) use monitor::Monitor;

/// How long a gap between a leader's packets raises the failure timeout.
const GAP_MEMORY: Duration = Duration::from_mins(1);

/// The settings of quick failure detection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Heartbeat {
    pub interval: Duration,
    pub timeout: Duration,
}

impl Heartbeat {
    /// How many pings fit into the timeout. No more than needed, because pings are most of what an
    /// idle leader does.
    const PINGS_PER_TIMEOUT: u32 = 4;
    /// Leases are renewed at this interval even if the timeout is long. An observer's contact is up
    /// to five intervals old, and the shortest lease is a second.
    const INTERVAL_MAX: Duration = Duration::from_millis(125);

    pub fn with_timeout(timeout: Duration) -> Heartbeat {
        let whole_millis = (timeout / Self::PINGS_PER_TIMEOUT).millis_i64();
        Heartbeat {
            interval: millis(whole_millis.max(1)).min(Self::INTERVAL_MAX),
            timeout,
        }
    }
}

/// What this server remembers about silences from one role to the next.
#[derive(Debug)]
pub(crate) struct FailureDetector {
    /// Whether the leader that this server has followed last grants leases.
    pub(crate) is_leased: bool,
    /// The leader that this server has followed last.
    leader: Option<ServerId>,
    /// The longest recent gap between that leader's packets, and when the gap is forgotten.
    gap: (Duration, PeerTime),
    /// The leader that this server left last because of silence.
    suspicion: Option<Suspicion>,
    /// The role in which this server served last has ended because other members were silent.
    pub(crate) role_timed_out: bool,
}

#[derive(Clone, Copy, Debug)]
struct Suspicion {
    leader: ServerId,
    epoch: Epoch,
    silence: Duration,
}

impl FailureDetector {
    pub(crate) fn new(now: PeerTime) -> FailureDetector {
        FailureDetector {
            is_leased: false,
            leader: None,
            gap: (Duration::ZERO, now),
            suspicion: None,
            role_timed_out: false,
        }
    }

    /// Notes that a learner starts to serve under this leader. If the epoch is the one that the
    /// learner left because of silence, the leader was alive all the time. That silence then counts
    /// as a gap, which raises the timeout.
    pub(crate) fn on_serving(
        &mut self,
        leader: ServerId,
        epoch: Epoch,
        is_leased: bool,
        now: PeerTime,
    ) {
        self.is_leased = is_leased;
        self.role_timed_out = false;

        if self.leader.replace(leader) != Some(leader) {
            self.gap = (Duration::ZERO, now);
        }
        if let Some(suspicion) = self.suspicion.take().filter(|last| last.epoch == epoch) {
            self.record_gap(suspicion.silence, now);
        }
    }

    /// Whether this server has left that leader because of silence, and has not served since.
    pub(crate) fn suspects(&self, leader: ServerId) -> bool {
        self.suspicion.is_some_and(|last| last.leader == leader)
    }

    fn record_gap(&mut self, gap: Duration, now: PeerTime) {
        if gap >= self.gap(now) {
            self.gap = (gap, now + GAP_MEMORY);
        }
    }

    fn gap(&self, now: PeerTime) -> Duration {
        let (gap, until) = self.gap;
        if now < until { gap } else { Duration::ZERO }
    }
}
