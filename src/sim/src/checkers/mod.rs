//! The invariants of every run, one file per property. Checkers observe what the simulated servers
//! and clients did, and know nothing of their internals. Each returns the first violation.

pub mod configs;
pub mod delivery;
pub mod digest;
pub mod durability;
pub mod effects;
pub mod ephemerals;
pub mod foreign;
pub mod forks;
pub mod holders;
pub mod leadership;
pub mod leases;
pub mod linearizability;
pub mod liveness;
pub mod logs;
pub mod reads;
pub mod requests;
pub mod session_order;
pub mod votes;
pub mod watches;

use std::fmt;

/// A violated invariant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    pub checker: &'static str,
    pub what: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.checker, self.what)
    }
}

pub type Verdict = Result<(), Violation>;

pub fn violated(checker: &'static str, what: String) -> Verdict {
    Err(Violation { checker, what })
}
