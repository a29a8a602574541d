//! How much memory the machine has, and how much this process uses.

use nix::sys::resource::{UsageWho, getrusage};

use crate::cgroup::{self, Cgroup};
use crate::{IS_PORTABLE, procfs};

/// The memory that this process may use: the machine's, or the cgroup limit if that is lower.
/// `None` if both are unknown.
pub fn available_bytes() -> Option<u64> {
    let cgroup = cgroup::lowest(Cgroup::limit_bytes);
    machine_bytes().into_iter().chain(cgroup).min()
}

/// The memory that no process uses yet: of the machine, or below a cgroup's limit if that is less.
/// The page cache counts as free. `None` if both are unknown.
pub fn free_bytes() -> Option<u64> {
    let cgroup = cgroup::lowest(Cgroup::free_bytes);
    machine_free_bytes().into_iter().chain(cgroup).min()
}

/// The memory of the machine, whatever the cgroup's limit is.
pub fn machine_bytes() -> Option<u64> {
    if IS_PORTABLE {
        // SAFETY: `sysconf` has no precondition.
        let read = |name| u64::try_from(unsafe { libc::sysconf(name) }).ok();
        return read(libc::_SC_PHYS_PAGES)?.checked_mul(read(libc::_SC_PAGESIZE)?);
    }
    procfs::bytes("/proc/meminfo", "MemTotal:")
}

/// The memory of the machine that no process uses. The page cache counts as free.
pub fn machine_free_bytes() -> Option<u64> {
    procfs::bytes("/proc/meminfo", "MemAvailable:")
}

/// The memory that this process holds, without mapped files, which the kernel can drop. `None` if
/// unknown.
pub fn held_bytes() -> Option<u64> {
    procfs::bytes("/proc/self/status", "RssAnon:")
}

/// The resident memory of this process. The portable implementation knows only its peak.
pub fn resident_bytes() -> Option<u64> {
    if IS_PORTABLE {
        let unit = if cfg!(target_os = "macos") { 1 } else { 1024 };
        let peak = getrusage(UsageWho::RUSAGE_SELF).ok()?.max_rss();
        return u64::try_from(peak).ok()?.checked_mul(unit);
    }
    procfs::bytes("/proc/self/status", "VmRSS:")
}

/// Turns transparent huge pages off for this process, if that is possible.
pub fn avoid_huge_pages() {
    #[cfg(linux)]
    let _ = nix::sys::prctl::set_thp_disable(true);
}
