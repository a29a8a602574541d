//! The in-memory data tree at one zxid, and its primitive mutations: znodes, ACLs, ephemeral
//! owners, sessions and quotas. Corresponds to Java's `DataTree`.
//!
//! Has no dependency on sockets, clocks, disks or watchers. An impossible mutation returns an error
//! ([`CreateError`] and others) and never stops the server, because such mutations occur when a log
//! is replayed over a newer tree.

#![deny(clippy::disallowed_methods)]

pub mod acl;
pub mod changes;
mod children;
pub mod cursor;
pub mod digest;
mod drift;
pub mod first_names;
mod index;
mod java_order;
pub mod missing_acls;
mod node;
pub mod path;
mod prefetch;
mod prefix_index;
pub mod quota;
mod size_class;
pub mod stored;
pub(crate) mod usage;
pub mod value;
pub mod watch;

use std::collections::BTreeSet;
use std::time::Duration;

use acl::{AclList, AclTable};
use base::hashing::RandomState;
use base::ids::{SessionId, Zxid};
use base::locks::Mutex;
use base::memory::Reservation;
use base::time::{WallTime, millis};
use changes::Changes;
use digest::{NodeDigest, TreeDigest};
use drift::Drift;
use hashbrown::{HashMap, HashSet};
use index::PathIndex;
pub(crate) use node::TTL_MS_MAX;
pub use node::{Descendants, Kind, Node, NodeId};
use node::{Dir, Slab};
use proto::txn::TxnDigest;
use proto::{Stat, StatPersisted};
use quota::QuotaIndex;

type Set<T> = HashSet<T, RandomState>;
/// A set that may have millions of nodes. Unlike a hash table it never rehashes under the tree's
/// lock, and its order is that of the nodes in memory.
type NodeSet = BTreeSet<NodeId>;
type Map<K, V> = HashMap<K, V, RandomState>;

#[derive(Debug, PartialEq, Eq)]
pub enum CreateError {
    NoParent,
    /// Hands back the ACL of the node that was not created.
    Exists(AclList),
}

/// A node to create. The request has already been validated.
pub struct NewNode<'a> {
    pub path: &'a str,
    pub data: Option<&'a [u8]>,
    pub acl: AclList,
    pub kind: Kind,
    /// The parent's cversion after the create; -1 increments the current value.
    pub parent_cversion: i32,
    pub zxid: Zxid,
    pub time: WallTime,
}

/// The ephemerals of a session.
#[derive(Default)]
struct SessionEphemerals {
    nodes: NodeSet,
    path_bytes: usize,
}

/// The znodes, with their ACLs and sessions. Aligned to a pair of cache lines, so that no field is
/// fetched with the word of the lock around the tree, which every batch of reads writes.
#[repr(align(128))]
pub struct Tree {
    slab: Slab,
    index: PathIndex,
    acls: AclTable,
    ephemerals: Map<SessionId, SessionEphemerals>,
    containers: NodeSet,
    ttls: NodeSet,
    /// The timeouts in milliseconds, as they are stored.
    sessions: Map<SessionId, i32>,
    pub(crate) quotas: QuotaIndex,
    last: Zxid,
    /// The zxid at which the current leader's epoch began.
    epoch_began: Zxid,
    /// `extendedTypesEnabled`.
    extended_types: bool,
    bytes: u64,
    /// The memory of all znodes: see [`usage`].
    node_bytes: usize,
    charge: Mutex<Option<Reservation>>,
    /// High-water mark of a node's data length.
    longest_data: usize,
    /// `None` if `digest.enabled` is off.
    digest: Option<TreeDigest>,
    drift: Drift,
    /// A fuzzy snapshot may already reflect transactions up to this zxid, which are then replayed.
    /// The digest is meaningless before this zxid.
    exact_from: Zxid,
    /// A fuzzy snapshot may also lack nodes that were deleted while it was taken, and leaves no
    /// trace of that. Before this zxid, digest mismatches are ignored until one digest has matched.
    digest_grace_until: Zxid,
    changes: Changes,
    /// See [`Tree::placeholder`].
    is_placeholder: bool,
}

impl Tree {
    /// The initial tree: the root and the reserved nodes.
    pub fn new(extended_types: bool) -> Tree {
        let mut tree = Tree::bare(extended_types);
        tree.add_reserved();
        tree
    }

    /// Disables the digest, for `digest.enabled=false`.
    #[must_use]
    pub fn without_digest(mut self) -> Tree {
        self.digest = None;
        self
    }

    /// An empty tree with the same settings, which stands in for the data at `zxid` while that data
    /// is only on disk. A placeholder must not be served, changed or stored.
    #[must_use]
    pub fn placeholder(&self, zxid: Zxid) -> Tree {
        let mut tree = Tree::new(self.extended_types);
        tree.digest.take_if(|_| self.digest.is_none());
        // The root's ACL also guards the AdminServer's access to the data on disk.
        let nobody = AclList::from([crate::auth::AclEntry::world(0)]);
        tree.set_acl(NodeId::ROOT, nobody, 0);
        tree.finish_restore(zxid);
        tree.is_placeholder = true;
        tree
    }

    pub fn is_placeholder(&self) -> bool {
        self.is_placeholder
    }

    /// A tree with only the root, for loading a stored tree into.
    pub fn bare(extended_types: bool) -> Tree {
        let mut root = Node::new("", Some(b""));
        root.dir = Some(Dir::empty(String::new(), Zxid::ZERO));
        let mut tree = Tree {
            slab: Slab::default(),
            index: PathIndex::default(),
            acls: AclTable::default(),
            ephemerals: Map::default(),
            containers: NodeSet::new(),
            ttls: NodeSet::new(),
            sessions: Map::default(),
            quotas: QuotaIndex::default(),
            last: Zxid::ZERO,
            epoch_began: Zxid::ZERO,
            extended_types,
            bytes: 0,
            node_bytes: 0,
            charge: Mutex::default(),
            digest: Some(TreeDigest::default()),
            exact_from: Zxid::ZERO,
            drift: Drift::default(),
            digest_grace_until: Zxid::ZERO,
            longest_data: 0,
            changes: Changes::default(),
            is_placeholder: false,
        };

        root.set_counts();
        root.digest = NodeDigest::of_body("", Some(b""));
        tree.node_bytes = tree.bytes_of(&root);
        let id = tree.slab.insert(root);
        assert_eq!(id, NodeId::ROOT);
        tree.rehash(id);
        tree.mark_dirty(id);
        tree
    }

    // --- reading ---

    /// Looks up a node by path. "/" and "" both mean the root; no other normalization is done.
    pub fn find(&self, path: &str) -> Option<NodeId> {
        let path = path.as_bytes();
        if matches!(path, b"" | b"/") {
            return Some(NodeId::ROOT);
        }
        self.index
            .find(self.index.hash(path), |id| self.has_path(id, path))
    }

    /// Whether the node has this path. The node must not be the root.
    #[inline]
    fn has_path(&self, id: NodeId, path: &[u8]) -> bool {
        let node = self.slab.get(id);
        let dir = self.dir(node.parent);
        dir.is_some_and(|dir| path::is_joined(path, &dir.path, node.name()))
    }

    /// Like [`Tree::find`], but skips the path comparison, so a hash collision may return the wrong
    /// node. Faster, and good enough for estimates.
    pub fn guess(&self, path: &[u8]) -> Option<NodeId> {
        match path {
            b"" | b"/" => Some(NodeId::ROOT),
            _ => self.index.propose(self.index.hash(path)),
        }
    }

    /// Upper bounds on any node's data length and ACL [`crate::auth::weight`].
    pub(crate) fn largest_node(&self) -> (usize, usize) {
        let root = self.slab.get(NodeId::ROOT).data_len();
        (self.longest_data.max(root), self.acls.heaviest)
    }

    pub fn get(&self, path: &str) -> Option<&Node> {
        self.find(path).map(|id| self.slab.get(id))
    }

    pub fn node(&self, id: NodeId) -> &Node {
        self.slab.get(id)
    }

    /// Returns `None` if the node was deleted.
    pub fn live_node(&self, id: NodeId) -> Option<&Node> {
        let is_known = id.0 < self.slab.slot_count();
        is_known
            .then(|| self.node(id))
            .filter(|node| node.is_live())
    }

    pub fn path_of(&self, id: NodeId) -> String {
        let mut path = String::new();
        self.path_into(id, &mut path);
        path
    }

    /// Like [`Tree::path_of`], but writes into a reusable buffer.
    pub(crate) fn path_into(&self, id: NodeId, path: &mut String) {
        if id == NodeId::ROOT {
            "/".clone_into(path);
            return;
        }

        let node = self.slab.get(id);
        let parent = self.dir(node.parent).map_or("", |d| &*d.path);
        path.clear();
        path.reserve_exact(parent.len() + 1 + node.name().len());
        path.push_str(parent);
        path.push('/');
        path.push_str(node.name());
    }

    pub fn kind(&self, node: &Node) -> Kind {
        Kind::of(node.owner, self.extended_types)
    }

    pub fn stat(&self, node: &Node) -> Stat {
        let stat = node.stat_fields();
        let kind = self.kind(node);
        client_stat(&stat, kind, node.data_len(), node.child_count())
    }

    pub fn acl(&self, node: &Node) -> &AclList {
        self.acls.get(node.acl)
    }

    pub fn acl_is_open(&self, node: &Node) -> bool {
        node.acl == acl::OPEN
    }

    pub fn open_acl(&self) -> AclList {
        self.acls.get(acl::OPEN).clone()
    }

    pub fn children(&self, id: NodeId) -> Children<'_> {
        let next = self.dir(id).map_or(NodeId::NONE, |d| d.first);
        Children { tree: self, next }
    }

    /// The siblings that follow a child in the order of [`Tree::children`].
    pub fn siblings_after(&self, child: NodeId) -> Children<'_> {
        let next = self.slab.get(child).next;
        Children { tree: self, next }
    }

    /// The encoded length of [`Tree::listing`].
    pub fn listing_bytes(&self, id: NodeId) -> usize {
        let Some(dir) = self.dir(id) else { return 4 };
        4 + 4 * dir.count as usize + dir.name_bytes
    }

    /// The encoded length of the child list, if the list is cached.
    pub(crate) fn cached_listing_bytes(&self, id: NodeId) -> Option<usize> {
        Some(self.dir(id)?.listing.get()?.len())
    }

    /// The jute-encoded names of a node's children, or `None` if there are none. Many clients list
    /// the same node, often at the same time, so the list is cached until the children change.
    pub fn listing(&self, id: NodeId) -> Option<&value::Value> {
        let dir = self.dir(id).filter(|dir| dir.count > 0)?;
        Some(dir.listing.get_or_init(|| {
            let mut bytes = Vec::with_capacity(self.listing_bytes(id));
            bytes.extend_from_slice(&dir.count.to_be_bytes());
            let put = |node: &Node| {
                let name = node.name().as_bytes();
                bytes.extend_from_slice(&(name.len() as u32).to_be_bytes());
                bytes.extend_from_slice(name);
            };

            if dir.count <= java_order::CHILDREN_MAX {
                let children = self.children(id).map(|(_, node)| node);
                java_order::sorted(children.collect())
                    .into_iter()
                    .for_each(put);
            } else {
                self.visit_children(id, put);
            }
            value::Value::new(bytes)
        }))
    }

    /// Count and total data size of the node's descendants.
    pub fn below(&self, id: NodeId) -> Descendants {
        self.dir(id).map_or(Descendants::default(), |dir| dir.below)
    }

    /// Iterates over a subtree in pre-order.
    pub fn subtree(&self, top: NodeId) -> impl Iterator<Item = NodeId> {
        let next_of = move |id: &NodeId| {
            let mut at = *id;
            let mut next = self.children(*id).next;
            while next == NodeId::NONE {
                if at == top {
                    return None;
                }
                let node = self.slab.get(at);
                at = node.parent;
                next = node.next;
            }
            Some(next)
        };

        std::iter::successors(Some(top), next_of)
    }

    /// Visits a subtree in pre-order, without recursion.
    pub fn walk(&self, from: NodeId, visit: &mut impl FnMut(NodeId, &Node)) {
        let mut stack = vec![from];
        while let Some(id) = stack.pop() {
            visit(id, self.slab.get(id));
            stack.extend(self.children(id).map(|(child, _)| child));
        }
    }

    /// All descendants of a node, children before their parents.
    pub fn all_below(&self, id: NodeId) -> Vec<NodeId> {
        let mut nodes = Vec::new();
        self.walk(id, &mut |node, _| nodes.push(node));
        nodes.reverse();
        nodes.pop();
        nodes
    }

    pub fn all(&self) -> impl Iterator<Item = (NodeId, &Node)> {
        self.slab.live()
    }

    /// Returns the nodes in the next `slot_count` slab slots, and the id to resume from (`None` at
    /// the end).
    pub fn some(
        &self,
        from: NodeId,
        slot_count: u32,
    ) -> (impl Iterator<Item = (NodeId, &Node)>, Option<NodeId>) {
        let end = from
            .0
            .saturating_add(slot_count)
            .min(self.slab.slot_count());
        let nodes = (from.0..end).map(|at| (NodeId(at), self.slab.get(NodeId(at))));
        let next = (end < self.slab.slot_count()).then_some(NodeId(end));
        (nodes.filter(|(_, node)| node.is_live()), next)
    }

    pub fn node_count(&self) -> usize {
        self.slab.len()
    }

    /// Bytes of paths and data, as `approximate_data_size` counts them.
    pub fn data_bytes(&self) -> u64 {
        self.bytes
    }

    /// The approximate size of the tree on disk, in the state or as a snapshot.
    pub fn stored_bytes(&self) -> u64 {
        /// A stored znode without its path and data.
        const RECORD_BYTES: u64 = 100;
        self.data_bytes() + self.acl_bytes() + self.node_count() as u64 * RECORD_BYTES
    }

    /// Total encoded size of all ACLs. An ACL shared by several nodes counts once.
    pub fn acl_bytes(&self) -> u64 {
        self.acls.bytes()
    }

    /// The highest zxid that a client may have seen: the last transaction's, or the start of the
    /// epoch if the epoch has no transactions yet.
    pub fn last_zxid(&self) -> Zxid {
        self.last.max(self.epoch_began)
    }

    /// The zxid of the last applied transaction.
    pub fn applied_zxid(&self) -> Zxid {
        self.last
    }

    /// Records that the leader's epoch begins at the zxid `at`, and starts the digest's grace
    /// period. Call once the tree has caught up with the leader's history.
    pub fn begin_epoch(&mut self, at: Zxid) {
        self.epoch_began = at;
        self.start_digest_grace();
    }

    pub fn set_last_zxid(&mut self, zxid: Zxid) {
        self.last = zxid;
    }

    /// `None` if digests are disabled.
    pub fn digest(&self) -> Option<&TreeDigest> {
        self.digest.as_ref()
    }

    /// The sum of all node digests; `None` if digests are disabled.
    pub fn digest_sum(&self) -> Option<u64> {
        self.digest.as_ref().map(|d| d.sum)
    }

    /// Advances the tree to `zxid`, updates its memory charge, and checks its digest. Call after a
    /// transaction is fully applied. `expected` is the digest carried by the transaction, if any.
    ///
    /// After a fuzzy snapshot, the digest is not checked before `exact_from`. In the grace period
    /// that follows, a mismatch is ignored, and the first match ends the period.
    pub fn finish_txn(&mut self, zxid: Zxid, expected: Option<TxnDigest>) {
        self.last = zxid;
        self.update_charge();

        if let Some(digest) = &mut self.digest
            && zxid >= self.exact_from
        {
            if zxid < self.digest_grace_until {
                if !expected.is_some_and(|expected| digest.agrees(expected)) {
                    return;
                }
                self.digest_grace_until = Zxid::ZERO;
            }

            digest.record(zxid);
            if let Some(expected) = expected {
                digest.compare(zxid, expected);
            }
        }
    }

    /// A session's ephemerals, in the order of their places in memory.
    pub fn ephemerals_of(&self, session: SessionId) -> impl Iterator<Item = NodeId> + '_ {
        let owned = self.ephemerals.get(&session);
        owned.into_iter().flat_map(|owned| &owned.nodes).copied()
    }

    /// The number of a session's ephemerals, and the total length of their paths.
    pub fn ephemerals_size(&self, session: SessionId) -> (usize, usize) {
        let owned = self.ephemerals.get(&session);
        owned.map_or((0, 0), |owned| (owned.nodes.len(), owned.path_bytes))
    }

    pub fn ephemeral_owners(
        &self,
    ) -> impl Iterator<Item = (SessionId, impl Iterator<Item = NodeId> + '_)> {
        self.ephemerals
            .iter()
            .map(|(s, owned)| (*s, owned.nodes.iter().copied()))
    }

    pub fn ephemeral_count(&self) -> usize {
        self.ephemerals.values().map(|s| s.nodes.len()).sum()
    }

    pub fn containers(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.containers.iter().copied()
    }

    pub fn ttls(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.ttls.iter().copied()
    }

    pub fn sessions(&self) -> impl Iterator<Item = (SessionId, Duration)> + '_ {
        self.sessions
            .iter()
            .map(|(id, timeout)| (*id, millis(*timeout)))
    }

    pub fn session_count(&self) -> usize {
        self.sessions.len()
    }

    pub fn session_timeout(&self, session: SessionId) -> Option<Duration> {
        self.sessions.get(&session).copied().map(millis)
    }

    // --- writing ---

    /// Adds a node, and updates the parent's cversion and pzxid. Changes nothing if the parent is
    /// missing or the path exists.
    pub fn create(&mut self, new: NewNode<'_>) -> Result<NodeId, CreateError> {
        let (parent_path, name) = path::split(new.path).ok_or(CreateError::NoParent)?;
        let parent = self.find(parent_path).ok_or(CreateError::NoParent)?;
        if self.find(new.path).is_some() {
            return Err(CreateError::Exists(new.acl));
        }

        let mut node = Node::new(name, new.data);
        node.czxid = new.zxid;
        node.mzxid = new.zxid;
        node.ctime = new.time;
        node.mtime = new.time;
        node.owner = new.kind.owner();
        node.acl = self.acls.acquire(new.acl);

        let id = self.insert(parent, new.path, node);
        self.rehash(id);
        self.raise_cversion(parent, new.parent_cversion, new.zxid);
        self.mark_dirty(id);
        Ok(id)
    }

    /// Deletes a node, which must have no children.
    pub fn delete(&mut self, id: NodeId, zxid: Zxid) {
        self.delete_with_path(id, &self.path_of(id), zxid);
    }

    /// Like [`Tree::delete`], for a caller that has the node's path. Unlinks the node from its
    /// siblings, removes the node from every index and total, and advances the parent's pzxid.
    pub(crate) fn delete_with_path(&mut self, id: NodeId, path: &str, zxid: Zxid) {
        assert_ne!(id, NodeId::ROOT, "the root is never deleted");
        assert_eq!(
            self.slab.get(id).child_count(),
            0,
            "children are deleted first"
        );

        let hash = self.index.hash(path);
        // An image in progress must get the node and its parent as they were, so both are saved
        // before any change.
        self.save(id);
        self.mark_dirty(self.slab.get(id).parent);

        self.index.remove(hash, id);
        let node = self.slab.remove(id);
        self.node_bytes -= self.bytes_of(&node);
        self.bytes -= (path.len() + node.data_len()) as u64;
        if let Some(digest) = &mut self.digest {
            digest.sum = digest.sum.wrapping_sub(node.digest.value());
        }

        if node.prev == NodeId::NONE {
            self.dir_mut(node.parent).first = node.next;
        } else {
            self.slab.get_mut(node.prev).next = node.next;
        }
        if node.next != NodeId::NONE {
            self.slab.get_mut(node.next).prev = node.prev;
        }

        let dir = self.dir_mut(node.parent);
        dir.count -= 1;
        dir.name_bytes -= node.name().len();
        assert_eq!(
            dir.count == 0,
            dir.first == NodeId::NONE,
            "the child count matches the list"
        );
        dir.pzxid = dir.pzxid.max(zxid);
        dir.listing.take();

        self.adjust_descendants(node.parent, -1, -(node.data_len() as i64));
        self.rehash(node.parent);
        self.acls.release(node.acl);

        match self.kind(&node) {
            Kind::Ephemeral(session) => {
                if let Some(owned) = self.ephemerals.get_mut(&session) {
                    assert!(
                        owned.nodes.remove(&id),
                        "an ephemeral is listed under its session"
                    );
                    owned.path_bytes -= path.len();
                    if owned.nodes.is_empty() {
                        assert_eq!(owned.path_bytes, 0, "the ephemerals' path bytes balance");
                        self.ephemerals.remove(&session);
                    }
                }
            }
            Kind::Container => {
                self.containers.remove(&id);
            }
            Kind::Ttl(_) => {
                self.ttls.remove(&id);
            }
            Kind::Persistent => {}
        }

        // A node that no checkpoint has read is not in the state, and needs no delete there.
        if node.is_stored() {
            self.changes.remove(path.into());
        }
    }

    /// Updates the parent's pzxid when a transaction deletes a child that does not exist. A fuzzy
    /// snapshot may contain the parent from before the delete, but not the child.
    pub(crate) fn delete_missing_child(&mut self, path: &str, zxid: Zxid) {
        let parent = path::split(path).and_then(|(parent, _)| self.find(parent));
        if let Some(parent) = parent.filter(|id| self.slab.get(*id).pzxid() < zxid) {
            self.mark_dirty(parent);
            self.ensure_dir(parent);
            self.dir_mut(parent).pzxid = zxid;
            self.rehash(parent);
        }
    }

    pub fn set_data(
        &mut self,
        id: NodeId,
        data: Option<&[u8]>,
        version: i32,
        zxid: Zxid,
        time: WallTime,
    ) {
        self.put_data(id, data);
        let node = self.slab.get_mut(id);
        node.version = version;
        node.mzxid = zxid;
        node.mtime = time;
        self.rehash(id);
    }

    /// Replaces the data without touching version, mzxid or mtime. Used for quota usage updates.
    pub(crate) fn replace_data(&mut self, id: NodeId, data: Option<&[u8]>) {
        self.put_data(id, data);
        self.rehash(id);
    }

    /// Replaces a node's data, and updates the size totals and the CRC of path and data. The caller
    /// must call `rehash` afterwards.
    fn put_data(&mut self, id: NodeId, data: Option<&[u8]>) {
        self.mark_dirty(id);
        let node = self.slab.get_mut(id);
        let old = node.data_len();
        node.set_data(data);
        let new = node.data_len();
        let parent = node.parent;

        if new != old {
            let name_len = node.name().len();
            self.node_bytes += size_class::allocated(name_len + new);
            self.node_bytes -= size_class::allocated(name_len + old);
            self.longest_data = self.longest_data.max(new);
            self.bytes = self.bytes + new as u64 - old as u64;
            self.adjust_descendants(parent, 0, new as i64 - old as i64);
        }

        self.hash_body(id);
    }

    /// Adjusts the descendant totals of this node and all its ancestors.
    fn adjust_descendants(&mut self, mut id: NodeId, nodes: i32, bytes: i64) {
        while id != NodeId::NONE {
            let below = &mut self.dir_mut(id).below;
            below.nodes = below.nodes.wrapping_add_signed(nodes);
            below.bytes = below.bytes.wrapping_add_signed(bytes);
            id = self.slab.get(id).parent;
        }
    }

    pub fn set_acl(&mut self, id: NodeId, acl: AclList, aversion: i32) {
        self.mark_dirty(id);
        let new = self.acls.acquire(acl);
        let node = self.slab.get_mut(id);
        let old = std::mem::replace(&mut node.acl, new);
        node.aversion = aversion;
        self.acls.release(old);
        self.rehash(id);
    }

    pub fn add_session(&mut self, session: SessionId, timeout: Duration) {
        self.restore_session(session, timeout);
        self.changes.sessions.insert(session);
    }

    pub(crate) fn remove_session(&mut self, session: SessionId) {
        self.sessions.remove(&session);
        self.changes.sessions.insert(session);
    }

    /// Updates a parent's cversion and pzxid for a create. The cversion only increases: replaying a
    /// create over a newer tree must not lower it.
    fn raise_cversion(&mut self, parent: NodeId, cversion: i32, zxid: Zxid) {
        self.mark_dirty(parent);
        let dir = self.dir_mut(parent);

        let wanted = if cversion == -1 {
            dir.cversion.wrapping_add(1)
        } else {
            cversion
        };
        if wanted > dir.cversion {
            dir.cversion = wanted;
            dir.pzxid = zxid;
            self.rehash(parent);
        }
    }

    /// Recomputes the CRC of path and data. Call after either has changed.
    fn hash_body(&mut self, id: NodeId) {
        let node = self.slab.get(id);
        if self.digest.is_none() || !node.counts() {
            return;
        }

        let body = if id != NodeId::ROOT
            && let Some(parent) = self.dir(node.parent)
        {
            NodeDigest::of_pieces([parent.path.as_bytes(), b"/", node.name_and_data()])
        } else {
            NodeDigest::of_body("", node.data())
        };

        let value = node.digest.value();
        if let Some(digest) = &mut self.digest {
            digest.sum = digest.sum.wrapping_sub(value);
        }
        self.slab.get_mut(id).digest = body;
    }

    /// Updates the node's digest and the tree's sum. Call after any field covered by the digest has
    /// changed.
    fn rehash(&mut self, id: NodeId) {
        let Some(digest) = &mut self.digest else {
            return;
        };
        let node = self.slab.get_mut(id);
        if !node.counts() {
            return;
        }

        let new = node.digest.with(&node.stat_fields());
        digest.sum = digest
            .sum
            .wrapping_sub(node.digest.value())
            .wrapping_add(new.value());
        node.digest = new;
    }

    /// Links a fully initialized node to its parent and adds the node to every index.
    fn insert(&mut self, parent: NodeId, path: &str, node: Node) -> NodeId {
        let id = self.link(parent, path, node);
        self.index.insert(self.index.hash(path), id);
        id
    }

    /// Stores the node as the first child of `parent`, and adds the node to the size totals and to
    /// the set for its kind. Unlike [`Tree::insert`], leaves out the path index.
    fn link(&mut self, parent: NodeId, path: &str, mut node: Node) -> NodeId {
        let name_len = node.name().len();
        let data_len = node.data_len();
        let kind = self.kind(&node);

        self.ensure_dir(parent);
        let first = self.dir_mut(parent).first;
        node.parent = parent;
        node.next = first;

        if self.digest.is_some() && digest::counts(path) {
            node.set_counts();
            node.digest = NodeDigest::of_body(path, node.data());
        }

        self.node_bytes += self.bytes_of(&node);
        let id = self.slab.insert(node);
        if first != NodeId::NONE {
            self.slab.get_mut(first).prev = id;
        }

        let dir = self.dir_mut(parent);
        dir.first = id;
        dir.count += 1;
        dir.name_bytes += name_len;
        dir.listing.take();

        self.adjust_descendants(parent, 1, data_len as i64);
        self.bytes += (path.len() + data_len) as u64;
        self.longest_data = self.longest_data.max(data_len);

        match kind {
            Kind::Ephemeral(session) => {
                let owned = self.ephemerals.entry(session).or_default();
                owned.nodes.insert(id);
                owned.path_bytes += path.len();
            }
            Kind::Container => {
                self.containers.insert(id);
            }
            Kind::Ttl(_) => {
                self.ttls.insert(id);
            }
            Kind::Persistent => {}
        }
        id
    }

    fn dir(&self, id: NodeId) -> Option<&Dir> {
        self.slab.get(id).dir.as_deref()
    }

    /// Gives the node the part that only a parent has, unless the node has one already.
    fn ensure_dir(&mut self, id: NodeId) {
        if self.slab.get(id).dir.is_some() {
            return;
        }
        let path = self.path_of(id);
        self.node_bytes += usage::dir_bytes(path.len());
        let node = self.slab.get_mut(id);
        node.dir = Some(Dir::empty(path, node.czxid));
    }

    fn dir_mut(&mut self, id: NodeId) -> &mut Dir {
        match self.slab.get_mut(id).dir.as_deref_mut() {
            Some(dir) => dir,
            None => panic!("a node with children has no directory part"),
        }
    }
}

/// Converts stored fields into the stat that clients see. The stored cversion counts only creates,
/// while a client's counts deletes too: 3 creates with 1 child left give 5. Containers and TTL
/// znodes show no owner.
#[inline]
pub(crate) fn client_stat(
    stat: &StatPersisted,
    kind: Kind,
    data_len: usize,
    children: u32,
) -> Stat {
    let children = children as i32;
    Stat {
        czxid: stat.czxid,
        mzxid: stat.mzxid,
        ctime: stat.ctime,
        mtime: stat.mtime,
        version: stat.version,
        cversion: stat.cversion.wrapping_mul(2).wrapping_sub(children),
        aversion: stat.aversion,
        ephemeral_owner: match kind {
            Kind::Ephemeral(session) => session.0,
            _ => 0,
        },
        data_length: data_len as i32,
        num_children: children,
        pzxid: stat.pzxid,
    }
}

pub struct Children<'a> {
    tree: &'a Tree,
    next: NodeId,
}

impl<'a> Iterator for Children<'a> {
    type Item = (NodeId, &'a Node);

    fn next(&mut self) -> Option<Self::Item> {
        if self.next == NodeId::NONE {
            return None;
        }
        let id = self.next;
        let node = self.tree.slab.get(id);
        self.next = node.next;
        Some((id, node))
    }
}
