//! The simulator's side of `crate::hooks`, and the queue through which other threads report to the world.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use parking_lot::Mutex;

use super::system::threads;
use crate::ids::Zxid;
use crate::pipeline::Pipeline;

/// An event on a server's thread.
pub(super) enum Event {
    Started(Arc<Pipeline>),
    Applies { after: Zxid, txn: Bytes },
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

static EVENTS: Mutex<Vec<(usize, Event)>> = Mutex::new(Vec::new());
static DIVISOR: AtomicUsize = AtomicUsize::new(1);

/// The events since the last call, each with its server.
pub(super) fn take_events() -> Vec<(usize, Event)> {
    std::mem::take(&mut EVENTS.lock())
}

fn report(event: impl FnOnce() -> Event) {
    if let Some(server) = threads::server() {
        EVENTS.lock().push((server, event()));
    }
}

/// Ends the process of the calling thread's server. Returns only if the caller is not a server thread.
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

/// Sets the divisor of [`scaled`].
pub(super) fn shrink_by(divisor: usize) {
    DIVISOR.store(divisor, Ordering::Relaxed);
}

pub fn started(pipeline: &Arc<Pipeline>) {
    report(|| Event::Started(pipeline.clone()));
}

pub fn applies(after: Zxid, txn: &[u8]) {
    report(|| Event::Applies {
        after,
        txn: Bytes::copy_from_slice(txn),
    });
}

pub fn exits(why: &dyn std::fmt::Display) {
    end_process(End::Failed(why.to_string()));
}

pub fn scaled(size: usize) -> usize {
    size.div_ceil(DIVISOR.load(Ordering::Relaxed))
}

pub fn shares_process() -> bool {
    threads::owner().is_some()
}
