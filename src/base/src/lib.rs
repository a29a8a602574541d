//! What every other crate may use: identifiers, locks, logging, metrics, the record of events, and the simulator's
//! hooks. Knows nothing of how requests or transactions are processed.

pub mod alarms;
pub mod atomic_file;
pub mod client_log;
pub mod events;
pub mod hashing;
pub mod hooks;
pub mod ids;
pub mod injected_bug;
pub mod java_text;
pub mod locks;
pub mod logging;
pub mod memory;
pub mod metrics;
mod named_enum;
pub mod process;
pub mod prometheus;
pub mod slow_log;
pub mod time;
pub mod time_slice;
pub mod timestamp;
pub mod version;

#[cfg(any(test, feature = "testing"))]
mod testing;
#[cfg(any(test, feature = "testing"))]
pub use testing::{child_process, interleave, rng};
