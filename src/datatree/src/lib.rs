//! The data model: znodes, sessions, ACLs, and the operations on them. Synchronous and
//! deterministic: no sockets, no disk, and time is an argument. Corresponds to Java's `DataTree`
//! and `SessionTracker`.

pub mod access;
pub mod auth;
pub mod ops;
pub mod session;
pub mod tree;
