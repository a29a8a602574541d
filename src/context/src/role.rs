//! The server's current role: standalone, leader, learner, or without a leader.
//!
//! The role changes under the tree's write lock and is read under the read lock, so a batch of
//! requests sees a single role. This module knows nothing about elections.

use base::atomics::{AtomicU8, Ordering};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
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

const ROLES: [Role; 5] = [
    Role::Standalone,
    Role::Leading,
    Role::Learner,
    Role::Looking,
    Role::ReadOnly,
];

/// An atomic [`Role`].
pub(crate) struct CurrentRole(AtomicU8);

impl CurrentRole {
    pub(crate) fn new(role: Role) -> Self {
        CurrentRole(AtomicU8::new(role as u8))
    }

    #[inline]
    pub(crate) fn get(&self) -> Role {
        ROLES[usize::from(self.0.load(Ordering::Acquire))]
    }

    pub(crate) fn set(&self, role: Role) {
        self.0.store(role as u8, Ordering::Release);
    }
}
