//! The gate: **a member responds to a client only while the client's session cannot have expired elsewhere.**
//!
//! A member may respond for a quarter of the session timeout after its last contact with the quorum: the **lease**.
//! `zab/PROTOCOL.md` shows why the client then gives up its locks before any leader expires the session.
//!
//! | | Requests | Output |
//! |---|---|---|
//! | The member has no leader, or the leader is handing over. | wait, except for reads and pings | is sent |
//! | The same without a lease, as after a Java leader. | wait | is sent |
//! | The lease has run out. | wait | waits |
//!
//! Any frame restarts a client's timer, so the lease is checked directly before each write to a socket. That also
//! covers watch events, reads that were queued, and a process that wakes from a freeze. To the client, a member that
//! holds its connection looks like a slow server.
//!
//! No budget could do this job, because nothing is scarce: the gate protects the clients' locks. Java has no
//! equivalent, and a Java follower that is cut off responds to pings until `syncLimit`.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicI64, Ordering};
use std::task::{Poll, Waker};
use std::time::{Duration, Instant};

use base::ids::{ConnId, Zxid};
use base::injected_bug::{InjectedBug, is_enabled};
use base::locks::Mutex;
use leases::lease_ms;

use crate::clock::SessionClock;

/// Each renewal raises the estimate of the contact's age by at most this, so that a single stall counts for little.
const AGE_STEP_MS: i64 = 100;
/// Half of ClickHouse's timeout for an operation.
const HOLD_MS_MAX: i64 = 5000;
const NEVER: i64 = i64::MAX;

/// All times are on the session clock.
pub struct Gate {
    clock: SessionClock,
    /// The last contact with the quorum. [`NEVER`] in a role without leases.
    contact_ms: AtomicI64,
    /// When leases last began to apply. The contact is then still that of a much earlier role.
    leased_at_ms: AtomicI64,
    /// Since when the member has had no leader. [`NEVER`] while it has one. Changes under the tree's write lock.
    leaderless_since_ms: AtomicI64,
    /// When the gate was shut, which may be later than `leaderless_since_ms`. [`NEVER`] while the gate is open.
    shut_at_ms: AtomicI64,
    /// The lowest zxid that a handshake waits for, or [`NEVER`].
    awaited_zxid: AtomicI64,
    /// When the member last got a leader.
    opened_at_ms: AtomicI64,
    /// For how long connections are held because the other members are silent. Otherwise 0.
    silence_hold_ms: AtomicI64,
    /// How old the contact usually is when it is renewed.
    contact_age_ms: AtomicI64,
    waiters: Mutex<BTreeMap<ConnId, Waker>>,
}

impl Gate {
    /// Starts open and without a lease, as on a standalone server.
    pub(crate) fn new(clock: SessionClock) -> Gate {
        Gate {
            clock,
            contact_ms: AtomicI64::new(NEVER),
            leased_at_ms: AtomicI64::new(0),
            leaderless_since_ms: AtomicI64::new(NEVER),
            shut_at_ms: AtomicI64::new(NEVER),
            awaited_zxid: AtomicI64::new(NEVER),
            opened_at_ms: AtomicI64::new(0),
            silence_hold_ms: AtomicI64::new(0),
            contact_age_ms: AtomicI64::new(0),
            waiters: Mutex::default(),
        }
    }

    /// Renews the lease: the quorum is known to have supported the leader, and the leader this member, at `contact`.
    /// `None` if that cannot be known in the current role, as under a Java leader. Then no lease applies.
    pub fn set_quorum_contact(&self, contact: Option<Instant>) {
        if !is_enabled(InjectedBug::LeaseIgnored) {
            let contact_ms = contact.map_or(NEVER, |at| self.clock.at(at).as_millis() as i64);
            if !self.is_leased() {
                self.leased_at_ms.store(self.now_ms(), Ordering::Release);
            }
            self.contact_ms.store(contact_ms, Ordering::Release);
            let age_ms_max = self.contact_age_ms.load(Ordering::Relaxed) + AGE_STEP_MS;
            let age_ms = (self.now_ms() - contact_ms).clamp(0, age_ms_max);
            self.contact_age_ms.store(age_ms, Ordering::Relaxed);
            self.wake_all();
        }
    }

    /// `i64::MAX` in a role without leases.
    pub(crate) fn contact_ms(&self) -> i64 {
        self.contact_ms.load(Ordering::Acquire)
    }

    /// The shortest session that this member can serve at its distance from the quorum.
    pub(crate) fn timeout_ms_min(&self) -> i32 {
        let timeout_ms = leases::timeout_ms_min(self.contact_age_ms.load(Ordering::Relaxed));
        timeout_ms.try_into().unwrap_or(i32::MAX)
    }

    /// Call when a role ends because the other members are silent. Nothing suggests that one of them serves, and a Java
    /// server would keep its clients for `sync_limit`.
    pub fn extend_hold(&self, sync_limit: Duration) {
        self.silence_hold_ms
            .store(sync_limit.as_millis() as i64, Ordering::Release);
    }

    /// Whether reads and pings run although the gate is shut.
    pub(crate) fn passes_reads(&self, timeout_ms: i32) -> bool {
        self.is_leased() && self.has_lease(timeout_ms)
    }

    /// Whether the current or the last role has had a lease.
    pub fn is_leased(&self) -> bool {
        self.contact_ms() != NEVER
    }

    /// Makes requests wait. The earliest time counts if the gate is already shut.
    pub(crate) fn shut(&self, since_ms: i64) {
        self.leaderless_since_ms
            .fetch_min(since_ms, Ordering::AcqRel);
        self.shut_at_ms.fetch_min(self.now_ms(), Ordering::AcqRel);
    }

    /// For how long the gate has been shut. `None` if it is open.
    pub(crate) fn shut_for(&self) -> Option<Duration> {
        let shut_at_ms = self.shut_at_ms.load(Ordering::Acquire);
        let ms = u64::try_from(self.now_ms() - shut_at_ms).ok()?;
        Some(Duration::from_millis(ms))
    }

    /// Follow with [`Gate::wake_all`], once the tree is unlocked.
    pub(crate) fn open(&self) {
        self.opened_at_ms.store(self.now_ms(), Ordering::Release);
        self.leaderless_since_ms.store(NEVER, Ordering::Release);
        self.shut_at_ms.store(NEVER, Ordering::Release);
        self.silence_hold_ms.store(0, Ordering::Release);
    }

    /// Whether the member was without a leader, or was handing over, at any time after `since_ms`.
    pub(crate) fn was_shut_since(&self, since_ms: i64) -> bool {
        self.leaderless_since_ms.load(Ordering::Acquire) != NEVER
            || self.opened_at_ms.load(Ordering::Acquire) > since_ms
    }

    /// Has all held connections check the gate again.
    pub(crate) fn wake_all(&self) {
        let waiters = std::mem::take(&mut *self.waiters.lock());
        waiters.into_values().for_each(Waker::wake);
    }

    /// Whether the requests of a session with this timeout may run.
    #[inline]
    pub(crate) fn is_open(&self, timeout_ms: i32, now_ms: i64) -> bool {
        now_ms < self.leaderless_since_ms.load(Ordering::Acquire)
            && now_ms < self.lease_end_ms(timeout_ms)
    }

    /// Whether output may be sent to a session with this timeout. Reads the clock only if a lease applies.
    #[inline]
    pub(crate) fn has_lease(&self, timeout_ms: i32) -> bool {
        let end_ms = self.lease_end_ms(timeout_ms);
        end_ms == NEVER || self.now_ms() < end_ms
    }

    pub(crate) fn poll_open(&self, conn: ConnId, timeout_ms: i32, waker: &Waker) -> Poll<()> {
        let mut waiters = self.waiters.lock();
        if self.is_open(timeout_ms, self.now_ms()) {
            return Poll::Ready(());
        }
        waiters.insert(conn, waker.clone());
        Poll::Pending
    }

    /// Wakes a handshake when the gate opens, or when `zxid` is applied. Call under the tree's lock.
    pub(crate) fn register(&self, conn: ConnId, zxid: Option<Zxid>, waker: &Waker) {
        self.waiters.lock().insert(conn, waker.clone());
        if let Some(zxid) = zxid {
            self.awaited_zxid.fetch_min(zxid.0, Ordering::AcqRel);
        }
    }

    /// Call after applying, once the tree is unlocked.
    #[inline]
    pub(crate) fn applied(&self, zxid: Zxid) {
        if zxid.0 >= self.awaited_zxid.load(Ordering::Acquire) {
            self.awaited_zxid.swap(NEVER, Ordering::AcqRel);
            self.wake_all();
        }
    }

    /// Call when a connection has ended.
    pub(crate) fn forget(&self, conn: ConnId) {
        self.waiters.lock().remove(&conn);
    }

    /// Whether some session may be held.
    pub(crate) fn may_hold(&self, now_ms: i64) -> bool {
        !self.is_open(0, now_ms)
    }

    /// When the connection of a session with this timeout is closed, unless the gate opens before. The client then has
    /// time left to resume its session at another member.
    ///
    /// A member that still has a leader waits longer, because under overload the contact can be seconds old: for three
    /// leases, which is still before the session can expire. Silence is not enough, because Kazoo restarts its timer
    /// with each request that it sends.
    pub(crate) fn deadline_ms(&self, timeout_ms: i32) -> i64 {
        let hold_ms = (i64::from(timeout_ms) / 3).min(HOLD_MS_MAX);
        let hold_ms = hold_ms.max(self.silence_hold_ms.load(Ordering::Acquire));
        let leaderless_since_ms = self.leaderless_since_ms.load(Ordering::Acquire);
        let lease_end_ms = self.lease_end_ms(timeout_ms);
        let lapsed_at_ms = lease_end_ms.max(self.leased_at_ms.load(Ordering::Acquire));
        let without_lease_ms = lapsed_at_ms.saturating_add(2 * lease_ms(timeout_ms));
        leaderless_since_ms
            .saturating_add(hold_ms)
            .min(without_lease_ms)
    }

    #[inline]
    fn lease_end_ms(&self, timeout_ms: i32) -> i64 {
        let contact_ms = self.contact_ms.load(Ordering::Acquire);
        contact_ms.saturating_add(lease_ms(timeout_ms))
    }

    #[inline]
    fn now_ms(&self) -> i64 {
        self.clock.now().as_millis() as i64
    }
}

#[cfg(test)]
impl Gate {
    /// Moves the last contact into the past, even to before the server's start.
    pub(crate) fn set_contact_age(&self, age_ms: i64) {
        let contact_ms = self.now_ms() - age_ms;
        self.contact_ms.store(contact_ms, Ordering::Release);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_contact_at_zero() -> Gate {
        let before = Instant::now();
        let gate = Gate::new(SessionClock::start());
        gate.set_quorum_contact(Some(before));
        gate.leased_at_ms.store(0, Ordering::Release);
        gate
    }

    #[test]
    fn clients_give_up_before_their_sessions_can_expire() {
        let gate = with_contact_at_zero();
        for timeout_ms in [4000, 6000, 30_000, i32::MAX] {
            let third_ms = i64::from(timeout_ms) / 3;
            assert!(gate.is_open(timeout_ms, third_ms / 2));
            assert!(!gate.is_open(timeout_ms, third_ms - 300));
        }
    }

    #[test]
    fn hold_counts_from_the_first_loss_of_a_leader() {
        let gate = with_contact_at_zero();
        gate.shut(100);
        gate.shut(900);
        assert!(!gate.is_open(30_000, 100));
        assert_eq!(gate.deadline_ms(6000), 100 + 2000);
        assert_eq!(gate.deadline_ms(30_000), 100 + HOLD_MS_MAX);
        gate.open();
        assert!(gate.is_open(30_000, 900));
    }

    #[test]
    fn connection_without_a_lease_is_closed_before_its_session_can_expire() {
        let gate = with_contact_at_zero();
        assert!(gate.may_hold(1000));
        assert_eq!(gate.deadline_ms(4000), 3000);
        assert_eq!(gate.deadline_ms(40_000), 30_000);
    }

    /// A Ferrokeeper leader follows a Java leader, and the first round trip is not complete yet.
    #[test]
    fn old_contact_at_the_start_of_leases_holds_and_does_not_close() {
        let gate = Gate::new(SessionClock::start());
        gate.set_quorum_contact(Some(Instant::now()));
        gate.set_contact_age(3_600_000);
        assert!(!gate.has_lease(4000));
        assert!(gate.deadline_ms(4000) >= 2000);
    }

    #[test]
    fn no_lease_applies_under_a_java_leader() {
        let gate = with_contact_at_zero();
        gate.set_quorum_contact(None);
        assert!(gate.is_open(4000, 1 << 40));
    }
}
