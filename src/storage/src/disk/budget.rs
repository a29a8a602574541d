//! Disk budget: how much may still be written to a store's disk, and a ballast file that is deleted
//! if startup needs the space.
//!
//! A failed append stops the server, so writes are rejected long before the disk is full.
//! `DiskBudget::headroom` reports how many more bytes of transactions fit, after subtracting the
//! space that the next snapshot needs. The ballast file covers the case where something else fills
//! the disk.
//!
//! All sizes are multiples of a unit, which shrinks on a small disk. Java has no such guard.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use super::layout::{Directory, Layout};
use crate::{StorageConfig, StorageError, java, warn_or_exit};

const MIB: u64 = 1 << 20;

/// The unit, and a file of the log, take at most this part of a disk.
const DISK_PART: u64 = 64;
const UNIT_BYTES_MAX: u64 = 16 * MIB;
/// Space that transactions may never use: for the zeros ahead of the log, and for small files.
const MARGIN_UNITS: u64 = 1;
/// Additional space that is reserved for requests that free space, and for the sessions that send
/// them.
const RESERVED_UNITS: u64 = 4;
const BALLAST_UNITS: u64 = 4;
/// An empty marker file that tells later startups that the log ran out of space.
const OUT_OF_SPACE_MARKER: &str = "outgrown";
/// The bytes of disk space that one byte of a transaction needs. A new znode takes space in the
/// log, in the next snapshot and in the state.
const TIMES_WRITTEN: i64 = 3;

/// The space budget of the disk that holds one directory.
#[derive(Clone, Debug)]
pub(crate) struct DiskBudget {
    pub dir: PathBuf,
    /// Where the ballast and the out-of-space marker are.
    own: PathBuf,
    total_bytes: u64,
}

/// How many more bytes of transactions fit on a disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Headroom {
    pub bytes: i64,
    /// The final portion of `bytes`, available only to requests that free space.
    pub reserved: i64,
    /// The portion of `reserved` set aside for the next snapshot.
    pub for_snapshot: i64,
}

impl Headroom {
    /// Sets aside `bytes` more for snapshots.
    pub fn reserving(mut self, bytes: u64) -> Headroom {
        self.reserved += bytes as i64 / TIMES_WRITTEN;
        self.for_snapshot += bytes as i64 / TIMES_WRITTEN;
        self
    }

    /// How many bytes of other files fit without causing writes to be rejected.
    pub fn spare_bytes(self) -> u64 {
        (self.bytes - self.reserved)
            .saturating_mul(TIMES_WRITTEN)
            .max(0) as u64
    }
}

impl DiskBudget {
    pub(crate) fn of(dir: &Path) -> DiskBudget {
        DiskBudget {
            dir: dir.to_path_buf(),
            own: dir.to_path_buf(),
            // Treat a disk of unknown size as large.
            total_bytes: disk_space(dir).map_or(u64::MAX, |(_, total)| total),
        }
    }

    /// The budget of the disk that holds `version-2`, which may be a link or a mount point.
    pub(crate) fn of_files(Directory { files, own }: &Directory) -> DiskBudget {
        let is_elsewhere = files.is_dir() && !is_same_disk(files, own);
        DiskBudget {
            own: own.clone(),
            ..DiskBudget::of(if is_elsewhere { files } else { own })
        }
    }

    /// Whether the directory `ferrokeeper` is on this disk too.
    pub(crate) fn covers_own(&self) -> bool {
        self.dir == self.own
    }

    pub(crate) fn log_file_bytes_max(&self) -> u64 {
        (self.total_bytes / DISK_PART).max(MIB)
    }

    pub(crate) fn unit_bytes(&self) -> u64 {
        self.log_file_bytes_max().min(UNIT_BYTES_MAX)
    }

    /// Records for the next startup that the log ran out of space.
    pub(crate) fn mark_out_of_space(&self) {
        if let Err(e) = File::create(self.own.join(OUT_OF_SPACE_MARKER)) {
            tracing::warn!("cannot record the full disk for the next startup: {e}");
        }
    }

    /// Deletes the ballast if the out-of-space marker exists, because nothing else can free space
    /// then. Returns whether the marker exists.
    pub(crate) fn free_ballast_if_out_of_space(&self) -> bool {
        let was = self.own.join(OUT_OF_SPACE_MARKER).exists();
        if was {
            let _ = fs::remove_file(self.ballast());
        }
        was
    }

    /// Clears the out-of-space marker if the log can grow again beside a new ballast. Otherwise the
    /// ballast's space stays free for a snapshot, which fits once the tree has shrunk.
    pub(crate) fn fall_back_to_log(&self) {
        if self.covers_own() && self.own.join(OUT_OF_SPACE_MARKER).exists() {
            if !self.has_space_for(self.ballast_bytes() + self.margin_bytes()) {
                return;
            }
            self.create_ballast();
        }
        self.clear_out_of_space();
    }

    /// Clears the out-of-space marker. Call when a snapshot or the log has used the ballast's
    /// space, which merely opening the stores does not.
    pub(crate) fn clear_out_of_space(&self) {
        let _ = fs::remove_file(self.own.join(OUT_OF_SPACE_MARKER));
    }

    /// Deletes the ballast if a start needs the space, for small files and for `bytes` more.
    pub(crate) fn free_space_for_start(&self, bytes: u64) {
        let path = self.ballast();
        let free = free_bytes(&self.dir).unwrap_or(u64::MAX);
        if free >= 2 * self.margin_bytes() + bytes || !path.exists() {
            return;
        }

        match fs::remove_file(&path) {
            Ok(()) => tracing::warn!(
                "only {} MiB free in {}: deleted the ballast file in order to start",
                free / MIB,
                self.dir.display()
            ),
            Err(e) => tracing::warn!("cannot delete {}: {e}", path.display()),
        }
    }

    /// Creates the ballast file if it is missing and the disk has space.
    pub(crate) fn ensure_ballast(&self, snapshot_bytes: u64) {
        let len = self.ballast_bytes();
        let is_there = fs::metadata(self.ballast()).is_ok_and(|file| file.len() >= len);
        if is_there || !self.covers_own() {
            return;
        }

        let has_space = self.headroom(snapshot_bytes).spare_bytes() >= 2 * len;
        if has_space {
            self.create_ballast();
        }
    }

    fn create_ballast(&self) {
        let path = self.ballast();
        if let Err(e) = make_ballast(&path, self.ballast_bytes()) {
            warn_or_exit(
                "create the ballast file",
                &StorageError::io("writing", &path, e),
            );
            let _ = fs::remove_file(&path);
        }
    }

    /// Computes the headroom, given the size of the next snapshot on this disk. Takes about a
    /// microsecond.
    pub(crate) fn headroom(&self, snapshot_bytes: u64) -> Headroom {
        let free = free_bytes(&self.dir).unwrap_or(i64::MAX as u64) as i64;
        let reserved = RESERVED_UNITS * self.unit_bytes() + snapshot_bytes;
        Headroom {
            bytes: free.saturating_sub_unsigned(self.margin_bytes()) / TIMES_WRITTEN,
            reserved: reserved as i64 / TIMES_WRITTEN,
            for_snapshot: snapshot_bytes as i64 / TIMES_WRITTEN,
        }
    }

    /// Whether `bytes` can be written without using space that the log needs.
    pub(crate) fn has_space_for(&self, bytes: u64) -> bool {
        free_bytes(&self.dir).is_none_or(|free| free >= bytes + self.margin_bytes())
    }

    /// Whether the server can start again after appending `bytes`.
    pub(crate) fn can_restart_after(&self, bytes: u64) -> bool {
        free_bytes(&self.dir).is_none_or(|free| free >= 2 * bytes + self.margin_bytes() / 2)
    }

    /// The space that transactions may never use.
    fn margin_bytes(&self) -> u64 {
        MARGIN_UNITS * self.unit_bytes()
    }

    fn ballast_bytes(&self) -> u64 {
        BALLAST_UNITS * self.unit_bytes()
    }

    fn ballast(&self) -> PathBuf {
        self.own.join("ballast")
    }
}

/// Whether old snapshots and logs take more space than their disks have to spare.
/// `log_spare_bytes` is `None` if the logs are on the disk of the snapshots.
pub(crate) fn exceeds_spare_space(
    history: [Vec<PathBuf>; 2],
    spare_bytes: u64,
    log_spare_bytes: Option<u64>,
) -> bool {
    let [snapshots, logs] = history.map(bytes_of);
    match log_spare_bytes {
        None => snapshots + logs > spare_bytes,
        Some(log_spare_bytes) => snapshots > spare_bytes || logs > log_spare_bytes,
    }
}

/// Whether a server that starts on Java's files, with a tree of `tree_bytes`, may soon purge some
/// of them for lack of space. They all become old files with the server's first snapshots.
pub fn is_short_of_space_for_history(
    config: &StorageConfig,
    tree_bytes: u64,
) -> Result<bool, StorageError> {
    /// The first snapshot, the next one, the state, and the state's compaction.
    const TREE_COPIES: u64 = 4;

    let history = [
        java::all_snapshots(&config.data_dir)?,
        java::logs(&config.data_log_dir)?,
    ]
    .map(|files| files.into_iter().map(|(_, path)| path).collect());
    let spare_beside = |dir: &Path, needed_bytes: u64| {
        let disk = DiskBudget::of(dir);
        disk.headroom(needed_bytes + disk.ballast_bytes())
            .spare_bytes()
    };

    let Layout { data, log } = Layout::of(config);
    let is_log_apart = !is_same_disk(&data.files, &log.files);
    Ok(exceeds_spare_space(
        history,
        spare_beside(&data.files, TREE_COPIES * tree_bytes),
        is_log_apart.then(|| spare_beside(&log.files, 0)),
    ))
}

/// The total size of the files that exist.
pub(crate) fn bytes_of(paths: impl IntoIterator<Item = PathBuf>) -> u64 {
    paths
        .into_iter()
        .flat_map(fs::metadata)
        .map(|file| file.len())
        .sum()
}

/// Whether two directories are on the same disk.
pub(crate) fn is_same_disk(one: &Path, other: &Path) -> bool {
    use std::os::unix::fs::MetadataExt;
    let disk = |dir| fs::metadata(dir).map(|dir| dir.dev());
    matches!((disk(one), disk(other)), (Ok(one), Ok(other)) if one == other)
}

/// The free and total bytes of a directory's disk, or `None` if the file system does not report
/// them.
pub fn disk_space(dir: &Path) -> Option<(u64, u64)> {
    // Some network and FUSE file systems do not report a size. Others report an unlimited size.
    let (free, total) = platform::files::disk_space(dir).ok()?;
    (total > 0).then_some((free.min(i64::MAX as u64), total.min(i64::MAX as u64)))
}

pub(crate) fn free_bytes(dir: &Path) -> Option<u64> {
    disk_space(dir).map(|(free, _)| free)
}

/// Durably allocates the blocks, because a sparse file would not reserve any space.
fn make_ballast(path: &Path, len: u64) -> io::Result<()> {
    base::atomic_file::remove_if_linked(path)?;
    let file = File::create(path)?;
    platform::files::allocate(&file, len)?;
    file.sync_all()?;
    base::atomic_file::sync_parent(path)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::os::unix::fs::MetadataExt;

    use super::*;

    #[test]
    fn ballast_is_really_allocated() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("ballast");
        make_ballast(&path, MIB).unwrap();
        let meta = fs::metadata(&path).unwrap();
        assert_eq!(meta.len(), MIB);
        assert!(meta.blocks() * 512 >= MIB, "{} blocks", meta.blocks());
    }

    #[test]
    fn other_files_cannot_use_reserved_space() {
        let left = Headroom {
            bytes: 100,
            reserved: 40,
            for_snapshot: 0,
        };
        assert_eq!(left.spare_bytes(), 180);
        assert_eq!(Headroom { bytes: 39, ..left }.spare_bytes(), 0);
    }

    /// Like some network file systems, /proc does not report a size.
    #[cfg(target_os = "linux")]
    #[test]
    fn disk_of_unknown_size_is_not_full() {
        let budget = DiskBudget::of(Path::new("/proc"));
        assert!(budget.headroom(1 << 30).spare_bytes() > 1 << 40);
        assert!(budget.can_restart_after(1 << 40) && budget.has_space_for(1 << 40));
        assert_eq!(budget.unit_bytes(), 16 * MIB);
    }

    #[test]
    fn reserves_fit_on_small_disk() {
        for total_bytes in [40 * MIB, 100 * MIB, 300 * MIB, 1 << 30] {
            let unit = DiskBudget {
                total_bytes,
                ..DiskBudget::of(Path::new(""))
            }
            .unit_bytes();
            let units = MARGIN_UNITS + RESERVED_UNITS + BALLAST_UNITS;
            assert!(units * unit < total_bytes / 4, "{total_bytes}");
        }
    }
}
