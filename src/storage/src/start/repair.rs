//! Self-repair: a member whose files are damaged leaves them in place, and runs with an empty tree and an interim log.
//!
//! The member counts as one that has lost data, and so does not vote and asks for a snapshot. Only the install of that
//! snapshot moves the damaged files into the quarantine. Until then nothing but the accepted epoch is written: the
//! tools still find the data, and the next startup judges the files anew. A running member restarts if it finds damage
//! that it cannot repair from memory.
//!
//! A full disk, a permission, a lock and another format are not damage. Java refuses to start on damaged files.

use std::sync::Arc;

use base::hooks;
use datatree::tree::Tree;

use crate::disk::layout::{self, Directory, Layout};
use crate::log::SegmentTable;
use crate::{
    Epochs, Files, Log, LogHandle, Opened, Repairs, StateStore, Storage, StorageConfig,
    StorageError, epochs, os,
};

/// Like [`crate::open`], but opens an interim log in place of damaged files. Only for a member that can get the data
/// from another voter.
pub fn open(config: &StorageConfig) -> Result<(Storage, Tree), StorageError> {
    crate::open(config).or_else(|error| {
        let damage = repairable(config, error)?;
        hooks::reached("self-repair");
        open_interim(config, damage)
    })
}

/// Returns the damage if a self-repair may follow this error, and otherwise the error that ends the start.
pub fn repairable(config: &StorageConfig, error: StorageError) -> Result<String, StorageError> {
    let dir = Directory::for_data(&config.data_dir);
    // Deleting `version-2` is how operators reset a member.
    let is_reset = !layout::has_files(config);
    let may_repair = is_reset || epochs::was_member(&dir);
    let damage = error.damage().filter(|_| may_repair).ok_or(error)?;
    let repairs = Repairs::read(&dir.own);
    let wait = repairs.wait();
    if !wait.is_zero() && !is_reset {
        return Err(StorageError::RepairedRecently {
            damage,
            minutes: wait.as_secs().div_ceil(60),
            record: repairs.path,
        });
    }
    Ok(damage)
}

/// Opens an empty log beside the existing files. The next install must call [`crate::Install::replace_damaged`].
pub fn open_interim(
    config: &StorageConfig,
    damage: String,
) -> Result<(Storage, Tree), StorageError> {
    let locks = Arc::new(layout::claim(config)?);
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
