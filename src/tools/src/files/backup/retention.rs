//! `--keep`: deletes the files that no restore to a time within the period needs.
//!
//! A restore starts from a snapshot, so the log can only be deleted up to one, and new snapshots
//! fall due regularly.

use std::fs;
use std::path::Path;
use std::time::Duration;

use base::atomic_file;
use base::ids::Zxid;
use base::time::WallTime;

use super::lock_directory;
use super::manifest::{Base, FileState, Manifest};
use crate::common::error::{Result, bail, in_file};
use crate::common::progress::Progress;

/// How many snapshots fall due in one period. More snapshots per period would cost their own space,
/// and save that of the log before the period.
const SNAPSHOTS_PER_PERIOD: u32 = 2;

#[derive(Clone, Copy, Debug)]
pub(super) struct Retention {
    pub period: Duration,
    pub now: WallTime,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Deleted {
    pub files: u64,
    pub bytes: u64,
}

impl Retention {
    /// Whether the newest snapshot is at least half a period old, and the backup has later
    /// transactions.
    pub(crate) fn is_snapshot_due(self, manifest: &Manifest) -> bool {
        let present = manifest.bases.iter().filter(|base| base.file.is_present());
        let newest = present.max_by_key(|base| base.zxid);
        let outdated = newest.filter(|base| base.zxid < manifest.last_zxid());
        outdated.is_some_and(|base| self.now >= base.taken_at + self.period / SNAPSHOTS_PER_PERIOD)
    }

    /// The snapshot that a restore to the beginning of the period starts from. Restores to later
    /// times start from this one or a later one.
    fn oldest_needed(self, manifest: &Manifest) -> Option<&Base> {
        // While backups make no progress, as on a member without a quorum, nothing more expires.
        let begin = self.now.min(manifest.reached_at()) - self.period;

        // Files normally expire only in favour of a snapshot that still exists. A lost one counts
        // if no older one is left, because the files before it would otherwise stay in a bucket for
        // ever.
        let present = manifest.bases.iter().filter(|base| base.file.is_present());
        let first_present = present.map(|base| base.zxid).min()?;
        let may_replace = |base: &&Base| match base.file.state {
            FileState::Present => true,
            FileState::Lost => base.zxid < first_present,
            FileState::Expired => false,
        };

        let before = manifest.bases.iter().filter(may_replace);
        let before = before.filter(|base| base.taken_at <= begin);
        before.max_by_key(|base| base.zxid)
    }

    /// Marks files as expired in the manifest, and then deletes them. After a crash at any point,
    /// the next call finishes the work.
    pub(crate) fn prune(self, dir: &Path) -> Result<Deleted> {
        let _lock = lock_directory(dir)?;
        let _progress = Progress::new("deleting old files", 0);
        let manifest = Manifest::read(dir)?.unwrap_or_default();

        // Finish the deletion of an interrupted run first, because this run may drop those lines.
        let mut deleted = Deleted::default();
        delete_expired(dir, &manifest, &mut deleted)?;

        if let Some(oldest) = self.oldest_needed(&manifest)
            && let Some(mut next) = expire_before(&manifest, oldest.zxid)
        {
            // With older files, the times after a damaged snapshot can still be recovered.
            if oldest.file.is_present()
                && let Err(why) = oldest.file.verify(dir)
            {
                bail!(
                    "the backup is written, but --keep has deleted nothing: {why}. Back up once with --verify"
                );
            }

            next.write(dir).map_err(in_file(dir))?;
            delete_expired(dir, &next, &mut deleted)?;
        }

        Ok(deleted)
    }
}

/// The manifest in which all before the snapshot at `zxid` has expired, without the lines of files
/// that have expired earlier. `None` if no file would expire. The snapshot's own last transaction
/// stays, because the next run may compare histories by that transaction.
fn expire_before(manifest: &Manifest, zxid: Zxid) -> Option<Manifest> {
    let mut next = manifest.filter(|file| file.state != FileState::Expired);
    let bases = next.bases.iter_mut().map(|b| (b.zxid, &mut b.file));
    let logs = next.segments.iter_mut().map(|s| (s.last, &mut s.file));

    let mut has_changed = false;
    for (_, file) in bases.chain(logs).filter(|(last, _)| *last < zxid) {
        file.state = FileState::Expired;
        has_changed = true;
    }
    has_changed.then_some(next)
}

/// Deletes the expired files that are still there. Only files that the manifest lists are ever
/// deleted, because the directory may hold files of others.
fn delete_expired(dir: &Path, manifest: &Manifest, deleted: &mut Deleted) -> Result<()> {
    let files = manifest.files();
    for file in files.filter(|file| file.state == FileState::Expired) {
        let path = dir.join(&file.name);
        match fs::remove_file(&path) {
            Ok(()) => {
                deleted.files += 1;
                deleted.bytes += file.bytes;
            }
            Err(e) if e.kind() == std::io::ErrorKind::NotFound => {}
            Err(e) => bail!("cannot delete {}: {e}", path.display()),
        }
    }

    atomic_file::sync_directory(&super::files(dir)).map_err(in_file(dir))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use base::time::millis;

    use super::super::manifest::{SealedFile, Segment};
    use super::*;
    use crate::files::backup::contents::{Check, Contents};

    /// A transaction every ten milliseconds, a segment every five transactions, and a snapshot at
    /// 10, 22 and 30.
    fn backup(dir: &Path) -> Manifest {
        fs::create_dir(super::super::files(dir)).unwrap();
        let file = |kind, zxid: i64| {
            let name = format!("version-2/{kind}.{zxid}");
            fs::write(dir.join(&name), "data").unwrap();
            SealedFile::of(dir, name).unwrap()
        };
        let base = |zxid: i64| Base {
            zxid: Zxid(zxid),
            taken_at: WallTime::from_millis(zxid * 10),
            file: file("snapshot", zxid),
        };
        let segment = |after: i64| Segment {
            after: Zxid(after),
            last: Zxid(after + 5),
            last_time: WallTime::from_millis((after + 5) * 10),
            last_crc: 0,
            file: file("log", after + 1),
        };
        let mut manifest = Manifest {
            id: None,
            bases: [10, 22, 30].map(base).into(),
            segments: (10..40).step_by(5).map(segment).collect(),
            until: WallTime::from_millis(400),
        };
        manifest.write(dir).unwrap();
        manifest
    }

    fn keep(period_ms: i64) -> Retention {
        Retention {
            period: millis(period_ms),
            now: WallTime::from_millis(400),
        }
    }

    fn checked(dir: &Path) -> Contents {
        Contents::check(dir, Manifest::read(dir).unwrap().unwrap(), Check::Checksum)
    }

    fn assert_intact(dir: &Path) {
        let contents = checked(dir);
        assert_eq!(contents.defects, [""; 0]);
        assert!(contents.reaches_end());
    }

    /// Deletes a file, and records that as the next run would.
    fn lose(dir: &Path, name: &str) {
        fs::remove_file(dir.join("version-2").join(name)).unwrap();
        checked(dir).into_marked_manifest().write(dir).unwrap();
    }

    fn names(dir: &Path) -> String {
        let files = fs::read_dir(super::super::files(dir)).unwrap();
        let mut names: Vec<_> = files
            .map(|file| file.unwrap().file_name().into_string().unwrap())
            .collect();
        names.sort();
        names.join(" ")
    }

    #[test]
    fn every_time_of_the_period_stays_restorable() {
        let dir = tempfile::tempdir().unwrap();
        let manifest = backup(dir.path());
        for period_ms in 0..=300 {
            let oldest = keep(period_ms).oldest_needed(&manifest).unwrap();
            let next = expire_before(&manifest, oldest.zxid);
            let kept = next
                .as_ref()
                .unwrap_or(&manifest)
                .filter(SealedFile::is_present);
            assert!(
                oldest.taken_at.as_millis() <= 400 - period_ms,
                "{period_ms}"
            );
            assert_eq!(kept.reached(oldest.zxid).0, Zxid(40), "{period_ms}");
        }
        assert_eq!(keep(301).oldest_needed(&manifest), None);
    }

    #[test]
    fn only_expired_files_of_the_backup_are_deleted() {
        let dir = tempfile::tempdir().unwrap();
        backup(dir.path());
        fs::write(dir.path().join("version-2/log.1"), "of a Java server").unwrap();
        assert_eq!(keep(181).prune(dir.path()).unwrap(), Deleted::default());
        let deleted = keep(180).prune(dir.path()).unwrap();
        assert_eq!((deleted.files, deleted.bytes), (3, 12));
        let left = "log.1 log.21 log.26 log.31 log.36 snapshot.22 snapshot.30";
        assert_eq!(names(dir.path()), left);
        assert_intact(dir.path());
    }

    #[test]
    fn clock_that_runs_ahead_of_the_backup_expires_nothing() {
        let dir = tempfile::tempdir().unwrap();
        backup(dir.path());
        let later = Retention {
            now: WallTime::from_millis(1_000_000),
            ..keep(181)
        };
        assert_eq!(later.prune(dir.path()).unwrap(), Deleted::default());
    }

    #[test]
    fn interrupted_deletion_is_finished() {
        let dir = tempfile::tempdir().unwrap();
        let mut next = expire_before(&backup(dir.path()), Zxid(22)).unwrap();
        next.write(dir.path()).unwrap();
        fs::remove_file(dir.path().join("version-2/log.11")).unwrap();
        assert_eq!(keep(1000).prune(dir.path()).unwrap().files, 2);
        assert_intact(dir.path());
    }

    #[test]
    fn line_of_an_expired_file_stays_until_the_next_files_expire() {
        let dir = tempfile::tempdir().unwrap();
        backup(dir.path());
        let snapshots = |period_ms| {
            keep(period_ms).prune(dir.path()).unwrap();
            let bases = checked(dir.path()).listed.bases.into_iter();
            Vec::from_iter(bases.map(|base| (base.zxid.0, base.file.is_present())))
        };
        for period_ms in [180, 101] {
            assert_eq!(snapshots(period_ms), [(10, false), (22, true), (30, true)]);
        }
        assert_eq!(snapshots(100), [(22, false), (30, true)]);
    }

    #[test]
    fn lost_snapshot_replaces_only_files_that_restore_nothing() {
        let dir = tempfile::tempdir().unwrap();
        backup(dir.path());
        lose(dir.path(), "snapshot.22");
        assert_eq!(keep(180).prune(dir.path()).unwrap().files, 0);
        lose(dir.path(), "snapshot.10");
        assert_eq!(keep(180).prune(dir.path()).unwrap().files, 2);
        assert_intact(dir.path());
    }

    #[test]
    fn nothing_is_deleted_in_favour_of_a_damaged_snapshot() {
        let dir = tempfile::tempdir().unwrap();
        backup(dir.path());
        fs::write(dir.path().join("version-2/snapshot.22"), "date").unwrap();
        let before = names(dir.path());
        let refused = keep(180).prune(dir.path()).unwrap_err().to_string();
        assert!(refused.contains("snapshot.22 is damaged"), "{refused}");
        assert_eq!(names(dir.path()), before);
    }

    #[test]
    fn snapshot_is_due_after_half_of_the_period() {
        let dir = tempfile::tempdir().unwrap();
        let manifest = backup(dir.path());
        assert!(keep(200).is_snapshot_due(&manifest));
        assert!(!keep(202).is_snapshot_due(&manifest));
    }
}
