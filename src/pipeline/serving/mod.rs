//! Client handling: connections, sessions, reads, writes before and after the journal, watches, and backpressure.
//! Corresponds to Java's `ZooKeeperServer`, `FinalRequestProcessor` and `NIOServerCnxn`.
//!
//! Lock order: the tree, then one connection's state, then the connection table or the journal's queue. No thread holds
//! the states of two connections at once.

pub mod admission;
pub mod audit;
pub mod client;
pub mod client_log;
pub mod client_stats;
pub mod connection_throttle;
pub mod connections;
mod entry;
mod events;
pub(super) mod finalize;
pub(super) mod frames;
mod handshake;
pub mod hot_paths;
mod housekeeping;
mod identity;
mod learner;
mod local;
pub mod long_nodes;
pub(super) mod memory_budget;
pub mod outbox;
mod oversized;
mod poll_watermark;
mod remote;
mod reply;
mod role;
mod routing;
pub mod sasl;
pub mod upstream;
pub mod wait_queue;
