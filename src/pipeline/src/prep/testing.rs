//! Lets tests inspect and change the state of prep.

use super::*;

impl PrepProcessor {
    #[cfg(test)]
    pub(crate) fn is_locked(&self) -> bool {
        self.queue.try_lock().is_none()
    }

    /// Takes the open group, as if it had been written.
    pub(crate) fn take_prepared(&self) -> Group {
        let mut queue = self.queue.lock();
        self.waiting_bytes.store(0, Ordering::Relaxed);
        let prep = queue.prep.as_mut();
        prep.map_or_else(Group::default, |prep| std::mem::take(&mut prep.group))
    }

    /// Leaves zxids for only `txns` more transactions in the epoch.
    #[cfg(test)]
    pub(crate) fn end_epoch_after(&self, txns: i64) -> Zxid {
        let mut queue = self.queue.lock();
        let prep = queue.prep.as_mut().expect("the server leads");
        let end = Zxid(prep.last().0 + txns + 1);
        let before = prep.end.replace(end);
        assert_eq!(before, Some(Zxid::new(end.epoch(), u32::MAX)));
        end
    }
}
