//! An incremental traversal of a tree that may change between steps.
//!
//! A node never moves to another slab slot, so the cursor scans the slots and keeps a visited bit
//! for each. A node that exists from the start of the traversal until the cursor reaches it is
//! visited exactly once, after its parent. Nodes created later are skipped: the consumer also
//! applies the transactions after the cursor's zxid, which recreate them.

use base::ids::Zxid;

use super::{Node, NodeId, Tree};

/// The position of an incremental traversal.
pub struct Cursor {
    next: u32,
    end: u32,
    /// Nodes created after this zxid are skipped.
    as_of: Zxid,
    visited: Vec<u64>,
    /// A stack of an unvisited node and its unvisited ancestors.
    unvisited: Vec<NodeId>,
}

impl Cursor {
    pub fn new(tree: &Tree) -> Cursor {
        let end = tree.slab.slot_count();
        Cursor {
            next: 0,
            end,
            as_of: tree.last_zxid(),
            visited: vec![0; (end as usize).div_ceil(64)],
            unvisited: Vec::new(),
        }
    }

    pub fn as_of(&self) -> Zxid {
        self.as_of
    }

    /// Visits nodes until `visit` returns false or the traversal is complete. The root's path is
    /// "". Returns whether there may be more nodes.
    pub fn advance(&mut self, tree: &Tree, mut visit: impl FnMut(&str, &Node) -> bool) -> bool {
        let mut path = String::new();
        let mut more = true;
        while self.next < self.end && more {
            let mut id = NodeId(self.next);
            self.unvisited.clear();
            while self.needs_visit(tree, id) {
                self.unvisited.push(id);
                if id == NodeId::ROOT {
                    break;
                }
                id = tree.slab.get(id).parent;
            }

            while more && let Some(id) = self.unvisited.pop() {
                self.visited[id.0 as usize / 64] |= 1 << (id.0 % 64);
                let node = tree.slab.get(id);
                path.clear();
                if id != NodeId::ROOT {
                    tree.path_into(id, &mut path);
                }
                more = visit(&path, node);
            }

            // A node may have hundreds of large ancestors. If some remain, the next step resumes at
            // the same slot.
            if self.unvisited.is_empty() {
                self.next += 1;
            }
        }
        self.next < self.end
    }

    /// Whether the slot has an unvisited node that existed when the traversal began.
    fn needs_visit(&self, tree: &Tree, id: NodeId) -> bool {
        let node = tree.slab.get(id);
        let was_visited = |word: &u64| word >> (id.0 % 64) & 1 == 1;
        let existed = node.is_live() && (node.czxid <= self.as_of || id == NodeId::ROOT);
        existed && !self.visited.get(id.0 as usize / 64).is_none_or(was_visited)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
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
            zxid: Zxid::ZERO,
            time: WallTime::ZERO,
        };
        tree.create(node).unwrap()
    }

    #[test]
    fn root_is_visited_whatever_its_czxid() {
        let mut tree = Tree::bare(false);
        tree.slab.get_mut(NodeId::ROOT).czxid = Zxid(1);
        let mut visited = Vec::new();
        Cursor::new(&tree).advance(&tree, |path, _| {
            visited.push(path.to_owned());
            true
        });
        assert_eq!(visited, [""]);
    }

    #[test]
    fn step_can_stop_between_ancestors() {
        let mut tree = Tree::bare(false);
        // Free slots are reused in LIFO order, so the children end up before their parents in the
        // slab.
        for id in ["/x", "/y", "/z"].map(|path| create(&mut tree, path)) {
            tree.delete(id, Zxid::ZERO);
        }
        for path in ["/a", "/a/b", "/a/b/c"] {
            create(&mut tree, path);
        }
        let mut cursor = Cursor::new(&tree);
        let mut steps = Vec::new();
        let mut more = true;
        while more {
            let mut visited = Vec::new();
            more = cursor.advance(&tree, |path, _| {
                visited.push(path.to_owned());
                false
            });
            steps.push(visited);
        }
        steps.retain(|visited| !visited.is_empty());
        assert_eq!(steps, [[""], ["/a"], ["/a/b"], ["/a/b/c"]]);
    }
}
