//! Visits all children of a node in one pass, for a listing or a page of children.
//!
//! Writes wait for the whole pass, because a response shows one state of the tree. Siblings form a
//! linked list, so in a large tree each step waits for a cache miss, and the next miss cannot begin
//! before. A scan of the slab reads other nodes too, but sequentially.

use std::hint::black_box;

use super::prefetch::{BATCH_SIZE, CACHED_NODES};
use super::{Node, NodeId, Tree};

/// Scanning this many slots takes about as long as one cache miss.
const SLOTS_PER_MISS: usize = 8;

impl Tree {
    /// Passes each child to `visit`, in no particular order.
    pub(crate) fn visit_children<'t>(&'t self, id: NodeId, visit: impl FnMut(&'t Node)) {
        let count = self.node(id).child_count() as usize;
        let slots = self.slab.len() + self.slab.free_count();
        let is_scan_faster = count > CACHED_NODES && slots <= count * SLOTS_PER_MISS;

        if is_scan_faster {
            let nodes = self.slab.live().map(|(_, node)| node);
            visit_in_batches(nodes.filter(|node| node.parent == id), visit);
        } else {
            visit_in_batches(self.children(id).map(|(_, node)| node), visit);
        }
    }
}

/// Passes each node to `visit`, and prefetches the names of a batch of nodes first. Each name is an
/// allocation of its own, so their cache misses then overlap.
fn visit_in_batches<'t>(
    mut nodes: impl Iterator<Item = &'t Node>,
    mut visit: impl FnMut(&'t Node),
) {
    let mut batch = Vec::with_capacity(BATCH_SIZE);
    loop {
        batch.extend(nodes.by_ref().take(BATCH_SIZE));
        if batch.is_empty() {
            return;
        }

        for node in &batch {
            black_box(node.name().bytes().next());
        }
        batch.drain(..).for_each(&mut visit);
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use base::ids::Zxid;
    use base::time::WallTime;

    use super::super::{Kind, NewNode};
    use super::*;

    fn create(tree: &mut Tree, path: &str) -> NodeId {
        let node = NewNode {
            path,
            data: None,
            acl: tree.open_acl(),
            kind: Kind::Persistent,
            parent_cversion: -1,
            zxid: Zxid(1),
            time: WallTime::ZERO,
        };
        tree.create(node).unwrap()
    }

    /// The root and `/large` are scanned, and the other parents are not.
    #[test]
    fn each_child_is_visited_once_whichever_way_is_taken() {
        let mut tree = Tree::bare(false);
        let parents = ["/large", "/small", "/empty"].map(|path| create(&mut tree, path));
        let mut deleted = Vec::new();
        for n in 0..2 * CACHED_NODES {
            create(&mut tree, &format!("/{n}"));
            let child = create(&mut tree, &format!("/large/{n}"));
            match n % 10 {
                0 => _ = create(&mut tree, &format!("/small/{n}")),
                1 => _ = create(&mut tree, &format!("/large/{n}/grandchild")),
                2 | 3 => deleted.push(child),
                _ => {}
            }
        }
        for id in deleted {
            tree.delete(id, Zxid(2));
        }

        for parent in parents.into_iter().chain([NodeId::ROOT]) {
            let mut visited = Vec::new();
            tree.visit_children(parent, |child| visited.push(child.name()));
            let mut linked = Vec::from_iter(tree.children(parent).map(|(_, child)| child.name()));
            visited.sort_unstable();
            linked.sort_unstable();
            assert_eq!(visited, linked);
        }
    }
}
