//! Flow control.

pub mod buffer_budget;
pub mod connection_throttle;
pub mod entry;
pub mod pauses;
pub mod poll_watermark;
pub mod throttle;
pub mod wait_queue;
