//! Finds the members of an ensemble, and judges the ensemble's health by their reports. The tools
//! and the dashboard share this code, which knows no network: the tools ask on the client port, and
//! the dashboard on the election port.

mod directory;
pub mod protections;
pub mod restarts;
pub mod session_keys;
pub mod survey;
pub mod verdict;

use std::{fmt, thread};

pub use directory::is_loopback;
use proto::membership::HostText;

/// A client port.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Address {
    pub host: String,
    pub port: u16,
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", HostText(&self.host), self.port)
    }
}

/// Runs `work` for each item on a thread of its own, so that slow members do not add up. Keeps the
/// order.
pub fn in_parallel<T: Send, R: Send>(
    items: impl IntoIterator<Item = T>,
    work: impl Fn(T) -> R + Sync,
) -> Vec<R> {
    thread::scope(|scope| {
        let work = &work;
        let spawn = |item| scope.spawn(move || work(item));
        let threads: Vec<_> = items.into_iter().map(spawn).collect();
        let results = threads.into_iter().map(|thread| thread.join());
        results
            .map(|result| result.unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
            .collect()
    })
}
