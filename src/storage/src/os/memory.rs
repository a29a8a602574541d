//! Allocator tuning that keeps the process's memory footprint small.
//!
//! Rust code allocates through mimalloc, and RocksDB through glibc's malloc. Both keep free memory for reuse, because
//! faulting in a fresh page costs several times as much as filling the page. Neither allocator has a timer, so an idle
//! server calls [`release_memory`].

use std::fs::File;

// Always link mimalloc, even when the global allocator is the system's, as in tests.
use base::hooks;
use mimalloc as _;
use nix::fcntl::{PosixFadviseAdvice, posix_fadvise};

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

/// Drops the first `len` bytes of a file from the page cache.
pub(crate) fn evict(file: &File, len: u64) {
    if len > 0 {
        // Only a hint.
        let _ = posix_fadvise(file, 0, len as i64, PosixFadviseAdvice::POSIX_FADV_DONTNEED);
    }
}
