//! A transaction log, Java's or ours. Whatever is read from the log is in order, and the rest of
//! the file is classified: zeros are never damage, and a complete entry with a wrong checksum is
//! never taken for the end.

use std::fs::File;
use std::os::fd::AsRawFd;
use std::os::unix::fs::FileExt;
use std::sync::LazyLock;

use base::ids::Zxid;
use storage::group::zxid_of;
use storage::java::{JavaError, LogFiles};

use crate::seeds::golden;

const HEADER_BYTES: usize = 16;
/// The checksum and the length.
const ENTRY_HEAD_BYTES: usize = 12;
const SECTOR_BYTES: usize = 512;
/// The zxid before the first one of the golden log.
const BEFORE: Zxid = Zxid(0x5_0000_0000);

pub(crate) fn run(input: &[u8]) {
    // The file has no name, so that it goes when libFuzzer ends the process.
    static FILE: LazyLock<File> = LazyLock::new(|| tempfile::tempfile().expect("a temporary file"));
    let path = format!("/proc/self/fd/{}", FILE.as_raw_fd());
    let mut file = input.to_vec();
    // A mutation would never get past the checksums. A sum of zero stays wrong.
    for (at, txn) in entries(input) {
        if input[at..at + 8] != [0; 8] {
            file[at..at + 8].copy_from_slice(&checksum(txn));
        }
    }
    FILE.write_all_at(&file, 0)
        .and_then(|()| FILE.set_len(file.len() as u64))
        .expect("room for a few KiB");

    let mut log = LogFiles::of(vec![path.into()], BEFORE, 1 << 20);
    let mut last = BEFORE;
    let is_damaged = loop {
        match log.next() {
            Ok(Some((zxid, _))) => {
                assert!(zxid > last);
                last = zxid;
            }
            Ok(None) => break false,
            Err(JavaError::Log { .. }) => break true,
            Err(JavaError::Gap { .. }) => return,
            Err(error) => panic!("{error}"),
        }
    };
    if file.len() >= HEADER_BYTES && file.starts_with(b"ZKLG\0\0\0\x02") {
        check_tail(&file, is_damaged);
    }
}

fn check_tail(file: &[u8], is_damaged: bool) {
    let mut end = HEADER_BYTES;
    for (at, txn) in entries(file) {
        let last = at + ENTRY_HEAD_BYTES + txn.len();
        if file.get(last) != Some(&b'B') {
            break;
        }
        let has_zxid = zxid_of(txn).is_some_and(|zxid| (0..i64::MAX).contains(&zxid.0));
        if file[at..at + 8] != checksum(txn) || !has_zxid {
            let may_be_torn = at / SECTOR_BYTES != last / SECTOR_BYTES;
            assert!(is_damaged || may_be_torn, "the entry at {at} is dropped");
            return;
        }
        end = last + 1;
    }
    let is_padding = file[end..].iter().all(|byte| *byte == 0);
    assert!(!(is_damaged && is_padding), "the log ends at {end}");
}

fn checksum(txn: &[u8]) -> [u8; 8] {
    u64::from(adler2::adler32_slice(txn)).to_be_bytes()
}

/// The offset and the transaction of each entry: a checksum, a length, the transaction and one more
/// byte.
pub(crate) fn entries(file: &[u8]) -> impl Iterator<Item = (usize, &[u8])> {
    let mut next = HEADER_BYTES;
    std::iter::from_fn(move || {
        let at = next;
        let (len, rest) = file.get(at + 8..)?.split_first_chunk()?;
        let txn = rest.get(..u32::from_be_bytes(*len) as usize)?;
        next += ENTRY_HEAD_BYTES + txn.len() + 1;
        (!txn.is_empty()).then_some((at, txn))
    })
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let of_java = golden("log").remove(0);
    let mut linked = of_java.clone();
    linked[8..HEADER_BYTES].copy_from_slice(&BEFORE.next().0.to_be_bytes());
    let with_tails = |whole: Vec<u8>| {
        let interrupted = whole[..SECTOR_BYTES].to_vec();
        let padded = [&whole[..], &[0; SECTOR_BYTES]].concat();
        let torn = [&interrupted[..], &[0; SECTOR_BYTES], &whole[SECTOR_BYTES..]].concat();
        let mut corrupt = whole.clone();
        corrupt[HEADER_BYTES..][..8].fill(0);
        [whole, interrupted, padded, torn, corrupt]
    };
    [of_java, linked].into_iter().flat_map(with_tails).collect()
}
