//! The pipeline of a member of an ensemble: the quorum hears of every group before and after it is written, and what
//! it delivers is applied. Answers to `ProposalRequestProcessor` and `CommitProcessor`.
//!
//! What is written waits here until it is delivered. What is not here any more (after a restart, or in a long
//! synchronisation) is read from the log.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;

use super::disk::{Proposing, Wake};
use super::group::Group;
use super::prep::{GROUP_BYTES_MAX, Prep};
use super::queue::{Proposed, Sealed};
use super::role::Role;
use super::{Final, Journal, wall_ms};
use crate::hooks;
use crate::ids::Zxid;
use crate::locks::{Mutex, MutexGuard};
use crate::mistake::{Mistake, makes};
use crate::storage::{Log, LogHandle, Purge, StorageError};
use crate::zab::Txn;

/// The thread of a link writes up to so many proposals itself, while the disk is quick. When more came at once, even more are
/// likely to follow, and the thread goes on reading.
const WRITTEN_HERE_TXNS_MAX: usize = 2;
/// Bytes that are read from the log at once. Each read loads a whole group, so it must not take a tiny part of one.
const READ_BYTES_MAX: usize = GROUP_BYTES_MAX / 4;
/// Bytes of a leader's transactions that stay in memory after they are written. Later ones are read from the log.
const LOGGED_BYTES_MAX: usize = 2 * GROUP_BYTES_MAX;

/// Decides what is committed. Called with no lock held but the log's and `proposing`.
pub trait Quorum: Send + Sync {
    /// Proposes the transactions of a group before it is written. Returns jobs to do before the write, or `None` if this server
    /// does not lead any more: then the group is dropped.
    fn propose(&self, txns: Vec<Txn>) -> Option<Vec<LogJob>>;
    /// Everything up to here is on disk.
    fn durable(&self, zxid: Zxid);
    /// Whether this server acknowledges what it logs. An observer does not.
    fn acknowledges(&self) -> bool;
    /// Asked before the log is purged. False if a member still needs it: then it stays, unless space is short.
    fn may_purge(&self, purge: Purge) -> bool;
    /// Clients here asked for syncs: see `Upstream::take_syncs`.
    fn sync(&self);
    /// Starts a task on the current thread that does what [`Wake::WriteHere`] says.
    fn write_soon(&self);
    /// The current write takes long. If a task of [`Quorum::write_soon`] does it, the other tasks of its thread need another one.
    fn log_is_late(&self);
}

/// Something to be done by whoever writes the log, in the order of what is written.
pub type LogJob = Box<dyn FnOnce(&mut Log) -> Result<(), StorageError> + Send>;

/// The part of the journal that only a member of an ensemble has.
pub struct Replication {
    pub quorum: Arc<dyn Quorum>,
    log: LogHandle,
    /// Groups that are written and not delivered, in order.
    logged: Mutex<VecDeque<Logged>>,
    /// Held while something is applied.
    pub(super) applying: Mutex<()>,
}

struct Logged {
    /// Where the log ended before.
    after: Zxid,
    /// [`LogHandle::appended_bytes`] before.
    position: u64,
    group: Group,
}

impl Journal {
    /// Makes this the journal of a member, before anything runs.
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

    /// Takes proposals of the leader for the log. [`Journal::see_to`] has them written.
    pub fn append(&self, txns: &[Txn]) -> Wake {
        let mut queue = self.queue.lock();
        let is_alone = !queue.has_work() && txns.len() <= WRITTEN_HERE_TXNS_MAX;
        for txn in txns {
            if queue.received.bytes.len() >= GROUP_BYTES_MAX {
                queue.seal();
            }
            match makes(Mistake::ExLeaderWrites)
                .then(|| queue.gathered())
                .flatten()
            {
                Some(gathered) => gathered.push(txn.zxid, &txn.bytes),
                None => queue.received.push(txn.zxid, &txn.bytes),
            }
        }
        drop(queue);
        match is_alone && self.may_write_here() {
            true => Wake::WriteHere,
            false => Wake::Disk,
        }
    }

    /// Bytes of the leader's transactions that wait for the log's writer.
    pub fn received_bytes(&self) -> usize {
        let queue = self.queue.lock();
        let sealed = queue.sealed.iter().map(|sealed| match sealed {
            Sealed::Received(group) => group.bytes.len(),
            _ => 0,
        });
        queue.received.bytes.len() + sealed.sum::<usize>()
    }

    /// Behind everything appended before, and before everything appended later.
    pub fn log_job(&self, job: LogJob) {
        let mut queue = self.queue.lock();
        queue.seal();
        queue.sealed.push_back(Sealed::Job(job));
        self.work.notify_one();
    }

    /// The jobs that wait, for who writes a group that was proposed behind them.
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

    /// Proposes what prep made; writes a group and tells the quorum.
    pub(super) fn write_as_member(
        &self,
        replication: &Replication,
        log: &mut Log,
        group: Group,
        proposing: Proposing<'_>,
    ) -> Result<(), StorageError> {
        let proposed = match group.is_prepared {
            true => self.propose(replication, group),
            false => Some(Proposed {
                before: Vec::new(),
                group,
            }),
        };
        drop(proposing);
        match proposed {
            Some(proposed) => self.write_proposed(replication, log, proposed),
            None => Ok(()),
        }
    }

    /// `None` without the role: who asked for these is being sent away, to ask another leader.
    pub(super) fn propose(&self, replication: &Replication, group: Group) -> Option<Proposed> {
        let before = replication.quorum.propose(group.proposals())?;
        let sizes = group.txns.iter().map(|txn| txn.end - txn.start);
        self.stats.proposal_bytes.proposed(sizes);
        let proposals = group.txns.len() as u64;
        self.stats.metrics.proposal_count.add(proposals);
        Some(Proposed { before, group })
    }

    pub(super) fn write_proposed(
        &self,
        replication: &Replication,
        log: &mut Log,
        Proposed { before, group }: Proposed,
    ) -> Result<(), StorageError> {
        for job in before {
            self.on_disk(|| job(log)).0?;
        }
        let after = Zxid(log.last_zxid());
        if makes(Mistake::DurableTooSoon) {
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

    /// If prep has no zxid left: the quorum is asked for the one that no leader may give, and ends the role.
    pub(super) fn end_epoch(&self) {
        let end = self.queue.lock().prep.as_mut().and_then(Prep::take_end);
        if let (Some(replication), Some(end)) = (self.replication.get(), end) {
            tracing::warn!(
                "the counters of epoch {} are used up: a new one has to begin",
                end.epoch().0
            );
            let bytes = Bytes::new();
            let _ = replication.quorum.propose(vec![Txn { zxid: end, bytes }]);
        }
    }

    /// Committed: applies everything up to here.
    pub(in crate::pipeline) fn deliver(
        &self,
        up_to: Zxid,
        next: &dyn Final,
    ) -> Result<(), StorageError> {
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
            Role::Learning => group.record_ages(wall_ms(), &[arrived]),
            Role::Alone | Role::Idle | Role::ReadOnly => {}
        }
    }

    /// Whether transactions that are logged now were made a moment ago.
    fn is_up_to_date(&self) -> bool {
        matches!(self.role(), Role::Leading | Role::Learning)
    }

    /// Nothing is delivered as long as this is held: what was for one tree must not get into the next. Taken before the tree.
    pub fn no_delivery(&self) -> Option<MutexGuard<'_, ()>> {
        self.replication
            .get()
            .map(|replication| replication.applying.lock())
    }

    /// A client here asked for a sync.
    pub fn asks_for_syncs(&self) {
        if let Some(replication) = self.replication.get() {
            replication.quorum.sync();
        }
    }

    /// The log ends here from now on; for the one who cuts it.
    pub fn forget_logged_after(&self, zxid: Zxid) {
        if let Some(replication) = self.replication.get() {
            replication
                .logged
                .lock()
                .retain(|logged| logged.group.last <= zxid);
        }
    }

    /// Removes the log that neither a restart needs nor another member.
    pub fn purge_log(
        &self,
        log: &LogHandle,
        durable_zxid: i64,
        retained_txns: u64,
    ) -> Result<(), StorageError> {
        let may_purge = |mut purge: Purge| {
            // A learner that lacks this part joins again. The alternative is that nobody can write.
            purge.is_pressing |= self.is_log_out_of_space();
            let replication = self.replication.get();
            replication.is_none_or(|replication| replication.quorum.may_purge(purge))
        };
        log.purge(durable_zxid, retained_txns, may_purge).map(drop)
    }
}

impl Replication {
    /// Keeps the group that was just written, if there is room. A group of prep is always kept: it names the clients
    /// that wait.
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

    /// The next transactions behind `applied`; or, if they are not here, up to where they have to be read.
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
            return Ok(logged.pop_front().expect("it is there").group);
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
        let mut reader = reader.expect("what is not in the state is not purged");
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
