//! Test-only access to the journal's internals.

use std::sync::atomic::Ordering;

use base::ids::Zxid;
use base::locks::MutexGuard;
use storage::Headroom;

use super::Journal;
use crate::prep::queue::Queue;
use crate::sync::group::Group;
use crate::sync::stall_monitor::StallMonitor;

impl Journal {
    pub fn queue(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock()
    }

    pub fn is_queue_held(&self) -> bool {
        self.queue.is_locked()
    }

    /// Takes the open group, as if it had been written.
    pub fn take_prepared(&self) -> Group {
        let mut queue = self.queue.lock();
        self.group_bytes.store(0, Ordering::Relaxed);
        let prep = queue.prep.as_mut();
        prep.map_or_else(Group::default, |prep| std::mem::take(&mut prep.group))
    }

    /// Leaves room for only `txns` more transactions in the epoch.
    pub fn end_epoch_after(&self, txns: i64) -> Zxid {
        let mut queue = self.queue.lock();
        let prep = queue.prep.as_mut().expect("it leads");
        let end = Zxid(prep.last().0 + txns + 1);
        let before = prep.end.replace(end);
        assert_eq!(before, Some(Zxid::new(end.epoch(), u32::MAX)));
        end
    }

    pub fn propose_now(&self) {
        self.propose_ahead(self.replication.get().expect("it is a member"));
    }

    pub fn is_delivering(&self) -> bool {
        let replication = self.replication.get().expect("it is a member");
        replication.applying.is_locked()
    }

    pub fn ahead(&self) -> &StallMonitor {
        &self.ahead
    }

    pub fn has_space(&self, left: Headroom) {
        self.space.note(0, left, None);
    }
}
