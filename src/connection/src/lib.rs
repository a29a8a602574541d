//! Client connections without their sockets: what each has queued and has yet to send, and when its
//! next request may run. Corresponds to Java's `NIOServerCnxn`.
//!
//! [`Connections`] is the table of all connections, with their watches and the limits that they
//! share. A [`client::Client`] is one connection. Its [`request_queue`] keeps the responses in
//! request order, and its [`send_buffer`] holds them until the socket takes them. [`flow`] explains
//! why neither can grow without bound.
//!
//! This crate knows no stage: it does not execute a request. [`base::locks::Rank`] gives the lock
//! order.

#![forbid(unsafe_code)]

pub mod client;
pub mod client_log;
pub mod client_stats;
mod connections;
pub mod drain;
pub mod events;
pub mod flow;
pub mod handshake;
pub mod job;
pub mod outbox;
pub mod reply;
pub mod request_path;
pub mod request_queue;
pub mod sasl;
mod segments;
pub mod send_buffer;
mod sink;
pub mod waits;
mod watchers;
pub mod welcome;
pub mod xid64;

pub use connections::Connections;
pub use segments::free_spare_buffer;
pub use watchers::Watchers;
