//! Transactions on their way from requests to the tree: made in one order, written in groups with one fsync each, in an
//! ensemble proposed and committed, and then applied. Answers to `PrepRequestProcessor`, `SyncRequestProcessor`,
//! `ProposalRequestProcessor` and `CommitProcessor`.
//!
//! The journal owns all that lies on this way, and what the server's role is, which decides who makes transactions. It keeps
//! for whom each of them is and asks nothing of clients; what is to be applied goes to [`Final`].
//!
//! Locks, in the order in which they are taken: the log ([`disk`]), `proposing`, the queue. A member's committed
//! transactions have one of their own, which is taken before the tree ([`Journal::no_delivery`]).

mod ahead;
mod disk;
mod durable;
mod group;
mod prep;
mod queue;
mod replication;
mod role;
mod space;
#[cfg(test)]
mod testing;

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use super::stats::Stats;
use super::unheard::Unheard;
use super::wall_ms;
use crate::ids::Zxid;
use crate::locks::{Condvar, Mutex};
use ahead::Ahead;
use disk::Disk;
pub use disk::Wake;
use durable::Durable;
pub(super) use group::{BroughtBy, Group, Queued};
pub(super) use prep::{GROUP_BYTES_MAX, OUTSTANDING_BYTES_MAX, Prep, Request};
pub(super) use queue::Preparing;
use queue::Queue;
use replication::Replication;
pub use replication::{LogJob, Quorum};
use role::CurrentRole;
pub use role::Role;
use space::Space;

/// Where transactions go that are durable, or committed: the last stage.
pub(super) trait Final: Sync {
    /// Applies them and answers who asked. How long it took is given back.
    fn finalize(&self, group: &mut Group) -> Duration;
    /// The last one that is applied.
    fn applied(&self) -> Zxid;
}

/// How long a group may wait for more.
#[derive(Clone, Copy, Debug)]
pub struct Gathering {
    /// 0: not at all.
    pub flush_delay_ms: u64,
    /// When nothing has come for so long, it waits no more.
    pub write_queue_poll_ms: u64,
    pub batch_max: usize,
}

pub struct Journal {
    role: CurrentRole,
    queue: Mutex<Queue>,
    /// Told when there is something to write, for the disk's thread.
    work: Condvar,
    gathering: Gathering,
    /// Requests that wait for their transaction to be applied.
    outstanding: AtomicUsize,
    /// Bytes of their transactions.
    outstanding_bytes: AtomicUsize,
    /// Bytes that gather in the queue.
    group_bytes: AtomicUsize,
    disk: Disk,
    ahead: Ahead,
    durable: Durable,
    space: Space,
    /// `None`: no ensemble.
    replication: OnceLock<Replication>,
    stats: Arc<Stats>,
    unheard: Arc<Unheard>,
    /// When the clock of sessions began.
    epoch: Instant,
}

impl Journal {
    /// Of a server alone, behind a tree of this zxid.
    pub(super) fn new(
        last: Zxid,
        gathering: Gathering,
        stats: Arc<Stats>,
        unheard: Arc<Unheard>,
        epoch: Instant,
    ) -> Journal {
        Journal {
            role: CurrentRole::new(Role::Alone),
            queue: Mutex::new(Queue::new(Prep::new(last))),
            work: Condvar::new(),
            gathering,
            outstanding: AtomicUsize::new(0),
            outstanding_bytes: AtomicUsize::new(0),
            group_bytes: AtomicUsize::new(0),
            disk: Disk::default(),
            ahead: Ahead::default(),
            durable: Durable::default(),
            space: Space::default(),
            replication: OnceLock::new(),
            stats,
            unheard,
            epoch,
        }
    }

    pub fn role(&self) -> Role {
        self.role.get()
    }

    /// Requests that wait for their transaction to be applied.
    pub(super) fn outstanding(&self) -> usize {
        self.outstanding.load(Ordering::Relaxed)
    }

    /// Bytes of transactions that were made here and are not applied.
    pub(super) fn outstanding_bytes(&self) -> usize {
        self.outstanding_bytes.load(Ordering::Relaxed)
    }

    /// Bytes of transactions that wait for the log.
    pub fn waiting_bytes(&self) -> usize {
        self.group_bytes.load(Ordering::Relaxed)
    }

    /// All up to this one are applied.
    pub(super) fn applied(&self, last: Zxid) {
        if let Some(prep) = &mut self.queue.lock().prep {
            prep.pending.applied(last.0);
        }
    }

    /// These transactions, which were made here, are applied. Those of a role that ended are not counted any more.
    pub(super) fn completed(&self, group: &Group) {
        let subtract = |from: &AtomicUsize, done| {
            let rest = |all: usize| Some(all.saturating_sub(done));
            let _ = from.fetch_update(Ordering::Relaxed, Ordering::Relaxed, rest);
        };
        subtract(&self.outstanding, group.txns.len());
        subtract(&self.outstanding_bytes, group.txn_bytes());
    }
}
