//! Allocator tuning that keeps the process's memory footprint small.
//!
//! Rust code allocates through mimalloc, and RocksDB through glibc's malloc. Both keep free memory for reuse, because
//! faulting in a fresh page costs several times as much as filling the page. Neither allocator has a timer, so an idle
//! server calls [`release_memory`].
//!
//! In mimalloc each thread owns pages of up to 4 MiB for every block size that it has used, and only that thread can
//! return them. Such empty pages would make up half of an idle member, and belong to no memory account. So the threads
//! that allocate large buffers call [`release_thread_memory_if_asked`] between their tasks.

use std::cell::Cell;
use std::fs::File;
use std::sync::atomic::{AtomicU64, Ordering};

// Always link mimalloc, even when the global allocator is the system's, as in tests.
use base::hooks;
use mimalloc as _;
use nix::fcntl::{PosixFadviseAdvice, posix_fadvise};

/// Counts the calls of [`release_memory`].
static RELEASES: AtomicU64 = AtomicU64::new(0);

thread_local! {
    /// The value of [`RELEASES`] when this thread last returned its pages.
    static SEEN: Cell<u64> = const { Cell::new(0) };
}

/// Returns free pages to the OS, and asks the other threads to do the same. Call after a large job, such as startup or
/// a checkpoint on an idle server.
pub fn release_memory() {
    if hooks::shares_process() {
        return;
    }
    RELEASES.fetch_add(1, Ordering::Relaxed);
    release_thread_memory_if_asked();
    #[cfg(target_env = "gnu")]
    // SAFETY: `malloc_trim` has no precondition.
    unsafe {
        libc::malloc_trim(0);
    }
}

/// Returns this thread's free pages to the OS, if [`release_memory`] was called since the last time. Returns whether it
/// was. The caller should hold no lock.
pub fn release_thread_memory_if_asked() -> bool {
    unsafe extern "C" {
        fn mi_collect(force: bool);
    }
    let releases = RELEASES.load(Ordering::Relaxed);
    let is_asked = SEEN.replace(releases) != releases;
    if is_asked {
        // SAFETY: part of mimalloc's stable API, callable from any thread at any time.
        unsafe { mi_collect(true) };
    }
    is_asked
}

/// Drops the first `len` bytes of a file from the page cache.
pub(crate) fn evict(file: &File, len: u64) {
    if len > 0 {
        // Only a hint.
        let _ = posix_fadvise(file, 0, len as i64, PosixFadviseAdvice::POSIX_FADV_DONTNEED);
    }
}
