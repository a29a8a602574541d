//! Warns about znodes whose data or child list is approaching the largest response that clients accept. A client that
//! gets a larger response drops its connection, reconnects and retries forever. Java has no equivalent.

use std::sync::Arc;

use datatree::tree::NodeId;

use crate::Pipeline;

/// The default `jute.maxbuffer` of Java's clients. Older versions used 4 MB.
const CLIENT_BYTES_MAX: usize = 0xf_ffff;
const NEAR_BYTES: usize = CLIENT_BYTES_MAX / 4 * 3;
/// Node slots scanned per acquisition of the tree's lock, and acquisitions per call.
const LOOKED_AT_MAX: u32 = 4096;
const HOLDS: u32 = 4;
/// The paths of this many of the largest znodes are kept, except for very long paths.
const NAMED_MAX: usize = 100;
const PATH_BYTES_MAX: usize = 1024;
const NAMED_IN_LOG_MAX: usize = 5;
const TELL_EVERY_MS: i64 = 3_600_000;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LongNode {
    pub path: String,
    /// Approximate size of the response.
    pub bytes: usize,
    /// True if the child list is large, false if the data is.
    pub has_long_list: bool,
}

#[derive(Debug, Default)]
pub struct LongNodes {
    pub count: usize,
    /// Largest first.
    pub named: Vec<LongNode>,
}

/// An incremental scan of all znodes. Takes a minute per million znodes.
#[derive(Default)]
pub(crate) struct LargeNodeScan {
    next: Option<NodeId>,
    seen: LongNodes,
    told_at_ms: Option<i64>,
    /// The result of the last complete scan.
    found: Arc<LongNodes>,
}

impl LongNodes {
    fn add(&mut self, node: LongNode) {
        self.count += 1;
        if node.path.len() > PATH_BYTES_MAX {
            return;
        }
        let at = self.named.partition_point(|one| one.bytes >= node.bytes);
        self.named.insert(at, node);
        self.named.truncate(NAMED_MAX);
    }
}

impl Pipeline {
    pub fn long_nodes(&self) -> Arc<LongNodes> {
        self.long_nodes.lock().found.clone()
    }

    /// Call every second.
    pub fn look_for_long_nodes(&self) {
        let mut look = self.long_nodes.lock();
        for _ in 0..HOLDS {
            let tree = self.tree.read();
            let (nodes, next) = tree.some(look.next.unwrap_or(NodeId::ROOT), LOOKED_AT_MAX);
            for (id, node) in nodes {
                let (list, data) = (tree.listing_bytes(id), node.data_len());
                if list.max(data) >= NEAR_BYTES {
                    look.seen.add(LongNode {
                        path: tree.path_of(id),
                        bytes: list.max(data),
                        has_long_list: list > data,
                    });
                }
            }
            drop(tree);
            look.next = next;
            if next.is_none() {
                look.found = Arc::new(std::mem::take(&mut look.seen));
                break;
            }
        }
        let now_ms = self.now_ms();
        let is_due = look
            .told_at_ms
            .is_none_or(|at_ms| now_ms - at_ms >= TELL_EVERY_MS);
        if look.found.count > 0 && is_due {
            look.told_at_ms = Some(now_ms);
            let found = look.found.clone();
            drop(look);
            tell(&found);
        }
    }
}

fn tell(found: &LongNodes) {
    let name = |node: &LongNode| {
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
