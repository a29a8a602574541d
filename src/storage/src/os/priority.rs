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

    set_nice(0);

    let Ok(threads) = std::fs::read_dir("/proc/self/task") else {
        return;
    };
    for thread in threads.flatten() {
        let name = std::fs::read_to_string(thread.path().join("comm")).unwrap_or_default();
        let id = thread.file_name().to_str().and_then(|id| id.parse().ok());
        if let (Some(id), "rocksdb:low" | "rocksdb:high") = (id, name.trim_end()) {
            set_nice(id);
        }
    }
}

/// Lowers the priority of one thread. Thread 0 is the calling thread.
fn set_nice(thread: libc::id_t) {
    // SAFETY: a plain system call. On Linux it affects a single thread, and failure is harmless.
    unsafe {
        libc::setpriority(libc::PRIO_PROCESS, thread, NICE);
    }
}
