//! The on-disk layout, and checks that both data directories belong to this program.
//!
//! ```text
//! <dataDir>/ferrokeeper/state/     FORMAT LOCK acceptedEpoch currentEpoch identity db/
//! <dataLogDir>/ferrokeeper/log/    FORMAT LOCK ack-mark purge-mark ballast outgrown db/
//! <dataDir>/ferrokeeper/taken-over the Java server's files that were read once, and how far
//! ```
//! See `install` for the layout after a snapshot install, and `repair` and `quarantine` for their files.
//!
//! `FORMAT` records the product, the format version and the store id, so that a mismatched log and state are detected.
//! Nothing is written until a directory is known to be ours or empty. `myid`, `initialize`, a pid file and an empty
//! `version-2` are ignored. Corresponds to the checks in Java's `FileTxnSnapLog` constructor.

use std::fs::{self, OpenOptions};
use std::io;
use std::path::{Path, PathBuf};

use base::atomic_file;

use crate::StorageConfig;
use crate::error::{ADVICE_PAIR, DirectoryKind, StorageError};
use crate::java::{self, ImportedFiles};
use crate::lock::DirectoryLock;
use crate::mark::AckMark;
use crate::quarantine;

/// The newest format that this program reads and writes.
const FORMAT: u32 = 1;

/// Both directories, checked and locked.
#[derive(Debug)]
pub(super) struct Layout {
    pub(super) state: PathBuf,
    pub(super) log: PathBuf,
    pub(super) locks: Locks,
}

/// Held while either store is open.
#[derive(Debug)]
pub(super) struct Locks {
    _state: DirectoryLock,
    _log: DirectoryLock,
}

/// Checks, creates and locks both directories.
pub(super) fn prepare(config: &StorageConfig) -> Result<Layout, StorageError> {
    check_swapped(config)?;
    if !config.allow_java_files {
        Importing::check_ended(&config.data_dir)?;
    }
    let log = directory(DirectoryKind::Log, &config.data_log_dir, config)?;
    let state = directory(DirectoryKind::State, &config.data_dir, config)?;
    let locks = lock_both(&log, &state)?;
    match (
        read_format(DirectoryKind::State, &state)?,
        read_format(DirectoryKind::Log, &log)?,
    ) {
        (Some(state_id), Some(log_id)) if state_id == log_id => {
            if !config.allow_java_files {
                check_no_newer_java_data(config)?;
            }
        }
        (Some(_), Some(_)) => {
            return Err(StorageError::Damaged {
                what: "the pair of directories",
                place: log,
                why: format!(
                    "this log belongs to a different state store than {}",
                    state.display()
                ),
                advice: ADVICE_PAIR,
            });
        }
        // The log's FORMAT is written first, so a state without a log means that the log was lost.
        (Some(_), None) => {
            return Err(StorageError::Damaged {
                what: "the log",
                place: log,
                why: format!("the log that belongs to {} is missing", state.display()),
                advice: ADVICE_PAIR,
            });
        }
        // Either the first startup was interrupted, or the state was lost. The purge mark shows whether the log is
        // enough to rebuild the state.
        (None, Some(id)) => write_format(DirectoryKind::State, &state, &id)?,
        (None, None) => {
            let id = new_id().map_err(|e| StorageError::io("generating the store ID", &log, e))?;
            AckMark::create(&log, 0)?;
            write_format(DirectoryKind::Log, &log, &id)?;
            write_format(DirectoryKind::State, &state, &id)?;
        }
    }
    Ok(Layout { state, log, locks })
}

pub(super) fn lock_both(log: &Path, state: &Path) -> Result<Locks, StorageError> {
    Ok(Locks {
        _log: lock(DirectoryKind::Log, log)?,
        _state: lock(DirectoryKind::State, state)?,
    })
}

/// The root directories of the log and of the state, which need not exist.
pub(super) fn roots(config: &StorageConfig) -> (PathBuf, PathBuf) {
    let root = |kind, base: &Path| base.join("ferrokeeper").join(name(kind));
    (
        root(DirectoryKind::Log, &config.data_log_dir),
        root(DirectoryKind::State, &config.data_dir),
    )
}

/// What the two `FORMAT` files say about each other.
pub(super) enum Formats {
    Intact,
    /// One file is corrupt or missing, and both stores are there.
    Damaged,
    /// A directory is missing, newer, or belongs to another server or program.
    Unrelated,
}

pub(super) fn formats(log: &Path, state: &Path) -> Formats {
    /// The ids of different stores are random, and agree in far fewer of their 16 digits.
    const FLIPPED_DIGITS_MAX: usize = 4;
    let is_flipped = |one: &str, other: &str| {
        let is_valid = |id: &str| id.len() == 16 && id.bytes().all(|b| b.is_ascii_hexdigit());
        let flipped = one.chars().zip(other.chars()).filter(|(a, b)| a != b);
        is_valid(one) != is_valid(other) || flipped.count() <= FLIPPED_DIGITS_MAX
    };
    let has_stores = || {
        [log, state]
            .map(quarantine::newest_store)
            .iter()
            .all(Option::is_some)
    };
    match (
        read_format(DirectoryKind::Log, log),
        read_format(DirectoryKind::State, state),
    ) {
        (Ok(Some(one)), Ok(Some(other))) if one == other => Formats::Intact,
        (Ok(Some(one)), Ok(Some(other))) if is_flipped(&one, &other) => Formats::Damaged,
        (Ok(Some(_)), Err(StorageError::Foreign { .. }))
        | (Err(StorageError::Foreign { .. }), Ok(Some(_)))
            if has_stores() =>
        {
            Formats::Damaged
        }
        _ => Formats::Unrelated,
    }
}

/// Locates the log and state directories for a reader, without creating or locking anything.
pub(super) fn find(config: &StorageConfig) -> Result<(PathBuf, PathBuf), StorageError> {
    Importing::check_ended(&config.data_dir)?;
    let (log, state) = roots(config);
    let log_id = read_format(DirectoryKind::Log, &log)?;
    let state_id = read_format(DirectoryKind::State, &state)?;
    match (log_id, state_id) {
        (Some(log_id), Some(state_id)) if log_id == state_id => Ok((log, state)),
        _ => Err(StorageError::Foreign {
            dir: state,
            why: "this server's data is missing or incomplete".to_owned(),
        }),
    }
}

/// A marker file that exists while a Java server's data is being imported. It means that the stores are incomplete, and
/// prevents a server from starting on them.
#[derive(Debug)]
pub struct Importing {
    path: PathBuf,
    /// False if an earlier, interrupted import left the file behind.
    is_new: bool,
}

impl Importing {
    fn path(data_dir: &Path) -> PathBuf {
        data_dir.join("ferrokeeper").join("importing")
    }

    /// Whether there are no stores yet, or only the incomplete stores of an interrupted import.
    pub fn is_target_unused(data_dir: &Path) -> bool {
        Self::path(data_dir).exists() || !is_there(data_dir)
    }

    /// Fails if an import has left the stores incomplete.
    pub fn check_ended(data_dir: &Path) -> Result<(), StorageError> {
        if !Self::path(data_dir).exists() {
            return Ok(());
        }
        let dir = data_dir.to_path_buf();
        let why = "an import or restore into it was interrupted; run that command again".to_owned();
        Err(StorageError::Foreign { dir, why })
    }

    /// Allows one import at a time. Acquire before writing the first file.
    pub fn lock(data_dir: &Path) -> Result<DirectoryLock, StorageError> {
        let dir = data_dir.join("ferrokeeper");
        fs::create_dir_all(&dir).map_err(|e| StorageError::io("creating", &dir, e))?;
        DirectoryLock::take(&dir)
    }

    /// Creates the marker file. Durable on return.
    pub fn begin(data_dir: &Path) -> Result<Importing, StorageError> {
        let path = Self::path(data_dir);
        let is_new = !path.exists();
        fs::create_dir_all(data_dir.join("ferrokeeper"))
            .and_then(|()| atomic_file::replace(&path, b""))
            .and_then(|()| atomic_file::sync_parent(&data_dir.join("ferrokeeper")))
            .map_err(|e| StorageError::io("writing", &path, e))?;
        Ok(Importing { path, is_new })
    }

    /// Call if the import could not start, because the directory is unusable or locked by another process.
    pub fn give_up(self) {
        if self.is_new {
            // A leftover marker would stop servers from starting and tell the operator to import again.
            let _ = fs::remove_file(&self.path);
        }
    }

    /// Call when the import is complete.
    pub fn end(self) -> Result<(), StorageError> {
        atomic_file::remove(&self.path).map_err(|e| StorageError::io("removing", &self.path, e))
    }
}

/// Fails if a Java server has written transactions since the import, because the stores lack them.
pub fn check_no_newer_java_data(config: &StorageConfig) -> Result<(), StorageError> {
    let taken_over = ImportedFiles::read(&config.data_dir)
        .map_err(|e| StorageError::io("reading `taken-over`", &config.data_dir, e))?;
    match taken_over.is_outdated([&config.data_dir, &config.data_log_dir]) {
        None => Ok(()),
        Some((dir, example)) => Err(StorageError::JavaWentOn {
            dir: dir.to_path_buf(),
            own: config.data_dir.join("ferrokeeper"),
            example,
        }),
    }
}

/// With separate data and log directories, each holds one kind of store. If the two settings are swapped by mistake,
/// the server must not start with a new, empty tree.
fn check_swapped(config: &StorageConfig) -> Result<(), StorageError> {
    let canonical = |dir: &Path| dir.canonicalize().unwrap_or_else(|_| dir.to_path_buf());
    if canonical(&config.data_dir) == canonical(&config.data_log_dir) {
        return Ok(());
    }
    for (kind, base, other) in [
        (
            DirectoryKind::Log,
            &config.data_log_dir,
            DirectoryKind::State,
        ),
        (DirectoryKind::State, &config.data_dir, DirectoryKind::Log),
    ] {
        let found = base.join("ferrokeeper").join(name(other));
        if found.join("FORMAT").exists() {
            return Err(StorageError::Swapped { kind, found });
        }
    }
    Ok(())
}

/// Returns the directory of one store, creating it if allowed.
fn directory(
    kind: DirectoryKind,
    base: &Path,
    config: &StorageConfig,
) -> Result<PathBuf, StorageError> {
    let own = base.join("ferrokeeper");
    let dir = own.join(name(kind));
    // An import that failed before writing anything leaves the directory without a store.
    if !config.allow_java_files
        && !dir.join("FORMAT").exists()
        && let Some(example) = java::files(base).into_iter().next()
    {
        return Err(StorageError::JavaData {
            dir: base.to_path_buf(),
            example,
        });
    }
    if dir.is_dir() {
        return Ok(dir);
    }
    // With autocreate off, a script from Java's distribution creates the directories, and that script only creates
    // `version-2`.
    if !config.autocreate && !own.is_dir() && !base.join("version-2").is_dir() {
        return Err(StorageError::MissingDirectory { kind, dir: own });
    }
    match fs::create_dir_all(&dir).and_then(|()| sync_new_directories(base)) {
        Ok(()) => Ok(dir),
        Err(source) => Err(StorageError::CannotCreateDirectory { kind, dir, source }),
    }
}

fn sync_new_directories(base: &Path) -> io::Result<()> {
    atomic_file::sync_parent(&base.join("ferrokeeper").join("x"))?;
    atomic_file::sync_parent(&base.join("ferrokeeper"))?;
    match base.canonicalize() {
        Ok(base) => atomic_file::sync_parent(&base).or(Ok(())),
        Err(_) => Ok(()),
    }
}

fn lock(kind: DirectoryKind, dir: &Path) -> Result<DirectoryLock, StorageError> {
    DirectoryLock::take(dir).map_err(|error| match error {
        StorageError::Io { why, .. } => StorageError::CannotWriteDirectory {
            kind,
            dir: dir.to_path_buf(),
            // Advice for the operator needs the error kind, not just the message.
            source: match open_again(dir) {
                Err(error) => error,
                Ok(_) => io::Error::other(why),
            },
        },
        other => other,
    })
}

fn open_again(dir: &Path) -> io::Result<fs::File> {
    let mut options = OpenOptions::new();
    options.append(true).create(true).open(dir.join("LOCK"))
}

/// The id of the store in `dir`, or `None` if nothing has been written there yet.
fn read_format(kind: DirectoryKind, dir: &Path) -> Result<Option<String>, StorageError> {
    let path = dir.join("FORMAT");
    let foreign = |why: String| StorageError::Foreign {
        dir: dir.to_path_buf(),
        why,
    };
    let content = atomic_file::read(&path).map_err(|e| StorageError::io("reading", &path, e))?;
    let Some(content) = content else {
        return match unexpected_file(dir).map_err(|e| StorageError::io("listing", dir, e))? {
            Some(name) => Err(foreign(format!("it has no FORMAT file but holds {name}"))),
            None => Ok(None),
        };
    };
    let text = String::from_utf8_lossy(&content);
    let mut lines = text.lines();
    if lines.next() != Some(&format!("ferrokeeper {}", name(kind))) {
        return Err(foreign(format!(
            "its FORMAT file does not begin with `ferrokeeper {}`",
            name(kind)
        )));
    }
    let found = lines.next().and_then(|line| line.strip_prefix("format "));
    match found.and_then(|number| number.parse::<u32>().ok()) {
        Some(FORMAT) => {}
        Some(found) if found > FORMAT => {
            return Err(StorageError::NewerFormat {
                dir: dir.to_path_buf(),
                found,
                known: FORMAT,
            });
        }
        _ => {
            return Err(foreign(
                "its FORMAT file has no valid format version".to_owned(),
            ));
        }
    }
    match lines.next().and_then(|line| line.strip_prefix("store ")) {
        Some(id) if !id.is_empty() => Ok(Some(id.to_owned())),
        _ => Err(foreign("its FORMAT file has no store ID".to_owned())),
    }
}

/// Finds a file that an interrupted first startup could not have left behind.
fn unexpected_file(dir: &Path) -> io::Result<Option<String>> {
    const LEFT_BEHIND: [&str; 4] = ["LOCK", "FORMAT.tmp", "ack-mark", "ack-mark.tmp"];
    let entries = match fs::read_dir(dir) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(None),
        entries => entries?,
    };
    for entry in entries {
        let name = entry?.file_name().to_string_lossy().into_owned();
        if !LEFT_BEHIND.contains(&name.as_str()) {
            return Ok(Some(name));
        }
    }
    Ok(None)
}

pub(super) fn write_format(kind: DirectoryKind, dir: &Path, id: &str) -> Result<(), StorageError> {
    let path = dir.join("FORMAT");
    let text = format!("ferrokeeper {}\nformat {FORMAT}\nstore {id}\n", name(kind));
    atomic_file::replace(&path, text.as_bytes()).map_err(|e| StorageError::io("writing", &path, e))
}

pub(super) fn new_id() -> io::Result<String> {
    let mut bytes = [0u8; 8];
    getrandom::fill(&mut bytes).map_err(|e| io::Error::other(e.to_string()))?;
    Ok(format!("{:016x}", u64::from_be_bytes(bytes)))
}

fn name(kind: DirectoryKind) -> &'static str {
    match kind {
        DirectoryKind::Log => "log",
        DirectoryKind::State => "state",
    }
}

/// Whether a directory has stores of this program.
pub fn is_there(data_dir: &Path) -> bool {
    has_store(data_dir, "state")
}

/// Whether a state or a log exists. The state can be rebuilt from a complete log.
pub fn is_any_there(config: &StorageConfig) -> bool {
    is_there(&config.data_dir) || has_store(&config.data_log_dir, "log")
}

fn has_store(dir: &Path, name: &str) -> bool {
    let store = dir.join("ferrokeeper").join(name);
    store.join("FORMAT").exists()
}
