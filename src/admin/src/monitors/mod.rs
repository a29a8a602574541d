//! The periodic measurements of this server: its memory (`memory`), the znodes that near a limit
//! (`large_nodes`), and each client's rate of requests (`recent_requests`).
//!
//! A monitor has no task. `Status` owns the monitors, and the server's housekeeping or a reader
//! advances them.

pub(crate) mod large_nodes;
pub(crate) mod memory;
pub(crate) mod recent_requests;
