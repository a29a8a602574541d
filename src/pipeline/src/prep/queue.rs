//! Prep's output and sync's input: everything that waits for the log, in log order. A standalone
//! server logs prep's group. A member logs only proposals, its own or a leader's.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use base::ids::Zxid;
use datatree::ops::members::Members;
use storage::{Log, StorageError};

use super::validation::Prep;
use crate::group::{GROUP_BYTES_MAX, Group, GroupSource};

/// After this many consecutive groups, a connection is assumed to be the only writer.
const SINGLE_WRITER_GROUPS_MIN: u32 = 8;

/// While the leader's disk and the followers are all busy, a group grows for this long. A proposal
/// per request would cost system calls on every member, and no disk could begin sooner.
const PROPOSAL_INTERVAL: Duration = Duration::from_millis(2);

/// A job that the log writer runs, in order with the writes.
pub type LogJob = Box<dyn FnOnce(&mut Log) -> Result<(), StorageError> + Send>;

/// Whether the duration of a [`LogJob`] says anything about the disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JobLength {
    /// A few small writes, such as a truncation. If they take long, the disk is slow.
    Short,
    /// Work on the whole tree, such as the installation of a snapshot, which takes long on any
    /// disk.
    WholeTree,
}

/// Everything that waits for the log, guarded by the prep lock. The log writer takes the sealed
/// items first, and then the open group.
#[derive(Default)]
pub(crate) struct Queue {
    /// `None` unless this server is leader or standalone.
    pub(super) prep: Option<Prep>,
    /// The ensemble membership for the next `Prep`.
    pub(super) members: Option<Members>,
    /// The newest proposals that are not written yet.
    proposed: Group,
    /// Items that the log writer handles before the open group.
    pub sealed: VecDeque<Sealed>,
    /// True while the log writer handles an item, and so may block on the disk. Other threads must
    /// then propose prep's group.
    pub is_writer_busy: bool,
    /// When prep's group was last taken.
    proposed_at: Option<Instant>,
    pub(super) single_writer: SingleWriterDetector,
    /// The sync thread exits once the queue is empty.
    pub is_stopping: bool,
}

/// Work that precedes the open group.
pub(crate) enum Sealed {
    Group(Group),
    Job(LogJob, JobLength),
}

impl Queue {
    pub(super) fn new(prep: Prep) -> Queue {
        Queue {
            prep: Some(prep),
            ..Queue::default()
        }
    }

    /// Frees the unused capacity of the buffers.
    pub(crate) fn shrink_to_fit(&mut self) {
        self.proposed.shrink_to_fit();
        if let Some(prep) = &mut self.prep {
            prep.shrink_to_fit();
        }
    }

    pub(crate) fn has_work(&self) -> bool {
        self.has_prepared() || !self.proposed.is_empty() || !self.sealed.is_empty()
    }

    /// The group that still grows, and is written after the sealed items: prep's, or else the
    /// newest proposals.
    pub(crate) fn open_group(&mut self) -> Option<&mut Group> {
        let group = match &mut self.prep {
            Some(prep) if !prep.group.is_empty() => &mut prep.group,
            _ => &mut self.proposed,
        };
        (!group.is_empty()).then_some(group)
    }

    pub(crate) fn has_prepared(&self) -> bool {
        self.prep.as_ref().is_some_and(Prep::has_work)
    }

    /// Whether prep's group must be proposed without waiting for the log writer, which otherwise
    /// proposes before each write. That is so if the log writer is busy, and either all earlier
    /// proposals are applied or the last one is [`PROPOSAL_INTERVAL`] old.
    pub(crate) fn is_proposal_due(&self) -> bool {
        let Some(prep) = self.prep.as_ref().filter(|prep| prep.has_work()) else {
            return false;
        };
        let are_followers_idle = prep.outstanding().txns == prep.group.txns.len();
        let is_old = |at: Instant| at.elapsed() >= PROPOSAL_INTERVAL;
        self.is_writer_busy && (are_followers_idle || self.proposed_at.is_none_or(is_old))
    }

    /// Takes prep's group, unless that is empty. `spare` supplies the next open group.
    pub(super) fn take_prepared(&mut self, spare: impl FnOnce() -> Group) -> Option<Group> {
        let prep = self.prep.as_mut().filter(|prep| !prep.group.is_empty())?;
        self.proposed_at = Some(Instant::now());
        self.single_writer.record_group(prep.group.source);
        Some(std::mem::replace(&mut prep.group, spare()))
    }

    /// Queues a copy of proposed transactions. They join the open group of proposals, which is
    /// sealed first if its size has reached `bytes_max` or [`GROUP_BYTES_MAX`].
    pub(crate) fn push_proposed(&mut self, group: &Group, bytes_max: usize) {
        if self.proposed.bytes.len() >= GROUP_BYTES_MAX.min(bytes_max) {
            self.seal();
        }
        self.proposed.extend_from(group);
    }

    pub(crate) fn take_proposed(&mut self, spare: impl FnOnce() -> Group) -> Option<Group> {
        (!self.proposed.is_empty()).then(|| std::mem::replace(&mut self.proposed, spare()))
    }

    /// Queues a job behind all proposals so far.
    pub(crate) fn push_job(&mut self, length: JobLength, job: LogJob) {
        self.seal();
        self.sealed.push_back(Sealed::Job(job, length));
    }

    /// Closes the group of proposals so far, so that other work can queue behind the group.
    fn seal(&mut self) {
        if !self.proposed.is_empty() {
            let group = std::mem::take(&mut self.proposed);
            self.sealed.push_back(Sealed::Group(group));
        }
    }

    /// Returns the epoch's last zxid, once, if a request has found all other zxids used. The leader
    /// must then step down.
    pub(crate) fn take_epoch_end(&mut self) -> Option<Zxid> {
        self.prep.as_mut().and_then(Prep::take_epoch_end)
    }

    /// The membership of the current `Prep`, or else the one that is kept for the next.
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
    /// Counts a group that was taken from prep. Any other source than the same single connection
    /// resets the count.
    pub(crate) fn record_group(&mut self, source: GroupSource) {
        let is_single = matches!(source, GroupSource::One(_));
        self.groups = if is_single && self.source == source {
            self.groups.saturating_add(1)
        } else {
            0
        };
        self.source = source;
    }

    /// Whether `source` is the one connection from which all recent groups came.
    pub(crate) fn is_only_writer(&self, source: GroupSource) -> bool {
        self.groups >= SINGLE_WRITER_GROUPS_MIN && self.source == source
    }
}
