//! `storage` asks the linker for RocksDB, which no target calls. An empty library saves compiling
//! RocksDB again.

fn main() -> std::io::Result<()> {
    let directory = std::env::var("OUT_DIR").expect("set by cargo");
    println!("cargo:rerun-if-changed=build.rs");
    println!("cargo:rustc-link-search=native={directory}");
    std::fs::write(format!("{directory}/librocksdb.a"), "!<arch>\n")
}
