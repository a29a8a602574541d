//! This process: the resources that it uses, its name and its end.

use std::path::PathBuf;
use std::time::Duration;

use nix::time::{ClockId, clock_gettime};
use nix::unistd::{SysconfVar, sysconf};

use crate::{IS_PORTABLE, memory, procfs};

/// Resource usage of this process, as reported by the kernel. What is unknown is 0.
pub struct Usage {
    pub cpu_seconds: f64,
    pub start_unix_s: f64,
    pub virtual_bytes: u64,
    pub resident_bytes: u64,
    /// Resident anonymous (not file-backed) memory.
    pub heap_bytes: u64,
    pub threads: u64,
}

impl Usage {
    pub fn read() -> Usage {
        let stat = Stat::parse(&procfs::read("/proc/self/stat").unwrap_or_default());
        let cpu_seconds = if IS_PORTABLE {
            let used = clock_gettime(ClockId::CLOCK_PROCESS_CPUTIME_ID);
            used.map_or(0.0, |used| Duration::from(used).as_secs_f64())
        } else {
            stat.cpu_seconds()
        };

        let booted = procfs::number("/proc/stat", "btime ", 0).unwrap_or(0) as f64;
        Usage {
            cpu_seconds,
            start_unix_s: booted + stat.field(22) as f64 / ticks_per_second(),
            virtual_bytes: stat.field(23),
            resident_bytes: memory::resident_bytes().unwrap_or(0),
            heap_bytes: memory::held_bytes().unwrap_or(0),
            threads: stat.field(20),
        }
    }
}

/// The numbers in a process's file `stat`.
pub(crate) struct Stat(Vec<u64>);

impl Stat {
    pub(crate) fn parse(text: &str) -> Stat {
        // The program name may contain any character, but ends at the last parenthesis. Field 3
        // comes next.
        let behind = text.rsplit_once(") ").map_or("", |(_, behind)| behind);
        let fields = behind.split(' ');
        Stat(
            fields
                .map(|field| field.trim().parse().unwrap_or(0))
                .collect(),
        )
    }

    pub(crate) fn cpu_seconds(&self) -> f64 {
        (self.field(14) + self.field(15)) as f64 / ticks_per_second()
    }

    /// Fields are numbered as in `proc(5)`.
    fn field(&self, number: usize) -> u64 {
        self.0.get(number - 3).copied().unwrap_or(0)
    }
}

fn ticks_per_second() -> f64 {
    match sysconf(SysconfVar::CLK_TCK) {
        Ok(Some(ticks @ 1..)) => ticks as f64,
        _ => 100.0,
    }
}

/// A path to the running program. On Linux it also serves after an upgrade has replaced the file.
pub fn program() -> Option<PathBuf> {
    let link = procfs::path("/proc/self/exe");
    link.or_else(|_| std::env::current_exe()).ok()
}

/// Sets the name by which `pgrep` finds this process, if that is possible.
pub fn set_name(name: &str) {
    let _ = procfs::write("/proc/self/comm", name);
}

/// Gives this thread and its later threads the lowest priority, and makes the process the first
/// choice of the OOM killer.
pub fn yield_to_other_processes() {
    const LOWEST_PRIORITY: i32 = 19;

    // SAFETY: a system call without pointers.
    unsafe { libc::setpriority(libc::PRIO_PROCESS, 0, LOWEST_PRIORITY) };
    let _ = procfs::write("/proc/self/oom_score_adj", "1000");
}

/// Ends the process without running exit handlers.
pub fn exit_at_once(code: i32) -> ! {
    // SAFETY: no code runs after this.
    unsafe { libc::_exit(code) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn usage_is_plausible() {
        let usage = Usage::read();
        let available = memory::available_bytes().unwrap_or(0);
        assert!((1 << 20..available).contains(&usage.resident_bytes));
        assert!(available >= usage.heap_bytes);
        if !IS_PORTABLE {
            assert!(usage.start_unix_s > 1.5e9, "{}", usage.start_unix_s);
            assert!(usage.threads >= 1);
            assert!(usage.virtual_bytes >= usage.resident_bytes);
        }
    }
}
