//! The proposals that a leader still needs in memory. Corresponds to Java's
//! `Leader.outstandingProposals` and `toBeApplied`.

use std::collections::VecDeque;

use base::ids::Zxid;

use super::pop_if;
use crate::Txn;

#[derive(Debug)]
pub(super) struct Proposals {
    /// Proposals of this epoch that are not yet both committed and locally durable, so they cannot
    /// be read from the log.
    kept: VecDeque<Txn>,
    kept_bytes: usize,
    last: Zxid,
    committed: Zxid,
}

impl Proposals {
    /// No proposals yet, after a history that ends at `history`.
    pub(super) fn after(history: Zxid) -> Proposals {
        Proposals {
            kept: VecDeque::new(),
            last: history,
            committed: history,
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

    pub(super) fn propose(&mut self, txns: &[Txn]) {
        let Some(last) = txns.last() else { return };
        assert!(txns[0].zxid > self.last, "proposals are in zxid order");
        self.last = last.zxid;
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
        for batch in batches {
            let txn = |counter| Txn {
                zxid: z(counter),
                bytes: vec![0; 10].into(),
            };
            let txns: Vec<Txn> = batch.clone().map(txn).collect();
            proposals.propose(&txns);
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
}
