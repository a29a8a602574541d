//! Takes requests from a connection's input and hands them to the stages. Corresponds to Java's
//! `ZooKeeperServer.processPacket`.
//!
//! Everything here runs on the connection's task, in a [`batch`] that holds the tree's read lock and the connection's
//! state. [`frames`] splits the input and asks flow control whether the next request may run. [`routing`] serves a read
//! at once or queues it, and sends a write to prep or to the leader.

pub(crate) mod batch;
pub(crate) mod frames;
pub(crate) mod handshake;
mod identity;
pub(crate) mod local;
mod oversized;
pub(crate) mod pending;
mod routing;
