//! CPU priority of background work relative to request handling.

use base::hooks;

/// The nice value of background threads. About a third of the scheduler weight of a request thread:
/// enough to make progress under any load.
const NICE: i32 = 5;

/// Gives RocksDB `count` flush threads and `count` compaction threads.
pub fn set_background_threads(count: usize) {
    // Failure is harmless, apart from less even latency.
    if let Ok(mut env) = rocksdb::Env::new() {
        env.set_low_priority_background_threads(count as i32);
        env.set_high_priority_background_threads(count as i32);
    }
}

/// Lowers the priority of the calling thread and of RocksDB's compaction and flush threads.
/// Otherwise they take the CPU for several milliseconds from the thread whose fsync all clients
/// wait for. Call from the checkpoint thread once the stores are open.
pub fn lower_background_priority() {
    if hooks::shares_process() {
        return;
    }

    platform::threads::set_nice(NICE, &["rocksdb:low", "rocksdb:high"]);
}
