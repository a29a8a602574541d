//! The forward stage: sends a learner's writes, syncs and session revalidations to the leader, and
//! matches the results to their connections. Corresponds to Java's `FollowerRequestProcessor`,
//! `LearnerSessionTracker` and the sync and revalidation queues of `Follower`. Syncs from a
//! leader's own clients wait here too. All of this state is cleared when the role ends. The
//! requests stay in the queues of their connections, from where `resend` submits them again.
//!
//! The leader commits a learner's requests in the order sent, one transaction each. So a
//! transaction for a connection always belongs to the request at the head of that connection's
//! queue, identified by the request number.

pub(crate) mod fence;
mod leader;
pub(crate) mod resend;

use std::collections::VecDeque;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use base::atomics::{AtomicBool, AtomicI32, AtomicU32, Ordering};
use base::hashing::RandomState;
use base::ids::{AtomicZxid, LinkId, SessionId, Zxid};
use base::locks::{Mutex, Rank};
use base::time::{AsMillis, SessionTime, WallTime};
use connection::Watchers;
use connection::client::Client;
use connection::flow::admission::AdmissionPermit;
use connection::handshake::PendingHandshake;
use connection::request_queue::Waiting;
use context::{Context, PipelineRole};
use datatree::auth::Id;
use datatree::session::Session;
use hashbrown::HashMap;
pub(crate) use leader::LearnerRequests;
use proto::OpCode;
use proto::additions::piggyback::Revalidate;
use proto::quorum::Touch;
use proto::txn::TxnHeader;
pub use resend::ServingPeriod;
use resend::ServingPeriods;

use crate::ensemble::Forward;

/// Numbers a learner's requests, and remembers who waits for each response of the leader.
pub(crate) struct Forwarder {
    context: Arc<Context>,
    /// Unset on a standalone server.
    forward: OnceLock<Arc<dyn Forward>>,
    numbers: RequestNumbers,
    waiting: Mutex<Waiters>,
    /// The sessions that were touched since the other members were last told. Outlives roles.
    touched: Mutex<Vec<Arc<Session>>>,
    /// The current and the previous period of serving. No other lock is taken under this one.
    periods: Mutex<ServingPeriods>,
    /// See [`Forwarder::joined_at`].
    joined_at: AtomicZxid,
    /// Some connections may have requests from an earlier role that are not resent yet.
    has_suspended: AtomicBool,
}

/// Numbers for forwarded requests. A transaction carries the number of the request that caused the
/// transaction.
///
/// Client xids cannot be used: they may restart on a new connection while requests from the
/// previous connection are still in flight, through this server or another. No two servers assign
/// the same number, and none collides with a client's xid.
///
/// A number is assigned outside the link's lock, so the requests of two threads can be sent out of
/// order. That is harmless. One connection's requests stay in order, and a transaction finds its
/// request by an equal number. Only [`Forwarder::release`] relies on the order: it frees the permit
/// of an overtaken write early, and each thread has at most one write that is numbered and not yet
/// sent.
struct RequestNumbers {
    /// The low byte of this server's id, shifted above the counter.
    server: u32,
    next: AtomicU32,
    /// The highest number that the leader has processed. Updated under the tree's write lock.
    done: AtomicI32,
}

#[derive(Default)]
struct Waiters {
    /// Handshakes waiting for the leader to create their session.
    opening: HashMap<SessionId, Arc<Client>, RandomState>,
    /// Handshakes waiting for the leader to revalidate their session, in request order.
    resuming: HashMap<SessionId, VecDeque<Revalidation>, RandomState>,
    /// Syncs that the leader has not acknowledged, oldest first. Those from a learner's clients
    /// count as outstanding even if their connection closes.
    syncing: VecDeque<(Syncer, Option<AdmissionPermit>)>,
    /// Syncs that the leader has acknowledged, waiting for this server to apply all earlier
    /// transactions.
    synced: VecDeque<Synced>,
    /// On a leader: for each sync not yet passed to the quorum, the last zxid prepared before the
    /// sync.
    unreported_syncs: Vec<Zxid>,
    /// The number and the permit of each write that is not delivered yet, even if its connection
    /// has closed.
    writes: VecDeque<(i32, AdmissionPermit)>,
}

/// The origin of a request to the leader.
pub(crate) enum Requester {
    Client(Arc<Client>),
    /// An observer served by this follower, on behalf of one of the observer's clients.
    Observer(LinkId),
}

/// The origin of a sync.
enum Syncer {
    Here(Synced),
    Observer(LinkId),
}

/// What this server does once a sync is complete.
pub(crate) enum Synced {
    Respond(Arc<Client>),
    /// Submits the suspended requests again: see [`resend`].
    Resend,
}

/// A pending session revalidation.
pub(crate) struct Revalidation {
    pub requester: Requester,
    pub timeout: Duration,
    /// The session's close was applied here in the meantime, which overrides the leader's response.
    pub has_ended: bool,
}

impl RequestNumbers {
    /// Client xids count up from 0, so server-assigned numbers have the top bit set.
    const OF_SERVERS: u32 = 1 << 31;
    const COUNTER_BITS: u32 = 23;

    /// Assigns a number: the top bit, then the server's byte, then a counter of 23 bits that wraps
    /// around.
    fn next(&self) -> i32 {
        let counter = self.next.fetch_add(1, Ordering::Relaxed) % (1 << Self::COUNTER_BITS);
        (Self::OF_SERVERS | self.server | counter) as i32
    }

    /// The low byte of the id of the server that assigned the number. `None` for a client's xid.
    fn server_byte(number: i32) -> Option<u8> {
        (number < 0).then_some((number >> Self::COUNTER_BITS) as u8)
    }

    fn is_ours(&self, number: i32) -> bool {
        (number as u32 ^ (Self::OF_SERVERS | self.server)) >> Self::COUNTER_BITS == 0
    }

    /// The counter value of the last assigned number.
    fn last(&self) -> i32 {
        self.next.load(Ordering::Relaxed).wrapping_sub(1) as i32
    }

    /// Whether this server assigned the number and the leader has not processed it yet.
    fn is_in_flight(&self, number: i32) -> bool {
        self.is_ours(number)
            && Self::is_up_to(number, self.last())
            && !Self::is_up_to(number, self.done.load(Ordering::Relaxed))
    }

    /// Whether `number` was assigned no later than `other`, allowing for wraparound.
    fn is_up_to(number: i32, other: i32) -> bool {
        other.wrapping_sub(number) & (1 << (Self::COUNTER_BITS - 1)) == 0
    }
}

impl Forwarder {
    /// Creates a forwarder without a link to a leader: see [`Forwarder::join`].
    pub(crate) fn new(context: Arc<Context>) -> Forwarder {
        let server = context.settings.session_id_byte;
        // Seeding the request numbers from the clock makes them differ across restarts.
        let seed = WallTime::now().as_millis();
        Forwarder {
            context,
            forward: OnceLock::new(),
            numbers: RequestNumbers {
                server: u32::from(server) << RequestNumbers::COUNTER_BITS,
                next: AtomicU32::new(seed as u32),
                done: AtomicI32::new((seed - 1) as i32),
            },
            waiting: Rank::Forwarder.mutex(Waiters::default()),
            touched: Mutex::default(),
            periods: Mutex::default(),
            joined_at: AtomicZxid::new(Zxid::NONE),
            has_suspended: AtomicBool::new(false),
        }
    }

    pub(crate) fn join(&self, forward: Arc<dyn Forward>) {
        let is_first = self.forward.set(forward).is_ok();
        assert!(is_first, "a server joins its ensemble once");
    }

    /// Forgets all requests that wait for the leader, and releases their admission permits. Call
    /// when the role ends.
    pub(crate) fn clear_waiters(&self) {
        let mut waiting = self.waiting.lock();
        *waiting = Waiters::default();
        let last = self.numbers.last();
        self.numbers.done.store(last, Ordering::Relaxed);
    }

    /// Forwards a request to the leader. The caller tracks the pending response in the connection's
    /// queue.
    pub(crate) fn request(
        &self,
        session: SessionId,
        cxid: i32,
        op: OpCode,
        body: &[u8],
        ids: &[Id],
    ) {
        if let Some(forward) = self.forward.get() {
            forward.request(session, cxid, op, body, ids, self.joined_at());
        }
    }

    /// Forwards a write. Returns the number that its transaction will carry.
    pub(crate) fn write(&self, session: SessionId, op: OpCode, body: &[u8], ids: &[Id]) -> i32 {
        let number = self.numbers.next();
        self.request(session, number, op, body, ids);
        number
    }

    /// Keeps a write's permit until the write is delivered. The caller has held the tree's lock
    /// since [`Forwarder::write`], so the delivery cannot have happened yet.
    pub(crate) fn hold_until_delivered(&self, number: i32, permit: AdmissionPermit) {
        if self.numbers.is_in_flight(number) {
            self.waiting.lock().writes.push_back((number, permit));
        }
    }

    /// Matches an applied transaction to the request that this learner has forwarded. Releases the
    /// admission permits of the writes up to that one, and returns the connection that waits for
    /// the transaction, if any. Finalize calls this for each transaction whose completion names no
    /// client.
    ///
    /// A createSession is matched by session id. Any other transaction matches if its cxid is the
    /// number of the request at the head of the queue of the session's connection. A member that is
    /// looking matches too, because a new leader's DIFF may complete the writes of held
    /// connections.
    pub(crate) fn on_delivered(
        &self,
        header: &TxnHeader,
        watchers: &Watchers,
    ) -> Option<Arc<Client>> {
        if !matches!(
            self.context.role(),
            PipelineRole::Learner | PipelineRole::Looking
        ) {
            return None;
        }

        self.release(header.cxid);
        let id = header.client_id;
        if header.op == OpCode::CREATE_SESSION {
            return self.waiting.lock().opening.remove(&id);
        }

        let client = self.possible_requester(header, watchers)?;
        let head = client.state().queue.front().and_then(Waiting::number);
        (head == Some(header.cxid)).then(|| client.clone())
    }

    /// The connection of the transaction's session, if the transaction's number is one of this
    /// server's.
    pub(crate) fn possible_requester<'w>(
        &self,
        header: &TxnHeader,
        watchers: &'w Watchers,
    ) -> Option<&'w Arc<Client>> {
        if !self.numbers.is_ours(header.cxid) {
            return None;
        }
        let session = self.context.sessions.get(header.client_id)?;
        watchers.clients.get(&session.conn()?)
    }

    /// Releases the permits of the write with this number, which is applied, and of all earlier
    /// writes.
    fn release(&self, number: i32) {
        if !self.numbers.is_in_flight(number) {
            return;
        }

        self.numbers.done.store(number, Ordering::Relaxed);
        let writes = &mut self.waiting.lock().writes;
        while writes
            .front()
            .is_some_and(|(oldest, _)| RequestNumbers::is_up_to(*oldest, number))
        {
            writes.pop_front();
        }
    }

    /// Sends all queued requests.
    pub(crate) fn flush(&self) {
        if let Some(forward) = self.forward.get() {
            forward.flush();
        }
    }

    /// Forwards the createSession of a handshake, and remembers that `client` waits for the
    /// transaction.
    pub(crate) fn open_session(&self, client: &Arc<Client>, session: SessionId, timeout: Duration) {
        let mut waiting = self.waiting.lock();
        waiting.opening.insert(session, client.clone());
        drop(waiting);
        let body = timeout.millis_i32().to_be_bytes();
        self.request(session, 0, OpCode::CREATE_SESSION, &body, &[]);
    }

    /// Asks the leader to revalidate the session that a handshake wants to resume. If fences are in
    /// use, the request says that this learner submits the fence, and how far this learner had
    /// applied when the handshake arrived.
    pub(crate) fn resume_session(&self, client: &Arc<Client>, handshake: &PendingHandshake) {
        let timeout = handshake.terms.timeout;
        let server_byte = self.uses_fences().then(|| self.context.sessions.server());
        let request = Revalidate {
            touch: Touch {
                session_id: handshake.session,
                timeout_ms: timeout.millis_i32(),
            },
            server_byte,
            applied: server_byte.and(handshake.applied),
        };

        let requester = Requester::Client(client.clone());
        self.revalidate(requester, handshake.session, timeout, || {
            if let Some(forward) = self.forward.get() {
                forward.revalidate(request);
            }
        });
    }

    /// Revalidates a session with the leader on behalf of an observer.
    pub(crate) fn revalidate_for_observer(
        &self,
        link: LinkId,
        id: SessionId,
        timeout: Duration,
        pass_on: impl FnOnce(),
    ) {
        self.revalidate(Requester::Observer(link), id, timeout, pass_on);
    }

    /// Records who waits for the revalidation of session `id`, and calls `send`. Both happen under
    /// one lock, so that the queue order matches the order on the wire.
    fn revalidate(
        &self,
        requester: Requester,
        id: SessionId,
        timeout: Duration,
        send: impl FnOnce(),
    ) {
        let revalidation = Revalidation {
            requester,
            timeout,
            has_ended: false,
        };

        let mut waiting = self.waiting.lock();
        waiting
            .resuming
            .entry(id)
            .or_default()
            .push_back(revalidation);
        send();
    }

    /// The number of sessions that wait for their revalidation.
    pub(crate) fn resumptions(&self) -> usize {
        self.waiting.lock().resuming.len()
    }

    /// Fails the session's pending revalidations, because its closeSession is applied. The close
    /// may overtake the leader's response that the session is valid.
    pub(crate) fn on_session_ended(&self, id: SessionId) {
        let mut waiting = self.waiting.lock();
        for revalidation in waiting.resuming.get_mut(&id).into_iter().flatten() {
            revalidation.has_ended = true;
        }
    }

    /// Takes the oldest pending revalidation for this session.
    pub(crate) fn take_revalidation(&self, id: SessionId) -> Option<Revalidation> {
        let mut waiting = self.waiting.lock();
        let pending = waiting.resuming.get_mut(&id)?;
        let revalidation = pending.pop_front();
        if pending.is_empty() {
            waiting.resuming.remove(&id);
        }
        revalidation
    }

    /// Forwards a client's sync to the leader. `permit` is held until the leader responds.
    pub(crate) fn sync(
        &self,
        client: &Arc<Client>,
        session: SessionId,
        xid: i32,
        body: &[u8],
        permit: AdmissionPermit,
    ) {
        let syncer = Syncer::Here(Synced::Respond(client.clone()));
        self.sync_for(syncer, Some(permit), || {
            self.request(session, xid, OpCode::SYNC, body, &[]);
        });
    }

    /// Forwards an observer's sync.
    pub(crate) fn sync_for_observer(&self, link: LinkId, pass_on: impl FnOnce()) {
        self.sync_for(Syncer::Observer(link), None, pass_on);
    }

    /// Records who waits for a sync, and calls `send`. Both happen under one lock, so that the
    /// queue order matches the order on the wire.
    fn sync_for(&self, syncer: Syncer, permit: Option<AdmissionPermit>, send: impl FnOnce()) {
        let mut waiting = self.waiting.lock();
        waiting.syncing.push_back((syncer, permit));
        send();
    }

    /// Registers a sync on a leader, which must confirm it with the quorum. `last` is the last zxid
    /// prepared before the sync.
    pub(crate) fn sync_here(&self, client: &Arc<Client>, last: Zxid) {
        let mut waiting = self.waiting.lock();
        waiting
            .syncing
            .push_back((Syncer::Here(Synced::Respond(client.clone())), None));
        waiting.unreported_syncs.push(last);
    }

    /// Takes, for each new sync from a leader's own clients, the last zxid prepared before that
    /// sync. The quorum must learn of a sync before any later transaction is proposed.
    pub(crate) fn take_syncs(&self) -> Vec<Zxid> {
        std::mem::take(&mut self.waiting.lock().unreported_syncs)
    }

    /// Handles the leader's response to the oldest sync. Returns the observer's link if an observer
    /// asked. For a client, [`Replica::complete_sync`](crate::Replica::complete_sync) follows.
    pub(crate) fn record_sync_response(&self) -> Option<LinkId> {
        let mut waiting = self.waiting.lock();
        match waiting.syncing.pop_front()?.0 {
            Syncer::Here(then) => waiting.synced.push_back(then),
            Syncer::Observer(link) => return Some(link),
        }
        None
    }

    /// Takes the oldest acknowledged sync.
    pub(crate) fn take_synced(&self) -> Option<Synced> {
        self.waiting.lock().synced.pop_front()
    }

    /// In an ensemble: queues a global session for a learner's next ping response, or a leader's
    /// next ping.
    pub(crate) fn record_touch(&self, session: &Arc<Session>, at: SessionTime) {
        let is_reported = self.forward.get().is_some() && !session.is_local();
        if is_reported && session.mark_touched(at) {
            self.touched.lock().push(session.clone());
        }
    }

    /// Takes the sessions that [`Forwarder::record_touch`] has queued. The next touch of each
    /// queues that session again.
    pub(crate) fn take_touched(&self) -> Vec<Arc<Session>> {
        let touched = std::mem::take(&mut *self.touched.lock());
        touched.iter().for_each(|session| session.clear_touched());
        touched
    }
}
