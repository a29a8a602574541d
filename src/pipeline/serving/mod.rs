//! Clients are served: their connections and sessions, reads, what becomes of writes before and after the journal, watches, and
//! who is held up when there is too much. Answers to `ZooKeeperServer`, `FinalRequestProcessor` and `NIOServerCnxn`.
//!
//! Locks: the tree, then one connection's state, then all connections or the journal's queue. Nobody holds the states of two
//! connections at once.

pub mod admission;
pub mod audit;
pub mod client;
pub mod client_stats;
pub mod connection_throttle;
pub mod connections;
mod ear;
mod entry;
mod events;
pub(super) mod finalize;
pub(super) mod frames;
mod handshake;
pub mod hot_paths;
mod housekeeping;
mod identity;
pub(super) mod kept;
mod learner;
pub mod line;
mod local;
pub mod long_nodes;
pub mod outbox;
mod remote;
mod reply;
mod role;
mod routing;
pub mod sasl;
mod too_long;
pub mod upstream;
pub mod visitors;
