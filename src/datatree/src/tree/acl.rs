//! Interned ACLs: each distinct ACL is stored once, under an id that nodes refer to. Corresponds to
//! Java's `ReferenceCountedACLCache`.

use std::hash::BuildHasher;
use std::sync::Arc;

use base::hashing::RandomState;
use hashbrown::HashTable;
use jute::Text;
use proto::{Acl, Id};

use super::size_class::allocated;
use crate::auth::{AclEntry, perm};

pub type AclList = Arc<[AclEntry]>;

pub fn to_wire(entry: &AclEntry) -> Acl<'_> {
    Acl {
        perms: entry.perms,
        id: Id {
            scheme: Text::from(&*entry.scheme),
            id: Text::from(&*entry.id),
        },
    }
}

pub fn from_wire(acl: &Acl<'_>) -> AclEntry {
    AclEntry::new(acl.perms, acl.id.scheme.or_empty(), acl.id.id.or_empty())
}

/// An entry is encoded as its permissions and two length-prefixed strings.
fn encoded_bytes(list: &AclList) -> u64 {
    let bytes = |entry: &AclEntry| 3 * size_of::<i32>() + entry.scheme.len() + entry.id.len();
    list.iter().map(bytes).sum::<usize>() as u64
}

struct Slot {
    list: AclList,
    nodes: u64,
}

/// An ACL id with the ACL's hash. Caching the hash keeps resizing cheap, which matters because
/// requests are blocked meanwhile.
struct HashedId {
    hash: u64,
    id: u32,
}

/// The distinct ACLs of a tree by id, each with a count of the nodes that use it. Id 0 is
/// `world:anyone` with all permissions, which nearly every node has. It is never removed.
pub(crate) struct AclTable {
    slots: Vec<Option<Slot>>,
    free: Vec<u32>,
    by_list: HashTable<HashedId>,
    seed: RandomState,
    /// Total encoded size of all ACLs.
    bytes: u64,
    memory_bytes: usize,
    /// High-water mark of an ACL's weight.
    pub(super) heaviest: usize,
    /// Ids whose ACL changed since the last checkpoint.
    pub(super) dirty: Vec<u32>,
    /// See `Tree::released_protected_acls`.
    pub(super) released_protected: u64,
}

pub const OPEN: u32 = 0;

impl Default for AclTable {
    fn default() -> Self {
        let open: AclList = Arc::from([AclEntry::world(perm::ALL)]);
        let mut table = AclTable {
            slots: vec![None],
            free: Vec::new(),
            by_list: HashTable::new(),
            seed: RandomState::default(),
            bytes: 0,
            memory_bytes: 0,
            heaviest: 0,
            dirty: Vec::new(),
            released_protected: 0,
        };

        table.put(OPEN, open, 1);
        table
    }
}

impl AclTable {
    pub(crate) fn get(&self, id: u32) -> &AclList {
        match self.find(id) {
            Some(list) => list,
            None => panic!("a node names ACL {id}, which is not in the table"),
        }
    }

    pub(crate) fn find(&self, id: u32) -> Option<&AclList> {
        Some(&self.slots.get(id as usize)?.as_ref()?.list)
    }

    pub(super) fn id_bound(&self) -> usize {
        self.slots.len()
    }

    pub(super) fn has_one_node(&self, id: u32) -> bool {
        matches!(self.slots.get(id as usize), Some(Some(slot)) if slot.nodes == 1)
    }

    /// Interns the ACL, increments the reference count and returns the id.
    pub(super) fn acquire(&mut self, list: AclList) -> u32 {
        if let Some(id) = self.id_of(&list) {
            self.acquire_id(id);
            return id;
        }

        let id = self.free.pop().unwrap_or_else(|| {
            self.slots.push(None);
            (self.slots.len() - 1) as u32
        });
        self.put(id, list, 1);
        self.dirty.push(id);
        id
    }

    pub(super) fn id_of(&self, list: &AclList) -> Option<u32> {
        if self.find(OPEN).is_some_and(|open| Arc::ptr_eq(open, list)) {
            return Some(OPEN);
        }
        let is_match = |known: &HashedId| self.find(known.id) == Some(list);
        let known = self.by_list.find(self.seed.hash_one(list), is_match)?;
        Some(known.id)
    }

    /// Stores an ACL under an unused id, with `nodes` as its reference count.
    fn put(&mut self, id: u32, list: AclList, nodes: u64) {
        let hash = self.seed.hash_one(&list);
        let known = HashedId { hash, id };
        self.by_list.insert_unique(hash, known, |known| known.hash);
        self.bytes += encoded_bytes(&list);
        self.memory_bytes += acl_bytes(&list);
        self.heaviest = self.heaviest.max(crate::auth::weight(&list));
        self.slots[id as usize] = Some(Slot { list, nodes });
    }

    /// Removes an ACL that is no longer referenced.
    fn drop_list(&mut self, id: u32) {
        if let Some(slot) = self.slots[id as usize].take() {
            self.bytes -= encoded_bytes(&slot.list);
            self.memory_bytes -= acl_bytes(&slot.list);
            let hash = self.seed.hash_one(&slot.list);
            if let Ok(known) = self.by_list.find_entry(hash, |known| known.id == id) {
                known.remove();
            }
            self.dirty.push(id);
        }
    }

    /// Increments the reference count of an id, and returns whether the id exists.
    pub(super) fn acquire_id(&mut self, id: u32) -> bool {
        let Some(Some(slot)) = self.slots.get_mut(id as usize) else {
            return false;
        };
        slot.nodes += 1;
        true
    }

    /// Decrements the reference count of an id, and frees the ACL with its last node.
    pub(super) fn release(&mut self, id: u32) {
        if id == OPEN {
            return;
        }
        let Some(Some(slot)) = self.slots.get_mut(id as usize) else {
            return;
        };

        assert!(slot.nodes > 0, "ACL {id} is released more often than taken");
        slot.nodes -= 1;
        if slot.nodes == 0 {
            let is_public = |entry: &AclEntry| entry.perms & perm::READ != 0 && entry.is_world();
            self.released_protected += u64::from(!slot.list.iter().any(is_public));
            self.drop_list(id);
            self.free.push(id);
        }
    }

    /// Adds an ACL loaded from disk. Call before loading the nodes that refer to it.
    pub(super) fn restore(&mut self, id: u32, list: AclList) {
        let index = id as usize;
        if id == OPEN {
            return;
        }
        while self.slots.len() <= index {
            self.slots.push(None);
        }
        self.put(id, list, 0);
    }

    /// Frees the ids that no node refers to. Call after all nodes are loaded.
    pub(super) fn finish_restore(&mut self) {
        for index in 1..self.slots.len() {
            if self.slots[index].as_ref().is_some_and(|s| s.nodes == 0) {
                self.drop_list(index as u32);
            }
            if self.slots[index].is_none() {
                self.free.push(index as u32);
            }
        }
    }

    /// All ACLs except id 0.
    pub(super) fn lists(&self) -> impl Iterator<Item = (u32, &AclList)> {
        let slots = self.slots.iter().enumerate().skip(1);
        slots.filter_map(|(id, slot)| slot.as_ref().map(|slot| (id as u32, &slot.list)))
    }

    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.memory_bytes
    }
}

/// An ACL's slot, index entry and reference counts.
const ACL_BYTES: usize = 80;

pub(super) fn acl_bytes(list: &AclList) -> usize {
    let strings = |entry: &AclEntry| allocated(entry.scheme.len()) + allocated(entry.id.len());
    ACL_BYTES + allocated(size_of_val(&**list)) + list.iter().map(strings).sum::<usize>()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list(user: &str) -> AclList {
        Arc::from([AclEntry::new(1, "digest", user)])
    }

    #[test]
    fn acl_id_is_stable_while_referenced() {
        let mut table = AclTable::default();
        let a = table.acquire(list("a"));
        let b = table.acquire(list("b"));
        assert_eq!((table.acquire(list("a")), table.by_list.len()), (a, 3));
        table.release(a);
        assert_eq!(table.acquire(list("a")), a);
        table.release(a);
        table.release(a);
        assert_eq!((table.find(a), table.by_list.len()), (None, 2));
        assert_eq!(table.acquire(list("c")), a);
        assert_eq!(table.acquire(list("b")), b);
    }

    /// If id 0 were reused for another ACL, nodes with that ACL would be open to everyone.
    #[test]
    fn open_acl_keeps_its_id_when_unreferenced() {
        let mut table = AclTable::default();
        let open = table.get(OPEN).clone();
        for _ in 0..3 {
            table.release(OPEN);
        }
        assert_ne!(table.acquire(list("a")), OPEN);
        assert_eq!(table.acquire(open), OPEN);
    }

    #[test]
    fn acl_stored_under_two_ids_is_freed_under_both() {
        let mut table = AclTable::default();
        table.restore(1, list("a"));
        table.restore(2, list("a"));
        assert!(table.acquire_id(2));
        table.finish_restore();
        assert_eq!(table.acquire(list("a")), 2);
        table.release(2);
        table.release(2);
        assert_eq!(table.by_list.len(), 1);
    }
}
