//! The watch table. Corresponds to Java's `WatchManager`, with the data and child tables merged: there is one entry per
//! connection and path, with a bitmask of watch modes.
//!
//! Connections are known only by id. The caller sends the notifications.

use base::hashing::RandomState;
use base::ids::ConnId;
use base::memory::{Account, MemoryBudget, Reservation};
use hashbrown::HashMap;

use super::index::{PathHash, PathIndex};
use super::node::NodeId;
use super::prefix_index::PrefixIndex;

/// The watch modes that one connection has on one path, across both of Java's tables.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Modes(u8);

impl Modes {
    pub const DATA: Modes = Modes(1);
    pub(crate) const CHILD: Modes = Modes(2);
    pub(crate) const DATA_PERSISTENT: Modes = Modes(4);
    pub const PERSISTENT: Modes = Modes(4 | 8);
    pub const RECURSIVE: Modes = Modes(16);
    pub const ANY: Modes = Modes(31);
    /// The modes triggered by a data-table event on exactly this path.
    const DATA_TABLE: Modes = Modes(1 | 4 | 16);
    /// The modes triggered by a child-table event.
    const CHILD_TABLE: Modes = Modes(2 | 8);

    pub fn intersects(self, other: Modes) -> bool {
        self.0 & other.0 != 0
    }

    pub fn names(self) -> impl Iterator<Item = &'static str> {
        let all = [
            (Modes::DATA, "data"),
            (Modes::CHILD, "children"),
            (Modes::PERSISTENT, "persistent"),
            (Modes::RECURSIVE, "recursive"),
        ];
        all.into_iter()
            .filter_map(move |(mode, name)| self.intersects(mode).then_some(name))
    }

    fn insert(&mut self, other: Modes) {
        self.0 |= other.0;
    }

    fn remove(&mut self, other: Modes) {
        self.0 &= !other.0;
    }

    fn is_empty(self) -> bool {
        self.0 == 0
    }

    fn count(self) -> usize {
        self.0.count_ones() as usize
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Table {
    Data,
    Child,
}

/// A path that has watches.
#[derive(Debug)]
struct Watched {
    path: Box<str>,
    /// Head of the path's watch list; `NONE` if this slot is free.
    first: u32,
    /// The number of watches here that data-table events trigger.
    data: u32,
    /// The number of watches here that child-table events trigger.
    child: u32,
}

/// The watches of one connection on one path.
#[derive(Debug)]
struct Watch {
    conn: ConnId,
    path: u32,
    modes: Modes,
    /// The links in the lists [`PATH_LIST`] and [`CONN_LIST`].
    links: [Links; 2],
}

#[derive(Clone, Copy, Debug)]
struct Links {
    next: u32,
    prev: u32,
}

/// The list of all watches of a path.
const PATH_LIST: usize = 0;
/// The list of all watches of a connection.
const CONN_LIST: usize = 1;
/// The end of a list.
const NONE: u32 = u32::MAX;

/// The watches of a connection.
#[derive(Debug)]
struct ConnWatches {
    /// Index into [`Watches::conns`].
    number: u32,
    first: u32,
    count: u32,
    bytes: usize,
}

/// A sparse bitmap of connection indexes: (word index, 64 bits) for each non-zero word, sorted. Compact because each
/// connection may have recursive watches at hundreds of levels, and a change scans all of them.
type Conns = Vec<(u32, u64)>;

/// Adds a connection, or removes it if present.
fn toggle(conns: &mut Conns, number: u32) {
    let (word, bit) = (number / u64::BITS, 1 << (number % u64::BITS));
    match conns.binary_search_by_key(&word, |(word, _)| *word) {
        Ok(place) if conns[place].1 == bit => _ = conns.remove(place),
        Ok(place) => conns[place].1 ^= bit,
        Err(place) => conns.insert(place, (word, bit)),
    }
}

/// Per-connection memory limit for watches: enough for millions of paths.
const CONN_BYTES_MAX: usize = 256 << 20;
/// A connection may hold this multiple of the budget that is still free. One connection thus gets at most four fifths,
/// and those with few watches can add more until almost nothing is left.
const TIMES_FREE_MAX: usize = 4;
/// The budget counts as exhausted when less than 1/`EXHAUSTED_PART` is free.
const EXHAUSTED_PART: usize = 32;
/// Memory per watch, excluding the path.
const WATCH_BYTES: usize = size_of::<Watch>() + size_of::<Watched>() + 2 * INDEXED_BYTES;
const INDEXED_BYTES: usize = 12;
/// Batch size for removing a closed connection's watches, and for listing watches (rounded up to a whole path). Bounds
/// how long notifications are blocked.
const BATCH_WATCHES: usize = 4096;
/// A removal batch ends early once its paths total this many bytes.
const BATCH_PATH_BYTES: usize = 256 << 10;

/// The connection has reached its watch limit.
#[derive(Debug, PartialEq, Eq)]
pub struct Full;

/// The watches of all connections. Adding and removing are O(1): each watch is in a hash index and two linked lists.
/// All tables are chunked or sharded, so growing never copies much at once.
pub struct Watches {
    paths: Slots<Watched>,
    watches: Slots<Watch>,
    by_path: PathIndex,
    /// Finds a watch by connection and path.
    by_both: PathIndex,
    by_conn: HashMap<ConnId, ConnWatches, RandomState>,
    /// Connections that have watches. Indexes are reused, so they stay dense.
    conns: Slots<ConnId>,
    /// Paths with recursive watches, and the connections watching each.
    recursive: PrefixIndex<Conns>,
    above: RecursiveCache,
    here: ExactCache,
    total: usize,
    /// Total memory charged for all watches.
    bytes: usize,
    charge: Reservation,
}

/// Caches the connections with recursive watches on a path or its ancestors. Consecutive changes often have the same
/// parent, which thousands of connections may watch.
#[derive(Default)]
struct RecursiveCache {
    path: String,
    conns: Vec<ConnId>,
    /// The same connections, as a bitmap of their indexes.
    seen: Vec<u64>,
    is_known: bool,
}

/// Caches the connections that the last event triggered on its exact path, until any watch changes. Consecutive changes
/// often hit the same node.
#[derive(Default)]
struct ExactCache {
    /// The cache key: path slot and table.
    of: Option<(u32, Table)>,
    conns: Vec<ConnId>,
}

impl Default for Watches {
    fn default() -> Watches {
        Watches::new(&MemoryBudget::unlimited().watches)
    }
}

impl Watches {
    pub fn new(account: &Account) -> Watches {
        Watches {
            paths: Slots::default(),
            watches: Slots::default(),
            by_path: PathIndex::default(),
            by_both: PathIndex::default(),
            by_conn: HashMap::default(),
            conns: Slots::default(),
            recursive: PrefixIndex::default(),
            above: RecursiveCache::default(),
            here: ExactCache::default(),
            total: 0,
            bytes: 0,
            charge: account.reserve(0),
        }
    }

    pub fn add(&mut self, conn: ConnId, path: &str, modes: Modes) -> Result<(), Full> {
        let known = self.find(path);
        let id = match known.and_then(|at| self.find_of(conn, at)) {
            Some(id) => id,
            None => self.insert(conn, path, known)?,
        };
        self.change(id, |held| held.insert(modes));
        Ok(())
    }

    /// Removes the given watch modes. Returns whether any of them was set.
    pub fn remove(&mut self, conn: ConnId, path: &str, modes: Modes) -> bool {
        let found = self.find(path).and_then(|at| self.find_of(conn, at));
        found.is_some_and(|id| self.strip(id, modes))
    }

    pub fn has(&self, conn: ConnId, path: &str, modes: Modes) -> bool {
        let found = self.find(path).and_then(|at| self.find_of(conn, at));
        found.is_some_and(|id| self.watches.get(id).modes.intersects(modes))
    }

    /// The connections that watch exactly this path in one of the `wanted` modes.
    pub fn watchers_of(&self, path: &str, wanted: Modes) -> Vec<(ConnId, Modes)> {
        let slot = self.find(path).into_iter();
        slot.flat_map(|at| self.watches_at(at))
            .filter(|watch| watch.modes.intersects(wanted))
            .map(|watch| (watch.conn, watch.modes))
            .collect()
    }

    /// Removes one batch of a closed connection's watches. Returns true if more remain; the caller should then yield to
    /// other requests and call again.
    pub fn remove_some(&mut self, conn: ConnId) -> bool {
        let mut path_bytes = 0;
        for _ in 0..BATCH_WATCHES {
            let Some(held) = self.by_conn.get(&conn) else {
                return false;
            };
            if path_bytes >= BATCH_PATH_BYTES {
                return true;
            }
            path_bytes += self.paths.get(self.watches.get(held.first).path).path.len();
            self.strip(held.first, Modes::ANY);
        }
        self.by_conn.contains_key(&conn)
    }

    /// Collects the connections to notify of an event on `path` in `table`, and removes the triggered one-shot watches.
    /// `above` receives those with a recursive watch on an ancestor, `here` the others. Both are sorted.
    pub fn trigger(
        &mut self,
        path: &str,
        table: Table,
        here: &mut Vec<ConnId>,
        above: &mut Vec<ConnId>,
    ) {
        here.clear();
        above.clear();
        if self.total == 0 {
            return;
        }
        if table == Table::Data && !self.recursive.is_empty() {
            self.collect_recursive(path);
            above.extend_from_slice(&self.above.conns);
        }
        let Some(at) = self.find(path) else {
            return;
        };
        if self.here.of != Some((at, table)) {
            self.collect_exact(at, table);
        }
        here.extend_from_slice(&self.here.conns);
        if !above.is_empty() {
            here.retain(|conn| above.binary_search(conn).is_err());
        }
    }

    /// Collects the connections watching exactly this path, and removes their one-shot watches.
    fn collect_exact(&mut self, at: u32, table: Table) {
        let watched = self.paths.get(at);
        let (reach, once, reached) = match table {
            Table::Data => (Modes::DATA_TABLE, Modes::DATA, watched.data),
            Table::Child => (Modes::CHILD_TABLE, Modes::CHILD, watched.child),
        };
        let (mut next, mut has_passed) = (watched.first, false);
        // Removing a watch invalidates this cache key.
        self.here.of = Some((at, table));
        self.here.conns.clear();
        while self.here.conns.len() < reached as usize {
            let (id, watch) = (next, self.watches.get(next));
            let modes = watch.modes;
            next = watch.links[PATH_LIST].next;
            if !modes.intersects(reach) {
                has_passed = true;
                continue;
            }
            self.here.conns.push(watch.conn);
            if has_passed {
                // Otherwise thousands of later events might each skip thousands of the other table's watches.
                self.move_to_front(id);
            }
            if modes.intersects(once) {
                self.strip(id, once);
            }
        }
        self.here.conns.sort_unstable();
    }

    /// Collects the connections with recursive watches on ancestors of `path`.
    fn collect_recursive(&mut self, path: &str) {
        let parent = match path.rfind('/') {
            Some(0) if path.len() > 1 => "/",
            Some(at) => &path[..at],
            None => "",
        };
        if self.above.is_known && self.above.path == parent {
            return;
        }
        let RecursiveCache { conns, seen, .. } = &mut self.above;
        conns.clear();
        seen.clear();
        seen.resize(self.conns.places().div_ceil(u64::BITS as usize), 0);
        for (top, there) in self.recursive.likely_over(parent) {
            let has_more = there
                .iter()
                .any(|(word, bits)| bits & !seen[*word as usize] != 0);
            if !has_more || !parent.starts_with(top) {
                continue;
            }
            for &(word, bits) in there {
                let mut more = bits & !seen[word as usize];
                seen[word as usize] |= bits;
                while more != 0 {
                    conns.push(*self.conns.get(word * u64::BITS + more.trailing_zeros()));
                    more &= more - 1;
                }
            }
        }
        conns.sort_unstable();
        self.above.path.clear();
        self.above.path.push_str(parent);
        self.above.is_known = true;
    }

    /// Moves a watch to the head of its path's list.
    fn move_to_front(&mut self, id: u32) {
        if self.watches.get(id).links[PATH_LIST].prev == NONE {
            return;
        }
        self.unlink(PATH_LIST, id);
        let watch = self.watches.get_mut(id);
        let next = std::mem::replace(&mut self.paths.get_mut(watch.path).first, id);
        watch.links[PATH_LIST] = Links { next, prev: NONE };
        self.watches.get_mut(next).links[PATH_LIST].prev = id;
    }

    fn find(&self, path: &str) -> Option<u32> {
        let is_match = |at: NodeId| &*self.paths.get(at.0).path == path;
        let found = self.by_path.find(self.by_path.hash(path), is_match);
        found.map(|at| at.0)
    }

    fn find_of(&self, conn: ConnId, path: u32) -> Option<u32> {
        let is_match = |id: NodeId| {
            let watch = self.watches.get(id.0);
            watch.conn == conn && watch.path == path
        };
        let found = self.by_both.find(self.hash_of(conn, path), is_match);
        found.map(|id| id.0)
    }

    fn hash_of(&self, conn: ConnId, path: u32) -> PathHash {
        let both = u64::from(conn.0) << 32 | u64::from(path);
        self.by_both.hash(both.to_ne_bytes())
    }

    fn watches_at(&self, path: u32) -> impl Iterator<Item = &Watch> {
        let mut next = self.paths.get(path).first;
        std::iter::from_fn(move || {
            let watch = (next != NONE).then(|| self.watches.get(next))?;
            next = watch.links[PATH_LIST].next;
            Some(watch)
        })
    }

    /// `known` is the path's slot, if the path is already watched.
    fn insert(&mut self, conn: ConnId, path: &str, known: Option<u32>) -> Result<u32, Full> {
        let bytes = WATCH_BYTES + path.len();
        let (number, before, count, own) = match self.by_conn.get(&conn) {
            Some(held) => (Some(held.number), held.bytes, held.count, held.first),
            None => (None, 0, 0, NONE),
        };
        let free = self.free_bytes().saturating_sub(bytes);
        if before + bytes > CONN_BYTES_MAX.min(free.saturating_mul(TIMES_FREE_MAX)) {
            self.charge.account().count_refusal();
            return Err(Full);
        }
        self.bytes += bytes;
        self.charge.resize_in_steps(self.bytes);
        let held = ConnWatches {
            number: number.unwrap_or_else(|| self.conns.insert(conn)),
            first: own,
            count: count + 1,
            bytes: before + bytes,
        };
        self.by_conn.insert(conn, held);
        let at = known.unwrap_or_else(|| {
            let at = self.paths.insert(Watched {
                path: path.into(),
                first: NONE,
                data: 0,
                child: 0,
            });
            self.by_path.insert(self.by_path.hash(path), NodeId(at));
            at
        });
        let here = self.paths.get(at).first;
        let before = |next| Links { next, prev: NONE };
        let id = self.watches.insert(Watch {
            conn,
            path: at,
            modes: Modes::default(),
            links: [before(here), before(own)],
        });
        for (list, next) in [(PATH_LIST, here), (CONN_LIST, own)] {
            if next != NONE {
                self.watches.get_mut(next).links[list].prev = id;
            }
        }
        self.paths.get_mut(at).first = id;
        if let Some(held) = self.by_conn.get_mut(&conn) {
            held.first = id;
        }
        self.by_both.insert(self.hash_of(conn, at), NodeId(id));
        Ok(id)
    }

    fn free_bytes(&self) -> usize {
        self.charge.account().limit().saturating_sub(self.bytes)
    }

    /// The connection to close and the bytes held, if the budget is exhausted and that connection holds far more than
    /// it could get now. A growing tree lowers the limit, and would otherwise leave no watches for anybody else.
    pub fn next_to_evict(&self) -> Option<(ConnId, usize)> {
        let free = self.free_bytes();
        if free >= self.charge.account().limit() / EXHAUSTED_PART {
            return None;
        }
        let holders = self.by_conn.iter().map(|(conn, held)| (held.bytes, conn.0));
        let (bytes, conn) = holders.max()?;
        (bytes > 2 * TIMES_FREE_MAX * free).then(|| {
            self.charge.account().count_refusal();
            (ConnId(conn), bytes)
        })
    }

    fn strip(&mut self, id: u32, modes: Modes) -> bool {
        let (before, left) = self.change(id, |held| held.remove(modes));
        if left.is_empty() {
            self.forget(id);
        }
        before.intersects(modes)
    }

    /// Updates a watch's modes. Returns the old and the new modes.
    fn change(&mut self, id: u32, change: impl FnOnce(&mut Modes)) -> (Modes, Modes) {
        self.here.of = None;
        let watch = self.watches.get_mut(id);
        let before = watch.modes;
        change(&mut watch.modes);
        let (now, at, conn) = (watch.modes, watch.path, watch.conn);
        self.total = self.total + now.count() - before.count();
        let more = |kinds| i32::from(now.intersects(kinds)) - i32::from(before.intersects(kinds));
        let watched = self.paths.get_mut(at);
        watched.child = watched.child.wrapping_add_signed(more(Modes::CHILD_TABLE));
        watched.data = watched.data.wrapping_add_signed(more(Modes::DATA_TABLE));
        // Clients may watch any string, but only one that starts with a slash can be an ancestor.
        if more(Modes::RECURSIVE) != 0
            && watched.path.starts_with('/')
            && let Some(held) = self.by_conn.get(&conn)
        {
            let mut conns = self.recursive.remove(&watched.path).unwrap_or_default();
            toggle(&mut conns, held.number);
            if !conns.is_empty() {
                self.recursive.insert(&watched.path, conns);
            }
            self.above.is_known = false;
        }
        (before, now)
    }

    /// Removes a watch that has no modes left.
    fn forget(&mut self, id: u32) {
        let &Watch { conn, path, .. } = self.watches.get(id);
        self.by_both.remove(self.hash_of(conn, path), NodeId(id));
        let first = self.unlink(PATH_LIST, id);
        let watched = self.paths.get_mut(path);
        let path_bytes = watched.path.len();
        watched.first = first.unwrap_or(watched.first);
        if watched.first == NONE {
            assert_eq!(
                (watched.data, watched.child),
                (0, 0),
                "a path's watch counts balance"
            );
            let name = std::mem::take(&mut watched.path);
            self.by_path.remove(self.by_path.hash(&*name), NodeId(path));
            self.paths.free.push(path);
        }
        let first = self.unlink(CONN_LIST, id);
        self.bytes -= WATCH_BYTES + path_bytes;
        self.charge.resize_in_steps(self.bytes);
        if let Some(held) = self.by_conn.get_mut(&conn) {
            held.bytes -= WATCH_BYTES + path_bytes;
            held.count -= 1;
            held.first = first.unwrap_or(held.first);
            if held.first == NONE {
                assert_eq!(
                    (held.count, held.bytes),
                    (0, 0),
                    "a connection's watch counts balance"
                );
                self.conns.free.push(held.number);
                self.by_conn.remove(&conn);
            }
        }
        self.watches.free.push(id);
        assert!(
            self.total == 0 || !self.by_conn.is_empty(),
            "the total of watches balances"
        );
    }

    /// Unlinks a watch from a list. Returns the new head if the watch was the head.
    fn unlink(&mut self, list: usize, id: u32) -> Option<u32> {
        let Links { next, prev } = self.watches.get(id).links[list];
        if next != NONE {
            self.watches.get_mut(next).links[list].prev = prev;
        }
        if prev == NONE {
            return Some(next);
        }
        self.watches.get_mut(prev).links[list].next = next;
        None
    }

    pub fn total(&self) -> usize {
        self.total
    }

    /// The number of paths with watches of any mode.
    pub fn path_count(&self) -> usize {
        self.paths.places() - self.paths.free.len()
    }

    /// How many paths a connection watches.
    pub fn count_of(&self, conn: ConnId) -> usize {
        self.by_conn
            .get(&conn)
            .map_or(0, |held| held.count as usize)
    }

    /// The memory charged for a connection's watches.
    pub fn bytes_of(&self, conn: ConnId) -> usize {
        self.by_conn.get(&conn).map_or(0, |held| held.bytes)
    }

    /// Returns the next batch of paths, each with the connections that watch its data, or `None` at the end. Batching
    /// avoids blocking notifications for the whole listing. `next` is the cursor, and starts at 0.
    pub fn data_watches(
        &self,
        next: &mut usize,
    ) -> Option<impl Iterator<Item = (&str, impl Iterator<Item = ConnId> + use<'_>)> + use<'_>>
    {
        let rest = self.paths.chunks.get(*next / CHUNK)?.get(*next % CHUNK..)?;
        let mut watches = 0;
        let last = rest.iter().position(|watched| {
            watches += (watched.data + watched.child) as usize;
            watches >= BATCH_WATCHES
        });
        let piece = &rest[..=last.or(rest.len().checked_sub(1))?];
        let places = piece.iter().zip(*next as u32..);
        *next += piece.len();
        let watched = places.filter(|(watched, _)| watched.first != NONE);
        Some(watched.map(|(watched, at)| {
            let here = self.watches_at(at);
            let by = here.filter(|watch| watch.modes.intersects(Modes::DATA_TABLE));
            (&*watched.path, by.map(|watch| watch.conn))
        }))
    }
}

/// A slab, in chunks that never move.
#[derive(Debug)]
struct Slots<T> {
    chunks: Vec<Vec<T>>,
    free: Vec<u32>,
}

const CHUNK: usize = 4096;

impl<T> Default for Slots<T> {
    fn default() -> Self {
        Slots {
            chunks: Vec::new(),
            free: Vec::new(),
        }
    }
}

impl<T> Slots<T> {
    fn insert(&mut self, entry: T) -> u32 {
        if let Some(at) = self.free.pop() {
            *self.get_mut(at) = entry;
            return at;
        }
        if self.chunks.last().is_none_or(|chunk| chunk.len() == CHUNK) {
            self.chunks.push(Vec::with_capacity(CHUNK));
        }
        let before = (self.chunks.len() - 1) * CHUNK;
        let chunk = &mut self.chunks[before / CHUNK];
        chunk.push(entry);
        (before + chunk.len() - 1) as u32
    }

    /// The number of slots, including free ones.
    fn places(&self) -> usize {
        self.chunks.iter().map(Vec::len).sum()
    }

    fn get(&self, at: u32) -> &T {
        &self.chunks[at as usize / CHUNK][at as usize % CHUNK]
    }

    fn get_mut(&mut self, at: u32) -> &mut T {
        &mut self.chunks[at as usize / CHUNK][at as usize % CHUNK]
    }
}

#[cfg(test)]
mod tests;
