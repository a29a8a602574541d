//! How RocksDB keeps the log. The options were chosen by measurement.

use std::path::Path;

use rocksdb::{BlockBasedOptions, Cache, DBCompressionType, DBRecoveryMode, LogLevel, Options};

use crate::storage;

/// How fast the log's tables are written, so that appends keep a part of the disk. Appends cannot be faster than this
/// for long.
const FLUSH_BYTES_PER_SECOND: i64 = 256 << 20;
/// The limit holds for each period of this length, in microseconds.
const FLUSH_PACE_US: i64 = 10_000;
pub(super) fn options(dir: &Path, file_bytes: usize) -> Options {
    let mut table = BlockBasedOptions::default();
    table.set_block_size(16 << 10);
    table.set_block_cache(&Cache::new_lru_cache(1 << 20));
    table.set_format_version(6);

    let mut options = Options::default();
    // If the store exists, a missing CURRENT is damage and must not lead to a new store.
    options.create_if_missing(storage::is_new_store(dir));
    options.set_paranoid_checks(true);
    options.set_wal_recovery_mode(DBRecoveryMode::PointInTime);
    options.set_track_and_verify_wals_in_manifest(true);
    options.set_recycle_log_file_num(4);
    // Syncs a table while it is written. If all of it went out at its end, syncs of the log would wait for it.
    options.set_bytes_per_sync(1 << 20);
    // Limits how fast tables are written: otherwise syncs would wait behind a whole table.
    options.set_ratelimiter(FLUSH_BYTES_PER_SECOND, FLUSH_PACE_US, 10);
    options.set_write_buffer_size(file_bytes);
    options.set_max_write_buffer_number(3);
    options.set_allow_concurrent_memtable_write(false);
    options.set_compression_type(DBCompressionType::None);
    options.set_block_based_table_factory(&table);
    // A purge deletes only files below level 0, so they have to move down soon (a move, not a rewrite).
    options.set_level_zero_file_num_compaction_trigger(2);
    options.set_target_file_size_base(file_bytes as u64);
    options.set_max_background_jobs(2);
    options.set_max_open_files(64);
    storage::quiet!(options);
    options
}
