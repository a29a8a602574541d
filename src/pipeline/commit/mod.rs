//! The write path of an ensemble member: the quorum is notified before and after each group is written, and the
//! transactions that the quorum delivers are applied. Corresponds to Java's `ProposalRequestProcessor` and
//! `CommitProcessor`.
//!
//! Logged groups stay in memory until they are delivered. Those that are not in memory (after a restart, or during a
//! long synchronisation) are read back from the log.

pub mod durable;

use std::collections::VecDeque;
use std::sync::Arc;

use base::hooks;
use base::ids::Zxid;
use base::injected_bug::{InjectedBug, is_enabled};
use base::locks::{Mutex, MutexGuard};
use bytes::Bytes;
use proto::Txn;
use storage::{Log, LogHandle, Purge, StorageError};

use crate::journal::{Final, Journal};
use crate::prep::queue::{Proposed, Sealed};
use crate::prep::{GROUP_BYTES_MAX, Prep};
use crate::role::Role;
use crate::sync::group::Group;
use crate::sync::{Proposing, Wake};
use crate::wall_ms;

/// A link's thread writes up to this many proposals inline, if the disk is fast. A larger batch suggests that more are
/// coming, so the thread keeps reading instead.
const WRITTEN_HERE_TXNS_MAX: usize = 2;
/// Bytes read from the log at once. Each read loads a whole group, so this must not be a tiny fraction of a group.
const READ_BYTES_MAX: usize = GROUP_BYTES_MAX / 4;
/// Bytes of a leader's transactions that stay in memory after they are logged. Later ones are read back from the log.
const LOGGED_BYTES_MAX: usize = 2 * GROUP_BYTES_MAX;

/// Decides what is committed. Called with no locks held except the log's and `proposing`.
pub trait Quorum: Send + Sync {
    /// Proposes the transactions of a group before the group is written. Returns jobs to run before the write, or
    /// `None` if this server is no longer the leader, in which case the group is dropped.
    fn propose(&self, txns: Vec<Txn>) -> Option<Vec<LogJob>>;
    /// Reports that everything up to `zxid` is on disk.
    fn durable(&self, zxid: Zxid);
    /// Whether this server acknowledges what it logs. An observer does not.
    fn acknowledges(&self) -> bool;
    /// Called before the log is purged. Returns false if a member still needs that part, which is then kept unless disk
    /// space is short.
    fn may_purge(&self, purge: Purge) -> bool;
    /// Local clients have issued syncs: see `Upstream::take_syncs`.
    fn sync(&self);
    /// Spawns a task on the current thread that performs a [`Wake::WriteHere`] flush.
    fn write_soon(&self);
    /// The current write is stalled. If it runs in a [`Quorum::write_soon`] task, the other tasks of that thread must
    /// move to another thread.
    fn log_is_late(&self);
}

/// A job that the log writer runs, in order with the writes.
pub type LogJob = Box<dyn FnOnce(&mut Log) -> Result<(), StorageError> + Send>;

/// The part of the journal that exists only on an ensemble member.
pub struct Replication {
    pub quorum: Arc<dyn Quorum>,
    log: LogHandle,
    /// Groups that are logged but not yet delivered, in order.
    logged: Mutex<VecDeque<Logged>>,
    /// Held while transactions are applied.
    pub(crate) applying: Mutex<()>,
}

struct Logged {
    /// The log's last zxid before this group.
    after: Zxid,
    /// [`LogHandle::appended_bytes`] before this group.
    position: u64,
    group: Group,
}

impl Journal {
    /// Switches to ensemble mode. Call before anything runs.
    pub fn join(&self, quorum: Arc<dyn Quorum>, log: LogHandle) {
        let replication = Replication {
            quorum,
            log,
            logged: Mutex::default(),
            applying: Mutex::default(),
        };
        let is_first = self.replication.set(replication).is_ok();
        assert!(is_first, "a server joins its ensemble once");
    }

    /// Queues the leader's proposals for the log. Pass the result to [`Journal::schedule_flush`] to flush them.
    pub fn append(&self, txns: &[Txn]) -> Wake {
        let mut queue = self.queue.lock();
        let is_single_writer = !queue.has_work() && txns.len() <= WRITTEN_HERE_TXNS_MAX;
        for txn in txns {
            if queue.received.bytes.len() >= GROUP_BYTES_MAX {
                queue.seal();
            }
            match is_enabled(InjectedBug::ExLeaderWrites)
                .then(|| queue.gathered())
                .flatten()
            {
                Some(gathered) => gathered.push(txn.zxid, &txn.bytes),
                None => queue.received.push(txn.zxid, &txn.bytes),
            }
        }
        drop(queue);
        if is_single_writer && self.may_write_here() {
            Wake::WriteHere
        } else {
            Wake::Disk
        }
    }

    /// Bytes of the leader's transactions that are waiting for the log writer.
    pub fn received_bytes(&self) -> usize {
        let queue = self.queue.lock();
        let sealed = queue.sealed.iter().map(|sealed| match sealed {
            Sealed::Received(group) => group.bytes.len(),
            _ => 0,
        });
        queue.received.bytes.len() + sealed.sum::<usize>()
    }

    /// Queues a job to run after everything appended so far, and before everything appended later.
    pub fn log_job(&self, job: LogJob) {
        let mut queue = self.queue.lock();
        queue.seal();
        queue.sealed.push_back(Sealed::Job(job));
        self.work.notify_one();
    }

    /// Removes and returns the queued jobs, for the writer of a group that was proposed after them.
    pub fn take_log_jobs(&self) -> Vec<LogJob> {
        let mut queue = self.queue.lock();
        let mut jobs = Vec::new();
        for sealed in std::mem::take(&mut queue.sealed) {
            match sealed {
                Sealed::Job(job) => jobs.push(job),
                group => queue.sealed.push_back(group),
            }
        }
        jobs
    }

    /// Proposes the group if it was prepared here, then writes it and notifies the quorum.
    pub(crate) fn write_as_member(
        &self,
        replication: &Replication,
        log: &mut Log,
        group: Group,
        proposing: Proposing<'_>,
    ) -> Result<(), StorageError> {
        let proposed = if group.is_prepared {
            self.propose(replication, group)
        } else {
            Some(Proposed {
                before: Vec::new(),
                group,
            })
        };
        drop(proposing);
        match proposed {
            Some(proposed) => self.write_proposed(replication, log, proposed),
            None => Ok(()),
        }
    }

    /// Returns `None` if this server is no longer the leader. The group's clients are being disconnected and will retry
    /// with the next leader.
    pub(crate) fn propose(&self, replication: &Replication, group: Group) -> Option<Proposed> {
        let before = replication.quorum.propose(group.proposals())?;
        let sizes = group.txns.iter().map(|txn| txn.end - txn.start);
        self.stats.proposal_bytes.proposed(sizes);
        let proposals = group.txns.len() as u64;
        self.stats.metrics.proposal_count.add(proposals);
        Some(Proposed { before, group })
    }

    pub(crate) fn write_proposed(
        &self,
        replication: &Replication,
        log: &mut Log,
        Proposed { before, group }: Proposed,
    ) -> Result<(), StorageError> {
        for job in before {
            self.on_disk(|| job(log)).0?;
        }
        let after = Zxid(log.last_zxid());
        if is_enabled(InjectedBug::DurableTooSoon) {
            replication.quorum.durable(group.last);
        }
        self.append_group(log, &group)?;
        if self.is_up_to_date() && replication.quorum.acknowledges() {
            let created = &self.stats.metrics.proposal_ack_creation_latency;
            group.record_ages(wall_ms(), &[created]);
        }
        let last = group.last;
        replication.keep(after, group);
        replication.quorum.durable(last);
        Ok(())
    }

    /// If prep has run out of zxids, proposes the epoch's reserved last zxid, which makes the quorum end this
    /// leadership.
    pub(crate) fn end_epoch(&self) {
        let end = self.queue.lock().prep.as_mut().and_then(Prep::take_end);
        if let (Some(replication), Some(end)) = (self.replication.get(), end) {
            tracing::warn!(
                "zxid counter of epoch {} exhausted: a new epoch is required",
                end.epoch().0
            );
            let bytes = Bytes::new();
            let _ = replication.quorum.propose(vec![Txn { zxid: end, bytes }]);
        }
    }

    /// Applies all transactions up to the committed zxid `up_to`.
    pub(crate) fn deliver(&self, up_to: Zxid, next: &dyn Final) -> Result<(), StorageError> {
        let Some(replication) = self.replication.get() else {
            return Ok(());
        };
        loop {
            let _applying = replication.applying.lock();
            let applied = next.applied();
            if applied >= up_to {
                break;
            }
            let mut group = match replication.take_logged(applied, up_to) {
                Ok(group) => {
                    self.measure_commit(&group);
                    group
                }
                Err(from_log) => replication.read(applied, from_log)?,
            };
            let took = next.finalize(&mut group).as_millis() as i64;
            let metrics = &self.stats.metrics;
            metrics.commit_process_time.record(took);
            metrics.write_batch_time_in_commit_processor.record(took);
            self.disk.recycle(group);
        }
        Ok(())
    }

    /// Only for transactions that are still in memory: those read from the log may be old.
    fn measure_commit(&self, group: &Group) {
        let metrics = &self.stats.metrics;
        let txns = group.txns.len() as u64;
        metrics.request_commit_queued.add(txns);
        metrics.write_commit_proc_issued.record(txns as i64);
        let arrived = &metrics.propagation_latency;
        match self.role() {
            Role::Leading => group.record_ages(wall_ms(), &[arrived, &metrics.quorum_ack_latency]),
            Role::Learner => group.record_ages(wall_ms(), &[arrived]),
            Role::Standalone | Role::Looking | Role::ReadOnly => {}
        }
    }

    /// Whether the transactions being logged now are fresh, as opposed to catch-up traffic.
    fn is_up_to_date(&self) -> bool {
        matches!(self.role(), Role::Leading | Role::Learner)
    }

    /// Blocks delivery while the guard is held, so that transactions for the old tree are not applied to its
    /// replacement. Acquired before the tree's lock.
    pub fn no_delivery(&self) -> Option<MutexGuard<'_, ()>> {
        self.replication
            .get()
            .map(|replication| replication.applying.lock())
    }

    /// Tells the quorum that a local client has issued a sync.
    pub fn asks_for_syncs(&self) {
        if let Some(replication) = self.replication.get() {
            replication.quorum.sync();
        }
    }

    /// Drops the in-memory groups after `zxid`. Call when truncating the log.
    pub fn forget_logged_after(&self, zxid: Zxid) {
        if let Some(replication) = self.replication.get() {
            replication
                .logged
                .lock()
                .retain(|logged| logged.group.last <= zxid);
        }
    }

    /// Removes the part of the log that is needed neither for a restart nor by another member.
    pub fn purge_log(
        &self,
        log: &LogHandle,
        durable_zxid: i64,
        retained_txns: u64,
    ) -> Result<(), StorageError> {
        let may_purge = |mut purge: Purge| {
            // A learner that needs this part will have to rejoin. The alternative is to reject all writes.
            purge.is_pressing |= self.is_log_out_of_space();
            let replication = self.replication.get();
            replication.is_none_or(|replication| replication.quorum.may_purge(purge))
        };
        log.purge(durable_zxid, retained_txns, may_purge).map(drop)
    }
}

impl Replication {
    /// Caches the group that was just written, if there is room. A group prepared here is always kept, because it
    /// references the waiting clients.
    fn keep(&self, after: Zxid, group: Group) {
        let end = self.log.appended_bytes();
        let mut logged = self.logged.lock();
        let bytes = logged.front().map_or(0, |first| end - first.position);
        if group.is_prepared || bytes <= hooks::scaled(LOGGED_BYTES_MAX) as u64 {
            logged.push_back(Logged {
                after,
                position: end.saturating_sub(group.bytes.len() as u64),
                group,
            });
        }
    }

    /// Takes the next transactions after `applied` from memory. If they are not cached, `Err` is the zxid up to which
    /// the log must be read.
    fn take_logged(&self, applied: Zxid, up_to: Zxid) -> Result<Group, Zxid> {
        let mut logged = self.logged.lock();
        while logged.front().is_some_and(|l| l.group.last <= applied) {
            logged.pop_front();
        }
        let Some(front) = logged.front_mut() else {
            return Err(up_to);
        };
        if front.after > applied {
            return Err(front.after.min(up_to));
        }
        if front.group.last <= up_to {
            return Ok(logged.pop_front().expect("the front entry exists").group);
        }
        let part = front.group.take_up_to(up_to).ok_or(up_to)?;
        front.after = part.last;
        Ok(part)
    }

    fn read(&self, after: Zxid, up_to: Zxid) -> Result<Group, StorageError> {
        let mut group = Group {
            last: after,
            ..Group::default()
        };
        let reader = self.log.read_after(after.0);
        let mut reader = reader.expect("only checkpointed entries are purged");
        while group.bytes.len() < hooks::scaled(READ_BYTES_MAX) {
            match reader.next()? {
                Some((zxid, txn)) if zxid <= up_to.0 => {
                    let (zxid, last) = (Zxid(zxid), group.last);
                    assert!(
                        zxid.follows(last),
                        "the log has a hole: {last}, then {zxid}"
                    );
                    group.push(zxid, txn);
                }
                _ => break,
            }
        }
        assert!(
            !group.is_empty(),
            "{up_to} is committed, but the log has nothing between it and {after}"
        );
        Ok(group)
    }
}
