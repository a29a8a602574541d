//! Wait queues for expensive work, which let cheap requests go first.
//!
//! Large writes wait in one server-wide queue while too many bytes are outstanding. A busy server still accepts one
//! request per connection, so that every client makes progress, but that is too much if many connections each have a
//! large write. Such a write stays in its connection's receive buffer until it reaches the head of the queue.
//!
//! Each I/O thread also has a queue. After slow requests, the thread polls its sockets before starting another
//! potentially slow request. So other requests wait for one slow request, not for one per connection. A large write at
//! the head of the server-wide queue bypasses the thread's queue. If that write is slow, the next one waits for the
//! poll too.
//!
//! Not every slow request can be predicted, so requests of any kind are charged if they turn out to be slow. If that
//! happens to a connection twice in a row, its next requests join the queue.
//!
//! Closed connections with many watches have a third queue, [`CleanupQueue`].

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use datatree::ops::{self, Read, Route};
use datatree::tree::Tree;
use proto::client::RequestHeader;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::Pipeline;
use crate::connection::client::{Phase, State};
use crate::intake::frames::HELD_MAX;
use crate::prep::GROUP_BYTES_MAX;
use crate::role::Role;

/// A write that weighs at most this never waits in the queue.
const SHORT_BYTES_MAX: usize = 16 << 10;
/// The head of the queue polls for capacity at this interval, so that applying a transaction need not wake any task.
const LOOK_PAUSE: Duration = Duration::from_millis(2);
/// Requests that finish within this time are not charged to their thread. That includes most multis.
const QUICK_MAX: Duration = Duration::from_micros(200);
/// Beyond that, ordinary requests count as slow if they take longer than this per byte.
const BYTE_TIME_MAX: Duration = Duration::from_nanos(100);
/// Building an uncached child list of this size takes about [`QUICK_MAX`].
const NEW_LIST_BYTES_MAX: usize = 64 << 10;
/// Total watch memory of the closed connections that are cleaned up at the same time.
const LEAVING_BYTES_MAX: usize = 1 << 20;

/// A FIFO queue. The head holds the only permit.
pub struct WaitQueue(Arc<Semaphore>);

impl Default for WaitQueue {
    fn default() -> WaitQueue {
        WaitQueue(Arc::new(Semaphore::new(1)))
    }
}

impl WaitQueue {
    pub fn is_taken(&self) -> bool {
        self.0.available_permits() == 0
    }

    /// `None` if the queue is occupied.
    pub fn try_join(&self) -> Option<QueuePermit> {
        let permit = self.0.clone().try_acquire_owned().ok()?;
        Some(QueuePermit(Some(permit)))
    }

    pub async fn join(&self) -> QueuePermit {
        QueuePermit(self.0.clone().acquire_owned().await.ok())
    }
}

/// A thread's queue for cleaning up closed connections with many watches. One permit per byte of watch memory.
pub struct CleanupQueue(Arc<Semaphore>);

impl Default for CleanupQueue {
    fn default() -> CleanupQueue {
        CleanupQueue(Arc::new(Semaphore::new(LEAVING_BYTES_MAX)))
    }
}

impl CleanupQueue {
    /// Several connections proceed together if their watches fit within the limit.
    pub async fn join(&self, watch_bytes: usize) -> QueuePermit {
        let permits = watch_bytes.min(LEAVING_BYTES_MAX) as u32;
        QueuePermit(self.0.clone().acquire_many_owned(permits).await.ok())
    }
}

/// Microseconds that a thread has spent on potentially slow requests. Only that thread updates the value.
#[derive(Default)]
pub(crate) struct Spent(AtomicU64);

impl Spent {
    /// Returns true, and resets the total, if the thread must poll its sockets now.
    pub fn add(&self, time: Duration) -> bool {
        if time <= QUICK_MAX {
            return false;
        }
        let sum = time + Duration::from_micros(self.0.load(Ordering::Relaxed));
        let is_enough = sum > HELD_MAX;
        let kept = if is_enough { Duration::ZERO } else { sum };
        self.0.store(kept.as_micros() as u64, Ordering::Relaxed);
        is_enough
    }
}

/// Whether requests of this total size took much longer than usual.
pub(crate) fn are_slow(time: Duration, bytes: usize) -> bool {
    time > QUICK_MAX && time - QUICK_MAX > BYTE_TIME_MAX * bytes as u32
}

/// Whether this request must wait in its thread's queue.
#[cold]
pub(crate) fn may_take_long(tree: &Tree, state: &State, mut frame: &[u8]) -> bool {
    let header = jute::read::<RequestHeader>(&mut frame);
    let is_long = |route| match route {
        Route::Read(op) => {
            ops::estimate_response_bytes(tree, op, frame, &state.ids) >= ops::LONG_READ_BYTES
                || ops::new_list_bytes(tree, op, frame) > NEW_LIST_BYTES_MAX
        }
        Route::Write(op) => ops::Forwarding::of(op, frame, &state.ids).weight > SHORT_BYTES_MAX,
        Route::Identity | Route::Refused => false,
    };
    state.phase == Phase::Established
        && header.is_ok_and(|header| {
            let route = ops::route(header.op);
            route.may_take_long() || is_long(route)
        })
}

/// The wait state of a connection's next request.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum QueuePosition {
    No,
    Waits,
    /// At the head of its thread's queue.
    HasThread,
    HasTurn,
}

/// The rest of the queue waits until this is dropped.
pub struct QueuePermit(#[expect(dead_code)] Option<OwnedSemaphorePermit>);

/// A position in the queue. A connection that stops polling this future must drop it.
pub type PendingPermit = Pin<Box<dyn Future<Output = QueuePermit> + Send>>;

impl Pipeline {
    /// Whether a large write arriving now has to wait.
    pub(crate) fn has_line(&self) -> bool {
        self.line.is_taken() || self.lacks_space()
    }

    fn lacks_space(&self) -> bool {
        // Small writes bypass the queue, so they must not use up a learner's capacity for large ones.
        let short = || self.forwarder.outstanding() * SHORT_BYTES_MAX;
        self.has_txn_backlog()
            || self.has_forward_backlog()
                && self.forwarder.outstanding_bytes() > GROUP_BYTES_MAX + short()
    }

    /// Whether this request must wait in the large-write queue.
    #[cold]
    pub(crate) fn has_to_wait(&self, state: &State, mut frame: &[u8]) -> bool {
        if state.phase != Phase::Established || state.queue_position == QueuePosition::HasTurn {
            return false;
        }
        let Ok(header) = jute::read::<RequestHeader>(&mut frame) else {
            return false;
        };
        let is_learning = self.role() == Role::Learner;
        let weight = match ops::route(header.op) {
            Route::Write(op) => {
                let sent_along = state.ids.iter().filter(|_| is_learning);
                let ids: usize = sent_along.map(|id| id.scheme.len() + id.id.len()).sum();
                ids + ops::Forwarding::of(op, frame, &state.ids).weight
            }
            Route::Read(Read::Sync) if is_learning => 0,
            _ => return false,
        };
        frame.len() + weight > SHORT_BYTES_MAX
    }

    pub fn join_write_queue(self: Arc<Self>) -> PendingPermit {
        Box::pin(async move {
            let turn = self.line.join().await;
            // Learners and small writes could use up the capacity indefinitely. In that case, admit one large write at
            // a time.
            let before = self.prep.prepared();
            while self.lacks_space() && before.is_none_or(|last| self.tree().last_zxid() < last) {
                tokio::time::sleep(LOOK_PAUSE).await;
            }
            turn
        })
    }
}
