//! The few hooks through which the simulator observes a server. Without the feature `testing` they
//! compile to nothing.

use std::any::Any;
use std::fmt::Display;
use std::time::Duration;

use crate::ids::Zxid;

/// The simulator's side of the functions in this module.
pub trait Simulator: Sync {
    fn on_start(&self, handles: &dyn Any);
    fn on_apply(&self, after: Zxid, txn: &[u8]);
    fn on_exit(&self, why: &dyn Display);
    fn scaled(&self, size: usize) -> usize;
    fn scaled_tree(&self, bytes: usize) -> usize;
    fn shares_process(&self) -> bool;
    fn allow_preemption(&self, point: PreemptionPoint);
    fn feigns_contention(&self) -> bool;
    fn charge(&self, time: Duration);
    fn reached(&self, name: &'static str);
}

#[cfg(any(test, feature = "testing"))]
static SIMULATOR: std::sync::OnceLock<&dyn Simulator> = std::sync::OnceLock::new();

/// Connects the hooks of this process to a simulator.
#[cfg(any(test, feature = "testing"))]
pub fn register(simulator: &'static dyn Simulator) {
    SIMULATOR.get_or_init(|| simulator);
}

#[cfg(any(test, feature = "testing"))]
#[inline]
fn simulator() -> Option<&'static dyn Simulator> {
    SIMULATOR.get().copied()
}

#[cfg(not(any(test, feature = "testing")))]
#[inline]
fn simulator() -> Option<&'static dyn Simulator> {
    None
}

/// Tells the simulator that the server has loaded its data and created this pipeline.
#[inline]
pub fn on_start(handles: &dyn Any) {
    if let Some(simulator) = simulator() {
        simulator.on_start(handles);
    }
}

/// Tells the simulator that the server is about to apply a transaction to a tree that is at the
/// zxid `after`.
#[inline]
pub fn on_apply(after: Zxid, txn: &[u8]) {
    if let Some(simulator) = simulator() {
        simulator.on_apply(after, txn);
    }
}

/// Tells the simulator that the server is about to exit the process.
#[inline]
pub fn on_exit(why: &dyn Display) {
    if let Some(simulator) = simulator() {
        simulator.on_exit(why);
    }
}

/// A size or count that some simulations scale down, so that a little data fills buffers, files and
/// snapshots.
#[inline]
pub fn scaled(size: usize) -> usize {
    simulator().map_or(size, |simulator| simulator.scaled(size))
}

/// Like [`scaled`], for the size of a whole tree. A simulated tree has only a few KiB.
#[inline]
pub fn scaled_tree(bytes: usize) -> usize {
    simulator().map_or(bytes, |simulator| simulator.scaled_tree(bytes))
}

/// Whether other servers run in this process. If so, the server must not change process-wide memory
/// or priorities.
#[inline]
pub fn shares_process() -> bool {
    simulator().is_some_and(Simulator::shares_process)
}

/// Where tests and the simulator can switch to another thread.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum PreemptionPoint {
    BeforeLock,
    AfterUnlock,
    BeforeAtomic,
}

/// Lets the simulator run another thread first.
#[inline]
pub fn allow_preemption(point: PreemptionPoint) {
    if let Some(simulator) = simulator() {
        simulator.allow_preemption(point);
    }
}

/// Whether an attempt to take a lock fails, as if another thread held that lock.
#[cfg(any(test, feature = "testing"))]
pub(crate) fn feigns_contention() -> bool {
    simulator().is_some_and(Simulator::feigns_contention)
}

/// Charges the calling thread simulated time for work of this estimated duration. Computation takes
/// no simulated time by itself, so without these calls no time slice would ever end. Locks may be
/// held.
#[inline]
pub fn charge(time: impl FnOnce() -> Duration) {
    if let Some(simulator) = simulator() {
        simulator.charge(time());
    }
}

/// Reports that the server has taken a rare branch. The simulator counts these by name, to show
/// what its seeds cover.
#[inline]
pub fn reached(name: &'static str) {
    if let Some(simulator) = simulator() {
        simulator.reached(name);
    }
}
