//! The JVM and process metrics of the Prometheus Java client, for dashboards and alerts that depend
//! on them. Values that make sense without a JVM are real. The rest are constants, because a
//! missing series would break a dashboard or an alert.
//!
//! Corresponds to Java's `DefaultExports`.

use platform::process::Usage;
use telemetry::process;
use telemetry::prometheus::{Exposition, Kind};

/// Java's thread states. All threads of this server are reported as `WAITING`.
const THREAD_STATES: [&str; 6] = [
    "BLOCKED",
    "NEW",
    "RUNNABLE",
    "TERMINATED",
    "TIMED_WAITING",
    "WAITING",
];

/// `tree_bytes_max` is the size of the tree at which writes are refused. That size is reported as
/// the maximum of the heap, so that the usual alert at 80 % fires first. The memory limit is too
/// high for that, because the tree may take less than two thirds of the limit.
pub(crate) fn expose(tree_bytes_max: usize, out: &mut Exposition) {
    let usage = Usage::read();
    out.single(
        "process_cpu_seconds_total",
        Kind::Counter,
        &[],
        usage.cpu_seconds,
    );
    for (name, value) in [
        ("process_start_time_seconds", usage.start_unix_s),
        ("process_open_fds", process::open_file_descriptors() as f64),
        ("process_max_fds", process::max_file_descriptors() as f64),
        ("process_virtual_memory_bytes", usage.virtual_bytes as f64),
        ("process_resident_memory_bytes", usage.resident_bytes as f64),
    ] {
        out.gauge(name, value);
    }

    let heap = usage.heap_bytes as f64;
    let max = tree_bytes_max as f64;
    for (what, heap, other) in [
        ("used", heap, 0.0),
        ("committed", heap, 0.0),
        ("max", max, -1.0),
        ("init", 0.0, 0.0),
    ] {
        // The names in ZooKeeper 3.9 and 3.10.
        for ending in [format!("bytes_{what}"), format!("{what}_bytes")] {
            let name = format!("jvm_memory_{ending}");
            out.family(&name, Kind::Gauge);
            out.sample(&name, &[("area", "heap")], heap);
            out.sample(&name, &[("area", "nonheap")], other);
            let name = format!("jvm_memory_pool_{ending}");
            out.single(&name, Kind::Gauge, &[("pool", "heap")], heap);
        }
    }
    let name = "jvm_memory_pool_allocated_bytes_total";
    out.single(name, Kind::Counter, &[("pool", "heap")], heap);

    out.family("jvm_gc_collection_seconds", Kind::Summary);
    for name in [
        "jvm_gc_collection_seconds_count",
        "jvm_gc_collection_seconds_sum",
    ] {
        out.sample(name, &[("gc", "none")], 0.0);
    }

    for (name, value) in [
        ("jvm_threads_current", usage.threads),
        ("jvm_threads_daemon", 0),
        ("jvm_threads_peak", usage.threads),
        ("jvm_threads_deadlocked", 0),
        ("jvm_threads_deadlocked_monitor", 0),
    ] {
        out.gauge(name, value as f64);
    }
    out.counter("jvm_threads_started_total", usage.threads);

    out.family("jvm_threads_state", Kind::Gauge);
    for state in THREAD_STATES {
        let count = if state == "WAITING" { usage.threads } else { 0 };
        out.sample("jvm_threads_state", &[("state", state)], count as f64);
    }

    out.gauge("jvm_classes_loaded", 0.0);
    out.gauge("jvm_classes_currently_loaded", 0.0);
    out.counter("jvm_classes_loaded_total", 0);
    out.counter("jvm_classes_unloaded_total", 0);
}
