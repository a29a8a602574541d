//! Outstanding changes: accepted by prep, but not yet applied. Later requests are validated as if
//! these changes were already in the tree. Corresponds to Java's `ChangeRecord` and the outstanding
//! changes of `ZooKeeperServer`.

use std::collections::{BTreeSet, HashSet, VecDeque};
use std::hash::BuildHasher;

use base::hashing::RandomState;
use base::ids::{SessionId, Zxid};
use base::time::WallTime;
use hashbrown::hash_table::Entry;
use hashbrown::{HashMap, HashTable};
use proto::{Stat, StatPersisted};

use crate::tree::acl::AclList;
use crate::tree::digest::{self, NodeDigest};
use crate::tree::{Kind, Node, NodeId, Tree, client_stat, path, usage};

/// The state of a znode once all earlier transactions are applied.
#[derive(Clone)]
pub struct ChangeRecord {
    pub exists: bool,
    pub kind: Kind,
    pub stat: StatPersisted,
    pub children: u32,
    pub data_len: usize,
    pub acl: AclList,
    digest: NodeDigest,
}

impl ChangeRecord {
    pub fn new_node(
        kind: Kind,
        acl: AclList,
        data_len: usize,
        zxid: Zxid,
        time: WallTime,
    ) -> ChangeRecord {
        ChangeRecord {
            exists: true,
            kind,
            stat: StatPersisted {
                czxid: zxid,
                mzxid: zxid,
                pzxid: zxid,
                ctime: time.as_millis(),
                mtime: time.as_millis(),
                ephemeral_owner: kind.owner(),
                ..StatPersisted::default()
            },
            children: 0,
            data_len,
            acl,
            digest: NodeDigest::default(),
        }
    }

    /// The state of a znode that has no outstanding change.
    pub(crate) fn of(tree: &Tree, node: &Node) -> ChangeRecord {
        ChangeRecord {
            exists: true,
            kind: tree.kind(node),
            stat: node.stat_fields(),
            children: node.child_count(),
            data_len: node.data_len(),
            acl: tree.acl(node).clone(),
            digest: node.digest(),
        }
    }

    /// The owning session, if the znode exists and is ephemeral.
    fn ephemeral_session(&self) -> Option<SessionId> {
        match self.kind {
            Kind::Ephemeral(owner) if self.exists => Some(owner),
            _ => None,
        }
    }

    /// The memory of the znode at `path`, excluding its ACL and the part that only a parent has.
    pub fn memory_bytes(&self, path: &str) -> usize {
        let name_len = path.bytes().rev().take_while(|byte| *byte != b'/').count();
        usage::node_bytes(name_len, self.data_len, self.kind)
    }

    pub(crate) fn client_stat(&self) -> Stat {
        client_stat(&self.stat, self.kind, self.data_len, self.children)
    }
}

/// An ephemeral that exists once all outstanding changes are applied.
pub(crate) struct Ephemeral {
    pub path: String,
    /// The znode in the tree, unless it has an outstanding change.
    pub unchanged: Option<NodeId>,
}

/// How a change affects the digest of the tree.
#[derive(Clone, Copy)]
pub enum Effect<'a> {
    /// Path and data are new.
    Data(Option<&'a [u8]>),
    /// Path and data are unchanged.
    StatFields,
    Gone,
}

/// A FIFO queue of outstanding changes, with an index from each path to its latest change.
///
/// Every write accesses this twice under the prep lock, so paths are never hashed or compared
/// twice, and path buffers are reused.
#[derive(Default)]
pub struct Pending {
    changes: VecDeque<OutstandingChange>,
    /// Sequence number of the oldest change. Numbering starts at process start.
    first: u64,
    /// The sequence number of each path's latest change.
    newest: HashTable<u64>,
    /// (session, sequence number) of each change to an ephemeral, so that closing a session scans
    /// only that session's changes.
    ephemerals: BTreeSet<(SessionId, u64)>,
    /// Per session, the outstanding deltas to the ephemeral count and the total path length.
    growth: HashMap<SessionId, (isize, isize), RandomState>,
    seed: RandomState,
    spare_paths: Vec<String>,
    /// Set while a request is being validated.
    undo: Option<Undo>,
    /// The tree's digest once all changes are applied. Meaningless while the queue is empty.
    digest: u64,
    /// The running sum of the bytes that changes add to the tree's content, including changes that
    /// were applied.
    added_bytes: isize,
}

struct OutstandingChange {
    zxid: Zxid,
    hash: u64,
    path: String,
    node: ChangeRecord,
    /// Sequence number of the previous change to the same path, if any.
    before: Option<u64>,
    /// [`Pending::added_bytes`] before this change.
    added_before: isize,
}

struct Undo {
    /// Sequence number of the first change to roll back.
    from: u64,
    digest: u64,
    added_bytes: isize,
}

/// An empty queue with a larger capacity than this is deallocated.
const SPARE_CAPACITY_MAX: usize = 1 << 14;
/// Limits on the pool of reusable path buffers: their number, and the capacity of each.
const SPARE_PATHS_MAX: usize = 4096;
const SPARE_PATH_BYTES_MAX: usize = 256;

/// Comparing this many path bytes is charged as one extra comparison.
const COMPARED_BYTES: usize = 256;
/// A tree lookup is charged as `LOOKUP_COST` comparisons, plus one per `LOOKUP_BYTES` bytes of the
/// path.
const LOOKUP_COST: usize = 16;
const LOOKUP_BYTES: usize = 16;

impl Pending {
    fn hash(&self, path: &str) -> u64 {
        self.seed.hash_one(path.as_bytes())
    }

    fn outstanding(&self, number: u64) -> &OutstandingChange {
        &self.changes[(number - self.first) as usize]
    }

    fn latest_change(&self, hash: u64, path: &str) -> Option<&OutstandingChange> {
        let is_match = |number: &u64| self.outstanding(*number).path == path;
        let number = self.newest.find(hash, is_match)?;
        Some(self.outstanding(*number))
    }

    /// The znode as seen by later requests; `None` if the znode does not exist.
    pub fn get(&self, tree: &Tree, path: &str) -> Option<ChangeRecord> {
        let path = path::shown(path);
        if !self.is_empty()
            && let Some(outstanding) = self.latest_change(self.hash(path), path)
        {
            let node = &outstanding.node;
            return node.exists.then(|| node.clone());
        }
        tree.get(path).map(|node| ChangeRecord::of(tree, node))
    }

    /// The tree's digest once all changes are applied; `None` if digests are disabled.
    pub fn digest(&self, tree: &Tree) -> Option<u64> {
        let now = tree.digest_sum()?;
        Some(if self.is_empty() { now } else { self.digest })
    }

    /// Queues the new state of a znode as the latest change of its path, and updates the predicted
    /// digest and the bookkeeping of ephemerals. `change` must still have the digest of the znode's
    /// previous state. The root has a single entry, whether the path is "" or "/".
    pub fn put(
        &mut self,
        tree: &Tree,
        zxid: Zxid,
        path: &str,
        mut change: ChangeRecord,
        effect: Effect<'_>,
    ) {
        let newest = self.changes.back();
        assert!(
            newest.is_none_or(|newest| newest.zxid <= zxid),
            "changes are queued in zxid order"
        );

        if let Some(before) = self.digest(tree)
            && digest::counts(path)
        {
            let old = change.digest.value();
            change.digest = match effect {
                Effect::Data(data) => NodeDigest::of_body(path, data).with(&change.stat),
                Effect::StatFields => change.digest.with(&change.stat),
                Effect::Gone => NodeDigest::default(),
            };
            self.digest = before.wrapping_sub(old).wrapping_add(change.digest.value());
        } else {
            self.digest = self.digest(tree).unwrap_or(0);
        }

        change.exists = !matches!(effect, Effect::Gone);
        let path = path::shown(path);
        let hash = self.hash(path);
        let number = self.first + self.changes.len() as u64;
        let changes = &self.changes;
        let first = self.first;
        let at = |number: u64| &changes[(number - first) as usize];
        let is_match = |number: &u64| at(*number).path == path;
        let before = match self.newest.entry(hash, is_match, |number| at(*number).hash) {
            Entry::Occupied(mut entry) => Some(std::mem::replace(entry.get_mut(), number)),
            Entry::Vacant(entry) => {
                entry.insert(number);
                None
            }
        };

        if let Some(owner) = change.ephemeral_session() {
            self.ephemerals.insert((owner, number));
        }
        self.count_ephemeral(zxid, path, &change, 1);

        let mut kept = self.spare_paths.pop().unwrap_or_default();
        kept.push_str(path);
        self.changes.push_back(OutstandingChange {
            zxid,
            hash,
            path: kept,
            node: change,
            before,
            added_before: self.added_bytes,
        });
    }

    /// Records that the last change replaces `old` bytes of the tree's content with `new` bytes.
    pub(crate) fn record_resize(&mut self, old: usize, new: usize) {
        self.added_bytes += new as isize - old as isize;
    }

    /// Whether the changes since [`Pending::begin`] add to the tree's content in total.
    pub(crate) fn request_grows_tree(&self) -> bool {
        let undo = self.undo.as_ref();
        undo.is_some_and(|undo| self.added_bytes > undo.added_bytes)
    }

    /// The bytes that all outstanding changes will add to the tree's content.
    pub(crate) fn tree_growth(&mut self, tree: &Tree) -> isize {
        // Some of the changes may already have been applied.
        self.on_applied(tree.applied_zxid());
        let oldest = self.changes.front();
        oldest.map_or(0, |oldest| self.added_bytes - oldest.added_before)
    }

    /// Reserves capacity up front, to avoid repeated reallocation.
    pub fn reserve(&mut self, changes: usize) {
        self.changes.reserve(changes);
        let hash = |number: &u64| self.changes[(number - self.first) as usize].hash;
        self.newest.reserve(changes, hash);
    }

    /// Begins the validation of a request. Either [`Pending::keep`] or [`Pending::roll_back`] must
    /// follow.
    pub fn begin(&mut self) {
        assert!(
            self.undo.is_none(),
            "the previous request was neither kept nor rolled back"
        );
        self.undo = Some(Undo {
            from: self.first + self.changes.len() as u64,
            digest: self.digest,
            added_bytes: self.added_bytes,
        });
    }

    /// Keeps the changes since [`Pending::begin`].
    pub fn keep(&mut self) {
        self.undo = None;
    }

    /// Undoes all changes since [`Pending::begin`].
    pub fn roll_back(&mut self) {
        let Some(undo) = self.undo.take() else { return };
        self.digest = undo.digest;
        self.added_bytes = undo.added_bytes;

        while self.first + self.changes.len() as u64 > undo.from {
            let Some(outstanding) = self.changes.pop_back() else {
                break;
            };
            let number = self.first + self.changes.len() as u64;
            if let Ok(mut entry) = self.newest.find_entry(outstanding.hash, |n| *n == number) {
                // The path's previous change becomes its latest again, unless that has been
                // applied.
                match outstanding.before {
                    Some(before) if before >= self.first => *entry.get_mut() = before,
                    _ => drop(entry.remove()),
                }
            }
            self.retire(number, outstanding);
        }
    }

    /// Drops the changes up to `zxid`. Call once the tree has applied them.
    pub fn on_applied(&mut self, zxid: Zxid) {
        while self.changes.front().is_some_and(|first| first.zxid <= zxid)
            && let Some(outstanding) = self.changes.pop_front()
        {
            let number = self.first;
            self.first += 1;
            if let Ok(entry) = self.newest.find_entry(outstanding.hash, |n| *n == number) {
                entry.remove();
            }
            self.retire(number, outstanding);
        }

        assert!(
            !self.changes.is_empty()
                || (self.newest.is_empty() && self.ephemerals.is_empty() && self.growth.is_empty()),
            "an index has entries although no change is outstanding"
        );

        if self.changes.is_empty() && self.changes.capacity() > SPARE_CAPACITY_MAX {
            self.changes = VecDeque::new();
        }
    }

    /// Frees what is kept for reuse, unless changes are outstanding.
    pub fn free_spare_buffers(&mut self) {
        if self.changes.is_empty() {
            self.changes = VecDeque::new();
            self.newest = HashTable::new();
            self.spare_paths = Vec::new();
        }
    }

    /// Updates `growth` if the change creates or deletes an ephemeral. `sign` is -1 when the change
    /// leaves the queue.
    fn count_ephemeral(&mut self, zxid: Zxid, path: &str, node: &ChangeRecord, sign: isize) {
        let Kind::Ephemeral(owner) = node.kind else {
            return;
        };
        let is_create = node.stat.czxid == zxid && node.stat.version == 0;
        let more = if !node.exists {
            -sign
        } else if is_create {
            sign
        } else {
            return;
        };

        let growth = self.growth.entry(owner).or_default();
        *growth = (growth.0 + more, growth.1 + more * path.len() as isize);
        if *growth == (0, 0) {
            self.growth.remove(&owner);
        }
    }

    /// The number of ephemerals that a session will have, and the total length of their paths.
    pub fn ephemerals_size(&mut self, tree: &Tree, session: SessionId) -> (usize, usize) {
        // Some of the changes may already have been applied.
        self.on_applied(tree.applied_zxid());
        let (count, bytes) = tree.ephemerals_size(session);
        let (more, more_bytes) = self.growth.get(&session).copied().unwrap_or_default();
        (
            count.saturating_add_signed(more),
            bytes.saturating_add_signed(more_bytes),
        )
    }

    /// Removes a change that has left the queue from the bookkeeping of ephemerals, and keeps the
    /// buffer of its path for reuse.
    fn retire(&mut self, number: u64, outstanding: OutstandingChange) {
        self.count_ephemeral(outstanding.zxid, &outstanding.path, &outstanding.node, -1);
        if let Some(owner) = outstanding.node.ephemeral_session() {
            self.ephemerals.remove(&(owner, number));
        }

        let mut path = outstanding.path;
        if self.spare_paths.len() < SPARE_PATHS_MAX && path.capacity() <= SPARE_PATH_BYTES_MAX {
            path.clear();
            self.spare_paths.push(path);
        }
    }

    /// The ephemerals that a session will have. Siblings without outstanding changes are adjacent.
    pub(crate) fn ephemerals(&self, tree: &Tree, session: SessionId) -> Vec<Ephemeral> {
        let mut ids = Vec::from_iter(tree.ephemerals_of(session));
        ids.sort_by_key(|id| tree.node(*id).parent_or_root());

        // An outstanding change may have deleted the znode, and another session may have recreated
        // it.
        let unchanged = ids.into_iter().filter_map(|id| {
            let path = tree.path_of(id);
            let is_changed = self.latest_change(self.hash(&path), &path).is_some();
            let unchanged = Some(id);
            (!is_changed).then_some(Ephemeral { path, unchanged })
        });
        let changes = self.ephemerals.range((session, 0)..=(session, u64::MAX));
        let latest = changes.filter(|(_, number)| self.is_latest(*number));
        let changed = latest.map(|(_, number)| Ephemeral {
            path: self.outstanding(*number).path.clone(),
            unchanged: None,
        });
        unchanged.chain(changed).collect()
    }

    /// Whether no later change has the same path.
    fn is_latest(&self, number: u64) -> bool {
        let hash = self.outstanding(number).hash;
        self.newest.find(hash, |last| *last == number).is_some()
    }

    /// Fast path for [`Pending::subtree_paths`] that does not scan the queue. Also returns `None`
    /// if an outstanding change touches the subtree. That includes creates, because each create
    /// also records a change to the parent.
    pub(crate) fn unchanged_subtree_paths(
        &self,
        tree: &Tree,
        top: &str,
        max: usize,
        bytes_max: usize,
    ) -> Option<Vec<String>> {
        let is_few = |id: &_| (tree.below(*id).nodes as usize) < max;

        let mut paths = Vec::new();
        let mut bytes = 0;
        for id in tree.subtree(tree.find(top).filter(is_few)?) {
            let path = tree.path_of(id);
            bytes += path.len();
            if bytes > bytes_max || self.latest_change(self.hash(&path), &path).is_some() {
                return None;
            }
            paths.push(path);
        }

        paths.sort_unstable();
        Some(paths)
    }

    /// The paths in a subtree with all outstanding changes applied, parents first. `None` if there
    /// are more than `max` znodes, or their paths exceed `bytes_max`. Adds the cost, in
    /// comparisons, to `work`.
    pub(crate) fn subtree_paths(
        &self,
        tree: &Tree,
        top: &str,
        max: usize,
        bytes_max: usize,
        work: &mut usize,
    ) -> Option<Vec<String>> {
        *work += self.len() * (1 + top.len() / COMPARED_BYTES);
        let is_in = |path: &str| {
            let rest = path.strip_prefix(top);
            rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
        };

        let mut made = Vec::new();
        let mut gone = HashSet::new();
        for (number, outstanding) in (self.first..).zip(&self.changes) {
            let path = &*outstanding.path;
            if !is_in(path) || !self.is_latest(number) {
                continue;
            }
            *work += LOOKUP_COST + path.len() / LOOKUP_BYTES;
            match (outstanding.node.exists, tree.find(path)) {
                (true, None) => made.push(path),
                (false, Some(id)) => drop(gone.insert(id)),
                _ => {}
            }
        }

        let id = tree.find(top);
        // The tree tracks subtree sizes, so an oversized subtree is rejected without a traversal.
        let stored = id.map_or(0, |id| 1 + tree.below(id).nodes as usize);
        if made.len() + stored > max + gone.len() {
            return None;
        }

        let stored = id.into_iter().flat_map(|id| tree.subtree(id));
        let stored = stored.filter(|id| !gone.contains(id));
        let stored = stored.map(|id| tree.path_of(id));

        let mut paths = Vec::new();
        let mut bytes = 0;
        for path in made.into_iter().map(str::to_owned).chain(stored) {
            bytes += path.len();
            if bytes > bytes_max {
                return None;
            }
            paths.push(path);
        }

        paths.sort_unstable();
        Some(paths)
    }

    pub fn len(&self) -> usize {
        self.changes.len()
    }

    pub fn is_empty(&self) -> bool {
        self.changes.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PATH: &str = "/zookeeper";

    fn outstanding(pending: &mut Pending, tree: &Tree, zxid: i64, version: i32) {
        let node = pending.get(tree, PATH).expect("it is always there");
        let node = ChangeRecord {
            stat: StatPersisted {
                version,
                ..node.stat
            },
            ..node
        };
        pending.put(tree, Zxid(zxid), PATH, node, Effect::StatFields);
    }

    fn version(pending: &Pending, tree: &Tree) -> i32 {
        pending
            .get(tree, PATH)
            .expect("it is always there")
            .stat
            .version
    }

    #[test]
    fn rollback_restores_previous_outstanding_change() {
        let tree = Tree::new(true);
        let mut pending = Pending::default();
        outstanding(&mut pending, &tree, 1, 11);
        let digest = pending.digest(&tree);
        pending.begin();
        outstanding(&mut pending, &tree, 2, 12);
        outstanding(&mut pending, &tree, 2, 13);
        assert_eq!(version(&pending, &tree), 13);
        pending.roll_back();
        assert_eq!((version(&pending, &tree), pending.len()), (11, 1));
        assert_eq!(pending.digest(&tree), digest);
        pending.on_applied(Zxid(1));
        assert_eq!(version(&pending, &tree), 0);
    }

    #[test]
    fn latest_change_is_visible_until_applied() {
        let tree = Tree::new(true);
        let mut pending = Pending::default();
        for zxid in 1..=3 {
            outstanding(&mut pending, &tree, zxid, 10 + zxid as i32);
        }
        pending.on_applied(Zxid(2));
        assert_eq!((version(&pending, &tree), pending.len()), (13, 1));
        pending.begin();
        outstanding(&mut pending, &tree, 4, 14);
        pending.roll_back();
        assert_eq!(version(&pending, &tree), 13);
        pending.on_applied(Zxid(3));
        assert!(pending.is_empty());
        assert_eq!(version(&pending, &tree), 0);
    }

    #[test]
    fn spare_buffers_are_freed_only_without_outstanding_changes() {
        let tree = Tree::new(true);
        let mut pending = Pending::default();
        for zxid in 1..=2 {
            outstanding(&mut pending, &tree, zxid, 11);
            pending.free_spare_buffers();
            assert_eq!(version(&pending, &tree), 11);
            pending.on_applied(Zxid(zxid));
            pending.free_spare_buffers();
            assert_eq!(pending.changes.capacity(), 0);
            assert!(pending.spare_paths.is_empty());
        }
    }

    #[test]
    fn rollback_without_earlier_change_falls_back_to_tree() {
        let tree = Tree::new(true);
        let mut pending = Pending::default();
        pending.begin();
        outstanding(&mut pending, &tree, 1, 11);
        pending.roll_back();
        assert!(pending.is_empty());
        assert_eq!(version(&pending, &tree), 0);
    }
}
