//! On a member: hands each proposal to the log writer and to commit at the same time, so that
//! neither waits for the other. Corresponds to Java's `ProposalRequestProcessor`, and to
//! `FollowerZooKeeperServer.logRequest`.
//!
//! A leader proposes when some disk can take the next group. The log writer proposes before each
//! write. While the log writer is busy, the threads that prepare and apply do so: see
//! `Queue::is_proposal_due`.
//!
//! What the local disk has yet to write is the **backlog**, which may take half of the account
//! `outstanding`.

use std::sync::atomic::Ordering;

use bytes::Bytes;
use proto::Txn;

use super::SyncProcessor;
use crate::group::Group;

/// Transactions taken from prep for one proposal. A server that no longer leads drops them.
pub struct Proposal(Group);

/// Proposals. The quorum peer takes and appends them under one lock, which keeps them in order.
impl SyncProcessor {
    /// Takes prep's group, as transactions to send to the followers and as a [`Proposal`] for this
    /// leader's own log. Returns `None` if nothing is prepared, if the backlog is full outside a
    /// hand-over, or if the sync thread may exit without writing the group.
    ///
    /// Once the epoch's zxids have run out and all groups are taken, returns one empty transaction
    /// with the epoch's reserved last zxid.
    pub(crate) fn take_proposal(&self) -> Option<(Vec<Txn>, Proposal)> {
        // A hand-over needs prep's last transactions.
        if self.is_backlog_full() && !self.prep.is_paused() {
            return None;
        }

        let mut queue = self.prep.queue();
        // Once stopping, only a busy log writer is sure to look at the queue again.
        if queue.is_stopping && !queue.is_writer_busy {
            return None;
        }

        if let Some(group) = self
            .prep
            .take_group(&mut queue, || self.commit.spare_group())
        {
            drop(queue);
            return Some((group.proposals(), Proposal(group)));
        }

        // The reserved last zxid makes the quorum end this leadership.
        let zxid = queue.take_epoch_end()?;
        tracing::warn!(
            "zxid counter of epoch {} exhausted: a new epoch is required",
            zxid.epoch().0
        );
        let bytes = Bytes::new();
        Some((vec![Txn { zxid, bytes }], Proposal(Group::default())))
    }

    /// Queues this leader's proposal. The thread that asked for the proposal wakes the sync thread.
    pub(crate) fn append_own(&self, Proposal(group): Proposal) {
        self.enqueue(group);
    }

    /// Queues the proposals of another leader.
    pub(crate) fn append(&self, txns: &[Txn]) {
        let mut group = self.commit.spare_group();
        txns.iter().for_each(|txn| group.push(txn.zxid, &txn.bytes));
        self.context.disk_space.take(group.bytes.len());
        self.enqueue(group);
        self.has_work.notify_one();
    }

    /// Adds a proposed group to the backlog. The log writer gets a copy, and commit gets the group
    /// itself, with the completions.
    fn enqueue(&self, group: Group) {
        self.backlog_bytes
            .fetch_add(group.memory_bytes(), Ordering::Relaxed);
        // A growing buffer briefly takes twice its size.
        let group_bytes_max = self.backlog_bytes_max() / 4;
        self.prep.queue().push_proposed(&group, group_bytes_max);
        self.commit.on_proposed(group);
    }

    /// Proposes prep's group if that must not wait for the log writer. Call after a delivery, and
    /// after prep has paused.
    pub(crate) fn propose_if_due(&self) {
        let is_due = self.prep.queue().is_proposal_due();
        if is_due && let Some(quorum) = self.commit.quorum() {
            quorum.propose();
            self.has_work.notify_one();
        }
    }

    pub(crate) fn backlog_bytes(&self) -> usize {
        self.backlog_bytes.load(Ordering::Relaxed)
    }

    pub(crate) fn is_backlog_full(&self) -> bool {
        self.backlog_bytes() > self.backlog_bytes_max()
    }

    fn backlog_bytes_max(&self) -> usize {
        self.context.settings.memory.outstanding.limit() / 2
    }
}
