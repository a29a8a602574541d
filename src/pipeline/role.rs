//! The server's current role: standalone, leader, learner, or without a leader. The prep stage is created and dropped
//! with the role.
//!
//! The role changes under the tree's write lock and is read under the read lock, so a batch of requests sees a single
//! role. This module knows nothing about elections.

use std::sync::atomic::{AtomicU8, Ordering};

use base::ids::{Epoch, Zxid};
use base::injected_bug::{InjectedBug, is_enabled};
use datatree::ops::members::Members;
use datatree::tree::Tree;

use crate::journal::Journal;
use crate::prep::Prep;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// No ensemble: a transaction is committed once it is durable.
    Standalone,
    /// Prepares the transactions for all members.
    Leading,
    /// Forwards writes to the leader and serves reads locally.
    Learner,
    /// No leader, or a restore is in progress: no clients are served.
    Looking,
    /// No leader for some time: serves reads to clients that allow read-only mode. Corresponds to Java's
    /// `ReadOnlyZooKeeperServer`.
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
pub struct CurrentRole(AtomicU8);

impl CurrentRole {
    pub fn new(role: Role) -> Self {
        CurrentRole(AtomicU8::new(role as u8))
    }

    pub fn get(&self) -> Role {
        ROLES[usize::from(self.0.load(Ordering::Acquire))]
    }

    fn set(&self, role: Role, _under_write_lock: &mut Tree) {
        self.0.store(role as u8, Ordering::Release);
    }
}

impl Journal {
    /// Starts preparing transactions in this epoch.
    pub fn lead(&self, epoch: Epoch, tree: &mut Tree) {
        let mut queue = self.queue.lock();
        let members = queue.take_members();
        queue.prep = Some(Prep::of_epoch(epoch, members));
        drop(queue);
        self.role.set(Role::Leading, tree);
    }

    /// From now on all transactions come from the leader.
    pub fn learn(&self, tree: &mut Tree) {
        self.role.set(Role::Learner, tree);
    }

    pub fn serve_read_only(&self, tree: &mut Tree) {
        self.role.set(Role::ReadOnly, tree);
    }

    /// Switches to standalone mode, preparing transactions after zxid `at`.
    pub fn serve_standalone(&self, at: Zxid, tree: &mut Tree) {
        self.queue.lock().prep = Some(Prep::new(at));
        self.role.set(Role::Standalone, tree);
    }

    /// Ends the current role. Transactions that were prepared here but not proposed are dropped. Those received from a
    /// leader are still written.
    pub fn rest(&self, tree: &mut Tree) {
        let keeps_prep = is_enabled(InjectedBug::WritesDuringRestore)
            || (is_enabled(InjectedBug::ExLeaderWrites) && self.role() != Role::Standalone);
        self.role.set(Role::Looking, tree);
        if !keeps_prep {
            self.queue.lock().prep = None;
        }
        self.group_bytes.store(0, Ordering::Relaxed);
        self.outstanding.store(0, Ordering::Relaxed);
        self.outstanding_bytes.store(0, Ordering::Relaxed);
    }

    /// Sets the membership that a leader validates requests against. Call before [`Journal::lead`].
    pub fn set_members(&self, members: Members) {
        self.queue.lock().set_members(members);
    }

    /// Updates prep's view of the ensemble.
    pub fn change_members(&self, change: impl FnOnce(&mut Members)) {
        if let Some(members) = self.queue.lock().members() {
            change(members);
        }
    }

    /// The zxid of the last prepared transaction, proposed or not. `None` unless this server is leader or standalone.
    pub fn prepared(&self) -> Option<Zxid> {
        self.queue.lock().prep.as_ref().map(Prep::last)
    }
}
