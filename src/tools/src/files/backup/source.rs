//! The interface to the source of a backup: a server's stores on this machine (`local`), or a
//! server's client port (`remote`).

use std::path::Path;

use base::ids::Zxid;
use base::time::WallTime;
use proto::additions::identity::EnsembleId;

use crate::common::error::Result;

/// Receives a transaction and its zxid.
pub(super) type EachTxn<'a> = &'a mut dyn FnMut(Zxid, &[u8]) -> Result<()>;

pub(super) trait Source {
    /// What the server has now. A remote server moves on between two calls.
    fn extent(&self) -> Result<Extent>;

    /// Whether an extent includes all that the ensemble had committed. A member's files may lag
    /// behind.
    fn is_synced(&self) -> bool {
        false
    }

    /// Whether the log reaches back to `zxid`.
    fn has_log_after(&self, zxid: Zxid) -> Result<bool>;

    /// Passes on the transactions after `after`, up to `up_to`. Returns false if the server no
    /// longer has them all.
    fn read_log(&self, after: Zxid, up_to: Zxid, each: EachTxn<'_>) -> Result<bool>;

    /// The digest of the tree at some zxid that the log reaches, if the server has one.
    fn digest(&self) -> Result<Option<(Zxid, u64)>>;

    /// Durably writes `version-2/snapshot.<zxid>` below `to`, unless the backup `has` a snapshot at
    /// that zxid. The zxid is not below `oldest`, if the server knows that to be committed.
    fn write_snapshot(
        &self,
        to: &Path,
        oldest: Zxid,
        has: &dyn Fn(Zxid) -> bool,
    ) -> Result<Snapshot>;

    /// Fails if writing `bytes` to `dir` would leave the server too little disk space. A backup
    /// must not use disk space that the server needs. A remote server's directories are unknown.
    fn check_space(&self, _dir: &Path, _bytes: u64, _what: &str) -> Result<()> {
        Ok(())
    }
}

#[derive(Clone, Copy)]
pub(super) struct Extent {
    /// The log begins after this zxid.
    pub purged: Zxid,
    /// The last transaction that can be read.
    pub logged: Zxid,
    /// The last transaction that is known to be committed.
    pub committed: Zxid,
    /// Every change up to this time is committed by `committed`. `None` if unknown.
    pub until: Option<WallTime>,
    /// When the server was asked, by this machine's clock.
    pub asked_at: WallTime,
    pub identity: Option<EnsembleId>,
    pub is_member: bool,
    pub extended_types: bool,
}

pub(super) struct Snapshot {
    pub zxid: Zxid,
    pub nodes: usize,
    /// The snapshot contains nothing newer.
    pub taken_at: WallTime,
}
