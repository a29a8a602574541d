//! In-memory nodes, in a chunked slab of fixed-size entries. The slab grows without moving entries,
//! which would be slow.
//!
//! Corresponds to Java's `DataNode`. Fields that only a parent needs (path, children, child
//! counters) are in a [`Dir`], which is allocated with the first child and then kept. Most nodes
//! are leaves, and pay only for an eight-byte pointer.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::sync::OnceLock;
use std::time::Duration;

use base::atomics::{AtomicU8, Ordering};
use base::ids::{SessionId, Zxid};
use base::time::{AsMillis, WallTime, millis};
use proto::StatPersisted;

use super::digest::NodeDigest;
use super::value::Value;

/// Index into the slab. Ids are reused after deletion, so an id is only valid while the lock used
/// for the lookup is held.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NodeId(pub(super) u32);

impl NodeId {
    pub const ROOT: NodeId = NodeId(0);
    pub(super) const NONE: NodeId = NodeId(u32::MAX);
}

/// The stored `ephemeralOwner` of a container.
const CONTAINER_OWNER: i64 = i64::MIN;
/// Bits 63 to 56 of the stored owner of a TTL node; bits 39 to 0 hold the milliseconds.
const TTL_MARK: u64 = 0xff << 56;
/// The largest TTL that fits in 40 bits.
pub(crate) const TTL_MS_MAX: i64 = 0xff_ffff_ffff;

/// The type of a node, from its stored `ephemeralOwner`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Persistent,
    Ephemeral(SessionId),
    Container,
    Ttl(Duration),
}

impl Kind {
    /// Decodes a stored owner. `extended` is `extendedTypesEnabled`: without it a TTL mark is read
    /// as an ordinary session id.
    pub fn of(owner: i64, extended: bool) -> Kind {
        match owner {
            0 => Kind::Persistent,
            CONTAINER_OWNER => Kind::Container,
            o if extended && (o as u64) & TTL_MARK == TTL_MARK => Kind::Ttl(millis(o & TTL_MS_MAX)),
            o => Kind::Ephemeral(SessionId(o)),
        }
    }

    /// Whether a stored owner is a TTL marker rather than a session id. Session ids have a
    /// timestamp in the bits that are zero in the marker.
    pub fn is_ttl(owner: i64) -> bool {
        const BEHIND_MARK_BITS: u32 = 40;
        owner as u64 >> BEHIND_MARK_BITS == TTL_MARK >> BEHIND_MARK_BITS
    }

    pub fn owner(self) -> i64 {
        match self {
            Kind::Persistent => 0,
            Kind::Ephemeral(session) => session.0,
            Kind::Container => CONTAINER_OWNER,
            Kind::Ttl(ttl) => TTL_MARK as i64 | ttl.millis_i64(),
        }
    }

    pub(crate) fn allows_children(self) -> bool {
        !matches!(self, Kind::Ephemeral(_))
    }
}

/// One znode. Siblings form a doubly linked list through `next` and `prev`.
#[derive(Debug)]
pub struct Node {
    pub czxid: Zxid,
    pub mzxid: Zxid,
    pub ctime: WallTime,
    pub mtime: WallTime,
    pub owner: i64,
    pub version: i32,
    pub aversion: i32,
    pub acl: u32,
    name_len: u32,
    pub(super) parent: NodeId,
    pub(super) next: NodeId,
    pub(super) prev: NodeId,
    flags: Flags,
    pub(super) digest: NodeDigest,
    /// The name, then the data, in one allocation.
    buf: Value,
    pub(super) dir: Option<Box<Dir>>,
}

/// State of a node that has or had children.
#[derive(Debug)]
pub(crate) struct Dir {
    /// The node's path, without a trailing slash. The root's path is empty, so `path + "/" + name`
    /// works for every child.
    pub path: Box<str>,
    pub(super) first: NodeId,
    pub count: u32,
    /// The total length of the children's names.
    pub(super) name_bytes: usize,
    /// Children ever created: the next sequence number.
    pub cversion: i32,
    pub pzxid: Zxid,
    pub(super) below: Descendants,
    /// The jute-encoded child list, cached until the children change.
    pub(super) listing: OnceLock<Value>,
}

impl Dir {
    pub(super) fn empty(path: String, pzxid: Zxid) -> Box<Dir> {
        Box::new(Dir {
            path: path.into_boxed_str(),
            first: NodeId::NONE,
            count: 0,
            name_bytes: 0,
            cversion: 0,
            pzxid,
            below: Descendants::default(),
            listing: OnceLock::new(),
        })
    }
}

/// Count and size of a node's descendants. Maintained incrementally, because a traversal would be
/// slow.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Descendants {
    pub nodes: u32,
    /// The total length of their data.
    pub bytes: u64,
}

const NULL_DATA: u8 = 1;
/// The slot is in use.
const LIVE: u8 = 2;
/// A checkpoint has written the node, so deleting the node must be checkpointed too.
const STORED: u8 = 4;
/// Dirty bits: one for changes since the last checkpoint began, the other for earlier changes. They
/// swap roles at every checkpoint, so starting a checkpoint touches no node.
const CHANGED: [u8; 2] = [8, 16];
/// The node is included in the tree's digest.
const COUNTS: u8 = 32;

/// The flag bits of a node. Atomic because a checkpoint updates flags under the read lock. Only one
/// thread does so, and all other updates hold the write lock.
#[derive(Debug)]
struct Flags(AtomicU8);

impl Flags {
    fn has(&self, flag: u8) -> bool {
        self.0.load(Ordering::Relaxed) & flag != 0
    }

    fn set(&mut self, flag: u8, on: bool) {
        let flags = self.0.get_mut();
        *flags = if on { *flags | flag } else { *flags & !flag };
    }

    fn swap(&self, clear: u8, set: u8) {
        let flags = self.0.load(Ordering::Relaxed);
        self.0.store(flags & !clear | set, Ordering::Relaxed);
    }
}

impl Node {
    pub(super) fn new(name: &str, data: Option<&[u8]>) -> Node {
        let mut node = Node {
            czxid: Zxid::ZERO,
            mzxid: Zxid::ZERO,
            ctime: WallTime::ZERO,
            mtime: WallTime::ZERO,
            owner: 0,
            version: 0,
            aversion: 0,
            acl: 0,
            name_len: name.len() as u32,
            parent: NodeId::NONE,
            next: NodeId::NONE,
            prev: NodeId::NONE,
            flags: Flags(AtomicU8::new(LIVE)),
            digest: NodeDigest::default(),
            buf: Value::default(),
            dir: None,
        };

        node.fill(name.as_bytes(), data);
        node
    }

    fn free_slot(next_free: NodeId) -> Node {
        let mut slot = Node::new("", None);
        slot.flags.set(LIVE, false);
        slot.next = next_free;
        slot
    }

    fn fill(&mut self, name: &[u8], data: Option<&[u8]>) {
        let bytes = data.unwrap_or_default();
        let mut buf = Vec::with_capacity(name.len() + bytes.len());
        buf.extend_from_slice(name);
        buf.extend_from_slice(bytes);
        self.buf = Value::new(buf);
        self.flags.set(NULL_DATA, data.is_none());
    }

    #[expect(
        unsafe_code,
        reason = "every lookup compares names, and cannot validate them again"
    )]
    pub fn name(&self) -> &str {
        // SAFETY: `fill` wrote exactly the bytes of a `str` of this length there.
        unsafe { std::str::from_utf8_unchecked(&self.buf[..self.name_len as usize]) }
    }

    pub fn data(&self) -> Option<&[u8]> {
        (!self.flags.has(NULL_DATA)).then(|| &self.buf[self.name_len as usize..])
    }

    /// The value that holds the data, and the offset of the data in that value.
    pub(crate) fn data_value(&self) -> Option<(&Value, usize)> {
        (!self.flags.has(NULL_DATA)).then_some((&self.buf, self.name_len as usize))
    }

    pub(super) fn name_and_data(&self) -> &[u8] {
        &self.buf
    }

    pub fn data_len(&self) -> usize {
        self.buf.len() - self.name_len as usize
    }

    pub(super) fn set_data(&mut self, data: Option<&[u8]>) {
        let start = self.name_len as usize;
        match (data, self.buf.get_mut()) {
            (Some(new), Some(buf)) if buf.len() == start + new.len() => {
                buf[start..].copy_from_slice(new);
                self.flags.set(NULL_DATA, false);
            }
            _ => {
                let old = std::mem::take(&mut self.buf);
                self.fill(&old[..start], data);
            }
        }
    }

    pub fn child_count(&self) -> u32 {
        self.dir.as_ref().map_or(0, |d| d.count)
    }

    /// The number of children ever created.
    pub fn cversion(&self) -> i32 {
        self.dir.as_ref().map_or(0, |d| d.cversion)
    }

    pub fn pzxid(&self) -> Zxid {
        self.dir.as_ref().map_or(self.czxid, |d| d.pzxid)
    }

    /// The fields that the digest covers besides path and data.
    #[inline]
    pub fn stat_fields(&self) -> StatPersisted {
        StatPersisted {
            czxid: self.czxid,
            mzxid: self.mzxid,
            pzxid: self.pzxid(),
            ctime: self.ctime.as_millis(),
            mtime: self.mtime.as_millis(),
            version: self.version,
            cversion: self.cversion(),
            aversion: self.aversion,
            ephemeral_owner: self.owner,
        }
    }

    pub fn digest(&self) -> NodeDigest {
        self.digest
    }

    /// Prefetches all cache lines of the node.
    pub(super) fn preload(&self) -> i64 {
        let bytes = self.name_len ^ u32::from(self.flags.0.load(Ordering::Relaxed));
        let links = self.parent.0 ^ self.buf.len() as u32;
        self.czxid.0
            ^ self.owner
            ^ self.mtime.as_millis()
            ^ i64::from(bytes ^ links ^ self.dir.is_some() as u32)
    }

    /// Prefetches name and data, or only their first cache lines if they are long.
    pub(super) fn preload_bytes(&self) -> u8 {
        const LINE: usize = 64;
        const LINES: usize = 3;
        let is_short = self.buf.len() <= LINE * LINES;
        let end = self.buf.last().filter(|_| is_short);
        let lines = self.buf.iter().step_by(LINE).take(LINES);
        lines.chain(end).fold(0, |sum, byte| sum ^ byte)
    }

    pub(crate) fn parent_or_root(&self) -> NodeId {
        match self.parent {
            NodeId::NONE => NodeId::ROOT,
            parent => parent,
        }
    }

    /// Whether the node is included in the tree's digest.
    pub(super) fn counts(&self) -> bool {
        self.flags.has(COUNTS)
    }

    pub(super) fn set_counts(&mut self) {
        self.flags.set(COUNTS, true);
    }

    pub(super) fn is_live(&self) -> bool {
        self.flags.has(LIVE)
    }

    pub(super) fn is_stored(&self) -> bool {
        self.flags.has(STORED)
    }

    /// Whether the node changed in the given checkpoint generation and has not been read by a
    /// checkpoint since.
    pub(super) fn has_changed(&self, generation: usize) -> bool {
        self.flags.has(CHANGED[generation])
    }

    pub(super) fn set_changed(&mut self, generation: usize) {
        self.flags.set(CHANGED[generation], true);
    }

    /// Clears the dirty bit of this generation, and marks the node as stored. Call when a
    /// checkpoint has read the node's state for that generation.
    pub(super) fn set_taken(&self, generation: usize) {
        self.flags.swap(CHANGED[generation], STORED);
    }

    /// Marks the node as stored and clean.
    pub(super) fn set_clean(&self) {
        self.flags.swap(CHANGED[0] | CHANGED[1], STORED);
    }
}

const CHUNK: usize = 4096;

/// The slots of [`CHUNK`] consecutive ids. A chunk without live nodes has no slots.
#[derive(Debug)]
struct Chunk {
    slots: Vec<Node>,
    /// The most recently freed slot. Free slots are linked through [`Node::next`].
    first_free: NodeId,
    live: u32,
}

impl Chunk {
    const EMPTY: Chunk = Chunk {
        slots: Vec::new(),
        first_free: NodeId::NONE,
        live: 0,
    };
}

/// Nodes by id. A node never moves, so a chunk is released only with its last node. Checkpoints and
/// cursors keep ids of deleted nodes, so an id in a released chunk still reads as a free slot.
#[derive(Debug)]
pub(super) struct Slab {
    chunks: Vec<Chunk>,
    /// The indexes of chunks that are not full. The lowest is filled first, so that the higher ones
    /// can drain.
    not_full: BinaryHeap<Reverse<usize>>,
    /// The buffer of one released chunk, so that creating and deleting a node at a chunk boundary
    /// does not allocate.
    spare: Vec<Node>,
    /// Stands in for every slot of a released chunk.
    released: Node,
    live: usize,
    free: usize,
    id_bound: u32,
}

impl Default for Slab {
    fn default() -> Slab {
        Slab {
            chunks: Vec::new(),
            not_full: BinaryHeap::new(),
            spare: Vec::new(),
            released: Node::free_slot(NodeId::NONE),
            live: 0,
            free: 0,
            id_bound: 0,
        }
    }
}

impl Slab {
    /// Stores a node in the lowest chunk that is not full, and returns the node's id. Reuses the
    /// chunk's most recently freed slot, if there is one.
    pub(super) fn insert(&mut self, node: Node) -> NodeId {
        let index = self.not_full.peek().map_or(self.chunks.len(), |at| at.0);
        if index == self.chunks.len() {
            self.chunks.push(Chunk::EMPTY);
            self.not_full.push(Reverse(index));
        }

        let chunk = &mut self.chunks[index];
        if chunk.live == 0 {
            chunk.slots = std::mem::take(&mut self.spare);
            chunk.slots.reserve_exact(CHUNK);
        }

        self.live += 1;
        chunk.live += 1;
        if chunk.live as usize == CHUNK {
            self.not_full.pop();
        }

        if chunk.first_free != NodeId::NONE {
            let id = chunk.first_free;
            let slot = std::mem::replace(&mut chunk.slots[id.0 as usize % CHUNK], node);
            assert!(!slot.is_live(), "a slot is used twice");
            chunk.first_free = slot.next;
            self.free -= 1;
            return id;
        }

        let id = index * CHUNK + chunk.slots.len();
        assert!(id < u32::MAX as usize, "more than 2^32 - 1 nodes");
        chunk.slots.push(node);
        self.id_bound = self.id_bound.max(id as u32 + 1);
        NodeId(id as u32)
    }

    /// Frees a slot, and returns its node. Releases the chunk if that was its last node.
    pub(super) fn remove(&mut self, id: NodeId) -> Node {
        assert!(self.get(id).is_live(), "a slot is freed twice");
        let index = id.0 as usize / CHUNK;
        let chunk = &mut self.chunks[index];
        if chunk.live as usize == CHUNK {
            self.not_full.push(Reverse(index));
        }

        let free_slot = Node::free_slot(std::mem::replace(&mut chunk.first_free, id));
        let node = std::mem::replace(&mut chunk.slots[id.0 as usize % CHUNK], free_slot);
        chunk.live -= 1;
        self.live -= 1;
        self.free += 1;

        if chunk.live == 0 {
            self.free -= chunk.slots.len();
            self.spare = std::mem::replace(chunk, Chunk::EMPTY).slots;
            self.spare.clear();
        }
        node
    }

    #[inline]
    pub(super) fn get(&self, id: NodeId) -> &Node {
        let slots = &self.chunks[id.0 as usize / CHUNK].slots;
        slots.get(id.0 as usize % CHUNK).unwrap_or(&self.released)
    }

    /// Returns a node for modification. The node must be live.
    pub(super) fn get_mut(&mut self, id: NodeId) -> &mut Node {
        &mut self.chunks[id.0 as usize / CHUNK].slots[id.0 as usize % CHUNK]
    }

    pub(super) fn len(&self) -> usize {
        self.live
    }

    /// The number of free slots that still take memory.
    #[inline]
    pub(super) fn free_count(&self) -> usize {
        self.free
    }

    /// The number of slots, including free and released ones. All ids ever returned are below this.
    pub(super) fn slot_count(&self) -> u32 {
        self.id_bound
    }

    pub(super) fn live(&self) -> impl Iterator<Item = (NodeId, &Node)> {
        let chunks = self.chunks.iter().enumerate();
        chunks
            .flat_map(|(index, chunk)| (index * CHUNK..).zip(&chunk.slots))
            .filter(|(_, node)| node.is_live())
            .map(|(id, node)| (NodeId(id as u32), node))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn slab_matches_a_model_while_chunks_are_released_and_refilled() {
        let mut slab = Slab::default();
        let mut model = BTreeMap::new();
        let mut serial = 0;
        // Each round inserts nodes, and then removes a range of ids. The last number is the free
        // slots that remain.
        for (inserts, removed, free) in [
            (3 * CHUNK + 5, CHUNK - 2..2 * CHUNK + 3, 5),
            (3, 3 * CHUNK..4 * CHUNK, 3),
            (10, 0..CHUNK + 4, 7),
            (3 * CHUNK, 1..2, 1),
            (1, 0..9 * CHUNK, 0),
            (2, 0..1, 1),
        ] {
            for _ in 0..inserts {
                serial += 1;
                let mut node = Node::new("", None);
                node.czxid = Zxid(serial);
                assert_eq!(model.insert(slab.insert(node), serial), None);
            }
            for id in removed.map(|id| NodeId(id as u32)) {
                if let Some(serial) = model.remove(&id) {
                    assert_eq!(slab.remove(id).czxid, Zxid(serial));
                }
            }
            let live = slab.live().map(|(id, node)| (id, node.czxid.0));
            assert!(live.eq(model.clone()));
            for id in (0..slab.slot_count()).map(NodeId) {
                assert_eq!(slab.get(id).is_live(), model.contains_key(&id));
            }
            let slots: usize = slab.chunks.iter().map(|chunk| chunk.slots.len()).sum();
            assert_eq!((slab.len(), slab.free_count()), (model.len(), free));
            assert_eq!(slots, model.len() + free);
        }
    }
}
