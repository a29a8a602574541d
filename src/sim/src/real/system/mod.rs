//! The simulated operating system. A server reaches clocks, random bytes, threads, sockets and
//! disks through the C library, and so do tokio and RocksDB. This module interposes those
//! functions: the linker prefers the definitions here. Calls from a world's threads are simulated,
//! and calls from any other thread go to the C library.
//!
//! Each function has the contract of its man page, and relies on the caller to uphold that
//! contract.

/// Replaces functions of the C library for the threads of a world. `real::NAME` calls the original.
macro_rules! replace {
    ($($(#[$doc:meta])* fn $name:ident($($argument:ident: $kind:ty),* $(,)?) -> $result:ty $body:block)+) => {
        $(
            $(#[$doc])*
            #[unsafe(no_mangle)]
            unsafe extern "C" fn $name($($argument: $kind),*) -> $result {
                // SAFETY: the caller upholds the contract of the original.
                unsafe {
                    if super::threads::owner().is_none() {
                        return real::$name($($argument),*);
                    }
                    $body
                }
            }
        )+

        pub(super) mod real {
            use super::*;
            $(
                pub(crate) unsafe fn $name($($argument: $kind),*) -> $result {
                    use $crate::real::system::Original;
                    type Function = unsafe extern "C" fn($($kind),*) -> $result;
                    static ORIGINAL: Original = Original::named(concat!(stringify!($name), "\0"));
                    // SAFETY: the original has this signature.
                    unsafe { std::mem::transmute::<*mut libc::c_void, Function>(ORIGINAL.address())($($argument),*) }
                }
            )+
        }
    };
}

pub(crate) mod clocks;
pub(crate) mod disks;
pub(crate) mod media;
pub(crate) mod output;
pub(crate) mod sockets;
pub(crate) mod threads;
mod waits;

use std::ffi::{c_int, c_void};
use std::sync::atomic::{AtomicPtr, Ordering};

pub(crate) const SERVERS_MAX: usize = 8;

/// A function of the C library. Resolved without a lock, because the locking functions are
/// interposed too.
struct Original {
    name: &'static str,
    address: AtomicPtr<c_void>,
}

impl Original {
    /// The name must be NUL-terminated.
    const fn named(name: &'static str) -> Original {
        let address = AtomicPtr::new(std::ptr::null_mut());
        Original { name, address }
    }

    fn address(&self) -> *mut c_void {
        let mut address = self.address.load(Ordering::Relaxed);
        if address.is_null() {
            let name = self.name.as_ptr().cast();
            // SAFETY: both strings end with a NUL.
            unsafe {
                // Condition variables exist in two versions, and an old `dlsym` finds the obsolete
                // one.
                if self.name.starts_with("pthread_cond_") {
                    address = libc::dlvsym(libc::RTLD_NEXT, name, c"GLIBC_2.3.2".as_ptr());
                }
                if address.is_null() {
                    address = libc::dlsym(libc::RTLD_NEXT, name);
                }
            }

            assert!(!address.is_null(), "the C library has no {}", self.name);
            self.address.store(address, Ordering::Relaxed);
        }
        address
    }
}

/// Sets `errno` and returns -1.
fn fail(errno: c_int) -> c_int {
    // SAFETY: each thread has its own `errno`.
    unsafe { *libc::__errno_location() = errno };
    -1
}

/// Device and inode.
type Inode = (u64, u64);

/// The inode of an open file or socket.
fn inode_of(fd: c_int) -> Option<Inode> {
    let mut about = std::mem::MaybeUninit::<libc::stat>::uninit();
    // SAFETY: the call only writes to the struct.
    if unsafe { libc::fstat(fd, about.as_mut_ptr()) } != 0 {
        return None;
    }

    // SAFETY: the call has filled the struct.
    let about = unsafe { about.assume_init() };
    Some((about.st_dev, about.st_ino))
}
