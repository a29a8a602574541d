//! The few places where the simulator looks into a server. In all other builds these functions do nothing.

#[cfg(any(test, feature = "sim"))]
pub use crate::sim::real::hooks::{applies, exits, scaled, shares_process, started};
#[cfg(not(any(test, feature = "sim")))]
pub use none::{applies, exits, scaled, shares_process, started};

#[cfg(not(any(test, feature = "sim")))]
mod none {
    use crate::ids::Zxid;

    /// The server has read its data, and made this pipeline.
    pub fn started<P>(_pipeline: &P) {}

    /// The server is about to apply a transaction to a tree that is at the zxid `after`.
    #[inline]
    pub fn applies(_after: Zxid, _txn: &[u8]) {}

    /// The server is about to end its process.
    pub fn exits(_why: &dyn std::fmt::Display) {}

    /// A size or count that some simulations shrink, so that little data fills buffers, files and snapshots.
    #[inline]
    pub const fn scaled(size: usize) -> usize {
        size
    }

    /// Whether other servers run in this process. Then a server leaves the process's memory and priorities alone.
    pub const fn shares_process() -> bool {
        false
    }
}
