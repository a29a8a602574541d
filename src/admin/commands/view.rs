//! Data that only the AdminServer shows, supplied by the server.

use std::net::SocketAddr;

use crate::admin::four_letter::{ConnectionView, StatusSource};

/// Extends the data source of the four-letter commands. The rules of [`StatusSource`] apply to these methods too.
pub trait AdminSource: StatusSource {
    /// The whole text of the configuration file.
    fn initial_configuration(&self) -> String;
    /// The settings that would be Java system properties, by name. Passwords are hidden.
    fn system_properties(&self) -> Vec<(String, String)>;
    /// `None` if no checkpoint has been taken since startup.
    fn last_snapshot(&self) -> Option<SnapshotView>;
    /// The number of fsyncs that exceeded the warning threshold.
    fn slow_syncs(&self) -> u64;
    /// All connections, and whether each is encrypted.
    fn all_connections(&self, each: &mut dyn FnMut(ConnectionView, bool));
    /// `None` in standalone mode.
    fn leader(&self) -> Option<LeaderView>;
    fn zab(&self) -> Option<ZabView>;
    /// Observers that get their transactions from this server.
    fn observers(&self) -> Vec<LearnerView>;
    /// Empty in standalone mode.
    fn voters(&self) -> Vec<VoterView>;
}

/// A checkpoint of the tree.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SnapshotView {
    pub zxid: i64,
    pub unix_s: i64,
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
