//! The sessions that this server tracks, and when they expire. Corresponds to Java's
//! `SessionTrackerImpl`, `ExpiryQueue` and the trackers in `quorum`: `LocalSessionTracker`,
//! `LeaderSessionTracker`, `LearnerSessionTracker`.
//!
//! A local session is known only to its server, which upgrades it to a global one before its
//! first ephemeral.
//!
//! Time is an argument. A touch writes only to the session, so a ping does not modify the shared
//! table. A session moves to its new expiry bucket lazily, when the old bucket is due.

#![deny(clippy::disallowed_methods)]

pub mod owner;
pub mod password;
#[cfg(all(test, feature = "loom"))]
mod weak_memory;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use base::atomics::{AtomicBool, AtomicI32, AtomicU8, AtomicU32, Ordering};
use base::hashing::RandomState;
use base::ids::{ConnId, SessionId, Zxid};
use base::locks::{Mutex, Rank};
use base::time::{self, AsMillis, AtomicDuration, AtomicTime, SessionTime, WallTime, millis};
use hashbrown::HashMap;
use telemetry::client_log::{ClientEvent, ClientLog, ClientLogEntry, SessionRecord, SessionState};

use self::owner::{Origin, Owner, Ownership};

/// The timeout that an ensemble restore assigns to the backup's sessions. Snapshots carry it to the
/// other members, so whichever member leads expires these sessions.
pub const RESTORED_TIMEOUT: Duration = Duration::ZERO;

/// One tracked session: its timeout and expiry, its connection, and its owner.
#[derive(Default)]
pub struct Session {
    pub id: SessionId,
    /// The timeout in milliseconds as on the wire, which takes half the memory of an
    /// [`AtomicDuration`].
    timeout_ms: AtomicI32,
    is_renegotiated: AtomicBool,
    expires_at: AtomicTime<time::SessionClock>,
    /// Extra time granted beyond the timeout since the client was last heard from.
    given: AtomicDuration,
    /// The bucket in which the session is checked next. Changed only under the table lock.
    check_at: AtomicTime<time::SessionClock>,
    /// The session is being closed, and later requests are rejected. Publishes the `scope` of a
    /// local session that has ended.
    closing: AtomicBool,
    /// The id of the session's connection, plus one. 0 means none. Publishes that the connection
    /// is in the table of connections, and the timeout that it has negotiated.
    conn: AtomicU32,
    /// On a leader: which server may write in the session.
    ownership: Mutex<Ownership>,
    /// No member is known to have heard the client after this time. Outlives roles, unlike the
    /// expiry. Publishes a new timeout, and the expiry that it has shortened, to later touches.
    heard_at: AtomicTime<time::SessionClock>,
    /// The last touch that was queued for the other members.
    touched_at: AtomicTime<time::SessionClock>,
    /// The session is queued for the next report to the leader, or for the leader's next ping.
    touched: AtomicBool,
    /// One of the session's connections to this server closed with writes outstanding. Publishes
    /// that those writes were submitted.
    orphaned_writes: AtomicBool,
    /// A [`Scope`]. Publishes what the thread that changed it has done to the session before.
    scope: AtomicU8,
    /// The client log's entry about the last connection to this server, in case the session
    /// expires.
    last_connection: Mutex<Option<Box<ClientLogEntry>>>,
}

/// Which servers know a session. Within a role, changes at most once, and only from
/// [`Scope::Local`]. The thread that makes the change decides what happens to the session, so a
/// session cannot end locally while it is being upgraded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
enum Scope {
    /// The whole ensemble knows the session, or the upgrade is in progress.
    Global,
    /// This server only. No transaction mentions the session.
    Local,
    /// The session was local until it ended.
    Ended,
}

impl Session {
    /// Describes the session for the client log, without the ephemerals, which only the tree knows.
    pub fn record(&self, state: SessionState) -> SessionRecord {
        SessionRecord {
            state,
            timeout: self.timeout().into(),
            ..SessionRecord::default()
        }
    }

    pub fn set_last_connection(&self, entry: ClientLogEntry) {
        *self.last_connection.lock() = Some(Box::new(entry));
    }

    /// Records the end of the session in the client log. Call before the session's connection is
    /// closed.
    pub fn log_end(&self, log: &ClientLog, record: SessionRecord, time: WallTime) {
        let last_connection = self.last_connection.lock().take();
        if record.state == SessionState::Expired
            && self.conn().is_none()
            && let Some(entry) = last_connection
        {
            log.push_expired(*entry);
        }

        log.push(ClientLogEntry::new(
            time,
            self.id,
            ClientEvent::Session(record),
        ));
    }

    /// See [`Ownership::create`].
    pub fn set_creator(&self, owner: Owner) {
        self.ownership.lock().create(owner);
    }

    /// See [`Ownership::resume`].
    pub fn move_to(&self, owner: Owner, prepared: Zxid) {
        self.ownership.lock().resume(owner, prepared);
    }

    /// See [`Ownership::claim_here`].
    pub fn claim_here(&self) -> bool {
        self.ownership.lock().claim_here()
    }

    /// See [`Ownership::claim_for`].
    pub fn claim_for(&self, origin: Origin) -> bool {
        self.ownership.lock().claim_for(origin)
    }

    /// Leaves the session without an owner until the role ends. Returns true for the first caller
    /// only.
    pub fn revoke(&self) -> bool {
        self.ownership.lock().revoke()
    }

    pub fn ownership(&self) -> Ownership {
        *self.ownership.lock()
    }

    /// Whether a client may attach a new connection.
    pub fn is_resumable(&self) -> bool {
        !self.is_closing() && !self.ownership().is_revoked()
    }

    pub fn heard_at(&self) -> SessionTime {
        self.heard_at.load(Ordering::Relaxed)
    }

    /// Replaces the time at which the client was last heard with the result of `change`, which may
    /// be earlier. Leaves the expiry alone.
    pub fn set_heard(&self, change: impl Fn(SessionTime) -> SessionTime) {
        self.heard_at.update(Ordering::Relaxed, change);
    }

    /// Whether only this server knows the session.
    pub fn is_local(&self) -> bool {
        self.scope.load(Ordering::Acquire) == Scope::Local as u8
    }

    /// Makes a local session global. Returns true for the one caller that has to announce it to the
    /// ensemble.
    pub fn upgrade(&self) -> bool {
        self.leave_local(Scope::Global)
    }

    /// Ends the session if local. Returns true for the one caller that did so. No other server
    /// needs to be notified.
    pub fn end_local(&self) -> bool {
        let ended = self.leave_local(Scope::Ended);
        if ended {
            self.begin_closing();
        }
        ended
    }

    pub fn has_ended_locally(&self) -> bool {
        self.scope.load(Ordering::Acquire) == Scope::Ended as u8
    }

    fn leave_local(&self, to: Scope) -> bool {
        self.scope
            .compare_exchange(
                Scope::Local as u8,
                to as u8,
                Ordering::AcqRel,
                Ordering::Acquire,
            )
            .is_ok()
    }

    /// Records a touch for the next report. Returns true for the first touch since the last report.
    /// `SeqCst` ensures that either this call returns true, or the thread that clears the mark then
    /// reads `at`. A stale time could expire a live session.
    pub fn mark_touched(&self, at: SessionTime) -> bool {
        self.touched_at.fetch_max(at, Ordering::SeqCst);
        !self.touched.load(Ordering::SeqCst) && !self.touched.swap(true, Ordering::SeqCst)
    }

    pub fn touched_at(&self) -> SessionTime {
        self.touched_at.load(Ordering::SeqCst)
    }

    pub fn clear_touched(&self) {
        self.touched.store(false, Ordering::SeqCst);
    }

    /// Records that the session's connection has closed with writes outstanding.
    pub fn mark_orphaned_writes(&self) {
        self.orphaned_writes.store(true, Ordering::Release);
    }

    /// Returns and clears the flag set by [`Session::mark_orphaned_writes`].
    pub fn take_orphaned_writes(&self) -> bool {
        self.orphaned_writes.swap(false, Ordering::AcqRel)
    }

    #[inline]
    pub fn timeout(&self) -> Duration {
        millis(self.timeout_ms.load(Ordering::Relaxed))
    }

    /// Whether the session has had another timeout than the logged one, which is all that a
    /// restarted member knows.
    pub fn is_renegotiated(&self) -> bool {
        self.is_renegotiated.load(Ordering::Relaxed)
    }

    fn detect_renegotiation(&self, timeout: Duration) {
        if timeout != self.timeout() {
            self.is_renegotiated.store(true, Ordering::Relaxed);
        }
    }

    pub fn is_closing(&self) -> bool {
        self.closing.load(Ordering::Acquire)
    }

    /// Marks the session as closing. Returns true for the first caller only.
    pub fn begin_closing(&self) -> bool {
        !self.closing.swap(true, Ordering::AcqRel)
    }

    /// Clears the closing mark. Call between two roles, if the closeSession was lost with the
    /// leader.
    pub fn undo_closing(&self) {
        self.closing.store(false, Ordering::Release);
    }

    /// Makes the session local again. Call between two roles, if the createSession of an upgrade
    /// was lost with the leader.
    pub fn undo_upgrade(&self) {
        if !self.has_ended_locally() {
            self.scope.store(Scope::Local as u8, Ordering::Release);
        }
    }

    /// Gives the session a new connection. Returns the previous one.
    pub fn attach(&self, conn: ConnId) -> Option<ConnId> {
        Self::decode(self.conn.swap(conn.0 + 1, Ordering::AcqRel))
    }

    /// Removes the connection, unless another one has replaced it.
    pub fn detach(&self, conn: ConnId) {
        let _ = self
            .conn
            .compare_exchange(conn.0 + 1, 0, Ordering::AcqRel, Ordering::Relaxed);
    }

    pub fn conn(&self) -> Option<ConnId> {
        Self::decode(self.conn.load(Ordering::Acquire))
    }

    fn decode(raw: u32) -> Option<ConnId> {
        raw.checked_sub(1).map(ConnId)
    }

    pub fn expires_at(&self) -> SessionTime {
        self.expires_at.load(Ordering::Relaxed)
    }

    /// The extra time that [`Sessions::prolong`] has granted since the expiry was last renewed.
    pub fn given(&self) -> Duration {
        self.given.load(Ordering::Relaxed)
    }

    /// Roughly when the client was last heard from.
    pub fn silent_since(&self) -> SessionTime {
        self.expires_at() - self.timeout() - self.given()
    }
}

#[derive(Default)]
struct Table {
    by_id: HashMap<SessionId, Arc<Session>, RandomState>,
    /// Sessions by the time of their next check, which is never later than their expiry.
    buckets: BTreeMap<SessionTime, Vec<Arc<Session>>>,
    next_id: i64,
}

impl Table {
    /// Moves the session to a bucket. Any entry for it in another bucket becomes stale.
    fn schedule_check(&mut self, at: SessionTime, session: Arc<Session>) {
        session.check_at.store(at, Ordering::Relaxed);
        self.buckets.entry(at).or_default().push(session);
    }

    /// Removes an entry whose check is due, and returns it with the time of its bucket.
    fn pop_due(&mut self, now: SessionTime) -> Option<(SessionTime, Arc<Session>)> {
        let mut bucket = self
            .buckets
            .first_entry()
            .filter(|bucket| *bucket.key() <= now)?;
        let at = *bucket.key();
        let session = bucket.get_mut().pop().expect("an empty bucket is removed");
        if bucket.get().is_empty() {
            bucket.remove();
        }
        Some((at, session))
    }
}

/// Sessions that time out within the same fraction of a tick expire together. Java rounds up to a
/// whole tick.
const BUCKETS_PER_TICK: i64 = 8;

/// The table of the sessions that this server tracks, with their queue of expiry checks.
pub struct Sessions {
    tick: Duration,
    bucket_ms: i64,
    server: u8,
    table: Mutex<Table>,
}

impl Sessions {
    /// Creates an empty table. As in Java, the first session id consists of `server`, the low byte
    /// of the server's id, and of the time `now`, which makes the ids differ after a restart.
    pub fn new(tick: Duration, server: u8, now: WallTime) -> Sessions {
        let first = (i64::from(server) << 56) | ((now.as_millis() << 16) & 0x00ff_ffff_ffff_0000);
        // As an ephemeral owner this value marks containers, so no session may have it.
        let next_id = if first == i64::MIN { first + 1 } else { first };

        let table = Table {
            next_id,
            ..Table::default()
        };
        Sessions {
            tick,
            bucket_ms: (tick.millis_i64() / BUCKETS_PER_TICK).max(1),
            server,
            table: Rank::Sessions.mutex(table),
        }
    }

    /// The end of the bucket that contains `at`.
    fn bucket(&self, at: SessionTime) -> SessionTime {
        let number = at.as_millis().div_euclid(self.bucket_ms);
        SessionTime::from_millis((number + 1) * self.bucket_ms)
    }

    pub fn new_id(&self) -> SessionId {
        let mut table = self.table.lock();
        loop {
            let id = SessionId(table.next_id);
            table.next_id += 1;
            // If the clock was set back, the id may be in use already.
            if !table.by_id.contains_key(&id) {
                return id;
            }
        }
    }

    /// Tracks a global session. An already tracked session is touched, and a local one becomes
    /// global.
    pub fn track(&self, id: SessionId, timeout: Duration, now: SessionTime) -> Arc<Session> {
        let session = self.track_as(Scope::Global, id, timeout, now);
        session.upgrade();
        session
    }

    /// Tracks a global session with the timeout of its createSession. If the session has been
    /// resumed in the meantime, it keeps the renegotiated timeout.
    pub fn track_created(&self, id: SessionId, timeout: Duration, now: SessionTime) {
        let (session, _) = self.find_or_add(Scope::Global, id, timeout, now);
        session.detect_renegotiation(timeout);
        self.renew(&session, now);
        session.upgrade();
    }

    /// Tracks a session that only this server knows.
    pub fn track_local(&self, id: SessionId, timeout: Duration, now: SessionTime) -> Arc<Session> {
        self.track_as(Scope::Local, id, timeout, now)
    }

    fn track_as(
        &self,
        scope: Scope,
        id: SessionId,
        timeout: Duration,
        now: SessionTime,
    ) -> Arc<Session> {
        let (session, is_new) = self.find_or_add(scope, id, timeout, now);
        if !is_new {
            self.touch_with(&session, timeout, now);
        }
        session
    }

    /// Returns the session with this id, and whether it was added. A new session expires one
    /// `timeout` after `now`. An existing session is not changed.
    fn find_or_add(
        &self,
        scope: Scope,
        id: SessionId,
        timeout: Duration,
        now: SessionTime,
    ) -> (Arc<Session>, bool) {
        let expires = self.bucket(now + timeout);
        let mut table = self.table.lock();
        if let Some(session) = table.by_id.get(&id) {
            return (session.clone(), false);
        }

        let session = Arc::new(Session {
            id,
            timeout_ms: AtomicI32::new(timeout.millis_i32()),
            expires_at: AtomicTime::new(expires),
            check_at: AtomicTime::new(expires),
            heard_at: AtomicTime::new(now),
            touched_at: AtomicTime::new(SessionTime::MIN),
            scope: AtomicU8::new(scope as u8),
            ..Session::default()
        });

        table.by_id.insert(id, session.clone());
        table.schedule_check(expires, session.clone());
        (session, true)
    }

    pub fn get(&self, id: SessionId) -> Option<Arc<Session>> {
        self.table.lock().by_id.get(&id).cloned()
    }

    /// Forgets all sessions: the next leader determines which are alive.
    pub fn clear(&self) {
        let mut table = self.table.lock();
        table.by_id.clear();
        table.buckets.clear();
    }

    /// Begins a new role with only the sessions that satisfy `keeps`. Each gets a full timeout, and
    /// has no owner.
    pub fn restart(&self, now: SessionTime, keeps: impl Fn(&Session) -> bool) {
        let mut table = self.table.lock();
        table.buckets.clear();
        table.by_id.retain(|_, session| keeps(session));

        let mut kept: Vec<_> = table.by_id.values().cloned().collect();
        kept.sort_unstable_by_key(|session| session.id);
        for session in kept {
            *session.ownership.lock() = Ownership::Unclaimed;
            self.renew(&session, now);
            table.schedule_check(session.expires_at(), session);
        }
    }

    pub fn remove(&self, id: SessionId) -> Option<Arc<Session>> {
        self.table.lock().by_id.remove(&id)
    }

    /// Records that the client was heard at `now`, and extends the expiry. Another thread may have
    /// recorded a later time since the caller read the clock.
    pub fn touch(&self, session: &Session, now: SessionTime) {
        if now > session.heard_at() {
            session.heard_at.fetch_max(now, Ordering::Acquire);
        }
        self.renew(session, now);
    }

    /// Records a touch that may be older than the last one.
    pub fn touch_late(&self, session: &Session, at: SessionTime) {
        if session.heard_at.fetch_max(at, Ordering::Acquire) < at {
            self.renew(session, at);
        }
    }

    /// Extends the expiry to a full timeout after `from`.
    fn renew(&self, session: &Session, from: SessionTime) {
        let expires = self.bucket(from + session.timeout());
        if expires > session.expires_at() {
            session.expires_at.fetch_max(expires, Ordering::Relaxed);
        }
        if !session.given().is_zero() {
            session.given.store(Duration::ZERO, Ordering::Relaxed);
        }
    }

    /// Touches a session with a new timeout. A shorter timeout may bring the next check forward.
    pub fn touch_with(&self, session: &Arc<Session>, timeout: Duration, now: SessionTime) {
        let shorter = timeout < session.timeout();
        session.detect_renegotiation(timeout);
        session
            .timeout_ms
            .store(timeout.millis_i32(), Ordering::Relaxed);

        if shorter {
            self.shorten(session, now + timeout);
        }
        // The new timeout counts from the latest touch, which may be another thread's. Both threads
        // modify `heard_at`, so either this one sees that touch, or the other sees the new timeout.
        let heard_at = session.heard_at.fetch_max(now, Ordering::Release);
        self.renew(session, now.max(heard_at));
    }

    /// Moves the expiry to `at`, if that is earlier.
    pub fn shorten(&self, session: &Arc<Session>, at: SessionTime) {
        let mut table = self.table.lock();
        let expires = self.bucket(at);
        session.expires_at.fetch_min(expires, Ordering::Relaxed);
        if expires < session.check_at.load(Ordering::Relaxed) {
            table.schedule_check(expires, session.clone());
        }
    }

    /// When to call [`Sessions::next_expired`] next. New sessions live for at least a tick.
    pub fn next_deadline(&self, now: SessionTime) -> SessionTime {
        let latest = now + self.tick;
        let table = self.table.lock();
        let first = table.buckets.first_key_value();
        first.map_or(latest, |(at, _)| latest.min(*at))
    }

    /// Returns one of the sessions that have timed out, in no particular order. The session stays
    /// tracked until it is removed, but is not returned again unless a check is scheduled anew, as
    /// by [`Sessions::keep`] or [`Sessions::prolong`].
    ///
    /// A due session that was touched in the meantime moves to the bucket of its new expiry here.
    pub fn next_expired(&self, now: SessionTime) -> Option<Arc<Session>> {
        let mut table = self.table.lock();
        while let Some((at, session)) = table.pop_due(now) {
            let is_tracked = table
                .by_id
                .get(&session.id)
                .is_some_and(|tracked| Arc::ptr_eq(tracked, &session));
            let is_stale_entry = session.check_at.load(Ordering::Relaxed) != at;
            if !is_tracked || is_stale_entry || session.is_closing() {
                continue;
            }

            let expires = session.expires_at();
            if expires <= now {
                return Some(session);
            }
            table.schedule_check(expires, session);
        }
        None
    }

    /// Keeps a session that [`Sessions::next_expired`] returned, because another server decides
    /// when it expires. The session is checked again later.
    pub fn keep(&self, session: Arc<Session>, now: SessionTime) {
        self.renew(&session, now);
        let expires = session.expires_at();
        self.table.lock().schedule_check(expires, session);
    }

    /// Extends a session that [`Sessions::next_expired`] returned, although its client has not been
    /// heard from.
    pub fn prolong(&self, session: Arc<Session>, until: SessionTime) {
        let before = session.expires_at();
        let until = self.bucket(until);

        let order = Ordering::Relaxed;
        // Changes nothing if the session was touched in the meantime.
        if before < until && session.expires_at.compare_and_set(before, until, order) {
            session.given.add(until - before, order);
        }
        let expires = session.expires_at();
        self.table.lock().schedule_check(expires, session);
    }

    pub fn len(&self) -> usize {
        self.table.lock().by_id.len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The first byte of all session ids that this server assigns.
    pub fn server(&self) -> u8 {
        self.server
    }

    pub fn local_len(&self) -> usize {
        let table = self.table.lock();
        table.by_id.values().filter(|s| s.is_local()).count()
    }

    /// The global sessions, in the order of their ids.
    pub fn global(&self) -> Vec<Arc<Session>> {
        let table = self.table.lock();
        let mut sessions: Vec<_> = table
            .by_id
            .values()
            .filter(|s| !s.is_local())
            .cloned()
            .collect();
        drop(table);
        sessions.sort_unstable_by_key(|session| session.id);
        sessions
    }

    /// All local or all other sessions, with their expiry times.
    pub fn snapshot(&self, local: bool) -> Vec<(SessionId, SessionTime)> {
        self.table
            .lock()
            .by_id
            .values()
            .filter(|s| s.is_local() == local)
            .map(|s| (s.id, s.expires_at()))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use base::interleave::interleave;

    use super::*;

    fn at(ms: i64) -> SessionTime {
        SessionTime::from_millis(ms)
    }

    fn expired(sessions: &Sessions, now: i64) -> Vec<i64> {
        let due = std::iter::from_fn(|| sessions.next_expired(at(now)));
        due.map(|session| session.id.0).collect()
    }

    /// Even if the session is tracked at time zero, like all sessions after a restart.
    #[test]
    fn expires_soon_after_its_timeout() {
        for began in [0, 1, 500, 999] {
            let sessions = Sessions::new(millis(1000), 1, WallTime::ZERO);
            sessions.track(SessionId(7), millis(3000), at(began));
            assert_eq!(expired(&sessions, began + 3000), [0i64; 0]);
            let due = sessions.next_deadline(at(began + 2500)).as_millis();
            assert!((began + 3001..=began + 3125).contains(&due), "{due}");
            assert_eq!(expired(&sessions, due), [7]);
        }
    }

    #[test]
    fn ids_stay_unique_after_clock_is_set_back() {
        let before = Sessions::new(millis(1000), 1, WallTime::from_millis(5));
        let ids = [before.new_id(), before.new_id()];
        let after = Sessions::new(millis(1000), 1, WallTime::from_millis(5));
        for id in ids {
            after.track(id, millis(3000), at(0));
        }
        assert!(!ids.contains(&after.new_id()));
    }

    #[test]
    fn next_deadline_is_first_bucket_or_one_tick() {
        let sessions = Sessions::new(millis(1000), 1, WallTime::ZERO);
        assert_eq!(sessions.next_deadline(at(100)), at(1100));
        sessions.track(SessionId(7), millis(3000), at(100));
        assert_eq!(sessions.next_deadline(at(100)), at(1100));
        assert!(sessions.next_deadline(at(2900)) < at(3300));
    }

    #[test]
    fn touch_postpones_expiry() {
        let sessions = Sessions::new(millis(1000), 1, WallTime::ZERO);
        let session = sessions.track(SessionId(7), millis(3000), at(0));
        sessions.touch(&session, at(2500));
        assert_eq!(expired(&sessions, 4000), [0i64; 0]);
        assert_eq!(expired(&sessions, 6000), [7]);
    }

    #[test]
    fn the_latest_of_concurrent_touches_counts() {
        for seed in 0..500 {
            let sessions = Sessions::new(millis(1000), 1, WallTime::ZERO);
            let first_timeout = millis(if seed % 2 == 0 { 3000 } else { 60_000 });
            let session = sessions.track(SessionId(7), first_timeout, at(0));
            let ping = || sessions.touch(&session, at(1000));
            let resume = || sessions.touch_with(&session, millis(3000), at(1500));
            let report = || sessions.touch_late(&session, at(2000));
            interleave(
                seed,
                vec![Box::new(ping), Box::new(resume), Box::new(report)],
            );
            assert_eq!(session.heard_at(), at(2000), "seed {seed}");
            assert_eq!(expired(&sessions, 5000), [0i64; 0], "seed {seed}");
        }
    }

    #[test]
    fn a_shorter_timeout_counts_at_once() {
        let sessions = Sessions::new(millis(1000), 1, WallTime::ZERO);
        let session = sessions.track(SessionId(7), millis(60_000), at(0));
        sessions.touch_with(&session, millis(2000), at(0));
        assert_eq!(expired(&sessions, 3000), [7]);
    }

    #[test]
    fn frequent_timeout_changes_do_not_leak_bucket_entries() {
        let sessions = Sessions::new(millis(1000), 1, WallTime::ZERO);
        let session = sessions.track(SessionId(7), millis(60_000), at(0));
        for now in 0..10_000 {
            sessions.touch_with(&session, millis(2000), at(now));
            sessions.touch_with(&session, millis(60_000), at(now));
            assert_eq!(expired(&sessions, now), [0i64; 0]);
        }
        let table = sessions.table.lock();
        let entries: usize = table.buckets.values().map(Vec::len).sum();
        assert!(entries < 10, "{entries}");
    }

    #[test]
    fn extension_lasts_until_next_touch() {
        let sessions = Sessions::new(millis(1000), 1, WallTime::ZERO);
        let session = sessions.track(SessionId(7), millis(2000), at(0));
        let silent_since = session.silent_since();
        let due = sessions.next_expired(at(2500));
        sessions.prolong(due.expect("its time is up"), at(4000));
        assert_eq!(session.silent_since(), silent_since);
        assert_eq!(expired(&sessions, 3900), [0i64; 0]);
        sessions.touch(&session, at(3900));
        assert_eq!(session.given(), Duration::ZERO);
        assert_eq!(expired(&sessions, 5900), [0i64; 0]);
        assert_eq!(expired(&sessions, 6200), [7]);
    }

    #[test]
    fn touch_before_extension_keeps_full_timeout() {
        let sessions = Sessions::new(millis(1000), 1, WallTime::ZERO);
        let session = sessions.track(SessionId(7), millis(30_000), at(0));
        let due = sessions.next_expired(at(31_000));
        sessions.touch(&session, at(31_000));
        let expires = session.expires_at();
        sessions.prolong(due.expect("its time was up"), at(32_000));
        assert_eq!(
            (session.expires_at(), session.given()),
            (expires, Duration::ZERO)
        );
    }

    #[test]
    fn a_session_that_is_closing_is_not_expired_again() {
        let sessions = Sessions::new(millis(1000), 1, WallTime::ZERO);
        let session = sessions.track(SessionId(7), millis(2000), at(0));
        assert!(session.begin_closing());
        assert!(!session.begin_closing());
        assert_eq!(expired(&sessions, 10_000), [0i64; 0]);
    }

    #[test]
    fn the_last_connection_holds_the_session() {
        let sessions = Sessions::new(millis(1000), 1, WallTime::ZERO);
        let session = sessions.track(SessionId(7), millis(2000), at(0));
        assert_eq!(session.attach(ConnId(0)), None);
        assert_eq!(session.attach(ConnId(5)), Some(ConnId(0)));
        session.detach(ConnId(0));
        assert_eq!(session.conn(), Some(ConnId(5)));
        session.detach(ConnId(5));
        assert_eq!(session.conn(), None);
    }

    #[test]
    fn kept_session_is_checked_again() {
        let sessions = Sessions::new(millis(1000), 1, WallTime::ZERO);
        sessions.track(SessionId(7), millis(2000), at(0));
        let due = sessions.next_expired(at(3000));
        sessions.keep(due.expect("its time is up"), at(3000));
        assert_eq!(expired(&sessions, 5000), [0i64; 0]);
        assert_eq!(expired(&sessions, 6000), [7]);
    }

    #[test]
    fn a_local_session_becomes_global_or_ends_and_never_both() {
        let sessions = Sessions::new(millis(1000), 1, WallTime::ZERO);
        let upgraded = sessions.track_local(SessionId(7), millis(2000), at(0));
        assert!(upgraded.is_local());
        assert_eq!(sessions.local_len(), 1);
        assert!(upgraded.upgrade());
        assert!(!upgraded.upgrade() && !upgraded.end_local() && !upgraded.is_closing());

        let ended = sessions.track_local(SessionId(8), millis(2000), at(0));
        assert!(ended.end_local());
        assert!(ended.is_closing() && ended.has_ended_locally());
        assert!(!ended.upgrade() && !ended.end_local());
        assert_eq!(sessions.local_len(), 0);
    }

    #[test]
    fn global_session_is_not_local() {
        let sessions = Sessions::new(millis(1000), 1, WallTime::ZERO);
        assert!(!sessions.track(SessionId(7), millis(2000), at(0)).is_local());
        sessions.track_local(SessionId(8), millis(2000), at(0));
        let committed = sessions.track(SessionId(8), millis(2000), at(0));
        assert!(!committed.is_local());
        assert_eq!(sessions.snapshot(false).len(), 2);
        assert!(sessions.snapshot(true).is_empty());
    }

    #[test]
    fn ids_carry_the_server_and_rise() {
        let sessions = Sessions::new(millis(1000), 0x72, WallTime::from_millis(0x0102_0304_0506));
        let first = sessions.new_id();
        assert_eq!(first.0 as u64, 0x7202_0304_0506_0000);
        assert_eq!(sessions.new_id().0, first.0 + 1);
        assert_ne!(
            Sessions::new(millis(1000), 0x80, WallTime::ZERO).new_id().0,
            i64::MIN
        );
    }
}
