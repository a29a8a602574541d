//! Disk budget: how much may still be written to a store's disk, and a ballast file that is deleted if startup needs
//! the space.
//!
//! After a failed write RocksDB does not recover while open, and reopening needs space too, because recovery flushes
//! the WAL to a table. So writes are rejected long before the disk is full. `DiskBudget::left` reports how many more
//! bytes of transactions fit, after subtracting all the space that they and earlier transactions will still need. The
//! ballast file next to the log covers the case where something else fills the disk.
//!
//! All sizes are multiples of the log file size, which shrinks on a small disk. Java has no such guard.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use base::injected_bug::{InjectedBug, is_enabled};
use nix::fcntl::posix_fallocate;
use nix::sys::statvfs::statvfs;

const MIB: u64 = 1 << 20;

/// The size of one log file on a disk of `total` bytes. The log keeps seven: three awaiting a flush and four for
/// recycling.
const fn file_bytes(total: u64) -> u64 {
    match total / 64 {
        0..MIB => MIB,
        part if part > 16 * MIB => 16 * MIB,
        part => part,
    }
}

/// Space that transactions may never use, in log files, because RocksDB preallocates files.
const KEPT_FILES: u64 = 1;
/// Additional space, in log files, reserved for requests that free space and for the sessions that send them.
const RESERVED_FILES: u64 = 4;
const BALLAST_FILES: u64 = 4;
/// An empty marker file that tells later startups that the log ran out of space.
const OUTGROWN: &str = "outgrown";
/// A purge writes the purge mark and a RocksDB manifest record before freeing any space.
const PURGE_BYTES: u64 = 256 << 10;
/// Write amplification: a transaction is written to the WAL, to a log table and to the state.
const TIMES_WRITTEN: i64 = 3;

/// The space budget of the disk that holds one directory.
#[derive(Clone, Debug)]
pub(super) struct DiskBudget {
    dir: PathBuf,
    file_bytes: u64,
}

/// How many more bytes of transactions fit on a disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Headroom {
    pub bytes: i64,
    /// The final portion of `bytes`, available only to requests that free space.
    pub reserved: i64,
    /// The portion of `reserved` set aside for the next compaction of the state.
    pub for_compaction: i64,
}

impl Headroom {
    /// Reserves `bytes` for a checkpoint, and the same amount for compacting the checkpoint's tables.
    pub(super) fn before_checkpoint_of(self, bytes: u64) -> Headroom {
        let bytes = bytes as i64 / TIMES_WRITTEN;
        Headroom {
            bytes: self.bytes,
            reserved: self.reserved + 2 * bytes,
            for_compaction: self.for_compaction + bytes,
        }
    }

    /// Whether `bytes` of other files fit without causing writes to be rejected.
    pub(super) fn has_spare_space(self, bytes: u64) -> bool {
        let free = (self.bytes - self.reserved).saturating_mul(TIMES_WRITTEN);
        free > 0 && free as u64 > bytes
    }
}

impl DiskBudget {
    pub(super) fn of(dir: &Path) -> DiskBudget {
        // Treat a disk of unknown size as large.
        let total = disk_space(dir).map_or(u64::MAX, |(_, total)| total);
        DiskBudget {
            dir: dir.to_path_buf(),
            file_bytes: file_bytes(total),
        }
    }

    /// The log file size for this disk.
    pub(super) fn file_bytes(&self) -> usize {
        self.file_bytes as usize
    }

    /// Records for the next startup that the log ran out of space.
    pub(super) fn mark_out_of_space(&self) {
        if let Err(e) = File::create(self.dir.join(OUTGROWN)) {
            tracing::warn!("cannot record the full disk for the next startup: {e}");
        }
    }

    /// Whether the log ran out of space. If so, also deletes the ballast, because nothing else can free space.
    pub(super) fn ran_out_of_space(&self) -> bool {
        let was = self.dir.join(OUTGROWN).exists();
        if was {
            let _ = fs::remove_file(self.ballast());
        }
        was
    }

    /// Clears the out-of-space marker. Call when a snapshot or the log starts to use the ballast's space, which merely
    /// opening the stores does not. If the snapshot does not fit, the next startup tries catching up from the log.
    pub(super) fn clear_out_of_space(&self) {
        let _ = fs::remove_file(self.dir.join(OUTGROWN));
    }

    /// Deletes the ballast if opening the stores needs the space. Call before opening them. `log_bytes` is the size of
    /// the WALs that recovery may have to flush.
    pub(super) fn begin(&self, log_bytes: u64) {
        let path = self.ballast();
        let free = free_bytes(&self.dir).unwrap_or(u64::MAX);
        if free >= log_bytes + self.kept() || !path.exists() {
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
    pub(super) fn ensure_ballast(&self) {
        let path = self.ballast();
        let len = BALLAST_FILES * self.file_bytes;
        let is_there = fs::metadata(&path).is_ok_and(|file| file.len() >= len);
        if is_there
            || is_enabled(InjectedBug::NoBallast)
            || !self.has_space_for(len + RESERVED_FILES * self.file_bytes)
        {
            return;
        }
        if let Err(e) = make_ballast(&path, len) {
            tracing::warn!("cannot create the ballast file {}: {e}", path.display());
            let _ = fs::remove_file(&path);
        }
    }

    /// Computes the headroom, given that `taken` bytes are unavailable, `in_state` bytes remain to be checkpointed, and
    /// the next compaction needs `in_merge` bytes. Takes about a microsecond.
    pub(super) fn left(&self, taken: u64, in_state: u64, in_merge: u64) -> Headroom {
        let free = free_bytes(&self.dir).unwrap_or(i64::MAX as u64) as i64;
        let reserved = RESERVED_FILES * self.file_bytes + in_state + in_merge;
        Headroom {
            bytes: free.saturating_sub_unsigned(self.kept() + taken) / TIMES_WRITTEN,
            reserved: reserved as i64 / TIMES_WRITTEN,
            for_compaction: in_merge as i64 / TIMES_WRITTEN,
        }
    }

    /// Whether `bytes` can be written without using space that the log needs.
    pub(super) fn has_space_for(&self, bytes: u64) -> bool {
        free_bytes(&self.dir).is_none_or(|free| free >= bytes + self.kept())
    }

    /// Whether the log can be reopened after appending `more` bytes, with `in_log` bytes not yet flushed.
    pub(super) fn is_startable(&self, in_log: u64, more: u64) -> bool {
        free_bytes(&self.dir).is_none_or(|free| free >= in_log + 2 * more + self.file_bytes / 2)
    }

    /// Whether the disk may be too full even for a purge.
    pub(super) fn is_used_up(&self) -> bool {
        free_bytes(&self.dir).is_some_and(|free| free < PURGE_BYTES)
    }

    /// Whether there is space for optional files.
    pub(super) fn is_ample(&self) -> bool {
        free_bytes(&self.dir).is_some_and(|free| free > 512 * MIB)
    }

    fn kept(&self) -> u64 {
        KEPT_FILES * self.file_bytes
    }

    fn ballast(&self) -> PathBuf {
        self.dir.join("ballast")
    }
}

/// The total size of the files in `dir` whose names end with `suffix`.
pub(super) fn bytes_of(dir: &Path, suffix: &str) -> u64 {
    let Ok(entries) = fs::read_dir(dir) else {
        return 0;
    };
    let len = |entry: fs::DirEntry| {
        let is_one = entry.file_name().to_string_lossy().ends_with(suffix);
        let len = entry.metadata().map_or(0, |file| file.len());
        if is_one { len } else { 0 }
    };
    entries.flatten().map(len).sum()
}

/// Whether two directories are on the same disk.
pub(super) fn is_same_disk(one: &Path, other: &Path) -> bool {
    use std::os::unix::fs::MetadataExt;
    let disk = |dir| fs::metadata(dir).map(|dir| dir.dev());
    matches!((disk(one), disk(other)), (Ok(one), Ok(other)) if one == other)
}

/// Whether there is too little space for a table.
pub(super) fn is_full(dir: &Path) -> bool {
    free_bytes(dir).is_some_and(|free| free < 8 * MIB)
}

/// Whether fewer than `bytes` are free.
pub(super) fn is_scarce(dir: &Path, bytes: u64) -> bool {
    free_bytes(dir).is_some_and(|free| free < bytes)
}

/// The free and total bytes of a directory's disk, or `None` if the file system does not report them.
pub fn disk_space(dir: &Path) -> Option<(u64, u64)> {
    // Some network and FUSE file systems do not report a size. Others report an unlimited size.
    let stat = statvfs(dir).ok().filter(|stat| stat.blocks() > 0)?;
    let bytes = |blocks: u64| {
        blocks
            .saturating_mul(stat.fragment_size())
            .min(i64::MAX as u64)
    };
    Some((bytes(stat.blocks_available()), bytes(stat.blocks())))
}

pub(super) fn free_bytes(dir: &Path) -> Option<u64> {
    disk_space(dir).map(|(free, _)| free)
}

/// Allocates the blocks, because a sparse file would not reserve any space.
fn make_ballast(path: &Path, len: u64) -> io::Result<()> {
    let file = File::create(path)?;
    let len = len.try_into().map_err(io::Error::other)?;
    Ok(posix_fallocate(file, 0, len)?)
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
            for_compaction: 0,
        };
        assert!(left.has_spare_space(179) && !left.has_spare_space(180));
        let bytes = 40;
        assert!(!Headroom { bytes, ..left }.has_spare_space(0));
    }

    /// Like some network file systems, /proc does not report a size.
    #[test]
    fn disk_of_unknown_size_is_not_full() {
        let room = DiskBudget::of(Path::new("/proc"));
        assert!(room.left(1 << 30, 1 << 30, 0).has_spare_space(1 << 40));
        assert!(!room.is_used_up() && room.has_space_for(1 << 40));
        assert_eq!(room.file_bytes(), 16 << 20);
    }

    #[test]
    fn reserves_fit_on_small_disk() {
        assert_eq!(file_bytes(100 << 30), 16 * MIB);
        assert_eq!(file_bytes(1 << 30), 16 * MIB);
        for total in [40 * MIB, 100 * MIB, 300 * MIB, 1 << 30] {
            let files = 7 + KEPT_FILES + RESERVED_FILES + BALLAST_FILES;
            assert!(files * file_bytes(total) < total / 2, "{total}");
        }
    }
}
