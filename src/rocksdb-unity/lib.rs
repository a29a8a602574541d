//! RocksDB, compiled in a few large files.
//!
//! `librocksdb-sys` compiles 343 C++ files one by one, and three quarters of that time go into reading the same headers
//! again. This crate's build script takes the same sources from where `librocksdb-sys` has them, includes them in a
//! few large files (a "unity build"), and makes the library that `librocksdb-sys` then links. There is no fork
//! and no copy of a source.
//!
//! To use it in a project that has the crate `rocksdb` with the feature `lz4`:
//!
//! 1. Depend on this crate.
//! 2. Tell `librocksdb-sys` to compile nothing itself, in `.cargo/config.toml`:
//!
//!    ```toml
//!    [env]
//!    ROCKSDB_LIB_DIR = "rocksdb-unity"
//!    ```
//!
//! The feature `core-only` leaves out transactions, backups, checkpoints, repair and other utilities. If a program uses one
//! of them, the linker names the missing function.
//!
//! The feature `hot-only` optimises just the code that runs for each write, and for each key of a scan, a flush or a
//! compaction. That is a third of the sources. It is not for programs that read single keys often: those reads get slow.
//!
//! `clang++` compiles if it is installed, because it is faster. `CXX` names another compiler.
//!
//! `ROCKSDB_LIB_DIR` may also name a directory that has a `librocksdb.a` or `librocksdb.so` of the same version: then
//! that one is linked, and nothing is compiled. Without the variable, `librocksdb-sys` does all the work, as ever.
