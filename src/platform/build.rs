//! Sets `cfg(linux)` if Linux's own implementation is compiled.

use std::env;

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rustc-check-cfg=cfg(linux)");

    let is_linux = env::var("CARGO_CFG_TARGET_OS").is_ok_and(|os| os == "linux");
    if is_linux && !cfg!(feature = "portable") {
        println!("cargo::rustc-cfg=linux");
    }
}
