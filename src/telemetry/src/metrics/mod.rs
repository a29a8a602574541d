//! Counters and summaries, under the names that ZooKeeper dashboards use.
//!
//! Recording is cheap enough to do on every request: it writes a cache line of the thread's own,
//! and never blocks. Reading sums the per-thread values. Every metric exists from startup with a
//! value of zero, even for stages that this server lacks, because a missing series breaks
//! dashboards.
//!
//! Corresponds to Java's `ServerMetrics` with the `DefaultMetricsProvider`.
//!
//! `prometheus-client` and `hdrhistogram` are not used, because threads must record without sharing
//! a lock, and the text must be that of Java's client.

mod cells;
mod histogram;
mod keyed;
pub mod recent_latency;
mod sets;
mod slot;
mod stages;
mod tally;
mod windows;

pub use cells::{Counter, Summary, Totals};
pub use histogram::{DetailedSummary, Recent};
pub use sets::{CounterSet, DetailedSummarySet, SummarySet, namespace};
pub use stages::Stages;
pub use tally::LabeledCounters;
pub use windows::Windows;

use crate::prometheus::{DETAILED_QUANTILES, Exposition};

/// The namespace that exists on every server.
const SYSTEM_NAMESPACE: &str = "zookeeper";
/// The quantiles of plain summaries.
const MEDIAN: [(&str, f64); 1] = [("0.5", 0.5)];

/// The value of a metric or a gauge.
#[derive(Debug, Clone, Copy, PartialEq, serde::Serialize)]
#[serde(untagged)]
pub enum Value {
    Int(i64),
    Float(f64),
}

/// Receives each metric's unprefixed name and value.
pub type MetricSink<'a> = dyn FnMut(&str, Value) + 'a;

macro_rules! metrics {
    ($($kind:ident: $type:ty { $($name:ident,)* })*) => {
        /// All metrics of a server. Each field is named after its metric.
        #[derive(Default)]
        pub struct Metrics {
            $($(pub $name: $type,)*)*
        }

        /// One metric. Its kind decides how it is written.
        enum Metric<'a> {
            $($kind(&'a $type),)*
        }

        impl Metrics {
            fn all(&self) -> Vec<(&'static str, Metric<'_>)> {
                vec![$($((stringify!($name), Metric::$kind(&self.$name)),)*)*]
            }

            /// Zeroes all metrics, for `srst`. Values recorded concurrently may be lost.
            pub fn reset(&self) {
                $($(self.$name.reset();)*)*
            }
        }
    };
}

impl Metrics {
    /// Passes every value to `sink`, in the form of `mntr`.
    pub fn dump(&self, sink: &mut MetricSink<'_>) {
        for (name, metric) in self.all() {
            match metric {
                Metric::Counter(counter) => sink(name, Value::Int(counter.get() as i64)),
                Metric::CounterSet(set) => set.dump(name, sink),
                Metric::Plain(plain) => plain.summary.dump(name, sink),
                Metric::Detailed(summary) => summary.dump(name, sink),
                Metric::ByNamespace(set) | Metric::ByLearner(set) => set.dump(name, sink),
                Metric::DetailedByLearner(set) => set.dump(name, sink),
            }
        }
    }

    /// Appends every metric in Prometheus format. Quantiles cover the time span of `windows`.
    pub fn expose(&self, windows: &mut Windows, out: &mut Exposition) {
        for (name, metric) in self.all() {
            match metric {
                Metric::Counter(counter) => out.counter(name, counter.get()),
                Metric::CounterSet(set) => set.expose(name, out),
                Metric::Plain(summary) => windows.expose(name, summary, &MEDIAN, out),
                Metric::Detailed(summary) => {
                    windows.expose(name, summary, &DETAILED_QUANTILES, out)
                }
                Metric::ByNamespace(set) => set.expose(name, Some(SYSTEM_NAMESPACE), out),
                Metric::ByLearner(set) => set.expose(name, None, out),
                Metric::DetailedByLearner(set) => set.expose(name, windows, out),
            }
        }
    }
}

// Times are in milliseconds.
metrics! {
    Counter: Counter {
        add_dead_watcher_stall_time,
        bytes_received_count,
        cnxn_closed_without_zk_server_running,
        commit_count,
        connection_drop_count,
        connection_rejected,
        connection_request_count,
        connection_revalidate_count,
        dead_watchers_cleared,
        dead_watchers_queued,
        diff_count,
        digest_mismatches_count,
        election_closed_connections,
        election_held_connections,
        election_resent_writes,
        ensemble_auth_fail,
        ensemble_auth_skip,
        ensemble_auth_success,
        fsync_threshold_exceed_count,
        insecure_admin_count,
        large_requests_rejected,
        learner_commit_received_count,
        learner_proposal_received_count,
        looking_count,
        op_count_add_watch,
        op_count_check,
        op_count_check_watches,
        op_count_close_session,
        op_count_create,
        op_count_create_session,
        op_count_delete,
        op_count_exists,
        op_count_get_acl,
        op_count_get_all_children_number,
        op_count_get_children,
        op_count_get_data,
        op_count_get_ephemerals,
        op_count_multi,
        op_count_multi_read,
        op_count_ping,
        op_count_reconfig,
        op_count_remove_watches,
        op_count_set_acl,
        op_count_set_data,
        op_count_set_watches,
        op_count_sync,
        op_count_total,
        op_count_who_am_i,
        outstanding_changes_queued,
        outstanding_changes_removed,
        prep_processor_request_queued,
        proposal_count,
        quit_leading_due_to_disloyal_voter,
        request_commit_queued,
        request_throttle_wait_count,
        requests_not_forwarded_to_commit_processor,
        response_bytes,
        response_packet_cache_hits,
        response_packet_cache_misses,
        response_packet_get_children_cache_hits,
        response_packet_get_children_cache_misses,
        restore_error_count,
        restore_rate_limited_count,
        revalidate_count,
        sessionless_connections_expired,
        skip_learner_request_to_next_processor_count,
        snap_count,
        snapshot_error_count,
        snapshot_rate_limited_count,
        stale_replies,
        stale_requests,
        stale_requests_dropped,
        stale_sessions_expired,
        sync_processor_request_queued,
        throttled_ops,
        tls_handshake_exceeded,
        ttl_node_created_count,
        ttl_node_deleted_count,
        unrecoverable_error_count,
        unsuccessful_handshake,
        watch_bytes,
    }
    CounterSet: CounterSet {
        quota_exceeded_error_per_namespace,
    }
    Plain: DetailedSummary {
        commit_commit_proc_req_queued,
        commit_process_time,
        concurrent_request_processing_in_commit_processor,
        connection_token_deficit,
        dbinittime,
        election_hold_time,
        election_time,
        follower_sync_time,
        fsynctime,
        inflight_diff_count,
        inflight_snap_count,
        leader_unavailable_time,
        learner_request_processor_queue_size,
        netty_queued_buffer_capacity,
        node_changed_watch_count,
        node_children_watch_count,
        node_created_watch_count,
        node_deleted_watch_count,
        observer_sync_time,
        pending_session_queue_size,
        prep_process_time,
        prep_processor_queue_size,
        proposal_process_time,
        read_commit_proc_issued,
        read_commit_proc_req_queued,
        reads_after_write_in_session_queue,
        reads_issued_from_session_queue,
        requests_in_session_queue,
        restore_time,
        session_queues_drained,
        snapshottime,
        socket_closing_time,
        startup_snap_load_time,
        startup_txns_load_time,
        startup_txns_loaded,
        sync_process_time,
        sync_processor_batch_size,
        sync_processor_queue_size,
        time_waiting_empty_pool_in_commit_processor_read_ms,
        unavailable_time,
        write_batch_time_in_commit_processor,
        write_commit_proc_issued,
        write_commit_proc_req_queued,
    }
    Detailed: DetailedSummary {
        close_session_prep_time,
        commit_propagation_latency,
        dead_watchers_cleaner_latency,
        jvm_pause_time_ms,
        local_write_committed_time_ms,
        om_commit_process_time_ms,
        om_proposal_process_time_ms,
        prep_processor_queue_time_ms,
        propagation_latency,
        proposal_ack_creation_latency,
        proposal_latency,
        quorum_ack_latency,
        read_commitproc_time_ms,
        read_final_proc_time_ms,
        readlatency,
        request_throttle_queue_time_ms,
        server_write_committed_time_ms,
        sync_processor_queue_and_flush_time_ms,
        sync_processor_queue_flush_time_ms,
        sync_processor_queue_time_ms,
        updatelatency,
        write_commitproc_time_ms,
        write_final_proc_time_ms,
    }
    ByNamespace: SummarySet {
        read_per_namespace,
        write_per_namespace,
    }
    ByLearner: SummarySet {
        learner_handler_qp_size,
    }
    DetailedByLearner: DetailedSummarySet {
        ack_latency,
        learner_handler_qp_time_ms,
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;
    use std::collections::BTreeMap;

    use super::*;

    fn samples(metrics: &Metrics) -> BTreeMap<String, Value> {
        let mut samples = BTreeMap::new();
        metrics.dump(&mut |name, value| {
            let before = samples.insert(name.to_owned(), value);
            assert_eq!(before, None, "{name} twice");
        });
        samples
    }

    #[test]
    fn all_metrics_start_at_zero() {
        let samples = samples(&Metrics::default());
        for name in [
            "commit_count",
            "cnt_fsynctime",
            "p999_readlatency",
            "p50_updatelatency",
        ] {
            assert_eq!(samples[name], Value::Int(0), "{name}");
        }
        assert_eq!(samples["avg_fsynctime"], Value::Float(0.0));
        assert!(!samples.contains_key("p50_fsynctime"));
        for (name, value) in samples {
            assert_matches!(value, Value::Int(0) | Value::Float(0.0), "{name} {value:?}");
        }
    }

    #[test]
    fn values_are_dumped_and_reset() {
        let metrics = Metrics::default();
        metrics.commit_count.add(3);
        metrics.commit_count.increment();
        for ms in [4, 1, 7] {
            metrics.fsynctime.record(ms);
            metrics.readlatency.record(ms);
        }
        metrics.write_per_namespace.record(b"/app/a", 4);
        metrics.quota_exceeded_error_per_namespace.increment("app");
        let found = samples(&metrics);
        for (name, value) in [
            ("commit_count", Value::Int(4)),
            ("avg_fsynctime", Value::Float(4.0)),
            ("min_fsynctime", Value::Int(1)),
            ("max_fsynctime", Value::Int(7)),
            ("cnt_fsynctime", Value::Int(3)),
            ("sum_fsynctime", Value::Int(12)),
            ("sum_readlatency", Value::Int(12)),
            ("p50_readlatency", Value::Int(4)),
            ("p99_readlatency", Value::Int(7)),
            ("sum_app_write_per_namespace", Value::Int(10)),
            ("app_quota_exceeded_error_per_namespace", Value::Int(1)),
        ] {
            assert_eq!(found[name], value, "{name}");
        }
        metrics.reset();
        assert!(
            samples(&metrics)
                .values()
                .all(|v| matches!(v, Value::Int(0) | Value::Float(0.0)))
        );
    }

    #[test]
    fn concurrent_updates_are_not_lost() {
        let metrics = Metrics::default();
        std::thread::scope(|scope| {
            for _ in 0..4 {
                scope.spawn(|| {
                    for value in 0..10_000 {
                        metrics.proposal_count.increment();
                        metrics.updatelatency.record(value);
                    }
                });
            }
        });
        let found = samples(&metrics);
        assert_eq!(found["proposal_count"], Value::Int(40_000));
        assert_eq!(found["cnt_updatelatency"], Value::Int(40_000));
        assert_eq!(
            found["sum_updatelatency"],
            Value::Int(4 * (9_999 * 10_000 / 2))
        );
        assert_eq!(found["max_updatelatency"], Value::Int(9_999));
    }
}
