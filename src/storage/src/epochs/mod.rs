//! Per-member metadata stored next to the log and the state. acceptedEpoch and currentEpoch are
//! promises, made durable before they are sent. The commit mark is a hint for restarts: the last
//! zxid recorded as committed.
//!
//! The epochs are Java's two files. Java reads only the first line, so a second line of tabs serves
//! as a check digit, and shows which server wrote last. A third line of `currentEpoch` ties that
//! file to the timeline ([`Fingerprint`]). The member record and the flags are beside the epochs in
//! `version-2`, so that they are copied and deleted together with the data. Corresponds to the
//! epoch files of Java's `QuorumPeer`.

mod fingerprint;
mod identity;
pub(crate) mod small_files;

use std::io;
use std::path::Path;

use base::atomic_file;
use base::ids::{Epoch, Zxid};
use fingerprint::Fingerprint;
use proto::additions::identity::{Identity, MemberRecord};
use proto::additions::timeline::Timeline;
use small_files::SmallFiles;

use crate::disk::layout::Directory;
use crate::disk::mark;
use crate::error::{StorageError, unless_damaged};

pub(crate) const ACCEPTED: &str = "acceptedEpoch";
pub(crate) const CURRENT: &str = "currentEpoch";
/// See [`announce`].
const ANNOUNCED: &str = "currentEpoch.tmp";
pub(crate) const RECORD: &str = "ferrokeeper.identity";
const RESTORED: &str = "ferrokeeper.restored";
const FUZZY: &str = "ferrokeeper.fuzzy";
const EXACT: &str = "ferrokeeper.exact-mark";
/// The commit mark, which is outside of `version-2` because it changes every second.
const COMMITTED: &str = "commit-mark";

/// This server's accepted and current epochs, with related marks and flags.
#[derive(Clone, Debug, Default)]
pub struct Epochs {
    pub(crate) files: SmallFiles,
    accepted: Option<Epoch>,
    current: Option<Epoch>,
    /// What `currentEpoch` said about its epoch's tag when the files were opened.
    fingerprint: Option<Fingerprint>,
    committed: Option<Zxid>,
    exact_from: Option<Zxid>,
    is_restored: bool,
    is_fuzzy: bool,
    record: MemberRecord,
    /// The files describe damaged data, and only the accepted epoch is written. See `repair`.
    is_interim: bool,
}

impl Epochs {
    /// Reads the epoch files, marks and flags. A missing epoch file yields `None`, not zero.
    pub fn open(data_dir: &Path) -> Result<Self, StorageError> {
        let files = SmallFiles::new(Directory::for_data(data_dir));
        let flag = |name| files.read(name, |_| Some(())).map(|found| found.is_some());
        let with_fingerprint =
            |content: &[u8]| Some((decode(content)?, Fingerprint::decode(content)));
        // A running server writes `accepted` before `current`, and the exact mark before it removes
        // the fuzzy flag.
        let (current, fingerprint) = files.read(CURRENT, with_fingerprint)?.unzip();
        let epochs = Self {
            current,
            fingerprint: fingerprint.flatten(),
            accepted: files.read(ACCEPTED, decode)?,
            is_fuzzy: flag(FUZZY)?,
            exact_from: files.read(EXACT, mark::decode)?.map(|[zxid]| Zxid(zxid)),
            committed: mark::read(&files.dir.own.join(COMMITTED)).map(Zxid),
            is_restored: flag(RESTORED)?,
            record: files.read(RECORD, identity::decode)?.unwrap_or_default(),
            is_interim: false,
            files,
        };

        if let (Some(accepted), Some(current)) = (epochs.accepted, epochs.current)
            && current > accepted
        {
            let dir = epochs.files.dir.files;
            return Err(StorageError::EpochsCrossed {
                dir,
                accepted,
                current,
            });
        }
        Ok(epochs)
    }

    /// Reads what is left of the epochs and the member record, for a member that has lost its
    /// history. The accepted epoch is the higher of the readable epochs, so the member keeps its
    /// promises. There is no current epoch, and the standing records the damage.
    pub(crate) fn interim(data_dir: &Path) -> Result<Self, StorageError> {
        let files = SmallFiles::new(Directory::for_data(data_dir));
        let epoch = |name| unless_damaged(files.read(name, decode));
        let record = unless_damaged(files.read(RECORD, identity::decode))?.unwrap_or_default();

        Ok(Self {
            accepted: epoch(ACCEPTED)?.max(epoch(CURRENT)?),
            record: MemberRecord {
                standing: record.standing.damaged(),
                is_recovering: false,
                standalone: None,
                ..record
            },
            is_interim: true,
            files,
            ..Self::default()
        })
    }

    /// Like [`Epochs::interim`], with the marks that a reader of the damaged files needs.
    pub(crate) fn salvage(data_dir: &Path) -> Result<Self, StorageError> {
        let dir = Directory::for_data(data_dir);
        Ok(Self {
            committed: mark::read(&dir.own.join(COMMITTED)).map(Zxid),
            exact_from: mark::read(&dir.files.join(EXACT)).map(Zxid),
            is_fuzzy: dir.files.join(FUZZY).exists(),
            ..Self::interim(data_dir)?
        })
    }

    /// Ends a self-repair's interim: writes the record, the accepted epoch and the fuzzy flag from
    /// memory, and removes `currentEpoch`, the restored flag and the marks, which describe the
    /// damaged data. Durable on return.
    pub(crate) fn end_interim(&mut self) -> Result<(), StorageError> {
        self.is_interim = false;
        self.set_record(self.record.clone())?;

        // `currentEpoch` may be the only readable promise, so it is removed only after
        // `acceptedEpoch` is written.
        self.set_accepted(self.accepted.unwrap_or(Epoch::ZERO))?;
        self.set_fuzzy(self.is_fuzzy)?;
        self.set_flag(CURRENT, false)?;
        self.set_restored(false)?;
        self.forget_marks()
    }

    pub(crate) fn has_record(&self) -> bool {
        self.files.dir.files.join(RECORD).exists()
    }

    /// Whether the timeline describes other files, as after an operator has copied another member's
    /// snapshots, logs and epoch files, and left the member record.
    pub(crate) fn has_foreign_timeline(&self) -> bool {
        // During a synchronisation the timeline is the leader's, and may lack a current epoch that
        // never had a quorum.
        let settled = self.current.filter(|_| self.accepted == self.current);
        let timeline = &self.record.timeline;
        let is_foreign = settled
            .zip(self.fingerprint)
            .is_some_and(|(epoch, found)| Fingerprint::of(timeline, epoch) != Some(found));
        is_foreign && !timeline.epochs().is_empty()
    }

    /// Durably empties the record's timeline if that timeline describes other files (see
    /// [`Epochs::has_foreign_timeline`]). Call before anything else is written.
    pub(crate) fn drop_foreign_timeline(&mut self) -> Result<(), StorageError> {
        if !self.has_foreign_timeline() {
            return Ok(());
        }

        tracing::warn!(
            "{CURRENT} comes from another history than {RECORD}: forgetting the tags of the epochs"
        );
        self.set_record(MemberRecord {
            timeline: Timeline::default(),
            ..self.record.clone()
        })
    }

    /// Whether Java has followed or led since this server last did.
    pub(crate) fn has_java_run(&self) -> bool {
        self.is_from_java(ACCEPTED) || self.is_from_java(CURRENT)
    }

    /// Whether an epoch file exists and lacks our check digit, so that Java has written the file
    /// last.
    fn is_from_java(&self, name: &str) -> bool {
        let content = atomic_file::read(&self.files.dir.files.join(name));
        matches!(content, Ok(Some(content)) if !content.contains(&b'\t'))
    }

    /// Updates the record if Java has used the files, and rewrites Java's epoch files with our
    /// check digit. `last` is the end of the log. Marks beyond that end are removed in any case.
    ///
    /// A member that Java has synchronised has its whole history, and so keeps its vote. Its
    /// identity is tentative, as after any time under a Java leader.
    pub(crate) fn take_over_from_java(&mut self, last: Zxid) -> Result<(), StorageError> {
        if self.committed() > Some(last) {
            self.forget_marks()?;
        }

        if let Some(current) = self.current
            && self.is_from_java(CURRENT)
        {
            let tentative = |identity| Identity {
                is_confirmed: false,
                ..identity
            };
            // Java also writes the file if that is missing, without having met a leader.
            self.set_record(MemberRecord {
                identity: self.record.identity.map(tentative),
                standing: self.record.standing.used_by_java(),
                ..MemberRecord::default()
            })?;
            self.set_restored(false)?;

            // Rewriting `currentEpoch` erases the sign that Java has run, so the record must be
            // durable first. It also removes `currentEpoch.tmp`, which Java still needs if the
            // history is in a later epoch.
            self.set_current(current)?;
            let announced = announce(&self.files.dir, last.epoch());
            announced.map_err(|e| StorageError::io("writing", &self.files.dir.files, e))?;
        }

        match self.accepted {
            Some(accepted) if self.is_from_java(ACCEPTED) => self.set_accepted(accepted),
            _ => Ok(()),
        }
    }

    fn forget_marks(&mut self) -> Result<(), StorageError> {
        self.forget_committed()?;
        self.exact_from = None;
        self.set_flag(EXACT, false)
    }

    pub(crate) fn forget_committed(&mut self) -> Result<(), StorageError> {
        self.committed = None;
        let path = self.files.dir.own.join(COMMITTED);
        atomic_file::remove(&path).map_err(|e| StorageError::io("removing", &path, e))
    }

    pub fn accepted(&self) -> Option<Epoch> {
        self.accepted
    }

    pub fn current(&self) -> Option<Epoch> {
        self.current
    }

    /// What this member knows about its ensemble.
    pub fn record(&self) -> &MemberRecord {
        &self.record
    }

    /// Durably replaces the member record.
    pub fn set_record(&mut self, record: MemberRecord) -> Result<(), StorageError> {
        if !self.is_interim {
            self.files
                .set(RECORD, Some(identity::encode(&record).into()))?;
        }
        self.record = record;
        Ok(())
    }

    /// The last zxid known to be committed, if any was recorded. Later zxids may be committed too.
    pub fn committed(&self) -> Option<Zxid> {
        self.committed.max(self.exact_from)
    }

    /// Whether a commit mark was recorded for these files. False if the files have come from Java
    /// or from a copy, and this member has not caught up with them since.
    pub fn has_commit_mark(&self) -> bool {
        self.committed.is_some()
    }

    /// Records the commit mark. Only the first is synced: if a later one is lost, a restarted
    /// server sees an older mark.
    pub fn note_committed(&mut self, zxid: Zxid) {
        if self.committed.unwrap_or(Zxid::ZERO) >= zxid {
            return;
        }

        self.committed = Some(zxid);
        let path = self.files.dir.own.join(COMMITTED);
        if let Err(e) = mark::write_hint(&path, zxid) {
            let error = StorageError::io("writing", &path, e);
            crate::warn_or_exit("record the last committed zxid", &error);
        }
    }

    /// Whether the data was restored from a backup and has not been served since.
    pub fn is_restored(&self) -> bool {
        self.is_restored
    }

    /// Durably sets [`Epochs::is_restored`].
    pub fn set_restored(&mut self, is_restored: bool) -> Result<(), StorageError> {
        self.set_flag(RESTORED, is_restored)?;
        self.is_restored = is_restored;
        Ok(())
    }

    /// Whether the tree came from a leader's fuzzy snapshot and may lack the transactions that make
    /// it consistent.
    pub fn is_fuzzy(&self) -> bool {
        self.is_fuzzy
    }

    /// Whether a tree that is loaded at this zxid is fuzzy, because the tree came from a leader's
    /// snapshot.
    pub fn is_fuzzy_at(&self, marker: Zxid) -> bool {
        self.is_fuzzy || self.exact_from > Some(marker)
    }

    /// Whether a snapshot with this zxid may have come from a leader.
    pub(crate) fn may_be_from_leader(&self, snapshot: Zxid) -> bool {
        self.is_fuzzy || self.exact_from >= Some(snapshot)
    }

    /// Durably sets [`Epochs::is_fuzzy`].
    pub fn set_fuzzy(&mut self, is_fuzzy: bool) -> Result<(), StorageError> {
        self.set_flag(FUZZY, is_fuzzy)?;
        self.is_fuzzy = is_fuzzy;
        Ok(())
    }

    /// The zxid at which the last snapshot from a leader became consistent. A state with an earlier
    /// zxid is still fuzzy.
    pub fn exact_from(&self) -> Option<Zxid> {
        self.exact_from
    }

    /// Records that the tree is consistent from `zxid` on. Durable on return, because the snapshot
    /// on disk stays fuzzy.
    pub fn set_exact_from(&mut self, zxid: Zxid) -> Result<(), StorageError> {
        // A later commit mark belongs to the history that the snapshot replaced. The leader may
        // reuse that zxid for a proposal.
        if self.committed > Some(zxid) {
            self.forget_committed()?;
        }

        // The mark is durable before the flag is removed. With neither, a start would take the
        // fuzzy tree for exact.
        self.files.set(EXACT, Some(mark::encode([zxid.0])))?;
        self.exact_from = Some(zxid);
        self.set_fuzzy(false)
    }

    /// Durably creates `name` as an empty file, or removes that file. Does nothing during the
    /// interim of a self-repair.
    fn set_flag(&self, name: &'static str, is_set: bool) -> Result<(), StorageError> {
        if self.is_interim {
            return Ok(());
        }
        self.files.set(name, is_set.then(Vec::new))
    }

    /// Durably writes `acceptedEpoch`.
    pub fn set_accepted(&mut self, epoch: Epoch) -> Result<(), StorageError> {
        self.files.set(ACCEPTED, Some(encode(epoch)))?;
        self.accepted = Some(epoch);
        Ok(())
    }

    /// Durably writes `currentEpoch`.
    pub fn set_current(&mut self, epoch: Epoch) -> Result<(), StorageError> {
        if !self.is_interim {
            let mut content = encode(epoch);
            let fingerprint = Fingerprint::of(&self.record.timeline, epoch);
            content.extend(fingerprint.into_iter().flat_map(Fingerprint::encode));
            self.files.set(CURRENT, Some(content))?;
            // The announcement is removed last: Java does not start with a history that is ahead of
            // both files.
            self.files.set(ANNOUNCED, None)?;
        }
        self.current = Some(epoch);
        Ok(())
    }
}

/// Durably replaces the member record, whatever the other files hold.
pub(crate) fn write_record(dir: &Directory, record: &MemberRecord) -> io::Result<()> {
    dir.replace(RECORD, identity::encode(record).as_bytes())
}

/// Whether the server has been a member of an ensemble. False if dataDir is not mounted.
pub(crate) fn was_member(dir: &Directory) -> bool {
    let traces = [
        dir.files.join(ACCEPTED),
        dir.files.join(CURRENT),
        dir.own.join(COMMITTED),
    ];
    traces.iter().any(|path| path.exists())
}

/// Writes `currentEpoch.tmp` if `epoch` is later than the current epoch. Call before the history
/// enters `epoch`. A learner stores the history before the current epoch, and Java refuses to start
/// in between unless this file exists (ZOOKEEPER-4269). Java then adopts the epoch. That is safe,
/// because a member with a transaction of an epoch has all earlier history of that epoch's leader.
pub(crate) fn announce(dir: &Directory, epoch: Epoch) -> io::Result<()> {
    match atomic_file::read(&dir.files.join(CURRENT))?.and_then(|content| decode(&content)) {
        Some(current) if current < epoch => dir.replace(ANNOUNCED, &encode(epoch)),
        _ => Ok(()),
    }
}

fn encode(epoch: Epoch) -> Vec<u8> {
    format!("{epoch}\n{}", "\t".repeat(check_tabs(epoch))).into()
}

fn decode(content: &[u8]) -> Option<Epoch> {
    let text = std::str::from_utf8(content).ok()?;
    let tabs = text.matches('\t').count();
    let epoch = Epoch(text.trim().parse().ok()?);
    // Java writes no check digit.
    let passes_check = tabs == 0 || tabs == check_tabs(epoch);
    (epoch >= Epoch::ZERO && passes_check).then_some(epoch)
}

/// The number of tabs that serve as the check digit of an epoch. Any one changed digit changes the
/// remainder modulo 11. Undetected, a higher current epoch would let an outdated history win an
/// election.
fn check_tabs(epoch: Epoch) -> usize {
    2 + epoch.0.rem_euclid(11) as usize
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
        epochs.set_accepted(Epoch(7)).unwrap();
        epochs.set_current(Epoch(6)).unwrap();
        let again = Epochs::open(dir.path()).unwrap();
        assert_eq!(
            (again.accepted(), again.current()),
            (Some(Epoch(7)), Some(Epoch(6)))
        );
    }

    /// Enters the last epoch of the timeline, as a member does.
    fn enter(dir: &Path, timeline: &str) {
        let record = MemberRecord::decode(&format!("timeline={timeline}")).unwrap();
        let epoch = record.timeline.epochs().last().unwrap().epoch;
        let mut epochs = Epochs::open(dir).unwrap();
        epochs.set_accepted(epoch).unwrap();
        epochs.set_record(record).unwrap();
        epochs.set_current(epoch).unwrap();
    }

    fn keeps_timeline(dir: &Path) -> bool {
        Epochs::open(dir).unwrap().drop_foreign_timeline().unwrap();
        !Epochs::open(dir)
            .unwrap()
            .record()
            .timeline
            .epochs()
            .is_empty()
    }

    #[test]
    fn timeline_is_dropped_beside_the_epoch_files_of_another_branch() {
        let cases = [
            ("1:a,3:c", true),
            ("1:a", true),
            ("1:a,3:d", false),
            ("1:a,2:b", false),
        ];
        for (other_timeline, is_kept) in cases {
            let [own, other] = [(); 2].map(|()| tempfile::tempdir().unwrap());
            enter(own.path(), "1:a,3:c");
            enter(other.path(), other_timeline);
            for name in [ACCEPTED, CURRENT] {
                let [from, to] = [&other, &own].map(|dir| dir.path().join("version-2").join(name));
                std::fs::copy(from, to).unwrap();
            }
            assert_eq!(keeps_timeline(own.path()), is_kept, "{other_timeline}");
        }
    }

    #[test]
    fn timeline_of_a_leader_survives_a_crash_before_the_epoch_is_entered() {
        let dir = tempfile::tempdir().unwrap();
        enter(dir.path(), "1:a,2:b");
        let mut epochs = Epochs::open(dir.path()).unwrap();
        epochs.set_accepted(Epoch(3)).unwrap();
        epochs
            .set_record(MemberRecord::decode("timeline=1:a,3:c").unwrap())
            .unwrap();
        assert!(keeps_timeline(dir.path()));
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
        epochs.files.dir.create().unwrap();
        assert_eq!(epochs.committed(), None);
        epochs.note_committed(Zxid(5));
        epochs.note_committed(Zxid(7));
        let mut again = Epochs::open(dir.path()).unwrap();
        again.note_committed(Zxid(6));
        assert_eq!(again.committed(), Some(Zxid(7)));
        assert_eq!(Epochs::open(dir.path()).unwrap().committed(), Some(Zxid(7)));
        std::fs::write(Directory::for_data(dir.path()).own.join(COMMITTED), b"torn").unwrap();
        assert_eq!(Epochs::open(dir.path()).unwrap().committed(), None);
    }

    #[test]
    fn exact_mark_counts_as_committed_without_commit_mark() {
        let dir = tempfile::tempdir().unwrap();
        let open = || Epochs::open(dir.path()).unwrap();
        open().set_fuzzy(true).unwrap();
        open().set_exact_from(Zxid(7)).unwrap();
        std::fs::write(Directory::for_data(dir.path()).own.join(COMMITTED), b"torn").unwrap();
        assert_eq!(
            (open().is_fuzzy(), open().committed()),
            (false, Some(Zxid(7)))
        );
    }

    /// A member that ran standalone has used zxids that its leader has yet to propose.
    #[test]
    fn snapshot_lowers_stale_commit_mark() {
        let dir = tempfile::tempdir().unwrap();
        let open = || Epochs::open(dir.path()).unwrap();
        let mut epochs = open();
        epochs.set_fuzzy(true).unwrap();
        epochs.note_committed(Zxid(200));
        assert_eq!(open().committed(), Some(Zxid(200)));
        epochs.set_exact_from(Zxid(7)).unwrap();
        assert_eq!(
            (epochs.committed(), open().committed()),
            (Some(Zxid(7)), Some(Zxid(7)))
        );
        epochs.note_committed(Zxid(8));
        assert_eq!(open().committed(), Some(Zxid(8)));
    }

    #[test]
    fn a_current_epoch_above_the_accepted_one_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let mut epochs = Epochs::open(dir.path()).unwrap();
        epochs.set_accepted(Epoch(1)).unwrap();
        epochs.set_current(Epoch(2)).unwrap();
        let error = Epochs::open(dir.path()).unwrap_err().to_string();
        assert!(
            error.contains("The accepted epoch, 1 is less than the current epoch, 2"),
            "{error}"
        );
    }

    #[test]
    fn flipped_bit_never_yields_another_epoch() {
        for epoch in [0, 2, 11, 407] {
            let good = encode(Epoch(epoch));
            assert_eq!(decode(&good), Some(Epoch(epoch)));
            for bit in 0..good.len() * 8 {
                let mut bad = good.clone();
                bad[bit / 8] ^= 1 << (bit % 8);
                assert_eq!(
                    decode(&bad).unwrap_or(Epoch(epoch)),
                    Epoch(epoch),
                    "bit {bit}"
                );
            }
        }
        assert_eq!(decode(b"12"), Some(Epoch(12)), "Java's file");
        assert_eq!(decode(b"\xffabc"), None);
    }
}
