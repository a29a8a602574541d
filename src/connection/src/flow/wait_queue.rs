//! A FIFO queue of waiting tasks, which any of them may leave early.

use std::collections::BTreeMap;
use std::task::Waker;

/// A position in a [`WaitQueue`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Position(i64);

/// A FIFO queue of waiting tasks. Wakers are returned to the caller, which wakes them after
/// releasing its lock.
#[derive(Default)]
pub(super) struct WaitQueue {
    waiters: BTreeMap<Position, Option<Waker>>,
    joined: i64,
}

impl WaitQueue {
    pub(crate) fn is_empty(&self) -> bool {
        self.waiters.is_empty()
    }

    pub(crate) fn join(&mut self) -> Position {
        self.joined += 1;
        self.insert(Position(self.joined))
    }

    /// Joins ahead of all waiters. The former head is woken again when this one leaves.
    pub(crate) fn join_at_head(&mut self) -> Position {
        self.joined += 1;
        self.insert(Position(-self.joined))
    }

    fn insert(&mut self, position: Position) -> Position {
        self.waiters.insert(position, None);
        position
    }

    /// Registers the waker. Returns whether this waiter is the head.
    pub(crate) fn poll_head(&mut self, position: Position, waker: &Waker) -> bool {
        let before = self.waiters.insert(position, Some(waker.clone()));
        assert!(before.is_some(), "a waiter polled after leaving its queue");
        self.is_head(position)
    }

    /// Removes a waiter. Returns the waker of the next waiter, if that has become the head.
    pub(crate) fn leave(&mut self, position: Position) -> Option<Waker> {
        let was_head = self.is_head(position);
        let removed = self.waiters.remove(&position);
        assert!(removed.is_some(), "a waiter left its queue twice");
        if was_head {
            self.take_head_waker()
        } else {
            None
        }
    }

    pub(crate) fn take_head_waker(&mut self) -> Option<Waker> {
        self.waiters.values_mut().next()?.take()
    }

    fn is_head(&self, position: Position) -> bool {
        self.waiters.keys().next() == Some(&position)
    }
}

pub(super) fn wake(waker: Option<Waker>) {
    if let Some(waker) = waker {
        waker.wake();
    }
}
