//! Quarantine: keeps stores that the server no longer uses, because they may hold evidence or the last copy of a write.
//!
//! ```text
//! <dataDir>/ferrokeeper/quarantine/<reason>/       reason incomplete ferrokeeper/state/
//! <dataLogDir>/ferrokeeper/quarantine/<reason>/    ferrokeeper/log/
//! ```
//! A copy has the layout of a data directory. Earlier copies, except of a diverged tree, are renamed to
//! `<reason>-1` and so on, and only the operator deletes them. The file `incomplete` is durable before an install
//! switches, and lets the next startup finish the copy. Java has no counterpart.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use base::atomic_file;
use proto::additions::identity::MemberRecord;

use crate::{StorageConfig, identity, layout};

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

/// Why stores are kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    /// A file was corrupt or missing.
    Damaged,
    /// The tree differed from that of the other members. Such a copy is only evidence, and replaces the previous one.
    Diverged,
    /// The stores held transactions that the replacement lacks.
    Replaced,
    /// The operator has reset the server.
    Reset,
    /// A Java server has continued from the same data.
    Exported,
}

impl Reason {
    fn name(self) -> &'static str {
        match self {
            Reason::Damaged => "damaged",
            Reason::Diverged => "diverged",
            Reason::Replaced => "replaced",
            Reason::Reset => "reset",
            Reason::Exported => "exported",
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

    /// Starts an incomplete copy that has only the metadata. Durable on return.
    pub(super) fn begin(&self, why: &str) -> io::Result<()> {
        match self.reason {
            Reason::Diverged => self.discard()?,
            _ => self.rename_previous()?,
        }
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

    fn rename_previous(&self) -> io::Result<()> {
        let dirs = [self.dir(&self.state), self.dir(&self.log)];
        let numbered =
            |dir: &Path, number| dir.with_file_name(format!("{}-{number}", self.reason.name()));
        let mut number = 1;
        while dirs.iter().any(|dir| numbered(dir, number).exists()) {
            number += 1;
        }
        let mut existing = dirs.iter().filter(|dir| dir.exists());
        existing.try_for_each(|dir| fs::rename(dir, numbered(dir, number)))
    }

    /// Durably moves `entry`, a file or directory in `root`, into the copy.
    pub(super) fn take(&self, root: &Path, entry: &Path) -> io::Result<()> {
        let target = self
            .counterpart(root)
            .join(entry.file_name().unwrap_or_default());
        fs::rename(entry, &target)?;
        atomic_file::sync_parent(&target)?;
        atomic_file::sync_parent(entry)
    }

    pub(super) fn finish(&self) -> io::Result<()> {
        let dir = self.dir(&self.state);
        tracing::warn!(
            "the previous data stays in {} until you delete it. See `ferrokeeper help recovery quarantine`",
            dir.display()
        );
        atomic_file::remove(&dir.join(INCOMPLETE))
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

/// Moves both stores of a stopped server into the quarantine, and returns the copy's directory. The caller holds the locks.
pub fn move_stores(config: &StorageConfig, reason: Reason, why: &str) -> io::Result<PathBuf> {
    let (log, state) = layout::roots(config);
    let copy = Quarantined::of(&log, &state, reason);
    copy.rename_previous()?;
    for root in [&log, &state].into_iter().filter(|root| root.exists()) {
        let target = copy.counterpart(root);
        fs::create_dir_all(&target)?;
        atomic_file::replace(&copy.dir(root).join(REASON), why.as_bytes())?;
        fs::rename(root, &target)?;
        target
            .ancestors()
            .take(4)
            .try_for_each(atomic_file::sync_parent)?;
    }
    crate::repair::take_report(&log, &state);
    Ok(copy.dir(&state))
}

/// The member record in the newest copy for this reason.
pub fn record(config: &StorageConfig, reason: Reason) -> Option<MemberRecord> {
    let (log, state) = layout::roots(config);
    let dir = Quarantined::of(&log, &state, reason).counterpart(&state);
    identity::read(&dir).ok().filter(|_| dir.exists())
}

/// The directory with the copies, for a dataDir or a dataLogDir.
pub fn dir(base: &Path) -> PathBuf {
    base.join("ferrokeeper").join(QUARANTINE)
}

/// Why the copy in `dir` was made, or `None` if `dir` is not a copy.
pub(super) fn reason_of(dir: &Path) -> Option<String> {
    let text = fs::read(dir.join(REASON)).ok()?;
    Some(String::from_utf8_lossy(&text).trim().to_owned())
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
