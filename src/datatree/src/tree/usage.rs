//! Counts the tree's memory, and charges the count to the server's budget.
//!
//! The content (znodes, ACLs, sessions) is counted in the same way on every member, so a leader
//! can tell whether a write fits on its followers. The overhead depends on this server's
//! history: free slots of the slab, and what is held for checkpoints.

use base::memory::Account;

use super::Tree;
use super::acl::{AclList, acl_bytes};
use super::node::{Dir, Kind, Node};
use super::size_class::allocated;

/// A znode's slot in the slab, and its entry in the path index at the average load factor. Both may
/// outlive the znode, and are then reused.
const SLOT_BYTES: usize = size_of::<Node>() + 12;
/// An entry in the set of a session's ephemerals, of containers or of TTL znodes.
const SET_ENTRY_BYTES: usize = 10;
/// A global session here, in the session tracker and in its expiry bucket, with an empty set of
/// ephemerals.
const SESSION_BYTES: usize = 256;

/// The memory of a znode without children, excluding its ACL. The name counts a second time, with a
/// length prefix, because any read may cache the parent's child list.
#[inline]
pub(crate) fn node_bytes(name_len: usize, data_len: usize, kind: Kind) -> usize {
    let in_set = usize::from(kind != Kind::Persistent) * SET_ENTRY_BYTES;
    SLOT_BYTES + allocated(name_len + data_len) + size_of::<u32>() + name_len + in_set
}

/// The memory that a znode's first child adds to the znode.
pub(crate) fn dir_bytes(path_len: usize) -> usize {
    allocated(size_of::<Dir>()) + allocated(path_len)
}

impl Tree {
    /// The memory of all znodes, ACLs and sessions.
    #[inline]
    pub fn content_bytes(&self) -> usize {
        self.node_bytes + self.acls.memory_bytes() + self.sessions.len() * SESSION_BYTES
    }

    /// The content and the overhead.
    #[inline]
    pub fn memory_bytes(&self) -> usize {
        self.content_bytes() + self.free_slot_bytes() + self.checkpoint_bytes()
    }

    /// The slots of deleted znodes that share a chunk with live znodes. Only new znodes can use
    /// that memory.
    #[inline]
    pub(crate) fn free_slot_bytes(&self) -> usize {
        self.slab.free_count() * SLOT_BYTES
    }

    /// The memory that one more znode with this ACL adds to the ACL table.
    #[inline]
    pub(crate) fn new_acl_bytes(&self, list: &AclList) -> usize {
        self.acls.id_of(list).map_or_else(|| acl_bytes(list), |_| 0)
    }

    /// Charges [`Tree::memory_bytes`] to the account, now and after each transaction, until the
    /// tree is dropped.
    pub fn charge_to(&self, account: &Account) {
        let bytes = self.memory_bytes();
        let mut charge = self.charge.lock();
        charge
            .get_or_insert_with(|| account.reserve(0))
            .resize(bytes);
    }

    /// Updates the charge to the memory account, once the tree's size differs from it by a whole
    /// step. So most transactions touch no shared counter.
    #[inline]
    pub(super) fn update_charge(&mut self) {
        let bytes = self.memory_bytes();
        if let Some(charge) = self.charge.get_mut()
            && charge.bytes().abs_diff(bytes) >= base::memory::STEP_BYTES
        {
            charge.resize(bytes);
        }
    }

    /// The memory of one znode of this tree, excluding its ACL.
    pub(super) fn bytes_of(&self, node: &Node) -> usize {
        let dir = node.dir.as_ref().map_or(0, |dir| dir_bytes(dir.path.len()));
        node_bytes(node.name().len(), node.data_len(), self.kind(node)) + dir
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use base::ids::{SessionId, Zxid};
    use base::time::{WallTime, millis};
    use proptest::prelude::*;

    use super::super::cursor::Cursor;
    use super::super::{NewNode, NodeId};
    use super::*;
    use crate::auth::AclEntry;

    fn create(tree: &mut Tree, path: &str, data_len: usize, kind: Kind) -> Option<NodeId> {
        let new = NewNode {
            path,
            data: Some(&vec![0; data_len]),
            acl: tree.open_acl(),
            kind,
            parent_cversion: -1,
            zxid: Zxid(1),
            time: WallTime::ZERO,
        };
        tree.create(new).ok()
    }

    fn checkpoint(tree: &mut Tree) {
        let mut image = tree.begin_image();
        while tree.take_nodes(&mut image, usize::MAX, |_, _| true) {}
    }

    #[test]
    fn sizes_are_rounded_up_to_size_classes() {
        let sizes = [0, 1, 64, 65, 10_000, 100_000, 1_000_000];
        let blocks = [0, 8, 64, 80, 10_240, 114_688, 1 << 20];
        assert_eq!(sizes.map(allocated), blocks);
    }

    proptest! {
        #[test]
        fn incremental_count_equals_recount(
            steps in proptest::collection::vec((0..4u8, 0..12usize, 0..3000usize), 1..100)
        ) {
            let mut tree = Tree::new(true);
            for (action, n, len) in steps {
                let path = if n < 4 { format!("/{n}") } else { format!("/{}/{n}", n % 4) };
                match (action, tree.find(&path)) {
                    (0, None) => _ = create(&mut tree, &path, len, Kind::Container),
                    (_, None) => _ = create(&mut tree, &path, len, Kind::Persistent),
                    (0, Some(_)) => tree.set_data(NodeId::ROOT, Some(&vec![1; len]), 1, Zxid( 1), WallTime::ZERO),
                    (1, Some(id)) if tree.node(id).child_count() == 0 => tree.delete(id, Zxid( 1)),
                    (_, Some(id)) => tree.set_data(id, Some(&vec![1; len]), 1, Zxid( 1), WallTime::ZERO),
                }
                let recount: usize = tree.all().map(|(_, node)| tree.bytes_of(node)).sum();
                prop_assert_eq!(tree.node_bytes, recount);
            }
        }
    }

    #[test]
    fn acls_and_sessions_count_until_they_are_removed() {
        let mut tree = Tree::new(true);
        let empty = tree.content_bytes();
        let acl = AclList::from([AclEntry::new(1, "digest", "x".repeat(10_000))]);
        let predicted = tree.new_acl_bytes(&acl);
        tree.set_acl(NodeId::ROOT, acl.clone(), 1);
        assert!(predicted > 10_000 && tree.content_bytes() == empty + predicted);
        assert_eq!(tree.new_acl_bytes(&acl), 0);
        tree.set_acl(NodeId::ROOT, tree.open_acl(), 2);
        tree.add_session(SessionId(1), millis(1000));
        assert_eq!(tree.content_bytes(), empty + SESSION_BYTES);
        tree.remove_session(SessionId(1));
        assert_eq!(tree.content_bytes(), empty);
    }

    #[test]
    fn copies_for_a_checkpoint_count_until_they_are_taken() {
        let mut tree = Tree::new(true);
        let empty = tree.content_bytes();
        let paths = (0..5).map(|n| format!("/{n}"));
        let ids: Vec<_> = paths
            .map(|path| create(&mut tree, &path, 1 << 20, Kind::Persistent).unwrap())
            .collect();
        let mut image = tree.begin_image();
        ids.into_iter().for_each(|id| tree.delete(id, Zxid(2)));
        assert!(tree.content_bytes() == empty && tree.memory_bytes() > 5 << 20);
        let mut taken = 0;
        assert!(tree.take_nodes(&mut image, usize::MAX, |_, _| {
            taken += 1;
            true
        }));
        assert_eq!(taken, 1, "large znodes are taken one at a time");
        while tree.take_nodes(&mut image, usize::MAX, |_, _| true) {}
        assert!(
            tree.checkpoint_bytes() > 0,
            "the deletes are not stored yet"
        );
        checkpoint(&mut tree);
        assert_eq!(tree.checkpoint_bytes(), 0);
    }

    fn create_many(tree: &mut Tree, prefix: &str) -> Vec<NodeId> {
        let paths = (0..20_000).map(|n| format!("/{prefix}{n}"));
        paths
            .map(|path| create(tree, &path, 0, Kind::Persistent).unwrap())
            .collect()
    }

    #[test]
    fn deleting_znodes_gives_their_slots_back() {
        let mut tree = Tree::new(true);
        let ids = create_many(&mut tree, "a");
        checkpoint(&mut tree);
        let full = tree.memory_bytes();
        ids.into_iter().for_each(|id| tree.delete(id, Zxid(2)));
        checkpoint(&mut tree);
        assert!(tree.memory_bytes() < full / 4, "{}", tree.memory_bytes());
        create_many(&mut tree, "b");
        checkpoint(&mut tree);
        assert_eq!(tree.memory_bytes(), full);
    }

    #[test]
    fn ids_of_released_slots_read_as_deleted() {
        let mut tree = Tree::bare(true);
        let mut ids = create_many(&mut tree, "a");
        tree.set_last_zxid(Zxid(1));
        let mut image = tree.begin_image();
        let mut cursor = Cursor::new(&tree);
        let last = ids.pop().unwrap();
        ids.iter().for_each(|id| tree.delete(*id, Zxid(2)));
        assert!(ids.iter().all(|id| tree.live_node(*id).is_none()));
        tree.fetch_nodes(&ids);
        let mut taken = 0;
        while tree.take_nodes(&mut image, 1000, |_, _| {
            taken += 1;
            true
        }) {}
        assert_eq!(taken, 20_001);
        let mut visited = Vec::new();
        cursor.advance(&tree, |path, _| {
            visited.push(path.to_owned());
            true
        });
        assert_eq!(visited, ["", "/a19999"]);
        let all: Vec<_> = tree.all().map(|(id, _)| id).collect();
        assert_eq!(all, [NodeId::ROOT, last]);
        assert_eq!(tree.some(NodeId::ROOT, u32::MAX).0.count(), 2);
    }

    #[test]
    fn account_follows_the_tree_until_the_tree_is_dropped() {
        let account = Account::with_limit(0);
        let mut tree = Tree::new(true);
        tree.charge_to(&account);
        assert_eq!(account.used(), tree.memory_bytes());
        create(&mut tree, "/a", 100_000, Kind::Persistent);
        tree.finish_txn(Zxid(1), None);
        assert!(account.used() > 100_000);
        drop(tree);
        assert_eq!(account.used(), 0);
    }
}
