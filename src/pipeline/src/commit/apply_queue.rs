//! On a standalone server: the durable groups that wait for the apply thread, in order.

use std::collections::VecDeque;

use base::locks::{Condvar, Mutex};

use crate::group::Group;

/// Capacity of the queue. When the queue is full the log writer blocks, and the next groups grow
/// larger.
const GROUPS_MAX: usize = 2;

/// A bounded queue of durable groups, from the log writer to the apply thread.
#[derive(Default)]
pub(super) struct ApplyQueue {
    state: Mutex<DurableGroups>,
    /// Signalled when a group is added or the queue is closed.
    added: Condvar,
    /// Signalled when a group is removed.
    taken: Condvar,
}

#[derive(Default)]
struct DurableGroups {
    groups: VecDeque<Group>,
    /// The apply thread is working on a group.
    is_applying: bool,
    is_closed: bool,
}

impl ApplyQueue {
    pub(crate) fn is_idle(&self) -> bool {
        let state = self.state.lock();
        state.groups.is_empty() && !state.is_applying
    }

    /// Queues a group for the apply thread. Blocks while the queue is full.
    pub(crate) fn push(&self, group: Group) {
        let mut state = self.state.lock();
        while state.groups.len() >= GROUPS_MAX {
            self.taken.wait(&mut state);
        }

        if let Some(previous) = state.groups.back() {
            group.assert_follows(previous.last);
        }
        state.groups.push_back(group);
        drop(state);
        self.added.notify_one();
    }

    /// Waits for the next group, which also marks the previous one as applied. `None` once closed
    /// and drained.
    pub(crate) fn take(&self) -> Option<Group> {
        let mut state = self.state.lock();
        state.is_applying = false;

        loop {
            if let Some(group) = state.groups.pop_front() {
                state.is_applying = true;
                drop(state);
                self.taken.notify_one();
                return Some(group);
            }
            if state.is_closed {
                return None;
            }
            self.added.wait(&mut state);
        }
    }

    pub(crate) fn close(&self) {
        self.state.lock().is_closed = true;
        self.added.notify_one();
    }
}
