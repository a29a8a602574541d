//! Prefetches the nodes of several requests into the CPU caches. In a large tree, a request incurs
//! about half a dozen dependent cache misses. Prefetching overlaps the misses of many requests.

use std::hint::black_box;

use super::index::PathHash;
use super::{NodeId, Tree};

/// Smaller trees are assumed to be in cache. This many nodes take about 1 MB, the size of a core's
/// private cache.
pub(super) const CACHED_NODES: usize = 1 << 12;
/// Prefetch batch size: no more than fits in the L1 cache.
pub(super) const BATCH_SIZE: usize = 64;

impl Tree {
    /// Whether prefetching pays off even for a thread with warm caches.
    pub fn is_large(&self) -> bool {
        self.node_count() > CACHED_NODES
    }

    /// Prefetches the memory needed to look up one batch of these paths. Returns the number of
    /// paths consumed.
    pub fn fetch(&self, paths: impl Iterator<Item = impl AsRef<[u8]>>) -> usize {
        let mut hashes = [PathHash::default(); BATCH_SIZE];
        let mut count = 0;
        for (place, path) in hashes.iter_mut().zip(paths) {
            *place = self.index.hash(path);
            count += 1;
        }
        let hashes = &hashes[..count];
        if count < 2 {
            // A single load has nothing to overlap with.
            return count;
        }

        for hash in hashes {
            black_box(self.index.preload(*hash));
        }

        let mut ids = [NodeId::ROOT; BATCH_SIZE];
        let mut found = 0;
        for id in hashes.iter().filter_map(|hash| self.index.propose(*hash)) {
            ids[found] = id;
            found += 1;
        }
        self.fetch_nodes(&ids[..found]);
        count
    }

    /// Prefetches nodes by id.
    ///
    /// The loads within each loop are independent and only a few instructions apart, so the CPU
    /// runs them in parallel.
    pub(super) fn fetch_nodes(&self, ids: &[NodeId]) {
        let nodes = || ids.iter().map(|id| self.slab.get(*id));
        let parents = || nodes().map(|node| self.slab.get(node.parent_or_root()));

        for node in nodes() {
            black_box(node.preload());
        }
        for node in nodes() {
            black_box(node.preload_bytes());
        }

        for parent in parents() {
            black_box(parent.dir.is_some());
        }
        for dir in parents().filter_map(|parent| parent.dir.as_ref()) {
            black_box(dir.path.as_ptr());
        }
        for dir in parents().filter_map(|parent| parent.dir.as_ref()) {
            black_box(dir.path.as_bytes().first());
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use base::ids::Zxid;
    use base::time::WallTime;

    use super::super::{Kind, NewNode};
    use super::*;

    fn create(tree: &mut Tree, path: &str, data: Option<&[u8]>) {
        let node = NewNode {
            path,
            data,
            acl: tree.open_acl(),
            kind: Kind::Persistent,
            parent_cversion: -1,
            zxid: Zxid(1),
            time: WallTime::ZERO,
        };
        tree.create(node).unwrap();
    }

    #[test]
    fn prefetch_tolerates_invalid_paths_and_deleted_nodes() {
        let mut tree = Tree::new(true);
        create(&mut tree, "/a", None);
        create(&mut tree, "/a/long", Some(&[1; 1000]));
        create(&mut tree, "/a/gone", Some(b""));
        let gone = tree.find("/a/gone").unwrap();
        tree.delete(gone, Zxid(2));
        let paths = ["/", "", "/a", "/a/long", "/a/gone", "/b", "/b/c", "//", "a"];
        assert_eq!(tree.fetch(paths.into_iter()), paths.len());
        tree.fetch_nodes(&[NodeId::ROOT, gone]);
    }

    #[test]
    fn prefetch_consumes_one_batch_per_call() {
        let tree = Tree::new(true);
        let mut paths = std::iter::repeat_n("/zookeeper", BATCH_SIZE + 1);
        assert_eq!(tree.fetch(&mut paths), BATCH_SIZE);
        assert_eq!(tree.fetch(&mut paths), 1);
        assert_eq!(tree.fetch(&mut paths), 0);
    }
}
