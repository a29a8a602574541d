//! The lock around the watch table, and the queues that let a read set a watch without waiting for
//! that lock.
//!
//! A read that finds the table locked puts its watch into the queue of its I/O thread. So do the
//! thread's next reads, until the queue is long enough to be worth moving the table into this
//! core's cache. Without contention nothing is queued.
//!
//! **[`SharedWatchers::lock`] first merges all queues into the table,** so nobody can tell a queued
//! watch from any other. A read queues its watch and its response under the tree's read lock, and
//! finalize locks the table under the tree's write lock. So the first change after the read finds
//! the watch, and the event follows the response.
//!
//! A table for each thread would store a path once for each thread, and a write would have to
//! search them all. Shards by path would not help a popular path.

use std::mem;
use std::sync::Arc;

use base::atomics::{AtomicU64, Ordering};
use base::hashing::RandomState;
use base::hooks::{self, PreemptionPoint};
use base::ids::ConnId;
use base::locks::{Mutex, MutexGuard, Rank};
use base::memory::Account;
use base::threads::IO_THREADS_MAX;
use datatree::ops::WatchTable;
use datatree::tree::watch::{Full, Modes, WatchQueue, Watches};
use hashbrown::HashMap;

use crate::client::Client;

/// From this size on, a read merges the queues if the table is free. The queues in use divide the
/// size among them, so more threads do not leave more work to a write.
const MERGE_BYTES: usize = 8 << 10;
/// From this size on, which is divided likewise, a read waits for the table.
const WAIT_BYTES: usize = 64 << 10;
/// Bounds what all queues can add to the table, even if each watch is the first of its connection.
/// The n-th queue to fill gets 1/n of [`WAIT_BYTES`], so together they hold less than five times
/// that.
const QUEUED_GROWTH_MAX: usize = 2 << 20;

const _: () = assert!(IO_THREADS_MAX <= u64::BITS as usize);

/// The [`Watchers`] of a server, and the watches that are queued for them.
pub(crate) struct SharedWatchers {
    table: Mutex<Watchers>,
    queues: Box<[OwnCacheLine<Mutex<WatchQueue>>]>,
    /// A bit for each queue that has watches, so that idle threads cost a write nothing. Relaxed
    /// operations suffice: the lock of the tree or of the connection orders a read before every
    /// thread that must see its watch.
    marks: OwnCacheLine<AtomicU64>,
    pub memory: Account,
}

#[derive(Default)]
#[repr(align(128))]
struct OwnCacheLine<T>(T);

impl SharedWatchers {
    pub(crate) fn new(memory: &Account) -> SharedWatchers {
        SharedWatchers {
            table: Rank::Watchers.mutex(Watchers::new(memory)),
            queues: (0..IO_THREADS_MAX)
                .map(|_| OwnCacheLine::default())
                .collect(),
            marks: OwnCacheLine::default(),
            memory: memory.clone(),
        }
    }

    /// Locks the table, which then has the watches of all earlier reads.
    #[inline]
    pub(crate) fn lock(&self) -> MutexGuard<'_, Watchers> {
        let mut table = self.table.lock();
        if self.marks() != 0 {
            self.merge(&mut table.watches);
        }
        table
    }

    #[inline]
    fn marks(&self) -> u64 {
        self.marks.0.load(Ordering::Relaxed)
    }

    /// Moves the watches of all marked queues into the table.
    fn merge(&self, watches: &mut Watches) {
        // Clear the marks first, because a queue may be marked again as soon as it is empty.
        let mut marks = self.marks.0.swap(0, Ordering::Relaxed);
        while marks != 0 {
            let queue = mem::take(&mut *self.queues[marks.trailing_zeros() as usize].0.lock());
            watches.merge(&queue);
            marks &= marks - 1;
        }
    }
}

/// The access of one I/O thread's connections to the watch table.
pub(crate) struct ThreadWatches<'a> {
    pub shared: &'a SharedWatchers,
    pub thread: usize,
}

impl WatchTable for ThreadWatches<'_> {
    fn with(&mut self, change: &mut dyn FnMut(&mut Watches)) {
        change(&mut self.shared.lock().watches);
    }

    /// Sets a watch: in the table if the lock is free, and otherwise in this thread's queue. A
    /// thread whose queue has watches keeps queueing. Waits for the lock only if the queue is too
    /// long, or if memory is so short that the watch may be refused.
    fn add(&mut self, conn: ConnId, path: &str, modes: Modes) -> Result<(), Full> {
        let shared = self.shared;
        // A queued watch can no longer be refused.
        if !Watches::is_sure_to_admit(&shared.memory, QUEUED_GROWTH_MAX) {
            return shared.lock().watches.add(conn, path, modes);
        }

        let mark = 1 << self.thread;
        let marks = shared.marks();
        let is_contended = marks & mark != 0;
        if !is_contended && let Some(mut table) = shared.table.try_lock() {
            // Lets interleaved threads find the table locked.
            hooks::allow_preemption(PreemptionPoint::BeforeLock);
            return table.watches.add(conn, path, modes);
        }

        let mut queue = shared.queues[self.thread].0.lock();
        let bytes = queue.bytes_with(path, modes) * (marks | mark).count_ones() as usize;
        if bytes >= WAIT_BYTES {
            drop(queue);
            return shared.lock().watches.add(conn, path, modes);
        }

        if queue.is_empty() {
            hooks::reached("queued watch");
            shared.marks.0.fetch_or(mark, Ordering::Relaxed);
        }
        queue.push(conn, path, modes);
        drop(queue);

        if bytes >= hooks::scaled(MERGE_BYTES)
            && let Some(mut table) = shared.table.try_lock()
        {
            shared.merge(&mut table.watches);
        }
        Ok(())
    }
}

/// The watches, and the connections to which their events go, under one lock. Aligned, so that a
/// thread that tries the lock takes no data out of the holder's cache.
#[derive(Default)]
#[repr(align(128))]
pub struct Watchers {
    pub watches: Watches,
    pub clients: HashMap<ConnId, Arc<Client>, RandomState>,
    next: u32,
    /// The recipients of the events batched in the dispatcher, sorted. Empty unless transactions
    /// are being applied.
    pub recipients: Vec<ConnId>,
}

impl Watchers {
    fn new(account: &Account) -> Watchers {
        Watchers {
            watches: Watches::new(account),
            ..Watchers::default()
        }
    }

    /// Returns an id that no open connection has, and no watch of a closed one.
    pub(crate) fn new_id(&mut self) -> ConnId {
        loop {
            let id = ConnId(self.next);
            // Skip `u32::MAX`: sessions store the id plus one.
            self.next = if self.next == u32::MAX - 1 {
                0
            } else {
                self.next + 1
            };
            if !self.clients.contains_key(&id) && self.watches.count_of(id) == 0 {
                return id;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use base::interleave::interleave;

    use super::*;

    const AMPLE_BYTES: usize = 1 << 30;

    /// Sets a watch for the one connection of a thread.
    fn watch(shared: &SharedWatchers, thread: usize, path: &str) -> Result<(), Full> {
        ThreadWatches { shared, thread }.add(ConnId(thread as u32), path, Modes::DATA)
    }

    /// Has a watch on "/" in the queue of each thread.
    fn contended(threads: usize, limit: usize) -> SharedWatchers {
        let shared = SharedWatchers::new(&Account::with_limit(limit));
        let table = shared.lock();
        (0..threads).for_each(|thread| assert_eq!(watch(&shared, thread, "/"), Ok(())));
        drop(table);
        shared
    }

    fn merged(shared: &SharedWatchers) -> usize {
        shared.table.lock().watches.total()
    }

    #[test]
    fn nothing_is_queued_without_contention() {
        let shared = contended(0, AMPLE_BYTES);
        assert_eq!(watch(&shared, 0, "/"), Ok(()));
        assert_eq!(merged(&shared), 1);
    }

    #[test]
    fn lock_merges_the_queues_of_all_threads() {
        let shared = contended(IO_THREADS_MAX, AMPLE_BYTES);
        assert_eq!(merged(&shared), 0);
        let watches = &shared.lock().watches;
        assert_eq!((watches.total(), watches.path_count()), (IO_THREADS_MAX, 1));
    }

    #[test]
    fn more_threads_leave_no_more_watches_to_a_write() {
        for threads in [1, 2, 16, IO_THREADS_MAX] {
            let shared = contended(threads, AMPLE_BYTES);
            for count in threads + 1..1000 {
                assert_eq!(
                    watch(&shared, count % threads, &format!("/{count}")),
                    Ok(())
                );
                assert!(count - merged(&shared) < 256, "{threads} threads");
            }
        }
    }

    #[test]
    #[should_panic = "is taken under Watchers"]
    fn read_waits_for_the_table_when_its_queue_is_full() {
        let shared = contended(0, AMPLE_BYTES);
        let _table = shared.lock();
        (0..WAIT_BYTES / 1000).for_each(|_| _ = watch(&shared, 0, &"/".repeat(1000)));
    }

    #[test]
    fn queues_admit_exactly_what_the_table_admits() {
        const LIMIT: usize = 8 << 20;
        let shared = contended(0, LIMIT);
        let plain_account = Account::with_limit(LIMIT);
        let mut plain = Watches::new(&plain_account);
        let padding = "x".repeat(2000);
        for number in 0..LIMIT / padding.len() {
            // The mark sends the watch to the queue whenever that is allowed.
            shared.marks.0.store(1, Ordering::Relaxed);
            let path = format!("/{number}{padding}");
            assert_eq!(
                watch(&shared, 0, &path),
                plain.add(ConnId(0), &path, Modes::DATA)
            );
        }
        assert!(shared.memory.refusals() > 0);
        assert_eq!(shared.lock().watches.total(), plain.total());
        assert_eq!(shared.memory.used(), plain_account.used());
    }

    #[test]
    fn watch_that_races_with_a_merge_is_not_lost() {
        for seed in 0..200 {
            let shared = contended(2, AMPLE_BYTES);
            let reader = |thread| {
                // These are queued, start a merge, and wait for the table.
                for bytes in [2, 3, MERGE_BYTES, 4, WAIT_BYTES, 5] {
                    assert_eq!(watch(&shared, thread, &"/".repeat(bytes)), Ok(()));
                }
                let count = shared.lock().watches.count_of(ConnId(thread as u32));
                assert_eq!(count, 7, "seed {seed}: a watch is lost");
            };
            interleave(
                seed,
                vec![
                    Box::new(|| reader(0)),
                    Box::new(|| reader(1)),
                    Box::new(|| drop(shared.lock())),
                ],
            );
        }
    }
}

#[cfg(all(test, feature = "loom"))]
mod weak_memory {
    use base::atomics::AtomicBool;
    use base::weak_memory::{assert_needs_step, spawn};

    use super::*;

    /// A read queues its watch while another thread merges the queues. A write that follows the
    /// read must find the watch, although the marks are relaxed.
    #[test]
    fn trees_lock_publishes_a_queued_watch() {
        // Outside of the scenario, so that its counters do not multiply the interleavings.
        let memory = Account::with_limit(1 << 30);
        assert_needs_step(move |locks_the_tree| {
            let tree = Mutex::new(());
            let has_read = AtomicBool::new(false);
            let all = Arc::new((SharedWatchers::new(&memory), tree, has_read));
            let (shared, tree, has_read) = &*all;
            let watch = |shared: &SharedWatchers, path| {
                let added = ThreadWatches { shared, thread: 0 }.add(ConnId(0), path, Modes::DATA);
                assert_eq!(added, Ok(()));
            };
            let table = shared.lock();
            watch(shared, "/earlier");
            drop(table);

            let read = spawn(&all, move |(shared, tree, has_read)| {
                let _tree = locks_the_tree.then(|| tree.lock());
                watch(shared, "/");
                has_read.store(true, Ordering::Relaxed);
            });
            drop(shared.lock());
            let tree = locks_the_tree.then(|| tree.lock());
            let holds = !has_read.load(Ordering::Relaxed) || shared.lock().watches.total() == 2;
            drop(tree);
            read.join();
            holds
        });
    }
}
