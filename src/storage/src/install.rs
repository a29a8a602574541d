//! Snapshot install: continues the history from one snapshot, from a leader or from a backup.
//!
//! Either server must be able to start after a crash between any two steps:
//!
//! - A snapshot that is newer than all files takes effect with its rename. The old files are
//!   removed afterwards, or stay until a purge, so that an operator can still undo a mistake
//!   ([`Install::keep_history`]).
//! - Otherwise the old files are removed first, from the newest on, so a crash leaves a prefix of
//!   the old history. Only a member takes this way, after it has recorded that it may have lost
//!   data.
//!
//! Old logs that do not reach the snapshot must not stay, because Java 3.8 would send a DIFF across
//! the gap. The **install mark** names the snapshot until they are gone, so that the start after a
//! crash removes the rest ([`resume`]). The files alone cannot tell such leftovers from a history
//! that was kept on purpose, by this server or by Java.
//!
//! The log starts anew, so no old file is sent as if it led to the snapshot (ZOOKEEPER-2846). A
//! later checkpoint writes the state. Corresponds to how Java's `Learner` and `ZKDatabase` handle a
//! snapshot from the leader.

use std::path::Path;

use base::atomic_file;
use base::ids::Zxid;
use datatree::tree::Tree;

use crate::disk::layout::Directory;
use crate::disk::mark::{self, AckMark};
use crate::disk::stop_mark::StopMark;
use crate::disk::{layout, quarantine};
use crate::files::pace::Urgency;
use crate::files::{Files, SharedFiles, StagedSnapshot};
use crate::quarantine::Reason;
use crate::snapshot::SnapshotWriter;
use crate::{Epochs, Log, StateStore, StorageConfig, StorageError, epochs, java, os, warn_or_exit};

const INSTALL_MARK: &str = "ferrokeeper.install-mark";

/// A complete snapshot that has not taken effect yet.
pub struct Install {
    files: Files,
    zxid: Zxid,
    staged: StagedSnapshot,
    keeps_history: bool,
    is_final: bool,
}

impl Files {
    /// Writes a snapshot of a tree that is not the live one. An error changes nothing.
    pub fn stage(&self, tree: &Tree) -> Result<Install, StorageError> {
        let mut install = Install::begin(self, tree)?;
        SnapshotWriter::write_whole_file(tree, |bytes| install.staged.write(bytes))?;
        Ok(install)
    }

    /// Like [`Files::stage`], for a final snapshot, after which a start needs no log. The caller
    /// must append nothing more.
    pub fn stage_final(&self, tree: &Tree) -> Result<Install, StorageError> {
        let mut install = Install::begin(self, tree)?;
        SnapshotWriter::write_whole_final_file(tree, |bytes| install.staged.write(bytes))?;
        install.is_final = true;
        Ok(install)
    }

    /// Whether a snapshot of this tree would have all that the files have. A member's log may end
    /// with proposals that are not known to be committed. No snapshot may hold those, and yet a
    /// leader may have counted their acknowledgements.
    pub fn are_covered_by(&self, tree: &Tree) -> bool {
        self.damage().is_none()
            && !tree.is_placeholder()
            && tree.exact_from() <= tree.applied_zxid()
            && tree.applied_zxid() == self.0.log.last_zxid()
    }

    /// Writes the stop mark for the final snapshot at `zxid`.
    fn mark_final(&self, zxid: Zxid) -> Result<(), StorageError> {
        let SharedFiles { layout, log, .. } = &*self.0;
        assert_eq!(zxid, log.last_zxid(), "a final snapshot covers the log");
        StopMark::write(layout, &self.snapshot_path(zxid))
            .map_err(|e| StorageError::io("writing the stop mark", &layout.data.files, e))
    }

    /// Lets the next start catch up from the log, if that leaves the reserve alone. Call if a
    /// leader's snapshot does not fit.
    pub fn fall_back_to_log(&self) {
        self.0.log.budget().fall_back_to_log();
    }
}

impl Install {
    fn begin(files: &Files, tree: &Tree) -> Result<Install, StorageError> {
        Ok(Install {
            files: files.clone(),
            zxid: tree.applied_zxid(),
            staged: StagedSnapshot::create(files, "next-install.tmp", Urgency::Urgent)?,
            keeps_history: false,
            is_final: false,
        })
    }

    /// Asks [`Install::switch`] to leave the old files in `version-2`, as Java does. That happens
    /// only if they are intact and older, and the disks have spare space. Call only for a leader's
    /// snapshot, and if the log lacks no transaction before that snapshot.
    pub fn keep_history(&mut self) {
        let files = &self.files;
        self.keeps_history = files.damage().is_none()
            && files.is_complete()
            && files.spare_bytes() > files.tree_bytes()
            && files.0.log.left().spare_bytes() > 0;
    }

    /// Keeps the old files in the quarantine. `why` follows the word "because".
    pub fn keep_old(&self, reason: Reason, why: &str) -> Result<(), StorageError> {
        let _no_purge = self.files.0.snapshot.lock();
        quarantine::keep(&self.files.0.config, reason, why).map(drop)
    }

    /// If an interim log is in use, gives up the damaged files. They go into the quarantine, unless
    /// only the log is missing, as expected: the caller then decides what to keep.
    pub fn replace_damaged(&self, epochs: &mut Epochs) -> Result<(), StorageError> {
        let Some(damage) = self.files.damage() else {
            return Ok(());
        };
        if self.files.history_without_log().is_none() {
            quarantine::keep(&self.files.0.config, Reason::Damaged, &damage)?;
        }
        epochs.end_interim()
    }

    /// Adds the snapshot to the history that `version-2` has.
    pub fn add(self) -> Result<(), StorageError> {
        let generation = self.files.0.log.generation();
        self.files
            .add_snapshot(self.staged, self.zxid, generation)?;
        if self.is_final {
            self.files.mark_final(self.zxid)?;
        }
        Ok(())
    }

    /// Durably replaces the files. The caller borrows `log` from the log writer, so no append runs
    /// concurrently. After an error the process must stop.
    ///
    /// For example, the old files reach 0x50. A snapshot at 0x80 is renamed into `version-2` first,
    /// and the old files are removed afterwards, unless the history is kept. A snapshot at 0x30
    /// would lose against the old files at the next start, so those are removed first. In both
    /// cases the state is discarded, and the log continues after the snapshot's zxid.
    pub fn switch(self, log: &mut Log, state: &StateStore) -> Result<(), StorageError> {
        let Install {
            files,
            zxid,
            staged,
            keeps_history,
            is_final,
        } = self;
        let SharedFiles { config, layout, .. } = &*files.0;
        let failed = |e| StorageError::io("installing a snapshot", &layout.data.files, e);
        let remove = |path: &Path| atomic_file::remove(path).map_err(failed);

        // The state is removed first. Otherwise a crash could leave a state with transactions that
        // the files lack, which would look like a rollback by the operator.
        state.abandon_checkpoint();
        state.discard()?;

        // The lock keeps purges and other snapshots from changing the files meanwhile.
        let mut newest = files.0.snapshot.lock();
        let snapshots = java::all_snapshots(&config.data_dir)?;
        let mut old = [snapshots.clone(), java::logs(&config.data_log_dir)?].concat();
        let acknowledged = AckMark::read(&layout.log);
        let known = old.iter().map(|(zxid, _)| *zxid).chain(acknowledged);
        // This is the highest zxid that the old files show. A snapshot below it would not supersede
        // those files at the next start, so they have to be removed before the snapshot is
        // published.
        let reached = known.fold(log.last_zxid(), Zxid::max);

        if keeps_history && zxid >= reached {
            // The old log stays, so its last file is synced and closed. Later entries begin a new
            // file.
            files.0.log.end_file()?;
            // Only a compressed snapshot of the same zxid would be in the way.
            old = snapshots;
            old.retain(|(begun, _)| *begun == zxid);
        }

        log.restart_after(zxid, layout, || {
            if zxid < reached {
                // The ack mark is lowered first, or the shorter log would look like a restored
                // copy. Logs are removed before snapshots, each from the newest on, so that a crash
                // leaves a prefix of the old history.
                AckMark::create(&layout.log, Zxid::ZERO).map_err(failed)?;
                old.iter().rev().try_for_each(|(_, path)| remove(path))?;
            } else if !keeps_history {
                write_mark(&layout.data, zxid);
            }

            // The snapshot takes effect with its rename, before the caller stores its epoch. After
            // a crash in between, Java starts only if `currentEpoch.tmp` announces that epoch.
            epochs::announce(&layout.data, zxid.epoch()).map_err(failed)?;
            let new = staged.publish(zxid)?;

            // The install mark is removed last, so that the start after a crash removes the
            // remaining files.
            let mut obsolete = old.iter().filter(|(_, path)| *path != new);
            obsolete.try_for_each(|(_, path)| remove(path))?;
            remove(&layout.data.files.join(INSTALL_MARK))
        })?;

        files.0.log.budget().clear_out_of_space();
        *newest = Some(zxid);
        *files.0.damage.lock() = None;

        if is_final {
            // The stop mark lets the next start do without a log, as with a new, empty dataLogDir.
            files.mark_final(zxid)?;
        } else {
            // Writes will follow this snapshot, so no stop mark may say that a start needs no log.
            // A normal start removes that mark, but a start with an interim log has left it in
            // place.
            StopMark::remove(layout).map_err(failed)?;
        }
        // During a self-repair, an interim log has stood in for the damaged files. The snapshot
        // makes it obsolete.
        os::remove(&layout::interim_dir(config)).map_err(failed)
    }
}

/// Writes the install mark. The install goes on without one, because that may be what frees a full
/// disk.
fn write_mark(dir: &Directory, zxid: Zxid) {
    if let Err(e) = dir.replace(INSTALL_MARK, &mark::encode([zxid.0])) {
        let error = StorageError::io("writing", &dir.files, e);
        warn_or_exit("write the install mark", &error);
    }
}

/// Removes the old files that an interrupted install has left. `loaded` is the zxid of the snapshot
/// that the start has loaded, if no log follows. With any other data the install never took effect,
/// or another server has run here since.
pub(crate) fn resume(config: &StorageConfig, loaded: Option<Zxid>) -> Result<(), StorageError> {
    let remove =
        |path: &Path| atomic_file::remove(path).map_err(|e| StorageError::io("removing", path, e));
    let path = Directory::for_data(&config.data_dir)
        .files
        .join(INSTALL_MARK);
    let Some(zxid) = mark::read(&path).map(Zxid) else {
        return Ok(());
    };

    let mut snapshots = java::all_snapshots(&config.data_dir)?;
    // The start falls back to the old files if the snapshot is damaged, and they reach as far.
    if loaded == Some(zxid)
        && let Some((newest, installed)) = snapshots.last()
        && *newest == zxid
        && !java::has_broken_seal(installed, || true)?
    {
        tracing::info!("removing the files that the snapshot at zxid {zxid} has replaced");
        snapshots.retain(|(begun, _)| *begun < zxid);
        let old = [snapshots, java::logs(&config.data_log_dir)?].concat();
        old.iter().try_for_each(|(_, path)| remove(path))?;
    }

    // The mark is removed last, so that another crash lets the next start try again.
    remove(&path)
}
