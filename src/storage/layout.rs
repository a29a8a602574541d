//! The on-disk layout, and checks that both data directories belong to this program.
//!
//! ```text
//! <dataDir>/ferrokeeper/state/     FORMAT LOCK acceptedEpoch currentEpoch identity db/
//! <dataLogDir>/ferrokeeper/log/    FORMAT LOCK ack-mark purge-mark ballast outgrown db/
//! <dataDir>/ferrokeeper/taken-over Java's files that were imported or exported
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
use crate::error::{DirectoryKind, StorageError};
use crate::java::{self, ImportedFiles};
use crate::lock::DirectoryLock;
use crate::mark::AckMark;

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
pub struct Locks {
    _state: Option<DirectoryLock>,
    _log: Option<DirectoryLock>,
}

impl Locks {
    /// Locks those of the two directories that exist.
    pub fn take(config: &StorageConfig) -> Result<Locks, StorageError> {
        let (log, state) = roots(config);
        let take = |kind, dir: &Path| dir.is_dir().then(|| lock(kind, dir)).transpose();
        Ok(Locks {
            _log: take(DirectoryKind::Log, &log)?,
            _state: take(DirectoryKind::State, &state)?,
        })
    }
}

/// Creates and locks both directories.
pub(super) fn claim(config: &StorageConfig) -> Result<Layout, StorageError> {
    check_swapped(config)?;
    if !config.allow_java_files {
        Importing::check_ended(&config.data_dir)?;
    }
    let log = directory(DirectoryKind::Log, log_base(config), config)?;
    let state = directory(DirectoryKind::State, &config.data_dir, config)?;
    if log_base(config) != config.data_log_dir {
        tracing::warn!(
            "dataLogDir is not used, because the log is still in dataDir. Stop the server, and move {} into {}",
            log.display(),
            config.data_log_dir.join("ferrokeeper").display()
        );
    }
    let locks = Locks::take(config)?;
    if !config.allow_java_files && is_any_there(config) {
        check_no_newer_java_data(config)?;
    }
    Ok(Layout { state, log, locks })
}

/// Like [`claim`], and checks that the directories belong together.
pub(super) fn prepare(config: &StorageConfig) -> Result<Layout, StorageError> {
    let layout = claim(config)?;
    // If only the log exists, either the first startup was interrupted, or the state was lost. The purge mark shows
    // whether the log is enough to rebuild the state.
    if !is_pair(&layout.log, &layout.state)? {
        if !layout.log.join("FORMAT").exists() {
            AckMark::create(&layout.log, 0)?;
        }
        make_pair(&layout.log, &layout.state)?;
    }
    Ok(layout)
}

/// False if there is no state yet. Fails if there is a state without its log, whose `FORMAT` is written first.
fn is_pair(log: &Path, state: &Path) -> Result<bool, StorageError> {
    let shown = state.display();
    let why = match (
        read_format(DirectoryKind::State, state)?,
        read_format(DirectoryKind::Log, log)?,
    ) {
        (None, _) => return Ok(false),
        (state_id, log_id) if state_id == log_id => return Ok(true),
        (_, Some(_)) => format!("this log belongs to a different state store than {shown}"),
        (_, None) => format!("the log that belongs to {shown} is missing"),
    };
    Err(StorageError::damaged("the log", log, why))
}

/// Writes both `FORMAT` files, with the existing store id if there is one.
pub(super) fn make_pair(log: &Path, state: &Path) -> Result<(), StorageError> {
    let known = store_id(DirectoryKind::State, state).or(store_id(DirectoryKind::Log, log));
    let id = known.map_or_else(new_id, Ok);
    let id = id.map_err(|e| StorageError::io("generating the store ID", log, e))?;
    write_format(DirectoryKind::Log, log, &id)?;
    write_format(DirectoryKind::State, state, &id)
}

/// Whether the log is another server's. Store ids are random, so ids that mostly agree are one id, damaged.
pub(super) fn are_unrelated(log: &Path, state: &Path) -> bool {
    let ids = store_id(DirectoryKind::Log, log).zip(store_id(DirectoryKind::State, state));
    ids.is_some_and(|(a, b)| a.chars().zip(b.chars()).filter(|(a, b)| a != b).count() > a.len() / 2)
}

fn store_id(kind: DirectoryKind, dir: &Path) -> Option<String> {
    let id = read_format(kind, dir).ok()??;
    id.bytes()
        .all(|byte| byte.is_ascii_hexdigit())
        .then_some(id)
}

/// The root directories of the log and of the state, which need not exist.
pub(super) fn roots(config: &StorageConfig) -> (PathBuf, PathBuf) {
    (
        log_base(config).join("ferrokeeper/log"),
        config.data_dir.join("ferrokeeper/state"),
    )
}

/// If dataLogDir was added later, the log stays in dataDir until the operator moves the log.
fn log_base(config: &StorageConfig) -> &Path {
    if has_store(&config.data_dir, "log") && !has_store(&config.data_log_dir, "log") {
        &config.data_dir
    } else {
        &config.data_log_dir
    }
}

/// Locates the log and state directories for a reader, without creating or locking anything.
pub(super) fn find(config: &StorageConfig) -> Result<(PathBuf, PathBuf), StorageError> {
    check_swapped(config)?;
    Importing::check_ended(&config.data_dir)?;
    let (log, state) = roots(config);
    if !is_pair(&log, &state)? {
        let why = "this server's data is missing or incomplete".to_owned();
        return Err(StorageError::Foreign { dir: state, why });
    }
    Ok((log, state))
}

/// The finding, if opening the stores has failed because files are corrupt or missing. Otherwise returns `error`.
pub(super) fn damage(config: &StorageConfig, error: StorageError) -> Result<String, StorageError> {
    Importing::check_ended(&config.data_dir)?;
    match error {
        StorageError::Foreign { dir, why } if is_any_there(config) => {
            Ok(format!("{} is damaged: {why}", dir.display()))
        }
        error => error.damage().ok_or(error),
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
    let (data_dir, log_dir) = (config.data_dir.as_path(), config.data_log_dir.as_path());
    for (kind, base, other, proper) in [
        (DirectoryKind::Log, log_dir, DirectoryKind::State, data_dir),
        (
            DirectoryKind::State,
            data_dir,
            DirectoryKind::Log,
            log_base(config),
        ),
    ] {
        let found = base.join("ferrokeeper").join(name(other));
        if found.join("FORMAT").exists() && canonical(base) != canonical(proper) {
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

fn write_format(kind: DirectoryKind, dir: &Path, id: &str) -> Result<(), StorageError> {
    let path = dir.join("FORMAT");
    let text = format!("ferrokeeper {}\nformat {FORMAT}\nstore {id}\n", name(kind));
    atomic_file::replace(&path, text.as_bytes()).map_err(|e| StorageError::io("writing", &path, e))
}

fn new_id() -> io::Result<String> {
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
pub(crate) fn is_there(data_dir: &Path) -> bool {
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
