//! The program's allocator: mimalloc for Rust code on Linux, and otherwise the system's. RocksDB
//! always uses the system's.

cfg_select! {
    linux => {
        // This also links mimalloc where the global allocator is the system's, as in tests.
        pub use mimalloc::MiMalloc as Allocator;
        use mimalloc::sys;

        const ARENA_KIB: libc::c_long = 64 << 10;
    }
    _ => {
        pub use std::alloc::System as Allocator;
    }
}

/// Makes [`Allocator`] the global allocator, with a heap that starts small. For a program's
/// `main.rs`, which should call [`use_huge_pages`] too.
///
/// The heap consists of 64 MiB arenas. All but the first use huge pages where available, because a
/// large tree is accessed randomly and with small pages address translation dominates. The first
/// arena uses small pages and is committed on demand, because it exists before the server knows
/// whether its memory limit can afford huge pages. They would take 9 MB of that limit at once.
///
/// mimalloc creates the first arena at the first allocation, which can happen before `main`.
#[macro_export]
macro_rules! install_allocator {
    () => {
        #[global_allocator]
        static ALLOCATOR: $crate::allocator::Allocator = $crate::allocator::Allocator;

        #[cfg(target_os = "linux")]
        #[used]
        #[unsafe(link_section = ".init_array")]
        static LEAN_HEAP: unsafe extern "C" fn() = $crate::allocator::configure_heap;
    };
}

/// Sets the options that `install_allocator` describes, unless their variables are set already.
///
/// # Safety
///
/// No other thread may run, as before `main`.
#[doc(hidden)]
pub unsafe extern "C" fn configure_heap() {
    #[cfg(linux)]
    // SAFETY: no other thread runs, and these calls have no other precondition.
    unsafe {
        // If huge pages are off when mimalloc initialises, it disables them for the whole process.
        sys::mi_process_init();
        sys::mi_option_set_default(sys::mi_option_allow_thp, 0);
        sys::mi_option_set_default(sys::mi_option_arena_eager_commit, 0);
        sys::mi_option_set_default(sys::mi_option_arena_reserve, ARENA_KIB);
        // Free pages belong to no memory account, so they are purged after one second, not four.
        sys::mi_option_set_default(sys::mi_option_arena_purge_mult, 1);

        // For RocksDB. `malloc_trim` cannot shrink the arenas that glibc would create for other
        // threads.
        #[cfg(target_env = "gnu")]
        libc::mallopt(libc::M_ARENA_MAX, 1);
    }
}

/// Makes mimalloc request huge pages for new arenas, and commit them eagerly. The kernel uses a
/// huge page only where all of its range is committed.
pub fn use_huge_pages() {
    #[cfg(linux)]
    // SAFETY: any thread may set an option at any time.
    unsafe {
        sys::mi_option_set_default(sys::mi_option_allow_thp, 1);
        sys::mi_option_set_default(sys::mi_option_arena_eager_commit, 1);
    }
}

/// Returns the free pages of this thread to the system, and those that no thread owns.
pub fn release_thread_pages() {
    #[cfg(linux)]
    mimalloc::collect(true);
}

/// Returns the free pages of the C library's heap to the system.
pub fn release_c_heap() {
    #[cfg(all(linux, target_env = "gnu"))]
    // SAFETY: `malloc_trim` has no precondition.
    unsafe {
        libc::malloc_trim(0);
    }
}
