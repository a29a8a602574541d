//! A Java server's transaction log. Whatever is read from the log is in order.

use std::fs::File;
use std::os::fd::AsRawFd;
use std::os::unix::fs::FileExt;
use std::sync::LazyLock;

use storage::java::LogFiles;

use crate::seeds::golden;

const HEADER_BYTES: usize = 16;
/// The zxid before the first one of the golden log.
const BEFORE: i64 = 0x5_0000_0000;

pub(crate) fn run(input: &[u8]) {
    // The file has no name, so that it goes when libFuzzer ends the process.
    static FILE: LazyLock<File> = LazyLock::new(|| tempfile::tempfile().expect("a temporary file"));
    let path = format!("/proc/self/fd/{}", FILE.as_raw_fd());
    let mut file = input.to_vec();
    // A mutation would never get past the checksums. A sum of zero stays wrong.
    for (at, txn) in entries(input) {
        if input[at..at + 8] != [0; 8] {
            let sum = u64::from(adler2::adler32_slice(txn));
            file[at..at + 8].copy_from_slice(&sum.to_be_bytes());
        }
    }
    FILE.write_all_at(&file, 0)
        .and_then(|()| FILE.set_len(file.len() as u64))
        .expect("room for a few KiB");

    let mut log = LogFiles::of(vec![path.into()], BEFORE, 1 << 20);
    let mut last = BEFORE;
    while let Ok(entry) = log.next() {
        let Some((zxid, _)) = entry else {
            let _ = log.check_ends();
            return;
        };
        assert!(zxid > last);
        last = zxid;
    }
}

/// The offset and the transaction of each entry: a checksum, a length, the transaction and one more byte.
pub(crate) fn entries(file: &[u8]) -> impl Iterator<Item = (usize, &[u8])> {
    let mut next = HEADER_BYTES;
    std::iter::from_fn(move || {
        let at = next;
        let (len, rest) = file.get(at + 8..)?.split_first_chunk()?;
        let txn = rest.get(..u32::from_be_bytes(*len) as usize)?;
        next += 8 + 4 + txn.len() + 1;
        (!txn.is_empty()).then_some((at, txn))
    })
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    golden("log")
}
