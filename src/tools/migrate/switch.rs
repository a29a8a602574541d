//! Lets Java and Ferrokeeper take turns on the same directories.
//!
//! ```text
//!                      start: import, if Java has written; then replace the files with the guard
//!  `version-2` has   ----------------------------------------------------------------------------->  `version-2` has
//!  every write       <-----------------------------------------------------------------------------  only the guard
//!                      clean stop, or `ferrokeeper export`: export, then remove the guard
//! ```
//! A crash at any step leaves one of these two states, so Java has every write or does not start. The files are replaced
//! only when the server is about to serve: a start that fails leaves them to Java. Once the operator has finished the
//! migration, a stop exports nothing. A server that was never migrated has no `version-2`.

use std::fs::{File, TryLockError};
use std::path::PathBuf;
use std::time::{Duration, Instant};

use base::atomic_file;
use base::timestamp::wall_ms;
use config::Config;
use datatree::tree::Tree;
use server::{Phase, ServerError};
use storage::java::{self, ImportedFiles, Origin, VERSION_DIR, guard};
use storage::quarantine::{self, Reason};
use storage::view::View;
use storage::{Importing, Locks};

use super::{
    Migrated, check_java_has_stopped, chown_guards, dirs, first_exact_tree, import, stage,
    storage_config,
};
use crate::chown::ChownGuard;
use crate::error::{Error, Result, bail, in_file};
use crate::salvage;
use crate::staging::ACCEPTED_EPOCH;

/// Empty files in dataDir.
const BEGUN: &str = "ferrokeeper/migration-begun";
const FINISHED: &str = "ferrokeeper/migration-finished";

/// The callback for [`server::run`]. With `replaces_java`, a server that starts without data also exports at a stop.
pub fn on_phase(
    config: &Config,
    replaces_java: bool,
) -> impl FnMut(Phase<'_>) -> Result<(), ServerError> {
    let mut is_migrated = replaces_java;
    let mut stop_lock = None;
    move |phase| {
        match phase {
            Phase::Loading => {
                wait_for_previous_stop(config);
                is_migrated |= has_java_files(config)
                    || [VERSION_DIR, BEGUN]
                        .iter()
                        .any(|name| config.data_dir.join(name).exists());
                import_if_needed(config)?;
            }
            _ if !is_migrated => {}
            Phase::Serving { is_damaged } => {
                take_over(config, is_damaged)?;
                explain(config);
                stop_lock = File::open(config.data_dir.join(VERSION_DIR)).ok();
            }
            Phase::Stopping => drop(stop_lock.as_ref().map(File::try_lock)),
            Phase::Stopped(_) if config.data_dir.join(FINISHED).exists() => {}
            Phase::Stopped(tree) => {
                if let Err(error) = export_at_stop(config, tree) {
                    tracing::error!(
                        "cannot export the data for Java: {error}. Ferrokeeper can start again. Before you start \
                         Java instead, run `ferrokeeper export zoo.cfg`"
                    );
                }
            }
        }
        Ok(())
    }
}

/// The server's exit code depends on the kind of the error.
impl From<Error> for ServerError {
    fn from(error: Error) -> Self {
        match error {
            Error::Storage(error) => Self::Storage(error),
            Error::Config(why) => Self::Config(why),
            Error::Io(error) => Self::Start(error),
            error => Self::Refused(error.to_string()),
        }
    }
}

/// `zkServer.sh restart` does not wait for the old process, which holds a lock on `version-2` while it stops.
fn wait_for_previous_stop(config: &Config) {
    if let Ok(dir) = File::open(config.data_dir.join(VERSION_DIR))
        && let Err(TryLockError::WouldBlock) = dir.try_lock()
    {
        tracing::info!("waiting for the previous server to stop");
        let _ = dir.lock();
        // An exiting process releases its locks and ports in no particular order.
        std::thread::sleep(Duration::from_millis(500));
    }
}

fn import_if_needed(config: &Config) -> Result<()> {
    let (storage, data_dir) = (storage_config(config), &config.data_dir);
    let has_stores = storage::is_any_there(&storage);
    if !has_stores && guard::exists(data_dir) {
        let dir = data_dir.join(VERSION_DIR);
        return Err(Error::failed(java::JavaError::Guarded { dir }));
    }
    if !has_java_files(config) {
        if has_stores {
            warn_if_deleted(config);
        }
        return Ok(());
    }
    if has_stores && Importing::check_ended(data_dir).is_ok() && !has_java_continued(config)? {
        return check_java_has_stopped(config);
    }
    tracing::info!(
        "importing the data of the Java server in {}",
        data_dir.display()
    );
    let imported = import(config)?;
    if imported.mismatches > 0 {
        tracing::error!("imported: {imported}");
    } else {
        tracing::info!("imported: {imported}");
    }
    Ok(())
}

/// Moves the stores into the quarantine if Java has continued their history.
pub(super) fn prepare_import(config: &Config) -> Result<()> {
    let storage = storage_config(config);
    if has_java_continued(config)? && Importing::check_ended(&config.data_dir).is_ok() {
        let _locks = Locks::take(&storage)?;
        let committed = match View::open(&storage) {
            Ok(view) if config.is_distributed() => view.committed(),
            Ok(view) => view.log.last_zxid(),
            Err(_) => 0,
        };
        // A member that starts empty gets the history from its leader.
        let is_new_history = !config.is_distributed()
            && ImportedFiles::read(&config.data_dir)?.has_java_started_empty(&config.data_dir);
        if last_zxid_of_java(config)? < committed || (is_new_history && committed > 0) {
            storage::check_no_newer_java_data(&storage)?;
        }
        let why = "a Java server has continued from this data";
        let copy =
            quarantine::move_stores(&storage, Reason::Exported, why).map_err(Error::failed)?;
        tracing::warn!(
            "Java's data replaces this server's, which stays in {} until you delete it",
            copy.display()
        );
    }
    if has_java_files(config) {
        mark_begun(config)?;
    }
    Ok(())
}

/// Reads all of Java's data, so that unusable files do not displace the stores.
fn last_zxid_of_java(config: &Config) -> Result<i64, java::JavaError> {
    let bare = || Tree::bare(config.extended_types_enabled).without_digest();
    let [data_dir, log_dir] = dirs(config);
    let mut java = java::read(data_dir, log_dir, super::limits(config), bare)?;
    let mut last = java.zxid.0;
    while let Some((zxid, _)) = java.log.next()? {
        last = zxid;
    }
    Ok(last)
}

/// Fails if `version-2` has the same data as the damaged stores, which a salvage would replace with less.
pub(crate) fn check_no_intact_copy(config: &Config) -> Result<()> {
    if ImportedFiles::read(&config.data_dir)?.origin.is_some() && has_java_files(config) {
        bail!(
            "the data is damaged, but version-2 has a copy. To use that copy, move the directory `ferrokeeper` out of \
             dataDir and dataLogDir, and start the server. To read the damaged data instead, move version-2 away"
        );
    }
    Ok(())
}

/// Call before data is restored after a reset.
pub(super) fn keep_java_from_starting_empty(config: &Config) -> Result<()> {
    if config.data_dir.join(BEGUN).exists() && !has_java_files(config) {
        let _chown_guards = java_chown_guards(config);
        guard::create(&config.data_dir)?;
    }
    Ok(())
}

fn mark_begun(config: &Config) -> std::io::Result<()> {
    let path = config.data_dir.join(BEGUN);
    if !path.exists() {
        atomic_file::replace(&path, b"")?;
    }
    Ok(())
}

/// Whether Java has written to files that had all of this server's data.
fn has_java_continued(config: &Config) -> Result<bool> {
    let known = ImportedFiles::read(&config.data_dir)?;
    Ok(known.origin.is_some() && known.is_outdated(dirs(config)).is_some())
}

fn warn_if_deleted(config: &Config) {
    if config.data_dir.join(BEGUN).exists() && !guard::exists(&config.data_dir) {
        tracing::warn!(
            "version-2 was deleted, but this server keeps its data, which is in the directory `ferrokeeper`. To start \
             without data, stop the server and run `ferrokeeper reset zoo.cfg`"
        );
    }
}

/// Java's own files are kept. An export is deleted, unless the stores are damaged.
fn take_over(config: &Config, is_damaged: bool) -> Result<()> {
    // Loading may have taken long.
    storage::check_no_newer_java_data(&storage_config(config))?;
    let is_export = ImportedFiles::read(&config.data_dir)?.origin == Some(Origin::Export);
    mark_begun(config)?;
    replace_files(config, !is_export || is_damaged)
}

fn replace_files(config: &Config, keeps_files: bool) -> Result<()> {
    let keep_in = keeps_files.then(|| format!("{VERSION_DIR}.until-{}", wall_ms() / 1000));
    if let Some(name) = keep_in.as_ref().filter(|_| has_java_files(config)) {
        tracing::info!("moving Java's files to {name}, where they stay until you delete them");
    }
    guard::replace_files(dirs(config), keep_in.as_deref())?;
    Ok(ImportedFiles::forget(&config.data_dir)?)
}

fn explain(config: &Config) {
    tracing::warn!(
        "version-2 has no data while this server runs, so a copy of version-2 is no backup. See `ferrokeeper help backups`"
    );
    if !config.data_dir.join(FINISHED).exists() {
        tracing::info!(
            "every clean stop exports the data, so that Java can start again. To end that, run `ferrokeeper \
             finish-migration zoo.cfg`"
        );
    }
}

fn export_at_stop(config: &Config, tree: &Tree) -> Result<()> {
    let began = Instant::now();
    tracing::info!("exporting {} nodes for Java", tree.node_count());
    warn_if_deleted(config);
    guard::create(&config.data_dir)?;
    let view = View::open(&storage_config(config))?;
    let zxid = tree.last_zxid();
    // A member that is being synchronised has no tree in memory, or a fuzzy one.
    let is_usable = zxid.0 >= view.marker().max(1)
        && zxid >= tree.exact_from()
        && !view.epochs.is_fuzzy_at(zxid.0);
    let exported = if is_usable {
        hand_back(config, &view, tree)?
    } else {
        hand_back(config, &view, &first_exact_tree(config, &view)?)?
    };
    tracing::info!("exported in {} ms: {exported}", began.elapsed().as_millis());
    Ok(())
}

/// Does for a stopped server what a clean stop does during a migration.
pub(crate) fn export_in_place(config: &Config) -> Result<Migrated> {
    let _chown_guards = (chown_guards(config), java_chown_guards(config));
    let (view, _locks) = salvage::open_stopped(config)?;
    check_java_has_stopped(config)?;
    if view.salvaged.is_some() {
        bail!(
            "the data is damaged: run `ferrokeeper salvage` first, or export to another directory"
        );
    }
    let tree = first_exact_tree(config, &view)?;
    take_over(config, false)?;
    hand_back(config, &view, &tree)
}

fn hand_back(config: &Config, view: &View, tree: &Tree) -> Result<Migrated> {
    let (exported, [for_snapshot, for_log]) = stage(config, view, tree, dirs(config))?;
    let mut files = ImportedFiles::list(for_snapshot.dir(), for_log.dir());
    files.origin = Some(Origin::Export);
    files.write(&config.data_dir)?;
    for_snapshot.move_file(ACCEPTED_EPOCH, &config.data_dir)?;
    for_log.move_to(&config.data_log_dir)?;
    for_snapshot.move_to(&config.data_dir)?;
    guard::remove(&config.data_dir)?;
    Ok(exported)
}

/// The server may be running.
pub(crate) fn finish(config: &Config) -> Result<()> {
    if !storage::is_any_there(&storage_config(config)) {
        return Err(salvage::no_data(&config.data_dir));
    }
    let path = config.data_dir.join(FINISHED);
    atomic_file::replace(&path, b"").map_err(in_file(&path))
}

/// Moves the data of both servers away, so that either starts empty. Returns where the stores are kept.
pub(crate) fn reset(config: &Config) -> Result<PathBuf> {
    let _chown_guards = (chown_guards(config), java_chown_guards(config));
    let storage = storage_config(config);
    let _locks = (Importing::lock(&config.data_dir)?, Locks::take(&storage)?);
    if has_java_files(config) || guard::exists(&config.data_dir) {
        check_java_has_stopped(config)?;
        replace_files(config, true)?;
    }
    let why = "the operator has reset the server";
    let copy = quarantine::move_stores(&storage, Reason::Reset, why).map_err(Error::failed)?;
    Importing::begin(&config.data_dir)?.end()?;
    ImportedFiles::forget(&config.data_dir)?;
    guard::remove(&config.data_dir)?;
    Ok(copy)
}

fn has_java_files(config: &Config) -> bool {
    dirs(config).iter().any(|dir| !java::files(dir).is_empty())
}

fn java_chown_guards(config: &Config) -> [Option<ChownGuard>; 2] {
    dirs(config).map(|dir| ChownGuard::of(&dir.join(VERSION_DIR)))
}
