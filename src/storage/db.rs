//! What the RocksDB instances of the log and the state have in common: options and metrics.

use std::path::Path;

use rocksdb::properties::{self, PropName};
use rocksdb::{BlockBasedOptions, Cache, DB, LogLevel, Options};

use crate::error::{DirectoryKind, StorageError};

pub(super) fn options(dir: &Path) -> Options {
    let mut table = BlockBasedOptions::default();
    table.set_block_size(16 << 10);
    table.set_block_cache(&Cache::new_lru_cache(1 << 20));
    table.set_format_version(6);

    let mut options = Options::default();
    options.set_block_based_table_factory(&table);
    // In an existing store, a missing CURRENT is corruption and must not create a new database.
    options.create_if_missing(crate::is_new_store(dir));
    options.set_paranoid_checks(true);
    // Sync tables incrementally. One large sync at the end of a table would delay the log's syncs.
    options.set_bytes_per_sync(1 << 20);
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

/// Opens a store that another process may be writing.
pub(super) fn view(
    kind: DirectoryKind,
    dir: &Path,
    mut options: Options,
) -> Result<DB, StorageError> {
    crate::manifest::check(dir)?;
    options.create_if_missing(false);
    // Open all tables now, so that they stay readable if the server deletes them.
    options.set_max_open_files(-1);
    DB::open_for_read_only(&options, dir, false).map_err(|e| open_failed(kind, dir, &e))
}

pub(super) fn open_failed(kind: DirectoryKind, dir: &Path, error: &rocksdb::Error) -> StorageError {
    let is_io = error.kind() == rocksdb::ErrorKind::IOError;
    StorageError::opening(kind, dir, is_io, error.to_string())
}

/// Returns 0 if RocksDB does not report the property.
pub(super) fn property(db: &DB, name: &PropName) -> u64 {
    db.property_int_value(name).ok().flatten().unwrap_or(0)
}

/// The memory of the memtables, the block cache and the tables' indexes.
pub(super) fn memory_bytes(db: &DB) -> usize {
    let bytes = property(db, properties::CUR_SIZE_ALL_MEM_TABLES)
        + property(db, properties::BLOCK_CACHE_USAGE)
        + property(db, properties::ESTIMATE_TABLE_READERS_MEM);
    bytes as usize
}

/// The gauges of one store, with their names.
pub type DbMetrics = [(&'static str, u64); 6];

pub(super) fn metrics(db: &DB) -> DbMetrics {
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
    gauges.map(|(name, of)| (name, property(db, of)))
}
