//! The options and metrics of the state's RocksDB instance.

use std::ffi::CStr;
use std::fs::File;
use std::time::Instant;

use rocksdb::compaction_filter::{CompactionFilter, Decision};
use rocksdb::compaction_filter_factory::{CompactionFilterContext, CompactionFilterFactory};
use rocksdb::properties::{self, PropName};
use rocksdb::{
    BlockBasedOptions, Cache, DB, DBCompactionStyle, DBCompressionType, LogLevel, Options,
    UniversalCompactOptions,
};

use crate::Files;
use crate::files::pace::{Pacer, STEP_BYTES, Urgency};

/// A compaction rests after this much data. RocksDB waits for a step only when it begins the next
/// one, so the wait is measured over four steps.
const COMPACTED_BYTES_PER_REST: u64 = 4 * STEP_BYTES;
/// The number of tables that triggers a compaction.
const COMPACTION_TRIGGER_TABLES: i32 = 12;
/// Size amplification limit: all tables are compacted once the newer ones reach this percentage of
/// the oldest one's size.
const ADDED_PERCENT_MAX: i32 = 100;

/// The RocksDB options that the server and the read-only views share.
pub(super) fn options() -> Options {
    // Compactions are rare and wide. A full compaction runs once the added data is as large as the
    // original.
    let mut merge = UniversalCompactOptions::default();
    merge.set_max_size_amplification_percent(ADDED_PERCENT_MAX);
    // Unless the maximum merge width is far above the usual number of tables, RocksDB leaves out
    // the newest tables. The compaction would then rewrite nodes that those tables delete.
    merge.set_max_merge_width(1 << 10);

    let mut table = BlockBasedOptions::default();
    table.set_block_size(16 << 10);
    table.set_block_cache(&Cache::new_lru_cache(1 << 20));
    table.set_format_version(6);

    let mut options = Options::default();
    options.set_block_based_table_factory(&table);
    // Checkpoints ingest tables directly, so the memtable stays empty.
    options.set_write_buffer_size(64 << 10);
    options.set_compression_type(DBCompressionType::Lz4);
    options.set_compaction_style(DBCompactionStyle::Universal);
    options.set_universal_compaction_options(&merge);
    options.set_level_zero_file_num_compaction_trigger(COMPACTION_TRIGGER_TABLES);
    options.set_level_zero_stop_writes_trigger(1 << 20);
    options.set_target_file_size_base(16 << 20);
    options.set_paranoid_checks(true);
    // The rest minimises RocksDB's threads, files and log output.
    options.set_max_background_jobs(2);
    options.set_max_open_files(64);
    options.set_log_level(LogLevel::Warn);
    options.set_max_log_file_size(1 << 20);
    options.set_keep_log_file_num(2);
    options.set_stats_dump_period_sec(0);
    options.set_stats_persist_period_sec(0);
    options.set_manifest_preallocation_size(64 << 10);
    options.set_max_manifest_file_size(4 << 20);
    options.set_skip_stats_update_on_db_open(true);
    options.set_table_cache_num_shard_bits(0);
    options
}

/// The options of a server's own instance, whose compactions are paced. RocksDB writes those tables
/// itself. These options make it write `STEP_BYTES` at a time, except for the last MiB of a table,
/// and the filter takes the rests.
pub(super) fn paced_options(files: &Files) -> Options {
    // With this option each step waits for the one before. The binding has no setter for it.
    let dir = File::open(&files.0.layout.data.own);
    let is_strict = dir.is_ok_and(|dir| platform::files::can_overlap_write_back(&dir));
    let mut options = options()
        .get_options_from_string(format!("strict_bytes_per_sync={is_strict}"))
        .expect("RocksDB knows this option");
    options.set_bytes_per_sync(STEP_BYTES);
    options.set_writable_file_max_buffer_size(STEP_BYTES);
    options.set_compaction_readahead_size(STEP_BYTES as usize);
    options.set_compaction_filter_factory(PacedCompactions(files.clone()));
    options
}

struct PacedCompactions(Files);

impl CompactionFilterFactory for PacedCompactions {
    type Filter = PacedCompaction;

    fn create(&mut self, _: CompactionFilterContext) -> PacedCompaction {
        PacedCompaction {
            pacer: Pacer::new(&self.0),
            bytes: 0,
            resumed_at: Instant::now(),
        }
    }

    fn name(&self) -> &CStr {
        c"pacing"
    }
}

/// A filter that keeps every key. It exists to take the rests, on the thread of the compaction.
struct PacedCompaction {
    pacer: Pacer,
    /// The data since the last rest.
    bytes: u64,
    resumed_at: Instant,
}

impl CompactionFilter for PacedCompaction {
    fn filter(&mut self, _level: u32, key: &[u8], value: &[u8]) -> Decision {
        self.bytes += (key.len() + value.len()) as u64;
        if self.bytes >= COMPACTED_BYTES_PER_REST {
            let bytes = std::mem::take(&mut self.bytes);
            self.pacer
                .end_step(bytes, self.resumed_at.elapsed(), Urgency::Background);
            self.resumed_at = Instant::now();
        }
        Decision::Keep
    }

    fn name(&self) -> &CStr {
        c"pacing"
    }
}

/// Reads a numeric property, or returns 0 if RocksDB does not report it.
pub(super) fn property(db: &DB, name: &PropName) -> u64 {
    db.property_int_value(name).ok().flatten().unwrap_or(0)
}

/// Whether RocksDB has counted a background error. Compactions are the only background work,
/// because every table is ingested.
pub(super) fn has_failed_compaction(db: &DB) -> bool {
    property(db, properties::BACKGROUND_ERRORS) > 0
}

/// The memory of the memtables, the block cache and the tables' indexes.
pub(super) fn memory_bytes(db: &DB) -> usize {
    let bytes = property(db, properties::CUR_SIZE_ALL_MEM_TABLES)
        + property(db, properties::BLOCK_CACHE_USAGE)
        + property(db, properties::ESTIMATE_TABLE_READERS_MEM);
    bytes as usize
}

/// The gauges of the state, with their names.
pub type DbMetrics = [(&'static str, u64); 6];

pub(super) fn metrics(db: Option<&DB>) -> DbMetrics {
    let gauges = [
        ("files_bytes", properties::TOTAL_SST_FILES_SIZE),
        ("live_bytes", properties::ESTIMATE_LIVE_DATA_SIZE),
        ("memtables_bytes", properties::CUR_SIZE_ALL_MEM_TABLES),
        (
            "pending_compaction_bytes",
            properties::ESTIMATE_PENDING_COMPACTION_BYTES,
        ),
        ("running_compactions", properties::NUM_RUNNING_COMPACTIONS),
        ("running_flushes", properties::NUM_RUNNING_FLUSHES),
    ];
    gauges.map(|(name, of)| (name, db.map_or(0, |db| property(db, of))))
}
