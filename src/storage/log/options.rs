//! RocksDB options for the log, chosen by measurement.

use std::path::Path;

use rocksdb::{DBCompressionType, DBRecoveryMode, Options};

/// Rate limit for flushes, which leaves disk bandwidth for appends. This also caps sustained append throughput.
const FLUSH_BYTES_PER_SECOND: i64 = 256 << 20;
/// Refill period of the rate limiter, in microseconds.
const FLUSH_PACE_US: i64 = 10_000;
pub(super) fn options(dir: &Path, file_bytes: usize) -> Options {
    let mut options = crate::db::options(dir);
    options.set_wal_recovery_mode(DBRecoveryMode::PointInTime);
    options.set_track_and_verify_wals_in_manifest(true);
    options.set_recycle_log_file_num(4);
    // Without a rate limit, the log's syncs would queue behind the writes of a whole table.
    options.set_ratelimiter(FLUSH_BYTES_PER_SECOND, FLUSH_PACE_US, 10);
    options.set_write_buffer_size(file_bytes);
    options.set_max_write_buffer_number(3);
    options.set_allow_concurrent_memtable_write(false);
    options.set_compression_type(DBCompressionType::None);
    // A purge only deletes files below level 0, so files must leave level 0 soon (a trivial move, not a rewrite).
    options.set_level_zero_file_num_compaction_trigger(2);
    options.set_target_file_size_base(file_bytes as u64);
    options
}
