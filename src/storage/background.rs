//! Priorities of background work against requests, when both want the same processor. One of the files that name
//! RocksDB.

use crate::hooks;

/// RocksDB's threads serve both stores. By default it starts one for flushes and one for merges. Then the log would
/// wait while the state merges, and its writes would be stopped.
const THREADS: usize = 2;
/// About a third of the weight of a thread that serves requests: enough to go on beside any load.
const NICE: i32 = 5;

/// To be called before the first store is opened.
pub(super) fn make_room() {
    if !hooks::shares_process() {
        set_background_threads(THREADS);
    }
}

/// Gives RocksDB so many threads for flushes, and as many for merges.
pub fn set_background_threads(count: usize) {
    // If this fails, everything still works, but less evenly.
    if let Ok(mut env) = rocksdb::Env::new() {
        env.set_low_priority_background_threads(count as i32);
        env.set_high_priority_background_threads(count as i32);
    }
}

/// Lowers the priority of this thread, of merges, and of the threads that write the log's tables. Otherwise those take
/// a processor for several milliseconds from the thread whose fsync all clients wait for. To be called by the thread
/// that writes checkpoints, when the stores are open.
pub fn step_back() {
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

/// Thread 0 is the calling thread.
fn set_nice(thread: libc::id_t) {
    // SAFETY: a plain system call. On Linux it concerns a single thread; a failure does no harm.
    unsafe {
        libc::setpriority(libc::PRIO_PROCESS, thread, NICE);
    }
}
