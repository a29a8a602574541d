//! RocksDB options for the log, chosen by measurement.
//!
//! Each byte is written twice: to the WAL, and to a table. These remedies were rejected:
//!
//! - Blob files are also written by the flush, and the size estimates of a purge omit them. With
//!   `enable_blob_direct_write` a value is written once, but RocksDB 11.8 does not recover the value after a crash.
//! - Large groups in files of our own saved a quarter of the CPU time, but gained at most a seventh in throughput,
//!   because the reference in RocksDB needs a second sync. Even without that sync the gain was below a quarter.
//! - No flush can be skipped, because the log is retained for backups and lagging members.
//! - Direct I/O for flushes saved a tenth of the CPU time for large values, but cost a third of the throughput. A
//!   restart would also find none of the log in the page cache.

use std::path::Path;

use rocksdb::{DBCompressionType, DBRecoveryMode, Options};

/// Rate limit for flushes, which leaves disk bandwidth for appends. This also caps sustained append throughput.
const FLUSH_BYTES_PER_SECOND: i64 = 256 << 20;
/// Refill period of the rate limiter, in microseconds.
const FLUSH_PACE_US: i64 = 10_000;
/// A larger group bypasses this buffer on its way to a table, and reaches the WAL in parts that fit in the CPU's cache.
const FILE_BUFFER_BYTES: u64 = 128 << 10;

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
    options.set_writable_file_max_buffer_size(FILE_BUFFER_BYTES);
    options
}
