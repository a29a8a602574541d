//! Records what a server does, for its operator. This crate knows neither connections nor the
//! stages of a request.
//!
//! | Module | Records | Read through |
//! |---|---|---|
//! | [`logging`], [`audit`] | lines of text | standard error, or a file |
//! | [`metrics`], [`stats`], [`process`] | counters, latencies, resource usage | `mntr`, `srvr`, [`prometheus`] |
//! | [`alarms`] | conditions that need an operator | `status`, the dashboard, the log, the metrics |
//! | [`events`] | pauses, elections and changes of alarms | `events`, `slow`, `session`, the dashboard |
//! | [`client_log`] | who had each session, and how connections and sessions ended | `session`, `history` |
//! | [`slow_log`] | slow requests, and what they waited for | `slow` |
//! | [`hot_paths`] | the busiest paths, by sampling | `top` |
//!
//! The module that detects a condition raises its alarm, and the server's housekeeping polls the
//! rest. An alarm that all members may share never fails `/ready`.

pub mod alarms;
pub mod audit;
pub mod client_log;
pub mod events;
pub mod hot_paths;
pub mod line_file;
pub mod logging;
pub mod metrics;
pub mod process;
pub mod prometheus;
pub mod slow_log;
pub mod stats;
