//! The queue of durable groups that are waiting to be applied, in order. Corresponds to Java's `CommitProcessor`.
//!
//! If nothing else is waiting to be written, the log writer applies its group itself, which saves a thread wake-up.
//! Otherwise the apply thread takes the group, in parallel with the next fsync.

use std::collections::VecDeque;

use base::locks::{Condvar, Mutex};

use crate::journal::{Final, Journal};
use crate::sync::group::Group;

/// Capacity of the queue. When the queue is full the log writer blocks, and the next groups grow larger.
const DURABLE_GROUPS_MAX: usize = 2;
/// Below this size, applying a group is cheaper than waking the apply thread.
const HANDED_OVER_BYTES_MIN: usize = 16 << 10;

#[derive(Default)]
pub struct Durable {
    state: Mutex<State>,
    /// Signalled when a group is added or the queue is closed.
    came: Condvar,
    /// Signalled when a group is removed.
    taken: Condvar,
}

#[derive(Default)]
struct State {
    groups: VecDeque<Group>,
    /// The apply thread is working on a group.
    applying: bool,
    closed: bool,
}

impl Durable {
    fn is_idle(&self) -> bool {
        let state = self.state.lock();
        state.groups.is_empty() && !state.applying
    }

    fn put(&self, group: Group) {
        let mut state = self.state.lock();
        while state.groups.len() >= DURABLE_GROUPS_MAX {
            self.taken.wait(&mut state);
        }
        state.groups.push_back(group);
        drop(state);
        self.came.notify_one();
    }

    fn take(&self) -> Option<Group> {
        let mut state = self.state.lock();
        state.applying = false;
        loop {
            if let Some(group) = state.groups.pop_front() {
                state.applying = true;
                drop(state);
                self.taken.notify_one();
                return Some(group);
            }
            if state.closed {
                return None;
            }
            self.came.wait(&mut state);
        }
    }

    pub fn close(&self) {
        self.state.lock().closed = true;
        self.came.notify_one();
    }
}

impl Journal {
    /// The caller must hold the log's lock.
    pub(crate) fn apply_durable(&self, mut group: Group, next: &dyn Final) {
        let more_waits = self.waiting_bytes() > 0;
        let is_worth_it = more_waits && group.bytes.len() >= HANDED_OVER_BYTES_MIN;
        if is_worth_it || !self.durable.is_idle() {
            return self.durable.put(group);
        }
        next.finalize(&mut group);
        self.disk.recycle(group);
    }

    /// The apply thread. Runs until [`Durable::close`] is called and the queue is drained.
    pub(crate) fn run_apply(&self, next: &dyn Final) {
        while let Some(mut group) = self.durable.take() {
            next.finalize(&mut group);
            self.disk.recycle(group);
        }
    }
}
