//! The membership state that a leader needs to validate requests.
//!
//! Must not depend on how a change is propagated to members. Corresponds to the queries that Java's
//! `PrepRequestProcessor` makes to `QuorumPeer` and `Leader`.

use base::ids::{ServerId, Zxid};
use proto::membership::Membership;
use proto::membership::change::MembershipLimits;

/// A leader's view of the configurations and of its followers, for validating a reconfig.
pub struct Members {
    id: ServerId,
    pub limits: MembershipLimits,
    is_quorum: QuorumRule,
    /// The version of the active configuration.
    committed: Zxid,
    /// The newest configuration, even if its transaction is not proposed yet.
    last_seen: Membership,
    /// Followers that are synced with the leader.
    synced: Vec<ServerId>,
}

/// Whether the servers matching the predicate form a quorum of the given membership.
pub type QuorumRule = fn(&Membership, &dyn Fn(ServerId) -> bool) -> bool;

impl Members {
    pub fn new(
        id: ServerId,
        limits: MembershipLimits,
        is_quorum: QuorumRule,
        committed: &Membership,
    ) -> Self {
        Members {
            id,
            limits,
            is_quorum,
            committed: committed.version,
            last_seen: committed.clone(),
            synced: Vec::new(),
        }
    }

    pub fn last_seen(&self) -> &Membership {
        &self.last_seen
    }

    /// Whether a reconfig is in progress. No other reconfig is allowed until the new configuration
    /// is active.
    pub(crate) fn is_changing(&self) -> bool {
        self.last_seen.version != self.committed
    }

    /// Whether a quorum of the given membership is synced with the leader, so that the ensemble can
    /// switch to it without losing quorum.
    pub(crate) fn are_synced(&self, of: &Membership) -> bool {
        (self.is_quorum)(of, &|id| self.is_synced(id))
    }

    /// Whether the server is the leader, or a synced follower. Observers do not count.
    pub fn is_synced(&self, id: ServerId) -> bool {
        id == self.id || self.synced.contains(&id)
    }

    /// Records the configuration of a reconfig transaction that was just created.
    pub fn propose(&mut self, next: Membership) {
        self.last_seen = next;
    }

    /// Records that a configuration has become active.
    pub fn commit(&mut self, committed: &Membership) {
        self.committed = self.committed.max(committed.version);
        if committed.version > self.last_seen.version {
            self.last_seen = committed.clone();
        }
    }

    pub fn set_synced(&mut self, synced: Vec<ServerId>) {
        self.synced = synced;
    }
}
