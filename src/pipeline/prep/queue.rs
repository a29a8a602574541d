//! The queue of transactions waiting for the log, in log order: either prepared here or received from the leader.
//!
//! Only a leader or a standalone server has a [`Prep`], and only a prep creates transactions. So no write is possible
//! without that role, neither for a client nor for the server itself (session expiry, container removal). When the role
//! ends, the prep is dropped along with everything not yet proposed.

use std::collections::VecDeque;
use std::sync::atomic::Ordering;

use base::locks::MutexGuard;
use datatree::ops::members::Members;

use super::Prep;
use crate::commit::LogJob;
use crate::journal::Journal;
use crate::sync::Wake;
use crate::sync::group::{Group, GroupSource};

/// Detects a single writer: counts consecutive groups that all came from one connection or link.
#[derive(Default)]
pub struct SingleWriterDetector {
    who: GroupSource,
    groups: u32,
}

/// After this many consecutive groups, a connection is assumed to be the only writer.
const LONE_GROUPS_MIN: u32 = 8;

impl SingleWriterDetector {
    pub fn taken(&mut self, group: &GroupSource) {
        let same =
            self.who == *group && matches!(group, GroupSource::One(_) | GroupSource::Link(_));
        self.groups = if same {
            self.groups.saturating_add(1)
        } else {
            0
        };
        self.who = *group;
    }

    pub fn is(&self, group: &GroupSource) -> bool {
        self.groups >= LONE_GROUPS_MIN && self.who == *group
    }
}

pub struct Queue {
    /// `None` unless this server is leader or standalone.
    pub prep: Option<Prep>,
    /// Received from the leader and not written yet. Never shares a group with transactions prepared here.
    pub received: Group,
    /// Items that the log writer handles before the open group.
    pub sealed: VecDeque<Sealed>,
    pub lone: SingleWriterDetector,
    pub stopping: bool,
    /// The ensemble membership for the next prep.
    members: Option<Members>,
}

/// Work that precedes the open groups.
pub enum Sealed {
    /// Proposed already, while the log was busy. Precedes everything that is not proposed yet.
    Proposed(Proposed),
    Received(Group),
    Job(LogJob),
}

/// A proposed group, and the jobs that the quorum needs run before the group is written.
pub struct Proposed {
    pub before: Vec<LogJob>,
    pub group: Group,
}

impl Queue {
    pub fn new(prep: Prep) -> Queue {
        Queue {
            prep: Some(prep),
            received: Group::default(),
            sealed: VecDeque::new(),
            lone: SingleWriterDetector::default(),
            stopping: false,
            members: None,
        }
    }

    pub fn has_work(&self) -> bool {
        let prepares = self.prep.as_ref().is_some_and(Prep::has_work);
        prepares || !self.received.is_empty() || !self.sealed.is_empty()
    }

    /// The open group, which is written after the sealed items. `None` if empty.
    pub fn gathered(&mut self) -> Option<&mut Group> {
        let group = match &mut self.prep {
            Some(prep) if !prep.group.is_empty() => &mut prep.group,
            _ => &mut self.received,
        };
        (!group.is_empty()).then_some(group)
    }

    /// Closes the group of transactions received so far, so that other work can queue behind it.
    pub fn seal(&mut self) {
        if !self.received.is_empty() {
            let group = std::mem::take(&mut self.received);
            self.sealed.push_back(Sealed::Received(group));
        }
    }

    pub fn set_members(&mut self, members: Members) {
        self.members = Some(members);
    }

    /// Takes the membership that the next prep starts with.
    pub fn take_members(&mut self) -> Option<Members> {
        self.members.take()
    }

    pub fn members(&mut self) -> Option<&mut Members> {
        match &mut self.prep {
            Some(prep) => prep.members.as_mut(),
            None => self.members.as_mut(),
        }
    }
}

/// Guard for preparing transactions, which puts them in a total order. Acquired after the tree's lock.
pub struct Preparing<'a> {
    journal: &'a Journal,
    queue: MutexGuard<'a, Queue>,
}

impl Journal {
    pub fn prepare(&self) -> Preparing<'_> {
        Preparing {
            journal: self,
            queue: self.queue.lock(),
        }
    }
}

impl Preparing<'_> {
    /// `None` unless this server is leader or standalone.
    pub fn prep(&mut self) -> Option<&mut Prep> {
        self.queue.prep.as_mut()
    }

    pub fn waiting_bytes(&self) -> usize {
        self.queue.prep.as_ref().map_or(0, Prep::waiting_bytes)
    }

    /// Call after submitting. Returns the flush that the caller must schedule once it has released all locks.
    pub fn submitted(mut self, txns: usize, by: GroupSource) -> Wake {
        let (journal, queue) = (self.journal, &mut *self.queue);
        let Some(prep) = queue.prep.as_mut().filter(|_| txns > 0) else {
            return Wake::Nobody;
        };
        prep.group.brought_by.add(by);
        let bytes = prep.group.bytes.len();
        let added = bytes.saturating_sub(journal.waiting_bytes());
        journal
            .outstanding_bytes
            .fetch_add(added, Ordering::Relaxed);
        journal.group_bytes.store(bytes, Ordering::Relaxed);
        journal.outstanding.fetch_add(txns, Ordering::Relaxed);
        let is_single_writer = queue.lone.is(&prep.group.brought_by);
        if is_single_writer && journal.may_write_here() {
            Wake::WriteHere
        } else {
            Wake::Disk
        }
    }
}
