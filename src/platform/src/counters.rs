//! What the kernel counts about processes and processors, for the load generator. The portable
//! implementation knows only the CPU time and the memory of this process.

use std::fs::File;
use std::io;

use crate::process::{Stat, Usage};
use crate::procfs;

/// The resources that a process has used.
pub struct Consumption {
    /// User and system time of all threads, including those that have ended.
    pub cpu_seconds: f64,
    pub resident_bytes: u64,
}

/// Reads the CPU time and the resident memory of a process.
pub fn consumption(pid: u32) -> io::Result<Consumption> {
    if crate::IS_PORTABLE && pid == std::process::id() {
        let own = Usage::read();
        return Ok(Consumption {
            cpu_seconds: own.cpu_seconds,
            resident_bytes: own.resident_bytes,
        });
    }

    let stat = Stat::parse(&procfs::read(format!("/proc/{pid}/stat"))?);
    let resident = procfs::bytes(format!("/proc/{pid}/status"), "VmRSS:");
    Ok(Consumption {
        cpu_seconds: stat.cpu_seconds(),
        resident_bytes: resident.ok_or(io::ErrorKind::NotFound)?,
    })
}

/// The ids of a process's threads.
pub fn threads(pid: u32) -> io::Result<Vec<u32>> {
    Ok(procfs::ids(format!("/proc/{pid}/task"))?.collect())
}

/// The voluntary and the involuntary context switches of a thread. `None` if it has ended.
pub fn context_switches(pid: u32, thread: u32) -> Option<(u64, u64)> {
    let status = procfs::read(format!("/proc/{pid}/task/{thread}/status")).ok()?;
    let row = |name| procfs::number_in(&status, name, 0);
    row("voluntary_ctxt_switches:").zip(row("nonvoluntary_ctxt_switches:"))
}

/// The ticks of all processors, and those in which the host of a virtual machine ran something
/// else.
#[derive(Clone, Copy)]
pub struct Ticks {
    all: u64,
    stolen: u64,
}

impl Ticks {
    pub fn sample() -> Option<Ticks> {
        Ticks::parse(&procfs::read("/proc/stat").ok()?)
    }

    fn parse(stat: &str) -> Option<Ticks> {
        // Steal time is the eighth number. The guest times after it are already part of the user
        // times.
        let numbers = stat.split_whitespace().skip(1).take(8);
        let ticks: Vec<u64> = numbers.map(|n| n.parse().ok()).collect::<Option<_>>()?;
        Some(Ticks {
            all: ticks.iter().sum(),
            stolen: *ticks.get(7)?,
        })
    }

    pub fn steal_percent_since(&self, earlier: &Ticks) -> f64 {
        let stolen = self.stolen.saturating_sub(earlier.stolen);
        100.0 * stolen as f64 / self.all.saturating_sub(earlier.all).max(1) as f64
    }
}

/// The id of a kernel tracepoint or a uprobe, which is named `GROUP:EVENT`.
pub fn tracepoint_id(event: &str) -> Result<u64, String> {
    let path = format!("/sys/kernel/tracing/events/{}/id", event.replace(':', "/"));
    let id = procfs::read(&path).map_err(|e| {
        format!("{path}: {e}. Counting needs root, and `mount -t tracefs none /sys/kernel/tracing`")
    })?;
    id.trim().parse().map_err(|e| format!("{path}: {e}"))
}

/// Counts how often a thread passes a tracepoint, together with the threads that it starts later.
/// Each read of the file gives the count as a `u64`.
#[cfg(linux)]
pub fn count_tracepoint(tracepoint: u64, thread: u32) -> io::Result<File> {
    use std::os::fd::{FromRawFd, RawFd};

    /// The first version of the kernel's `perf_event_attr`.
    #[repr(C)]
    #[derive(Default)]
    struct Attributes {
        kind: u32,
        size: u32,
        config: u64,
        sampling: [u64; 3],
        flags: u64,
        unused: [u64; 2],
    }
    const TYPE_TRACEPOINT: u32 = 2;
    const INHERIT: u64 = 1 << 1;
    const ANY_CPU: libc::c_long = -1;
    const NO_GROUP: libc::c_long = -1;
    const CLOSE_ON_EXEC: libc::c_ulong = 1 << 3;

    let mut attributes = Attributes {
        kind: TYPE_TRACEPOINT,
        size: size_of::<Attributes>() as u32,
        config: tracepoint,
        flags: INHERIT,
        ..Attributes::default()
    };

    // SAFETY: the kernel accesses only `size` bytes of `attributes`, and only during the call.
    let fd = unsafe {
        libc::syscall(
            libc::SYS_perf_event_open,
            &raw mut attributes,
            libc::c_ulong::from(thread),
            ANY_CPU,
            NO_GROUP,
            CLOSE_ON_EXEC,
        )
    };
    if fd < 0 {
        return Err(io::Error::last_os_error());
    }

    // SAFETY: the descriptor is new, and has no other owner.
    Ok(unsafe { File::from_raw_fd(fd as RawFd) })
}

#[cfg(not(linux))]
pub fn count_tracepoint(_tracepoint: u64, _thread: u32) -> io::Result<File> {
    Err(io::ErrorKind::Unsupported.into())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn steal_is_a_share_of_all_ticks() {
        let before = Ticks::parse("cpu  10 0 10 70 0 0 0 10 5 0\ncpu0 1").unwrap();
        let after = Ticks::parse("cpu  60 0 60 120 0 0 0 60 55 0\ncpu0 1").unwrap();
        assert_eq!(after.steal_percent_since(&before), 25.0);
    }
}
