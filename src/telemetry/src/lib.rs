//! Records what a server does, for its operator.

pub mod alarms;
pub mod client_log;
pub mod events;
pub mod logging;
pub mod metrics;
pub mod process;
pub mod prometheus;
pub mod slow_log;
