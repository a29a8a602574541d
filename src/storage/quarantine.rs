//! Quarantine: keeps stores that the server no longer uses, because they may hold evidence or the last copy of a write.
//!
//! ```text
//! <dataDir>/ferrokeeper/quarantine/<reason>/       reason incomplete ferrokeeper/state/
//! <dataLogDir>/ferrokeeper/quarantine/<reason>/    ferrokeeper/log/
//! ```
//! A copy has the layout of a data directory, and there is one copy for each [`Reason`]. The stores are renamed, so a
//! copy takes no additional space. The disk budget deletes all copies when the server needs the space. The file
//! `incomplete` is durable before the first rename, and lets the next startup finish the copy. Java has no counterpart.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use base::atomic_file;

use crate::{LogHandle, StorageError};

const QUARANTINE: &str = "quarantine";
const INCOMPLETE: &str = "incomplete";
const REASON: &str = "reason";
/// The small files that describe the stores. They are copied, because the server goes on using them.
const METADATA: [&str; 7] = [
    "FORMAT",
    "generation",
    "acceptedEpoch",
    "currentEpoch",
    "identity",
    "commit-mark",
    "exact-mark",
];

/// Why stores are kept. A new copy replaces the previous copy of the same reason.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    /// A file was corrupt or missing.
    Damaged,
    /// The tree differed from that of the other members.
    Diverged,
    /// The stores held transactions that the replacement lacks.
    Replaced,
}

impl Reason {
    fn name(self) -> &'static str {
        match self {
            Reason::Damaged => "damaged",
            Reason::Diverged => "diverged",
            Reason::Replaced => "replaced",
        }
    }
}

/// The copy of the stores for one reason, which need not exist.
pub(super) struct Quarantined {
    /// The root directories of the stores in use.
    log: PathBuf,
    state: PathBuf,
    reason: Reason,
}

impl Quarantined {
    pub(super) fn of(log: &Path, state: &Path, reason: Reason) -> Quarantined {
        Quarantined {
            log: log.to_path_buf(),
            state: state.to_path_buf(),
            reason,
        }
    }

    pub(super) fn exists(&self) -> bool {
        self.dir(&self.state).exists()
    }

    pub(super) fn is_incomplete(&self) -> bool {
        self.dir(&self.state).join(INCOMPLETE).exists()
    }

    pub(super) fn why(&self) -> String {
        let text = fs::read(self.dir(&self.state).join(REASON)).unwrap_or_default();
        String::from_utf8_lossy(&text).trim().to_owned()
    }

    /// Replaces the previous copy with an incomplete one that has only the metadata. Durable on return.
    pub(super) fn begin(&self, why: &str) -> io::Result<()> {
        self.discard()?;
        for root in [&self.log, &self.state] {
            let target = self.counterpart(root);
            fs::create_dir_all(&target)?;
            // From the store's directory up to `quarantine`.
            for dir in target.ancestors().take(4) {
                atomic_file::sync_parent(dir)?;
            }
            for name in METADATA {
                // A damaged file may be unreadable.
                if let Ok(content) = fs::read(root.join(name)) {
                    atomic_file::replace(&target.join(name), &content)?;
                }
            }
        }
        let dir = self.dir(&self.state);
        atomic_file::replace(&dir.join(REASON), format!("{why}\n").as_bytes())?;
        atomic_file::replace(&dir.join(INCOMPLETE), b"")
    }

    /// Durably moves `entry`, a file or directory in `root`, into the copy. If the copy has an entry of that name, that
    /// one is the original, and `entry` is deleted.
    pub(super) fn take(&self, root: &Path, entry: &Path) -> io::Result<()> {
        let name = entry.file_name().unwrap_or_default();
        let target = self.counterpart(root).join(name);
        if target.exists() {
            remove(entry)?;
        } else {
            fs::rename(entry, &target)?;
            atomic_file::sync_parent(&target)?;
        }
        atomic_file::sync_parent(entry)
    }

    pub(super) fn finish(&self) -> io::Result<()> {
        atomic_file::remove(&self.dir(&self.state).join(INCOMPLETE))?;
        let dir = self.dir(&self.log);
        tracing::warn!(
            "the previous data is kept while the disk has space, because {}. `ferrokeeper log {}` lists the \
             transactions",
            self.why(),
            dir.display()
        );
        Ok(())
    }

    pub(super) fn discard(&self) -> io::Result<()> {
        atomic_file::remove(&self.dir(&self.state).join(INCOMPLETE))?;
        remove(&self.dir(&self.state))?;
        remove(&self.dir(&self.log))
    }

    /// The directory in the copy that corresponds to `root`.
    pub(super) fn counterpart(&self, root: &Path) -> PathBuf {
        let name = root.file_name().unwrap_or_default();
        self.dir(root).join("ferrokeeper").join(name)
    }

    fn dir(&self, root: &Path) -> PathBuf {
        root.with_file_name(QUARANTINE).join(self.reason.name())
    }
}

/// Deletes all copies on the disk of the store in `root`.
pub(super) fn release(root: &Path) {
    let dir = root.with_file_name(QUARANTINE);
    if !dir.exists() {
        return;
    }
    match remove(&dir) {
        Ok(()) => tracing::warn!("deleted {}: the server needs the space", dir.display()),
        Err(e) => tracing::warn!("cannot delete {}: {e}", dir.display()),
    }
}

/// Opens the log of the copy in `dir` for reading, or returns `None` if `dir` is not a copy. The log may end early.
pub fn open_log(dir: &Path) -> Option<Result<LogHandle, StorageError>> {
    let is_copy = dir.canonicalize().ok()?.parent()?.ends_with(QUARANTINE);
    let log = newest_store(&dir.join("ferrokeeper/log")).filter(|_| is_copy)?;
    Some(LogHandle::salvage(&log))
}

/// The directory of the highest generation in `root`. The `generation` file may be damaged, or on another disk.
pub(super) fn newest_store(root: &Path) -> Option<PathBuf> {
    let entries = fs::read_dir(root).ok()?.flatten();
    let numbers = entries.filter_map(|entry| entry.file_name().to_str()?.parse::<u64>().ok());
    let newest = numbers.max();
    let dir = newest.map_or_else(|| root.to_path_buf(), |n| root.join(n.to_string()));
    dir.join("db").is_dir().then_some(dir)
}

/// Removes a file or a directory tree, which need not exist.
pub(super) fn remove(path: &Path) -> io::Result<()> {
    let removed = if path.is_dir() {
        fs::remove_dir_all(path)
    } else {
        fs::remove_file(path)
    };
    match removed {
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}
