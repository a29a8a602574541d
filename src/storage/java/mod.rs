//! A data directory in the format of Java's server, for import and export.
//!
//! ```text
//! <dataDir>/version-2/     snapshot.<zxid> acceptedEpoch currentEpoch
//! <dataLogDir>/version-2/  log.<zxid of the first entry>
//! ```
//! Everything is validated before use: seals, checksums, and that no transaction is missing between the snapshot and
//! the end of the log. A torn last entry is where the server crashed. A torn entry in the middle is corruption, which
//! Java's reader silently skips. Corresponds to Java's `FileTxnSnapLog` and `FileTxnLog`.

pub mod guard;
mod imported;
mod log;
mod read;
#[cfg(test)]
mod tests;
mod write;

use std::path::{Path, PathBuf};

pub use imported::{ImportedFiles, Origin, files, writer};
pub use log::{LogEnd, LogFiles};
pub use read::{JavaData, all_logs, logs_after, read, read_snapshot};
pub use write::{
    LogWriter, check_unused, remove_current_epoch, version_dir, write_epochs, write_snapshot,
};

use crate::snapshot::SnapshotError;

pub const VERSION_DIR: &str = "version-2";
const EPOCH_FILES: [&str; 2] = ["acceptedEpoch", "currentEpoch"];

#[derive(Debug, thiserror::Error)]
pub enum JavaError {
    #[error("{doing} {path}: {source}", path = path.display())]
    Io {
        doing: &'static str,
        path: PathBuf,
        source: std::io::Error,
    },
    #[error("{path} is not a usable snapshot: {error}", path = path.display())]
    Snapshot { path: PathBuf, error: SnapshotError },
    #[error("{path} is damaged at byte {offset}: {why}", path = path.display())]
    Log {
        path: PathBuf,
        offset: u64,
        why: String,
    },
    #[error("transactions are missing between 0x{after:x} and 0x{next:x}, in {path}", path = path.display())]
    Gap {
        path: PathBuf,
        after: i64,
        next: i64,
    },
    #[error("there is no usable snapshot in {dir}, but there are logs: data may have been lost", dir = dir.display())]
    NoSnapshot { dir: PathBuf },
    #[error("there is no Java ZooKeeper data in {dir}", dir = dir.display())]
    Nothing { dir: PathBuf },
    #[error(
        "{dir} is from a running Ferrokeeper server, whose data is in the directory `ferrokeeper` instead. Bring that \
         directory back, or restore a backup. To start without data, run `ferrokeeper reset zoo.cfg`. To start from \
         any older Java files there, run `ferrokeeper import zoo.cfg`",
        dir = dir.display()
    )]
    Guarded { dir: PathBuf },
    #[error(
        "the transaction log directory {dir} does not exist: without it the last writes would be missing. Is its disk \
         mounted, and is dataLogDir the one that the Java server used? If there never was a log, create the directory",
        dir = dir.display()
    )]
    NoLogDirectory { dir: PathBuf },
    #[error(
        "{text} directory has {kind} files. Check if dataLogDir and dataDir configuration is correct. ({found} exists)",
        text = if *kind == "log" { "Snapshot" } else { "Log" },
        found = found.display()
    )]
    Misplaced { kind: &'static str, found: PathBuf },
    #[error("{path} does not hold a decimal number", path = path.display())]
    Epoch { path: PathBuf },
    #[error("{dir} holds {name} already", dir = dir.display())]
    NotEmpty { dir: PathBuf, name: String },
}

fn io(doing: &'static str, path: &Path) -> impl FnOnce(std::io::Error) -> JavaError {
    let path = path.to_path_buf();
    move |source| JavaError::Io {
        doing,
        path,
        source,
    }
}

/// Lists the files named `<prefix>.<zxid in hex>`, including compressed ones, sorted by zxid. Other names are ignored:
/// they may be manual copies, possibly of a different history.
fn numbered(dir: &Path, prefix: &str) -> Result<Vec<(i64, PathBuf)>, JavaError> {
    let mut found = Vec::new();
    let entries = match std::fs::read_dir(dir) {
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => return Ok(found),
        entries => entries.map_err(io("listing", dir))?,
    };
    for entry in entries {
        let path = entry.map_err(io("listing", dir))?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let mut parts = name.split('.');
        if parts.next() != Some(prefix) || name.starts_with(guard::PREFIX) {
            continue;
        }
        let zxid = parts
            .next()
            .and_then(|hex| u64::from_str_radix(hex, 16).ok());
        if let (Some(zxid), None | Some("gz" | "snappy")) = (zxid, parts.next()) {
            found.push((zxid as i64, path));
        }
    }
    found.sort();
    Ok(found)
}
