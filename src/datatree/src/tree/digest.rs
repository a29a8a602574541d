//! A checksum of the whole tree: the sum of one CRC-32 per node, updated incrementally. Servers
//! that applied the same transactions have the same sum, and each transaction carries the sum
//! expected after applying it.
//!
//! Corresponds to Java's `DigestCalculator`, `AdHash` and the digest log of `DataTree`. Nodes under
//! "/zookeeper" are excluded, because each server updates quota usage there locally. ACLs are
//! excluded too.

use std::collections::VecDeque;

use base::ids::Zxid;
use crc32fast::Hasher;
use proto::StatPersisted;
use proto::txn::TxnDigest;

/// The only digest version in use.
pub const VERSION: i32 = 2;
const UNCOUNTED: &str = "/zookeeper/";

/// Whether the node at this path is included in the digest.
pub fn counts(path: &str) -> bool {
    !path.starts_with(UNCOUNTED)
}

/// A node's two CRCs: `body` covers path and data, and `whole` extends that with the stat fields.
/// `body` is cached because data may be large, while the stat changes with every child. Both are
/// zero for an excluded node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NodeDigest {
    body: u32,
    whole: u32,
}

impl NodeDigest {
    /// Computes the CRC of path and data. The root's path may be "" or "/".
    pub fn of_body(path: &str, data: Option<&[u8]>) -> NodeDigest {
        let path = if path == "/" { "" } else { path };
        Self::of_pieces([path.as_bytes(), data.unwrap_or_default(), b""])
    }

    /// Like `of_body`, with path and data given as three consecutive slices.
    pub(super) fn of_pieces(pieces: [&[u8]; 3]) -> NodeDigest {
        let mut hasher = Hasher::new();
        for piece in pieces {
            hasher.update(piece);
        }
        NodeDigest {
            body: hasher.finalize(),
            whole: 0,
        }
    }

    /// Returns the digest for the same path and data with these stat fields.
    pub fn with(self, stat: &StatPersisted) -> NodeDigest {
        let mut bytes = [0; 60];
        let longs = [
            stat.czxid.0,
            stat.mzxid.0,
            stat.pzxid.0,
            stat.ctime,
            stat.mtime,
        ];
        for (at, long) in longs.iter().enumerate() {
            bytes[at * 8..at * 8 + 8].copy_from_slice(&long.to_be_bytes());
        }
        bytes[40..44].copy_from_slice(&stat.version.to_be_bytes());
        bytes[44..48].copy_from_slice(&stat.cversion.to_be_bytes());
        bytes[48..52].copy_from_slice(&stat.aversion.to_be_bytes());
        bytes[52..].copy_from_slice(&stat.ephemeral_owner.to_be_bytes());

        let mut hasher = Hasher::new_with_initial(self.body);
        hasher.update(&bytes);
        NodeDigest {
            body: self.body,
            whole: hasher.finalize(),
        }
    }

    /// The node's contribution to the tree's sum.
    pub fn value(self) -> u64 {
        u64::from(self.whole)
    }
}

/// The digest is recorded when the zxid is a multiple of this.
const RECORDED_EVERY: i64 = 128;
const RECORDS_MAX: usize = 1024;

/// The tree's sum, a history of past sums, and the mismatch count.
#[derive(Debug, Default)]
pub struct TreeDigest {
    pub(super) sum: u64,
    records: VecDeque<(Zxid, u64)>,
    mismatches: u64,
    differs: bool,
}

impl TreeDigest {
    /// Adds the sum to the history, if this zxid is due. Call after a transaction is fully applied.
    pub(super) fn record(&mut self, zxid: Zxid) {
        if zxid.0 % RECORDED_EVERY == 0 {
            self.records.push_back((zxid, self.sum));
            if self.records.len() > RECORDS_MAX {
                self.records.pop_front();
            }
        }
    }

    /// Whether the sum equals a transaction's digest. A digest of another version cannot be
    /// compared, and is treated as a match.
    pub(super) fn agrees(&self, expected: TxnDigest) -> bool {
        expected.version != VERSION || expected.tree_digest as u64 == self.sum
    }

    /// Compares the sum with a transaction's digest. A mismatch indicates a bug, on this server or
    /// on the one that created the transaction. The mismatch alone cannot tell which, so the
    /// members of an ensemble compare their sums.
    pub(super) fn compare(&mut self, zxid: Zxid, expected: TxnDigest) {
        self.differs = !self.agrees(expected);
        if !self.differs {
            return;
        }

        if self.mismatches == 0 {
            tracing::error!(
                "the tree's digest after transaction {zxid} is {}, the transaction says {}: this server's tree \
                 differs from that of the server that made the transaction. Later differences are counted only.",
                self.sum as i64,
                expected.tree_digest
            );
        }
        self.mismatches += 1;
    }

    /// Recorded values, oldest first.
    pub fn records(&self) -> impl Iterator<Item = (Zxid, u64)> + '_ {
        self.records.iter().copied()
    }

    pub fn mismatches(&self) -> u64 {
        self.mismatches
    }

    /// Whether the latest comparison was a mismatch. A digest covers the whole tree, so a match
    /// outdates earlier ones.
    pub fn differs(&self) -> bool {
        self.differs
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn crc_covers_path_and_data_then_stat_fields() {
        let stat = StatPersisted {
            czxid: Zxid(1),
            mzxid: Zxid(2),
            pzxid: Zxid(3),
            ctime: 4,
            mtime: 5,
            version: 6,
            cversion: 7,
            aversion: 8,
            ephemeral_owner: 9,
        };
        let mut bytes = b"/ax".to_vec();
        for long in [1i64, 2, 3, 4, 5] {
            bytes.extend_from_slice(&long.to_be_bytes());
        }
        for int in [6i32, 7, 8] {
            bytes.extend_from_slice(&int.to_be_bytes());
        }
        bytes.extend_from_slice(&9i64.to_be_bytes());
        let digest = NodeDigest::of_body("/a", Some(b"x")).with(&stat);
        assert_eq!(digest.value(), u64::from(crc32fast::hash(&bytes)));
        assert_eq!(
            NodeDigest::of_body("/", None),
            NodeDigest::of_body("", Some(b""))
        );
    }

    #[test]
    fn digest_history_is_bounded() {
        let mut digest = TreeDigest::default();
        for zxid in 1..=128 * 1030 {
            digest.sum = zxid as u64 * 3;
            digest.record(Zxid(zxid));
        }
        assert_eq!(digest.records().count(), RECORDS_MAX);
        assert_eq!(digest.records().next(), Some((Zxid(128 * 7), 128 * 21)));
    }

    #[test]
    fn only_the_known_version_is_compared() {
        let mut digest = TreeDigest::default();
        let expected = |version, tree_digest| TxnDigest {
            version,
            tree_digest,
        };
        digest.compare(Zxid(1), expected(VERSION, 0));
        digest.compare(Zxid(2), expected(1, 5));
        assert_eq!(digest.mismatches(), 0);
        digest.compare(Zxid(3), expected(VERSION, 5));
        digest.compare(Zxid(4), expected(VERSION, 5));
        assert_eq!(digest.mismatches(), 2);
        assert!(digest.differs());
        digest.compare(Zxid(5), expected(VERSION, 0));
        assert!(!digest.differs());
    }
}
