//! Flow control.

pub mod admission;
pub mod connection_throttle;
pub mod entry;
pub mod memory_budget;
pub mod pauses;
pub mod poll_watermark;
pub mod wait_queue;
