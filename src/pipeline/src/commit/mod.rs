//! The commit stage: holds transactions until they are committed, and then passes them to finalize
//! in zxid order. Corresponds to Java's `AckRequestProcessor` and `CommitProcessor`.
//!
//! On a standalone server a durable group is committed. If nothing else is waiting to be written,
//! the log writer applies the group itself, which saves a thread wake-up. Otherwise the apply
//! thread does, in parallel with the next fsync.
//!
//! On a member, commit gets a group when sync does, so applying does not wait for the local disk.
//! The thread that learns of a commit calls [`CommitProcessor::deliver`].
//!
//! This stage knows neither connections nor what a transaction does.

mod apply_queue;

mod uncommitted;

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use apply_queue::ApplyQueue;
use base::ids::Zxid;
use base::time::{AsMillis, WallTime};
use context::{Context, PipelineRole};
use storage::{LogHandle, StorageError};
use uncommitted::Uncommitted;

use crate::ensemble::Quorum;
use crate::group::{Group, GroupPool};

/// Below this size, applying a group is cheaper than waking the apply thread.
const HANDOFF_BYTES_MIN: usize = 16 << 10;

/// The stage after commit.
pub(crate) trait Final: Send + Sync {
    /// Applies the group and responds to its clients. Returns the time taken.
    fn finalize(&self, group: &mut Group) -> Duration;
    /// The zxid of the last applied transaction.
    fn applied(&self) -> Zxid;
}

/// Holds transactions until they are committed.
pub(crate) struct CommitProcessor {
    context: Arc<Context>,
    next: Arc<dyn Final>,
    /// Used only on a standalone server.
    apply_queue: ApplyQueue,
    /// Unset on a standalone server.
    member: OnceLock<Member>,
    spare: GroupPool,
}

/// The state that exists only on a member of an ensemble.
struct Member {
    quorum: Arc<dyn Quorum>,
    uncommitted: Uncommitted,
}

impl CommitProcessor {
    pub(crate) fn new(context: Arc<Context>, next: Arc<dyn Final>) -> CommitProcessor {
        CommitProcessor {
            context,
            next,
            apply_queue: ApplyQueue::default(),
            member: OnceLock::new(),
            spare: GroupPool::default(),
        }
    }

    /// Makes this the commit stage of a member. From now on `quorum` decides what is committed.
    pub(crate) fn join(&self, quorum: Arc<dyn Quorum>, log: LogHandle) {
        let member = Member {
            quorum,
            uncommitted: Uncommitted::new(log),
        };
        let is_first = self.member.set(member).is_ok();
        assert!(is_first, "a server joins its ensemble once");
    }

    /// The member's quorum peer, or `None` on a standalone server.
    pub(crate) fn quorum(&self) -> Option<&dyn Quorum> {
        self.member.get().map(|member| &*member.quorum)
    }

    /// On a member: keeps a group until it is delivered. Call in log order.
    pub(crate) fn on_proposed(&self, group: Group) {
        if group.is_prepared {
            let stats = &self.context.stats;
            let sizes = group.txns.iter().map(|txn| txn.end - txn.start);
            sizes.for_each(|size| stats.proposal_bytes.record(size as i64));
            stats.metrics.proposal_count.add(group.txns.len() as u64);
        }
        if let Some(member) = self.member.get() {
            member.uncommitted.push(group);
        }
    }

    /// Takes a group that has just become durable, and that follows zxid `after`. The caller must
    /// hold the log's lock.
    ///
    /// A member only reports the group's last zxid to the quorum peer, and applies its other copy
    /// of the group on delivery. On a standalone server the group is now committed, and is applied
    /// either here or on the apply thread. `is_more_waiting` says that the log writer has another
    /// group to write, which makes the hand-off of a large group worthwhile. A group never
    /// overtakes those that the apply thread still has.
    pub(crate) fn on_logged(&self, after: Zxid, group: Group, is_more_waiting: bool) {
        group.assert_follows(after);

        if let Some(member) = self.member.get() {
            self.measure_ack(&group, &*member.quorum);
            let last = group.last;
            let memory = &self.context.settings.memory.outstanding;
            member.uncommitted.trim(last, memory);
            self.spare.put(group);
            return member.quorum.on_durable(last);
        }

        let is_worth_a_handoff = is_more_waiting && group.bytes.len() >= HANDOFF_BYTES_MIN;
        if is_worth_a_handoff || !self.apply_queue.is_idle() {
            self.apply_queue.push(group);
        } else {
            self.apply(group, &*self.next);
        }
    }

    /// The apply thread of a standalone server. Runs until [`CommitProcessor::stop_apply`] is
    /// called and the queue is drained.
    pub(crate) fn run_apply(&self) {
        while let Some(group) = self.apply_queue.take() {
            self.apply(group, &*self.next);
        }
    }

    pub(crate) fn stop_apply(&self) {
        self.apply_queue.close();
    }

    /// On a member: applies all transactions up to the committed zxid `up_to`.
    pub(crate) fn deliver(&self, up_to: Zxid) -> Result<(), StorageError> {
        self.deliver_to(up_to, &*self.next)
    }

    /// Passes the transactions up to the committed zxid `up_to` to `next`, a group at a time and in
    /// zxid order. They come from the cache, or else from the log. Does nothing on a standalone
    /// server.
    ///
    /// Several threads may call this at once. Each group is chosen and applied under the lock
    /// `Context::applying`, so no transaction is applied twice.
    pub(crate) fn deliver_to(&self, up_to: Zxid, next: &dyn Final) -> Result<(), StorageError> {
        let Some(member) = self.member.get() else {
            return Ok(());
        };
        loop {
            let _applying = self.context.applying.lock();
            let applied = next.applied();
            if applied >= up_to {
                return Ok(());
            }

            let group = match member.uncommitted.take_cached(applied, up_to) {
                Ok(group) => {
                    self.measure_commit(&group);
                    group
                }
                Err(read_up_to) => member.uncommitted.read(applied, read_up_to)?,
            };
            group.assert_follows(applied);
            assert!(group.last <= up_to, "{} is not committed", group.last);

            let took = self.apply(group, next).millis_i64();
            let metrics = &self.context.stats.metrics;
            metrics.commit_process_time.record(took);
            metrics.write_batch_time_in_commit_processor.record(took);
        }
    }

    fn apply(&self, mut group: Group, next: &dyn Final) -> Duration {
        let took = next.finalize(&mut group);
        self.spare.put(group);
        took
    }

    /// An empty group, with the buffers of an applied one if possible.
    pub(crate) fn spare_group(&self) -> Group {
        self.spare.take()
    }

    /// Forgets all undelivered proposals, because a snapshot at `zxid` is going to replace the log.
    /// Call in order with the appends.
    pub(crate) fn reset_to(&self, zxid: Zxid) {
        self.truncate_after(Zxid::ZERO);
        self.truncate_after(zxid);
    }

    /// Forgets the proposals after `zxid`, because the log is going to be truncated there. Call in
    /// order with the appends, when all earlier ones are durable.
    pub(crate) fn truncate_after(&self, zxid: Zxid) {
        if let Some(member) = self.member.get() {
            member.uncommitted.truncate_after(zxid);
        }
    }

    /// Notifies the quorum that a local client has issued a sync.
    pub(crate) fn request_syncs(&self) {
        if let Some(quorum) = self.quorum() {
            quorum.sync();
        }
    }

    /// Records how old proposals are when they become durable. Skips catch-up traffic, whose
    /// transactions may be old.
    fn measure_ack(&self, group: &Group, quorum: &dyn Quorum) {
        if matches!(
            self.context.role(),
            PipelineRole::Leading | PipelineRole::Learner
        ) && quorum.acknowledges()
        {
            let metrics = &self.context.stats.metrics;
            group.record_ages(WallTime::now(), &[&metrics.proposal_ack_creation_latency]);
        }
    }

    /// Records how old transactions are when they commit. Only for transactions that are still in
    /// memory: those read from the log may be old.
    fn measure_commit(&self, group: &Group) {
        let metrics = &self.context.stats.metrics;
        let txns = group.txns.len() as u64;
        metrics.request_commit_queued.add(txns);
        metrics.write_commit_proc_issued.record(txns as i64);

        let arrived = &metrics.propagation_latency;
        match self.context.role() {
            PipelineRole::Leading => {
                group.record_ages(WallTime::now(), &[arrived, &metrics.quorum_ack_latency])
            }
            PipelineRole::Learner => group.record_ages(WallTime::now(), &[arrived]),
            PipelineRole::Standalone | PipelineRole::Looking | PipelineRole::ReadOnly => {}
        }
    }

    #[cfg(test)]
    pub(crate) fn is_delivering(&self) -> bool {
        self.context.applying.try_lock().is_none()
    }
}
