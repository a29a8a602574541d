//! Buffers a checkpoint's changes in memory, one batch at a time, and sorts them by key.

use std::cmp::Reverse;

use base::ids::{SessionId, Zxid};
use datatree::tree::stored::StoredNode;

use super::record;

/// Key prefixes. Order matters: startup reads ACLs, then sessions, then nodes.
pub(super) const MARKER: &[u8] = &[0];
pub(super) const ACL: u8 = 1;
pub(super) const SESSION: u8 = 2;
pub(super) const NODE: u8 = 3;

/// Upper bound on the encoded size of most nodes, including the path.
const NODE_BYTES: usize = 2 << 10;
const PAGE_BYTES: usize = 4 << 10;

/// A subset of the changes up to one zxid.
#[derive(Default)]
pub struct CheckpointBatch {
    zxid: Zxid,
    /// Keys and values, concatenated.
    bytes: Vec<u8>,
    /// Length of the prefix of `bytes` whose pages are already faulted in.
    resident: usize,
    /// The size of the last node that [`CheckpointBatch::try_put_node`] has refused.
    refused_bytes: usize,
    changes: Vec<KeyChange>,
}

struct KeyChange {
    start: usize,
    key_end: usize,
    /// `None` for a delete.
    end: Option<usize>,
    /// Eight bytes of the key, cached for sorting.
    word: u64,
}

impl CheckpointBatch {
    /// Creates a batch for the checkpoint that advances the state to `zxid`.
    pub fn new(zxid: Zxid) -> Self {
        Self {
            zxid,
            ..Self::default()
        }
    }

    /// Clears the batch for reuse by another checkpoint, keeping the allocations.
    pub fn renew(&mut self, zxid: Zxid) {
        self.clear();
        self.zxid = zxid;
    }

    /// Reserves and pre-faults memory for `nodes` more nodes of a usual size, and at least for the
    /// node that was last refused. When the buffer grows, it is sized for a table of `table_bytes`.
    pub fn preallocate(&mut self, nodes: usize, table_bytes: usize) {
        self.changes.reserve(nodes);
        let len = self.bytes.len();
        let wanted = std::mem::take(&mut self.refused_bytes).max(nodes * NODE_BYTES);
        if self.bytes.capacity() - len < wanted {
            let more = wanted + table_bytes.saturating_sub(len);
            self.bytes.reserve_exact(more);
            self.resident = len;
        }

        let from = self.resident.max(len);
        let to = len + wanted;
        for place in (from..to).step_by(PAGE_BYTES) {
            self.bytes.spare_capacity_mut()[place - len].write(0);
        }
        self.resident = from.max(to);
    }

    #[cfg(test)]
    pub(crate) fn capacity(&self) -> (usize, usize) {
        (self.bytes.capacity(), self.changes.capacity())
    }

    pub fn zxid(&self) -> Zxid {
        self.zxid
    }

    pub fn len(&self) -> usize {
        self.changes.len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub fn size_bytes(&self) -> usize {
        self.bytes.len()
    }

    pub fn memory_bytes(&self) -> usize {
        self.bytes.capacity() + self.changes.capacity() * size_of::<KeyChange>()
    }

    /// Adds a node if that needs no more than the preallocated memory. This keeps reallocation and
    /// page faults out of the tree's lock. After `false`, release the lock, preallocate, and retry.
    pub fn try_put_node(&mut self, path: &str, node: &StoredNode<'_>) -> bool {
        let key_bytes = size_of_val(&NODE) + path.len();
        let bytes = key_bytes + record::FIELD_BYTES_MAX + node.data.map_or(0, <[u8]>::len);
        let fits = self.bytes.len() + bytes <= self.resident
            && self.changes.len() < self.changes.capacity();

        if fits {
            self.put_node(path, node);
        } else {
            self.refused_bytes = bytes;
        }
        fits
    }

    pub fn put_node(&mut self, path: &str, node: &StoredNode<'_>) {
        self.put(NODE, path.as_bytes(), |value| record::encode(node, value));
    }

    pub fn delete_node(&mut self, path: &str) {
        self.delete(NODE, path.as_bytes());
    }

    pub fn put_session(&mut self, id: SessionId, timeout_ms: i32) {
        let value = timeout_ms.to_be_bytes();
        self.put(SESSION, &id.0.to_be_bytes(), |v| {
            v.extend_from_slice(&value)
        });
    }

    pub fn delete_session(&mut self, id: SessionId) {
        self.delete(SESSION, &id.0.to_be_bytes());
    }

    pub fn put_acl(&mut self, id: u32, bytes: &[u8]) {
        self.put(ACL, &id.to_be_bytes(), |v| v.extend_from_slice(bytes));
    }

    pub fn delete_acl(&mut self, id: u32) {
        self.delete(ACL, &id.to_be_bytes());
    }

    /// Appends a key like a delete, and then turns that change into a put by appending the value.
    fn put(&mut self, kind: u8, key: &[u8], encode: impl FnOnce(&mut Vec<u8>)) {
        self.delete(kind, key);
        encode(&mut self.bytes);
        if let Some(change) = self.changes.last_mut() {
            change.end = Some(self.bytes.len());
        }
    }

    fn delete(&mut self, kind: u8, key: &[u8]) {
        let start = self.bytes.len();
        self.bytes.push(kind);
        self.bytes.extend_from_slice(key);
        self.changes.push(KeyChange {
            start,
            key_end: self.bytes.len(),
            end: None,
            word: 0,
        });
    }

    pub(super) fn clear(&mut self) {
        self.bytes.clear();
        self.changes.clear();
    }

    /// Sorts by key and keeps only the last change per key.
    pub(super) fn sort(&mut self) {
        sort_from_depth(0, &mut self.changes, &self.bytes);
        let key = |change: &KeyChange| &self.bytes[change.start..change.key_end];
        // Equal keys have equal words, and comparing those causes no cache miss.
        self.changes
            .dedup_by(|b, a| a.word == b.word && key(a) == key(b));
    }

    /// Iterates over keys and values. A delete has no value.
    pub(super) fn changes(&self) -> impl Iterator<Item = (&[u8], Option<&[u8]>)> {
        self.changes.iter().map(|change| {
            let key = &self.bytes[change.start..change.key_end];
            (key, change.end.map(|end| &self.bytes[change.key_end..end]))
        })
    }
}

const WORD_BYTES: usize = size_of::<u64>();
/// Smaller slices are sorted by comparing whole keys.
const SORTED_BY_WORDS_MIN: usize = 32;
/// Keys with a common prefix this long are also sorted by comparing whole keys.
const DEPTH_MAX: usize = 1 << 10;

/// Sorts changes whose keys share the first `depth` bytes. For equal keys, the later change comes
/// first.
///
/// Keys are paths with long common prefixes, scattered in memory. So the sort loads one word of
/// each key at a time, and reads further only for keys that tie on that word.
fn sort_from_depth(depth: usize, changes: &mut [KeyChange], bytes: &[u8]) {
    let rest = |change: &KeyChange| &bytes[change.start + depth..change.key_end];
    if changes.len() < SORTED_BY_WORDS_MIN || depth >= DEPTH_MAX {
        let order =
            |a: &KeyChange, b: &KeyChange| rest(a).cmp(rest(b)).then_with(|| b.start.cmp(&a.start));
        changes.sort_unstable_by(order);
        return;
    }

    for change in changes.iter_mut() {
        change.word = first_word(rest(change));
    }

    // If two keys tie on a zero-padded word, the shorter key is a prefix of the other.
    let len = |change: &KeyChange| change.key_end - change.start - depth;
    let known = |change: &KeyChange| (change.word, len(change).min(WORD_BYTES));
    changes.sort_unstable_by_key(known);

    for alike in changes.chunk_by_mut(|a, b| known(a) == known(b)) {
        if known(&alike[0]).1 == WORD_BYTES {
            sort_from_depth(depth + WORD_BYTES, alike, bytes);
        } else {
            alike.sort_unstable_by_key(|change| Reverse(change.start));
        }
    }
}

/// The first eight bytes, zero-padded, as an integer with the same sort order.
fn first_word(bytes: &[u8]) -> u64 {
    let padded = || std::array::from_fn(|at| bytes.get(at).copied().unwrap_or(0));
    u64::from_be_bytes(bytes.first_chunk().copied().unwrap_or_else(padded))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    /// Keys that share prefixes, are prefixes of one another, and contain zero bytes.
    fn key() -> impl Strategy<Value = Vec<u8>> {
        let piece = prop_oneof![
            Just(b"/a-long-part-of-a-path".to_vec()),
            Just(b"/a".to_vec()),
            Just(vec![0]),
            any::<u8>().prop_map(|byte| vec![byte]),
        ];
        proptest::collection::vec(piece, 0..6).prop_map(|pieces| pieces.concat())
    }

    proptest! {
        #[test]
        fn sort_keeps_last_change_per_key(
            changes in proptest::collection::vec((key(), any::<Option<u8>>()), 0..300)
        ) {
            let mut batch = CheckpointBatch::new(Zxid(1));
            let mut expected = BTreeMap::new();
            for (key, value) in &changes {
                match value {
                    Some(value) => batch.put(NODE, key, |out| out.push(*value)),
                    None => batch.delete(NODE, key),
                }
                let key = [&[NODE], &key[..]].concat();
                expected.insert(key, value.map(|value| vec![value]));
            }
            batch.sort();
            let sorted = batch.changes();
            let sorted: Vec<_> = sorted.map(|(k, v)| (k.to_vec(), v.map(<[u8]>::to_vec))).collect();
            prop_assert_eq!(sorted, expected.into_iter().collect::<Vec<_>>());
        }
    }

    #[test]
    fn sort_handles_prefixes_longer_than_depth_max() {
        let long = "x".repeat(2 * DEPTH_MAX);
        let mut batch = CheckpointBatch::new(Zxid(1));
        for n in (0..100).rev() {
            batch.delete_node(&format!("{long}{n:02}"));
        }
        batch.sort();
        let last = |key: &[u8]| String::from_utf8_lossy(&key[key.len() - 2..]).into_owned();
        let found: Vec<_> = batch.changes().map(|(key, _)| last(key)).collect();
        let expected: Vec<_> = (0..100).map(|n| format!("{n:02}")).collect();
        assert_eq!(found, expected);
    }
}
