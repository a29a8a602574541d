//! Metrics for the packets from the leader and for the links to learners. Makes no decisions.
//!
//! Corresponds to the metrics of Java's `Follower`, `Observer` and `LearnerHandler`.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use base::ids::{ServerId, Zxid};
use base::time::{AsMillis, WallTime, millis};
use net::quorum::QueueMetrics;
use proto::quorum::{PacketKind, QuorumPacket};
use proto::txn::TxnHeader;
use telemetry::metrics::{DetailedSummary, Metrics, Summary};

/// Limit on the uncommitted proposals that a follower tracks. Beyond this, the oldest are not
/// measured.
const UNCOMMITTED_MAX: usize = 4096;

/// A larger clock skew between two members is logged.
const SKEW_MAX: Duration = Duration::from_secs(1);
/// The length of one skew measurement.
const SKEW_MEASURED: Duration = Duration::from_mins(1);

/// Estimates how far this server's clock is ahead of the leader's: the minimum over one minute of
/// arrival time minus transaction time. At least one packet should have arrived without delay.
#[derive(Default)]
struct Skew {
    since: Option<WallTime>,
    /// Negative if this clock is behind.
    ms_least: i64,
}

impl Skew {
    fn record(&mut self, made: WallTime, now: WallTime) {
        let ms = now.millis_since(made);
        match self.since {
            None => (self.since, self.ms_least) = (Some(now), ms),
            Some(_) => self.ms_least = self.ms_least.min(ms),
        }
    }

    /// Returns the skew once a minute, and only if too large.
    fn take_excessive(&mut self, now: WallTime) -> Option<i64> {
        self.since
            .take_if(|since| now.abs_diff(*since) >= SKEW_MEASURED)?;
        Some(self.ms_least).filter(|ms| millis(ms.saturating_abs()) > SKEW_MAX)
    }
}

/// Measures the latency of the leader's packets, by comparing the two servers' wall clocks.
#[derive(Default)]
pub(crate) struct LeaderPacketMetrics {
    skew: Skew,
    /// The zxid and creation time of each proposal.
    uncommitted: VecDeque<(Zxid, WallTime)>,
}

impl LeaderPacketMetrics {
    /// Records packets that arrived together at `now`. Returns how many milliseconds this clock is
    /// ahead of the leader's, if the skew should be logged now.
    pub(crate) fn on_packets(
        &mut self,
        packets: &[QuorumPacket],
        now: WallTime,
        metrics: &Metrics,
    ) -> Option<i64> {
        let mut proposals = 0;
        let mut commits = 0;
        let mut proposed = Ages::new(&metrics.proposal_latency);
        let mut committed = Ages::new(&metrics.commit_propagation_latency);

        for packet in packets {
            match packet.kind {
                PacketKind::PROPOSAL => {
                    proposals += 1;
                    if let Some(made) = TxnHeader::time_of(packet.data_or_empty()) {
                        self.skew.record(made, now);
                        proposed.record(now.millis_since(made));

                        if self.uncommitted.len() == UNCOMMITTED_MAX {
                            self.uncommitted.pop_front();
                        }
                        self.uncommitted.push_back((packet.zxid, made));
                    }
                }
                PacketKind::COMMIT | PacketKind::EARLYCOMMIT => {
                    commits += 1;
                    while let Some(made) = self.pop_committed(packet.zxid) {
                        committed.record(now.millis_since(made));
                    }
                }
                PacketKind::INFORM => {
                    commits += 1;
                    if let Some(made) = TxnHeader::time_of(packet.data_or_empty()) {
                        self.skew.record(made, now);
                        committed.record(now.millis_since(made));
                    }
                }
                _ => {}
            }
        }

        if proposals > 0 {
            metrics.learner_proposal_received_count.add(proposals);
        }
        if commits > 0 {
            metrics.learner_commit_received_count.add(commits);
        }

        self.skew.take_excessive(now)
    }

    /// Removes the oldest proposal and returns its creation time, if the commit of `zxid` covers
    /// that proposal.
    fn pop_committed(&mut self, zxid: Zxid) -> Option<WallTime> {
        let &(oldest, made) = self.uncommitted.front()?;
        if oldest > zxid {
            return None;
        }
        self.uncommitted.pop_front();
        Some(made)
    }
}

/// Records transaction ages, batching the equal values of a burst.
struct Ages<'a> {
    summary: &'a DetailedSummary,
    ms: i64,
    count: u64,
}

impl<'a> Ages<'a> {
    fn new(summary: &'a DetailedSummary) -> Self {
        Ages {
            summary,
            ms: 0,
            count: 0,
        }
    }

    fn record(&mut self, ms: i64) {
        if ms != self.ms {
            self.flush();
            self.ms = ms;
        }
        self.count += 1;
    }

    /// Records the batched ages. Ignores negative ages, which come from clock skew.
    fn flush(&mut self) {
        let count = std::mem::take(&mut self.count);
        if count > 0 && self.ms >= 0 {
            self.summary.record_many(self.ms, count);
        }
    }
}

impl Drop for Ages<'_> {
    fn drop(&mut self) {
        self.flush();
    }
}

/// Metrics for a learner's send queue.
pub(crate) struct LearnerQueueMetrics {
    size: Arc<Summary>,
    wait: Arc<DetailedSummary>,
}

impl LearnerQueueMetrics {
    pub(crate) fn new(server: ServerId, metrics: &Metrics) -> LearnerQueueMetrics {
        let key = server.to_string();
        LearnerQueueMetrics {
            size: metrics.learner_handler_qp_size.of(&key),
            wait: metrics.learner_handler_qp_time_ms.of(&key),
        }
    }
}

impl QueueMetrics for LearnerQueueMetrics {
    fn record_sent(&self, packets: usize, waited: Duration) {
        // As in Java, the size excludes the packet being dequeued.
        self.size.record(packets.saturating_sub(1) as i64);
        self.wait.record(waited.millis_i64());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::txn;

    /// The transaction was created at time 3.
    fn with_txn(kind: PacketKind, zxid: i64) -> QuorumPacket {
        QuorumPacket::with_data(kind, Zxid(zxid), txn(zxid))
    }

    #[test]
    fn proposal_and_commit_latency_start_at_creation() {
        let mut heard = LeaderPacketMetrics::default();
        let metrics = Metrics::default();
        let sums = |metrics: &Metrics| {
            let proposed = metrics.proposal_latency.totals();
            let committed = metrics.commit_propagation_latency.totals();
            (
                (proposed.count, proposed.sum),
                (committed.count, committed.sum),
            )
        };
        let proposal = |zxid| with_txn(PacketKind::PROPOSAL, zxid);
        let commit = |zxid| QuorumPacket::new(PacketKind::COMMIT, zxid);
        heard.on_packets(
            &[proposal(5), proposal(6), proposal(7)],
            WallTime::from_millis(10),
            &metrics,
        );
        assert_eq!(sums(&metrics), ((3, 21), (0, 0)));
        // The proposal of 4 arrived before this server was in sync, so its time is unknown.
        heard.on_packets(
            &[commit(Zxid(4)), commit(Zxid(5)), commit(Zxid(6))],
            WallTime::from_millis(13),
            &metrics,
        );
        assert_eq!(sums(&metrics), ((3, 21), (2, 20)));
        // The leader's clock is ahead.
        heard.on_packets(
            &[proposal(8), commit(Zxid(8))],
            WallTime::from_millis(1),
            &metrics,
        );
        assert_eq!(sums(&metrics), ((3, 21), (2, 20)));
        heard.on_packets(
            &[with_txn(PacketKind::INFORM, 9)],
            WallTime::from_millis(4),
            &metrics,
        );
        assert_eq!(sums(&metrics), ((3, 21), (3, 21)));
        assert_eq!(metrics.learner_proposal_received_count.get(), 4);
        assert_eq!(metrics.learner_commit_received_count.get(), 5);
        for zxid in 10..10_000 {
            heard.on_packets(&[proposal(zxid)], WallTime::from_millis(4), &metrics);
        }
        assert_eq!(heard.uncommitted.len(), UNCOMMITTED_MAX);
    }

    #[test]
    fn clock_skew_is_reported_once_a_minute() {
        let metrics = Metrics::default();
        let proposal = [with_txn(PacketKind::PROPOSAL, 5)];
        // Every proposal is created at time 3. `first` is the first arrival time, `told` the
        // expected skew.
        for (first, told) in [(4, None), (5003, Some(5000)), (-4997, Some(-5000))] {
            let mut heard = LeaderPacketMetrics::default();
            let first = WallTime::from_millis(first);
            let late = first + SKEW_MEASURED;
            assert_eq!(heard.on_packets(&proposal, first, &metrics), None);
            assert_eq!(
                heard.on_packets(&proposal, late - millis(1), &metrics),
                None
            );
            assert_eq!(heard.on_packets(&proposal, late, &metrics), told);
            assert_eq!(heard.on_packets(&proposal, late, &metrics), None);
        }
    }

    #[test]
    fn learner_queue_metrics_are_keyed_by_server_id() {
        let metrics = Metrics::default();
        let waits = LearnerQueueMetrics::new(ServerId(3), &metrics);
        waits.record_sent(1, Duration::ZERO);
        waits.record_sent(11, Duration::from_millis(7));
        let size = metrics.learner_handler_qp_size.of("3").totals();
        assert_eq!((size.count, size.min, size.max), (2, 0, 10));
        let time = metrics.learner_handler_qp_time_ms.of("3").totals();
        assert_eq!((time.count, time.max), (2, 7));
    }
}
