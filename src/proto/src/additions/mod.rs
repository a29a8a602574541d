//! Everything that Ferrokeeper adds to ZooKeeper's wire protocol. `zab/PROTOCOL.md` has the rules.
//!
//! | Where | Record | A Java server |
//! |---|---|---|
//! | TREECHECK, HANDOVER | [`tree_check`], [`hand_over`] | is sent none |
//! | EARLYCOMMIT | only a zxid | is sent none |
//! | LEASE, SESSIONS | [`lease`] | is sent none |
//! | the end of a notification, the authinfo of a packet | [`trailer`], with an [`identity`], a [`standing`] and a [`timeline`] | ignores the bytes |
//! | greetings, UPTODATE, PING, REVALIDATE, SNAP | [`piggyback`] | ignores the bytes |
//! | the zxid of REQUEST | [`ForwardedRequest::put`](crate::quorum::ForwardedRequest::put) | ignores the bytes |
//! | clients' requests | [`reads`], [`hand_over`], [`admin`], [`drain`], [`raise`] | rejects the opcodes |
//!
//! Members skip unknown packets, tags, keys and trailing bytes, so a later release may append to a
//! record. Our numbers are far above Java's, so that a later Java release does not collide.

pub mod admin;
pub mod drain;
pub mod hand_over;
pub mod identity;
pub mod lease;
pub mod piggyback;
pub mod raise;
pub mod reads;
pub mod standing;
#[cfg(test)]
mod tests;
pub mod timeline;
pub mod trailer;
pub mod tree_check;

use crate::OpCode;
use crate::quorum::{PacketKind, packet_kinds};

packet_kinds! {
    ADDED:
    TREECHECK = 1000,
    HANDOVER = 1001,
    EARLYCOMMIT = 1002,
    LEASE = 1010,
    SESSIONS = 1011,
}

impl OpCode {
    /// Lists a page of a znode's children, in order.
    pub const GET_CHILDREN_PAGE: OpCode = OpCode(9001);
    /// Requests a hand-over, or asks for the result.
    pub const HAND_OVER: OpCode = OpCode(9002);
    pub const ADMIN: OpCode = OpCode(9003);
    /// Raises a sequence counter or a version.
    pub const RAISE: OpCode = OpCode(9004);
}
