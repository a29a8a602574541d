//! Wire and disk records, as in the schema: the schema's fields in the schema's order, and text and
//! data borrowed from the input. Zxids, epochs and ids have their types from `base::ids`, and times
//! are raw integers. Other modules decide what the values mean.
//!
//! Corresponds to Java's `zookeeper.jute`. A field named `type` there is `op` here if it holds an
//! operation, and `kind` otherwise.
//!
//! A vector is an `Option<Vec<_>>` if null and empty behave differently, and a `Vec<_>` otherwise.

#![forbid(unsafe_code)]
#![deny(clippy::disallowed_methods)]

pub mod additions;
pub mod client;
mod codes;
mod data;
pub mod election;
pub mod four_letter;
pub mod membership;
pub mod quorum;
pub mod txn;

pub use codes::{ErrorCode, EventType, KeeperState, OpCode};
pub use data::{Acl, ClientInfo, Id, Stat, StatPersisted};
pub use jute::{Buffer, Text, Trailing};

/// A transaction. The bytes are the same on the wire and in the log: header, record, digest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Txn {
    pub zxid: base::ids::Zxid,
    pub bytes: bytes::Bytes,
}
