//! Warns about znodes whose data or child list is approaching the largest response that clients accept. A client that
//! gets a larger response drops its connection, reconnects and retries forever. Java has no equivalent.

use std::sync::Arc;

use base::locks::Mutex;
use datatree::tree::{NodeId, Tree};

use crate::context::Context;

/// The default `jute.maxbuffer` of Java's clients. Older versions used 4 MB.
const CLIENT_BYTES_MAX: usize = 0xf_ffff;
const NEAR_BYTES: usize = CLIENT_BYTES_MAX / 4 * 3;
/// Node slots scanned per acquisition of the tree's lock, and acquisitions per call.
const BATCH_NODES: u32 = 4096;
const BATCHES: u32 = 4;
/// The paths of this many of the largest znodes are kept, except for very long paths.
const NAMED_MAX: usize = 100;
const PATH_BYTES_MAX: usize = 1024;
const NAMED_IN_LOG_MAX: usize = 5;
const WARNING_INTERVAL_MS: i64 = 3_600_000;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LargeNode {
    pub path: String,
    /// Approximate size of the response.
    pub bytes: usize,
    /// True if the child list is large, false if the data is.
    pub has_long_list: bool,
}

#[derive(Debug, Default)]
pub struct LargeNodes {
    pub count: usize,
    /// Largest first.
    pub named: Vec<LargeNode>,
}

/// An incremental scan of all znodes. Takes a minute per million znodes.
#[derive(Default)]
pub struct LargeNodeScan(Mutex<Progress>);

#[derive(Default)]
struct Progress {
    next: Option<NodeId>,
    seen: LargeNodes,
    warned_at_ms: Option<i64>,
    found: Arc<LargeNodes>,
}

impl LargeNodes {
    fn add(&mut self, node: LargeNode) {
        self.count += 1;
        if node.path.len() > PATH_BYTES_MAX {
            return;
        }
        let at = self.named.partition_point(|one| one.bytes >= node.bytes);
        self.named.insert(at, node);
        self.named.truncate(NAMED_MAX);
    }
}

impl LargeNodeScan {
    /// The result of the last complete scan.
    pub fn found(&self) -> Arc<LargeNodes> {
        self.0.lock().found.clone()
    }

    /// Call every second.
    pub fn advance(&self, context: &Context) {
        let mut progress = self.0.lock();
        for _ in 0..BATCHES {
            progress.scan_batch(&context.tree());
            if progress.next.is_none() {
                progress.found = Arc::new(std::mem::take(&mut progress.seen));
                break;
            }
        }
        let now_ms = context.now_ms();
        let is_due = |at_ms| now_ms - at_ms >= WARNING_INTERVAL_MS;
        if progress.found.count > 0 && progress.warned_at_ms.is_none_or(is_due) {
            progress.warned_at_ms = Some(now_ms);
            let found = progress.found.clone();
            drop(progress);
            warn(&found);
        }
    }
}

impl Progress {
    fn scan_batch(&mut self, tree: &Tree) {
        let (nodes, next) = tree.some(self.next.unwrap_or(NodeId::ROOT), BATCH_NODES);
        for (id, node) in nodes {
            let (list, data) = (tree.listing_bytes(id), node.data_len());
            if list.max(data) >= NEAR_BYTES {
                self.seen.add(LargeNode {
                    path: tree.path_of(id),
                    bytes: list.max(data),
                    has_long_list: list > data,
                });
            }
        }
        self.next = next;
    }
}

fn warn(found: &LargeNodes) {
    let name = |node: &LargeNode| {
        let what = if node.has_long_list {
            "children"
        } else {
            "data"
        };
        format!("{:?} ({what}, {} KB)", node.path, node.bytes >> 10)
    };
    let named = found.named.iter().take(NAMED_IN_LOG_MAX).map(name);
    tracing::warn!(
        "znodes that are nearly too long for clients: {}, {}. A client accepts responses up to its jute.maxbuffer, \
         1 MB by default (4 MB before ZooKeeper 3.6), and disconnects on larger ones. Split the children or data of \
         these znodes, or raise jute.maxbuffer on the clients",
        found.count,
        named.collect::<Vec<_>>().join(", ")
    );
}
