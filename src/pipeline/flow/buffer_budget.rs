//! Charges the buffers of connections to an account of the memory budget, and chooses the connections to evict when
//! the account is exceeded. There is one [`BufferBudget`] for input and one for output. Each connection also has its
//! own limits, but there may be thousands of connections.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use base::hashing::RandomState;
use base::ids::ConnId;
use base::locks::Mutex;
use base::memory::{Account, Reservation, STEP_BYTES};
use hashbrown::HashMap;

pub struct BufferBudget {
    account: Account,
    /// No other lock is taken while this one is held.
    holders: Mutex<Holders>,
}

/// The connections that have a charge.
#[derive(Default)]
struct Holders {
    by_conn: HashMap<ConnId, Holder, RandomState>,
    next_ticket: u64,
}

struct Holder {
    /// Orders the connections by when their charge was last zero.
    ticket: u64,
    reservation: Reservation,
}

impl BufferBudget {
    pub fn new(account: Account) -> Arc<BufferBudget> {
        Arc::new(BufferBudget {
            account,
            holders: Mutex::default(),
        })
    }

    /// An empty charge for a new connection.
    pub fn charge_for(self: &Arc<Self>, conn: ConnId) -> BufferCharge {
        BufferCharge {
            budget: self.clone(),
            conn,
            bytes: AtomicUsize::new(0),
        }
    }

    #[inline]
    pub fn is_exceeded(&self) -> bool {
        self.account.is_exceeded()
    }

    /// Offers connections to `try_evict`, oldest charge first, until the account is within its limit.
    ///
    /// `try_evict` evicts a connection, and returns true, only if the connection retains at least the given number of
    /// bytes. That number is half the average. Otherwise a herd that waits for one shared value, and costs almost
    /// nothing, would be evicted before a later client that exhausts the account.
    #[cold]
    pub fn evict(&self, mut try_evict: impl FnMut(ConnId, usize) -> bool) {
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

/// The charge for one buffer of one connection. Released when dropped.
pub struct BufferCharge {
    budget: Arc<BufferBudget>,
    conn: ConnId,
    /// A copy of the reservation's size, so that an unchanged charge needs no lock. Written under the budget's lock.
    bytes: AtomicUsize,
}

impl BufferCharge {
    #[inline]
    pub fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }

    /// The account, for memory that several connections share.
    pub fn account(&self) -> &Account {
        &self.budget.account
    }

    #[inline]
    pub fn set(&self, bytes: usize) {
        if bytes != self.bytes() {
            self.change(bytes);
        }
    }

    /// Like [`BufferCharge::set`], but rounds down to a multiple of [`STEP_BYTES`], so that most calls change nothing.
    /// One buffer never exhausts the account alone: otherwise a server with little memory could not receive a request
    /// that `jute.maxbuffer` allows. Returns true if the charge has grown.
    #[inline]
    pub fn set_in_steps(&self, bytes: usize) -> bool {
        let (before, mut bytes) = (self.bytes(), bytes - bytes % STEP_BYTES);
        if bytes > 0 {
            bytes = bytes.min(self.account().limit() / 4 * 3);
        }
        self.set(bytes);
        bytes > before
    }

    fn change(&self, bytes: usize) {
        let holders = &mut *self.budget.holders.lock();
        self.bytes.store(bytes, Ordering::Relaxed);
        if bytes == 0 {
            holders.by_conn.remove(&self.conn);
            return;
        }
        holders.next_ticket += 1;
        let holder = holders.by_conn.entry(self.conn).or_insert_with(|| Holder {
            ticket: holders.next_ticket,
            reservation: self.account().reserve(0),
        });
        holder.reservation.resize(bytes);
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

    /// Charges `sizes` in order to an account of 100 bytes, evicts, and returns the remaining charges.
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
    fn one_oversized_buffer_fits_but_two_do_not() {
        let budget = BufferBudget::new(Account::with_limit(10 * STEP_BYTES));
        let [first, second] = [1, 2].map(|conn| budget.charge_for(ConnId(conn)));
        assert!(!first.set_in_steps(STEP_BYTES - 1));
        assert!(first.set_in_steps(100 * STEP_BYTES) && !budget.is_exceeded());
        assert!(second.set_in_steps(100 * STEP_BYTES) && budget.is_exceeded());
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
