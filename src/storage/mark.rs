//! Two zxids stored outside the log, to detect data that a damaged log has lost.
//!
//! The **ack mark** is a lower bound on the last acknowledged zxid, overwritten in place and synced once a second. A
//! log that ends below the mark has lost acknowledged transactions. RocksDB reads a recycled WAL up to the first bad
//! record and treats the rest as stale data, so without the mark a flipped bit would cause silent data loss. The
//! **purge mark** is the zxid up to which the log has been purged: an older state cannot be brought up to date from
//! this log.

use std::fs::{File, OpenOptions};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use base::atomic_file;

use crate::error::StorageError;

const LEN: usize = 16;
const MAGIC: &[u8; 4] = b"FKzx";

/// Access mode. A reader may lack write permission, or the disk may be mounted read-only.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Use {
    Read,
    Write,
}

/// The file `ack-mark`.
#[derive(Debug)]
pub(super) struct AckMark {
    path: PathBuf,
    file: File,
}

impl AckMark {
    /// Writes the first mark of a new log, durably.
    pub(super) fn create(dir: &Path, zxid: i64) -> Result<(), StorageError> {
        write_durably(&dir.join("ack-mark"), zxid)
    }

    /// Opens the mark and reads it.
    pub(super) fn open(dir: &Path, to: Use) -> Result<(Self, i64), StorageError> {
        let path = dir.join("ack-mark");
        let Some(zxid) = read(&path)? else {
            let why = "the file that holds the last acknowledged zxid is missing";
            return Err(StorageError::damaged("the log", &path, why));
        };
        let file = OpenOptions::new()
            .read(true)
            .write(to == Use::Write)
            .open(&path)
            .map_err(|e| StorageError::io("opening", &path, e))?;
        Ok((Self { path, file }, zxid))
    }

    /// A stand-in for a reader that ignores the mark, which may be missing. Every write fails.
    pub(super) fn unused() -> Result<Self, StorageError> {
        let path = PathBuf::from("/dev/null");
        let file = File::open(&path).map_err(|e| StorageError::io("opening", &path, e))?;
        Ok(Self { path, file })
    }

    /// Does not sync: see `Log::start_mark_sync`. A write within one sector is never torn.
    pub(super) fn advance(&self, zxid: i64) -> Result<(), StorageError> {
        self.file
            .write_all_at(&encode(zxid), 0)
            .map_err(|e| StorageError::io("writing", &self.path, e))
    }

    /// Durably lowers the mark. Call before truncating the log, or the shorter log would look corrupt.
    pub(super) fn lower(&self, zxid: i64) -> Result<(), StorageError> {
        self.advance(zxid)?;
        self.sync()
    }

    pub(super) fn sync(&self) -> Result<(), StorageError> {
        self.file
            .sync_data()
            .map_err(|e| StorageError::io("syncing", &self.path, e))
    }
}

/// Reads the purge mark; 0 if nothing was ever purged.
pub(super) fn read_purged(dir: &Path) -> Result<i64, StorageError> {
    Ok(read(&dir.join("purge-mark"))?.unwrap_or(0))
}

/// Call before deleting any log file.
pub(super) fn write_purged(dir: &Path, zxid: i64) -> Result<(), StorageError> {
    write_durably(&dir.join("purge-mark"), zxid)
}

/// Reads a mark that may be stale. Returns `None` if the mark is torn or missing.
pub(super) fn read_hint(path: &Path) -> Option<i64> {
    decode(&atomic_file::read(path).ok()??)
}

/// Overwrites a mark in place, without a sync.
pub(super) fn write_hint(path: &Path, zxid: i64) -> std::io::Result<()> {
    let file = File::options()
        .write(true)
        .create(true)
        .truncate(false)
        .open(path)?;
    file.write_all_at(&encode(zxid), 0)
}

pub(super) fn write_durably(path: &Path, zxid: i64) -> Result<(), StorageError> {
    atomic_file::replace(path, &encode(zxid)).map_err(|e| StorageError::io("writing", path, e))
}

/// Reads a mark that was written durably. Returns `None` if the mark is missing.
pub(super) fn read(path: &Path) -> Result<Option<i64>, StorageError> {
    let content = atomic_file::read(path).map_err(|e| StorageError::io("reading", path, e))?;
    let damaged = || StorageError::damaged("the log", path, "the checksum of the file is wrong");
    let zxid = content.map(|content| decode(&content).ok_or_else(damaged));
    zxid.transpose()
}

fn encode(zxid: i64) -> [u8; LEN] {
    let mut bytes = [0; LEN];
    bytes[..4].copy_from_slice(MAGIC);
    bytes[4..12].copy_from_slice(&zxid.to_be_bytes());
    let sum = crc32fast::hash(&bytes[..12]);
    bytes[12..].copy_from_slice(&sum.to_be_bytes());
    bytes
}

fn decode(bytes: &[u8]) -> Option<i64> {
    let bytes: &[u8; LEN] = bytes.try_into().ok()?;
    let (body, sum) = bytes.split_at(12);
    let good = body.starts_with(MAGIC) && crc32fast::hash(body).to_be_bytes() == sum;
    let zxid = i64::from_be_bytes(body[4..].try_into().ok()?);
    (good && zxid >= 0).then_some(zxid)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn mark_round_trips_and_detects_every_bit_flip() {
        let good = encode(0x1_0000_0007);
        assert_eq!(decode(&good), Some(0x1_0000_0007));
        for bit in 0..LEN * 8 {
            let mut bad = good;
            bad[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(decode(&bad), None, "bit {bit}");
        }
        assert_eq!(decode(&good[..15]), None);
    }
}
