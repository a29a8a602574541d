//! Tracks what changed since the last checkpoint, and provides a checkpoint with a consistent image
//! of those changes.
//!
//! An image is exact at the zxid at which it began. The checkpoint reads the nodes incrementally
//! under the read lock while the tree keeps changing. This is copy-on-write: a node that the
//! checkpoint has not read yet is saved before it is modified. So beginning an image only swaps
//! lists, however many nodes are dirty.

use base::atomics::{AtomicBool, AtomicUsize, Ordering};
use base::ids::{SessionId, Zxid};
use base::locks::Mutex;

use super::acl::AclList;
use super::size_class::allocated;
use super::stored::StoredNode;
use super::{NodeId, Set, Tree};

/// [`Tree::take_nodes`] returns early once it has visited this many bytes of paths and data. That
/// bounds the time under the lock.
const TAKEN_BYTES_MAX: usize = 1 << 20;

/// What has changed since the last image began, and the state of the image in progress.
#[derive(Default)]
pub(super) struct Changes {
    /// Dirty nodes. A slab slot may be listed twice: for a deleted node and for the node that
    /// reused the slot.
    nodes: NodeList,
    /// Paths of deleted nodes that an earlier checkpoint had written.
    removed: Vec<Box<str>>,
    removed_bytes: usize,
    pub sessions: Set<SessionId>,
    /// Selects which of a node's two dirty bits means "changed since the last image began". The
    /// other bit means "not yet read by that image".
    generation: usize,
    in_progress: AtomicBool,
    saved: Mutex<Vec<Saved>>,
    /// The memory of the image in progress: its lists, and the saved copies.
    image_bytes: AtomicUsize,
}

impl Changes {
    pub(super) fn remove(&mut self, path: Box<str>) {
        self.removed_bytes += size_of_val(&path) + allocated(path.len());
        self.removed.push(path);
    }

    #[inline]
    fn list_bytes(&self) -> usize {
        self.removed_bytes
            + self.nodes.len() * size_of::<NodeId>()
            + self.sessions.len() * 2 * size_of::<SessionId>()
    }
}

/// A copy of a node as of the start of the image.
struct Saved {
    path: Box<str>,
    data: Option<Box<[u8]>>,
    /// Every field except the data.
    rest: StoredNode<'static>,
}

impl Saved {
    fn memory_bytes(&self) -> usize {
        let data_len = self.data.as_deref().map_or(0, <[u8]>::len);
        size_of::<Saved>() + allocated(self.path.len()) + allocated(data_len)
    }
}

/// A list of ids in blocks, so that growing never copies the whole list. The list grows under the
/// tree lock, where a large allocation would add latency.
#[derive(Default)]
struct NodeList {
    blocks: Vec<Vec<NodeId>>,
}

const BLOCK_NODES: usize = 1 << 14;

impl NodeList {
    fn push(&mut self, id: NodeId) {
        match self.blocks.last_mut() {
            Some(block) if block.len() < BLOCK_NODES => block.push(id),
            _ => self.blocks.push(vec![id]),
        }
    }

    fn len(&self) -> usize {
        let last = self.blocks.last().map_or(0, Vec::len);
        self.blocks.len().saturating_sub(1) * BLOCK_NODES + last
    }

    /// Up to `count` consecutive ids starting at index `from`; empty at the end.
    fn piece(&self, from: usize, count: usize) -> &[NodeId] {
        let rest = self.blocks.get(from / BLOCK_NODES);
        let rest = rest.map_or(&[][..], |block| &block[from % BLOCK_NODES..]);
        &rest[..rest.len().min(count)]
    }
}

/// All changes up to one zxid. Removals must be written first, because a new node may reuse the
/// path of a deleted one.
pub struct Image {
    pub zxid: Zxid,
    pub removed: Vec<Box<str>>,
    pub acls: Vec<(u32, Option<AclList>)>,
    pub sessions: Vec<(SessionId, Option<i32>)>,
    nodes: NodeList,
    taken: usize,
    generation: usize,
}

impl Image {
    /// Orders the nodes by their place in memory, which takes no lock. Reading them then causes
    /// fewer cache misses, and siblings tend to stay together. Call before the first
    /// [`Tree::take_nodes`].
    pub fn sort(&mut self) {
        assert_eq!(self.taken, 0, "the image is being read");
        let blocks = std::mem::take(&mut self.nodes.blocks);
        let mut ids = Vec::from_iter(blocks.into_iter().flatten());
        ids.sort_unstable();
        self.nodes.blocks = ids.chunks(BLOCK_NODES).map(Vec::from).collect();
    }
}

impl Tree {
    /// The number of changes that a checkpoint starting now would write.
    pub fn change_count(&self) -> usize {
        self.changes.nodes.len() + self.changes.removed.len() + self.changes.sessions.len()
    }

    /// The memory that is held until checkpoints have written all changes.
    #[inline]
    pub fn checkpoint_bytes(&self) -> usize {
        self.changes.list_bytes() + self.changes.image_bytes.load(Ordering::Relaxed)
    }

    /// Whether saved copies of changed znodes are waiting for [`Tree::take_nodes`]. The checkpoint
    /// is then slower than the writes.
    pub fn has_saved_nodes(&self) -> bool {
        !self.changes.saved.lock().is_empty()
    }

    /// Begins an image of everything that changed since the previous image. Before the next one
    /// begins, the image must be fully consumed by [`Tree::take_nodes`].
    pub fn begin_image(&mut self) -> Image {
        let changes = &mut self.changes;
        let was_under_way = std::mem::replace(changes.in_progress.get_mut(), true);
        assert!(!was_under_way, "the previous image is still in progress");

        *changes.image_bytes.get_mut() = changes.list_bytes();
        changes.removed_bytes = 0;
        assert!(
            changes.saved.get_mut().is_empty(),
            "the previous image left copies behind"
        );

        let generation = changes.generation;
        changes.generation = 1 - generation;

        let acls = std::mem::take(&mut self.acls.dirty);
        let sessions = std::mem::take(&mut changes.sessions);
        Image {
            zxid: self.last,
            removed: std::mem::take(&mut changes.removed),
            acls: acls
                .into_iter()
                .map(|id| (id, self.acls.find(id).cloned()))
                .collect(),
            sessions: sessions
                .into_iter()
                .map(|id| (id, self.sessions.get(&id).copied()))
                .collect(),
            nodes: std::mem::take(&mut changes.nodes),
            taken: 0,
            generation,
        }
    }

    /// Reads the next part of an image. Passes saved copies, and then up to `count` more nodes of
    /// the image, to `visit`, which returns whether it accepts the node. A refused node ends this
    /// call, and is left for a later one. Returns whether nodes remain.
    pub fn take_nodes(
        &self,
        image: &mut Image,
        count: usize,
        mut visit: impl FnMut(&str, &StoredNode<'_>) -> bool,
    ) -> bool {
        let changes = &self.changes;
        let mut bytes = 0;
        let mut copies = changes.saved.lock();
        let mut is_accepted = |saved: &mut Saved| {
            let data = saved.data.as_deref();
            visit(&saved.path, &StoredNode { data, ..saved.rest })
        };
        while bytes < TAKEN_BYTES_MAX
            && let Some(saved) = copies.pop_if(&mut is_accepted)
        {
            bytes += saved.memory_bytes();
        }
        changes.image_bytes.fetch_sub(bytes, Ordering::Relaxed);
        if !copies.is_empty() {
            return true;
        }

        let mut path = String::new();
        let end = image.nodes.len().min(image.taken.saturating_add(count));
        while image.taken < end {
            let next = image.nodes.piece(image.taken, end - image.taken);
            if self.is_large() {
                self.fetch_nodes(next);
            }
            for &id in next {
                let node = self.slab.get(id);
                if node.is_live() && node.has_changed(image.generation) {
                    self.path_into(id, &mut path);
                    if bytes >= TAKEN_BYTES_MAX || !visit(&path, &StoredNode::of(node)) {
                        return true;
                    }
                    node.set_taken(image.generation);
                    bytes += path.len() + node.data_len();
                }
                image.taken += 1;
            }
        }

        let more = image.taken < image.nodes.len();
        if !more {
            *copies = Vec::new();
            changes.image_bytes.store(0, Ordering::Relaxed);
        }
        changes.in_progress.store(more, Ordering::Relaxed);
        more
    }

    /// Marks everything dirty, for an empty store, in steps of `count` slots from the slot `from`.
    /// Returns where the next step begins, or `None` after the last one.
    pub fn mark_all(&mut self, from: u32, count: u32) -> Option<u32> {
        let end = self.slab.slot_count().min(from.saturating_add(count));
        for id in (from..end).map(NodeId) {
            if self.slab.get(id).is_live() {
                self.mark_dirty(id);
            }
        }

        if end < self.slab.slot_count() {
            return Some(end);
        }

        let acls = Vec::from_iter(self.acl_lists().map(|(id, _)| id));
        self.acls.dirty.extend(acls);
        self.changes.sessions.extend(self.sessions.keys());
        None
    }

    /// Marks a node as changed for the next image, and first saves a copy if the current image has
    /// not read the node yet. Call before modifying the node.
    pub(super) fn mark_dirty(&mut self, id: NodeId) {
        let generation = self.changes.generation;
        if !self.slab.get(id).has_changed(generation) {
            self.save(id);
            self.slab.get_mut(id).set_changed(generation);
            self.changes.nodes.push(id);
        }
    }

    /// Copies the node if the current image has not read it yet. Call before deleting the node.
    pub(super) fn save(&mut self, id: NodeId) {
        let generation = 1 - self.changes.generation;
        let node = self.slab.get(id);
        if !node.has_changed(generation) {
            return;
        }

        let stored = StoredNode::of(node);
        let saved = Saved {
            path: self.path_of(id).into_boxed_str(),
            data: stored.data.map(Box::from),
            rest: StoredNode {
                data: None,
                ..stored
            },
        };

        node.set_taken(generation);
        *self.changes.image_bytes.get_mut() += saved.memory_bytes();
        self.changes.saved.get_mut().push(saved);
    }

    /// Clears all dirty state. Call when the store matches the tree.
    pub(super) fn forget_changes(&mut self) {
        let changes = std::mem::take(&mut self.changes);
        for id in changes.nodes.blocks.into_iter().flatten() {
            self.slab.get(id).set_clean();
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::collections::BTreeMap;

    use base::time::{WallTime, millis};
    use proptest::prelude::*;

    use super::super::{Kind, NewNode};
    use super::*;

    /// Data, version and cversion.
    type Content = (Vec<u8>, i32, i32);
    /// A model of the store's content.
    type Store = BTreeMap<String, Content>;

    fn live(tree: &Tree) -> Store {
        let entry = |(id, node): (NodeId, &super::super::Node)| {
            let data = node.data().unwrap_or_default().to_vec();
            (tree.path_of(id), (data, node.version, node.cversion()))
        };
        tree.all().map(entry).collect()
    }

    /// An image in progress, and the content that the store must have afterwards.
    struct ImageInProgress {
        image: Image,
        nodes: Vec<(String, Content)>,
        expected: Store,
    }

    impl ImageInProgress {
        fn begin(tree: &mut Tree) -> ImageInProgress {
            let mut image = tree.begin_image();
            image.sort();
            ImageInProgress {
                expected: live(tree),
                image,
                nodes: Vec::new(),
            }
        }

        fn take(&mut self, tree: &Tree, count: usize) -> bool {
            let nodes = &mut self.nodes;
            let full_at = nodes.len() + 2;
            tree.take_nodes(&mut self.image, count, |path, node| {
                if nodes.len() == full_at {
                    return false;
                }
                let data = node.data.unwrap_or_default().to_vec();
                nodes.push((
                    path.to_owned(),
                    (data, node.stat.version, node.stat.cversion),
                ));
                true
            })
        }

        fn end(mut self, tree: &Tree, store: &mut Store) {
            while self.take(tree, 3) {}
            for path in &self.image.removed {
                store.remove(&**path);
            }
            let count = self.nodes.len();
            let nodes: BTreeMap<_, _> = self.nodes.into_iter().collect();
            assert_eq!(nodes.len(), count, "a node was taken twice");
            store.extend(nodes);
            assert_eq!(*store, self.expected);
        }
    }

    fn create(tree: &mut Tree, path: &str, zxid: i64) {
        let acl = tree.open_acl();
        let _ = tree.create(NewNode {
            path,
            data: Some(b"new"),
            acl,
            kind: Kind::Persistent,
            parent_cversion: -1,
            zxid: Zxid(zxid),
            time: WallTime::ZERO,
        });
        tree.set_last_zxid(Zxid(zxid));
    }

    #[test]
    fn node_created_and_deleted_between_images_is_never_stored() {
        let mut tree = Tree::new(true);
        let mut store = Store::new();
        ImageInProgress::begin(&mut tree).end(&tree, &mut store);
        create(&mut tree, "/a", 1);
        let id = tree.find("/a").unwrap();
        tree.delete(id, Zxid(2));
        let mut image = ImageInProgress::begin(&mut tree);
        assert!(image.image.removed.is_empty());
        image.take(&tree, usize::MAX);
        let paths: Vec<_> = image.nodes.iter().map(|(path, _)| &**path).collect();
        assert_eq!(paths, ["/"]);
    }

    #[test]
    fn mark_all_includes_sessions_and_acls_and_skips_freed_chunks() {
        let mut tree = Tree::new(true);
        tree.add_session(SessionId(7), millis(4000));
        (0..9000).for_each(|n| create(&mut tree, &format!("/{n}"), 1));
        (0..8999).for_each(|n| tree.delete(tree.find(&format!("/{n}")).unwrap(), Zxid(2)));
        ImageInProgress::begin(&mut tree).end(&tree, &mut Store::new());
        assert_eq!(tree.mark_all(0, u32::MAX), None);
        let whole = ImageInProgress::begin(&mut tree);
        assert_eq!(whole.image.sessions, [(SessionId(7), Some(4000))]);
        assert_eq!(whole.image.acls.len(), 1, "of the config znode");
        whole.end(&tree, &mut Store::new());
    }

    #[test]
    fn node_list_is_read_across_blocks() {
        let mut list = NodeList::default();
        let count = 2 * BLOCK_NODES + 10;
        for id in 0..count as u32 {
            assert_eq!(list.len(), id as usize);
            list.push(NodeId(id));
        }
        let mut seen = Vec::new();
        while let piece @ [_, ..] = list.piece(seen.len(), BLOCK_NODES - 1) {
            seen.extend_from_slice(piece);
        }
        assert_eq!(seen, (0..count as u32).map(NodeId).collect::<Vec<_>>());
        assert!(NodeList::default().piece(0, 1).is_empty());
    }

    #[test]
    #[should_panic(expected = "still in progress")]
    fn images_do_not_overlap() {
        let mut tree = Tree::new(true);
        let _first = tree.begin_image();
        let _second = tree.begin_image();
    }

    #[derive(Clone, Debug)]
    enum Step {
        Create(u8),
        Set(u8, u8),
        Delete(u8),
        Begin,
        Take(usize),
        /// Empties the store, and marks the next slots.
        Mark(u32),
    }

    fn step() -> impl Strategy<Value = Step> {
        prop_oneof![
            4 => (0..30u8).prop_map(Step::Create),
            4 => (0..30u8, any::<u8>()).prop_map(|(n, v)| Step::Set(n, v)),
            3 => (0..30u8).prop_map(Step::Delete),
            1 => Just(Step::Begin),
            2 => (0..5usize).prop_map(Step::Take),
            1 => (1..9u32).prop_map(Step::Mark),
        ]
    }

    /// The path of test node `n`: the root has ten children, each with two children.
    fn path(n: u8) -> String {
        match n {
            0..10 => format!("/{n}"),
            _ => format!("/{}/{n}", n % 10),
        }
    }

    proptest! {
        #[test]
        fn image_is_consistent_as_of_its_start(steps in proptest::collection::vec(step(), 1..200)) {
            let mut tree = Tree::new(true);
            let mut store = Store::new();
            let mut in_progress: Option<ImageInProgress> = None;
            let mut unmarked = None;
            let steps = steps.into_iter().chain([Step::Begin, Step::Begin]);
            for (zxid, step) in steps.enumerate() {
                let zxid = zxid as i64 + 1;
                match step {
                    Step::Create(n) => create(&mut tree, &path(n), zxid),
                    Step::Set(n, v) => if let Some(id) = tree.find(&path(n)) {
                        let version = tree.node(id).version + 1;
                        tree.set_data(id, Some(&vec![v; v as usize]), version, Zxid( zxid), WallTime::ZERO);
                    },
                    Step::Delete(n) => match tree.find(&path(n)) {
                        Some(id) if tree.node(id).child_count() == 0 => tree.delete(id, Zxid(zxid)),
                        _ => {}
                    },
                    Step::Begin => {
                        if let Some(last) = in_progress.take() {
                            last.end(&tree, &mut store);
                        }
                        while let Some(from) = unmarked {
                            unmarked = tree.mark_all(from, 1000);
                        }
                        in_progress = Some(ImageInProgress::begin(&mut tree));
                    }
                    Step::Take(count) => if let Some(mut image) = in_progress.take() {
                        if image.take(&tree, count) {
                            in_progress = Some(image);
                        } else {
                            image.end(&tree, &mut store);
                        }
                    },
                    Step::Mark(count) => {
                        if let Some(last) = in_progress.take() {
                            last.end(&tree, &mut store);
                        }
                        store.clear();
                        unmarked = tree.mark_all(unmarked.unwrap_or(0), count);
                    }
                }
            }
        }
    }
}
