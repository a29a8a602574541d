//! Data that only the AdminServer shows, supplied by the server.

use std::collections::HashMap;

pub use quorum::view::{LeaderView, LearnerView, VoterView, ZabView};

use crate::four_letter::{ConnectionView, StatusSource};

/// Arguments by name. If a name is repeated, the first value wins.
pub type Arguments = HashMap<String, String>;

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
