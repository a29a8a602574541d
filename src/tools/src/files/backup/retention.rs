//! `--keep`: deletes the files that no restore to a time within the period needs.
//!
//! A restore starts from a snapshot, so the log can only be deleted up to one, and new snapshots
//! fall due regularly.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::time::Duration;

use base::atomic_file;
use base::ids::Zxid;
use base::time::WallTime;

use super::lock_directory;
use super::manifest::{Base, Manifest};
use crate::common::error::{Result, bail, in_file};
use crate::common::progress::Progress;

/// More snapshots per period would cost their own space, and save that of the log before the
/// period.
const SNAPSHOTS_PER_PERIOD: u32 = 2;
/// The manifest from before a deletion, until the deletion is complete. Only files that a manifest
/// once listed are ever deleted, because the directory may hold files of others.
const PREVIOUS: &str = "MANIFEST.previous";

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
    pub(crate) fn is_snapshot_due(self, manifest: &Manifest) -> bool {
        let newest = manifest.bases.iter().max_by_key(|base| base.zxid);
        let outdated = newest.filter(|base| base.zxid < manifest.last_zxid());
        outdated.is_some_and(|base| self.now >= base.taken_at + self.period / SNAPSHOTS_PER_PERIOD)
    }

    /// The snapshot that a restore to the beginning of the period starts from. Restores to later
    /// times start from this one or a later one.
    fn oldest_needed(self, manifest: &Manifest) -> Option<&Base> {
        // While backups make no progress, as on a member without a quorum, nothing more expires.
        let begin = self.now.min(manifest.reached_at()) - self.period;
        let before = manifest.bases.iter().filter(|base| base.taken_at <= begin);
        before.max_by_key(|base| base.zxid)
    }

    /// After a crash at any point the manifest lists only files that exist, and the next call
    /// finishes the work.
    pub(crate) fn prune(self, dir: &Path) -> Result<Deleted> {
        let _lock = lock_directory(dir)?;
        let _progress = Progress::new("deleting old files", 0);
        let manifest = Manifest::read(dir)?.unwrap_or_default();

        // Finish the deletion of an interrupted run first, because this run may replace the
        // previous manifest.
        let mut deleted = Deleted::default();
        delete_unlisted(dir, &manifest, &mut deleted)?;

        let Some(oldest) = self.oldest_needed(&manifest) else {
            return Ok(deleted);
        };
        let kept = from_snapshot(&manifest, oldest.zxid);
        if kept != manifest {
            // With older files, the times after a damaged snapshot can still be recovered.
            if let Err(why) = oldest.file.verify(dir) {
                bail!("the backup is written, but --keep has deleted nothing: {why}");
            }

            atomic_file::replace(&dir.join(PREVIOUS), manifest.text().as_bytes())
                .and_then(|()| kept.write(dir))
                .map_err(in_file(dir))?;
            delete_unlisted(dir, &kept, &mut deleted)?;
        }

        Ok(deleted)
    }
}

/// The part of a backup from the snapshot at `zxid` on. The snapshot's own last transaction stays,
/// because the next run may compare histories by that transaction.
fn from_snapshot(manifest: &Manifest, zxid: Zxid) -> Manifest {
    let mut kept = manifest.clone();
    kept.bases.retain(|base| base.zxid >= zxid);
    kept.segments.retain(|segment| segment.last >= zxid);
    kept
}

/// Deletes the files that the previous manifest lists and `current` does not, and then the previous
/// manifest.
fn delete_unlisted(dir: &Path, current: &Manifest, deleted: &mut Deleted) -> Result<()> {
    let previous_path = dir.join(PREVIOUS);
    let Some(previous) = Manifest::read_file(&previous_path)? else {
        return Ok(());
    };

    let listed: BTreeSet<&str> = current.files().map(|file| &*file.name).collect();
    let files = previous.files();
    for file in files.filter(|file| !listed.contains(&*file.name)) {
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

    atomic_file::sync_directory(&super::files(dir))
        .and_then(|()| atomic_file::remove(&previous_path))
        .map_err(in_file(dir))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use base::time::millis;

    use super::super::manifest::{SealedFile, Segment};
    use super::*;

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
        let manifest = Manifest {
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
            let kept = from_snapshot(&manifest, oldest.zxid);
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
        crate::files::restore::verify(dir.path()).unwrap();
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
    fn interrupted_deletion_is_finished_only_if_the_manifest_was_replaced() {
        for (oldest, files) in [(10, 0), (22, 2)] {
            let dir = tempfile::tempdir().unwrap();
            let manifest = backup(dir.path());
            fs::write(dir.path().join(PREVIOUS), manifest.text()).unwrap();
            from_snapshot(&manifest, Zxid(oldest))
                .write(dir.path())
                .unwrap();
            if oldest == 22 {
                fs::remove_file(dir.path().join("version-2/log.11")).unwrap();
            }
            assert_eq!(keep(1000).prune(dir.path()).unwrap().files, files);
            assert!(!dir.path().join(PREVIOUS).exists());
            crate::files::restore::verify(dir.path()).unwrap();
        }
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
