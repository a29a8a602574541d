//! What this server asks its leader, and who waits for the answers beside the queues of connections. A leader's own clients
//! wait for their syncs here as well. All of it ends with the role.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicI32, AtomicU32, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use hashbrown::HashMap;

use super::admission::{AtLeader, Forwarded};
use super::client::Client;
use crate::auth::Id;
use crate::hashing::RandomState;
use crate::ids::{LinkId, SessionId, Zxid};
use crate::locks::Mutex;
use crate::mistake::{Mistake, makes};
use crate::proto::OpCode;
use crate::session::Session;

/// The way to the leader.
pub trait Forward: Send + Sync {
    // Called under the tree's read lock and a client's: must only queue.
    fn request(&self, session: SessionId, cxid: i32, op: OpCode, body: &[u8], ids: &[Id]);
    fn revalidate(&self, session: SessionId, timeout_ms: i32);

    /// Sends what was queued. Called without a lock.
    fn flush(&self);
}

pub struct Upstream {
    /// `None`: no ensemble.
    forward: OnceLock<Arc<dyn Forward>>,
    numbers: Numbers,
    /// Writes that wait for the leader.
    writes: Arc<AtLeader>,
    /// The sum of [`Waiting::weights`], changed under their lock.
    weight: AtomicUsize,
    waiting: Mutex<Waiting>,
}

/// Numbers for the requests that go to the leader. Their transactions carry them, and tell by them whose answer they are.
///
/// Those of clients do not tell: with a new connection they may begin anew, while what was asked over the one before is
/// still under way, here or from another server. No two servers give the same number, and none is a client's own.
struct Numbers {
    server: u32,
    next: AtomicU32,
    /// The leader is done with all numbers up to this one. Changed under the tree's write lock.
    done: AtomicI32,
}

#[derive(Default)]
struct Waiting {
    /// Handshakes whose new session the leader does not have yet.
    opening: HashMap<SessionId, Arc<Client>, RandomState>,
    /// Handshakes whose old session the leader is asked about, in the order of asking.
    resuming: HashMap<SessionId, VecDeque<Question>, RandomState>,
    /// Syncs that the leader has not answered, oldest first.
    /// Those of a learner's clients count as under way, even if their connection ends.
    syncing: VecDeque<(Asker, Option<Forwarded>)>,
    /// Clients whose sync the leader has answered, until this server has applied everything before it.
    synced: VecDeque<Arc<Client>>,
    /// On a leader: for each sync that the quorum was not told of yet, the last transaction before it.
    asking: Vec<Zxid>,
    /// Sessions heard of since the leader was last told.
    touched: Vec<Arc<Session>>,
    /// Numbers and weights of writes that may cost the leader more than their length, or whose connection has ended.
    weights: VecDeque<(i32, usize)>,
}

/// On whose behalf the leader was asked.
pub(super) enum Asker {
    Client(Arc<Client>),
    /// An observer that is served here, for a client of its own.
    Observer(LinkId),
}

/// The leader is asked whether a session is valid.
pub(super) struct Question {
    pub asker: Asker,
    pub timeout_ms: i32,
    /// The end of the session was applied here since, so it is over whatever the leader answers.
    pub has_ended: bool,
}

impl Numbers {
    /// Clients count from 0 up.
    const OF_SERVERS: u32 = 1 << 31;
    const COUNTER_BITS: u32 = 23;

    fn next(&self) -> i32 {
        let counter = self.next.fetch_add(1, Ordering::Relaxed) % (1 << Self::COUNTER_BITS);
        (Self::OF_SERVERS | self.server | counter) as i32
    }

    fn is_ours(&self, number: i32) -> bool {
        (number as u32 ^ (Self::OF_SERVERS | self.server)) >> Self::COUNTER_BITS == 0
    }

    /// The counter of the last number that was given.
    fn last(&self) -> i32 {
        self.next.load(Ordering::Relaxed).wrapping_sub(1) as i32
    }

    /// Whether this server gave the number, and the leader is not done with it.
    fn is_under_way(&self, number: i32) -> bool {
        self.is_ours(number)
            && Self::is_up_to(number, self.last())
            && !Self::is_up_to(number, self.done.load(Ordering::Relaxed))
    }

    /// Whether `number` was given no later than `other`. The counter goes round.
    fn is_up_to(number: i32, other: i32) -> bool {
        other.wrapping_sub(number) & (1 << (Self::COUNTER_BITS - 1)) == 0
    }
}

impl Upstream {
    /// `server` as in the ids of its sessions. The clock makes numbers differ over restarts.
    pub(in crate::pipeline) fn new(server: u8, wall_ms: i64) -> Upstream {
        Upstream {
            forward: OnceLock::new(),
            numbers: Numbers {
                server: u32::from(server) << Numbers::COUNTER_BITS,
                next: AtomicU32::new(wall_ms as u32),
                done: AtomicI32::new((wall_ms - 1) as i32),
            },
            writes: Arc::default(),
            weight: AtomicUsize::new(0),
            waiting: Mutex::default(),
        }
    }

    pub(in crate::pipeline) fn join(&self, forward: Arc<dyn Forward>) {
        let is_first = self.forward.set(forward).is_ok();
        assert!(is_first, "a server joins its ensemble once");
    }

    /// To be called when the role ends.
    pub(super) fn forget(&self) {
        let mut waiting = self.waiting.lock();
        *waiting = Waiting::default();
        self.weight.store(0, Ordering::Relaxed);
        let last = self.numbers.last();
        self.numbers.done.store(last, Ordering::Relaxed);
    }

    /// To the leader; whoever asked waits in the queue of its connection.
    pub(super) fn request(
        &self,
        session: SessionId,
        cxid: i32,
        op: OpCode,
        body: &[u8],
        ids: &[Id],
    ) {
        if let Some(forward) = self.forward.get() {
            forward.request(session, cxid, op, body, ids);
        }
    }

    /// A write, and the number that its transaction will have.
    pub(super) fn write(
        &self,
        session: SessionId,
        xid: i32,
        op: OpCode,
        body: &[u8],
        ids: &[Id],
    ) -> i32 {
        let number = match makes(Mistake::NumbersOfClients) {
            true => xid,
            false => self.numbers.next(),
        };
        self.request(session, number, op, body, ids);
        number
    }

    /// The write of this number counts as so many more bytes until it is delivered, even if its connection ends before.
    pub(super) fn weighs(&self, number: i32, weight: usize) {
        if weight > 0 && self.numbers.is_under_way(number) {
            let mut waiting = self.waiting.lock();
            waiting.weights.push_back((number, weight));
            self.weight.fetch_add(weight, Ordering::Relaxed);
        }
    }

    /// Whether a transaction with this number may be the write of a client here.
    pub(super) fn may_have_asked(&self, number: i32) -> bool {
        self.numbers.is_ours(number) || makes(Mistake::NumbersOfClients)
    }

    /// A transaction with this number is applied. The leader is done with earlier writes as well.
    pub(super) fn delivered(&self, number: i32) {
        if !self.numbers.is_under_way(number) {
            return;
        }
        self.numbers.done.store(number, Ordering::Relaxed);
        if self.weight.load(Ordering::Relaxed) == 0 {
            return;
        }
        let weights = &mut self.waiting.lock().weights;
        while let Some(&(oldest, weight)) = weights.front()
            && Numbers::is_up_to(oldest, number)
        {
            weights.pop_front();
            self.weight.fetch_sub(weight, Ordering::Relaxed);
        }
    }

    /// Sends all requests that were queued.
    pub(super) fn flush(&self) {
        if let Some(forward) = self.forward.get() {
            forward.flush();
        }
    }

    /// Something of so many bytes waits for the leader as long as this is held.
    pub(super) fn is_under_way(&self, bytes: usize) -> Forwarded {
        Forwarded::new(&self.writes, bytes)
    }

    pub(in crate::pipeline) fn outstanding(&self) -> usize {
        self.writes.requests.load(Ordering::Relaxed)
    }

    pub(in crate::pipeline) fn outstanding_bytes(&self) -> usize {
        self.writes.bytes.load(Ordering::Relaxed) + self.weight.load(Ordering::Relaxed)
    }

    pub(super) fn open_session(&self, client: &Arc<Client>, session: SessionId, timeout_ms: i32) {
        let mut waiting = self.waiting.lock();
        waiting.opening.insert(session, client.clone());
        drop(waiting);
        let body = timeout_ms.to_be_bytes();
        self.request(session, 0, OpCode::CREATE_SESSION, &body, &[]);
    }

    /// Whose handshake this session was created for; none if it was a local one until now.
    pub(super) fn opened(&self, session: SessionId) -> Option<Arc<Client>> {
        self.waiting.lock().opening.remove(&session)
    }

    pub(super) fn resume_session(&self, client: &Arc<Client>, session: SessionId, timeout_ms: i32) {
        self.revalidate(Asker::Client(client.clone()), session, timeout_ms, || {
            if let Some(forward) = self.forward.get() {
                forward.revalidate(session, timeout_ms);
            }
        });
    }

    /// Asks the leader about the session of an observer's client.
    pub fn revalidate_for_observer(
        &self,
        link: LinkId,
        id: SessionId,
        timeout_ms: i32,
        pass_on: impl FnOnce(),
    ) {
        self.revalidate(Asker::Observer(link), id, timeout_ms, pass_on);
    }

    /// The lock keeps the order here that of the way to the leader.
    fn revalidate(&self, asker: Asker, id: SessionId, timeout_ms: i32, ask: impl FnOnce()) {
        let question = Question {
            asker,
            timeout_ms,
            has_ended: false,
        };
        let mut waiting = self.waiting.lock();
        waiting.resuming.entry(id).or_default().push_back(question);
        ask();
    }

    /// The end of this session is applied. That may overtake the leader's answer that it is valid.
    pub(super) fn session_ended(&self, id: SessionId) {
        let mut waiting = self.waiting.lock();
        for question in waiting.resuming.get_mut(&id).into_iter().flatten() {
            question.has_ended = true;
        }
    }

    /// The oldest question about this session.
    pub(super) fn revalidated(&self, id: SessionId) -> Option<Question> {
        let mut waiting = self.waiting.lock();
        let asked = waiting.resuming.get_mut(&id)?;
        let question = asked.pop_front();
        if asked.is_empty() {
            waiting.resuming.remove(&id);
        }
        question
    }

    pub(super) fn sync(&self, client: &Arc<Client>, session: SessionId, xid: i32, body: &[u8]) {
        let under_way = self.is_under_way(body.len());
        self.sync_for(Asker::Client(client.clone()), Some(under_way), || {
            self.request(session, xid, OpCode::SYNC, body, &[]);
        });
    }

    /// Passes an observer's sync on.
    pub fn sync_for_observer(&self, link: LinkId, pass_on: impl FnOnce()) {
        self.sync_for(Asker::Observer(link), None, pass_on);
    }

    /// The lock keeps the order here that of the way to the leader.
    fn sync_for(&self, asker: Asker, under_way: Option<Forwarded>, ask: impl FnOnce()) {
        let mut waiting = self.waiting.lock();
        waiting.syncing.push_back((asker, under_way));
        ask();
    }

    /// On a leader, whose quorum has to be asked: `last` was made before.
    pub(super) fn sync_here(&self, client: &Arc<Client>, last: Zxid) {
        let mut waiting = self.waiting.lock();
        waiting
            .syncing
            .push_back((Asker::Client(client.clone()), None));
        waiting.asking.push(last);
    }

    /// Of each sync that a leader's own clients ask for, what was made before it. For the quorum, which has to know of them
    /// before anything is proposed that was made behind them.
    pub fn take_syncs(&self) -> Vec<Zxid> {
        std::mem::take(&mut self.waiting.lock().asking)
    }

    /// The leader's answer to the oldest sync. Gives back the observer that it is for, if it is for one. For a client
    /// [`super::Pipeline::synced`] follows.
    pub fn sync_answered(&self) -> Option<LinkId> {
        let mut waiting = self.waiting.lock();
        match waiting.syncing.pop_front()?.0 {
            Asker::Client(client) => waiting.synced.push_back(client),
            Asker::Observer(link) => return Some(link),
        }
        None
    }

    /// The client with the oldest answered sync.
    pub(super) fn next_synced(&self) -> Option<Arc<Client>> {
        self.waiting.lock().synced.pop_front()
    }

    /// The leader is told of it with the next answer to a ping.
    pub(super) fn touched(&self, session: &Arc<Session>) {
        if session.mark_touched() {
            self.waiting.lock().touched.push(session.clone());
        }
    }

    /// The sessions to list in the answer to the leader's ping.
    pub fn take_touched(&self) -> Vec<(SessionId, i32)> {
        let touched = std::mem::take(&mut self.waiting.lock().touched);
        touched
            .iter()
            .filter(|_| !makes(Mistake::TouchesLost))
            .map(|session| {
                session.clear_touched();
                (session.id, session.timeout_ms())
            })
            .collect()
    }
}
