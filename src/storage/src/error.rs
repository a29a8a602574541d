//! Storage errors, with advice for the operator.
//!
//! Every variant says what happened and where. Actionable errors end with what to do. This file
//! must not depend on RocksDB: `state` translates RocksDB's errors. Corresponds to Java's
//! `FileTxnSnapLog.DatadirException` (whose messages are kept verbatim) and `IOException`.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::time::Instant;

use base::ids::{Epoch, Zxid};
use base::locks::Mutex;
use datatree::tree::stored::InvalidNode;
use telemetry::logging::RepeatFilter;

use crate::java::JavaError;

/// A failure to open or write a store.
#[derive(Debug, thiserror::Error)]
pub enum StorageError {
    #[error(
        "Missing {kind} directory {dir}, automatic data directory creation is disabled \
         (zookeeper.datadir.autocreate is false). Please create this directory manually."
    )]
    MissingDirectory { kind: DirectoryKind, dir: PathBuf },

    #[error("Unable to create {kind} directory {dir}: {source}")]
    CannotCreateDirectory {
        kind: DirectoryKind,
        dir: PathBuf,
        source: std::io::Error,
    },

    #[error("Cannot write to {kind} directory {dir}: {source}")]
    CannotWriteDirectory {
        kind: DirectoryKind,
        dir: PathBuf,
        source: std::io::Error,
    },

    #[error(
        "no access to {place} while {doing}: {source}. Run Ferrokeeper as the server's user. That user must be \
         allowed to read and write the files: if necessary, give them to that user with `chown -R`"
    )]
    AccessDenied {
        doing: &'static str,
        place: PathBuf,
        source: std::io::Error,
    },

    #[error(
        "{text} directory has {other} files. Check if dataLogDir and dataDir configuration is \
         correct. ({found} exists)",
        text = match kind { DirectoryKind::Log => "Log", DirectoryKind::State => "Snapshot" },
        other = match kind { DirectoryKind::Log => "snapshot", DirectoryKind::State => "log" }
    )]
    Swapped { kind: DirectoryKind, found: PathBuf },

    #[error(
        "{dir} is in use by another process ({holder}). Two servers on one directory would corrupt the data: stop the \
         other one, or give this one a directory of its own."
    )]
    InUse { dir: PathBuf, holder: String },

    #[error(
        "{dir} was written by an earlier Ferrokeeper. Nothing in it was changed. To go on, run `export zoo.cfg` \
         with that program, move the directory `ferrokeeper` out of dataDir and dataLogDir, and start again."
    )]
    OlderFormat { dir: PathBuf },

    #[error(
        "{dir} was written by a newer Ferrokeeper (format {found}; this program knows up to \
         {known}). Nothing in it was changed. Start the newer version again."
    )]
    NewerFormat {
        dir: PathBuf,
        found: u32,
        known: u32,
    },

    #[error(
        "there is no data in {dir}. Set dataDir and dataLogDir to the directories of a server."
    )]
    NoData { dir: PathBuf },

    #[error(
        "the files in {dir} do not have the tree as of zxid {zxid}: {why}. Choose another point, or read a backup."
    )]
    NotRetained {
        dir: PathBuf,
        zxid: Zxid,
        why: String,
    },

    /// dataLogDir is new or not mounted, although dataDir has data.
    #[error("the log in {place} is damaged: its files are missing. {ADVICE}")]
    LogMissing { place: PathBuf },

    #[error("{what} in {place} is damaged: {why}. {ADVICE}")]
    Damaged {
        what: &'static str,
        place: PathBuf,
        why: String,
    },

    #[error(
        "{damage}. This member has repaired itself less than an hour ago, so the disk may be failing. Nothing was \
         moved. Check the disk and start the server again in {minutes} minutes, or delete {record} to allow a repair \
         now."
    )]
    RepairedRecently {
        damage: String,
        minutes: u64,
        record: PathBuf,
    },

    #[error(
        "no space left on the disk of {place}: {why}. The server stops here so that nothing is \
         acknowledged that is not on disk. Free some space and start it again; everything that \
         was acknowledged is kept."
    )]
    NoSpace { place: PathBuf, why: String },

    #[error("{doing} in {place}: {why}")]
    Io {
        doing: &'static str,
        place: PathBuf,
        why: String,
    },

    /// A write or an fsync has returned EIO.
    #[error("{doing} in {place}: {why}. {EIO_ADVICE}")]
    DiskFailed {
        doing: &'static str,
        place: PathBuf,
        why: String,
    },

    #[error(
        "{place} accepts no more writes because an earlier write failed. Restart the server; everything that was \
         acknowledged is kept."
    )]
    Poisoned { place: PathBuf },

    #[error("the content of {place} cannot be loaded: {why}")]
    Restore { place: PathBuf, why: String },

    #[error(
        "The accepted epoch, {:x} is less than the current epoch, {:x} in {dir}", accepted.0, current.0
    )]
    EpochsCrossed {
        dir: PathBuf,
        accepted: Epoch,
        current: Epoch,
    },
}

/// Why a [`StateVisitor`](crate::StateVisitor) has not accepted a record of the state.
#[derive(Debug, thiserror::Error)]
pub enum RecordError {
    #[error("ACL {0}: {1}")]
    Acl(u32, jute::Error),
    #[error(transparent)]
    Node(#[from] InvalidNode),
    #[error(transparent)]
    Write(#[from] std::io::Error),
}

/// Java's exit code after a failed write of the log.
const EXIT_DISK_FAILED: i32 = 10;

/// What to do about damaged files.
const ADVICE: &str = "Check the disk, and that the volumes of dataDir and dataLogDir are mounted. If you have changed \
    dataLogDir, move the logs in `version-2` from the old one to the new one. Otherwise `ferrokeeper recover zoo.cfg` \
    shows what can be read, and offers to continue from there. For a container, run that with `--volumes-from`: see \
    `ferrokeeper help containers recover-a-container`. See `ferrokeeper help corrupted-data`.";

/// What to do about an I/O error of the disk.
const EIO_ADVICE: &str =
    "The disk may be failing: check the kernel's log, and see `ferrokeeper help replace-disk`";

/// Failures of the machine, which RocksDB may quote in an error of the kind "Corruption".
const NOT_DAMAGE: [&str; 6] = [
    "No space left",
    "Disk quota exceeded",
    "Permission denied",
    "Read-only file system",
    "Too many open files",
    "Cannot allocate memory",
];

base::named_enum! {
    /// Which of the two directories an error is about. Java names the log's directory "data
    /// directory" and the snapshots' "snap directory".
    pub enum DirectoryKind {
        Log = "data",
        State = "snap",
    }
}

/// What a failure of RocksDB suggests about the state's files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StateFault {
    /// Files seem to be corrupt or missing.
    Corruption,
    /// Nothing shows that a file is damaged.
    Other,
}

impl StorageError {
    /// The process exit code for this error, matching Java's `ExitCode`.
    pub fn exit_code(&self) -> i32 {
        match self {
            Self::MissingDirectory { .. }
            | Self::CannotCreateDirectory { .. }
            | Self::CannotWriteDirectory { .. }
            | Self::AccessDenied { .. }
            | Self::Swapped { .. }
            | Self::InUse { .. }
            | Self::OlderFormat { .. }
            | Self::NewerFormat { .. }
            | Self::NoData { .. } => 3,
            Self::NoSpace { .. }
            | Self::Io { .. }
            | Self::DiskFailed { .. }
            | Self::Poisoned { .. } => EXIT_DISK_FAILED,
            Self::Damaged { .. }
            | Self::LogMissing { .. }
            | Self::RepairedRecently { .. }
            | Self::Restore { .. }
            | Self::NotRetained { .. }
            | Self::EpochsCrossed { .. } => 1,
        }
    }

    /// Whether this error stops the server even in housekeeping: the disk or the log has failed.
    pub fn is_fatal(&self) -> bool {
        matches!(self, Self::DiskFailed { .. } | Self::Poisoned { .. })
    }

    /// What has happened, without the advice for a server that has stopped. The advice to check a
    /// failing disk stays, since it suits every reader.
    pub fn cause(&self) -> String {
        match self {
            Self::NoSpace { place, why } => format!("no space in {}: {why}", place.display()),
            _ => self.damage().unwrap_or_else(|| self.to_string()),
        }
    }

    /// If files are corrupt or missing: the finding, without the advice.
    pub fn damage(&self) -> Option<String> {
        match self {
            Self::Damaged { what, place, why } => {
                Some(format!("{what} in {} is damaged: {why}", place.display()))
            }
            Self::LogMissing { place } => Some(format!(
                "the log in {} is damaged: its files are missing",
                place.display()
            )),
            Self::EpochsCrossed { .. } => Some(self.to_string()),
            _ => None,
        }
    }

    pub(crate) fn damaged(what: &'static str, place: &Path, why: impl Into<String>) -> Self {
        let place = place.to_path_buf();
        let why = why.into();
        Self::Damaged { what, place, why }
    }

    /// Wraps an OS error.
    pub(crate) fn io(doing: &'static str, place: &Path, source: std::io::Error) -> Self {
        let place = place.to_path_buf();
        match source.kind() {
            ErrorKind::StorageFull | ErrorKind::QuotaExceeded => {
                let why = format!("{doing}: {source}");
                Self::NoSpace { place, why }
            }
            ErrorKind::NotFound => Self::damaged("the data", &place, "a file is missing"),
            ErrorKind::PermissionDenied => Self::AccessDenied {
                doing,
                place,
                source,
            },
            _ if source.raw_os_error() == Some(libc::EIO) => {
                let why = source.to_string();
                Self::DiskFailed { doing, place, why }
            }
            _ => {
                let why = source.to_string();
                Self::Io { doing, place, why }
            }
        }
    }

    /// Classifies an error from the state by its message, because RocksDB does not expose errno.
    pub(crate) fn of_state(
        doing: &'static str,
        place: &Path,
        fault: StateFault,
        why: String,
    ) -> Self {
        let place = place.to_path_buf();
        if fault == StateFault::Corruption && !NOT_DAMAGE.iter().any(|cause| why.contains(cause)) {
            return Self::damaged("the state", &place, why);
        }
        if why.contains("No space left") || why.contains("Disk quota exceeded") {
            return Self::NoSpace { place, why };
        }
        if ends_with_error(&why, libc::EIO) {
            return Self::DiskFailed { doing, place, why };
        }
        Self::Io { doing, place, why }
    }
}

/// Whether a message from RocksDB reports this errno. RocksDB appends the C library's text, and
/// drops the code.
fn ends_with_error(message: &str, code: i32) -> bool {
    let error = std::io::Error::from_raw_os_error(code).to_string();
    message.ends_with(error.trim_end_matches(&format!(" (os error {code})")))
}

impl From<JavaError> for StorageError {
    fn from(error: JavaError) -> Self {
        match error {
            JavaError::Io {
                doing,
                path,
                source,
            } => match Self::io(doing, &path, source) {
                // A server only reads, lists and purges through `java`, and can try those again.
                Self::DiskFailed { doing, place, why } => {
                    let why = format!("{why}. {EIO_ADVICE}");
                    Self::Io { doing, place, why }
                }
                error => error,
            },
            JavaError::Snapshot { path, error } => {
                Self::damaged("the snapshot", &path, error.to_string())
            }
            JavaError::Log { path, offset } => Self::damaged(
                "the log",
                &path,
                format!("there is no valid entry at byte {offset}"),
            ),
            JavaError::Gap { path, after, next } => {
                let why = format!("transactions are missing between {after} and {next}");
                Self::damaged("the log", &path, why)
            }
            JavaError::Nothing { ref dir } => Self::damaged("the data", dir, error.to_string()),
        }
    }
}

/// Treats damaged content as absent.
pub(crate) fn unless_damaged<T: Default>(read: Result<T, StorageError>) -> Result<T, StorageError> {
    match read {
        Err(StorageError::Damaged { .. }) => Ok(T::default()),
        read => read,
    }
}

/// Exits after a storage error. Nothing more may be acknowledged, and only a restart can determine
/// what the store contains. After damage a member restarts instead: see `repair`.
pub fn fatal(error: &StorageError) -> ! {
    if let (Some(damage), Some(restart)) = (error.damage(), RESTART.get()) {
        tracing::error!("restarting for a self-repair: {damage}");
        restart();
    }
    telemetry::process::exit(error.exit_code(), error)
}

/// Handles the failure of a housekeeping task, which the server can do without, as when the disk is
/// full or no descriptor is free. Logs at most once a minute for each `task`, and exits only if the
/// error [is fatal](StorageError::is_fatal).
pub fn warn_or_exit(task: &'static str, error: &StorageError) {
    static FILTERS: Mutex<BTreeMap<&str, RepeatFilter>> = Mutex::new(BTreeMap::new());
    if error.is_fatal() {
        fatal(error);
    }
    let now = Instant::now();
    if FILTERS.lock().entry(task).or_default().admit("", now) {
        tracing::warn!("cannot {task}: {}", error.cause());
    }
}

static RESTART: OnceLock<Box<dyn Fn() + Send + Sync>> = OnceLock::new();

/// Makes [`fatal`] call `restart` after damage, instead of exiting. `restart` must replace or end
/// the process.
pub fn restart_after_damage(restart: impl Fn() + Send + Sync + 'static) {
    RESTART.get_or_init(|| Box::new(restart));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unreadable_snapshot_is_not_reported_as_an_unwritable_directory() {
        let error = StorageError::from(JavaError::Io {
            doing: "opening",
            path: "/data/version-2/snapshot.1".into(),
            source: std::io::Error::from_raw_os_error(libc::EACCES),
        });
        let text = error.to_string();
        for part in ["opening", "snapshot.1", "Permission denied", "chown -R"] {
            assert!(text.contains(part), "{text}");
        }
        assert!(!text.contains("Cannot write"), "{text}");
        assert_eq!((error.exit_code(), error.damage()), (3, None));
    }

    #[test]
    fn eio_gives_advice_for_reads_and_for_writes() {
        let eio = || std::io::Error::from_raw_os_error(libc::EIO);
        let read = StorageError::from(JavaError::Io {
            doing: "reading",
            path: "/data/version-2/log.1".into(),
            source: eio(),
        });
        let write = StorageError::io("syncing", Path::new("/data"), eio());
        assert!(!read.is_fatal());
        for error in [read, write] {
            assert!(error.to_string().ends_with(EIO_ADVICE), "{error}");
        }
    }

    #[test]
    fn only_eio_is_fatal_whatever_the_path_says() {
        let place = Path::new("Input/output error");
        for code in [libc::EIO, libc::EMFILE, libc::EACCES, libc::ENOSPC] {
            let error = StorageError::io("syncing", place, std::io::Error::from_raw_os_error(code));
            assert_eq!(error.is_fatal(), code == libc::EIO, "{error}");
        }
        for (text, is_fatal) in [("Input/output error", true), ("Permission denied", false)] {
            let why = format!("IO error: While fsync: {}: {text}", place.display());
            let error = StorageError::of_state("syncing", place, StateFault::Other, why);
            assert_eq!(error.is_fatal(), is_fatal, "{error}");
        }
    }
}
