//! RocksDB, compiled in a few large files.
//!
//! `librocksdb-sys` compiles 343 C++ files one by one, and spends three quarters of that time
//! reparsing the same headers. This crate's build script includes the sources shipped with
//! `librocksdb-sys` in a few large files (a "unity build"), and builds the library that
//! `librocksdb-sys` then links. No source is forked or copied.
//!
//! To use this crate in a project that depends on `rocksdb` with the `lz4` feature:
//!
//! 1. Depend on this crate.
//! 2. Tell `librocksdb-sys` to compile nothing itself, in `.cargo/config.toml`:
//!
//!    ```toml
//!    [env]
//!    ROCKSDB_LIB_DIR = "rocksdb-unity"
//!    ```
//!
//! The feature `core-only` leaves out transactions, backups, checkpoints, repair and other
//! utilities. If a program uses one of them, the linker names the missing function.
//!
//! If this crate's `opt-level` is 3, all of RocksDB is optimised. Otherwise only a third of the
//! sources is: the code that runs for every write, and for every key of a scan, flush or
//! compaction. Point lookups are then slow.
//!
//! Each of the two libraries is compiled once for a target directory, and shared by the profiles.
//!
//! `clang++` is used if installed, because it is faster. Set `CXX` to choose another compiler.
//!
//! If `ROCKSDB_LIB_DIR` names a directory with a `librocksdb.a` or `librocksdb.so` of the same
//! version, that library is linked and nothing is compiled. If the variable is unset,
//! `librocksdb-sys` builds RocksDB as usual.

#![forbid(unsafe_code)]
