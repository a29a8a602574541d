//! The memory budget of one server: one total, divided into accounts for everything that can be
//! large.
//!
//! Each account has a guaranteed share of the total. Most trees are far smaller than their share,
//! so watches may use all that the tree does not, and the accounts for buffers divide what neither
//! uses. Those limits shrink as the tree and the watches grow, and at every size the sum is at most
//! 90 % of the total. The rest is mostly for the pages that the allocator keeps for each thread.
//! Those cannot be counted, so the budget limits the number of threads instead.
//!
//! An account only counts. Its owner reacts when the account is exhausted, and records that with
//! [`Account::count_refusal`]: writes and watches are refused, connections and links are closed,
//! requests wait.
//!
//! Decisions rest on counted bytes, never on the resident set, which depends on the allocator and
//! shrinks late. That only raises an alarm. Java has no such budget: its heap overflows.

use std::sync::Arc;

use crate::atomics::{AtomicU64, AtomicUsize, Ordering};

/// The granularity of [`Reservation::resize_in_steps`].
pub const STEP_BYTES: usize = 64 << 10;

/// An account's guaranteed percentage of the total, and its percentage of what its lenders do not
/// use.
#[derive(Clone, Copy)]
struct Share(usize, usize);

const TREE: Share = Share(66, 0);
const WATCHES: Share = Share(3, 100);
const INPUT: Share = Share(3, 15);
const OUTPUT: Share = Share(4, 25);
const OUTSTANDING: Share = Share(3, 10);
const BACKLOGS: Share = Share(2, 10);
const LINKS: Share = Share(4, 20);
const ROCKSDB: Share = Share(5, 0);

/// The percentage of the total for the threads that handle requests and transactions.
const THREADS_PERCENT: usize = 10;
/// What the allocator keeps for such a thread under writes of 50 to 500 kB, as measured: partly
/// used pages of up to 4 MiB for each size. Small values cost far less.
pub const THREAD_BYTES: usize = 24 << 20;

const _: () = {
    let buffers = [INPUT, OUTPUT, OUTSTANDING, BACKLOGS, LINKS, ROCKSDB];
    let mut guaranteed = TREE.0 + WATCHES.0;
    let mut borrowed = 0;
    let mut index = 0;
    while index < buffers.len() {
        guaranteed += buffers[index].0;
        borrowed += buffers[index].1;
        index += 1;
    }
    assert!(guaranteed + THREADS_PERCENT <= 100 && borrowed <= 100);
};

/// All accounts of one server. Clones share the accounts.
#[derive(Clone, Debug)]
pub struct MemoryBudget {
    pub total_bytes: usize,
    /// Znodes, ACLs, sessions, and the copies that a checkpoint holds.
    pub tree: Account,
    pub watches: Account,
    /// Requests that were received from clients but not yet handled.
    pub input: Account,
    /// Responses and watch events that were not yet sent.
    pub output: Account,
    /// Transactions that were prepared or received, but not yet applied.
    pub outstanding: Account,
    /// Requests of learners that wait for an overloaded leader.
    pub backlogs: Account,
    /// Packets for other members that were not yet sent.
    pub links: Account,
    /// Memtables, block caches and table buffers.
    pub rocksdb: Account,
}

impl MemoryBudget {
    /// Divides `total_bytes` into the accounts. The watches borrow from the tree's unused share,
    /// and the buffers from the unused shares of both.
    pub fn new(total_bytes: usize) -> MemoryBudget {
        let percent = total_bytes / 100;
        let tree = Account::with_limit(percent * TREE.0);

        let borrower = |Share(guaranteed, borrowed), lenders| {
            Account(Arc::new(Counters {
                guaranteed: percent * guaranteed,
                lenders,
                borrowed_percent: borrowed,
                ..Counters::default()
            }))
        };
        let watches = borrower(WATCHES, vec![tree.clone()]);
        let account = |share| borrower(share, vec![tree.clone(), watches.clone()]);

        MemoryBudget {
            total_bytes,
            input: account(INPUT),
            output: account(OUTPUT),
            outstanding: account(OUTSTANDING),
            backlogs: account(BACKLOGS),
            links: account(LINKS),
            rocksdb: account(ROCKSDB),
            watches,
            tree,
        }
    }

    /// A budget that is never exhausted. A test can replace single accounts with
    /// [`Account::with_limit`].
    pub fn unlimited() -> MemoryBudget {
        MemoryBudget::new(usize::MAX / 4)
    }

    /// How many threads that handle requests and transactions the budget covers.
    pub fn threads_max(&self) -> usize {
        self.total_bytes / 100 * THREADS_PERCENT / THREAD_BYTES
    }

    /// The accounts, with their names in metrics.
    pub fn accounts(&self) -> [(&'static str, &Account); 8] {
        [
            ("tree", &self.tree),
            ("watches", &self.watches),
            ("input", &self.input),
            ("output", &self.output),
            ("outstanding", &self.outstanding),
            ("backlogs", &self.backlogs),
            ("links", &self.links),
            ("rocksdb", &self.rocksdb),
        ]
    }
}

/// A handle to one account. Clones share the counters.
#[derive(Clone, Debug)]
pub struct Account(Arc<Counters>);

/// The usage and the limits of one account. Aligned to a cache line, so that a busy account does
/// not slow down the readers of another.
#[derive(Debug, Default)]
#[repr(align(64))]
struct Counters {
    used: AtomicUsize,
    refusals: AtomicU64,
    guaranteed: usize,
    /// The accounts whose unused bytes this account may borrow.
    lenders: Vec<Account>,
    borrowed_percent: usize,
}

impl Account {
    /// An account with a fixed limit, outside any budget.
    pub fn with_limit(bytes: usize) -> Account {
        Account(Arc::new(Counters {
            guaranteed: bytes,
            ..Counters::default()
        }))
    }

    #[inline]
    pub fn used(&self) -> usize {
        self.0.used.load(Ordering::Relaxed)
    }

    /// The current limit, which shrinks as the tree grows. Do not cache the result.
    #[inline]
    pub fn limit(&self) -> usize {
        let lenders = || self.0.lenders.iter();
        let used = lenders().map(Account::used).sum();
        let lent: usize = lenders().map(Account::guaranteed).sum();
        self.guaranteed() + lent.saturating_sub(used) / 100 * self.0.borrowed_percent
    }

    /// The lower bound of [`Account::limit`], for sizes that are chosen once.
    #[inline]
    pub fn guaranteed(&self) -> usize {
        self.0.guaranteed
    }

    #[inline]
    pub fn is_exceeded(&self) -> bool {
        let used = self.used();
        used > self.guaranteed() && used > self.limit()
    }

    /// Charges memory that is already allocated or cannot be refused. The owner checks
    /// [`Account::is_exceeded`].
    pub fn reserve(&self, bytes: usize) -> Reservation {
        let mut reservation = Reservation {
            account: self.clone(),
            bytes: 0,
        };
        reservation.resize(bytes);
        reservation
    }

    /// Records a refusal or an eviction for the metrics.
    pub fn count_refusal(&self) {
        self.0.refusals.fetch_add(1, Ordering::Relaxed);
    }

    pub fn refusals(&self) -> u64 {
        self.0.refusals.load(Ordering::Relaxed)
    }
}

/// Bytes that are charged to an account until the reservation is dropped.
///
/// Creating a reservation costs atomic operations. On the request path, keep one with the buffer
/// and resize it in steps.
#[derive(Debug)]
#[must_use = "the bytes are returned when the reservation is dropped"]
pub struct Reservation {
    account: Account,
    bytes: usize,
}

impl Reservation {
    #[inline]
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    #[inline]
    pub fn account(&self) -> &Account {
        &self.account
    }

    /// Changes the charge to `bytes`, even beyond the limit. Touches no shared memory if the charge
    /// is unchanged.
    #[inline]
    pub fn resize(&mut self, bytes: usize) {
        if bytes != self.bytes {
            self.update_account(bytes);
        }
    }

    /// Like [`Reservation::resize`], rounded down to a multiple of [`STEP_BYTES`], so that most
    /// calls change nothing.
    #[inline]
    pub fn resize_in_steps(&mut self, bytes: usize) {
        self.resize(bytes - bytes % STEP_BYTES);
    }

    /// Sets this reservation to `bytes`, and adds the difference to the account's usage.
    fn update_account(&mut self, bytes: usize) {
        let before = std::mem::replace(&mut self.bytes, bytes);
        let used = &self.account.0.used;
        if bytes > before {
            used.fetch_add(bytes - before, Ordering::Relaxed);
        } else {
            let balance = used.fetch_sub(before - bytes, Ordering::Relaxed);
            assert!(
                balance >= before,
                "an account holds less than a reservation"
            );
        }
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.resize(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_add_up_at_every_size_of_the_tree_and_the_watches() {
        let total = 1 << 30;
        let budget = MemoryBudget::new(total);
        assert!(budget.tree.limit() > total / 10 * 6);
        for tree_tenths in 0..=10 {
            let tree = budget.tree.reserve(budget.tree.limit() / 10 * tree_tenths);
            assert!(tree.bytes() + budget.watches.limit() > total / 100 * 68);
            for tenths in 0..=10 {
                let watches = budget.watches.reserve(budget.watches.limit() / 10 * tenths);
                let buffers = budget.accounts().into_iter().skip(2);
                let buffers: usize = buffers.map(|(_, one)| one.limit()).sum();
                let sum = tree.bytes() + watches.bytes() + buffers;
                assert!((total / 4 * 3..=total / 10 * 9).contains(&sum), "{sum}");
            }
        }
    }

    #[test]
    fn growing_tree_takes_back_what_buffers_borrowed() {
        let budget = MemoryBudget::new(1 << 30);
        let _unsent = budget.output.reserve(budget.output.limit());
        assert!(!budget.output.is_exceeded());
        let tree = budget.tree.reserve(2 * budget.tree.limit());
        assert!(budget.output.is_exceeded());
        assert_eq!(budget.output.limit(), budget.output.guaranteed());
        drop(tree);
        assert!(!budget.output.is_exceeded());
    }

    #[test]
    fn reservations_are_returned_when_dropped() {
        let account = Account::with_limit(100);
        let mut first = account.reserve(60);
        let second = account.reserve(50);
        assert!(account.used() == 110 && account.is_exceeded());
        first.resize(10);
        drop(second);
        assert_eq!(account.used(), 10);
        first.resize_in_steps(2 * STEP_BYTES - 1);
        assert_eq!(account.used(), STEP_BYTES);
        drop(first);
        assert_eq!(account.used(), 0);
    }
}
