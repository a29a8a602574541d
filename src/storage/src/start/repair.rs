//! Self-repair: a member whose files are damaged leaves them in place, and runs with an empty tree
//! and an interim log.
//!
//! The member counts as one that has lost data, and so does not vote and asks for a snapshot. Only
//! the install of that snapshot moves the damaged files into the quarantine. Until then nothing but
//! the accepted epoch is written: the tools still find the data, and the next startup judges the
//! files anew. A running member restarts if it finds damage that it cannot repair from memory.
//!
//! A container with one volume loses its log whenever it is replaced, and declares that with
//! `snapshot.atStop`. Its member gets the data in the same way. But that says nothing about the
//! disk, so it counts as no repair, and has no limit.
//!
//! A full disk, a permission, a lock and another format are not damage. Java refuses to start on
//! damaged files.

use std::sync::Arc;

use base::hooks;
use base::ids::Zxid;
use datatree::tree::Tree;
use proto::additions::timeline::Timeline;

use crate::disk::layout::{self, Directory, Layout, Locks};
use crate::disk::quarantine;
use crate::log::SegmentTable;
use crate::{
    Epochs, Files, Log, LogHandle, Opened, Repairs, StateStore, Storage, StorageConfig,
    StorageError, epochs, os,
};

/// Why an interim log stands in for a member's files.
pub(crate) struct Damage {
    pub text: String,
    /// Present if only the log is missing, and the settings expect that.
    pub without_log: Option<HistoryWithoutLog>,
}

/// The history that dataDir holds without its log.
#[derive(Clone, Debug)]
pub struct HistoryWithoutLog {
    /// The last zxid that is known to have been committed.
    pub committed: Zxid,
    pub timeline: Timeline,
}

impl HistoryWithoutLog {
    fn read(config: &StorageConfig) -> Result<HistoryWithoutLog, StorageError> {
        let epochs = Epochs::salvage(&config.data_dir)?;
        let committed = epochs.committed().max(quarantine::newest_tree(config)?);
        Ok(HistoryWithoutLog {
            committed: committed.unwrap_or(Zxid::ZERO),
            timeline: epochs.record().timeline.clone(),
        })
    }
}

/// Like [`crate::open`], but opens an interim log in place of damaged files. Only for a member that
/// can get the data from another voter.
pub fn open(config: &StorageConfig) -> Result<(Storage, Tree), StorageError> {
    crate::open(config).or_else(|error| {
        let without_log =
            is_expected_missing_log(config, &error).then(|| HistoryWithoutLog::read(config));
        let text = repairable(config, error)?;
        hooks::reached("self-repair");
        let without_log = without_log.transpose()?;
        open_interim_stores(config, Arc::default(), Damage { text, without_log })
    })
}

/// Whether the error only says that the log is missing, which `snapshot.atStop` declares normal.
fn is_expected_missing_log(config: &StorageConfig, error: &StorageError) -> bool {
    config.expects_missing_log && matches!(error, StorageError::LogMissing { .. })
}

/// Decides whether a self-repair may follow this error. Returns a description of the damage if so,
/// and otherwise the error that ends the start.
///
/// The error must be damage, and the server must have been a member before, or have no snapshot and
/// no log. At most one repair an hour is allowed, except after such a reset, or if the log is
/// missing as expected.
pub fn repairable(config: &StorageConfig, error: StorageError) -> Result<String, StorageError> {
    let dir = Directory::for_data(&config.data_dir);
    // Deleting `version-2` is how operators reset a member.
    let is_reset = !layout::has_files(config);
    let may_repair = is_reset || epochs::was_member(&dir);
    let is_limited = !is_reset && !is_expected_missing_log(config, &error);
    let damage = match error.damage() {
        Some(damage) if may_repair => damage,
        _ => return Err(error),
    };

    let repairs = Repairs::read(&dir.own);
    let wait = repairs.wait();
    if is_limited && !wait.is_zero() {
        return Err(StorageError::RepairedRecently {
            damage,
            minutes: wait.as_secs().div_ceil(60),
            record: repairs.path,
        });
    }
    Ok(damage)
}

/// Opens an empty log beside the existing files. The next install must call
/// [`crate::Install::replace_damaged`]. `locks` are those that the caller holds already.
pub fn open_interim(
    config: &StorageConfig,
    locks: Arc<Locks>,
    text: String,
) -> Result<(Storage, Tree), StorageError> {
    let damage = Damage {
        text,
        without_log: None,
    };
    open_interim_stores(config, locks, damage)
}

/// Opens stores that stand in for the damaged files: an empty log in the interim directory, the
/// epochs that are still readable, and an empty state. Returns them with an empty tree.
fn open_interim_stores(
    config: &StorageConfig,
    locks: Arc<Locks>,
    damage: Damage,
) -> Result<(Storage, Tree), StorageError> {
    let locks = layout::claim(config, locks)?;

    let dir = layout::interim_dir(config);
    os::remove(&dir).map_err(|e| StorageError::io("removing", &dir, e))?;
    let interim = Layout {
        data: Directory::for_data(&dir),
        log: Directory::for_logs(&dir),
    };
    let log = Log::open(
        LogHandle::new(SegmentTable::default(), config),
        &interim,
        Arc::clone(&locks),
    )?;

    let epochs = Epochs::interim(&config.data_dir)?;
    let files = Files::new(config, log.handle(), &epochs, locks)?;
    *files.0.damage.lock() = Some(damage);

    let storage = Storage {
        log,
        state: StateStore::new(&files, None)?,
        epochs,
        files,
        opened: Opened::default(),
    };
    Ok((storage, config.tree(Tree::new)))
}
