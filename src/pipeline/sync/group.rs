//! Transactions that are written, proposed and applied together.

use std::sync::Arc;

use base::ids::{ConnId, LinkId, Zxid};
use base::metrics::DetailedSummary;
use bytes::Bytes;
use proto::Txn;
use proto::txn::TxnHeader;

use crate::connection::client::Client;
use crate::flow::admission::Held;

/// Transactions that share one log write and one fsync.
#[derive(Default)]
pub struct Group {
    /// The transactions, each with a four-byte length prefix.
    pub bytes: Vec<u8>,
    pub txns: Vec<Queued>,
    pub last: Zxid,
    /// Prepared on this server, as opposed to received from a leader.
    pub is_prepared: bool,
    pub brought_by: GroupSource,
}

/// Where the transactions of a group came from.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum GroupSource {
    #[default]
    Nobody,
    One(ConnId),
    /// A learner, on behalf of its clients.
    Link(LinkId),
    Many,
}

impl GroupSource {
    pub fn add(&mut self, other: GroupSource) {
        if *self == GroupSource::Nobody {
            *self = other;
        } else if *self != other {
            *self = GroupSource::Many;
        }
    }
}

pub struct Queued {
    /// Offset of the transaction in the group's bytes, after the length prefix.
    pub start: usize,
    pub end: usize,
    pub origin: Option<Arc<Client>>,
    pub(crate) held: Held,
}

impl Group {
    pub fn is_empty(&self) -> bool {
        self.txns.is_empty()
    }

    /// Size of the transactions, including length prefixes. Excludes transactions that were split off.
    pub fn txn_bytes(&self) -> usize {
        let ends = self.txns.first().zip(self.txns.last());
        ends.map_or(0, |(first, last)| size_of::<u32>() + last.end - first.start)
    }

    pub fn clear(&mut self) {
        self.bytes.clear();
        self.txns.clear();
        self.brought_by = GroupSource::Nobody;
    }

    /// Appends the next group, so that both are written together.
    pub fn absorb(&mut self, next: Group) {
        let offset = self.bytes.len();
        self.bytes.extend_from_slice(&next.bytes);
        self.txns.extend(next.txns.into_iter().map(|txn| Queued {
            start: txn.start + offset,
            end: txn.end + offset,
            ..txn
        }));
        self.last = next.last;
    }

    /// Appends a transaction that was received from a leader or read from the log.
    pub fn push(&mut self, zxid: Zxid, txn: &[u8]) {
        self.bytes
            .extend_from_slice(&(txn.len() as u32).to_be_bytes());
        let start = self.bytes.len();
        self.bytes.extend_from_slice(txn);
        self.txns.push(Queued {
            start,
            end: self.bytes.len(),
            origin: None,
            held: None,
        });
        self.last = zxid;
        self.is_prepared = false;
    }

    /// The transactions in the form in which they are proposed.
    pub fn proposals(&self) -> Vec<Txn> {
        let bytes = Bytes::copy_from_slice(&self.bytes);
        let txns = self.txns.iter();
        txns.map(|txn| Txn {
            zxid: self.zxid_of(txn),
            bytes: bytes.slice(txn.start..txn.end),
        })
        .collect()
    }

    fn zxid_of(&self, txn: &Queued) -> Zxid {
        let at = txn.start + ZXID_AT;
        let bytes = self.bytes[at..]
            .first_chunk()
            .expect("a transaction header contains a zxid");
        Zxid(i64::from_be_bytes(*bytes))
    }

    /// Records the age of each transaction, from the timestamp in its header. Negative ages are due to clock skew
    /// between servers and are skipped.
    pub fn record_ages(&self, now: i64, summaries: &[&DetailedSummary]) {
        let made = |txn: &Queued| TxnHeader::time_of(&self.bytes[txn.start..txn.end]);
        // Transactions of a burst share a timestamp.
        for together in self.txns.chunk_by(|one, next| made(one) == made(next)) {
            let age = together.first().and_then(made).map(|made| now - made);
            if let Some(age) = age.filter(|age| *age >= 0) {
                let count = together.len() as u64;
                summaries.iter().for_each(|s| s.record_many(age, count));
            }
        }
    }

    /// Splits off the transactions up to `zxid`, if there are any.
    pub fn take_up_to(&mut self, zxid: Zxid) -> Option<Group> {
        let count = self.txns.partition_point(|txn| self.zxid_of(txn) <= zxid);
        let (last, end) = {
            let last = self.txns.get(count.checked_sub(1)?)?;
            (self.zxid_of(last), last.end)
        };
        // Skip bytes that were split off earlier.
        let begin = self.txns.first()?.start;
        let moved = |txn: Queued| Queued {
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

/// Offset of the zxid in a transaction, after the session id and the cxid.
const ZXID_AT: usize = 12;
