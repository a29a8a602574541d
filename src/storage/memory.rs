//! Allocator tuning that keeps the process's memory footprint small.
//!
//! Rust code allocates through mimalloc, and RocksDB through glibc's malloc. Both keep free memory for reuse, because
//! faulting in a fresh page costs several times as much as filling the page. Neither allocator has a timer, so an idle
//! server calls [`release_memory`].

// Always link mimalloc, even when the global allocator is the system's, as in tests.
use base::hooks;
use mimalloc as _;

/// Lets a new memtable of the log reuse the pages of a flushed one. The memory budget provides for three memtables, so
/// the top of the heap is trimmed beyond two. `main.rs` limits glibc to one arena. Call before opening the first store.
pub(super) fn tune_malloc(memtable_bytes: usize) {
    if hooks::shares_process() {
        return;
    }
    #[cfg(target_env = "gnu")]
    // SAFETY: `mallopt` only sets parameters of the allocator.
    unsafe {
        let threshold = |bytes: usize| bytes.clamp(1 << 20, 32 << 20) as libc::c_int;
        // The buffers of an unusually large group are mapped, so that they do not fragment the heap.
        libc::mallopt(libc::M_MMAP_THRESHOLD, threshold(memtable_bytes / 4));
        libc::mallopt(libc::M_TRIM_THRESHOLD, threshold(2 * memtable_bytes));
    }
}

/// Returns free pages to the OS. Call after a large job, such as startup or a checkpoint on an idle server.
pub fn release_memory() {
    unsafe extern "C" {
        fn mi_collect(force: bool);
    }
    if hooks::shares_process() {
        return;
    }
    // SAFETY: part of mimalloc's stable API, callable from any thread at any time.
    unsafe { mi_collect(true) };
    #[cfg(target_env = "gnu")]
    // SAFETY: `malloc_trim` has no precondition.
    unsafe {
        libc::malloc_trim(0);
    }
}
