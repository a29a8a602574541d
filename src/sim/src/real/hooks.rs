//! The simulator's side of `base::hooks`, and the queue through which other threads report to the
//! world.

use std::any::Any;
use std::cell::Cell;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicUsize, Ordering};
use std::time::Duration;

use base::hooks::PreemptionPoint;
use base::ids::Zxid;
use bytes::Bytes;
use checkpoint::Checkpoints;
use parking_lot::Mutex;
use pipeline::Pipeline;

use super::system::threads;

/// An event on a server's thread.
pub(super) enum Event {
    Started(Handles),
    Applies {
        after: Zxid,
        txn: Bytes,
    },
    /// The server has raised the alarm `files_lost`.
    LostFiles,
    /// The server starts from files that it takes for an earlier copy.
    RollsBack,
    Ended(End),
}

/// Why a server's process ended.
#[derive(Debug)]
pub(super) enum End {
    Killed,
    /// The operator stopped the server.
    Stopped,
    /// The server exited with an error.
    Failed(String),
}

/// The longest that one request takes: several time slices. Estimates for bulk requests are upper
/// bounds, and on a slow CPU one of them would otherwise hold the tree's lock for longer than
/// `syncLimit`.
const CHARGE_MAX: Duration = Duration::from_millis(20);

static EVENTS: Mutex<Vec<(usize, Event)>> = Mutex::new(Vec::new());
static DIVISOR: AtomicUsize = AtomicUsize::new(1);
static CPU_SLOWDOWN: AtomicU32 = AtomicU32::new(1);
static REACHED: Mutex<BTreeSet<&'static str>> = Mutex::new(BTreeSet::new());

/// The events since the last call, each with its server.
pub(super) fn take_events() -> Vec<(usize, Event)> {
    std::mem::take(&mut EVENTS.lock())
}

fn report(event: impl FnOnce() -> Event) {
    if let Some(server) = threads::server() {
        EVENTS.lock().push((server, event()));
    }
}

/// Ends the process of the calling thread's server. Returns only if the caller is not a server
/// thread.
pub(super) fn end_process(end: End) {
    if let Some(server) = threads::server() {
        report(|| Event::Ended(end));
        threads::kill(server);
    }
}

/// Kills a server from a side workload's thread.
pub(super) fn kill(server: usize) {
    EVENTS.lock().push((server, Event::Ended(End::Killed)));
    threads::kill(server);
}

/// Sets the divisor of [`base::hooks::scaled`].
pub(super) fn shrink_by(divisor: usize) {
    DIVISOR.store(divisor, Ordering::Relaxed);
}

/// Sets the factor of [`base::hooks::charge`].
pub(super) fn slow_down_by(factor: u32) {
    CPU_SLOWDOWN.store(factor, Ordering::Relaxed);
}

/// The names that servers have passed to [`base::hooks::reached`].
pub(super) fn reached() -> BTreeSet<&'static str> {
    REACHED.lock().clone()
}

/// The hooks of real servers.
pub(super) struct Hooks;

impl base::hooks::Simulator for Hooks {
    fn on_start(&self, handles: &dyn Any) {
        let handles = handles.downcast_ref::<Handles>();
        report(|| Event::Started(handles.expect("the server passes its handles").clone()));
    }

    fn on_apply(&self, after: Zxid, txn: &[u8]) {
        report(|| Event::Applies {
            after,
            txn: Bytes::copy_from_slice(txn),
        });
    }

    fn on_exit(&self, why: &dyn std::fmt::Display) {
        end_process(End::Failed(why.to_string()));
    }

    fn scaled(&self, size: usize) -> usize {
        size.div_ceil(DIVISOR.load(Ordering::Relaxed))
    }

    fn scaled_tree(&self, bytes: usize) -> usize {
        self.scaled(self.scaled(bytes))
    }

    fn shares_process(&self) -> bool {
        threads::owner().is_some()
    }

    fn allow_preemption(&self, point: PreemptionPoint) {
        threads::allow_preemption(point);
    }

    /// Every other attempt fails.
    fn feigns_contention(&self) -> bool {
        static ATTEMPTS: AtomicUsize = AtomicUsize::new(0);
        ATTEMPTS.fetch_add(1, Ordering::Relaxed) % 2 == 1
    }

    /// The thread sleeps, as if computing on a separate core while the other threads run.
    fn charge(&self, time: Duration) {
        thread_local! {
            /// The simulated clock counts microseconds, so the remainder is carried to the next
            /// charge.
            static REMAINDER_NS: Cell<u64> = const { Cell::new(0) };
        }

        if threads::server().is_some() {
            let time = time.saturating_mul(CPU_SLOWDOWN.load(Ordering::Relaxed));
            let nanos = REMAINDER_NS.get() + time.min(CHARGE_MAX).as_nanos() as u64;
            REMAINDER_NS.set(nanos % 1000);
            if nanos >= 1000 {
                threads::sleep(nanos / 1000);
            }
        }
    }

    fn reached(&self, name: &'static str) {
        match name {
            "files lost" => report(|| Event::LostFiles),
            "rollback" => report(|| Event::RollsBack),
            _ => {}
        }
        if REACHED.lock().insert(name) {
            trace!("first to reach: {name}");
        }
    }
}

/// What a server passes to the hook `on_start`.
type Handles = (Arc<Pipeline>, Arc<Checkpoints>);
