//! Where a backup comes from: a server's stores on this machine (`local`), or a server's client port (`remote`).

use std::path::Path;

use base::ids::Zxid;
use proto::additions::identity::EnsembleId;
use server::ServerError;
use storage::snapshot::Limits;

/// Receives a transaction and its zxid.
pub(super) type EachTxn<'a> = &'a mut dyn FnMut(i64, &[u8]) -> Result<(), ServerError>;

pub(super) trait Source {
    /// What the server has now. A remote server moves on between two calls.
    fn extent(&self) -> Result<Extent, ServerError>;

    /// Whether the log has every transaction after `zxid`.
    fn has_log_after(&self, zxid: i64) -> Result<bool, ServerError>;

    /// Passes on the transactions after `after`, up to `up_to`. Returns false if the server purged some of them first.
    fn read_log(&self, after: i64, up_to: i64, each: EachTxn<'_>) -> Result<bool, ServerError>;

    /// The digest of the tree at some zxid that the log reaches, if the server has one.
    fn digest(&self) -> Result<Option<(Zxid, u64)>, ServerError>;

    /// Durably writes `version-2/snapshot.<zxid>` below `to`, unless the backup `has` a snapshot at that zxid.
    fn write_snapshot(
        &self,
        to: &Path,
        has: &dyn Fn(Zxid) -> bool,
    ) -> Result<Snapshot, ServerError>;

    /// Whether `bytes` can be written to `dir` without using disk space that the server needs.
    fn has_spare_space(&self, dir: &Path, bytes: u64) -> bool;
}

#[derive(Clone, Copy)]
pub(super) struct Extent {
    /// The log begins after this zxid.
    pub purged: i64,
    /// The last transaction that can be read.
    pub logged: i64,
    /// The last transaction that is known to be committed.
    pub committed: i64,
    /// Every change up to this time is committed by `committed`. Zero if unknown.
    pub until_ms: i64,
    /// When the server was asked, by this machine's clock.
    pub asked_ms: i64,
    pub identity: Option<EnsembleId>,
    pub is_member: bool,
    pub extended_types: bool,
    pub limits: Limits,
}

pub(super) struct Snapshot {
    pub zxid: Zxid,
    pub nodes: usize,
    /// The snapshot contains nothing newer.
    pub taken_ms: i64,
}
