//! Deletes empty containers and expired TTL znodes, one at a time, so that clients do not wait for
//! all of them. Corresponds to Java's `ContainerManager`.

use std::time::{Duration, Instant};

use base::time::WallTime;
use context::Context;
use datatree::tree::{NodeId, Tree};
use pipeline::Pipeline;

/// Schedules the scans for empty containers and expired TTL znodes, and their deletion.
pub(super) struct Containers {
    interval: Duration,
    pause: Duration,
    /// Candidates from the last scan that are not yet deleted.
    outdated: std::vec::IntoIter<String>,
    next_scan: Instant,
    /// When to call [`Containers::delete_next_if_due`] again.
    pub next: Instant,
}

impl Containers {
    pub(crate) fn new(settings: &config::Container, now: Instant) -> Containers {
        let per_minute = u64::from(settings.deletions_per_minute_max);
        let interval = if per_minute == 0 {
            Duration::from_hours(365 * 24)
        } else {
            settings.check_interval
        };

        Containers {
            interval,
            pause: Duration::from_millis(60_000 / per_minute.max(1)),
            outdated: Vec::new().into_iter(),
            next_scan: now + interval,
            next: now + interval,
        }
    }

    /// Deletes the next candidate, unless the pause after the previous deletion is still running.
    /// If no candidate is left and a scan is due, scans the tree first.
    pub(crate) fn delete_next_if_due(&mut self, pipeline: &Pipeline, now: Instant) {
        if now < self.next {
            return;
        }

        if self.outdated.len() == 0 && now >= self.next_scan {
            self.next_scan = now + self.interval;
            self.outdated = outdated(pipeline.context()).into_iter();
        }

        let next = self.outdated.next();
        if next.is_some_and(|path| pipeline.remove_outdated(&path)) {
            self.next = now + self.pause;
        } else {
            // Nothing is left to delete, or this server is not the leader.
            self.outdated = Vec::new().into_iter();
            self.next = self.next_scan.max(now);
        }
    }
}

/// Container and TTL znodes checked per acquisition of the tree's lock.
const BATCH_NODES: usize = 4096;

/// Paths of the container and TTL znodes that are due for removal.
fn outdated(context: &Context) -> Vec<String> {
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

/// Whether the znode is due for removal.
/// Prep checks again before the removal, because the znode may have changed by then.
fn is_outdated(context: &Context, tree: &Tree, id: NodeId, now: WallTime) -> bool {
    let rules = &context.rules;
    tree.live_node(id).is_some_and(|node| {
        node.child_count() == 0
            && rules.is_outdated(tree.kind(node), node.cversion(), now - node.mtime)
    })
}
