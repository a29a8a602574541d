//! What the server is at the moment: alone, leading, learning from a leader, or without one. What makes transactions begins
//! and ends with the role.
//!
//! It changes under the tree's write lock and is read under its read lock, so that a batch of requests sees one role. Must
//! not know how a role is won.

use std::sync::atomic::{AtomicU8, Ordering};

use super::Journal;
use super::prep::Prep;
use crate::ids::{Epoch, Zxid};
use crate::mistake::{Mistake, makes};
use crate::ops::members::Members;
use crate::tree::Tree;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// No ensemble: what is durable here is committed.
    Alone,
    /// Requests of all members become transactions here.
    Leading,
    /// Writes go to the leader, reads are answered here.
    Learning,
    /// Without a leader nobody is served.
    Idle,
    /// Without a leader for long: clients that said so before may read what is here. Answers to
    /// `ReadOnlyZooKeeperServer`.
    ReadOnly,
}

const ROLES: [Role; 5] = [
    Role::Alone,
    Role::Leading,
    Role::Learning,
    Role::Idle,
    Role::ReadOnly,
];

/// A [`Role`] that many threads read.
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
    /// Requests become transactions of this epoch.
    pub fn lead(&self, epoch: Epoch, tree: &mut Tree) {
        let mut queue = self.queue.lock();
        let members = queue.take_members();
        queue.prep = Some(Prep::of_epoch(epoch, members));
        drop(queue);
        self.role.set(Role::Leading, tree);
    }

    /// From now on the leader sends all transactions.
    pub fn learn(&self, tree: &mut Tree) {
        self.role.set(Role::Learning, tree);
    }

    /// From now on there are no transactions.
    pub fn serve_read_only(&self, tree: &mut Tree) {
        self.role.set(Role::ReadOnly, tree);
    }

    /// Requests become transactions behind this one.
    pub fn serve_alone(&self, at: Zxid, tree: &mut Tree) {
        self.queue.lock().prep = Some(Prep::new(at));
        self.role.set(Role::Alone, tree);
    }

    /// Transactions that were made here and not proposed are dropped. Those that a leader sent are still written.
    pub fn rest(&self, tree: &mut Tree) {
        let keeps_prep = makes(Mistake::WritesDuringRestore)
            || (makes(Mistake::ExLeaderWrites) && self.role() != Role::Alone);
        self.role.set(Role::Idle, tree);
        if !keeps_prep {
            self.queue.lock().prep = None;
        }
        self.group_bytes.store(0, Ordering::Relaxed);
        self.outstanding.store(0, Ordering::Relaxed);
        self.outstanding_bytes.store(0, Ordering::Relaxed);
    }

    /// A leader's requests are judged by these from now on; to be told before it leads.
    pub fn set_members(&self, members: Members) {
        self.queue.lock().set_members(members);
    }

    /// Something of what prep has to know of the ensemble is another now.
    pub fn change_members(&self, change: impl FnOnce(&mut Members)) {
        if let Some(members) = self.queue.lock().members() {
            change(members);
        }
    }

    /// The last transaction that was made, proposed or not; `None` where none are made.
    pub fn prepared(&self) -> Option<Zxid> {
        self.queue.lock().prep.as_ref().map(Prep::last)
    }
}
