//! The stop mark, which lets a server start with a new, empty dataLogDir, as in a container with
//! one volume.
//!
//! With `snapshot.atStop`, a clean stop writes a final snapshot, which has every transaction of
//! the log. The **stop mark** names that snapshot by its checksum. **A start needs no log if the
//! mark names the newest snapshot, and Java has written no epoch since.** Every server makes the
//! mark invalid before it acknowledges a write, even without knowing of it:
//!
//! | Server | What it does first |
//! |---|---|
//! | any release of Ferrokeeper | durably removes the mark at its start, because the name is that of a staged file |
//! | a member in self-repair | installs its leader's snapshot |
//! | Java, standalone | writes a snapshot at its start |
//! | Java, as a member | writes `currentEpoch` |
//!
//! Those snapshots may have the same name and tree as the final one, but their header differs, and
//! so their checksum.
//!
//! A copy of the mark stays with the log. If a start finds only that copy, although dataDir has the
//! final snapshot or a later one, then a server has run with another dataLogDir in between, and
//! this log lacks that server's writes. So the copy is written last, and removed first.
//!
//! The other marks cannot do this job: the ack mark is lost with the log, and those in dataDir lag
//! behind the log. Java has no counterpart, and starts without the missing writes.

use std::io;
use std::path::Path;

use base::atomic_file;

use super::layout::Layout;
use super::mark;
use crate::{StorageError, java};

/// The name must match what `Directory::remove_staged` removes, in all releases.
const STOP_MARK: &str = "next-start-needs-no-log.tmp";

/// What a start finds out about the log directory, and about the last stop.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LogEvidence {
    pub mark: StopMark,
    /// Java has written an epoch file since this server last started.
    pub has_java_run: bool,
    /// dataLogDir is new or not mounted, although dataDir has data.
    pub is_log_gone: bool,
    /// The log reaches beyond the newest snapshot. If it ended with a final snapshot, dataDir is an
    /// older copy.
    pub is_log_ahead: bool,
}

/// The state of the stop mark.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StopMark {
    Absent,
    /// Only dataLogDir has its copy.
    OnlyWithLog,
    /// The mark is damaged, or names another snapshot than the newest.
    Outdated,
    NamesNewestSnapshot,
}

impl LogEvidence {
    /// Says what is wrong with the log in `dir`, if acknowledged writes may be in another
    /// dataLogDir. Does no I/O.
    pub(crate) fn objection(self, dir: &Path) -> Option<StorageError> {
        match self.mark {
            StopMark::NamesNewestSnapshot if !self.has_java_run => None,
            StopMark::OnlyWithLog if !self.is_log_ahead => Some(StorageError::damaged(
                "the log",
                dir,
                "its newest files are missing, because the server has run with another dataLogDir",
            )),
            _ if self.is_log_gone => Some(StorageError::LogMissing { place: dir.into() }),
            _ => None,
        }
    }
}

impl StopMark {
    pub(crate) fn read(layout: &Layout, newest_snapshot: &Path) -> StopMark {
        let path = layout.data.files.join(STOP_MARK);
        let named = mark::read(&path).map(i64::cast_unsigned);
        if named.is_some() && named == java::snapshot_checksum(newest_snapshot) {
            StopMark::NamesNewestSnapshot
        } else if path.exists() {
            StopMark::Outdated
        } else if layout.log.files.join(STOP_MARK).exists() {
            StopMark::OnlyWithLog
        } else {
            StopMark::Absent
        }
    }

    /// Durably marks a final snapshot, which is durable itself.
    pub(crate) fn write(layout: &Layout, snapshot: &Path) -> io::Result<()> {
        let checksum = java::snapshot_checksum(snapshot).ok_or(io::ErrorKind::NotFound)?;
        let content = mark::encode([checksum.cast_signed()]);

        // The copy comes last. Alone, it would tell a start that the server has run with another
        // dataLogDir.
        layout.data.replace(STOP_MARK, &content)?;
        layout.log.replace(STOP_MARK, &content)
    }

    /// Durably removes the mark and its copy.
    pub(crate) fn remove(layout: &Layout) -> io::Result<()> {
        atomic_file::remove(&layout.log.files.join(STOP_MARK))?;
        atomic_file::remove(&layout.data.files.join(STOP_MARK))
    }
}
