//! The lines in which costly work waits, so that other requests pass it.
//!
//! Long writes wait in one line while too many bytes are under way.
//! A busy server still takes one request of each connection, so that every client goes on. That is too much if many
//! connections have a long write each. Such a write stays in its connection's input, and waits for its turn.
//!
//! Each thread has a line as well. After requests that took long it looks at its sockets, before it begins another request
//! that may take long. So other requests wait for one of those, and not for one of each connection. A long write that
//! has its turn passes the line of its thread. If it takes long, the next one waits for that look as well.
//!
//! Not all that takes long can be told beforehand. So requests of any kind count if they turn out to be slow. If that
//! happens to a connection twice in a row, its next requests join the line.
//!
//! Ended connections with many watches have a third line, [`Leaving`].

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::client::{Phase, State};
use super::frames::HELD_MAX;
use crate::ops::{self, Read, Route};
use crate::pipeline::Pipeline;
use crate::pipeline::journal::{GROUP_BYTES_MAX, Role};
use crate::proto::client::RequestHeader;
use crate::tree::Tree;

/// A write that weighs no more than this never waits in the line.
const SHORT_BYTES_MAX: usize = 16 << 10;
/// The first in the line looks for room this often, so applying a transaction has to wake nobody.
const LOOK_PAUSE: Duration = Duration::from_millis(2);
/// Requests that are done within this time do not count for the line of their thread. Most multis are.
const QUICK_MAX: Duration = Duration::from_micros(200);
/// Beyond that, requests of other kinds count if they take longer than this for each of their bytes.
const BYTE_TIME_MAX: Duration = Duration::from_nanos(100);
/// A list of children that is not cached takes about [`QUICK_MAX`] at this length.
const NEW_LIST_BYTES_MAX: usize = 64 << 10;
/// The memory for the watches of all ended connections that have their turn together.
const LEAVING_BYTES_MAX: usize = 1 << 20;

/// The first in the line has the only permit.
pub struct Line(Arc<Semaphore>);

impl Default for Line {
    fn default() -> Line {
        Line(Arc::new(Semaphore::new(1)))
    }
}

impl Line {
    pub fn is_taken(&self) -> bool {
        self.0.available_permits() == 0
    }

    /// `None` if the line is taken.
    pub fn try_join(&self) -> Option<Turn> {
        let permit = self.0.clone().try_acquire_owned().ok()?;
        Some(Turn(Some(permit)))
    }

    pub async fn join(&self) -> Turn {
        Turn(self.0.clone().acquire_owned().await.ok())
    }
}

/// The line of a thread for ended connections that watch much. Each permit stands for a byte of their watches.
pub struct Leaving(Arc<Semaphore>);

impl Default for Leaving {
    fn default() -> Leaving {
        Leaving(Arc::new(Semaphore::new(LEAVING_BYTES_MAX)))
    }
}

impl Leaving {
    /// Connections have their turn together if their watches are few enough.
    pub async fn join(&self, watch_bytes: usize) -> Turn {
        let permits = watch_bytes.min(LEAVING_BYTES_MAX) as u32;
        Turn(self.0.clone().acquire_many_owned(permits).await.ok())
    }
}

/// Microseconds that a thread has spent on requests that may take long. Only that thread counts them.
#[derive(Default)]
pub(super) struct Spent(AtomicU64);

impl Spent {
    /// True if the thread has to look at its sockets now. Then the count begins anew.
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

/// Whether requests of this length took much longer than ordinary ones.
pub(super) fn are_slow(time: Duration, bytes: usize) -> bool {
    time > QUICK_MAX && time - QUICK_MAX > BYTE_TIME_MAX * bytes as u32
}

/// Whether this request may not pass the line of its thread.
#[cold]
pub(super) fn may_take_long(tree: &Tree, state: &State, mut frame: &[u8]) -> bool {
    let header = jute::read::<RequestHeader>(&mut frame);
    let is_long = |route| match route {
        Route::Read(op) => {
            ops::answer_bytes(tree, op, frame, &state.ids) >= ops::LONG_READ_BYTES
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

/// Where a connection's next request stands.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum InLine {
    No,
    Waits,
    /// It is the first in the line of its thread.
    HasThread,
    HasTurn,
}

/// The rest of the line waits until this is dropped.
pub struct Turn(#[expect(dead_code)] Option<OwnedSemaphorePermit>);

/// A place in the line. A connection that stops polling it has to drop it.
pub type AwaitedTurn = Pin<Box<dyn Future<Output = Turn> + Send>>;

impl Pipeline {
    /// Whether a long write that comes now has to wait.
    pub(super) fn has_line(&self) -> bool {
        self.line.is_taken() || self.lacks_room()
    }

    fn lacks_room(&self) -> bool {
        // Short writes pass the line, so they must not use up a learner's room.
        let short = || self.upstream.outstanding() * SHORT_BYTES_MAX;
        self.has_made_too_much()
            || self.asks_too_much() && self.upstream.outstanding_bytes() > GROUP_BYTES_MAX + short()
    }

    /// Whether this request may not pass the line.
    #[cold]
    pub(super) fn has_to_wait(&self, state: &State, mut frame: &[u8]) -> bool {
        if state.phase != Phase::Established || state.in_line == InLine::HasTurn {
            return false;
        }
        let Ok(header) = jute::read::<RequestHeader>(&mut frame) else {
            return false;
        };
        let is_learning = self.role() == Role::Learning;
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

    pub fn join_line(self: Arc<Self>) -> AwaitedTurn {
        Box::pin(async move {
            let turn = self.line.join().await;
            // Learners and short writes may use up the room for ever. Then one long write is under way at a time.
            let before = self.journal.prepared();
            while self.lacks_room() && before.is_none_or(|last| self.tree().last_zxid() < last) {
                tokio::time::sleep(LOOK_PAUSE).await;
            }
            turn
        })
    }
}
