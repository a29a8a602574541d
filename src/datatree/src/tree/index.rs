//! The path index: sharded hash tables keyed by the hash of the full path. A lookup costs one hash
//! and one probe at any depth, and resizing a single small shard is quick.
//!
//! Entries are eight bytes and probing is linear. So even in a tree far larger than the CPU caches,
//! a lookup has only one cache miss here, which can be prefetched ([`PathIndex::preload`]).
//!
//! With `hashbrown` alone, a lookup could not be prefetched, and a resize would stall a request.

use std::hash::BuildHasher;

use base::hashing::QualityState;

use super::node::NodeId;

const TABLES: usize = 1024;

/// The hash of a path under this process's random seed.
#[derive(Clone, Copy, Default)]
pub(super) struct PathHash(u64);

impl PathHash {
    fn table(self) -> usize {
        self.0 as usize % TABLES
    }

    /// The only part of the hash that an entry stores. The rest selects the table.
    fn tag(self) -> u32 {
        (self.0 >> 32) as u32
    }
}

pub(super) struct PathIndex {
    seed: QualityState,
    tables: Box<[Table]>,
}

impl Default for PathIndex {
    fn default() -> Self {
        PathIndex {
            seed: QualityState::default(),
            tables: (0..TABLES).map(|_| Table::default()).collect(),
        }
    }
}

impl PathIndex {
    pub(super) fn hash(&self, path: impl AsRef<[u8]>) -> PathHash {
        PathHash(self.seed.hash_one(path.as_ref()))
    }

    /// Looks up a node by the hash of its path. `is_match` compares the exact path, because
    /// different paths may have the same hash.
    pub(super) fn find(
        &self,
        hash: PathHash,
        is_match: impl FnMut(NodeId) -> bool,
    ) -> Option<NodeId> {
        self.table(hash)
            .find(hash.tag(), is_match)
            .map(|(_, id)| id)
    }

    /// The node that [`PathIndex::find`] will most likely return. Does not read the node.
    pub(super) fn propose(&self, hash: PathHash) -> Option<NodeId> {
        self.find(hash, |_| true)
    }

    /// Prefetches the slot where probing starts.
    pub(super) fn preload(&self, hash: PathHash) -> u64 {
        let table = self.table(hash);
        let entry = table.entries.get(table.home(hash.tag()));
        entry.map_or(0, |entry| entry.0)
    }

    pub(super) fn insert(&mut self, hash: PathHash, id: NodeId) {
        self.tables[hash.table()].insert(IndexEntry::new(hash.tag(), id));
    }

    /// Adds an entry without the cache miss of [`PathIndex::insert`]. The index must have only such
    /// entries, and is unusable until [`PathIndex::place_appended`].
    pub(super) fn append(&mut self, hash: PathHash, id: NodeId) {
        self.tables[hash.table()].append(IndexEntry::new(hash.tag(), id));
    }

    /// Moves all entries to their slots. One table at a time fits into the CPU's cache.
    pub(super) fn place_appended(&mut self) {
        // In place, because the allocator would hold the old tables until all of them are freed.
        let mut appended = Vec::new();
        for table in &mut self.tables {
            table.entries[..table.used].clone_into(&mut appended);
            table.entries.fill(IndexEntry::EMPTY);
            appended.iter().for_each(|entry| table.place(*entry));
        }
    }

    pub(super) fn remove(&mut self, hash: PathHash, id: NodeId) {
        let table = &mut self.tables[hash.table()];
        match table.find(hash.tag(), |found| found == id) {
            Some((at, _)) => table.remove(at),
            None => panic!("a node that is in the tree is not in its index"),
        }
    }

    fn table(&self, hash: PathHash) -> &Table {
        &self.tables[hash.table()]
    }
}

/// One slot of a table. The upper 32 bits are the tag, the lower 32 bits the node id.
#[derive(Clone, Copy, PartialEq, Eq)]
struct IndexEntry(u64);

impl IndexEntry {
    const EMPTY: IndexEntry = IndexEntry::new(u32::MAX, NodeId::NONE);

    const fn new(tag: u32, id: NodeId) -> IndexEntry {
        IndexEntry(((tag as u64) << 32) | id.0 as u64)
    }

    fn tag(self) -> u32 {
        (self.0 >> 32) as u32
    }

    fn id(self) -> NodeId {
        NodeId(self.0 as u32)
    }
}

/// An open-addressing hash table: an entry is in its home slot or a later one, with no empty slot
/// in between. Home slots are ordered by tag, so a table can have any length, and resizing reads
/// and writes sequentially.
#[derive(Default)]
struct Table {
    entries: Box<[IndexEntry]>,
    used: usize,
}

/// Maximum load factor: 3/4.
const LOAD_FACTOR_MAX: (usize, usize) = (3, 4);
/// A table grows by only 25% to save memory, because all tables grow at about the same time.
const GROWTH: (usize, usize) = (5, 4);
const LENGTH_MIN: usize = 4;
/// A longer table shrinks to a load factor of 1/2 when the load factor falls below 1/3.
const SHRUNK_LENGTH_MIN: usize = 64;

impl Table {
    fn home(&self, tag: u32) -> usize {
        ((u64::from(tag) * self.entries.len() as u64) >> 32) as usize
    }

    fn next_slot(&self, at: usize) -> usize {
        match at + 1 {
            end if end == self.entries.len() => 0,
            next => next,
        }
    }

    /// The number of slots from `from` to `to`, wrapping around.
    fn distance(&self, from: usize, to: usize) -> usize {
        match to.checked_sub(from) {
            Some(distance) => distance,
            None => to + self.entries.len() - from,
        }
    }

    fn find(&self, tag: u32, mut is_match: impl FnMut(NodeId) -> bool) -> Option<(usize, NodeId)> {
        let mut at = self.home(tag);
        loop {
            // An empty table has no slots.
            let entry = *self.entries.get(at)?;
            if entry == IndexEntry::EMPTY {
                return None;
            }
            if entry.tag() == tag && is_match(entry.id()) {
                return Some((at, entry.id()));
            }
            at = self.next_slot(at);
        }
    }

    fn insert(&mut self, entry: IndexEntry) {
        if self.is_full() {
            self.resize(self.grown_length());
        }
        self.used += 1;
        self.place(entry);
    }

    fn place(&mut self, entry: IndexEntry) {
        let mut at = self.home(entry.tag());
        while self.entries[at] != IndexEntry::EMPTY {
            at = self.next_slot(at);
        }
        self.entries[at] = entry;
    }

    /// Stores the entry in the next slot, whatever its home.
    fn append(&mut self, entry: IndexEntry) {
        if self.is_full() {
            let mut entries = vec![IndexEntry::EMPTY; self.grown_length()];
            entries[..self.used].copy_from_slice(&self.entries[..self.used]);
            self.entries = entries.into_boxed_slice();
        }
        self.entries[self.used] = entry;
        self.used += 1;
    }

    fn is_full(&self) -> bool {
        (self.used + 1) * LOAD_FACTOR_MAX.1 > self.entries.len() * LOAD_FACTOR_MAX.0
    }

    fn grown_length(&self) -> usize {
        (self.entries.len() * GROWTH.0 / GROWTH.1).max(self.entries.len() + LENGTH_MIN)
    }

    fn resize(&mut self, length: usize) {
        let empty = vec![IndexEntry::EMPTY; length].into_boxed_slice();
        for entry in std::mem::replace(&mut self.entries, empty) {
            if entry != IndexEntry::EMPTY {
                self.place(entry);
            }
        }
    }

    /// Removes an entry by backward shifting: later entries move up, but never before their home
    /// slot.
    fn remove(&mut self, at: usize) {
        self.used -= 1;
        let mut hole = at;
        let mut next = self.next_slot(at);
        while self.entries[next] != IndexEntry::EMPTY {
            let home = self.home(self.entries[next].tag());
            if self.distance(home, next) >= self.distance(hole, next) {
                self.entries[hole] = self.entries[next];
                hole = next;
            }
            next = self.next_slot(next);
        }
        self.entries[hole] = IndexEntry::EMPTY;

        if self.entries.len() > SHRUNK_LENGTH_MIN.max(self.used * 3) {
            self.resize(SHRUNK_LENGTH_MIN.max(self.used * 2));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    /// Few distinct tags, to force collisions, and some at the very end, so that probing wraps
    /// around.
    fn tag() -> impl Strategy<Value = u32> {
        prop_oneof![
            (0..40u32).prop_map(|n| n << 26),
            (0..8u32).prop_map(|n| u32::MAX - n),
        ]
    }

    proptest! {
        #[test]
        fn a_table_holds_what_was_inserted_and_not_removed(
            steps in proptest::collection::vec((tag(), any::<bool>(), any::<prop::sample::Index>()), 1..300)
        ) {
            let mut table = Table::default();
            let mut expected = BTreeMap::new();
            for (n, (tag, inserts, which)) in steps.into_iter().enumerate() {
                if inserts || expected.is_empty() {
                    let id = NodeId(n as u32);
                    table.insert(IndexEntry::new(tag, id));
                    expected.insert(id, tag);
                } else {
                    let (&id, &tag) = expected.iter().nth(which.index(expected.len())).expect("not empty");
                    let (at, _) = table.find(tag, |found| found == id).expect("it was inserted");
                    table.remove(at);
                    expected.remove(&id);
                }
                prop_assert_eq!(table.used, expected.len());
                let in_use = table.entries.iter().filter(|entry| **entry != IndexEntry::EMPTY);
                prop_assert_eq!(in_use.count(), expected.len());
                for (&id, &tag) in &expected {
                    prop_assert!(table.find(tag, |found| found == id).is_some(), "{tag} {id:?}");
                }
                let others = |id: NodeId| !expected.contains_key(&id);
                for tag in [0, 1 << 26, u32::MAX] {
                    prop_assert!(table.find(tag, others).is_none());
                }
            }
        }
    }

    #[test]
    fn an_index_without_nodes_finds_nothing() {
        let index = PathIndex::default();
        let hash = index.hash("/a");
        assert_eq!(index.preload(hash), 0);
        assert!(index.propose(hash).is_none());
    }

    #[test]
    fn load_factor_stays_within_bounds() {
        let mut table = Table::default();
        for n in 0..10_000u32 {
            table.insert(IndexEntry::new(n.wrapping_mul(0x9e37_79b9), NodeId(n)));
            let length = table.entries.len();
            assert!(table.used * LOAD_FACTOR_MAX.1 <= length * LOAD_FACTOR_MAX.0);
            assert!(n < 100 || table.used * 2 > length);
        }
        for n in 0..10_000u32 {
            let found = table.find(n.wrapping_mul(0x9e37_79b9), |id| id == NodeId(n));
            table.remove(found.expect("it was inserted").0);
            assert!(table.entries.len() <= SHRUNK_LENGTH_MIN.max(table.used * 3));
        }
    }
}
