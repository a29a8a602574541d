//! The interface through which the pipeline reaches the replication protocol.

use base::ids::Zxid;
use proto::Txn;
use storage::Purge;

use crate::prep::LogJob;

/// Decides what is committed. Called with no locks held except the log's and `proposing`.
pub trait Quorum: Send + Sync {
    /// Proposes the transactions of a group before the group is written. Returns jobs to run before the write, or
    /// `None` if this server is no longer the leader, in which case the group is dropped.
    fn propose(&self, txns: Vec<Txn>) -> Option<Vec<LogJob>>;
    /// Reports that everything up to `zxid` is on disk.
    fn durable(&self, zxid: Zxid);
    /// Whether this server acknowledges what it logs. An observer does not.
    fn acknowledges(&self) -> bool;
    /// Called before the log is purged. Returns false if a member still needs that part, which is then kept unless disk
    /// space is short.
    fn may_purge(&self, purge: Purge) -> bool;
    /// Local clients have issued syncs: see [`Forwarder::take_syncs`](crate::forward::Forwarder::take_syncs).
    fn sync(&self);
}
