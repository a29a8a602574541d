//! The prep stage: validates writes, turns them into transactions in a total order, and queues them
//! for the log. Corresponds to Java's `PrepRequestProcessor`.
//!
//! This stage has no thread. A connection's task takes the prep lock and validates its own writes:
//! a hop to another thread would cost more than the validation, and at queue depth one it would add
//! latency before the fsync. The same lock guards the queue from which sync takes its work, so the
//! order of zxids is the order of the log.
//!
//! Only a leader or a standalone server has a `Prep`, and only a `Prep` creates transactions. So no
//! write is possible in another role, neither for a client nor for the server itself (session
//! expiry, container removal).
//!
//! Prep calls no other stage.

mod queue;
#[cfg(any(test, feature = "testing"))]
mod testing;
mod validation;

use std::sync::Arc;

use base::atomics::{AtomicBool, AtomicUsize, Ordering};
use base::ids::{Epoch, Zxid};
use base::locks::{Mutex, MutexGuard, Rank};
use connection::flow::admission::Admission;
use context::Context;
use datatree::ops::Write;
use datatree::ops::members::Members;
pub use queue::{JobLength, LogJob};
pub(crate) use queue::{Queue, Sealed};
pub(crate) use validation::{Prep, WriteRequest};

use crate::group::{Group, GroupSource, Totals};

/// Turns writes into transactions, and queues them for the sync stage.
pub(crate) struct PrepProcessor {
    queue: Mutex<Queue>,
    context: Arc<Context>,
    admission: Arc<Admission>,
    /// The size of the open group, for readers that do not hold the lock. Written under the lock.
    waiting_bytes: AtomicUsize,
    /// Set during a hand-over of leadership. The gate holds clients' requests, and the driver those
    /// of learners.
    is_paused: AtomicBool,
}

/// Which thread should flush the queued transactions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Wake {
    #[default]
    Nobody,
    /// The sync thread.
    SyncThread,
    /// The calling thread, if the disk is fast and idle. On a leader that thread only proposes.
    WriteHere,
}

impl PrepProcessor {
    /// Starts in the standalone role, for a tree whose last zxid is `last`.
    pub(crate) fn new(
        context: Arc<Context>,
        last: Zxid,
        admission: Arc<Admission>,
    ) -> PrepProcessor {
        PrepProcessor {
            queue: Rank::Prep.mutex(Queue::new(Prep::standalone(last))),
            context,
            admission,
            waiting_bytes: AtomicUsize::new(0),
            is_paused: AtomicBool::new(false),
        }
    }

    /// Starts preparing the transactions that follow `last`, on a standalone server.
    pub(crate) fn start_after(&self, last: Zxid) {
        self.queue.lock().prep = Some(Prep::standalone(last));
    }

    /// Starts preparing the transactions of this epoch, on a leader.
    pub(crate) fn start_epoch(&self, epoch: Epoch) {
        let mut queue = self.queue.lock();
        let members = queue.members.take();
        // The thread that resends the writes of the last role must not wait for the disk.
        queue.single_writer.record_group(GroupSource::Many);
        let counter_end = self.context.settings.counter_end;
        queue.prep = Some(Prep::of_epoch(epoch, counter_end, members));
    }

    /// Drops the transactions that were prepared in the role that has ended and are not proposed
    /// yet. Transactions from a leader are still written.
    pub(crate) fn stop(&self) {
        let mut queue = self.queue.lock();
        queue.prep = None;
        self.waiting_bytes.store(0, Ordering::Relaxed);
        self.set_paused(false);
    }

    pub(crate) fn set_paused(&self, is_paused: bool) {
        self.is_paused.store(is_paused, Ordering::Relaxed);
    }

    #[inline]
    pub(crate) fn is_paused(&self) -> bool {
        self.is_paused.load(Ordering::Relaxed)
    }

    /// Takes the prep lock. Acquired after the tree's lock.
    pub(crate) fn lock(&self) -> Preparing<'_> {
        let queue = self.queue.lock();
        Preparing {
            processor: self,
            before: queue.prep.as_ref().map_or_default(Prep::outstanding),
            queue,
        }
    }

    /// Whether to reject this write for lack of disk space. `waiting_bytes` is the size of the open
    /// group.
    pub(crate) fn refuses(&self, op: Write, body: &[u8], waiting_bytes: usize) -> bool {
        self.context.disk_space.refuses(op, body, waiting_bytes)
    }

    /// Takes the prep lock, for the sync stage.
    pub(crate) fn queue(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock()
    }

    /// Takes the prepared transactions out of the queue, and charges them to the disk.
    pub(crate) fn take_group(
        &self,
        queue: &mut Queue,
        spare: impl FnOnce() -> Group,
    ) -> Option<Group> {
        let group = queue.take_prepared(spare)?;
        self.waiting_bytes.store(0, Ordering::Relaxed);
        self.context.disk_space.take(group.bytes.len());
        Some(group)
    }

    /// Tells prep that the tree now contains everything up to `last`, so that prep drops those
    /// outstanding changes. `prepared` counts the newly applied transactions that were prepared on
    /// this server. Finalize calls this.
    pub(crate) fn on_applied(&self, last: Zxid, prepared: Totals) {
        if let Some(prep) = &mut self.queue.lock().prep {
            prep.on_applied(last, prepared);
        }
    }

    /// The size of the open group.
    #[inline]
    pub(crate) fn waiting_bytes(&self) -> usize {
        self.waiting_bytes.load(Ordering::Relaxed)
    }

    /// The zxid of the last prepared transaction, proposed or not. `None` unless this server is
    /// leader or standalone.
    pub(crate) fn prepared(&self) -> Option<Zxid> {
        self.queue.lock().prep.as_ref().map(Prep::last)
    }

    /// Sets the membership that a leader validates requests against. Call before the server starts
    /// to lead.
    pub(crate) fn set_members(&self, members: Members) {
        self.queue.lock().members = Some(members);
    }

    /// Updates prep's view of the ensemble.
    pub(crate) fn change_members(&self, change: impl FnOnce(&mut Members)) {
        if let Some(members) = self.queue.lock().members() {
            change(members);
        }
    }
}

/// The prep lock, held while a batch of requests is submitted.
pub(crate) struct Preparing<'a> {
    processor: &'a PrepProcessor,
    queue: MutexGuard<'a, Queue>,
    /// The outstanding transactions when the lock was taken.
    before: Totals,
}

impl Preparing<'_> {
    /// The state that creates transactions. `None` unless this server is leader or standalone.
    pub(crate) fn prep(&mut self) -> Option<&mut Prep> {
        self.queue.prep.as_mut()
    }

    pub(crate) fn waiting_bytes(&self) -> usize {
        self.queue.prep.as_ref().map_or(0, Prep::waiting_bytes)
    }

    /// Ends a batch in which `source` has submitted `txns` requests: charges the new transactions
    /// to admission, and releases the prep lock. The batch's last transaction carries the admission
    /// permit.
    ///
    /// Returns the flush that the caller must schedule once all other locks are released too. That
    /// is an inline flush if one connection has been the only writer for a while.
    pub(crate) fn finish_batch(mut self, txns: usize, source: GroupSource) -> Wake {
        if txns == 0 {
            return Wake::Nobody;
        }

        let processor = self.processor;
        let queue = &mut *self.queue;
        let Some(prep) = &mut queue.prep else {
            return Wake::Nobody;
        };
        prep.group.source.add(source);

        let before = self.before;
        let now = prep.outstanding();
        if now.txns > before.txns
            && let Some(last) = prep.group.txns.last_mut()
        {
            let txns = now.txns - before.txns;
            let bytes = now.bytes - before.bytes;
            last.completion
                .hold(processor.admission.charge(txns, bytes));
        }

        let waiting_bytes = &processor.waiting_bytes;
        waiting_bytes.store(prep.waiting_bytes(), Ordering::Relaxed);
        if queue.single_writer.is_only_writer(prep.group.source) {
            Wake::WriteHere
        } else {
            Wake::SyncThread
        }
    }
}
