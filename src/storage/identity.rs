//! The file `identity`: a [`MemberRecord`] as text, after a line with the checksum of that text.
//!
//! The checksum matters because a flipped bit would otherwise make a healthy member foreign.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use base::atomic_file;
use proto::additions::identity::MemberRecord;

use crate::error::StorageError;

const NAME: &str = "identity";
/// Enough for tens of thousands of members. A longer file fails the checksum.
const BYTES_MAX: u64 = 1 << 20;

/// The record in `dir`, or an empty one if there is no file.
pub(super) fn read(dir: &Path) -> Result<MemberRecord, StorageError> {
    let path = dir.join(NAME);
    let mut content = Vec::new();
    match File::open(&path).and_then(|file| file.take(BYTES_MAX).read_to_end(&mut content)) {
        Ok(_) => decode(&content).ok_or_else(|| {
            StorageError::damaged(
                "the identity file",
                &path,
                "the checksum of the file is wrong",
            )
        }),
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(MemberRecord::default()),
        Err(e) => Err(StorageError::io("reading", &path, e)),
    }
}

/// Durable on return.
pub(super) fn write(dir: &Path, record: &MemberRecord) -> Result<(), StorageError> {
    let path = dir.join(NAME);
    atomic_file::replace(&path, encode(record).as_bytes())
        .map_err(|e| StorageError::io("writing", &path, e))
}

fn encode(record: &MemberRecord) -> String {
    let text = record.encode();
    format!("{}\n{text}", checksum_line(&text))
}

fn decode(content: &[u8]) -> Option<MemberRecord> {
    let (first, text) = std::str::from_utf8(content).ok()?.split_once('\n')?;
    MemberRecord::decode(text).filter(|_| first == checksum_line(text))
}

fn checksum_line(text: &str) -> String {
    format!("crc32={:08x}", crc32fast::hash(text.as_bytes()))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn record_round_trips_and_every_bit_flip_is_detected() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(read(dir.path()).unwrap(), MemberRecord::default());
        let record = MemberRecord::decode("identity=ab\nconfirmed=true\nhad-data=1,2\n").unwrap();
        write(dir.path(), &record).unwrap();
        assert_eq!(read(dir.path()).unwrap(), record);
        let good = encode(&record).into_bytes();
        for bit in 0..good.len() * 8 {
            let mut bad = good.clone();
            bad[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(decode(&bad), None, "bit {bit}");
        }
        std::fs::write(dir.path().join(NAME), b"").unwrap();
        let damaged = read(dir.path());
        assert!(matches!(damaged, Err(StorageError::Damaged { .. })));
    }
}
