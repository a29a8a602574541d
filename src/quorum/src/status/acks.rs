//! Measures each member's ACK latency. One proposal in `leader.ackLoggingFrequency` is sampled,
//! from creation until the member's ACK.
//!
//! Must not know how ACKs are transported or used. Corresponds to the metric in Java's
//! `Leader.processAck`, but also counts ACKs that arrive after the quorum, because the slow members
//! are the interesting ones.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use base::ids::{LinkId, ServerId, Zxid};
use base::time::WallTime;
use proto::txn::TxnHeader;
use telemetry::metrics::{DetailedSummary, Metrics};
use zab::Txn;

/// Sampled proposals that are retained. A member that lags further behind misses some samples.
const SAMPLES_MAX: usize = 1024;

/// A leader's sampled proposals, and how far each member has acknowledged them.
pub(crate) struct Acks {
    /// The sampling interval in zxids. `None`: sampling is off.
    every: Option<i64>,
    /// The zxid and creation time of each sample, by the leader's clock.
    proposed: VecDeque<(Zxid, WallTime)>,
    learners: HashMap<LinkId, Acknowledger>,
    own: Acknowledger,
}

struct Acknowledger {
    /// The member's last acknowledged zxid. `None` until the member has caught up with everything
    /// proposed before joining; nothing is measured until then.
    acked: Option<Zxid>,
    latency: Arc<DetailedSummary>,
}

impl Acks {
    pub(crate) fn new(frequency: i32, leader: ServerId, metrics: &Metrics) -> Acks {
        Acks {
            every: Some(i64::from(frequency)).filter(|every| *every > 0),
            proposed: VecDeque::new(),
            learners: HashMap::new(),
            own: Acknowledger {
                acked: Some(Zxid::ZERO),
                ..Acknowledger::new(leader, metrics)
            },
        }
    }

    /// Samples the transactions whose zxid is a multiple of the sampling interval.
    pub(crate) fn on_proposed(&mut self, txns: &[Txn]) {
        let (Some(every), Some(first)) = (self.every, txns.first()) else {
            return;
        };

        // Zxids are consecutive, so the indexes to sample follow from the first zxid.
        let skipped = (-first.zxid.0).rem_euclid(every);
        for txn in txns.iter().skip(skipped as usize).step_by(every as usize) {
            if let Some(time) = TxnHeader::time_of(&txn.bytes) {
                self.proposed.push_back((txn.zxid, time));
            }
        }

        let surplus = self.proposed.len().saturating_sub(SAMPLES_MAX);
        self.proposed.drain(..surplus);
    }

    pub(crate) fn on_greeted(&mut self, link: LinkId, server: ServerId, metrics: &Metrics) {
        let learner = Acknowledger::new(server, metrics);
        self.learners.insert(link, learner);
    }

    pub(crate) fn on_left(&mut self, link: LinkId) {
        self.learners.remove(&link);
    }

    /// Records that a learner has acknowledged everything up to `zxid`. `now` reads the wall clock,
    /// and is called only if a sample is recorded.
    pub(crate) fn on_ack(&mut self, link: LinkId, zxid: Zxid, now: impl FnOnce() -> WallTime) {
        let Some(learner) = self.learners.get_mut(&link) else {
            return;
        };
        match zxid.counter() {
            // The ACK of NEWLEADER: the learner has caught up.
            0 => {
                let last = self.proposed.back().map(|(zxid, _)| *zxid);
                learner.acked.get_or_insert(last.unwrap_or(Zxid::ZERO));
            }
            _ => learner.record_ack(zxid, &self.proposed, now),
        }
    }

    /// Records the leader's own ACK: everything up to `zxid` is durable on this server.
    pub(crate) fn on_durable(&mut self, zxid: Zxid, now: impl FnOnce() -> WallTime) {
        self.own.record_ack(zxid, &self.proposed, now);
    }
}

impl Acknowledger {
    fn new(server: ServerId, metrics: &Metrics) -> Acknowledger {
        Acknowledger {
            acked: None,
            latency: metrics.ack_latency.of(&server.to_string()),
        }
    }

    /// Records the latency of each sample that this ACK newly covers: those after the member's
    /// previous ACK, up to `zxid`.
    fn record_ack(
        &mut self,
        zxid: Zxid,
        proposed: &VecDeque<(Zxid, WallTime)>,
        now: impl FnOnce() -> WallTime,
    ) {
        let Some(acked) = self.acked.filter(|acked| *acked < zxid) else {
            return;
        };
        self.acked = Some(zxid);

        if proposed.back().is_none_or(|(last, _)| *last <= acked) {
            return;
        }

        let behind = |of: Zxid| proposed.partition_point(|(zxid, _)| *zxid <= of);
        let reached = proposed.range(behind(acked)..behind(zxid));
        if reached.len() > 0 {
            let now = now();
            // Skip negative latencies, which mean that the clock was set back.
            let latencies = reached
                .map(|(_, made)| now.millis_since(*made))
                .filter(|ms| *ms >= 0);
            latencies.for_each(|ms| self.latency.record(ms));
        }
    }
}

#[cfg(test)]
mod tests {
    use base::ids::Epoch;

    use super::*;
    use crate::tests::txn;

    fn z(counter: u32) -> Zxid {
        Zxid::new(Epoch(1), counter)
    }

    /// Proposals with these counters, all created at time 3 (see `txn`).
    fn proposals(counters: std::ops::RangeInclusive<u32>) -> Vec<Txn> {
        let made = |counter| Txn {
            zxid: z(counter),
            bytes: txn(z(counter).0).into(),
        };
        counters.map(made).collect()
    }

    fn at(ms: i64) -> impl FnOnce() -> WallTime {
        move || WallTime::from_millis(ms)
    }

    fn rig(frequency: i32) -> (Metrics, Acks) {
        let metrics = Metrics::default();
        let mut acks = Acks::new(frequency, ServerId(1), &metrics);
        acks.on_greeted(LinkId(7), ServerId(2), &metrics);
        (metrics, acks)
    }

    /// The count and sum of the recorded latencies.
    fn measured(metrics: &Metrics, id: &str) -> (u64, i64) {
        let totals = metrics.ack_latency.of(id).totals();
        (totals.count, totals.sum)
    }

    #[test]
    fn every_nth_proposal_is_sampled_for_each_member() {
        let (metrics, mut acks) = rig(10);
        acks.on_ack(LinkId(7), z(0), at(0));
        // 0x1_0000_0000 is 4294967296. As in Java, the sampled zxids are those that end in a zero
        // in decimal.
        acks.on_proposed(&proposals(1..=12));
        acks.on_proposed(&proposals(13..=30));
        acks.on_durable(z(3), || panic!("nothing that is measured"));
        acks.on_durable(z(4), at(5));
        assert_eq!(measured(&metrics, "1"), (1, 2));
        acks.on_durable(z(30), at(13));
        assert_eq!(measured(&metrics, "1"), (3, 22));
        acks.on_ack(LinkId(7), z(24), at(103));
        assert_eq!(measured(&metrics, "2"), (3, 300));
        acks.on_ack(LinkId(7), z(24), || panic!("not once more"));
    }

    #[test]
    fn proposals_before_a_learner_joined_are_not_measured() {
        let (metrics, mut acks) = rig(1);
        acks.on_proposed(&proposals(1..=5));
        acks.on_ack(LinkId(7), z(4), || panic!("it has not come so far"));
        acks.on_ack(LinkId(7), z(0), at(0));
        acks.on_ack(LinkId(7), z(5), || panic!("that was before"));
        acks.on_proposed(&proposals(6..=6));
        acks.on_ack(LinkId(7), z(6), at(4));
        assert_eq!(measured(&metrics, "2"), (1, 1));
        acks.on_left(LinkId(7));
        acks.on_proposed(&proposals(7..=7));
        acks.on_ack(LinkId(7), z(7), || panic!("it is gone"));
    }

    #[test]
    fn samples_are_bounded_and_can_be_disabled() {
        let (_, mut acks) = rig(1);
        for first in (0..5).map(|hundreds| hundreds * 1000 + 1) {
            acks.on_proposed(&proposals(first..=first + 999));
        }
        assert_eq!(acks.proposed.len(), SAMPLES_MAX);
        let (_, mut off) = rig(0);
        off.on_proposed(&proposals(1..=100));
        assert!(off.proposed.is_empty());
        let (metrics, mut back) = rig(1);
        back.on_proposed(&proposals(1..=1));
        back.on_durable(z(1), at(0));
        assert_eq!(measured(&metrics, "1"), (0, 0), "a clock that was set back");
    }
}
