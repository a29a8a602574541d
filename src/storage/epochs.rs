//! Per-member metadata stored next to the log and the state. acceptedEpoch and currentEpoch are promises, made durable
//! before they are sent. The commit mark is a hint for restarts: the last zxid recorded as committed.
//!
//! As in Java, the epochs are two decimal text files in the state directory. Trailing tabs serve as a check digit
//! (`check_tabs`). The files live outside the stores because a member accepts an epoch before it has any history from
//! that epoch. The member record is kept beside them (`identity`). Corresponds to the epoch files of Java's
//! `QuorumPeer`.

use std::path::{Path, PathBuf};

use base::atomic_file;
use proto::additions::identity::MemberRecord;

use crate::error::{StorageError, unless_damaged};
use crate::{identity, mark};

/// This server's accepted and current epochs, with related marks and flags.
#[derive(Clone, Debug, Default)]
pub struct Epochs {
    dir: PathBuf,
    accepted: Option<i64>,
    current: Option<i64>,
    committed: Option<i64>,
    exact_from: Option<i64>,
    is_restored: bool,
    is_fuzzy: bool,
    record: MemberRecord,
    /// The files describe damaged stores, and only the accepted epoch is written. See `repair`.
    is_interim: bool,
}

impl Epochs {
    /// Reads the epoch files, marks and flags. A missing epoch file yields `None`, not zero.
    pub fn open(dir: &Path) -> Result<Self, StorageError> {
        let epochs = Self {
            dir: dir.to_path_buf(),
            accepted: read(&dir.join("acceptedEpoch"))?,
            current: read(&dir.join("currentEpoch"))?,
            // Read before `exact-mark`: a running server writes that mark before it removes this flag.
            is_fuzzy: dir.join(FUZZY).exists(),
            exact_from: mark::read(&dir.join(EXACT))?,
            committed: mark::read_hint(&dir.join(COMMITTED)),
            is_restored: dir.join(RESTORED).exists(),
            record: identity::read(dir)?,
            is_interim: false,
        };
        if let (Some(accepted), Some(current)) = (epochs.accepted, epochs.current)
            && current > accepted
        {
            let dir = epochs.dir;
            return Err(StorageError::EpochsCrossed {
                dir,
                accepted,
                current,
            });
        }
        Ok(epochs)
    }

    /// What is readable of a member's promises, for a member that has lost its history.
    pub(super) fn interim(dir: &Path) -> Result<Self, StorageError> {
        let epoch = |name| unless_damaged(read(&dir.join(name)));
        Ok(Self {
            dir: dir.to_path_buf(),
            accepted: epoch("acceptedEpoch")?.max(epoch("currentEpoch")?),
            record: MemberRecord {
                has_lost_data: true,
                is_recovering: false,
                standalone: None,
                ..unless_damaged(identity::read(dir))?
            },
            is_interim: true,
            ..Self::default()
        })
    }

    /// Like [`Epochs::interim`], with the marks that a reader of the damaged stores needs.
    pub(super) fn salvage(dir: &Path) -> Result<Self, StorageError> {
        Ok(Self {
            committed: mark::read_hint(&dir.join(COMMITTED)),
            exact_from: mark::read_hint(&dir.join(EXACT)),
            is_fuzzy: dir.join(FUZZY).exists(),
            ..Self::interim(dir)?
        })
    }

    /// Replaces the files that describe the damaged stores. Durable on return.
    pub(super) fn end_interim(&mut self) -> Result<(), StorageError> {
        self.is_interim = false;
        identity::write(&self.dir, &self.record)?;
        self.set_accepted(self.accepted.unwrap_or(0))?;
        self.set_fuzzy(self.is_fuzzy)?;
        ["currentEpoch", COMMITTED, EXACT, RESTORED]
            .iter()
            .try_for_each(|name| self.set_flag(name, false))
    }

    pub fn accepted(&self) -> Option<i64> {
        self.accepted
    }

    pub fn current(&self) -> Option<i64> {
        self.current
    }

    /// What this member knows about its ensemble.
    pub fn record(&self) -> &MemberRecord {
        &self.record
    }

    /// Durable on return.
    pub fn set_record(&mut self, record: MemberRecord) -> Result<(), StorageError> {
        if !self.is_interim {
            identity::write(&self.dir, &record)?;
        }
        self.record = record;
        Ok(())
    }

    /// The last zxid known to be committed, if any was recorded. Later zxids may be committed too.
    pub fn committed(&self) -> Option<i64> {
        self.committed.max(self.exact_from)
    }

    /// Records the commit mark without an fsync. If the write is lost, a restarted server merely sees an older mark.
    pub fn note_committed(&mut self, zxid: i64) {
        if self.committed.unwrap_or(0) >= zxid {
            return;
        }
        self.committed = Some(zxid);
        if let Err(e) = mark::write_hint(&self.dir.join(COMMITTED), zxid) {
            tracing::warn!("cannot record the last committed zxid: {e}");
        }
    }

    /// Whether the data was restored from a backup and has not been served since.
    pub fn is_restored(&self) -> bool {
        self.is_restored
    }

    /// Durable on return.
    pub fn set_restored(&mut self, is_restored: bool) -> Result<(), StorageError> {
        self.set_flag(RESTORED, is_restored)?;
        self.is_restored = is_restored;
        Ok(())
    }

    /// Whether the tree came from a leader's fuzzy snapshot and may lack the transactions that make it consistent.
    pub fn is_fuzzy(&self) -> bool {
        self.is_fuzzy
    }

    /// Whether a state at this marker is fuzzy. Until the next checkpoint, the state is the snapshot as received.
    pub fn is_fuzzy_at(&self, marker: i64) -> bool {
        self.is_fuzzy || self.exact_from > Some(marker)
    }

    /// Durable on return.
    pub fn set_fuzzy(&mut self, is_fuzzy: bool) -> Result<(), StorageError> {
        self.set_flag(FUZZY, is_fuzzy)?;
        self.is_fuzzy = is_fuzzy;
        Ok(())
    }

    /// The zxid at which the last snapshot from a leader became consistent. A state with an earlier zxid is still
    /// fuzzy.
    pub fn exact_from(&self) -> Option<i64> {
        self.exact_from
    }

    /// Records that the tree is consistent from `zxid` on. Durable on return, because the state on disk stays fuzzy
    /// until the next checkpoint.
    pub fn set_exact_from(&mut self, zxid: i64) -> Result<(), StorageError> {
        // A later commit mark belongs to the history that the snapshot replaced. The leader may reuse that zxid for a
        // proposal.
        if self.committed > Some(zxid) {
            mark::write_durably(&self.dir.join(COMMITTED), zxid)?;
            self.committed = Some(zxid);
        }
        mark::write_durably(&self.dir.join(EXACT), zxid)?;
        self.exact_from = Some(zxid);
        self.set_fuzzy(false)
    }

    fn set_flag(&self, name: &str, is_set: bool) -> Result<(), StorageError> {
        if self.is_interim {
            return Ok(());
        }
        let path = self.dir.join(name);
        let changed = if is_set {
            atomic_file::replace(&path, b"")
        } else {
            atomic_file::remove(&path)
        };
        changed.map_err(|e| StorageError::io("changing", &path, e))
    }

    /// Durable on return.
    pub fn set_accepted(&mut self, epoch: i64) -> Result<(), StorageError> {
        write(&self.dir.join("acceptedEpoch"), epoch)?;
        self.accepted = Some(epoch);
        Ok(())
    }

    /// Durable on return.
    pub fn set_current(&mut self, epoch: i64) -> Result<(), StorageError> {
        if !self.is_interim {
            write(&self.dir.join("currentEpoch"), epoch)?;
        }
        self.current = Some(epoch);
        Ok(())
    }
}

/// Whether the server in `dir` has been a member of an ensemble.
pub(super) fn exist(dir: &Path) -> bool {
    ["acceptedEpoch", "currentEpoch"]
        .iter()
        .any(|name| dir.join(name).exists())
}

const COMMITTED: &str = "commit-mark";
const RESTORED: &str = "restored";
const FUZZY: &str = "fuzzy";
const EXACT: &str = "exact-mark";

fn read(path: &Path) -> Result<Option<i64>, StorageError> {
    let content = atomic_file::read(path).map_err(|e| StorageError::io("reading", path, e))?;
    let Some(content) = content else {
        return Ok(None);
    };
    let text = String::from_utf8_lossy(&content);
    let tabs = text.matches('\t').count();
    match text.trim().parse() {
        Ok(epoch) if epoch >= 0 && (tabs == 0 || tabs == check_tabs(epoch)) => Ok(Some(epoch)),
        _ => Err(StorageError::damaged(
            "an epoch file",
            path,
            "it does not hold a decimal number, or a digit has changed",
        )),
    }
}

/// The number of tabs after an epoch: a check digit that earlier versions skip as whitespace. Any one changed digit
/// changes the remainder modulo 11. Undetected, a higher current epoch would let an outdated history win an election.
fn check_tabs(epoch: i64) -> usize {
    2 + epoch.rem_euclid(11) as usize
}

fn write(path: &Path, epoch: i64) -> Result<(), StorageError> {
    let text = format!("{epoch}{}", "\t".repeat(check_tabs(epoch)));
    atomic_file::replace(path, text.as_bytes()).map_err(|e| StorageError::io("writing", path, e))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn epochs_round_trip_and_missing_is_none() {
        let dir = tempfile::tempdir().unwrap();
        let mut epochs = Epochs::open(dir.path()).unwrap();
        assert_eq!((epochs.accepted(), epochs.current()), (None, None));
        epochs.set_accepted(7).unwrap();
        epochs.set_current(6).unwrap();
        let again = Epochs::open(dir.path()).unwrap();
        assert_eq!((again.accepted(), again.current()), (Some(7), Some(6)));
    }

    #[test]
    fn restored_and_fuzzy_flags_persist() {
        let dir = tempfile::tempdir().unwrap();
        let open = || Epochs::open(dir.path()).unwrap();
        assert!(!open().is_restored());
        open().set_restored(true).unwrap();
        assert!(open().is_restored());
        for is_fuzzy in [true, false] {
            open().set_fuzzy(is_fuzzy).unwrap();
            assert_eq!(open().is_fuzzy(), is_fuzzy);
        }
        open().set_restored(false).unwrap();
        assert!(!open().is_restored());
    }

    #[test]
    fn commit_mark_is_monotonic_and_ignored_if_torn() {
        let dir = tempfile::tempdir().unwrap();
        let mut epochs = Epochs::open(dir.path()).unwrap();
        assert_eq!(epochs.committed(), None);
        epochs.note_committed(5);
        epochs.note_committed(7);
        let mut again = Epochs::open(dir.path()).unwrap();
        again.note_committed(6);
        assert_eq!(again.committed(), Some(7));
        assert_eq!(Epochs::open(dir.path()).unwrap().committed(), Some(7));
        std::fs::write(dir.path().join(COMMITTED), b"torn").unwrap();
        assert_eq!(Epochs::open(dir.path()).unwrap().committed(), None);
    }

    #[test]
    fn exact_mark_counts_as_committed_without_commit_mark() {
        let dir = tempfile::tempdir().unwrap();
        let open = || Epochs::open(dir.path()).unwrap();
        open().set_fuzzy(true).unwrap();
        open().set_exact_from(7).unwrap();
        std::fs::write(dir.path().join(COMMITTED), b"torn").unwrap();
        assert_eq!((open().is_fuzzy(), open().committed()), (false, Some(7)));
    }

    /// A member that ran standalone has used zxids that its leader has yet to propose.
    #[test]
    fn snapshot_lowers_stale_commit_mark() {
        let dir = tempfile::tempdir().unwrap();
        let open = || Epochs::open(dir.path()).unwrap();
        let mut epochs = open();
        epochs.note_committed(200);
        epochs.set_fuzzy(true).unwrap();
        epochs.set_exact_from(7).unwrap();
        assert_eq!((epochs.committed(), open().committed()), (Some(7), Some(7)));
        epochs.note_committed(8);
        assert_eq!(open().committed(), Some(8));
    }

    #[test]
    fn a_current_epoch_above_the_accepted_one_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let mut epochs = Epochs::open(dir.path()).unwrap();
        epochs.set_accepted(1).unwrap();
        epochs.set_current(2).unwrap();
        let error = Epochs::open(dir.path()).unwrap_err().to_string();
        assert!(
            error.contains("The accepted epoch, 1 is less than the current epoch, 2"),
            "{error}"
        );
    }

    #[test]
    fn flipped_bit_never_yields_another_epoch() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("currentEpoch");
        for epoch in [0, 2, 11, 407] {
            write(&path, epoch).unwrap();
            let good = std::fs::read(&path).unwrap();
            for bit in 0..good.len() * 8 {
                let mut bad = good.clone();
                bad[bit / 8] ^= 1 << (bit % 8);
                std::fs::write(&path, bad).unwrap();
                let found = read(&path).unwrap_or(Some(epoch));
                assert_eq!(found, Some(epoch), "bit {bit}");
            }
        }
        std::fs::write(&path, "12\n").unwrap();
        assert_eq!(read(&path).unwrap(), Some(12), "a file without the check");
    }

    #[test]
    fn garbage_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("currentEpoch"), b"\xffabc").unwrap();
        assert!(matches!(
            Epochs::open(dir.path()),
            Err(StorageError::Damaged { .. })
        ));
    }
}
