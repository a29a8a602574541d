//! Transactions on their way to the log, in its order: those that this server makes, or those that its leader sent.
//!
//! Only a server that leads or is alone has a [`Prep`], and only a prep makes transactions. So nobody can write without
//! the role, whether it is a client or the server itself, which ends sessions and removes containers. When the role
//! ends its prep goes, with everything that was not proposed.

use std::collections::VecDeque;
use std::sync::atomic::Ordering;

use super::Journal;
use super::disk::Wake;
use super::group::{BroughtBy, Group};
use super::prep::Prep;
use super::replication::LogJob;
use crate::locks::MutexGuard;
use crate::ops::members::Members;

/// A connection that was the only one to bring something, and how many groups long.
#[derive(Default)]
pub struct Lone {
    who: BroughtBy,
    groups: u32,
}

/// After so many groups in a row a connection looks as if it were the only one that writes.
const LONE_GROUPS_MIN: u32 = 8;

impl Lone {
    pub fn taken(&mut self, group: &BroughtBy) {
        let same = self.who == *group && matches!(group, BroughtBy::One(_) | BroughtBy::Link(_));
        self.groups = if same {
            self.groups.saturating_add(1)
        } else {
            0
        };
        self.who = *group;
    }

    pub fn is(&self, group: &BroughtBy) -> bool {
        self.groups >= LONE_GROUPS_MIN && self.who == *group
    }
}

pub struct Queue {
    /// `None`: there is nobody to submit a request to.
    pub prep: Option<Prep>,
    /// Sent by the leader, and not written yet. Never in one group with what a prep made.
    pub received: Group,
    /// To be done before what gathers, by whoever writes the log.
    pub sealed: VecDeque<Sealed>,
    pub lone: Lone,
    pub stopping: bool,
    /// Of the ensemble that the next prep belongs to.
    members: Option<Members>,
}

/// Work that comes before the groups that gather now.
pub enum Sealed {
    /// Others know of it already, while the log was busy. Comes before all that they do not know of.
    Proposed(Proposed),
    Received(Group),
    Job(LogJob),
}

/// A group that others know of, and what the quorum wants done before it is written.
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
            lone: Lone::default(),
            stopping: false,
            members: None,
        }
    }

    pub fn has_work(&self) -> bool {
        let prepares = self.prep.as_ref().is_some_and(Prep::has_work);
        prepares || !self.received.is_empty() || !self.sealed.is_empty()
    }

    /// The group that is written next, behind what is sealed.
    pub fn gathered(&mut self) -> Option<&mut Group> {
        let group = match &mut self.prep {
            Some(prep) if !prep.group.is_empty() => &mut prep.group,
            _ => &mut self.received,
        };
        (!group.is_empty()).then_some(group)
    }

    /// Closes the group of transactions that the leader sent so far, so that other work can queue behind it.
    pub fn seal(&mut self) {
        if !self.received.is_empty() {
            let group = std::mem::take(&mut self.received);
            self.sealed.push_back(Sealed::Received(group));
        }
    }

    pub fn set_members(&mut self, members: Members) {
        self.members = Some(members);
    }

    /// The members that the next prep starts with.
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

/// Requests become transactions as long as this is held, in one order. Taken behind the tree's lock.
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
    /// `None`: this server makes no transactions.
    pub fn prep(&mut self) -> Option<&mut Prep> {
        self.queue.prep.as_mut()
    }

    pub fn waiting_bytes(&self) -> usize {
        self.queue.prep.as_ref().map_or(0, Prep::waiting_bytes)
    }

    /// To be called after submitting. Returns what the caller has to do when it holds no lock any more.
    pub fn submitted(mut self, txns: usize, by: BroughtBy) -> Wake {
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
        let is_alone = queue.lone.is(&prep.group.brought_by);
        match is_alone && journal.may_write_here() {
            true => Wake::WriteHere,
            false => Wake::Disk,
        }
    }
}
