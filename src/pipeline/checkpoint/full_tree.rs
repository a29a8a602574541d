//! Writes a whole tree to disk in key order, because tables that do not overlap never need compaction.
//!
//! Znodes are in memory in arrival order. Sorting them all at once would take as much memory as a second tree, so the
//! key space is split into ranges of similar size, and each range is sorted separately.

use base::ids::Zxid;
use datatree::tree::stored::StoredNode;
use datatree::tree::{Node, NodeId, Tree};
use storage::{CheckpointBatch, Install, StorageError, StoreDirs};

use super::{acl_bytes, table_bytes};

/// Znodes sampled per range to find the range boundaries.
const SAMPLES: usize = 64;
/// Size of a stored znode, excluding path and data.
const RECORD_BYTES: usize = 64;

/// Stages an external tree, consistent as of `zxid`, next to the live stores, for [`super::Checkpointer::install`]. An
/// error changes nothing.
pub fn write_aside(tree: &Tree, zxid: Zxid, places: &StoreDirs) -> Result<Install, StorageError> {
    let install = places.begin_install(zxid.0)?;
    write_whole(tree, &install)?;
    Ok(install)
}

/// Writes the whole tree into new stores.
fn write_whole(tree: &Tree, install: &Install) -> Result<(), StorageError> {
    let table_bytes = table_bytes(tree.data_bytes());
    let mut writer = install.begin()?;
    let mut batch = CheckpointBatch::new(install.zxid());
    for (id, list) in tree.acl_lists() {
        batch.put_acl(id, &acl_bytes(list));
    }
    for (session, timeout_ms) in tree.sessions() {
        batch.put_session(session.0, timeout_ms);
    }
    for part in divided(tree, table_bytes) {
        for id in part {
            let node = StoredNode::of(tree.node(id));
            batch.put_node(&tree.path_of(id), &node);
            // A range that is far larger than estimated is written as several overlapping tables.
            if batch.size_bytes() >= 2 * table_bytes {
                writer.put(&mut batch)?;
            }
        }
        if !batch.is_empty() {
            writer.put(&mut batch)?;
        }
    }
    writer.finish().map(drop)
}

/// Groups all znodes by key range.
fn divided(tree: &Tree, part_bytes: usize) -> Vec<Vec<NodeId>> {
    let bytes = tree.data_bytes() as usize + tree.node_count() * RECORD_BYTES;
    let borders = borders(tree, bytes.div_ceil(part_bytes));
    let mut parts = vec![Vec::new(); borders.len() + 1];
    for (id, _) in tree.all() {
        let path = tree.path_of(id);
        parts[borders.partition_point(|border| *border <= path)].push(id);
    }
    parts
}

/// Returns the first key of each range except the first.
fn borders(tree: &Tree, parts: usize) -> Vec<String> {
    let weight = |node: &Node| node.name().len() + node.data_len() + RECORD_BYTES;
    let stride = (tree.node_count() / (parts * SAMPLES)).max(1);
    let samples = tree.all().step_by(stride);
    let mut samples: Vec<(String, usize)> = samples
        .map(|(id, node)| (tree.path_of(id), weight(node)))
        .collect();
    samples.sort_unstable();
    let part = samples.iter().map(|(_, weight)| weight).sum::<usize>() / parts;
    let mut borders = Vec::with_capacity(parts);
    let mut filled = 0;
    for (path, weight) in samples {
        filled += weight;
        if filled > part {
            borders.push(path);
            filled = 0;
        }
    }
    borders
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use storage::StorageConfig;

    use super::*;
    use crate::checkpoint::recovery::Restoring;

    const ZXID: i64 = (1 << 32) + 7;

    /// Builds a tree out of key order, including names that sort before the path separator.
    fn tree(nodes: usize, bytes_of: impl Fn(usize) -> usize) -> Tree {
        let mut tree = Tree::new(true);
        for n in 0..nodes {
            let n = n * 7919 % nodes;
            let (parent, path) = (format!("/p{}", n % 10), format!("/p{}/n{n}", n % 10));
            for path in [parent.clone(), format!("{parent}-{n}"), path] {
                let data = vec![7; bytes_of(n)];
                let node = StoredNode {
                    stat: proto::StatPersisted {
                        mzxid: n as i64,
                        ..Default::default()
                    },
                    data: Some(&data),
                    ..StoredNode::default()
                };
                if tree.find(&path).is_none() {
                    tree.restore_node(&path, node).unwrap();
                }
            }
        }
        tree
    }

    fn paths(tree: &Tree, part: &[NodeId]) -> Vec<String> {
        part.iter().map(|id| tree.path_of(*id)).collect()
    }

    #[test]
    fn ranges_are_ordered_and_hold_every_node_once() {
        let tree = tree(5000, |n| 10 * usize::from(n < 100));
        let parts = divided(&tree, 64 << 10);
        assert!((8..40).contains(&parts.len()), "{} parts", parts.len());
        let mut all = Vec::new();
        for part in &parts {
            let mut part = paths(&tree, part);
            part.sort_unstable();
            assert!(part.len() < 2 * tree.node_count() / parts.len());
            all.append(&mut part);
        }
        assert!(all.is_sorted(), "parts overlap");
        all.dedup();
        assert_eq!(all.len(), tree.node_count());
    }

    #[test]
    fn large_nodes_are_not_in_one_part_with_many_small_ones() {
        let tree = tree(1000, |n| 10_000 * usize::from(n % 10 == 3));
        let bytes =
            |part: &Vec<NodeId>| -> usize { part.iter().map(|id| tree.node(*id).data_len()).sum() };
        let parts = divided(&tree, 100 << 10);
        assert!(parts.iter().map(bytes).all(|bytes| bytes < 300 << 10));
    }

    #[test]
    fn a_small_tree_is_one_part() {
        assert_eq!(divided(&Tree::new(true), 1 << 20).len(), 1);
    }

    #[test]
    fn installed_tree_round_trips_and_needs_no_compaction() {
        let dir = tempfile::tempdir().unwrap();
        let config = StorageConfig {
            warm_log: false,
            ..StorageConfig::new(dir.path())
        };
        let open = || {
            let mut restoring = Restoring::new(true, true);
            let storage = storage::open(&config, &mut restoring).unwrap();
            (storage, restoring.finish())
        };
        let stored = |tree: &Tree| {
            let nodes = tree.all();
            let mut nodes: Vec<String> = nodes
                .map(|(id, node)| format!("{} {:?}", tree.path_of(id), StoredNode::of(node)))
                .collect();
            nodes.sort_unstable();
            nodes
        };
        let tree = tree(400, |_| 50_000);
        assert!(divided(&tree, table_bytes(tree.data_bytes())).len() > 2);
        {
            let (mut storage, _) = open();
            let install = write_aside(&tree, Zxid(ZXID), &storage.places).unwrap();
            install.switch(&mut storage.log, &storage.state).unwrap();
            // Only the table that completes the installation.
            assert!(storage.state.waiting_tables() <= 1);
        }
        let (storage, found) = open();
        assert_eq!(storage.state.durable_zxid(), ZXID);
        assert_eq!(stored(&found), stored(&tree));
    }
}
