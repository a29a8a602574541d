//! Keeps the memory of the process small.
//!
//! Rust's allocations go to mimalloc; only RocksDB uses glibc's malloc. By default that keeps an arena for each thread
//! and, after the first big block was freed, takes big blocks from arenas too, which are not given back to the system.
//! mimalloc gives free memory back only when it is asked for more, so an idle server would keep it.

// Linked in any case, also where the allocator is the system's, as in a test.
use mimalloc as _;

use crate::hooks;

/// To be called before the first store is opened; calling it again does no harm.
pub(super) fn tame_malloc() {
    if hooks::shares_process() {
        return;
    }
    #[cfg(target_env = "gnu")]
    // SAFETY: `mallopt` only sets parameters of the allocator.
    unsafe {
        libc::mallopt(libc::M_ARENA_MAX, 2);
        // Memtables grow by blocks of 1 MiB: those are mapped, and unmapped after the flush. The batches of appends are
        // smaller, and mapping them would be slow.
        libc::mallopt(libc::M_MMAP_THRESHOLD, 1 << 20);
        libc::mallopt(libc::M_TRIM_THRESHOLD, 1 << 20);
    }
}

/// After a big job (a restart, a checkpoint of a server at rest): returns free pages to the system.
pub fn give_back() {
    unsafe extern "C" {
        fn mi_collect(force: bool);
    }
    if hooks::shares_process() {
        return;
    }
    // SAFETY: part of the stable interface of the allocator; any thread may call it at any time.
    unsafe { mi_collect(true) };
    #[cfg(target_env = "gnu")]
    // SAFETY: `malloc_trim` has no precondition.
    unsafe {
        libc::malloc_trim(0);
    }
}
