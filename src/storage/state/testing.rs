//! What tests may observe of the state's compactions.

use rocksdb::properties;

use super::State;

impl State {
    /// Waits until no compaction is running or pending.
    pub(crate) fn settle(&self) {
        let wait = rocksdb::WaitForCompactOptions::default();
        let store = self.store.read();
        store.db.wait_for_compact(&wait).expect("a healthy store");
    }

    /// Waits until a compaction has failed.
    pub(crate) fn await_failed_compaction(&self) {
        while self.failed_compactions() == 0 {
            std::thread::yield_now();
        }
    }

    pub(crate) fn failed_compactions(&self) -> u64 {
        let store = self.store.read();
        store.int_property(properties::BACKGROUND_ERRORS)
    }

    pub(crate) fn files_bytes(&self) -> u64 {
        let store = self.store.read();
        store.int_property(properties::TOTAL_SST_FILES_SIZE)
    }
}
