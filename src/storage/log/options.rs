//! RocksDB options for the log, chosen by measurement.

use std::path::Path;

use rocksdb::{BlockBasedOptions, Cache, DBCompressionType, DBRecoveryMode, LogLevel, Options};

/// Rate limit for flushes, which leaves disk bandwidth for appends. This also caps sustained append throughput.
const FLUSH_BYTES_PER_SECOND: i64 = 256 << 20;
/// Refill period of the rate limiter, in microseconds.
const FLUSH_PACE_US: i64 = 10_000;
pub(super) fn options(dir: &Path, file_bytes: usize) -> Options {
    let mut table = BlockBasedOptions::default();
    table.set_block_size(16 << 10);
    table.set_block_cache(&Cache::new_lru_cache(1 << 20));
    table.set_format_version(6);

    let mut options = Options::default();
    // In an existing store, a missing CURRENT is corruption and must not create a new database.
    options.create_if_missing(crate::is_new_store(dir));
    options.set_paranoid_checks(true);
    options.set_wal_recovery_mode(DBRecoveryMode::PointInTime);
    options.set_track_and_verify_wals_in_manifest(true);
    options.set_recycle_log_file_num(4);
    // Sync tables incrementally. One large sync at the end of a table would delay the log's syncs.
    options.set_bytes_per_sync(1 << 20);
    // Without a rate limit, the log's syncs would queue behind the writes of a whole table.
    options.set_ratelimiter(FLUSH_BYTES_PER_SECOND, FLUSH_PACE_US, 10);
    options.set_write_buffer_size(file_bytes);
    options.set_max_write_buffer_number(3);
    options.set_allow_concurrent_memtable_write(false);
    options.set_compression_type(DBCompressionType::None);
    options.set_block_based_table_factory(&table);
    // A purge only deletes files below level 0, so files must leave level 0 soon (a trivial move, not a rewrite).
    options.set_level_zero_file_num_compaction_trigger(2);
    options.set_target_file_size_base(file_bytes as u64);
    options.set_max_background_jobs(2);
    options.set_max_open_files(64);
    crate::quiet!(options);
    options
}
