//! Allocator tuning that keeps the process's memory footprint small.
//!
//! Rust code allocates through mimalloc, and only RocksDB uses glibc's malloc. By default glibc keeps one arena per
//! thread and, once a large block has been freed, serves large blocks from arenas too, which are not returned to the
//! OS. mimalloc only releases free memory during later allocations, so an idle server would hold on to it.

// Always link mimalloc, even when the global allocator is the system's, as in tests.
use base::hooks;
use mimalloc as _;

/// Tunes glibc's malloc. Call before opening the first store. Idempotent.
pub(super) fn tune_malloc() {
    if hooks::shares_process() {
        return;
    }
    #[cfg(target_env = "gnu")]
    // SAFETY: `mallopt` only sets parameters of the allocator.
    unsafe {
        libc::mallopt(libc::M_ARENA_MAX, 2);
        // Memtables grow in 1 MiB blocks, which should be mapped and then unmapped after the flush. Write batches are
        // smaller, and mapping them would be slow.
        libc::mallopt(libc::M_MMAP_THRESHOLD, 1 << 20);
        libc::mallopt(libc::M_TRIM_THRESHOLD, 1 << 20);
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
