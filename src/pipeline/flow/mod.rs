//! Flow control.

pub mod admission;
pub mod buffer_budget;
pub mod connection_throttle;
pub mod entry;
pub mod pauses;
pub mod poll_watermark;
pub mod wait_queue;
