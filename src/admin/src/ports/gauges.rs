//! The values that `mntr`, the AdminServer's `monitor` and Prometheus show beside the `Metrics`, in
//! Java's order.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use telemetry::metrics::Value::{Float, Int};
use telemetry::metrics::{MetricSink, Value};
use telemetry::process::{max_file_descriptors, open_file_descriptors};

use crate::report::Summary;
use crate::status::Status;

/// Emits all numbers of `mntr`.
pub(crate) fn monitor(status: &Status, summary: &Summary, sink: &mut MetricSink<'_>) {
    gauges(status, summary, sink);

    // Prometheus gets the accounts as labels instead.
    let budget = status.memory.sample();
    sink("memory_limit_bytes", int(budget.total_bytes));
    for (name, account) in budget.accounts() {
        sink(&format!("memory_{name}_bytes"), int(account.used()));
        sink(&format!("memory_{name}_limit_bytes"), int(account.limit()));
        sink(&format!("memory_{name}_refusals"), int(account.refusals()));
    }

    for (name, values) in datatree::ops::quota_gauges(&status.context.tree.read()) {
        for (namespace, value) in values {
            sink(&format!("{namespace}_{name}"), Int(value));
        }
    }

    status.metrics().dump(sink);
}

pub(crate) fn gauges(status: &Status, summary: &Summary, sink: &mut MetricSink<'_>) {
    let stats = &status.context.stats;
    let latency_ms = stats.latency_ms.totals();
    sink("avg_latency", Float(latency_ms.average()));
    sink("max_latency", Int(latency_ms.max));
    sink("min_latency", Int(latency_ms.min));

    sink("packets_received", int(summary.received));
    sink("packets_sent", int(stats.sent.get()));
    sink("num_alive_connections", int(summary.connections));
    sink("outstanding_requests", int(summary.outstanding));
    sink("znode_count", int(summary.nodes));

    if let Some([last, min, max]) = status.proposal_sizes() {
        sink("last_proposal_size", Int(last));
        sink("max_proposal_size", Int(max));
        sink("min_proposal_size", Int(min));
    }

    sink("uptime", Int(status.context.now().as_millis()));
    sink("watch_count", int(status.connections.watch_count()));
    let tree = status.context.tree.read();
    sink("ephemerals_count", int(tree.ephemeral_count()));
    sink("approximate_data_size", int(tree.data_bytes()));
    sink("global_sessions", int(tree.session_count()));
    drop(tree);

    sink("local_sessions", int(status.context.local_session_count()));
    sink("open_file_descriptor_count", Int(open_file_descriptors()));
    sink("max_file_descriptor_count", Int(max_file_descriptors()));
    let drop_chance = status.connections.limits.connection_drop_chance();
    sink("connection_drop_probability", Float(drop_chance));

    let [last, min, max] = stats.response_sizes.last_min_max();
    sink("last_client_response_size", Int(last));
    sink("max_client_response_size", Int(max));
    sink("min_client_response_size", Int(min));

    let load = |counter: &AtomicU64| int(counter.load(Relaxed));
    sink("outstanding_tls_handshake", load(&stats.handshakes));
    sink("auth_failed_count", load(&stats.auth_failed));
    sink("non_mtls_remote_conn_count", load(&stats.non_mtls_remote));
    sink("non_mtls_local_conn_count", load(&stats.non_mtls_local));

    if let Some(peer) = status.peer() {
        peer.gauges(sink);
    }
}

fn int(value: impl TryInto<i64>) -> Value {
    Int(value.try_into().unwrap_or(i64::MAX))
}
