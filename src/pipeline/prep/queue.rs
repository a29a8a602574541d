//! Prep's output and sync's input: everything that waits for the log, in log order. On a learner the transactions come
//! from the leader instead of prep.

use std::collections::VecDeque;

use base::ids::Zxid;
use base::injected_bug::{InjectedBug, is_enabled};
use datatree::ops::members::Members;
use proto::Txn;
use storage::{Log, StorageError};

use super::validation::Prep;
use crate::group::{GROUP_BYTES_MAX, Group, GroupSource};

/// After this many consecutive groups, a connection is assumed to be the only writer.
const SINGLE_WRITER_GROUPS_MIN: u32 = 8;

/// A job that the log writer runs, in order with the writes.
pub type LogJob = Box<dyn FnOnce(&mut Log) -> Result<(), StorageError> + Send>;

#[derive(Default)]
pub(crate) struct Queue {
    /// `None` unless this server is leader or standalone.
    pub(super) prep: Option<Prep>,
    /// The ensemble membership for the next `Prep`.
    pub(super) members: Option<Members>,
    /// Received from the leader and not written yet. Never shares a group with transactions prepared here.
    received: Group,
    /// Items that the log writer handles before the open group.
    pub sealed: VecDeque<Sealed>,
    pub(super) single_writer: SingleWriterDetector,
    /// The sync thread exits once the queue is empty.
    pub is_stopping: bool,
}

/// Work that precedes the open group.
pub(crate) enum Sealed {
    /// Proposed already, while the log was busy. Precedes everything that is not proposed yet.
    Proposed(Proposed),
    Received(Group),
    Job(LogJob),
}

/// A proposed group, and the jobs that the quorum needs run before the group is written.
pub(crate) struct Proposed {
    pub before: Vec<LogJob>,
    pub group: Group,
}

impl Queue {
    pub(super) fn new(prep: Prep) -> Queue {
        Queue {
            prep: Some(prep),
            ..Queue::default()
        }
    }

    pub(crate) fn has_work(&self) -> bool {
        let prepares = self.prep.as_ref().is_some_and(Prep::has_work);
        prepares || !self.received.is_empty() || !self.sealed.is_empty()
    }

    /// The open group, which is written after the sealed items. `None` if empty.
    pub(crate) fn open_group(&mut self) -> Option<&mut Group> {
        let group = match &mut self.prep {
            Some(prep) if !prep.group.is_empty() => &mut prep.group,
            _ => &mut self.received,
        };
        (!group.is_empty()).then_some(group)
    }

    /// Takes the open group if it was prepared here, unless too much is already proposed and waiting for the log.
    pub(crate) fn take_unproposed(&mut self, spare: impl FnOnce() -> Group) -> Option<Group> {
        if self.proposed_bytes() >= GROUP_BYTES_MAX {
            return None;
        }
        let prep = self.prep.as_mut().filter(|prep| !prep.group.is_empty())?;
        Some(std::mem::replace(&mut prep.group, spare()))
    }

    /// Queues a group that was proposed while the log was busy, behind the groups that were proposed earlier.
    pub(crate) fn push_proposed(&mut self, next: Proposed) {
        let is_proposed = |sealed: &&Sealed| matches!(sealed, Sealed::Proposed(_));
        let count = self.sealed.iter().take_while(is_proposed).count();
        let last = count.checked_sub(1).and_then(|at| self.sealed.get_mut(at));
        match last {
            Some(Sealed::Proposed(last)) if next.before.is_empty() => last.group.absorb(next.group),
            _ => self.sealed.insert(count, Sealed::Proposed(next)),
        }
    }

    fn proposed_bytes(&self) -> usize {
        let bytes = self.sealed.iter().map(|sealed| match sealed {
            Sealed::Proposed(proposed) => proposed.group.bytes.len(),
            _ => 0,
        });
        bytes.sum()
    }

    /// Queues a transaction from the leader.
    pub(crate) fn push_received(&mut self, txn: &Txn) {
        if self.received.bytes.len() >= GROUP_BYTES_MAX {
            self.seal();
        }
        self.receiving_group().push(txn.zxid, &txn.bytes);
    }

    fn receiving_group(&mut self) -> &mut Group {
        match &mut self.prep {
            Some(prep) if is_enabled(InjectedBug::ExLeaderWrites) && !prep.group.is_empty() => {
                &mut prep.group
            }
            _ => &mut self.received,
        }
    }

    /// The total size of the queued transactions from the leader.
    pub(crate) fn received_bytes(&self) -> usize {
        let sealed = self.sealed.iter().map(|sealed| match sealed {
            Sealed::Received(group) => group.bytes.len(),
            _ => 0,
        });
        self.received.bytes.len() + sealed.sum::<usize>()
    }

    /// Queues a job behind all transactions received so far.
    pub(crate) fn push_job(&mut self, job: LogJob) {
        self.seal();
        self.sealed.push_back(Sealed::Job(job));
    }

    /// Removes the jobs, and leaves the groups.
    pub(crate) fn take_jobs(&mut self) -> Vec<LogJob> {
        let mut jobs = Vec::new();
        for sealed in std::mem::take(&mut self.sealed) {
            match sealed {
                Sealed::Job(job) => jobs.push(job),
                group => self.sealed.push_back(group),
            }
        }
        jobs
    }

    /// Closes the group of transactions received so far, so that other work can queue behind the group.
    fn seal(&mut self) {
        if !self.received.is_empty() {
            let group = std::mem::take(&mut self.received);
            self.sealed.push_back(Sealed::Received(group));
        }
    }

    /// Returns the epoch's last zxid, once, if a request has found all other zxids used. The leader must then step
    /// down.
    pub(crate) fn take_epoch_end(&mut self) -> Option<Zxid> {
        self.prep.as_mut().and_then(Prep::take_end)
    }

    pub(super) fn members(&mut self) -> Option<&mut Members> {
        match &mut self.prep {
            Some(prep) => prep.members.as_mut(),
            None => self.members.as_mut(),
        }
    }
}

/// Counts consecutive groups that all came from one connection.
#[derive(Default)]
pub(super) struct SingleWriterDetector {
    source: GroupSource,
    groups: u32,
}

impl SingleWriterDetector {
    pub(crate) fn note(&mut self, source: GroupSource) {
        let is_single = matches!(source, GroupSource::One(_));
        self.groups = if is_single && self.source == source {
            self.groups.saturating_add(1)
        } else {
            0
        };
        self.source = source;
    }

    pub(crate) fn is(&self, source: GroupSource) -> bool {
        self.groups >= SINGLE_WRITER_GROUPS_MIN && self.source == source
    }
}
