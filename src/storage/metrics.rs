//! RocksDB metrics, for monitoring.

use rocksdb::{DB, properties};

/// Metrics of one RocksDB database. The field names include the units.
#[derive(Debug, Clone, Copy, Default)]
pub struct DbMetrics {
    pub files_bytes: u64,
    pub live_bytes: u64,
    pub memtables_bytes: u64,
    pub pending_compaction_bytes: u64,
    pub running_compactions: u64,
    pub running_flushes: u64,
}

/// The memory of a database's memtables, block cache and table indexes.
pub(super) fn memory_bytes(db: &DB) -> usize {
    let parts = [
        properties::CUR_SIZE_ALL_MEM_TABLES,
        properties::BLOCK_CACHE_USAGE,
        properties::ESTIMATE_TABLE_READERS_MEM,
    ];
    let bytes = |name| db.property_int_value(name).ok().flatten().unwrap_or(0);
    parts.into_iter().map(bytes).sum::<u64>() as usize
}

impl DbMetrics {
    pub(super) fn of(db: &DB) -> DbMetrics {
        let int = |name| db.property_int_value(name).ok().flatten().unwrap_or(0);
        DbMetrics {
            files_bytes: int(properties::TOTAL_SST_FILES_SIZE),
            live_bytes: int(properties::ESTIMATE_LIVE_DATA_SIZE),
            memtables_bytes: int(properties::CUR_SIZE_ALL_MEM_TABLES),
            pending_compaction_bytes: int(properties::ESTIMATE_PENDING_COMPACTION_BYTES),
            running_compactions: int(properties::NUM_RUNNING_COMPACTIONS),
            running_flushes: int(properties::NUM_RUNNING_FLUSHES),
        }
    }

    /// All metrics as name-value pairs.
    pub fn named(&self) -> [(&'static str, u64); 6] {
        [
            ("files_bytes", self.files_bytes),
            ("live_bytes", self.live_bytes),
            ("memtables_bytes", self.memtables_bytes),
            ("pending_compaction_bytes", self.pending_compaction_bytes),
            ("running_compactions", self.running_compactions),
            ("running_flushes", self.running_flushes),
        ]
    }
}
