//! The start of a server: judges the files, loads the tree, and opens the stores for writing.
//!
//! [`view`] decides what the files hold, and changes nothing. [`open`] then cleans up after a
//! crash. If the files are damaged, a member uses [`repair`], and the tools use `salvage`.

pub mod repair;
mod salvage;
pub mod view;

use std::fs::File;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use base::ids::Zxid;
use base::{atomic_file, hooks};
use datatree::tree::Tree;
use proto::additions::identity::{Identity, MemberRecord};
use proto::additions::standing::MemberStanding;
use view::View;

use crate::disk::budget::DiskBudget;
use crate::disk::layout::{self, Layout, Locks};
use crate::disk::mark;
use crate::java::log_file::{HEADER_BYTES, Tail};
use crate::quarantine::{self, Reason};
use crate::{
    Epochs, Files, INITIALIZE, Log, Replay, StateStore, StorageConfig, StorageError, install,
    is_any_there, java, log, os, release_memory, replay, state,
};

/// The opened stores. The log and the state move to separate threads. The directories stay locked
/// until all are dropped.
pub struct Storage {
    pub log: Log,
    pub state: StateStore,
    pub epochs: Epochs,
    pub files: Files,
    pub opened: Opened,
}

/// What opening the stores has found, for logging, alarms and metrics.
#[derive(Clone, Copy, Debug, Default)]
pub struct Opened {
    pub replayed: u64,
    pub took: Duration,
    /// The server previously stopped because the leader sent more than the disk could hold. See
    /// [`crate::LogHandle::check_space`].
    pub ran_out_of_space: bool,
    /// See [`View::rolled_back_from`].
    pub rolled_back_from: Option<Zxid>,
    /// The zxid of the state that the rollback has moved into the quarantine.
    pub newer_state: Option<Zxid>,
    /// The log was cut at an unreadable entry that may have been acknowledged. The quarantine has
    /// the whole file.
    pub may_have_cut_writes: bool,
}

/// Opens or creates the stores, and loads the tree. No data is changed unless the tree can be
/// loaded. The exception is an empty `version-2` beside the file [`INITIALIZE`]: then the old state
/// goes into the quarantine.
pub fn open(config: &StorageConfig) -> Result<(Storage, Tree), StorageError> {
    open_locked(config, Arc::default())
}

/// Like [`open`], for a tool that holds the locks already.
pub fn open_locked(
    config: &StorageConfig,
    locks: Arc<Locks>,
) -> Result<(Storage, Tree), StorageError> {
    let began = Instant::now();
    if !hooks::shares_process() {
        // Starts RocksDB's threads, so that `lower_background_priority` finds them.
        crate::set_background_threads(1);
    }
    if !config.force_sync {
        tracing::warn!("forceSync is off: acknowledged writes are lost when the machine fails");
    }

    let locks = layout::claim(config, locks)?;
    let layout = Layout::of(config);
    let has_old_data =
        || is_any_there(config) || mark::AckMark::read(&layout.log) > Some(Zxid::ZERO);
    if is_declared_new(config) && has_old_data() {
        let why = "version-2 was empty, and the file `initialize` declared the server new";
        let announce = |copy: &PathBuf| quarantine::announce(Reason::Reset, copy);
        let copy = quarantine::move_all(config, why).map_err(|failed| {
            failed.copy.iter().for_each(announce);
            failed.error
        })?;
        announce(&copy);
    }

    let mut view = View::attempt(config)?;
    if matches!(view.origin, view::TreeOrigin::Files(_)) && layout::has_files(config) {
        tracing::info!(
            "loading the tree from version-2, because there is no state that belongs to those files"
        );
    }
    let (mut tree, is_stored) = view.load()?;

    let marker = view.marker();
    let last = view.log.last_zxid();
    if !is_stored && tree.exact_from() > marker {
        hooks::reached("start from a fuzzy snapshot");
    }
    let mut opened = Opened {
        replayed: view.log.txns_after(marker) - view.log.txns_after(tree.applied_zxid()),
        took: began.elapsed(),
        ran_out_of_space: view.log.budget().free_ballast_if_out_of_space(),
        rolled_back_from: view.rolled_back_from,
        newer_state: view.newer_state,
        may_have_cut_writes: view.may_cut_writes(),
    };

    let failed = |e| StorageError::io("preparing the files", &config.data_dir, e);
    prepare_files(&layout, &view).map_err(failed)?;
    // Only now is the end of the log durable.
    if config.replay == Replay::All {
        opened.replayed += replay(&mut tree, &view.log, last)?;
        opened.took = began.elapsed();
    }

    update_record(&mut view)?;
    // Until the record was durable, these ends were the only sign that writes may be missing.
    for end in view.ends.iter().filter(|end| end.may_be_damage) {
        log::cut(&layout.log, &end.path, end.offset).map_err(failed)?;
    }

    install::resume(config, (!is_stored && marker == last).then_some(marker))?;
    // The state is removed before the snapshot mark is set, or a later start would trust it for
    // this snapshot.
    if !is_stored {
        state::remove(&layout.data)?;
        if let Some((_, snapshot)) = java::snapshots(&config.data_dir)?.pop() {
            mark::note_snapshot(&layout.data, &snapshot);
        }
    }

    view.log.set_state_zxid(marker);
    let files = Files::new(config, view.log.clone(), &view.epochs, Arc::clone(&locks))?;
    let mut storage = Storage {
        log: Log::open(view.log, &layout, Arc::clone(&locks))?,
        state: StateStore::new(&files, is_stored.then_some(marker))?,
        epochs: view.epochs,
        files,
        opened,
    };

    if config.replay == Replay::All && tree.exact_from() > last {
        let exact = tree.exact_from();
        tracing::warn!(
            "the snapshot shows changes up to zxid {exact}, but the log ends at {last}: some may be missing"
        );
        // Clients have seen these changes, so the zxid must not go backwards.
        tree.set_last_zxid(exact);
        storage.files.stage(&tree)?.add()?;
        storage.state.discard()?;
        storage.log.restart_after(exact, &layout, || Ok(()))?;
    } else if !is_stored && storage.files.newest_snapshot().is_none() {
        storage.files.stage(&tree)?.add()?;
    }

    // This mark comes after the ack mark, because a used directory without an ack mark may count as
    // a lost log.
    layout.mark_used().map_err(failed)?;
    release_memory();
    Ok((storage, tree))
}

/// Judges the files as [`open`] does, but changes nothing and loads no tree. The server may be
/// running. Returns `None` for a new server.
pub fn preview(config: &StorageConfig) -> Result<Option<View>, StorageError> {
    if is_declared_new(config) {
        Ok(None)
    } else if is_any_there(config) {
        View::open(config).map(Some)
    } else {
        // The ack mark or the epochs may remain.
        View::attempt(config).map(|_| None)
    }
}

fn is_declared_new(config: &StorageConfig) -> bool {
    config.data_log_dir.join(INITIALIZE).exists() && !layout::has_files(config)
}

/// Removes what a crash has left behind, and makes the log durable: a killed server may have
/// written without a sync. An end that may have been acknowledged is only copied to the quarantine,
/// and the caller cuts that end.
fn prepare_files(layout: &Layout, view: &View) -> io::Result<()> {
    os::remove(&layout::interim_dir(&view.config))?;

    // The stop mark must be durably gone before the first write, and from the log's directory
    // first.
    for dir in [&layout.log, &layout.data] {
        dir.remove_staged()?;
        DiskBudget::of_files(dir).free_space_for_start(0);
        dir.create()?;
        dir.restrict();
        dir.sync_names()?;
    }

    for end in &view.ends {
        let may_stay = match end.tail {
            Tail::Cut | Tail::Zeros => true,
            // Both servers skip such a tail. A cut would need space for a copy, and a full disk is
            // the usual cause.
            Tail::Interrupted => !end.may_be_damage && atomic_file::is_linked(&end.path),
            Tail::Torn | Tail::Corrupt => false,
        };

        if may_stay && end.offset > HEADER_BYTES {
            File::open(&end.path)?.sync_all()?;
        } else {
            tracing::warn!(
                "cutting an incomplete write from {} at byte {}",
                end.path.display(),
                end.offset
            );
            hooks::reached("torn log");
            if end.may_be_damage {
                // If the copy still does not fit, the start fails and the file stays whole.
                view.log
                    .budget()
                    .free_space_for_start(end.path.metadata()?.len());
                quarantine::copy_file(&view.config.data_log_dir, &end.path)?;
                File::open(&end.path)?.sync_all()?;
            } else {
                log::cut(&layout.log, &end.path, end.offset)?;
            }
        }
    }
    Ok(())
}

/// Updates the member record and the marks if somebody else has changed the files, or if writes may
/// be missing.
///
/// After a rollback, after a cut of the log that may lose writes, or if there is no record, a new
/// record is written. A member that has had data then gets a lower standing, as a copy or as
/// imported. Data of unknown age counts as imported: see `zab::peer::voters`. A state with writes
/// that `version-2` lacks is first copied to the quarantine.
fn update_record(view: &mut View) -> Result<(), StorageError> {
    view.epochs.drop_foreign_timeline()?;

    let last = view.log.last_zxid();
    if let Some(reached) = view.rolled_back_from {
        let why = format!("version-2 was set back from zxid {reached}, and ended at {last}");
        tracing::warn!("{why}");
        hooks::reached("rollback");
        if view.newer_state.is_some() {
            // `open` removes this state later, so its copy must be durable by then.
            quarantine::keep(&view.config, Reason::RolledBack, &why)?;
        }
    }

    let may_lack_writes = view.rolled_back_from.is_some() || view.may_cut_writes();
    if may_lack_writes || !view.epochs.has_record() {
        let has_had_data = last > Zxid::ZERO || may_lack_writes;
        let record = view.epochs.record();
        let standing = if !has_had_data || view.config.replay != Replay::None {
            MemberStanding::Intact
        } else if record.standalone.is_some() {
            // What a standalone server has written is no prefix of an ensemble's history.
            MemberStanding::Imported
        } else {
            record.standing.set_back(record.ensemble())
        };
        let timeline = standing.copy_of().map(|_| record.timeline.clone());

        // A cut does not change whose files these are. If all voters drew a new identity, their
        // observers would be foreign.
        let own = record.identity.filter(|_| view.rolled_back_from.is_none());
        view.epochs.set_record(MemberRecord {
            identity: own.map(|own| Identity {
                is_confirmed: false,
                ..own
            }),
            timeline: timeline.unwrap_or_default(),
            standing,
            ..MemberRecord::default()
        })?;
    }

    // The commit mark belongs to other files. The mark is removed before `take_over_from_java`
    // erases the sign that Java has run.
    if view.has_unknown_snapshot || view.epochs.has_java_run() {
        view.epochs.forget_committed()?;
    }
    view.epochs.take_over_from_java(last)
}
