//! The watch table. Corresponds to Java's `WatchManagerOptimized`, with the data and child tables
//! merged.
//!
//! Watched paths and watching connections have dense numbers. Each path has a bit set of
//! connections, and each connection a bit set of paths. So a path is stored once, and a watch that
//! many sessions share takes a few bits.
//!
//! Connections are known only by id. The caller sends the notifications.

mod bit_sets;
mod queue;
mod slots;

use std::cmp::Reverse;
use std::hint::black_box;

use base::hashing::RandomState;
use base::ids::ConnId;
use base::memory::{Account, MemoryBudget, Reservation, STEP_BYTES};
use hashbrown::HashMap;

use self::bit_sets::{PathSet, WatcherSet};
pub use self::queue::WatchQueue;
use self::slots::Slots;
use super::index::{PathHash, PathIndex};
use super::node::NodeId;
use super::prefix_index::PrefixIndex;
use super::size_class::allocated;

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
    pub const DATA_TABLE: Modes = Modes(1 | 4 | 16);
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

    fn with(self, other: Modes) -> Modes {
        Modes(self.0 | other.0)
    }

    fn without(self, other: Modes) -> Modes {
        Modes(self.0 & !other.0)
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

/// A connection that has watches.
struct Watcher {
    conn: ConnId,
    paths: PathSet,
    count: u32,
    /// What the watches would take if no other connection shared their paths. Decides who is
    /// refused or evicted.
    unshared_bytes: usize,
}

/// The result of a search for one connection's watch on one path. `number` is the connection's
/// number and `at` the path's, if the table has them.
struct Lookup<'a> {
    conn: ConnId,
    number: Option<u32>,
    path: &'a str,
    hash: PathHash,
    at: Option<u32>,
    modes: Modes,
}

/// A connection may hold this multiple of the budget that is still free. One connection thus gets
/// at most four fifths, and those with few watches can add more until almost nothing is left.
const TIMES_FREE_MAX: usize = 4;
/// The budget counts as exhausted when less than 1/`EXHAUSTED_PART` is free.
const EXHAUSTED_PART: usize = 32;
/// An entry of [`Watches::by_path`], at the average load.
const INDEXED_BYTES: usize = 12;
/// An entry of [`Watches::recursive`] without its path, at the average load.
const PREFIX_BYTES: usize = 56;
/// An entry of [`Watches::by_conn`], and the smallest [`PathSet`].
const WATCHER_BYTES: usize = 128;
/// Batch size for removing a closed connection's watches, and for listing watches (rounded up to a
/// whole path). Bounds how long notifications are blocked.
const BATCH_WATCHES: usize = 4096;
/// A removal batch ends early once its paths total this many bytes.
const BATCH_PATH_BYTES: usize = 256 << 10;

/// The memory of a watch on a path that no other connection watches.
#[inline]
fn unshared_bytes(path: &str, modes: Modes) -> usize {
    if modes.is_empty() {
        return 0;
    }
    let exact = Slots::<WatcherSet>::ENTRY_BYTES + INDEXED_BYTES + path.len();
    exact + usize::from(is_prefix(path, modes)) * prefix_bytes(path)
}

/// Whether a watch belongs in the index of recursive watches. Clients may watch any string, but
/// only one that starts with a slash can be an ancestor.
fn is_prefix(path: &str, modes: Modes) -> bool {
    modes.intersects(Modes::RECURSIVE) && path.starts_with('/')
}

fn prefix_bytes(path: &str) -> usize {
    PREFIX_BYTES + allocated(path.len())
}

/// The connection has reached its watch limit.
#[derive(Debug, PartialEq, Eq)]
pub struct Full;

/// The watches of all connections. All large tables are chunked or sharded, so growing never copies
/// much at once.
pub struct Watches {
    /// The watchers of each path. The name of a slot is the path.
    paths: Slots<WatcherSet>,
    by_path: PathIndex,
    watchers: Slots<Watcher>,
    by_conn: HashMap<ConnId, u32, RandomState>,
    /// The numbers of the paths with recursive watches.
    recursive: PrefixIndex<u32>,
    above: RecursiveCache,
    here: ExactCache,
    total: usize,
    /// The memory beside the slots.
    heap_bytes: usize,
    charge: Reservation,
}

/// Caches the connections with recursive watches on a path or its ancestors. Consecutive changes
/// often have the same parent, which thousands of connections may watch.
#[derive(Default)]
struct RecursiveCache {
    path: String,
    conns: Vec<ConnId>,
    /// The same connections, as a bitmap of their numbers.
    seen: Vec<u64>,
    is_known: bool,
}

/// Caches the connections that the last event triggered on its exact path, until any watch changes.
/// Consecutive changes often hit the same node.
#[derive(Default)]
struct ExactCache {
    /// The cache key: path number and table.
    of: Option<(u32, Table)>,
    conns: Vec<ConnId>,
    /// Scratch space for the one-shot watches that an event removes.
    fired: Vec<(u32, Modes)>,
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
            by_path: PathIndex::default(),
            watchers: Slots::default(),
            by_conn: HashMap::default(),
            recursive: PrefixIndex::default(),
            above: RecursiveCache::default(),
            here: ExactCache::default(),
            total: 0,
            heap_bytes: 0,
            charge: account.reserve(0),
        }
    }

    /// Adds watch modes for a connection on a path. Fails if the connection's watches would then
    /// take more than `TIMES_FREE_MAX` times the memory that is left. A watch that needs no more
    /// memory is always added.
    pub fn add(&mut self, conn: ConnId, path: &str, modes: Modes) -> Result<(), Full> {
        let watch = self.look_up(conn, path, self.by_path.hash(path));
        let growth =
            unshared_bytes(path, watch.modes.with(modes)) - unshared_bytes(path, watch.modes);

        if growth > 0 {
            let held = watch
                .number
                .map_or(0, |number| self.watchers[number].unshared_bytes);
            let free = self.free_bytes().saturating_sub(growth);
            if held + growth > free.saturating_mul(TIMES_FREE_MAX) {
                self.charge.account().count_refusal();
                return Err(Full);
            }
        }

        self.insert(watch, modes);
        Ok(())
    }

    /// Whether [`Watches::add`] refuses nobody until the table has grown by `growth`. No connection
    /// holds more than the whole table, so that is certain while half of the budget stays free.
    #[inline]
    pub fn is_sure_to_admit(account: &Account, growth: usize) -> bool {
        let needed = 2 * (account.used() + STEP_BYTES + growth);
        needed <= account.guaranteed() || needed <= account.limit()
    }

    /// Adds watches that were admitted by [`Watches::is_sure_to_admit`].
    pub fn merge(&mut self, queue: &WatchQueue) {
        let hashes = Vec::from_iter(queue.iter().map(|(_, path, _)| self.by_path.hash(path)));
        self.preload(hashes.iter().copied());
        for ((conn, path, modes), hash) in queue.iter().zip(hashes) {
            self.insert(self.look_up(conn, path, hash), modes);
        }
    }

    /// Removes the given watch modes. Returns whether any of them was set.
    pub fn remove(&mut self, conn: ConnId, path: &str, modes: Modes) -> bool {
        let Some((at, &number)) = self.find(path).zip(self.by_conn.get(&conn)) else {
            return false;
        };

        let before = self.modes(at, number);
        if before.intersects(modes) {
            self.change(at, number, before, before.without(modes));
        }
        before.intersects(modes)
    }

    pub fn has(&self, conn: ConnId, path: &str, modes: Modes) -> bool {
        let found = self.find(path).zip(self.by_conn.get(&conn));
        found.is_some_and(|(at, number)| self.modes(at, *number).intersects(modes))
    }

    /// The connections that watch exactly this path in one of the `wanted` modes.
    pub fn watchers_of(&self, path: &str, wanted: Modes) -> Vec<(ConnId, Modes)> {
        self.find(path)
            .into_iter()
            .flat_map(|at| self.paths[at].iter(wanted))
            .map(|(number, modes)| (self.watchers[number].conn, modes))
            .collect()
    }

    /// Removes one batch of a closed connection's watches. Returns true if more remain; the caller
    /// should then yield to other requests and call again.
    pub fn remove_some(&mut self, conn: ConnId) -> bool {
        let Some(&number) = self.by_conn.get(&conn) else {
            return false;
        };

        self.heap_bytes -= self.watchers[number].paths.heap_bytes();
        let mut unwatched = Vec::new();
        let mut count = 0;
        let mut path_bytes = 0;
        let mut freed_bytes = 0;
        while count < BATCH_WATCHES
            && path_bytes < BATCH_PATH_BYTES
            && let Some(at) = self.watchers[number].paths.pop()
        {
            let modes = self.modes(at, number);
            let (path, is_watched) = self.change_path(at, number, modes, Modes::default());
            count += 1;
            path_bytes += path.len();
            freed_bytes += unshared_bytes(path, modes);
            if !is_watched {
                unwatched.push((at, self.hash_of(at)));
            }
        }

        self.preload(unwatched.iter().map(|(_, hash)| *hash));
        for (at, hash) in unwatched {
            self.remove_path(at, hash);
        }

        let watcher = &mut self.watchers[number];
        self.heap_bytes += watcher.paths.heap_bytes();
        watcher.count -= count as u32;
        watcher.unshared_bytes -= freed_bytes;
        let has_more = watcher.count > 0;
        if !has_more {
            self.remove_watcher(number);
        }

        self.charge.resize_in_steps(self.bytes());
        has_more
    }

    /// Collects the connections to notify of an event on `path` in `table`, and removes the
    /// triggered one-shot watches. `above` receives those with a recursive watch on an ancestor,
    /// `here` the others. Both are sorted.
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
        // A connection with both kinds of watch gets the event only once.
        if !above.is_empty() {
            here.retain(|conn| above.binary_search(conn).is_err());
        }
    }

    /// Collects the connections watching exactly this path, and removes their one-shot watches.
    fn collect_exact(&mut self, at: u32, table: Table) {
        let (reach, once) = match table {
            Table::Data => (Modes::DATA_TABLE, Modes::DATA),
            Table::Child => (Modes::CHILD_TABLE, Modes::CHILD),
        };

        // Removing a watch invalidates this cache key.
        self.here.of = Some((at, table));
        self.here.conns.clear();
        for (number, modes) in self.paths[at].iter(reach) {
            self.here.conns.push(self.watchers[number].conn);
            if modes.intersects(once) {
                self.here.fired.push((number, modes));
            }
        }
        self.here.conns.sort_unstable();

        while let Some((number, modes)) = self.here.fired.pop() {
            self.change(at, number, modes, modes.without(once));
        }
    }

    /// Fills the cache `above`, unless it is for the same parent already. Collects the connections
    /// with recursive watches on ancestors of `path`.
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
        seen.resize(self.watchers.end().div_ceil(u64::BITS) as usize, 0);

        // A connection may watch hundreds of levels, so each level is compared by words.
        for (top, at) in self.recursive.likely_over(parent) {
            let blocks = || self.paths[*at].blocks(Modes::RECURSIVE);
            let has_more = blocks().any(|block| block.bits & !seen[block.word as usize] != 0);
            if !has_more || !parent.starts_with(top) {
                continue;
            }
            for mut block in blocks() {
                let seen = &mut seen[block.word as usize];
                block.bits &= !*seen;
                *seen |= block.bits;
                conns.extend(block.numbers().map(|number| self.watchers[number].conn));
            }
        }

        conns.sort_unstable();
        self.above.path.clear();
        self.above.path.push_str(parent);
        self.above.is_known = true;
    }

    fn find(&self, path: &str) -> Option<u32> {
        self.find_hashed(path, self.by_path.hash(path))
    }

    #[inline]
    fn find_hashed(&self, path: &str, hash: PathHash) -> Option<u32> {
        let is_match = |at: NodeId| self.paths.name(at.0) == path;
        self.by_path.find(hash, is_match).map(|at| at.0)
    }

    fn hash_of(&self, at: u32) -> PathHash {
        self.by_path.hash(self.paths.name(at))
    }

    /// Loads the index entries of many paths together, so that their cache misses overlap.
    fn preload(&self, hashes: impl Iterator<Item = PathHash>) {
        black_box(hashes.fold(0, |all, hash| all ^ self.by_path.preload(hash)));
    }

    #[inline(always)]
    fn look_up<'a>(&self, conn: ConnId, path: &'a str, hash: PathHash) -> Lookup<'a> {
        let at = self.find_hashed(path, hash);
        let number = self.by_conn.get(&conn).copied();
        let modes = at.zip(number).map(|(at, number)| self.modes(at, number));
        Lookup {
            conn,
            number,
            path,
            hash,
            at,
            modes: modes.unwrap_or_default(),
        }
    }

    #[inline]
    fn modes(&self, at: u32, number: u32) -> Modes {
        self.paths[at].modes(number)
    }

    #[inline(always)]
    fn insert(&mut self, watch: Lookup<'_>, modes: Modes) {
        let after = watch.modes.with(modes);
        if after != watch.modes {
            let at = watch
                .at
                .unwrap_or_else(|| self.insert_path(watch.path, watch.hash));
            let number = watch
                .number
                .unwrap_or_else(|| self.insert_watcher(watch.conn));
            self.change(at, number, watch.modes, after);
        }
    }

    fn insert_path(&mut self, path: &str, hash: PathHash) -> u32 {
        let at = self.paths.insert(path, WatcherSet::default());
        self.heap_bytes += INDEXED_BYTES;
        self.by_path.insert(hash, NodeId(at));
        at
    }

    fn remove_path(&mut self, at: u32, hash: PathHash) {
        self.by_path.remove(hash, NodeId(at));
        self.heap_bytes -= INDEXED_BYTES + self.paths.remove(at).heap_bytes();
    }

    fn insert_watcher(&mut self, conn: ConnId) -> u32 {
        let watcher = Watcher {
            conn,
            paths: PathSet::default(),
            count: 0,
            unshared_bytes: 0,
        };
        let number = self.watchers.insert("", watcher);
        self.by_conn.insert(conn, number);
        self.heap_bytes += WATCHER_BYTES;
        number
    }

    fn remove_watcher(&mut self, number: u32) {
        let watcher = self.watchers.remove(number);
        assert_eq!(watcher.unshared_bytes, 0, "a watcher's bytes balance");
        self.by_conn.remove(&watcher.conn);
        self.heap_bytes -= WATCHER_BYTES;
    }

    /// Changes a watcher's modes on a path. Forgets the watcher and the path if they have no
    /// watches left.
    fn change(&mut self, at: u32, number: u32, before: Modes, after: Modes) {
        let (path, is_watched) = self.change_path(at, number, before, after);
        let bytes_before = unshared_bytes(path, before);
        let bytes_after = unshared_bytes(path, after);
        let watcher = &mut self.watchers[number];
        watcher.unshared_bytes = watcher.unshared_bytes + bytes_after - bytes_before;

        self.heap_bytes -= watcher.paths.heap_bytes();
        if before.is_empty() {
            watcher.paths.insert(at);
            watcher.count += 1;
        } else if after.is_empty() {
            watcher.paths.remove(at);
            watcher.count -= 1;
        }
        self.heap_bytes += watcher.paths.heap_bytes();

        if watcher.count == 0 {
            self.remove_watcher(number);
        }
        if !is_watched {
            self.remove_path(at, self.hash_of(at));
        }

        self.charge.resize_in_steps(self.bytes());
    }

    /// Updates the path's set of watchers and the index of recursive watches, and invalidates the
    /// caches. This is the path's half of [`Watches::change`]. Returns the path, and whether it is
    /// still watched.
    #[inline(always)]
    fn change_path(&mut self, at: u32, number: u32, before: Modes, after: Modes) -> (&str, bool) {
        let (path, watchers) = self.paths.get_mut(at);

        self.heap_bytes -= watchers.heap_bytes();
        if is_prefix(path, before) == is_prefix(path, after) {
            watchers.change(number, before, after);
        } else {
            let was_indexed = watchers.has(Modes::RECURSIVE);
            watchers.change(number, before, after);
            if !was_indexed {
                self.recursive.insert(path, at);
                self.heap_bytes += prefix_bytes(path);
            } else if !watchers.has(Modes::RECURSIVE) {
                self.recursive.remove(path);
                self.heap_bytes -= prefix_bytes(path);
            }
            self.above.is_known = false;
        }

        self.heap_bytes += watchers.heap_bytes();
        self.total = self.total + after.count() - before.count();
        self.here.of = None;
        (path, !watchers.is_empty())
    }

    fn bytes(&self) -> usize {
        self.heap_bytes + self.paths.bytes() + self.watchers.bytes()
    }

    fn free_bytes(&self) -> usize {
        self.charge.account().limit().saturating_sub(self.bytes())
    }

    /// Selects the connections to close when the budget is exhausted, each with the bytes that it
    /// holds. Takes the largest holders first, until enough would be free, and only those that hold
    /// far more than they could get now. A growing tree lowers the limit, and would otherwise leave
    /// no watches for anybody else.
    pub fn to_evict(&self) -> Vec<(ConnId, usize)> {
        let limit = self.charge.account().limit();
        let mut excess = (self.bytes() + limit / EXHAUSTED_PART).saturating_sub(limit);
        if excess == 0 {
            return Vec::new();
        }

        let bytes_min = 2 * TIMES_FREE_MAX * self.free_bytes();
        let holders = self
            .by_conn
            .keys()
            .map(|conn| (*conn, self.bytes_of(*conn)));
        let mut holders = Vec::from_iter(holders.filter(|(_, bytes)| *bytes > bytes_min));
        holders.sort_unstable_by_key(|(conn, bytes)| Reverse((*bytes, *conn)));

        holders.retain(|(_, bytes)| {
            let is_needed = excess > 0;
            excess = excess.saturating_sub(*bytes);
            is_needed
        });
        holders
    }

    pub fn total(&self) -> usize {
        self.total
    }

    /// The number of paths with watches of any mode.
    pub fn path_count(&self) -> usize {
        self.paths.len()
    }

    /// How many paths a connection watches.
    pub fn count_of(&self, conn: ConnId) -> usize {
        self.watcher(conn)
            .map_or(0, |watcher| watcher.count as usize)
    }

    /// The memory that a connection's watches would take if no other connection shared their paths.
    pub fn bytes_of(&self, conn: ConnId) -> usize {
        let watcher = self.watcher(conn);
        watcher.map_or(0, |watcher| watcher.unshared_bytes)
    }

    fn watcher(&self, conn: ConnId) -> Option<&Watcher> {
        Some(&self.watchers[*self.by_conn.get(&conn)?])
    }

    /// Returns the next batch of paths, each with the connections that watch its data, or `None` at
    /// the end. Batching avoids blocking notifications for the whole listing. `next` is the cursor,
    /// and starts at 0.
    pub fn data_watches(
        &self,
        next: &mut u32,
    ) -> Option<impl Iterator<Item = (&str, impl Iterator<Item = ConnId> + use<'_>)> + use<'_>>
    {
        let first = *next;
        let mut work = 0;
        while *next < self.paths.end() && work < BATCH_WATCHES {
            let watched = self.paths.get(*next);
            work += watched.map_or(1, |(_, watchers)| watchers.len());
            *next += 1;
        }

        let watched = (first..*next).filter_map(|at| self.paths.get(at));
        (work > 0).then_some(watched.map(|(path, watchers)| {
            let watchers = watchers.iter(Modes::DATA_TABLE);
            let conns = watchers.map(|(number, _)| self.watchers[number].conn);
            (path, conns)
        }))
    }
}

#[cfg(test)]
mod tests;
