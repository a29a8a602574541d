//! Marks: small files with a number and a checksum.
//!
//! The **ack mark** is a lower bound on the last acknowledged zxid, overwritten in place and synced
//! once a second. An unreadable entry after the mark is a torn tail, and one before the mark is
//! damage. A log that just ends before the mark was set back, as by a restore.
//!
//! The **snapshot mark** names the snapshot that has the same history as the state.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;

use base::atomic_file;
use base::ids::Zxid;

use super::layout::Directory;
use crate::{StorageError, java, os, warn_or_exit};

pub(super) const ACK_MARK: &str = "ack-mark";
const SNAPSHOT_MARK: &str = "snapshot-mark";
const MAGIC: &[u8] = b"FKzx";

/// The open file of the ack mark, and its value.
pub(crate) struct AckMark {
    /// `None` while the file cannot be created, as on a full disk.
    pub file: Option<Arc<File>>,
    zxid: Zxid,
}

impl AckMark {
    /// Reads the ack mark. `None` if the mark is missing or damaged.
    pub(crate) fn read(dir: &Directory) -> Option<Zxid> {
        read(&dir.own.join(ACK_MARK)).map(Zxid)
    }

    /// Opens or creates the mark, and durably sets it. Needs no disk space if a mark exists.
    ///
    /// A mark with another hard link may belong to a backup, and is replaced by a new file. If no
    /// file can be created, the server logs a warning and runs without a mark.
    pub(crate) fn create(dir: &Directory, zxid: Zxid) -> io::Result<AckMark> {
        dir.create()?;
        let path = dir.own.join(ACK_MARK);

        let is_linked = atomic_file::is_linked(&path);
        if is_linked || AckMark::read(dir).is_none() {
            let first = if is_linked { zxid } else { Zxid::ZERO };
            if let Err(e) = atomic_file::replace(&path, &encode([first.0])) {
                warn_or_exit("write the ack mark", &StorageError::io("writing", &path, e));
                return atomic_file::remove(&path).map(|()| AckMark { file: None, zxid });
            }
        }

        let file = Some(Arc::new(File::options().write(true).open(&path)?));
        let mut mark = AckMark { file, zxid };
        mark.set(zxid)?;
        mark.sync()?;
        Ok(mark)
    }

    /// Creates the file again if it was deleted.
    pub(crate) fn restore(&mut self, dir: &Directory) -> io::Result<()> {
        if self.file.is_none() || os::is_gone(&dir.own.join(ACK_MARK)) {
            *self = AckMark::create(dir, self.zxid)?;
        }
        Ok(())
    }

    /// Overwrites the mark without a sync. A write within one sector is never torn.
    pub(crate) fn set(&mut self, zxid: Zxid) -> io::Result<()> {
        self.zxid = zxid;
        let write = |file: &File| file.write_all_at(&encode([zxid.0]), 0);
        self.file.as_deref().map_or(Ok(()), write)
    }

    pub(crate) fn sync(&self) -> io::Result<()> {
        self.file.as_deref().map_or(Ok(()), File::sync_data)
    }
}

/// Sets the snapshot mark. If that fails, removes the outdated mark, so that
/// [`restore_snapshot_mark`] tries again. A start without the right mark takes the snapshot for an
/// operator's: it loads `version-2`, and forgets the commit mark.
pub(crate) fn note_snapshot(dir: &Directory, snapshot: &Path) {
    let path = dir.own.join(SNAPSHOT_MARK);
    if let Some(checksum) = java::snapshot_checksum(snapshot) {
        let Err(e) = atomic_file::replace(&path, &encode([checksum as i64])) else {
            return;
        };
        warn_or_exit(
            "write the snapshot mark",
            &StorageError::io("writing", &path, e),
        );
    }

    let _ = atomic_file::remove(&path);
}

/// Sets the snapshot mark if it is missing. A mark that differs stays, because somebody has
/// replaced the snapshot.
pub(crate) fn restore_snapshot_mark(dir: &Directory, snapshot: &Path) {
    if os::is_gone(&dir.own.join(SNAPSHOT_MARK)) {
        note_snapshot(dir, snapshot);
    }
}

/// Whether the snapshot mark names this snapshot.
pub(crate) fn knows_snapshot(dir: &Directory, snapshot: &Path) -> bool {
    read(&dir.own.join(SNAPSHOT_MARK)).map(i64::cast_unsigned) == java::snapshot_checksum(snapshot)
}

/// Reads a mark's number. Returns `None` if the mark is torn or missing.
pub(crate) fn read(path: &Path) -> Option<i64> {
    decode(&atomic_file::read(path).ok()??).map(|[number]| number)
}

/// Overwrites a mark in place, without a sync. A new mark is synced, so that a power failure leaves
/// at least an old value.
pub(crate) fn write_hint(path: &Path, zxid: Zxid) -> io::Result<()> {
    let mark = encode([zxid.0]);
    match File::options().write(true).open(path) {
        Ok(file) if !atomic_file::is_linked(path) => file.write_all_at(&mark, 0),
        _ => atomic_file::replace(path, &mark),
    }
}

pub(crate) fn encode<const N: usize>(numbers: [i64; N]) -> Vec<u8> {
    let body = numbers.map(i64::to_be_bytes);
    let body = body.as_flattened();
    [body, &crc32fast::hash(body).to_be_bytes(), MAGIC].concat()
}

pub(crate) fn decode<const N: usize>(bytes: &[u8]) -> Option<[i64; N]> {
    let numbers = bytes
        .as_chunks()
        .0
        .first_chunk::<N>()?
        .map(i64::from_be_bytes);
    (encode(numbers) == bytes).then_some(numbers)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mark_round_trips_and_detects_every_bit_flip() {
        let good = encode([0x1_0000_0007]);
        assert_eq!(decode(&good), Some([0x1_0000_0007]));
        for bit in 0..good.len() * 8 {
            let mut bad = good.clone();
            bad[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(decode::<1>(&bad), None, "bit {bit}");
        }
        assert_eq!(decode::<1>(&good[..15]), None);
    }
}
