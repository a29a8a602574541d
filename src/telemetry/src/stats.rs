//! Request counters. Many threads update them, in batches; monitoring reads them.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use base::time::AsMillis;
use proto::OpCode;

use crate::metrics::recent_latency::RecentLatency;
use crate::metrics::{Counter, Metrics, Stages, Summary};

#[derive(Default)]
pub struct Stats {
    pub received: Counter,
    pub sent: Counter,
    pub latency_ms: Summary,
    pub auth_failed: AtomicU64,
    /// TLS handshakes in progress.
    pub handshakes: AtomicU64,
    pub non_mtls_local: AtomicU64,
    pub non_mtls_remote: AtomicU64,
    /// Self-repairs of this data directory, including those of earlier processes.
    pub repairs: AtomicU64,
    /// Since this member began to lead.
    pub proposal_bytes: Summary,
    pub response_sizes: Summary,
    pub metrics: Arc<Metrics>,
    pub stages: Stages,
    pub recent_writes: RecentLatency,
    pub recent_syncs: RecentLatency,
}

impl Stats {
    /// Records the size of one response, given with its length prefix.
    #[inline]
    pub fn count_response(&self, frame_bytes: usize) {
        let bytes = frame_bytes - jute::frame::HEADER_LEN;
        self.response_sizes.record(bytes as i64);
        self.metrics.response_bytes.add(bytes as u64);
    }

    /// Records `count` responses, the slowest of which took `latency_ms`.
    #[inline]
    pub fn record_response(&self, count: u64, latency_ms: i64) {
        self.sent.add(count);
        let sum = latency_ms * count as i64;
        self.latency_ms
            .record_many(sum, latency_ms, latency_ms, count);
    }

    pub fn record_fsync(&self, txns: usize, took: Duration) {
        self.metrics.fsynctime.record(took.millis_i64());
        self.metrics.sync_processor_batch_size.record(txns as i64);
        self.stages.sync.record(took.as_micros() as i64);

        // Requests leave a stage right after entering, so the per-stage counters are all updated
        // here.
        for counter in [
            &self.metrics.commit_count,
            &self.metrics.prep_processor_request_queued,
            &self.metrics.sync_processor_request_queued,
        ] {
            counter.add(txns as u64);
        }
    }

    /// Ends an interval of the recent latencies of writes and syncs. Call about once a second.
    pub fn end_interval(&self, now: Instant) {
        self.recent_writes.end_interval(&self.stages.write, now);
        self.recent_syncs.end_interval(&self.stages.sync, now);
    }

    pub fn reset(&self) {
        self.received.reset();
        self.sent.reset();
        self.latency_ms.reset();
        self.auth_failed.store(0, Ordering::Relaxed);
        self.proposal_bytes.reset();
        self.response_sizes.reset();
    }

    /// Counts requests from this server's clients. An extension counts as the closest ZooKeeper
    /// operation.
    #[inline]
    pub fn count_requests(&self, op: OpCode, count: u64) {
        let metrics = &self.metrics;
        let counter = match op {
            OpCode::ADD_WATCH => &metrics.op_count_add_watch,
            OpCode::CHECK | OpCode::CHECK_NOT_EXISTS | OpCode::CHECK_STAT => {
                &metrics.op_count_check
            }
            OpCode::CHECK_WATCHES => &metrics.op_count_check_watches,
            OpCode::CLOSE_SESSION => &metrics.op_count_close_session,
            OpCode::CREATE
            | OpCode::CREATE2
            | OpCode::CREATE_CONTAINER
            | OpCode::CREATE_TTL
            | OpCode::CREATE_IF_NOT_EXISTS => &metrics.op_count_create,
            OpCode::CREATE_SESSION => &metrics.op_count_create_session,
            OpCode::DELETE | OpCode::TRY_REMOVE | OpCode::REMOVE_RECURSIVE => {
                &metrics.op_count_delete
            }
            OpCode::EXISTS => &metrics.op_count_exists,
            OpCode::GET_ACL => &metrics.op_count_get_acl,
            OpCode::GET_ALL_CHILDREN_NUMBER => &metrics.op_count_get_all_children_number,
            OpCode::GET_CHILDREN
            | OpCode::GET_CHILDREN2
            | OpCode::GET_CHILDREN_PAGE
            | OpCode::FILTERED_LIST
            | OpCode::LIST_WITH_STATS_AND_DATA
            | OpCode::LIST_RECURSIVE => &metrics.op_count_get_children,
            OpCode::GET_DATA => &metrics.op_count_get_data,
            OpCode::GET_EPHEMERALS => &metrics.op_count_get_ephemerals,
            OpCode::MULTI => &metrics.op_count_multi,
            OpCode::MULTI_READ => &metrics.op_count_multi_read,
            OpCode::PING => &metrics.op_count_ping,
            OpCode::RECONFIG => &metrics.op_count_reconfig,
            OpCode::REMOVE_WATCHES => &metrics.op_count_remove_watches,
            OpCode::SET_ACL => &metrics.op_count_set_acl,
            OpCode::SET_DATA => &metrics.op_count_set_data,
            OpCode::SET_WATCHES | OpCode::SET_WATCHES2 => &metrics.op_count_set_watches,
            OpCode::SYNC => &metrics.op_count_sync,
            OpCode::WHO_AM_I => &metrics.op_count_who_am_i,
            _ => return,
        };

        counter.add(count);
        metrics.op_count_total.add(count);
    }
}
