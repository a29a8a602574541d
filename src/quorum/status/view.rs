//! A member's state as plain data, for the four-letter commands and the AdminServer.

use std::net::SocketAddr;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ServerState {
    Standalone,
    Leader,
    Follower,
    Observer,
    ReadOnly,
}

impl ServerState {
    pub fn name(self) -> &'static str {
        match self {
            ServerState::Standalone => "standalone",
            ServerState::Leader => "leader",
            ServerState::Follower => "follower",
            ServerState::Observer => "observer",
            ServerState::ReadOnly => "read-only",
        }
    }
}

/// The ensemble-only part of `conf`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EnsembleView {
    pub init_limit: i32,
    pub sync_limit: i32,
    pub election_ports: Vec<u16>,
    pub quorum_ports: Vec<u16>,
    pub observer: bool,
    /// The stored configuration: one line per server, then `version=`, with no trailing newline. `None` on a read-only
    /// server.
    pub membership: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeaderView {
    pub is_self: bool,
    /// -1 if there is no leader.
    pub id: i64,
    /// Empty if unknown.
    pub address: String,
}

/// A member's ZAB state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ZabView {
    pub id: i64,
    pub is_leader: bool,
    pub is_voter: bool,
    pub quorum_address: (String, u16),
    pub election_address: (String, u16),
    pub client_address: Option<(String, u16)>,
    pub last_zxid: i64,
    /// `election`, `synchronization` or `broadcast`.
    pub phase: &'static str,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LearnerView {
    pub address: Option<SocketAddr>,
    pub id: i64,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VoterView {
    pub id: i64,
    pub server_addresses: Vec<String>,
    pub election_addresses: Vec<String>,
    /// Empty if unknown.
    pub client_address: String,
}
