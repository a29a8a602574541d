//! Removes empty containers and expired TTL znodes. Corresponds to Java's `ContainerManager`.

use base::ids::SessionId;
use base::time::WallTime;
use datatree::ops::{Write, encoded};
use datatree::tree::{NodeId, Tree};

use crate::context::Context;
use crate::stages::Stages;

/// Container and TTL znodes checked per acquisition of the tree's lock.
const BATCH_NODES: usize = 4096;

/// Paths of the container and TTL znodes that are due for removal.
pub(crate) fn outdated(context: &Context) -> Vec<String> {
    if !context.owns_sessions() {
        return Vec::new();
    }
    let now = WallTime::now();
    let candidates: Vec<NodeId> = {
        let tree = context.tree.read();
        tree.containers().chain(tree.ttls()).collect()
    };
    let check = |batch: &[NodeId]| {
        let tree = context.tree.read();
        let due = batch
            .iter()
            .filter(|id| is_outdated(context, &tree, **id, now));
        due.map(|id| tree.path_of(*id)).collect::<Vec<_>>()
    };
    candidates.chunks(BATCH_NODES).flat_map(check).collect()
}

/// Prep checks again before the removal, because the znode may have changed by then.
fn is_outdated(context: &Context, tree: &Tree, id: NodeId, now: WallTime) -> bool {
    let rules = &context.rules;
    tree.live_node(id).is_some_and(|node| {
        node.child_count() == 0
            && rules.is_outdated(tree.kind(node), node.cversion(), now - node.mtime)
    })
}

/// Returns false if this server is no longer responsible for removals.
pub(crate) fn remove(stages: Stages<'_>, path: &str) -> bool {
    stages.submit_own(SessionId::NONE, Write::DeleteContainer, &encoded(&path))
}
