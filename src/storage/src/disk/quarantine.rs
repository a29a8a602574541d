//! Quarantine: keeps files that the server no longer uses, because they may hold evidence or the
//! last copy of a write.
//!
//! ```text
//! <dataDir>/ferrokeeper/quarantine/<reason>/       reason version-2/ ferrokeeper/state/db/
//! <dataLogDir>/ferrokeeper/quarantine/<reason>/    version-2/
//! <dataLogDir>/ferrokeeper/quarantine/logs/        version-2/ with single files that the server has given up or cut
//! ```
//! A copy has the layout of a data directory. It consists of hard links, and is durable before any
//! original is removed. Earlier copies, except of a diverged tree or a dataDir without its log, are
//! renamed to `<reason>-1` and so on, and only the operator deletes them. Java has no counterpart.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use base::atomic_file;
use base::ids::Zxid;
use proto::additions::identity::MemberRecord;

use super::layout::{self, Directory, Layout};
use crate::{INITIALIZE, StateView, StorageConfig, StorageError, epochs, java, os};

const QUARANTINE: &str = "ferrokeeper/quarantine";
const REASON: &str = "reason";

base::named_enum! {
    /// Why files are kept.
    pub enum Reason {
        /// The operator has let the member join an ensemble, whose leader will send another
        /// history.
        BeforeJoin = "before-join",
        /// The operator has replaced the tree through the AdminServer.
        BeforeRestore = "before-restore",
        /// A file was corrupt or missing.
        Damaged = "damaged",
        /// The tree differed from that of the other members. Such a copy is only evidence, and
        /// replaces the previous one.
        Diverged = "diverged",
        /// The files held transactions that the replacement lacks.
        Replaced = "replaced",
        /// The operator has emptied the server.
        Reset = "reset",
        /// The state has transactions that `version-2` no longer has. The copy is only the state.
        RolledBack = "rolled-back",
        /// The log was missing as expected, and nothing proves that the leader has the rest. That
        /// happens on ordinary days, so such a copy replaces the previous one, unless that has a
        /// higher zxid.
        WithoutLog = "without-log",
    }
}

impl Reason {
    /// The newest copy for this reason, in a dataDir or a dataLogDir.
    pub(crate) fn dir(self, base: &Path) -> PathBuf {
        dir(base).join(self.name())
    }
}

/// The directory with the copies, for a dataDir or a dataLogDir.
pub fn dir(base: &Path) -> PathBuf {
    base.join(QUARANTINE)
}

/// Returns the dataDir and the dataLogDir of the copy `name`.
///
/// The two halves of a copy are renamed one after the other. So a crash can leave `damaged-1` in
/// dataDir, and the other half still as `damaged` in dataLogDir. The name `damaged-1` then finds
/// both.
pub fn find(data_dir: &Path, log_dir: &Path, name: &str) -> [PathBuf; 2] {
    let halves = |name| [data_dir, log_dir].map(|base| dir(base).join(name));
    let [data, log] = halves(name);
    if let Some((unnumbered, _)) = name.rsplit_once('-') {
        let [former_data, former_log] = halves(unnumbered);
        let is_half_renamed =
            data.exists() && !log.exists() && !former_data.exists() && former_log.exists();
        if is_half_renamed {
            return [data, former_log];
        }
    }
    [data, log]
}

/// Why the copy in `dir` was made, or `None` if `dir` is not a copy.
pub(crate) fn reason_of(dir: &Path) -> Option<String> {
    let Ok(text) = fs::read(dir.join(REASON)) else {
        // The reason is written last.
        let is_copy = dir.is_dir() && dir.parent()?.ends_with(QUARANTINE);
        return is_copy
            .then(|| "a step began that was interrupted, so files may be missing".to_owned());
    };
    Some(String::from_utf8_lossy(&text).trim().to_owned())
}

/// Like [`make_copy`], and logs where the copy is.
pub(crate) fn keep(
    config: &StorageConfig,
    reason: Reason,
    why: &str,
) -> Result<PathBuf, StorageError> {
    let data_copy = make_copy(config, reason, why)?;
    announce(reason, &data_copy);
    Ok(data_copy)
}

/// Logs where a copy is, and how long it stays.
pub(crate) fn announce(reason: Reason, data_copy: &Path) {
    let end = match reason {
        Reason::Diverged | Reason::WithoutLog => "the next such copy replaces it",
        _ => "you delete it",
    };
    tracing::warn!(
        "the previous data stays in {} until {end}. See `ferrokeeper help data-files quarantine`",
        data_copy.display()
    );
}

/// Makes a copy of the server's files, and returns the copy's dataDir. An error leaves no partial
/// copy. The caller holds the locks.
///
/// The copy is in the quarantine, and consists of hard links where possible. The previous copy for
/// the same reason is first renamed or removed.
pub fn make_copy(
    config: &StorageConfig,
    reason: Reason,
    why: &str,
) -> Result<PathBuf, StorageError> {
    let [data_copy, log_copy] =
        [&config.data_dir, &config.data_log_dir].map(|base| reason.dir(base));
    let failed = |e| StorageError::io("quarantining the data", &data_copy, e);

    let replaces = match reason {
        Reason::Diverged => true,
        Reason::WithoutLog => supersedes(config, &data_copy)?,
        _ => false,
    };
    rotate_previous_copy(reason, replaces, [&data_copy, &log_copy]).map_err(failed)?;

    // The disk budget cannot purge a copy, so intact files are kept without the history before the
    // newest snapshot.
    let skipped = match java::snapshots(&config.data_dir)?.pop() {
        Some((newest, _))
            if matches!(
                reason,
                Reason::Diverged | Reason::Replaced | Reason::WithoutLog
            ) =>
        {
            java::obsolete(&config.data_dir, &config.data_log_dir, newest)?.concat()
        }
        _ => Vec::new(),
    };

    let from = Layout::of(config);
    let to = Directory::for_data(&data_copy);
    let mut dirs = vec![(from.data.db(), to.db())];
    if reason != Reason::RolledBack {
        dirs.push((from.data.files, to.files));
        dirs.push((from.log.files, Directory::for_logs(&log_copy).files));
    }

    let fill = || {
        for (from, to) in &dirs {
            let mut files = os::list(from)?;
            files.retain(|file| file.is_file() && !skipped.contains(file));
            link_all(&files, to)?;
        }
        // The reason is written last, so that a copy which a crash has interrupted is known to be
        // incomplete.
        atomic_file::replace(&data_copy.join(REASON), format!("{why}\n").as_bytes())
    };
    if let Err(e) = fill() {
        // Without hard links, a partial copy would keep the disk full.
        let _ = os::remove(&log_copy).and_then(|()| os::remove(&data_copy));
        return Err(failed(e));
    }
    Ok(data_copy)
}

/// Whether dataDir is known to hold a tree that is at least as new as the copy's. An install that a
/// crash has interrupted leaves less in dataDir than its copy has.
fn supersedes(config: &StorageConfig, data_copy: &Path) -> Result<bool, StorageError> {
    let copy = StorageConfig {
        data_dir: data_copy.to_path_buf(),
        ..config.clone()
    };

    // A state that an I/O error hides, and that is neither missing nor damaged, may have later
    // writes.
    let state = match StateView::open(&copy) {
        Ok(state) => Some(state),
        Err(e) if e.damage().is_none() => return Ok(false),
        Err(_) if Directory::for_data(data_copy).db().try_exists().is_err() => return Ok(false),
        Err(_) => None,
    };
    Ok(newest_of(&copy, state)? <= newest_tree(config)?)
}

/// The zxid of the newest tree that dataDir holds without a log: that of the state or of a
/// snapshot.
pub(crate) fn newest_tree(config: &StorageConfig) -> Result<Option<Zxid>, StorageError> {
    newest_of(config, StateView::open(config).ok())
}

fn newest_of(
    config: &StorageConfig,
    state: Option<StateView>,
) -> Result<Option<Zxid>, StorageError> {
    let of_state = state.map(|state| state.marker.zxid);
    let of_snapshot = java::snapshots(&config.data_dir)?.pop();
    Ok(of_state.max(of_snapshot.map(|(zxid, _)| zxid)))
}

/// Moves all data of a stopped server into the quarantine, and returns the copy's dataDir. The
/// caller holds the locks.
pub fn move_all(config: &StorageConfig, why: &str) -> Result<PathBuf, MoveError> {
    let unchanged = |error| MoveError { error, copy: None };
    match layout::check(config) {
        Ok(()) | Err(StorageError::Swapped { .. }) => {}
        Err(error) => return Err(unchanged(error)),
    }

    // The copy is durable before anything is removed, so a crash loses no data.
    let copy = make_copy(config, Reason::Reset, why).map_err(unchanged)?;
    match remove_all(config, None) {
        Ok(()) => Ok(copy),
        Err(error) => Err(MoveError {
            error,
            copy: Some(copy),
        }),
    }
}

/// Why [`move_all`] has failed.
#[derive(Debug)]
pub struct MoveError {
    pub error: StorageError,
    /// The dataDir of the complete copy, if the removal of the originals had begun.
    pub copy: Option<PathBuf>,
}

/// Whether a copy would have any file besides the member record, including one that no server can
/// read.
pub fn has_files_to_copy(config: &StorageConfig) -> bool {
    let Layout { data, log } = Layout::of(config);
    let is_record = |file: &PathBuf| file.ends_with(epochs::RECORD);
    let is_empty = |dir: &PathBuf| os::list(dir).is_ok_and(|files| files.iter().all(is_record));
    ![data.db(), data.files, log.files].iter().all(is_empty)
}

/// Replaces all files of a stopped server by a member record. The caller holds the locks, and has
/// made a copy of any data.
pub fn replace_by_record(
    config: &StorageConfig,
    record: &MemberRecord,
) -> Result<(), StorageError> {
    let Layout { data, log } = Layout::of(config);
    let failed = |e| StorageError::io("writing the member record", &data.files, e);

    // That file would make the next start discard the record.
    atomic_file::remove(&config.data_log_dir.join(INITIALIZE)).map_err(failed)?;
    for dir in [&log, &data] {
        dir.create()
            .and_then(|()| dir.sync_names())
            .map_err(failed)?;
    }

    // The record comes first, so that no crash leaves an empty member that may found an ensemble.
    epochs::write_record(&data, record).map_err(failed)?;
    remove_all(config, Some(&data.files.join(epochs::RECORD)))
}

/// Durably removes the files in both `version-2` directories, and then the state and the marks. The
/// `LOCK` files and the file `spared` stay.
fn remove_all(config: &StorageConfig, spared: Option<&Path>) -> Result<(), StorageError> {
    let Layout { data, log } = Layout::of(config);

    // Until the marks are gone, a start sees that files are missing.
    for dir in [&data.files, &log.files, &data.own, &log.own] {
        let failed = |e| StorageError::io("emptying", dir, e);
        for path in os::list(dir).map_err(failed)? {
            let is_removable = path.is_file() || path.starts_with(&data.own);
            if is_removable && !path.ends_with("LOCK") && Some(path.as_path()) != spared {
                os::remove(&path)
                    .and_then(|()| atomic_file::sync_parent(&path))
                    .map_err(failed)?;
            }
        }
    }
    Ok(())
}

/// Keeps one damaged file of the log, which the caller then removes.
pub(crate) fn keep_file(log_dir: &Path, file: &Path) -> io::Result<()> {
    link_all(&[file.to_path_buf()], &dir_for_log(log_dir, file))
}

/// Durably copies one file of the log, which the caller then changes.
pub(crate) fn copy_file(log_dir: &Path, file: &Path) -> io::Result<()> {
    let dir = dir_for_log(log_dir, file);
    os::create_dir(&dir)?;
    let target = dir.join(file.file_name().unwrap_or_default());
    // A partial copy would only keep the disk full.
    copy_sparse(file, &target).inspect_err(|_| drop(fs::remove_file(&target)))?;
    atomic_file::sync_parent(&target)
}

/// The first directory for single files in which this file's name is free.
fn dir_for_log(log_dir: &Path, file: &Path) -> PathBuf {
    let copy = |name: &str| dir(log_dir).join(name).join(java::VERSION_DIR);
    let mut target = copy("logs");
    let mut number = 0;
    while target.join(file.file_name().unwrap_or_default()).exists() {
        number += 1;
        target = copy(&format!("logs-{number}"));
    }
    target
}

/// Frees the names `dirs` for a new copy. The previous copy is removed if `replaces` is set, and
/// otherwise renamed to `<reason>-<number>`. If a crash has left one half of a copy without a
/// number, that half gets the number of the other half.
fn rotate_previous_copy(reason: Reason, replaces: bool, dirs: [&Path; 2]) -> io::Result<()> {
    let numbered = |dir: &Path, number| dir.with_file_name(format!("{}-{number}", reason.name()));
    let mut number = 1;
    while dirs
        .iter()
        .any(|dir| dir.exists() && numbered(dir, number).exists())
    {
        number += 1;
    }

    let mut existing = dirs.iter().filter(|dir| dir.exists());
    existing.try_for_each(|dir| {
        if replaces {
            return os::remove(dir);
        }
        fs::rename(dir, numbered(dir, number)).and_then(|()| atomic_file::sync_parent(dir))
    })
}

/// Durably links or copies the files into `dir`.
fn link_all(files: &[PathBuf], dir: &Path) -> io::Result<()> {
    os::create_dir(dir)?;
    for file in files {
        let target = dir.join(file.file_name().unwrap_or_default());
        match fs::hard_link(file, &target).map_err(|e| e.kind()) {
            // A compaction may remove tables, and dataLogDir may be dataDir.
            Ok(()) | Err(ErrorKind::NotFound | ErrorKind::AlreadyExists) => {}
            Err(_) => copy_sparse(file, &target)?,
        }
    }
    atomic_file::sync_directory(dir)
}

/// Copies and syncs a file. Runs of zeros take no space, because Java pads each log with a hole of
/// up to 64 MiB.
fn copy_sparse(from: &Path, to: &Path) -> io::Result<()> {
    let source = File::open(from)?;
    let copy = File::create(to)?;
    copy.set_permissions(source.metadata()?.permissions())?;

    let mut chunk = vec![0; 64 << 10];
    let mut offset = 0;
    while let len @ 1.. = source.read_at(&mut chunk, offset)? {
        if !java::log_file::is_zero(&chunk[..len]) {
            copy.write_all_at(&chunk[..len], offset)?;
        }
        offset += len as u64;
    }

    // The loop has not written the zeros at the end.
    copy.set_len(offset)?;
    copy.sync_all()
}
