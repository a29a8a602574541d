//! Keeps a trial from taking the CPU or the memory of the server beside it.

use std::time::Duration;
use std::{fs, io, process, thread};

const LOWEST_PRIORITY: i32 = 19;
const CHECK_INTERVAL: Duration = Duration::from_millis(20);

/// Gives this thread the lowest priority, and makes the process the first choice of the OOM killer.
pub(crate) fn lower_priority() {
    // SAFETY: a system call without pointers.
    unsafe { libc::setpriority(libc::PRIO_PROCESS, 0, LOWEST_PRIORITY) };
    let _ = fs::write("/proc/self/oom_score_adj", "1000");
}

/// Starts a thread that ends the process once it exceeds the limit. A trial writes nothing, so it
/// may end at any point. An rlimit would count the allocator's reserved address space, and abort
/// without advice.
pub(crate) fn limit_memory(mib: Option<u32>) -> io::Result<()> {
    let default = || {
        let of_total = base::memory::available_bytes().map(|bytes| (bytes / 4) >> 20);
        let of_free = base::memory::free_bytes().map(|bytes| (bytes / 2) >> 20);
        of_total
            .into_iter()
            .chain(of_free)
            .min()
            .unwrap_or(u64::MAX)
    };
    let limit = mib.map_or_else(default, u64::from);

    let watch = move || {
        while resident_mib().is_none_or(|used| used <= limit) {
            thread::sleep(CHECK_INTERVAL);
        }
        eprintln!(
            "the trial needs more than {limit} MiB: raise --memory, or use a copy of the files on another machine"
        );
        process::exit(1)
    };
    thread::Builder::new().spawn(watch).map(drop)
}

fn resident_mib() -> Option<u64> {
    let kib = base::proc_file::number("/proc/self/status", "VmRSS:", 0)?;
    Some(kib >> 10)
}
