//! Keeps a trial from taking the CPU or the memory of the server beside it.

use std::time::Duration;
use std::{io, process, thread};

use platform::memory;

const CHECK_INTERVAL: Duration = Duration::from_millis(20);

/// Starts a thread that ends the process once it exceeds the limit. A trial writes nothing, so it
/// may end at any point. An rlimit would count the allocator's reserved address space, and abort
/// without advice.
pub(crate) fn limit_memory(mib: Option<u32>) -> io::Result<()> {
    let default = || {
        let of_total = memory::available_bytes().map(|bytes| (bytes / 4) >> 20);
        let of_free = memory::free_bytes().map(|bytes| (bytes / 2) >> 20);
        of_total
            .into_iter()
            .chain(of_free)
            .min()
            .unwrap_or(u64::MAX)
    };
    let limit = mib.map_or_else(default, u64::from);

    let watch = move || {
        while memory::resident_bytes().is_none_or(|used| used >> 20 <= limit) {
            thread::sleep(CHECK_INTERVAL);
        }
        eprintln!(
            "the trial needs more than {limit} MiB: raise --memory, or use a copy of the files on another machine"
        );
        process::exit(1)
    };
    thread::Builder::new().spawn(watch).map(drop)
}
