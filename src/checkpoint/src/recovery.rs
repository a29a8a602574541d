//! Checks a tree that was loaded from disk.

use datatree::tree::{Kind, Tree};

#[derive(Debug, thiserror::Error)]
#[error(
    "{example} and {others} other nodes have a time to live: without extendedTypesEnabled=true they would be deleted"
)]
pub struct TtlsDisabled {
    example: String,
    others: usize,
}

/// Fails if the tree has TTL znodes while `extendedTypesEnabled` is off. Such a znode looks like an
/// ephemeral of an unknown session and would be removed, which is what Java's server does.
pub fn check_types(tree: &Tree) -> Result<(), TtlsDisabled> {
    let orphans = tree.orphans().into_iter();
    let mut ttls = orphans.filter(|id| Kind::is_ttl(tree.node(*id).owner));
    let Some(example) = ttls.next() else {
        return Ok(());
    };
    Err(TtlsDisabled {
        example: tree.path_of(example),
        others: ttls.count(),
    })
}

/// Removes ephemerals that have no session, since nothing else would ever delete them. Returns
/// whether there were any.
pub fn remove_orphans(tree: &mut Tree) -> bool {
    let orphans = tree.orphans();
    if orphans.is_empty() {
        return false;
    }

    tracing::warn!(
        "removing {} ephemeral nodes whose sessions are gone",
        orphans.len()
    );
    let zxid = tree.last_zxid();
    for &id in &orphans {
        // A damaged snapshot may give an ephemeral children, which may be orphans too.
        if tree.live_node(id).is_some() {
            let subtree = tree.all_below(id).into_iter().chain([id]);
            subtree.for_each(|id| tree.delete(id, zxid));
        }
    }
    true
}

#[cfg(test)]
mod tests {
    use base::ids::{SessionId, Zxid};
    use base::time::WallTime;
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
                kind: Kind::Ephemeral(SessionId(7)),
                parent_cversion: -1,
                zxid: Zxid(1),
                time: WallTime::ZERO,
            };
            tree.create(node).expect("the parent exists");
        }
        remove_orphans(&mut tree);
        assert_eq!(tree.node_count(), reserved);
    }
}
