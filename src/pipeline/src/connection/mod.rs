//! The state of client connections: session, identities, the request queue and the send buffer.
//! Corresponds to Java's `NIOServerCnxn`, without the socket.
//!
//! [`base::locks::Rank`] gives the lock order.

pub mod client;
pub(crate) mod client_stats;
pub(crate) mod connections;
pub(crate) mod events;
pub mod outbox;
pub(crate) mod reply;
pub(crate) mod request_queue;
mod segments;
pub(crate) mod send_buffer;
mod sink;
pub(crate) mod welcome;
pub(crate) mod xid64;
