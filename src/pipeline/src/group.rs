//! Transactions that are written, proposed or applied together.

use base::ids::{ConnId, Zxid};
use base::locks::Mutex;
use base::time::WallTime;
use bytes::Bytes;
use proto::Txn;
use proto::quorum::SHARED_TXN_BYTES_MIN;
use proto::txn::TxnHeader;
use telemetry::metrics::DetailedSummary;

use crate::completion::Completion;

/// The size at which a group of proposals is closed. Admission bounds the groups that are prepared
/// here.
pub(crate) const GROUP_BYTES_MAX: usize = 32 << 20;
/// Limits on the number and the size of the groups that are kept for reuse.
const SPARE_GROUPS_MAX: usize = 8;
const SPARE_BYTES_MAX: usize = 1 << 20;

/// Consecutive transactions that are proposed, logged or applied together.
#[derive(Default)]
pub(crate) struct Group {
    /// The transactions, each with a four-byte length prefix.
    pub bytes: Vec<u8>,
    pub txns: Vec<GroupTxn>,
    /// The zxid of the last transaction.
    pub last: Zxid,
    /// Prepared on this server, as opposed to received from a leader.
    pub is_prepared: bool,
    pub source: GroupSource,
}

/// Where the transactions of a group came from.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum GroupSource {
    #[default]
    Nobody,
    One(ConnId),
    /// Several connections, a learner, or the server itself.
    Many,
}

impl GroupSource {
    /// Records that the group also has transactions from `other`.
    pub(crate) fn add(&mut self, other: GroupSource) {
        if *self == GroupSource::Nobody {
            *self = other;
        } else if *self != other {
            *self = GroupSource::Many;
        }
    }
}

/// The position of one transaction in its group's bytes, and who waits for the transaction.
pub(crate) struct GroupTxn {
    /// Offset of the transaction in the group's bytes, after the length prefix.
    pub start: usize,
    pub end: usize,
    pub completion: Completion,
}

impl Group {
    pub(crate) fn is_empty(&self) -> bool {
        self.txns.is_empty()
    }

    fn clear(&mut self) {
        self.bytes.clear();
        self.txns.clear();
        self.source = GroupSource::Nobody;
    }

    pub(crate) fn shrink_to_fit(&mut self) {
        self.bytes.shrink_to_fit();
        self.txns.shrink_to_fit();
    }

    /// The memory that the transactions take.
    pub(crate) fn memory_bytes(&self) -> usize {
        self.bytes.len() + size_of_val(self.txns.as_slice())
    }

    /// Appends the transactions of the next group, without their completions.
    pub(crate) fn extend_from(&mut self, next: &Group) {
        let offset = self.bytes.len();
        self.bytes.extend_from_slice(&next.bytes);
        self.txns.extend(next.txns.iter().map(|txn| GroupTxn {
            start: txn.start + offset,
            end: txn.end + offset,
            completion: Completion::default(),
        }));
        self.last = next.last;
        self.is_prepared = next.is_prepared;
    }

    /// Appends a transaction that was received from a leader or read from the log.
    pub(crate) fn push(&mut self, zxid: Zxid, txn: &[u8]) {
        self.bytes
            .extend_from_slice(&(txn.len() as u32).to_be_bytes());
        let start = self.bytes.len();
        self.bytes.extend_from_slice(txn);

        self.txns.push(GroupTxn {
            start,
            end: self.bytes.len(),
            completion: Completion::default(),
        });
        self.last = zxid;
        self.is_prepared = false;
    }

    /// Copies the transactions into the form in which they are proposed. If all are small, they
    /// share one buffer. Otherwise each gets its own.
    pub(crate) fn proposals(&self) -> Vec<Txn> {
        // A link that holds one large transaction must not keep the whole group in memory.
        let is_small = |txn: &GroupTxn| txn.end - txn.start < SHARED_TXN_BYTES_MIN;
        let are_small = self.txns.iter().all(is_small);
        let whole = are_small.then(|| Bytes::copy_from_slice(&self.bytes));

        let txns = self.txns.iter();
        txns.map(|txn| Txn {
            zxid: self.zxid_of(txn),
            bytes: match &whole {
                Some(whole) => whole.slice(txn.start..txn.end),
                None => Bytes::copy_from_slice(&self.bytes[txn.start..txn.end]),
            },
        })
        .collect()
    }

    /// Asserts that the group is not empty, and continues the history that ends at `previous`.
    #[track_caller]
    pub(crate) fn assert_follows(&self, previous: Zxid) {
        let first = self.zxid_of(self.txns.first().expect("stages pass on no empty group"));
        assert!(
            first.follows(previous),
            "a group begins with {first}, but follows {previous}"
        );
    }

    fn zxid_of(&self, txn: &GroupTxn) -> Zxid {
        let zxid = storage::group::zxid_of(&self.bytes[txn.start..]);
        zxid.expect("a transaction header contains a zxid")
    }

    /// Records the age of each transaction, from the timestamp in its header. Negative ages are due
    /// to clock skew between servers and are skipped.
    pub(crate) fn record_ages(&self, now: WallTime, summaries: &[&DetailedSummary]) {
        let made = |txn: &GroupTxn| TxnHeader::time_of(&self.bytes[txn.start..txn.end]);
        // Transactions of a burst share a timestamp.
        for together in self.txns.chunk_by(|one, next| made(one) == made(next)) {
            let age = together
                .first()
                .and_then(made)
                .map(|made| now.millis_since(made));
            if let Some(age) = age.filter(|age| *age >= 0) {
                let count = together.len() as u64;
                summaries.iter().for_each(|s| s.record_many(age, count));
            }
        }
    }

    /// Splits off the transactions up to `zxid`, if there are any.
    pub(crate) fn take_up_to(&mut self, zxid: Zxid) -> Option<Group> {
        let count = self.txns.partition_point(|txn| self.zxid_of(txn) <= zxid);
        let last_txn = self.txns.get(count.checked_sub(1)?)?;
        let last = self.zxid_of(last_txn);
        let end = last_txn.end;

        // Skip bytes that were split off earlier.
        let begin = self.txns.first()?.start;
        let moved = |txn: GroupTxn| GroupTxn {
            start: txn.start - begin,
            end: txn.end - begin,
            ..txn
        };
        Some(Group {
            bytes: self.bytes[begin..end].to_vec(),
            txns: self.txns.drain(..count).map(moved).collect(),
            last,
            is_prepared: self.is_prepared,
            ..Group::default()
        })
    }
}

/// The number of some transactions, and their size including length prefixes.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Totals {
    pub txns: usize,
    pub bytes: usize,
}

impl Totals {
    /// Adds up `txns`, which must be consecutive transactions of one group.
    pub(crate) fn of(txns: &[GroupTxn]) -> Totals {
        let ends = txns.first().zip(txns.last());
        Totals {
            txns: txns.len(),
            bytes: ends.map_or(0, |(first, last)| size_of::<u32>() + last.end - first.start),
        }
    }
}

/// Applied groups, kept to reuse their buffers.
#[derive(Default)]
pub(crate) struct GroupPool(Mutex<Vec<Group>>);

impl GroupPool {
    /// Empties a group and keeps its buffers, unless the pool is full or the group is large.
    pub(crate) fn put(&self, mut group: Group) {
        group.clear();
        let mut spare = self.0.lock();
        if spare.len() < SPARE_GROUPS_MAX && group.bytes.capacity() <= SPARE_BYTES_MAX {
            spare.push(group);
        }
    }

    pub(crate) fn take(&self) -> Group {
        self.0.lock().pop().unwrap_or_default()
    }
}
