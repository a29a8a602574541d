//! Allocator tuning that keeps the process's memory footprint small.
//!
//! On Linux, Rust code allocates through mimalloc, and RocksDB through glibc's malloc. Both keep
//! free memory for reuse, because faulting in a fresh page costs several times as much as filling
//! the page. Neither allocator has a timer, so an idle server calls [`release_memory`].
//!
//! In mimalloc each thread owns pages of up to 4 MiB for every block size that it has used, and
//! only that thread can return them. These empty pages belong to no memory account, and can be half
//! of a small member's memory. So the threads that allocate large buffers call
//! [`release_thread_memory_if_asked`] between their tasks.
//!
//! A single block in use keeps its whole page resident, with every free block that was ever
//! touched. So an idle server also frees the large buffers that it keeps for reuse.

use std::cell::Cell;
use std::sync::atomic::{AtomicU64, Ordering};

use base::hooks;
use platform::allocator;

/// Counts the calls of [`release_memory`].
static RELEASES: AtomicU64 = AtomicU64::new(0);

thread_local! {
    /// The value of [`RELEASES`] when this thread last returned its pages.
    static SEEN: Cell<u64> = const { Cell::new(0) };
}

/// Returns free pages to the OS, and asks the other threads to do the same. Call after a large job,
/// such as startup or a checkpoint on an idle server.
pub fn release_memory() {
    if hooks::shares_process() {
        return;
    }

    // This also purges the pages that no thread owns. That can take long, so the other threads are
    // asked afterwards.
    allocator::release_thread_pages();
    RELEASES.fetch_add(1, Ordering::Relaxed);
    allocator::release_c_heap();
}

/// Releases this thread's free pages, once for each call of [`release_memory`]. Returns `true` if
/// it did. The caller should hold no lock. `free_buffers` runs first, and frees what the thread
/// keeps for reuse.
///
/// While another thread is purging, the pages only become free for all threads, and stay resident
/// until the next purge.
pub fn release_thread_memory_if_asked(free_buffers: impl FnOnce()) -> bool {
    let releases = RELEASES.load(Ordering::Relaxed);
    let is_asked = SEEN.replace(releases) != releases;
    if is_asked {
        free_buffers();
        allocator::release_thread_pages();
    }
    is_asked
}
