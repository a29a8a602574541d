//! What tests may observe of a log, and do to it.

#[cfg(test)]
use std::sync::atomic::Ordering;

use super::{LogHandle, key};

impl super::Log {
    #[cfg(test)]
    pub(crate) fn is_warmed(&self) -> bool {
        self.warming.is_some()
    }
}

impl LogHandle {
    /// Waits until RocksDB has moved files down to the levels that a purge can delete from.
    pub fn settle(&self) {
        let wait = rocksdb::WaitForCompactOptions::default();
        self.shared
            .store()
            .db
            .wait_for_compact(&wait)
            .expect("a healthy store");
    }

    /// Creates a gap by removing the group that ends with `zxid`.
    pub fn lose(&self, zxid: i64) {
        self.shared
            .store()
            .db
            .delete(key(zxid))
            .expect("a healthy store");
    }

    /// Flushes all memtables.
    pub fn flush(&self) {
        self.shared.store().db.flush().expect("a healthy store");
    }

    #[cfg(test)]
    pub(crate) fn marked_zxid(&self) -> i64 {
        self.shared.marked.load(Ordering::Acquire)
    }

    #[cfg(test)]
    pub(crate) fn fail_next_write(&self) {
        self.shared.fail_next.store(true, Ordering::Relaxed);
    }
}
