//! All fuzz targets in one program, so that it is linked once. See `../run`.
//!
//! `FUZZ_TARGET` names the target, or is `list`. If `FUZZ_SEEDS` names a directory, the target's
//! seeds are written there before libFuzzer starts.

#![expect(
    unsafe_code,
    reason = "replaces the allocator and the source of randomness"
)]
#![no_main]

mod seeds;

use std::alloc::{GlobalAlloc, Layout, System};
use std::path::Path;
use std::sync::LazyLock;
use std::{env, fs, io, process, thread};

struct Target {
    name: &'static str,
    /// Panics on a finding.
    run: fn(&[u8]),
    seeds: fn() -> Vec<Vec<u8>>,
}

macro_rules! targets {
    ($($name:ident),*) => {
        const TARGETS: &[Target] = &[$(Target { name: stringify!($name), run: $name::run, seeds: $name::seeds }),*];
    };
}

mod capture;
mod certificate;
mod digest_md5;
mod election;
mod frames;
mod java_log;
mod membership;
mod quorum;
mod records;
mod requests;
mod snapshot;
mod transactions;

targets! {
    capture, certificate, digest_md5, election, frames, java_log, membership, quorum, records, requests, snapshot,
    transactions
}

static TARGET: LazyLock<&Target> = LazyLock::new(|| {
    let name = env::var("FUZZ_TARGET").unwrap_or_default();
    if name == "list" {
        TARGETS
            .iter()
            .for_each(|target| println!("{}", target.name));
        process::exit(0);
    }
    let found = TARGETS.iter().find(|target| target.name == name);
    found.unwrap_or_else(|| {
        eprintln!("error: there is no target {name:?}; FUZZ_TARGET=list prints their names");
        process::exit(2)
    })
});

libfuzzer_sys::fuzz_target!(init: init(), |input: &[u8]| (TARGET.run)(input));

fn init() {
    let target = *TARGET;
    if let Some(directory) = env::var_os("FUZZ_SEEDS") {
        write_seeds(target, directory.as_ref()).expect("FUZZ_SEEDS is writable");
    }
}

/// Also writes a list of the files, because the order in a directory differs between machines.
fn write_seeds(target: &Target, directory: &Path) -> io::Result<()> {
    fs::create_dir_all(directory)?;
    let mut paths = Vec::new();
    for (number, seed) in (target.seeds)().iter().enumerate() {
        let path = directory.join(number.to_string());
        fs::write(&path, seed)?;
        paths.push(path.display().to_string());
    }
    assert!(!paths.is_empty(), "{} has no seeds", target.name);
    fs::write(directory.join("list"), paths.join(","))
}

/// Makes a large allocation a finding: inputs have a few KiB, so a length in the input was trusted.
/// libFuzzer's own limit works only with a sanitizer.
struct Bounded;

const ALLOCATION_BYTES_MAX: usize = 4 << 20;

#[global_allocator]
static ALLOCATOR: Bounded = Bounded;

// SAFETY: every block comes from `System` and returns there. A panic does not unwind: libFuzzer's
// hook aborts.
unsafe impl GlobalAlloc for Bounded {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // Printing a backtrace needs larger blocks.
        let bytes = layout.size();
        assert!(
            bytes <= ALLOCATION_BYTES_MAX || thread::panicking(),
            "an allocation of {bytes} bytes"
        );
        // SAFETY: `System` has the same contract.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        // SAFETY: `System` allocated the block.
        unsafe { System.dealloc(block, layout) }
    }
}

/// Replaces the C library's function, from which the standard `HashMap` takes its seed: a run must
/// be repeatable.
///
/// # Safety
/// `buffer` is valid for writing `len` bytes.
#[unsafe(no_mangle)]
unsafe extern "C" fn getrandom(buffer: *mut u8, len: usize, _flags: u32) -> isize {
    // SAFETY: the caller's promise.
    unsafe { buffer.write_bytes(1, len) };
    len as isize
}
