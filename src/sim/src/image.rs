//! A whole tree as a value, for checkpoints and snapshots, and a digest for comparing two trees.
//! Does no I/O.

use std::collections::BTreeMap;
use std::hash::{Hash, Hasher};
use std::time::Duration;

use base::ids::{SessionId, Zxid};
use base::time::AsMillis;
use datatree::ops;
use datatree::tree::acl::AclList;
use datatree::tree::stored::StoredNode;
use datatree::tree::{Node, NodeId, Tree};

struct StoredOwned {
    path: String,
    node: StoredNode<'static>,
    data: Option<Box<[u8]>>,
}

pub struct Image {
    pub zxid: Zxid,
    acls: BTreeMap<u32, AclList>,
    sessions: BTreeMap<SessionId, Duration>,
    nodes: Vec<StoredOwned>,
}

/// The path as it is stored. The root is "/".
fn stored_path(tree: &Tree, id: NodeId) -> String {
    let path = tree.path_of(id);
    if path.is_empty() {
        "/".to_owned()
    } else {
        path
    }
}

impl Image {
    pub fn of(tree: &Tree) -> Image {
        let mut acls = BTreeMap::new();
        let mut nodes = Vec::with_capacity(tree.node_count());
        tree.walk(NodeId::ROOT, &mut |id, node| {
            let stored = StoredNode {
                stat: node.stat_fields(),
                acl: node.acl,
                data: None,
            };
            acls.entry(stored.acl)
                .or_insert_with(|| tree.acl(node).clone());
            nodes.push(StoredOwned {
                path: stored_path(tree, id),
                data: node.data().map(Box::from),
                node: stored,
            });
        });

        Image {
            zxid: tree.last_zxid(),
            acls,
            sessions: tree.sessions().collect(),
            nodes,
        }
    }

    pub fn to_tree(&self) -> Tree {
        let mut tree = Tree::bare(true);
        for (id, list) in &self.acls {
            tree.restore_acl(*id, list.clone());
        }
        for (session, timeout) in &self.sessions {
            tree.restore_session(*session, *timeout);
        }

        for StoredOwned { path, node, data } in &self.nodes {
            let node = StoredNode {
                data: data.as_deref(),
                ..*node
            };
            if let Err(why) = tree.restore_node(path, node) {
                panic!("an image of our own cannot be restored: {why}");
            }
        }

        tree.finish_restore(self.zxid);
        ops::rebuild_quota_index(&mut tree);
        tree
    }
}

/// Equal for equal trees and session tables, regardless of insertion order.
pub(crate) fn digest(tree: &Tree) -> u64 {
    let mut sum = 0u64;
    for (id, node) in tree.all() {
        sum = sum.wrapping_add(node_hash(tree, &tree.path_of(id), node));
    }
    for (session, timeout) in tree.sessions() {
        let mut hasher = Fnv::default();
        (session.0, timeout.millis_i32()).hash(&mut hasher);
        sum = sum.wrapping_add(hasher.finish());
    }
    sum
}

/// Describes where `tree` differs from the expected tree `right`.
pub(crate) fn difference(tree: &Tree, right: &Tree) -> String {
    let paths = [tree, right].map(|tree| tree.all().map(|(id, _)| tree.path_of(id)));
    let hash = |tree: &Tree, path: &str| tree.get(path).map(|node| node_hash(tree, path, node));
    let mut paths = paths.into_iter().flatten();
    let Some(path) = paths.find(|path| hash(tree, path) != hash(right, path)) else {
        return "other sessions".to_owned();
    };
    let [has, lacks] = [tree, right].map(|tree| tree.get(&path).map(|node| tree.stat(node)));
    format!("{path:?} as {has:x?}, and not as {lacks:x?}")
}

fn node_hash(tree: &Tree, path: &str, node: &Node) -> u64 {
    // Members update the config znode locally, without a transaction.
    if path == "/zookeeper/config" {
        return 0;
    }

    let mut hasher = Fnv::default();
    hasher.write(path.as_bytes());
    let stored = node.stat_fields();
    node.data().unwrap_or_default().hash(&mut hasher);

    let numbers = [
        stored.czxid.0,
        stored.mzxid.0,
        stored.pzxid.0,
        stored.ctime,
        stored.mtime,
        stored.ephemeral_owner,
    ];
    numbers.hash(&mut hasher);

    for entry in tree.acl(node).iter() {
        (entry.perms, &entry.scheme, &entry.id).hash(&mut hasher);
    }
    (stored.version, stored.cversion, stored.aversion).hash(&mut hasher);
    hasher.finish()
}

/// FNV-1a, because the standard hasher is randomly keyed.
pub(crate) struct Fnv(u64);

impl Default for Fnv {
    fn default() -> Self {
        Fnv(0xcbf2_9ce4_8422_2325)
    }
}

impl Hasher for Fnv {
    fn write(&mut self, bytes: &[u8]) {
        for chunk in bytes.chunks(8) {
            let mut word = [0; 8];
            word[..chunk.len()].copy_from_slice(chunk);
            self.0 = (self.0 ^ u64::from_le_bytes(word)).wrapping_mul(0x100_0000_01b3);
            self.0 ^= self.0 >> 29;
        }
    }

    fn finish(&self) -> u64 {
        self.0.wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ (self.0 >> 32)
    }
}
