//! The records of draining a member, and of rebalancing clients. A Ferrokeeper extension.

use serde::{Deserialize, Serialize};

/// Marks the connect request of an operator's tool, which a drained member accepts. Every server
/// ignores the password of a new session. No secret: draining is not access control.
pub const TOOL_PASSWORD: &[u8; 16] = b"ferrokeeper-tool";

/// Starts, continues or ends the draining of a member. The tool sets the pace by repeating the
/// request, so the server needs no timer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DrainRequest {
    pub is_drained: bool,
    /// How many connections to close now.
    pub close_max: i32,
}

/// The progress of a drain. Counts connections, apart from those of tools.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DrainResponse {
    pub closed: i32,
    /// How many of the closed connections had a local session, which no other member can resume.
    pub closed_local: i32,
    /// Still to be closed.
    pub remaining: i32,
    /// Clients that have found no other server, and stay.
    pub returned: i32,
}

/// Closes connections once. The member goes on accepting clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RebalanceRequest {
    /// How many clients may stay.
    pub clients_max: i32,
    /// Whether sessions that own ephemeral nodes may move too, after the others.
    pub moves_owners: bool,
}

/// The result of rebalancing one member. Counts connections, apart from those of tools.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RebalanceResponse {
    pub closed: i32,
    /// The clients that stay, including `movable` and `returned`.
    pub clients: i32,
    pub movable: i32,
    /// Clients that have come back after their connection was closed.
    pub returned: i32,
}
