//! The interface through which the pipeline reaches the replication protocol.

use base::ids::Zxid;
use storage::Purge;

/// Decides what is committed. Called with no locks held except the log's.
pub trait Quorum: Send + Sync {
    /// Prep has transactions to propose. The quorum fetches them from the sync stage, by `take_proposal`.
    fn propose(&self);
    /// Reports that everything up to `zxid` is on disk.
    fn durable(&self, zxid: Zxid);
    /// Whether this server acknowledges what it logs. An observer does not. May be called under the prep lock.
    fn acknowledges(&self) -> bool;
    /// Called before the log is purged. Returns false if a member still needs that part, which is then kept unless disk
    /// space is short.
    fn may_purge(&self, purge: Purge) -> bool;
    /// Local clients have issued syncs: see [`Forwarder::take_syncs`](crate::forward::Forwarder::take_syncs).
    fn sync(&self);
}
