//! Warns about znodes whose data or child list is approaching the largest response that clients
//! accept. A client that gets a larger response drops its connection, reconnects and retries
//! forever. The same scan warns about parents whose counter for sequential names is approaching its
//! end. Java has no equivalent.

use std::sync::Arc;

use base::locks::{Mutex, Rank};
use context::Context;
use datatree::tree::{NodeId, Tree};
use telemetry::alarms::{Alarm, AlarmKind, Alarms};

/// The default `jute.maxbuffer` of Java's clients. Older versions used 4 MB.
const CLIENT_BYTES_MAX: usize = 0xf_ffff;
const NEAR_BYTES: usize = CLIENT_BYTES_MAX / 4 * 3;
/// Node slots scanned per acquisition of the tree's lock, and acquisitions per call.
const BATCH_NODES: u32 = 4096;
const BATCHES: u32 = 4;
/// The paths of this many of the largest znodes are kept, except for very long paths.
const NAMED_MAX: usize = 100;
const PATH_BYTES_MAX: usize = 1024;
const NAMED_IN_ALARM_MAX: usize = 5;
/// The counter at which the alarm begins: half of its range, which leaves the operator as much time
/// as the first half took.
const COUNTER_HIGH: i32 = 1 << 30;

#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
pub struct LargeNode {
    pub path: String,
    /// Approximate size of the response.
    pub bytes: usize,
    /// True if the child list is large, false if the data is.
    #[serde(rename = "children")]
    pub has_long_list: bool,
}

#[derive(Debug, Default)]
pub struct LargeNodes {
    pub count: usize,
    /// Largest first.
    pub named: Vec<LargeNode>,
}

/// An incremental scan of all znodes. Takes a minute per million znodes.
pub struct LargeNodeScan(Mutex<Progress>);

#[derive(Default)]
struct Progress {
    next: Option<NodeId>,
    seen: LargeNodes,
    /// The highest counters seen in this scan, highest first, each with the path of its znode.
    counters: Vec<(i32, String)>,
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
    pub(crate) fn new() -> LargeNodeScan {
        LargeNodeScan(Rank::Monitor.mutex(Progress::default()))
    }

    /// The result of the last complete scan.
    pub fn found(&self) -> Arc<LargeNodes> {
        self.0.lock().found.clone()
    }

    /// Scans some more znodes, and updates the alarms after the last. Call every second.
    pub fn advance(&self, context: &Context) {
        let alarms = &context.alarms;
        let mut progress = self.0.lock();
        for _ in 0..BATCHES {
            progress.scan_batch(&context.tree.read());
            if progress.next.is_none() {
                progress.found = Arc::new(std::mem::take(&mut progress.seen));
                report_sizes(&progress.found, alarms);
                report_counters(std::mem::take(&mut progress.counters), alarms);
                break;
            }
        }
    }
}

impl Progress {
    /// Examines the next batch of znodes for large responses and high counters. `next` is `None`
    /// afterwards if the scan is complete.
    fn scan_batch(&mut self, tree: &Tree) {
        let (nodes, next) = tree.some(self.next.unwrap_or(NodeId::ROOT), BATCH_NODES);
        for (id, node) in nodes {
            let list = tree.listing_bytes(id);
            let data = node.data_len();
            if list.max(data) >= NEAR_BYTES {
                self.seen.add(LargeNode {
                    path: tree.path_of(id),
                    bytes: list.max(data),
                    has_long_list: list > data,
                });
            }

            if node.cversion() >= COUNTER_HIGH {
                self.add_counter(node.cversion(), tree.path_of(id));
            }
        }
        self.next = next;
    }

    fn add_counter(&mut self, counter: i32, mut path: String) {
        path.truncate(path.floor_char_boundary(PATH_BYTES_MAX));
        let at = self
            .counters
            .partition_point(|(other, _)| *other >= counter);
        self.counters.insert(at, (counter, path));
        self.counters.truncate(NAMED_IN_ALARM_MAX);
    }
}

fn report_sizes(found: &LargeNodes, alarms: &Alarms) {
    if found.count == 0 {
        return alarms.clear(AlarmKind::LargeNode);
    }

    let text = format!(
        "znodes that are nearly too long for clients: {}. A client accepts responses up to its jute.maxbuffer, 1 MB by \
         default (4 MB before ZooKeeper 3.6), and disconnects on larger ones. Raise jute.maxbuffer on the clients, or \
         split the children or data of these znodes",
        found.count
    );

    let named = found.named.iter().take(NAMED_IN_ALARM_MAX);
    let paths = named.map(|node| node.path.clone()).collect();
    alarms.raise(Alarm::new(AlarmKind::LargeNode, text).with_paths(paths));
}

fn report_counters(counters: Vec<(i32, String)>, alarms: &Alarms) {
    let Some((highest, _)) = counters.first() else {
        return alarms.clear(AlarmKind::SequenceCounter);
    };

    let text = format!(
        "a parent's counter for sequential names is past 2^30, and the names repeat after {} more creates. Stop their \
         clients, drain or copy the children that are still needed, then delete these parents and create them again",
        i32::MAX - highest
    );

    let paths = counters.into_iter().map(|(_, path)| path).collect();
    alarms.raise(Alarm::new(AlarmKind::SequenceCounter, text).with_paths(paths));
}

#[cfg(test)]
mod tests {
    use pipeline::testing::{Rig, create, delete, request};
    use proto::client::SetDataRequest;
    use proto::{Buffer, OpCode, Text};

    use super::*;

    #[test]
    fn znodes_near_client_limit_are_reported() {
        let rig = Rig::new();
        let scan = LargeNodeScan::new();
        let peer = rig.connected();
        let data = SetDataRequest {
            path: Text::from("/data"),
            data: Buffer::from(&[1; 900_000][..]),
            version: -1,
        };
        rig.send(&peer, &create(1, "/data", 0));
        rig.send(&peer, &request(2, OpCode::SET_DATA, &data));
        rig.send(&peer, &create(3, "/list", 0));
        for child in 0..4000 {
            let path = format!("/list/{child:0200}");
            rig.send(&peer, &create(4, path.leak(), 0));
            rig.disk();
        }
        scan.advance(rig.pipeline.context());
        let found = scan.found();
        let named = found
            .named
            .iter()
            .map(|one| (&*one.path, one.has_long_list));
        assert_eq!(found.count, 2);
        assert_eq!(
            named.collect::<Vec<_>>(),
            [("/data", false), ("/list", true)]
        );
        rig.send(&peer, &delete(5, "/data"));
        rig.disk();
        scan.advance(rig.pipeline.context());
        assert_eq!(scan.found().count, 1);
    }
}
