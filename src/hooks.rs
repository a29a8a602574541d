//! The few hooks through which the simulator observes a server. They are no-ops in all other builds.

#[cfg(any(test, feature = "sim"))]
pub use crate::sim::real::hooks::{applies, exits, scaled, shares_process, started};
#[cfg(not(any(test, feature = "sim")))]
pub use none::{applies, exits, scaled, shares_process, started};

#[cfg(not(any(test, feature = "sim")))]
mod none {
    use crate::ids::Zxid;

    /// The server has loaded its data and created this pipeline.
    pub fn started<P>(_pipeline: &P) {}

    /// The server is about to apply a transaction to a tree that is at the zxid `after`.
    #[inline]
    pub fn applies(_after: Zxid, _txn: &[u8]) {}

    /// The server is about to exit the process.
    pub fn exits(_why: &dyn std::fmt::Display) {}

    /// A size or count that some simulations scale down, so that a little data fills buffers, files and snapshots.
    #[inline]
    pub const fn scaled(size: usize) -> usize {
        size
    }

    /// Whether other servers run in this process. If so, the server must not change process-wide memory or priorities.
    pub const fn shares_process() -> bool {
        false
    }
}
