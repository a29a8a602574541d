//! The server's current role: standalone, leader, learner, or without a leader.
//!
//! The role changes under the tree's write lock and is read under the read lock, so a batch of
//! requests sees a single role. This module knows nothing about elections.

use base::atomics::{AtomicU8, Ordering};

/// The role in which the request pipeline works.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PipelineRole {
    /// No ensemble: a transaction is committed once it is durable.
    Standalone,
    /// Prepares the transactions for all members.
    Leading,
    /// Forwards writes to the leader and serves reads locally.
    Learner,
    /// No leader, or a restore is in progress: no requests are served.
    Looking,
    /// No leader for some time: serves reads to clients that allow read-only mode. Corresponds to
    /// Java's `ReadOnlyZooKeeperServer`.
    ReadOnly,
}

const ROLES: [PipelineRole; 5] = [
    PipelineRole::Standalone,
    PipelineRole::Leading,
    PipelineRole::Learner,
    PipelineRole::Looking,
    PipelineRole::ReadOnly,
];

/// An atomic [`PipelineRole`]. A new role publishes what was prepared for it, such as the sessions'
/// new deadlines, to the readers that do not hold the tree's lock.
pub(crate) struct CurrentRole(AtomicU8);

impl CurrentRole {
    pub(crate) fn new(role: PipelineRole) -> Self {
        CurrentRole(AtomicU8::new(role as u8))
    }

    #[inline]
    pub(crate) fn get(&self) -> PipelineRole {
        ROLES[usize::from(self.0.load(Ordering::Acquire))]
    }

    pub(crate) fn set(&self, role: PipelineRole) {
        self.0.store(role as u8, Ordering::Release);
    }
}

#[cfg(all(test, feature = "loom"))]
mod weak_memory {
    use std::sync::Arc;

    use base::ids::SessionId;
    use base::time::{SessionTime, WallTime, millis};
    use base::weak_memory::{Weakened, assert_needs, spawn};
    use datatree::session::Sessions;

    use super::*;

    /// The session tracker reads the role without the tree's lock. A deadline from the time as a
    /// learner says nothing about the client.
    #[test]
    fn new_leader_expires_no_session_by_an_old_deadline() {
        const ID: SessionId = SessionId(7);
        const NOW: SessionTime = SessionTime::from_millis(60_000);
        assert_needs(&[Weakened::Release, Weakened::Acquire], || {
            let sessions = Sessions::new(millis(1000), 1, WallTime::ZERO);
            sessions.track(ID, millis(3000), SessionTime::ZERO);
            let shared = Arc::new((CurrentRole::new(PipelineRole::Looking), sessions));
            let driver = spawn(&shared, |(role, sessions)| {
                sessions.track_created(ID, millis(3000), NOW);
                role.set(PipelineRole::Leading);
            });

            let (role, sessions) = &*shared;
            let expires =
                role.get() == PipelineRole::Leading && sessions.next_expired(NOW).is_some();
            driver.join();
            !expires
        });
    }
}
