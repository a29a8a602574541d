//! Everything that differs between operating systems, and the system calls that need `unsafe`. This
//! crate knows nothing of ZooKeeper, and no other crate of the server asks which system it runs on.
//! Only the build script of `rocksdb-unity`, the simulator and some tests do.
//!
//! A function has Linux's implementation under the condition `linux`, and beside it a portable one
//! for development on macOS. The portable one needs only what both systems have. Where that has no
//! answer, it skips an optimisation or says that it does not know. The feature `portable` selects
//! it on Linux too:
//!
//! ```sh
//! cargo build --release --features platform/portable
//! ```
//!
//! Syncs need no function here. On macOS a plain `fsync` leaves the data in the disk's cache, but
//! `File::sync_all` and `File::sync_data` use `F_FULLFSYNC` there, and `rocksdb-unity` makes
//! RocksDB do the same.
//!
//! Every call goes through the C library, where the simulator of real servers intercepts it. So
//! this crate uses `nix`, and not `rustix`.

#![expect(unsafe_code, reason = "this crate wraps the calls into the C library")]

#[cfg(feature = "allocator")]
pub mod allocator;
mod cgroup;
pub mod child;
pub mod counters;
pub mod descriptors;
pub mod dns;
pub mod files;
pub mod machine;
pub mod memory;
pub mod other_processes;
pub mod process;
mod procfs;
pub mod signals;
pub mod sockets;
pub mod threads;
pub mod timer;
pub mod users;

/// Whether this is the portable implementation. Outside of this crate, only tests may ask.
pub const IS_PORTABLE: bool = cfg!(not(linux));

/// What is weaker in this build than on Linux, for the log of a starting server.
pub const WEAKNESSES: Option<&str> = if IS_PORTABLE {
    Some(
        "this build is for development, because production needs Linux: it notices a Java server on its files only \
         if lsof is on the PATH, needs a restart of the machine after a failed write of the log, does not watch \
         the memory that the process holds, replaces a dead connection between members later, and lacks some \
         metrics and diagnoses",
    )
} else {
    None
};

/// The file that has MIT's GSSAPI library. The library that comes with macOS is not MIT's, and
/// Homebrew keeps its own off the search path.
pub const GSSAPI_LIBRARY: &str = if cfg!(target_os = "macos") {
    "/opt/homebrew/opt/krb5/lib/libgssapi_krb5.dylib"
} else {
    "libgssapi_krb5.so.2"
};
