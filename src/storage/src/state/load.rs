//! Reads the whole state, in key order.
//!
//! Reading, checking, decompressing and merging the tables takes almost as long as building the
//! tree. So a second thread reads ahead, by a few small batches. More readers would not help,
//! because only one thread can build the tree.

use std::path::Path;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::time::{Duration, Instant};

use base::hooks;
use base::ids::{SessionId, Zxid};
use base::time::millis;
use datatree::ops;
use datatree::tree::Tree;
use datatree::tree::acl::{AclList, from_wire};
use datatree::tree::stored::{SortedRestore, StoredNode};
use proto::Acl;
use rocksdb::{DB, Range, ReadOptions};

use super::batch::{ACL, NODE, SESSION};
use super::{damaged, failed, record};
use crate::{RecordError, StateVisitor, StorageConfig, StorageError};

/// A batch ends with the entry that reaches this size.
const BATCH_BYTES: usize = 256 << 10;
const QUEUED_BATCHES_MAX: usize = 4;

/// Builds a tree from the records of the state.
pub(super) struct TreeBuilder {
    pub tree: Tree,
    /// Present from the first node until the marker.
    nodes: Option<SortedRestore>,
}

impl TreeBuilder {
    pub(super) fn new(config: &StorageConfig) -> TreeBuilder {
        TreeBuilder {
            tree: config.tree(Tree::bare),
            nodes: None,
        }
    }
}

impl StateVisitor for TreeBuilder {
    fn acl(&mut self, id: u32, bytes: &[u8]) -> Result<(), RecordError> {
        let list: Vec<Acl<'_>> = jute::from_slice(bytes).map_err(|e| RecordError::Acl(id, e))?;
        self.tree
            .restore_acl(id, list.iter().map(from_wire).collect::<AclList>());
        Ok(())
    }

    fn session(&mut self, id: SessionId, timeout_ms: i32) {
        self.tree.restore_session(id, millis(timeout_ms));
    }

    fn node(&mut self, path: &str, node: StoredNode<'_>) -> Result<(), RecordError> {
        let nodes = self.nodes.get_or_insert_default();
        Ok(nodes.node(&mut self.tree, path, node)?)
    }

    fn marker(&mut self, zxid: Zxid) {
        if let Some(nodes) = self.nodes.take() {
            nodes.finish(&mut self.tree);
        }
        self.tree.finish_restore(zxid);
        ops::rebuild_quota_index(&mut self.tree);
    }
}

/// Passes all records to `into`. Calls `report` once per `interval`, with the nodes so far and the
/// percentage of the state.
pub(super) fn restore_entries(
    (db, dir): (&DB, &Path),
    into: &mut dyn StateVisitor,
    interval: Duration,
    mut report: impl FnMut(u64, u64),
) -> Result<(), StorageError> {
    std::thread::scope(|scope| {
        // An early return drops the receiver, which ends the reader.
        let (sender, batches) = sync_channel(QUEUED_BATCHES_MAX);
        std::thread::Builder::new()
            .name("state-reader".to_owned())
            .spawn_scoped(scope, move || read_ahead(db, &sender))
            .map_err(|e| StorageError::io("starting a thread to read", dir, e))?;

        let mut nodes = 0;
        let mut reported = Instant::now();
        for batch in batches {
            let batch = batch.map_err(|e| failed("reading the state", dir, &e))?;
            for (key, value) in batch.entries() {
                restore_entry(dir, key, value, into)?;
                nodes += u64::from(key.starts_with(&[NODE]));
            }

            if reported.elapsed() >= interval
                && let Some((key, _)) = batch.entries().last()
            {
                reported = Instant::now();
                report(nodes, percent_before(db, key));
            }
        }
        Ok(())
    })
}

/// Consecutive keys and values.
struct RecordBatch {
    bytes: Vec<u8>,
    /// The offsets at which each key begins, its value begins, and its value ends.
    offsets: Vec<[usize; 3]>,
}

impl RecordBatch {
    fn new() -> RecordBatch {
        RecordBatch {
            // The last entry usually fits too.
            bytes: Vec::with_capacity(BATCH_BYTES * 5 / 4),
            offsets: Vec::new(),
        }
    }

    fn push(&mut self, key: &[u8], value: &[u8]) {
        let start = self.bytes.len();
        self.bytes.extend_from_slice(key);
        self.bytes.extend_from_slice(value);
        self.offsets
            .push([start, start + key.len(), self.bytes.len()]);
    }

    fn entries(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        let offsets = self.offsets.iter();
        offsets.map(|&[key, value, end]| (&self.bytes[key..value], &self.bytes[value..end]))
    }
}

/// Sends all records but the marker to `batches`, in key order. Runs on the reader thread, and ends
/// early if the receiver is dropped.
fn read_ahead(db: &DB, batches: &SyncSender<Result<RecordBatch, rocksdb::Error>>) {
    let mut read = ReadOptions::default();
    read.fill_cache(false);
    // The readahead applies to each overlapping table.
    read.set_readahead_size(1 << 20);
    let mut iter = db.raw_iterator_opt(read);
    iter.seek([ACL]);

    let mut batch = RecordBatch::new();
    while let Some((key, value)) = iter.item() {
        batch.push(key, value);
        if batch.bytes.len() >= hooks::scaled(BATCH_BYTES) {
            let full = std::mem::replace(&mut batch, RecordBatch::new());
            if batches.send(Ok(full)).is_err() {
                return;
            }
        }
        iter.next();
    }

    // Without the status, a corrupt block would look like the end of the tree.
    let _ = batches.send(iter.status().map(|()| batch));
}

/// Decodes one record as a node, a session or an ACL, according to the key's first byte, and passes
/// the result to `into`.
fn restore_entry(
    dir: &Path,
    key: &[u8],
    value: &[u8],
    into: &mut dyn StateVisitor,
) -> Result<(), StorageError> {
    let refused = |error: RecordError| StorageError::Restore {
        place: dir.to_path_buf(),
        why: error.to_string(),
    };

    match key.split_first() {
        Some((&NODE, path)) => {
            let path = std::str::from_utf8(path).ok();
            let (Some(path), Some(node)) = (path, record::decode(value)) else {
                return Err(damaged(dir, "a node is malformed"));
            };
            into.node(path, node).map_err(refused)
        }
        Some((&SESSION, id)) => {
            let (Ok(id), Ok(timeout)) = (id.try_into(), value.try_into()) else {
                return Err(damaged(dir, "a session is malformed"));
            };
            into.session(
                SessionId(i64::from_be_bytes(id)),
                i32::from_be_bytes(timeout),
            );
            Ok(())
        }
        Some((&ACL, id)) => match id.try_into() {
            Ok(id) => into.acl(u32::from_be_bytes(id), value).map_err(refused),
            Err(_) => Err(damaged(dir, "an ACL list is malformed")),
        },
        _ => Err(damaged(dir, "it has a key of an unknown kind")),
    }
}

/// The share of the tables' bytes that precede `key`.
fn percent_before(db: &DB, key: &[u8]) -> u64 {
    let ranges = [Range::new(&[], key), Range::new(key, &[u8::MAX])];
    match db.get_approximate_sizes(&ranges)[..] {
        [before, after] => before * 100 / (before + after).max(1),
        _ => 0,
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use base::ids::SessionId;
    use datatree::tree::stored::StoredNode;

    use super::*;
    use crate::{CheckpointBatch, Storage, StorageConfig};

    const NODES: u64 = 4000;

    /// Accepts this many nodes.
    struct Accept(u64);

    impl StateVisitor for Accept {
        fn acl(&mut self, _: u32, _: &[u8]) -> Result<(), RecordError> {
            Ok(())
        }

        fn session(&mut self, _: SessionId, _: i32) {}

        fn node(&mut self, path: &str, _: StoredNode<'_>) -> Result<(), RecordError> {
            let refused = std::io::Error::other(format!("{path} is refused"));
            self.0 = self.0.checked_sub(1).ok_or(refused)?;
            Ok(())
        }

        fn marker(&mut self, _: Zxid) {}
    }

    /// A state of more batches than the queue holds, in which every node is stored twice.
    fn filled(dir: &Path) -> Storage {
        let (storage, _) = crate::open(&StorageConfig::new(dir)).unwrap();
        let node = StoredNode {
            data: Some(&[7; 1000]),
            ..StoredNode::default()
        };
        for _ in 0..2 {
            let mut batch = CheckpointBatch::new(Zxid::ZERO);
            (0..NODES).for_each(|n| batch.put_node(&format!("/{n:04}"), &node));
            storage.state.write(batch).unwrap();
        }
        storage
    }

    #[test]
    fn progress_follows_the_nodes_that_were_read() {
        let dir = tempfile::tempdir().unwrap();
        let storage = filled(dir.path());
        let store = storage.state.store.read();
        let mut reports = Vec::new();
        let report = |nodes, percent| reports.push((nodes, percent));
        let state = (store.get().unwrap(), dir.path());
        restore_entries(state, &mut Accept(NODES), Duration::ZERO, report).unwrap();
        assert!(reports.len() > 2 * QUEUED_BATCHES_MAX, "{reports:?}");
        assert_eq!(reports.last().unwrap().0, NODES);
        for (nodes, percent) in reports {
            let exact = nodes * 100 / NODES;
            assert!(percent.abs_diff(exact) < 10, "{percent} % at {exact} %");
        }
    }

    #[test]
    fn refused_node_ends_the_reader() {
        let dir = tempfile::tempdir().unwrap();
        drop(filled(dir.path()));
        let view = crate::StateView::open(&StorageConfig::new(dir.path())).unwrap();
        let error = view.restore(&mut Accept(1));
        assert!(error.unwrap_err().to_string().contains("/0001 is refused"));
    }
}
