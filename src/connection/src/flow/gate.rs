//! The gate: **a member responds to a client only while the client's session cannot have expired
//! elsewhere.**
//!
//! A member may respond for a quarter of the session timeout after its last contact with the
//! quorum: the lease. `zab/PROTOCOL.md` shows why the client then gives up its locks before any
//! leader expires the session.
//!
//! | | Requests | Output |
//! |---|---|---|
//! | The member has no leader, or the leader is handing over. | wait, except for reads and pings | is sent |
//! | The same without a lease, as on the only voter. | wait | is sent |
//! | The lease has run out. | wait | waits |
//!
//! Any frame restarts a client's timer, so the lease is checked directly before each write to a
//! socket. That also covers watch events, reads that were queued, and a process that wakes from a
//! freeze. To the client, a member that holds its connection looks like a slow server.
//!
//! No budget could do this job, because nothing is scarce: the gate protects the clients' locks.
//! Java has no equivalent, and a Java follower that is cut off responds to pings until `syncLimit`.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::task::{Poll, Waker};
use std::time::Duration;

use base::ids::{AtomicZxid, ConnId, Zxid};
use base::locks::Mutex;
use base::time::{AtomicDuration, AtomicTime, Clock, SessionClock, SessionTime};
use leases::lease;

/// Each renewal raises the estimate of the contact's age by at most this, so that a single stall
/// counts for little.
const AGE_STEP: Duration = Duration::from_millis(100);
/// The longest time for which a member without a leader ordinarily holds a connection. This is half
/// of ClickHouse's timeout for an operation.
const HOLD_MAX: Duration = Duration::from_secs(5);
const NEVER: SessionTime = SessionTime::MAX;

/// Knows whether this member has a leader and a lease, and wakes the connections that wait for
/// them.
///
/// Readers take no lock. They load a field that publishes others before they load those.
pub struct Gate {
    clock: Clock<SessionClock>,
    /// The last contact with the quorum. [`NEVER`] in a role without leases. Publishes
    /// `leased_at`.
    contact: AtomicTime<SessionClock>,
    /// When leases last began to apply. The contact is then still that of a much earlier role.
    leased_at: AtomicTime<SessionClock>,
    /// Since when the member has had no leader. [`NEVER`] while it has one. Changes under the
    /// tree's write lock. Shutting publishes `silence_hold`. Opening publishes `opened_at`, and the
    /// new role's `contact`.
    leaderless_since: AtomicTime<SessionClock>,
    /// The lowest zxid that a handshake waits for, or [`Zxid::MAX`]. Publishes nothing: the tree's
    /// lock orders a registration before the transaction that it waits for.
    awaited_zxid: AtomicZxid,
    /// When the member last got a leader.
    opened_at: AtomicTime<SessionClock>,
    /// For how long connections are held because the other members are silent. Otherwise zero. The
    /// change to zero publishes `leaderless_since`, so that a long hold does not look overdue.
    silence_hold: AtomicDuration,
    /// How old the contact usually is when it is renewed.
    contact_age: AtomicDuration,
    waiters: Mutex<BTreeMap<ConnId, Waker>>,
}

impl Gate {
    /// Starts open and without a lease, as on a standalone server.
    pub fn new(clock: Clock<SessionClock>) -> Gate {
        Gate {
            clock,
            contact: AtomicTime::new(NEVER),
            leased_at: AtomicTime::default(),
            leaderless_since: AtomicTime::new(NEVER),
            awaited_zxid: AtomicZxid::new(Zxid::MAX),
            opened_at: AtomicTime::default(),
            silence_hold: AtomicDuration::default(),
            contact_age: AtomicDuration::default(),
            waiters: Mutex::default(),
        }
    }

    /// Renews the lease, and wakes the held connections. At the time `contact`, the quorum is known
    /// to have supported the leader, and the leader this member. `None` if no lease applies, as
    /// beside Java members. Also updates the estimate behind [`Gate::timeout_min`].
    pub fn set_quorum_contact(&self, contact: Option<SessionTime>) {
        let contact = contact.unwrap_or(NEVER);
        if !self.is_leased() {
            self.leased_at.store(self.clock.now(), Ordering::Relaxed);
        }
        self.contact.store(contact, Ordering::Release);

        let age_max = self.contact_age.load(Ordering::Relaxed) + AGE_STEP;
        let age = (self.clock.now() - contact).min(age_max);
        self.contact_age.store(age, Ordering::Relaxed);

        self.wake_all();
    }

    /// The last contact with the quorum, or [`SessionTime::MAX`] in a role without leases.
    #[inline]
    pub fn contact(&self) -> SessionTime {
        self.contact.load(Ordering::Acquire)
    }

    /// The shortest session that this member can serve at its distance from the quorum.
    pub fn timeout_min(&self) -> Duration {
        leases::timeout_min(self.contact_age.load(Ordering::Relaxed))
    }

    /// Holds the connections for longer than usual. Call when a role ends because the other members
    /// are silent. Nothing suggests that one of them serves, and a Java server would keep its
    /// clients for `sync_limit`.
    pub fn extend_hold(&self, sync_limit: Duration) {
        self.silence_hold.store(sync_limit, Ordering::Relaxed);
    }

    /// Whether reads and pings run although the gate is shut.
    pub(crate) fn passes_reads(&self, timeout: Duration) -> bool {
        self.is_leased() && self.has_lease(timeout)
    }

    /// Whether the current or the last role has had a lease.
    pub fn is_leased(&self) -> bool {
        self.contact() != NEVER
    }

    /// Shuts the gate, so that requests wait. The earliest time counts if the gate is already shut.
    pub fn shut(&self, since: SessionTime) {
        self.leaderless_since.fetch_min(since, Ordering::Release);
    }

    /// For how long the gate has been shut. `None` if it is open.
    pub fn shut_for(&self) -> Option<Duration> {
        let shut_at = self.leaderless_since.load(Ordering::Acquire);
        let now = self.clock.now();
        (shut_at <= now).then(|| now - shut_at)
    }

    /// Lets requests run again. Follow with [`Gate::wake_all`], once the tree is unlocked.
    pub fn open(&self) {
        self.opened_at.store(self.clock.now(), Ordering::Relaxed);
        self.leaderless_since.store(NEVER, Ordering::Release);
        self.silence_hold.store(Duration::ZERO, Ordering::Release);
    }

    /// Whether the member was without a leader, or was handing over, at any time after `since`.
    pub(crate) fn was_shut_since(&self, since: SessionTime) -> bool {
        self.leaderless_since.load(Ordering::Acquire) != NEVER
            || self.opened_at.load(Ordering::Relaxed) > since
    }

    /// Has all held connections check the gate again.
    pub fn wake_all(&self) {
        let waiters = std::mem::take(&mut *self.waiters.lock());
        waiters.into_values().for_each(Waker::wake);
    }

    /// Whether the requests of a session with this timeout may run.
    #[inline]
    pub fn is_open(&self, timeout: Duration, now: SessionTime) -> bool {
        now < self.leaderless_since.load(Ordering::Acquire) && now < self.lease_end(timeout)
    }

    /// Whether output may be sent to a session with this timeout. Reads the clock only if a lease
    /// applies.
    #[inline]
    pub fn has_lease(&self, timeout: Duration) -> bool {
        let end = self.lease_end(timeout);
        end == NEVER || self.clock.now() < end
    }

    /// Ready when the requests of a session with this timeout may run. Otherwise registers the
    /// waker.
    pub(crate) fn poll_open(&self, conn: ConnId, timeout: Duration, waker: &Waker) -> Poll<()> {
        // The gate is checked under the lock, so that `wake_all` cannot run between the check and
        // the registration.
        let mut waiters = self.waiters.lock();
        if self.is_open(timeout, self.clock.now()) {
            return Poll::Ready(());
        }
        waiters.insert(conn, waker.clone());
        Poll::Pending
    }

    /// Wakes a handshake when the gate opens, or when `zxid` is applied. Call under the tree's
    /// lock.
    pub fn register(&self, conn: ConnId, zxid: Option<Zxid>, waker: &Waker) {
        self.waiters.lock().insert(conn, waker.clone());
        if let Some(zxid) = zxid {
            self.awaited_zxid.fetch_min(zxid, Ordering::Relaxed);
        }
    }

    /// Wakes the handshakes that wait for this zxid. Call after applying, once the tree is
    /// unlocked.
    #[inline]
    pub fn on_applied(&self, zxid: Zxid) {
        if zxid >= self.awaited_zxid.load(Ordering::Relaxed) {
            self.awaited_zxid.swap(Zxid::MAX, Ordering::Relaxed);
            self.wake_all();
        }
    }

    /// Removes the waker of a connection that has ended.
    pub fn forget(&self, conn: ConnId) {
        self.waiters.lock().remove(&conn);
    }

    /// Whether the gate may be holding some session: the gate is shut, or the shortest possible
    /// lease has run out.
    pub fn may_hold(&self, now: SessionTime) -> bool {
        !self.is_open(Duration::ZERO, now)
    }

    /// Returns when the held connection of a session with this timeout is closed, unless the gate
    /// opens before. The client then has time left to resume its session at another member.
    ///
    /// A member without a leader ordinarily holds the connection for a third of the timeout, up to
    /// `HOLD_MAX`. A member that still has a leader waits longer, because under overload the
    /// contact can be seconds old: for three leases, which is still before the session can expire.
    /// With a timeout of 12 s, that is 4 s after the leader was lost, or 9 s after the last
    /// contact, whichever comes first.
    ///
    /// Merely staying silent would not make the client leave, because Kazoo restarts its timer with
    /// each request that it sends.
    pub fn deadline(&self, timeout: Duration) -> SessionTime {
        let hold = (timeout / 3).min(HOLD_MAX);
        let hold = hold.max(self.silence_hold.load(Ordering::Acquire));
        let leaderless_since = self.leaderless_since.load(Ordering::Acquire);
        let lease_end = self.lease_end(timeout);
        let lapsed_at = lease_end.max(self.leased_at.load(Ordering::Relaxed));
        let without_lease = lapsed_at + 2 * lease(timeout);
        without_lease.min(leaderless_since + hold)
    }

    #[inline]
    fn lease_end(&self, timeout: Duration) -> SessionTime {
        self.contact() + lease(timeout)
    }
}

#[cfg(any(test, feature = "testing"))]
impl Gate {
    /// Moves the last contact into the past, even to before the server's start.
    pub fn set_contact_age(&self, age: Duration) {
        let contact = self.clock.now() - age;
        self.contact.store(contact, Ordering::Release);
    }
}

#[cfg(test)]
mod tests {
    use base::time::millis;

    use super::*;

    fn at(ms: i64) -> SessionTime {
        SessionTime::from_millis(ms)
    }

    fn with_contact_at_zero() -> Gate {
        let gate = Gate::new(Clock::start());
        gate.set_quorum_contact(Some(at(0)));
        gate.leased_at.store(at(0), Ordering::Relaxed);
        gate
    }

    #[test]
    fn clients_give_up_before_their_sessions_can_expire() {
        let gate = with_contact_at_zero();
        for timeout in [4000, 6000, 30_000, i32::MAX].map(millis) {
            let third = timeout / 3;
            assert!(gate.is_open(timeout, at(0) + third / 2));
            assert!(!gate.is_open(timeout, at(-300) + third));
        }
    }

    #[test]
    fn hold_counts_from_the_first_loss_of_a_leader() {
        let gate = with_contact_at_zero();
        gate.shut(at(100));
        gate.shut(at(900));
        assert!(!gate.is_open(millis(30_000), at(100)));
        assert_eq!(gate.deadline(millis(6000)), at(100 + 2000));
        assert_eq!(gate.deadline(millis(30_000)), at(100) + HOLD_MAX);
        gate.open();
        assert!(gate.is_open(millis(30_000), at(900)));
    }

    #[test]
    fn connection_without_a_lease_is_closed_before_its_session_can_expire() {
        let gate = with_contact_at_zero();
        assert!(gate.may_hold(at(1000)));
        assert_eq!(gate.deadline(millis(4000)), at(3000));
        assert_eq!(gate.deadline(millis(40_000)), at(30_000));
    }

    /// A Ferrokeeper leader follows a Java leader, and the first round trip is not complete yet.
    #[test]
    fn old_contact_at_the_start_of_leases_holds_and_does_not_close() {
        let gate = Gate::new(Clock::start());
        gate.set_quorum_contact(Some(gate.clock.now()));
        gate.set_contact_age(millis(3_600_000));
        assert!(!gate.has_lease(millis(4000)));
        assert!(gate.deadline(millis(4000)) >= at(2000));
    }

    #[test]
    fn no_lease_applies_under_a_java_leader() {
        let gate = with_contact_at_zero();
        gate.set_quorum_contact(None);
        assert!(gate.is_open(millis(4000), at(1 << 40)));
    }
}
