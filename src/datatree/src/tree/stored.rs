//! The on-disk representation of nodes, and loading a tree from it.

use std::time::Duration;

use base::ids::{SessionId, Zxid};
use base::time::{AsMillis, WallTime};
use proto::StatPersisted;

use super::acl::AclList;
use super::quota::QUOTA_ROOT;
use super::{Node, NodeId, Tree, path};
use crate::auth::{AclEntry, perm};

/// Grace period, in transactions, during which the digest of a tree loaded from a snapshot may
/// still mismatch after the tree should have converged.
const DIGEST_GRACE_TXNS: i64 = 1 << 16;

/// A node's persistent fields, including the child counters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StoredNode<'a> {
    pub stat: StatPersisted,
    /// The id of the node's ACL in the tree's ACL table.
    pub acl: u32,
    /// `None` is Java's null data, which is not the same as empty data.
    pub data: Option<&'a [u8]>,
}

impl<'a> StoredNode<'a> {
    pub fn of(node: &'a Node) -> StoredNode<'a> {
        StoredNode {
            stat: node.stat_fields(),
            acl: node.acl,
            data: node.data(),
        }
    }
}

/// Why a stored node cannot be restored. This server never writes such a node.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidNode {
    #[error("{0}: ACL {1} is not stored")]
    UnknownAcl(String, u32),
    #[error("{0:?} is not a path")]
    Path(String),
    #[error("{0} has no parent")]
    NoParent(String),
}

/// Restores nodes that arrive sorted by path into a [`Tree::bare`]. Faster than
/// [`Tree::restore_node`], because the path index is built at the end. So the tree cannot look up a
/// path until [`SortedRestore::finish`].
#[derive(Default)]
pub struct SortedRestore {
    /// The nodes whose path is a prefix of the last path, with their path's length. Not only
    /// ancestors, because "/a-b" sorts between "/a" and "/a/b".
    prefixes: Vec<(usize, NodeId)>,
}

impl SortedRestore {
    /// Adds the next stored node to the tree. Fails like [`Tree::restore_node`].
    pub fn node(
        &mut self,
        tree: &mut Tree,
        path: &str,
        stored: StoredNode<'_>,
    ) -> Result<(), InvalidNode> {
        let prefixes = &mut self.prefixes;
        while let Some(&(len, id)) = prefixes.last()
            && !path
                .as_bytes()
                .get(..len)
                .is_some_and(|prefix| tree.has_path(id, prefix))
        {
            prefixes.pop();
        }

        let id = tree.restore_unindexed(path, stored, |_, parent| {
            let at = prefixes.binary_search_by_key(&parent.len(), |(len, _)| *len);
            at.ok().map(|at| prefixes[at].1)
        })?;

        if id != NodeId::ROOT {
            tree.index.append(tree.index.hash(path), id);
            prefixes.push((path.len(), id));
        }
        Ok(())
    }

    pub fn finish(self, tree: &mut Tree) {
        tree.index.place_appended();
    }
}

impl Tree {
    /// All interned ACLs except id 0.
    pub fn acl_lists(&self) -> impl Iterator<Item = (u32, &AclList)> {
        self.acls.lists()
    }

    /// All ids of ACLs are below this one.
    pub fn acl_id_bound(&self) -> usize {
        self.acls.id_bound()
    }

    /// The ACL with this id, or `None` if the id is unused.
    pub fn acl_with_id(&self, id: u32) -> Option<&AclList> {
        self.acls.find(id)
    }

    /// The id of the node's ACL, if no other node has that ACL.
    pub(crate) fn unshared_acl_id(&self, path: &str) -> Option<u32> {
        Some(self.get(path)?.acl).filter(|id| self.acls.has_one_node(*id))
    }

    /// How often, since this tree was loaded, an ACL that kept some clients from reading has lost
    /// its last node. The log may still have the data of such nodes.
    pub fn released_protected_acls(&self) -> u64 {
        self.acls.released_protected
    }

    pub fn restore_acl(&mut self, id: u32, list: AclList) {
        self.acls.restore(id, list);
    }

    pub fn restore_session(&mut self, session: SessionId, timeout: Duration) {
        self.sessions.insert(session, timeout.millis_i32());
    }

    /// Adds a stored node to the tree. Parents must be restored before their children.
    pub fn restore_node(&mut self, path: &str, stored: StoredNode<'_>) -> Result<(), InvalidNode> {
        let id = self.restore_unindexed(path, stored, Tree::find)?;
        if id != NodeId::ROOT {
            self.index.insert(self.index.hash(path), id);
        }
        Ok(())
    }

    /// Adds a stored node to the tree, but not to the path index, and marks the node as clean. The
    /// path "/" overwrites the existing root. `find_parent` looks up any parent other than the
    /// root.
    fn restore_unindexed(
        &mut self,
        path: &str,
        stored: StoredNode<'_>,
        find_parent: impl FnOnce(&Tree, &str) -> Option<NodeId>,
    ) -> Result<NodeId, InvalidNode> {
        if !self.acls.acquire_id(stored.acl) {
            return Err(InvalidNode::UnknownAcl(path.to_owned(), stored.acl));
        }

        let stat = stored.stat;
        let id = if path == "/" {
            self.node_bytes -= self.bytes_of(self.node(NodeId::ROOT));
            self.slab.get_mut(NodeId::ROOT).set_data(stored.data);
            self.node_bytes += self.bytes_of(self.node(NodeId::ROOT));
            self.hash_body(NodeId::ROOT);
            NodeId::ROOT
        } else {
            let (parent_path, name) =
                path::split(path).ok_or_else(|| InvalidNode::Path(path.to_owned()))?;
            let parent = if parent_path.is_empty() {
                Some(NodeId::ROOT)
            } else {
                find_parent(self, parent_path)
            };
            let parent = parent.ok_or_else(|| InvalidNode::NoParent(path.to_owned()))?;

            let mut node = Node::new(name, stored.data);
            node.owner = stat.ephemeral_owner;
            self.link(parent, path, node)
        };

        let node = self.slab.get_mut(id);
        node.czxid = stat.czxid;
        node.mzxid = stat.mzxid;
        node.ctime = WallTime::from_millis(stat.ctime);
        node.mtime = WallTime::from_millis(stat.mtime);
        node.version = stat.version;
        node.aversion = stat.aversion;
        node.acl = stored.acl;

        let needs_dir = id == NodeId::ROOT || stat.cversion != 0 || stat.pzxid != stat.czxid;
        if needs_dir {
            self.ensure_dir(id);
            let dir = self.dir_mut(id);
            dir.cversion = stat.cversion;
            dir.pzxid = stat.pzxid;
        }

        self.rehash(id);
        // Later transactions reflected in a fuzzy snapshot leave their zxids behind: in the mzxid,
        // or for deletes in the parent's pzxid. (ACL changes leave no zxid, so this is incomplete.)
        self.extend_fuzzy_range(stat.mzxid.max(stat.pzxid));
        self.slab.get(id).set_clean();
        Ok(id)
    }

    /// Records that the tree already reflects this transaction, because the snapshot was fuzzy.
    pub fn extend_fuzzy_range(&mut self, zxid: Zxid) {
        self.exact_from = self.exact_from.max(zxid);
    }

    /// Records that the tree was loaded from a snapshot, which may be fuzzy.
    pub fn mark_from_snapshot(&mut self) {
        self.digest_grace_until = Zxid::MAX;
    }

    /// Starts the digest grace period. Call once the tree has applied or reflects every transaction
    /// that ran during the snapshot. That point cannot be derived from the nodes: all of them may
    /// be epochs older than the snapshot.
    pub fn start_digest_grace(&mut self) {
        let complete = self.exact_from.max(self.last_zxid());
        let until = Zxid(complete.0.saturating_add(DIGEST_GRACE_TXNS));
        self.digest_grace_until = self.digest_grace_until.min(until);
    }

    /// Ends the grace period with the fuzzy range, for a snapshot that records where that range
    /// ends.
    pub fn shorten_digest_grace(&mut self) {
        self.digest_grace_until = Zxid(self.exact_from.0.saturating_add(1));
    }

    /// Whether a transaction after the snapshot has confirmed the tree's digest.
    pub fn is_digest_confirmed(&self) -> bool {
        self.digest_grace_until == Zxid::ZERO
    }

    /// The zxid up to which the log must be replayed before the tree is consistent.
    pub fn exact_from(&self) -> Zxid {
        self.exact_from
    }

    /// Completes the loading of a tree at `zxid`: frees unused ACLs, and marks everything clean.
    /// Call after restoring the last node, before replaying the log.
    pub fn finish_restore(&mut self, zxid: Zxid) {
        self.acls.finish_restore();
        self.forget_changes();
        self.set_last_zxid(zxid);
    }

    /// Adds any missing reserved nodes: servers before 3.5 had no config node. Like Java, bumps no
    /// cversion.
    pub fn add_reserved(&mut self) {
        let config_acl = AclList::from([AclEntry::world(perm::READ)]);
        for (path, acl) in [
            ("/zookeeper", self.open_acl()),
            (QUOTA_ROOT, self.open_acl()),
            (path::CONFIG, config_acl),
        ] {
            let parent = path::split(path).and_then(|(parent, _)| self.find(parent));
            if let (None, Some(parent)) = (self.find(path), parent) {
                let mut node = Node::new(path::split(path).map_or("", |(_, name)| name), Some(b""));
                node.acl = self.acls.acquire(acl);
                node.aversion = if path == path::CONFIG { -1 } else { 0 };
                let id = self.insert(parent, path, node);
                self.rehash(id);
                self.mark_dirty(id);
            }
        }
    }

    /// Ephemerals whose session does not exist. Nothing would ever delete them.
    pub fn orphans(&self) -> Vec<NodeId> {
        self.ephemerals
            .iter()
            .filter(|(session, _)| !self.sessions.contains_key(*session))
            .flat_map(|(_, owned)| owned.nodes.iter().copied())
            .collect()
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::collections::BTreeSet;

    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    fn restore_sorted<'a>(paths: impl IntoIterator<Item = &'a str>) -> Result<Tree, InvalidNode> {
        let mut tree = Tree::bare(false);
        let mut sorted = SortedRestore::default();
        for path in paths {
            sorted.node(&mut tree, path, StoredNode::default())?;
        }
        sorted.finish(&mut tree);
        Ok(tree)
    }

    proptest! {
        /// The names include characters that sort before and after the slash, and prefixes of each
        /// other.
        #[test]
        fn sorted_restore_builds_the_same_tree(leaves in vec("(/[-aé]{1,3}){1,4}", 0..200)) {
            let mut paths = BTreeSet::from(["/"]);
            for leaf in &leaves {
                paths.extend(leaf.match_indices('/').skip(1).map(|(end, _)| &leaf[..end]));
                paths.insert(leaf);
            }
            let mut expected = Tree::bare(false);
            for path in &paths {
                expected.restore_node(path, StoredNode::default()).unwrap();
            }
            let tree = restore_sorted(paths.iter().copied()).unwrap();
            for path in paths {
                let id = tree.find(path).unwrap();
                prop_assert_eq!(tree.path_of(id), path);
                prop_assert_eq!(tree.below(id), expected.below(expected.find(path).unwrap()));
                prop_assert_eq!(tree.find(&format!("{path}x")), None);
            }
            prop_assert_eq!(tree.digest_sum(), expected.digest_sum());
        }
    }

    #[test]
    fn sorted_restore_detects_a_missing_parent() {
        // The previous node's path is as long as the parent's, or a prefix of the parent's.
        for paths in [["/", "/a", "/b/c"], ["/", "/a", "/ab/c"]] {
            let error = restore_sorted(paths).err().map(|e| e.to_string());
            assert_eq!(error, Some(format!("{} has no parent", paths[2])));
        }
    }

    #[test]
    fn acl_used_only_by_root_is_restored() {
        let mut tree = Tree::bare(false);
        let list = AclList::from([AclEntry::world(perm::READ)]);
        tree.restore_acl(1, list.clone());
        let acl = 1;
        let root = StoredNode {
            acl,
            ..StoredNode::default()
        };
        tree.restore_node("/", root).unwrap();
        tree.finish_restore(Zxid(1));
        assert_eq!(*tree.acl(tree.get("/").unwrap()), list);
    }
}
