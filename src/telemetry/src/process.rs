//! Operating system data about this process: file descriptors, memory, environment.
//!
//! Everything is read from /proc on demand, with defaults for unreadable values. Corresponds to
//! Java's `OSMXBean` and `Environment`.

use std::fs;
use std::net::ToSocketAddrs;

use base::{memory, version};
use nix::unistd::{SysconfVar, sysconf};

/// The number of open file descriptors, or -1 if unknown.
pub fn open_file_descriptors() -> i64 {
    // Exclude the descriptor used to read the directory.
    fs::read_dir("/proc/self/fd").map_or(-1, |entries| entries.count() as i64 - 1)
}

/// The file descriptor limit, or -1 if unknown.
pub fn max_file_descriptors() -> i64 {
    base::proc_file::number("/proc/self/limits", "Max open files", 0).map_or(-1, |max| max as i64)
}

/// The lines of `envi`, in Java's order. Not cached, because they are seldom needed.
pub fn environment() -> Vec<(&'static str, String)> {
    const NOT_JAVA: &str = "<NA>";
    let variable = |name| std::env::var(name).unwrap_or_else(|_| NOT_JAVA.to_owned());
    let kernel = |name| {
        fs::read_to_string(format!("/proc/sys/kernel/{name}"))
            .map_or_else(|_| NOT_JAVA.to_owned(), |text| text.trim().to_owned())
    };

    // Java uses this name for the architecture.
    let arch = match std::env::consts::ARCH {
        "x86_64" => "amd64",
        other => other,
    };

    let megabytes = |file, key| format!("{}MB", kilobytes(file, key) / 1024);
    let free = megabytes("/proc/meminfo", "MemAvailable:");
    let max = megabytes("/proc/meminfo", "MemTotal:");
    let used = megabytes("/proc/self/status", "VmRSS:");

    vec![
        ("zookeeper.version", version::FULL.to_owned()),
        ("host.name", host_name()),
        ("java.version", NOT_JAVA.to_owned()),
        ("java.vendor", NOT_JAVA.to_owned()),
        ("java.home", NOT_JAVA.to_owned()),
        ("java.class.path", NOT_JAVA.to_owned()),
        ("java.library.path", NOT_JAVA.to_owned()),
        ("java.io.tmpdir", std::env::temp_dir().display().to_string()),
        ("java.compiler", NOT_JAVA.to_owned()),
        ("os.name", kernel("ostype")),
        ("os.arch", arch.to_owned()),
        ("os.version", kernel("osrelease")),
        ("user.name", variable("USER")),
        ("user.home", variable("HOME")),
        (
            "user.dir",
            std::env::current_dir()
                .map_or_else(|_| NOT_JAVA.to_owned(), |dir| dir.display().to_string()),
        ),
        ("os.memory.free", free.clone()),
        ("os.memory.max", max.clone()),
        ("os.memory.total", used.clone()),
        // The same values under their ZooKeeper 3.10 names.
        ("jvm.memory.free", free),
        ("jvm.memory.max", max),
        ("jvm.memory.total", used),
        ("server.implementation", "ferrokeeper".to_owned()),
    ]
}

pub fn host_name() -> String {
    fs::read_to_string("/proc/sys/kernel/hostname")
        .map(|name| name.trim().to_owned())
        .ok()
        // A name that does not resolve is of no use to the operator.
        .filter(|name| (name.as_str(), 0).to_socket_addrs().is_ok())
        .unwrap_or_else(|| "localhost".to_owned())
}

fn kilobytes(file: &str, key: &str) -> u64 {
    base::proc_file::number(file, key, 0).unwrap_or(0)
}

/// Resource usage of this process, as reported by the kernel.
pub struct Usage {
    pub cpu_seconds: f64,
    pub start_unix_s: f64,
    pub virtual_bytes: u64,
    pub resident_bytes: u64,
    /// Resident anonymous (not file-backed) memory.
    pub heap_bytes: u64,
    /// The machine's memory, or the cgroup limit if that is lower.
    pub memory_bytes_max: u64,
    pub threads: u64,
}

impl Usage {
    pub fn read() -> Usage {
        let stat = fs::read_to_string("/proc/self/stat").unwrap_or_default();
        // The program name may contain any character, but ends at the last parenthesis. Field 3
        // comes next.
        let behind = stat.rsplit_once(") ").map_or("", |(_, behind)| behind);
        let fields: Vec<u64> = behind
            .split(' ')
            .map(|field| field.trim().parse().unwrap_or(0))
            .collect();
        let field = |number: usize| fields.get(number - 3).copied().unwrap_or(0);

        let ticks = ticks_per_second();
        let booted = base::proc_file::number("/proc/stat", "btime ", 0).unwrap_or(0) as f64;
        Usage {
            cpu_seconds: (field(14) + field(15)) as f64 / ticks,
            start_unix_s: booted + field(22) as f64 / ticks,
            virtual_bytes: field(23),
            resident_bytes: kilobytes("/proc/self/status", "VmRSS:") * 1024,
            heap_bytes: memory::held_bytes().unwrap_or(0),
            memory_bytes_max: memory::available_bytes().unwrap_or(0),
            threads: field(20),
        }
    }
}

fn ticks_per_second() -> f64 {
    match sysconf(SysconfVar::CLK_TCK) {
        Ok(Some(ticks @ 1..)) => ticks as f64,
        _ => 100.0,
    }
}

/// Logs `why` and ends the process at once.
pub fn exit(code: i32, why: &dyn std::fmt::Display) -> ! {
    tracing::error!("Severe unrecoverable error, exiting: {why}");
    base::hooks::exits(why);
    end_process(code)
}

/// Exits without running exit handlers, because stores may be open. A normal exit would wait for
/// RocksDB's compaction of the state while other threads keep serving, and would destroy objects
/// that they use.
pub fn end_process(code: i32) -> ! {
    crate::logging::flush();
    // SAFETY: no code runs after this.
    unsafe { libc::_exit(code) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn descriptors_are_counted() {
        let before = open_file_descriptors();
        assert!(before > 0);
        assert!(max_file_descriptors() >= before);
    }

    #[test]
    fn usage_is_plausible() {
        let usage = Usage::read();
        assert!(usage.start_unix_s > 1.5e9, "{}", usage.start_unix_s);
        assert!(usage.threads >= 1);
        assert!(usage.resident_bytes > 1 << 20);
        assert!(usage.virtual_bytes >= usage.resident_bytes);
        assert!(usage.memory_bytes_max >= usage.heap_bytes);
    }

    #[test]
    fn the_environment_has_a_value_for_every_key() {
        let environment = environment();
        assert!(
            environment
                .iter()
                .all(|(_, value)| !value.is_empty() && !value.contains('\n'))
        );
        assert_eq!(environment[0].0, "zookeeper.version");
        assert!(
            environment
                .iter()
                .any(|(key, value)| *key == "os.memory.total" && value != "0MB")
        );
    }
}
