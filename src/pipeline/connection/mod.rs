//! A client's connection: framing, handshake, authentication, the request queue and the send buffer.
//! Corresponds to Java's `NIOServerCnxn`, without the socket.
//!
//! Lock order: the tree, then one connection's state, then the connection table or prep's queue. No thread holds the
//! states of two connections at once.

pub mod client;
pub mod client_log;
pub mod client_stats;
pub mod connections;
pub mod frames;
pub mod handshake;
pub mod identity;
pub mod local;
pub mod outbox;
pub mod oversized;
pub mod reply;
pub mod routing;
pub mod sasl;
mod segments;
pub mod send_buffer;
