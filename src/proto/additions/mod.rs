//! Everything that Ferrokeeper adds to ZooKeeper's wire protocol.

pub mod admin;
pub mod drain;
pub mod hand_over;
pub mod identity;
pub mod lease;
pub mod reads;
pub mod tree_check;
