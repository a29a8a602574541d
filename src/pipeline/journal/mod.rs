//! The write path from request to tree. Transactions are prepared in a total order, logged in groups with one fsync
//! each, proposed and committed (in an ensemble), and then applied. Corresponds to Java's `PrepRequestProcessor`,
//! `SyncRequestProcessor`, `ProposalRequestProcessor` and `CommitProcessor`.
//!
//! The journal owns all state on this path, and the server's role, which determines whether this server prepares
//! transactions. The journal remembers each transaction's client but never calls into a client; transactions are
//! applied through [`Final`].
//!
//! Lock order: the log ([`disk`]), `proposing`, the queue. On a member, delivering committed transactions has its own
//! lock, which is taken before the tree's ([`Journal::no_delivery`]).

#[cfg(any(test, feature = "testing"))]
mod testing;

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use base::ids::Zxid;
use base::locks::{Condvar, Mutex};

use crate::commit::Replication;
use crate::commit::durable::Durable;
pub use crate::commit::{LogJob, Quorum};
use crate::flow::pauses::PauseDetector;
pub(super) use crate::prep::queue::Preparing;
use crate::prep::queue::Queue;
pub(super) use crate::prep::{GROUP_BYTES_MAX, OUTSTANDING_BYTES_MAX, Prep, Request};
use crate::role::CurrentRole;
pub use crate::role::Role;
use crate::stats::Stats;
use crate::sync::Disk;
pub use crate::sync::Wake;
pub(super) use crate::sync::group::{Group, GroupSource, Queued};
use crate::sync::space::Space;
use crate::sync::stall_monitor::StallMonitor;

/// The last stage, which receives transactions once they are durable (standalone) or committed (ensemble).
pub(super) trait Final: Sync {
    /// Applies the group and responds to its clients. Returns the time taken.
    fn finalize(&self, group: &mut Group) -> Duration;
    /// The zxid of the last applied transaction.
    fn applied(&self) -> Zxid;
}

/// Group commit settings: how long a group may wait for more transactions.
#[derive(Clone, Copy, Debug)]
pub struct GroupCommitSettings {
    /// 0 disables the wait.
    pub flush_delay_ms: u64,
    /// The wait ends early if no transaction arrives for this long.
    pub write_queue_poll_ms: u64,
    pub batch_max: usize,
}

pub struct Journal {
    pub(crate) role: CurrentRole,
    pub(crate) queue: Mutex<Queue>,
    /// Wakes the sync thread when there is something to write.
    pub(crate) work: Condvar,
    pub(crate) gathering: GroupCommitSettings,
    /// Number of requests whose transaction is not applied yet.
    pub(crate) outstanding: AtomicUsize,
    /// Total size of those transactions.
    pub(crate) outstanding_bytes: AtomicUsize,
    /// Size of the open group.
    pub(crate) group_bytes: AtomicUsize,
    pub(crate) disk: Disk,
    pub(crate) ahead: StallMonitor,
    pub(crate) durable: Durable,
    pub(crate) space: Space,
    /// Unset on a standalone server.
    pub(crate) replication: OnceLock<Replication>,
    pub(crate) stats: Arc<Stats>,
    pub(crate) pauses: Arc<PauseDetector>,
    /// Origin of the session clock.
    pub(crate) epoch: Instant,
}

impl Journal {
    /// Creates a journal in standalone mode, for a tree whose last zxid is `last`.
    pub(super) fn new(
        last: Zxid,
        gathering: GroupCommitSettings,
        stats: Arc<Stats>,
        pauses: Arc<PauseDetector>,
        epoch: Instant,
    ) -> Journal {
        Journal {
            role: CurrentRole::new(Role::Standalone),
            queue: Mutex::new(Queue::new(Prep::new(last))),
            work: Condvar::new(),
            gathering,
            outstanding: AtomicUsize::new(0),
            outstanding_bytes: AtomicUsize::new(0),
            group_bytes: AtomicUsize::new(0),
            disk: Disk::default(),
            ahead: StallMonitor::default(),
            durable: Durable::default(),
            space: Space::default(),
            replication: OnceLock::new(),
            stats,
            pauses,
            epoch,
        }
    }

    pub fn role(&self) -> Role {
        self.role.get()
    }

    /// Number of requests whose transaction is not applied yet.
    pub(super) fn outstanding(&self) -> usize {
        self.outstanding.load(Ordering::Relaxed)
    }

    /// Bytes of transactions that were prepared here and are not applied yet.
    pub(super) fn outstanding_bytes(&self) -> usize {
        self.outstanding_bytes.load(Ordering::Relaxed)
    }

    /// Bytes of transactions that are waiting to be logged.
    pub fn waiting_bytes(&self) -> usize {
        self.group_bytes.load(Ordering::Relaxed)
    }

    /// Drops the outstanding changes up to `last`, which are applied now.
    pub(super) fn applied(&self, last: Zxid) {
        if let Some(prep) = &mut self.queue.lock().prep {
            prep.pending.applied(last.0);
        }
    }

    /// Subtracts an applied group that was prepared here from the outstanding counters. Saturates, because a role
    /// change resets the counters.
    pub(super) fn completed(&self, group: &Group) {
        let subtract = |from: &AtomicUsize, done| {
            let rest = |all: usize| Some(all.saturating_sub(done));
            let _ = from.fetch_update(Ordering::Relaxed, Ordering::Relaxed, rest);
        };
        subtract(&self.outstanding, group.txns.len());
        subtract(&self.outstanding_bytes, group.txn_bytes());
    }
}
