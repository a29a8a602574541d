//! A client's connection: framing, handshake, authentication, the request queue and the send buffer.
//! Corresponds to Java's `NIOServerCnxn`, without the socket.
//!
//! The crate's documentation gives the lock order.

pub mod client;
pub mod client_stats;
pub mod connections;
pub(crate) mod events;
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
pub(crate) mod welcome;
