//! Charges the send buffers of connections to the `output` account. Each connection also has its
//! own limits, but there may be thousands of connections.
//!
//! While half of the account is in use, large reads wait and send buffers take only a few
//! responses, so that clients that read promptly are served one after another. That alone is no
//! bound: watch events cannot wait, and a value that is being sent is charged only when its znode
//! changes. So if the account is exceeded anyway, the connections with the oldest output are
//! evicted. Reads do not wait long for clients that have stalled: after [`SCARCE_CHECKS_MAX`] the
//! reads run, and eviction frees the memory.

use std::sync::Arc;
use std::task::{Poll, Waker};

use base::atomics::{AtomicUsize, Ordering};
use base::hashing::RandomState;
use base::ids::ConnId;
use base::locks::{Mutex, MutexGuard};
use base::memory::{Account, Reservation};
use hashbrown::HashMap;

/// A read that costs at most this never waits for memory.
pub(crate) const SMALL_READ_BYTES_MAX: usize = 64 << 10;
/// Large reads stop waiting once this many consecutive checks have found half of the account in
/// use.
pub const SCARCE_CHECKS_MAX: usize = 3;

/// The budget for the unsent output of all connections.
pub struct BufferBudget {
    account: Account,
    /// How many consecutive calls of [`BufferBudget::check`] have found memory scarce.
    scarce_checks: AtomicUsize,
    /// No other lock is taken while this one is held.
    holders: Mutex<Holders>,
}

/// The connections that have a charge.
#[derive(Default)]
struct Holders {
    by_conn: HashMap<ConnId, Holder, RandomState>,
    next_ticket: u64,
    /// The connections whose large read waits. All are woken together, because a herd shares one
    /// value.
    waiters: HashMap<ConnId, Waker, RandomState>,
}

struct Holder {
    /// Orders the connections by when their charge was last zero.
    ticket: u64,
    reservation: Reservation,
}

impl BufferBudget {
    pub(crate) fn new(account: Account) -> Arc<BufferBudget> {
        Arc::new(BufferBudget {
            account,
            scarce_checks: AtomicUsize::new(0),
            holders: Mutex::default(),
        })
    }

    /// An empty charge for a new connection.
    pub(crate) fn charge_for(self: &Arc<Self>, conn: ConnId) -> BufferCharge {
        BufferCharge {
            budget: self.clone(),
            conn,
            bytes: AtomicUsize::new(0),
        }
    }

    #[inline]
    pub(crate) fn is_exceeded(&self) -> bool {
        self.account.is_exceeded()
    }

    /// Whether large reads must wait.
    #[inline]
    pub fn is_contended(&self) -> bool {
        self.is_scarce() && self.scarce_checks.load(Ordering::Relaxed) < SCARCE_CHECKS_MAX
    }

    /// Whether half of the account is in use.
    #[inline]
    fn is_scarce(&self) -> bool {
        let used = self.account.used();
        used > self.account.guaranteed() / 2 && used > self.account.limit() / 2
    }

    /// Counts how long memory has been scarce, and wakes the reads that have waited enough. Call
    /// every second.
    pub fn check(&self) {
        let holders = self.holders.lock();
        self.scarce_checks.fetch_add(1, Ordering::Relaxed);
        self.wake_waiters(holders);
    }

    /// Wakes the large reads if they need not wait any more. Resets the count of checks if memory
    /// is no longer scarce.
    fn wake_waiters(&self, mut holders: MutexGuard<'_, Holders>) {
        if !self.is_scarce() {
            self.scarce_checks.store(0, Ordering::Relaxed);
        }
        if !holders.waiters.is_empty() && !self.is_contended() {
            let waiters = std::mem::take(&mut holders.waiters);
            drop(holders);
            waiters.into_values().for_each(Waker::wake);
        }
    }

    /// Offers connections to `try_evict`, oldest charge first, until the account is within its
    /// limit.
    ///
    /// `try_evict` evicts a connection, and returns true, only if the connection retains at least
    /// the given number of bytes. That number is half the average. Otherwise a herd that waits for
    /// one shared value, and costs almost nothing, would be evicted before a later client that
    /// exhausts the account.
    #[cold]
    pub(crate) fn evict(&self, mut try_evict: impl FnMut(ConnId, usize) -> bool) {
        let holders = self.holders.lock();
        let by_conn = holders.by_conn.iter();
        let mut oldest_first: Vec<_> = by_conn.map(|(conn, one)| (one.ticket, *conn)).collect();
        drop(holders);
        oldest_first.sort_unstable();

        let average = self.account.used() / oldest_first.len().max(1);
        for (_, conn) in oldest_first {
            if !self.is_exceeded() {
                return;
            }
            if try_evict(conn, average.div_ceil(2)) {
                self.account.count_refusal();
            }
        }
    }
}

/// The charge for the send buffer of one connection. Released when dropped.
pub(crate) struct BufferCharge {
    budget: Arc<BufferBudget>,
    conn: ConnId,
    /// A copy of the reservation's size, so that an unchanged charge needs no lock. Written under
    /// the budget's lock.
    bytes: AtomicUsize,
}

impl BufferCharge {
    #[inline]
    pub(crate) fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }

    /// The account, for memory that several connections share.
    pub(crate) fn account(&self) -> &Account {
        &self.budget.account
    }

    #[inline]
    pub(crate) fn set(&self, bytes: usize) {
        if bytes != self.bytes() {
            self.change(bytes);
        }
    }

    #[inline]
    pub(crate) fn is_scarce(&self) -> bool {
        self.budget.is_scarce()
    }

    /// Ready when the connection may try its large read again.
    #[cold]
    pub(crate) fn poll_uncontended(&self, waker: &Waker) -> Poll<()> {
        let mut holders = self.budget.holders.lock();
        if !self.budget.is_contended() {
            return Poll::Ready(());
        }
        holders.waiters.insert(self.conn, waker.clone());
        Poll::Pending
    }

    /// Sets the charge to `bytes`, and wakes the large reads if enough memory is free. A connection
    /// keeps its place in the order of eviction until the charge drops to zero.
    fn change(&self, bytes: usize) {
        let mut guard = self.budget.holders.lock();
        let holders = &mut *guard;
        self.bytes.store(bytes, Ordering::Relaxed);
        if bytes == 0 {
            holders.by_conn.remove(&self.conn);
        } else {
            holders.next_ticket += 1;
            let holder = holders.by_conn.entry(self.conn).or_insert_with(|| Holder {
                ticket: holders.next_ticket,
                reservation: self.account().reserve(0),
            });
            holder.reservation.resize(bytes);
        }

        self.budget.wake_waiters(guard);
    }
}

impl Drop for BufferCharge {
    fn drop(&mut self) {
        self.set(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Charges `sizes` in order to an account of 100 bytes, evicts, and returns the remaining
    /// charges.
    fn after_eviction(sizes: &[usize]) -> (Vec<usize>, Account) {
        let account = Account::with_limit(100);
        let budget = BufferBudget::new(account.clone());
        // Ids descend, so that their order cannot stand in for the age.
        let conns = (0..sizes.len() as u32).rev().map(ConnId);
        let charges: Vec<_> = conns.map(|conn| budget.charge_for(conn)).collect();
        for (charge, bytes) in charges.iter().zip(sizes) {
            charge.set(*bytes);
        }
        budget.evict(|conn, bytes_min| {
            let charge = &charges[sizes.len() - 1 - conn.0 as usize];
            let is_evicted = charge.bytes() >= bytes_min;
            if is_evicted {
                charge.set(0);
            }
            is_evicted
        });
        (charges.iter().map(BufferCharge::bytes).collect(), account)
    }

    #[test]
    fn oldest_are_evicted_until_the_account_is_within_its_limit() {
        let (remaining, account) = after_eviction(&[40, 30, 50, 45]);
        assert_eq!(remaining, [0, 0, 50, 45]);
        assert_eq!(account.refusals(), 2);
        assert_eq!(account.used(), 0, "the charges were dropped");
    }

    #[test]
    fn small_charges_are_spared_if_a_large_one_is_the_cause() {
        assert_eq!(after_eviction(&[1, 1, 1, 99]).0, [1, 1, 1, 0]);
    }

    #[test]
    fn small_charges_are_evicted_if_they_are_the_cause() {
        let (remaining, account) = after_eviction(&[1; 110]);
        assert_eq!(remaining.iter().sum::<usize>(), 100);
        assert_eq!(account.refusals(), 10);
    }
}
