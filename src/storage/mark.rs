//! Marks: small files with a zxid and a checksum.
//!
//! The **ack mark** is a lower bound on the last acknowledged zxid, overwritten in place and synced once a second. A bad
//! entry after the mark is a torn tail, and one before the mark is damage. The mark also identifies the two newest log
//! files. If one of those ends the log too early, data was lost; if another file does, somebody has restored a copy.

use std::fs::{File, Metadata};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;
use std::sync::Arc;
use std::time::UNIX_EPOCH;

use base::atomic_file;
use base::ids::Zxid;

use crate::layout::Directory;

const ACK_MARK: &str = "ack-mark";
const MAGIC: &[u8] = b"FKzx";

/// Tells a file from its copies. Inode numbers are reused, so the birth time counts too, where there is one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FileId(i64);

impl FileId {
    pub(crate) const NONE: FileId = FileId(0);

    pub(crate) fn of(file: &Metadata) -> FileId {
        let born = file
            .created()
            .ok()
            .and_then(|time| time.duration_since(UNIX_EPOCH).ok());
        FileId(file.ino() as i64 ^ born.unwrap_or_default().as_nanos() as i64)
    }
}

/// The content of the ack mark.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Acknowledged {
    pub zxid: Zxid,
    files: [FileId; 2],
}

impl Acknowledged {
    /// `None` if the mark is missing or damaged.
    pub(crate) fn read(dir: &Directory) -> Option<Acknowledged> {
        let [zxid, newest, previous] = read(&dir.own.join(ACK_MARK))?;
        Some(Acknowledged {
            zxid: Zxid(zxid),
            files: [newest, previous].map(FileId),
        })
    }

    /// Whether this very file was one of the newest.
    pub(crate) fn names(&self, path: &Path) -> bool {
        path.metadata()
            .is_ok_and(|file| self.files.contains(&FileId::of(&file)))
    }
}

pub(crate) struct AckMark {
    file: Arc<File>,
    content: Acknowledged,
}

impl AckMark {
    /// Durable on return. Needs no disk space if a mark exists.
    pub(crate) fn create(dir: &Directory, zxid: Zxid, newest: FileId) -> io::Result<AckMark> {
        dir.create()?;
        let path = dir.own.join(ACK_MARK);
        let old = Acknowledged::read(dir).map(|old| old.files);
        if old.is_none() {
            atomic_file::replace(&path, &encode([0; 3]))?;
        }
        let files = old
            .filter(|old| old[0] == newest)
            .unwrap_or([newest, FileId::NONE]);
        let mut mark = AckMark {
            file: Arc::new(File::options().write(true).open(&path)?),
            content: Acknowledged { zxid, files },
        };
        mark.set(zxid)?;
        mark.file.sync_data()?;
        Ok(mark)
    }

    /// Creates the file again if it was deleted.
    pub(crate) fn restore(&mut self, dir: &Directory) -> io::Result<()> {
        if !dir.own.join(ACK_MARK).exists() {
            *self = AckMark::create(dir, self.content.zxid, self.content.files[0])?;
        }
        Ok(())
    }

    /// Takes effect with the next [`AckMark::set`].
    pub(crate) fn add_file(&mut self, newest: FileId) {
        self.content.files = [newest, self.content.files[0]];
    }

    /// Names another file in place of the newest one. Does not sync.
    pub(crate) fn replace_file(&mut self, newest: FileId) -> io::Result<()> {
        self.content.files[0] = newest;
        self.set(self.content.zxid)
    }

    /// Does not sync. A write within one sector is never torn.
    pub(crate) fn set(&mut self, zxid: Zxid) -> io::Result<()> {
        self.content.zxid = zxid;
        let [newest, previous] = self.content.files;
        self.file
            .write_all_at(&encode([zxid.0, newest.0, previous.0]), 0)
    }

    pub(crate) fn file(&self) -> Arc<File> {
        Arc::clone(&self.file)
    }
}

/// Returns `None` if the mark is torn or missing.
pub(crate) fn read<const N: usize>(path: &Path) -> Option<[i64; N]> {
    decode(&atomic_file::read(path).ok()??)
}

/// Overwrites a mark in place, without a sync.
pub(crate) fn write_hint(path: &Path, zxid: Zxid) -> io::Result<()> {
    let file = File::options()
        .write(true)
        .create(true)
        .truncate(false)
        .open(path)?;
    file.write_all_at(&encode([zxid.0]), 0)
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
