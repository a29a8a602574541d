//! The proposals that a leader still needs in memory, and how far its followers lag.
//!
//! Works on batches for efficiency: an ACK covers everything up to a zxid, and times are tracked per batch.
//! Corresponds to Java's `Leader.outstandingProposals`, `toBeApplied` and `SyncLimitCheck`.

use std::collections::VecDeque;

use base::ids::Zxid;

use super::pop_if;
use crate::{Timestamp, Txn};

#[derive(Debug)]
pub(super) struct Proposals {
    /// Proposals of this epoch that are not yet both committed and locally durable, so they cannot be read from the
    /// log.
    kept: VecDeque<Txn>,
    kept_bytes: usize,
    last: Zxid,
    committed: Zxid,
    /// Batches that some follower may not have acknowledged.
    batches: VecDeque<Batch>,
}

#[derive(Clone, Copy, Debug)]
struct Batch {
    last: Zxid,
    at: Timestamp,
}

impl Proposals {
    /// No proposals yet, after a history that ends at `history`.
    pub(super) fn after(history: Zxid) -> Proposals {
        Proposals {
            kept: VecDeque::new(),
            last: history,
            committed: history,
            batches: VecDeque::new(),
            kept_bytes: 0,
        }
    }

    pub(super) fn last(&self) -> Zxid {
        self.last
    }

    pub(super) fn committed(&self) -> Zxid {
        self.committed
    }

    /// The size of the proposals that are in memory.
    pub(super) fn bytes(&self) -> usize {
        self.kept_bytes
    }

    pub(super) fn propose(&mut self, now: Timestamp, txns: &[Txn]) {
        let Some(last) = txns.last() else { return };
        assert!(txns[0].zxid > self.last, "proposals are in zxid order");
        self.last = last.zxid;
        self.batches.push_back(Batch {
            last: last.zxid,
            at: now,
        });
        self.kept_bytes += txns.iter().map(|txn| txn.bytes.len()).sum::<usize>();
        self.kept.extend(txns.iter().cloned());
    }

    pub(super) fn commit(&mut self, to: Zxid) {
        assert!(to <= self.last, "{to} is committed and was not proposed");
        self.committed = to;
    }

    /// The in-memory proposals in (after, up_to].
    pub(super) fn between(&self, after: Zxid, up_to: Zxid) -> impl Iterator<Item = &Txn> {
        let index = |zxid: Zxid| self.kept.partition_point(|txn| txn.zxid <= zxid);
        let first = index(after);
        self.kept.range(first..index(up_to).max(first))
    }

    /// Drops what is committed and durable, because it can be read from the log.
    pub(super) fn forget(&mut self, durable: Zxid) {
        let end = self.committed.min(durable);
        while let Some(txn) = pop_if(&mut self.kept, |txn| txn.zxid <= end) {
            self.kept_bytes -= txn.bytes.len();
        }
    }

    /// Every follower has acknowledged everything up to here.
    pub(super) fn acked_by_all(&mut self, zxid: Zxid) {
        while pop_if(&mut self.batches, |batch| batch.last <= zxid).is_some() {}
    }

    /// When the oldest batch that `acked` does not fully cover was proposed.
    pub(super) fn waits_since(&self, acked: Zxid) -> Option<Timestamp> {
        let first = self.batches.partition_point(|batch| batch.last <= acked);
        self.batches.get(first).map(|batch| batch.at)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use base::ids::Epoch;

    use super::*;

    fn z(counter: u32) -> Zxid {
        Zxid::new(Epoch(3), counter)
    }

    fn proposed(batches: &[std::ops::RangeInclusive<u32>]) -> Proposals {
        let mut proposals = Proposals::after(Zxid::new(Epoch(2), 9));
        for (at, batch) in batches.iter().enumerate() {
            let txn = |counter| Txn {
                zxid: z(counter),
                bytes: vec![0; 10].into(),
            };
            let txns: Vec<Txn> = batch.clone().map(txn).collect();
            proposals.propose(Timestamp(at as u64), &txns);
        }
        proposals
    }

    #[test]
    fn proposals_are_kept_until_committed_and_durable() {
        let mut proposals = proposed(&[1..=3, 4..=4]);
        let between = |proposals: &Proposals, after, up_to| {
            let txns = proposals.between(after, up_to);
            txns.map(|txn| txn.zxid.counter()).collect::<Vec<u32>>()
        };
        assert_eq!(
            between(&proposals, Zxid::new(Epoch(2), 9), z(9)),
            [1, 2, 3, 4]
        );
        assert_eq!(between(&proposals, z(1), z(3)), [2, 3]);
        assert!(between(&proposals, z(3), z(1)).is_empty());
        proposals.commit(z(3));
        proposals.forget(z(2));
        assert_eq!(between(&proposals, z(0), z(9)), [3, 4]);
        assert_eq!(proposals.bytes(), 20);
        proposals.forget(z(4));
        assert_eq!(between(&proposals, z(0), z(9)), [4]);
    }

    #[test]
    fn lag_is_measured_per_batch() {
        let mut proposals = proposed(&[1..=3, 4..=4, 5..=6]);
        assert_eq!(proposals.waits_since(z(0)), Some(Timestamp(0)));
        assert_eq!(proposals.waits_since(z(2)), Some(Timestamp(0)));
        assert_eq!(proposals.waits_since(z(3)), Some(Timestamp(1)));
        assert_eq!(proposals.waits_since(z(6)), None);
        proposals.acked_by_all(z(4));
        assert_eq!(proposals.waits_since(z(4)), Some(Timestamp(2)));
        proposals.acked_by_all(z(6));
    }
}
