//! Operating system data about this process: file descriptors, memory, environment.
//!
//! Everything is read on demand, with defaults for unreadable values. Corresponds to
//! Java's `OSMXBean` and `Environment`.

use std::net::ToSocketAddrs;

use base::version;
use platform::{descriptors, machine, memory};

/// The number of open file descriptors, or -1 if unknown.
pub fn open_file_descriptors() -> i64 {
    descriptors::count_open().map_or(-1, |count| count as i64)
}

/// The file descriptor limit, or -1 if unknown.
pub fn max_file_descriptors() -> i64 {
    descriptors::limit().map_or(-1, |max| max as i64)
}

/// The lines of `envi`, in Java's order. Not cached, because they are seldom needed.
pub fn environment() -> Vec<(&'static str, String)> {
    const NOT_JAVA: &str = "<NA>";
    let variable = |name| std::env::var(name).unwrap_or_else(|_| NOT_JAVA.to_owned());
    let known = |name: Option<String>| name.unwrap_or_else(|| NOT_JAVA.to_owned());

    // Java uses this name for the architecture.
    let arch = match std::env::consts::ARCH {
        "x86_64" => "amd64",
        other => other,
    };

    let megabytes = |bytes: Option<u64>| format!("{}MB", bytes.unwrap_or(0) >> 20);
    let free = megabytes(memory::machine_free_bytes());
    let max = megabytes(memory::machine_bytes());
    let used = megabytes(memory::resident_bytes());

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
        ("os.name", known(machine::kernel_name())),
        ("os.arch", arch.to_owned()),
        ("os.version", known(machine::kernel_release())),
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
    machine::host_name()
        // A name that does not resolve is of no use to the operator.
        .filter(|name| (name.as_str(), 0).to_socket_addrs().is_ok())
        .unwrap_or_else(|| "localhost".to_owned())
}

/// Logs `why` and ends the process at once.
pub fn exit(code: i32, why: &dyn std::fmt::Display) -> ! {
    tracing::error!("Severe unrecoverable error, exiting: {why}");
    base::hooks::on_exit(why);
    end_process(code)
}

/// Exits without running exit handlers, because stores may be open. A normal exit would wait for
/// RocksDB's compaction of the state while other threads keep serving, and would destroy objects
/// that they use.
pub fn end_process(code: i32) -> ! {
    crate::logging::flush();
    platform::process::exit_at_once(code)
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
