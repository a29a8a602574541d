//! Recovery: loads the stored state into a tree, then replays the log.

use base::ids::{SessionId, Zxid};
use datatree::ops::{self, Unwatched};
use datatree::tree::acl::{AclList, from_wire};
use datatree::tree::stored::{SortedRestore, StoredNode};
use datatree::tree::{Kind, Tree};
use proto::Acl;
use storage::{LogHandle, Restore, StorageError};

/// Builds a tree from the records that the storage reads on opening.
pub struct Restoring {
    tree: Tree,
    /// Present from the first node until the marker.
    nodes: Option<SortedRestore>,
}

impl Restoring {
    /// `digest`: whether the tree maintains a digest.
    pub fn new(extended_types: bool, digest: bool) -> Restoring {
        let tree = Tree::bare(extended_types);
        Restoring {
            tree: if digest { tree } else { tree.without_digest() },
            nodes: None,
        }
    }

    /// Returns the tree as of the last transaction on disk.
    pub fn finish(self) -> Tree {
        self.tree
    }
}

impl Restore for Restoring {
    fn acl(&mut self, id: u32, bytes: &[u8]) -> Result<(), String> {
        let list: Vec<Acl<'_>> = jute::from_slice(bytes).map_err(|e| format!("ACL {id}: {e}"))?;
        self.tree
            .restore_acl(id, list.iter().map(from_wire).collect::<AclList>());
        Ok(())
    }

    fn session(&mut self, id: i64, timeout_ms: i32) {
        self.tree.restore_session(SessionId(id), timeout_ms);
    }

    fn node(&mut self, path: &str, node: StoredNode<'_>) -> Result<(), String> {
        let nodes = self.nodes.get_or_insert_default();
        nodes.node(&mut self.tree, path, node)
    }

    fn marker(&mut self, zxid: i64) {
        if let Some(nodes) = self.nodes.take() {
            nodes.finish(&mut self.tree);
            self.tree.restored(Zxid(zxid));
            ops::rebuild_quota_index(&mut self.tree);
        } else {
            // No checkpoint exists: the log, if any, starts from a fresh tree.
            let new = Tree::new(self.tree.extended_types());
            let digest = self.tree.digest().is_some();
            self.tree = if digest { new } else { new.without_digest() };
        }
    }

    fn txn(&mut self, zxid: i64, bytes: &[u8]) -> Result<(), String> {
        let (header, _) =
            ops::apply(&mut self.tree, bytes, &mut Unwatched).map_err(|e| e.to_string())?;
        if header.zxid != zxid {
            return Err(format!(
                "transaction 0x{:x} is stored as 0x{zxid:x}",
                header.zxid
            ));
        }
        Ok(())
    }
}

/// Applies the transactions of the log that follow the tree, up to the committed zxid `up_to`.
pub(super) fn replay(tree: &mut Tree, log: &LogHandle, up_to: Zxid) -> Result<(), StorageError> {
    let damaged = |why: String| StorageError::Restore {
        place: "the log".into(),
        why,
    };
    let mut reader = log.read_from(tree.applied_zxid().0 + 1);
    while tree.applied_zxid() < up_to {
        let last = tree.applied_zxid();
        let next = reader.next()?;
        let Some((_, txn)) = next.filter(|(zxid, _)| Zxid(*zxid).follows(last)) else {
            return Err(damaged(format!("the transaction after {last} is missing")));
        };
        ops::apply(tree, txn, &mut Unwatched)
            .map_err(|e| damaged(format!("the transaction after {last}: {e}")))?;
    }
    assert_eq!(tree.applied_zxid(), up_to, "the log has what was delivered");
    Ok(())
}

/// Fails if the tree has TTL znodes while `extendedTypesEnabled` is off. Such a znode looks like an ephemeral of an
/// unknown session and would be removed, which is what Java's server does.
pub fn check_types(tree: &Tree) -> Result<(), String> {
    let orphans = tree.orphans().into_iter();
    let mut ttls = orphans.filter(|id| Kind::is_ttl(tree.node(*id).owner));
    let Some(example) = ttls.next() else {
        return Ok(());
    };
    Err(format!(
        "{} and {} other nodes have a time to live: without extendedTypesEnabled=true they would be deleted",
        tree.path_of(example),
        ttls.count()
    ))
}

/// Removes ephemerals that have no session, since nothing else would ever delete them.
pub(crate) fn remove_orphans(tree: &mut Tree) {
    let orphans = tree.orphans();
    if !orphans.is_empty() {
        tracing::warn!(
            "removing {} ephemeral nodes whose sessions are gone",
            orphans.len()
        );
        let zxid = tree.last_zxid().0;
        for id in orphans {
            // A damaged snapshot may give an ephemeral children, which may be orphans too.
            if tree.live_node(id).is_some() {
                let subtree = tree.all_below(id).into_iter().chain([id]);
                subtree.for_each(|id| tree.delete(id, zxid));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use datatree::tree::{Kind, NewNode};

    use super::*;

    #[test]
    fn orphans_are_removed_with_their_children() {
        let mut tree = Tree::new(true);
        let reserved = tree.node_count();
        for path in ["/a", "/a/b", "/a/b/c"] {
            let node = NewNode {
                path,
                data: None,
                acl: tree.open_acl(),
                kind: Kind::Ephemeral(7),
                parent_cversion: -1,
                zxid: 1,
                time: 0,
            };
            tree.create(node).expect("the parent exists");
        }
        remove_orphans(&mut tree);
        assert_eq!(tree.node_count(), reserved);
    }
}
