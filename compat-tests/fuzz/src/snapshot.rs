//! Snapshots, as a file and as the stream from a leader. A tree that was accepted can be passed on
//! to a learner.
//!
//! The first byte of the input is the length of the pieces in which the rest arrives.

use base::ids::Zxid;
use datatree::tree::Tree;
use storage::snapshot::{SnapshotLimits, SnapshotReader, SnapshotWriter};

use crate::seeds::golden;

const LIMITS: SnapshotLimits = SnapshotLimits {
    field_bytes_max: 1 << 20,
};

pub(crate) fn run(input: &[u8]) {
    let Some((&piece_len, bytes)) = input.split_first() else {
        return;
    };
    let piece_len = usize::from(piece_len).max(1);
    let tree = if bytes.starts_with(b"ZKSN") {
        read(
            SnapshotReader::file(Tree::bare(true), LIMITS),
            &sealed(bytes),
            piece_len,
        )
    } else {
        read(
            SnapshotReader::packet(Tree::bare(true), LIMITS),
            bytes,
            piece_len,
        )
    };
    if let Some(tree) = tree {
        pass_on(&tree);
    }
}

fn read(mut reader: SnapshotReader, bytes: &[u8], piece_len: usize) -> Option<Tree> {
    for piece in bytes.chunks(piece_len) {
        assert!(reader.push(piece).ok()? <= piece.len());
    }
    // A writer skips the znodes that are newer than the tree.
    Some(reader.finish(Zxid(i64::MAX)).ok()?.tree)
}

/// Checks that a learner can read the snapshot of a tree.
pub(crate) fn pass_on(tree: &Tree) {
    let mut writer = SnapshotWriter::packet(tree);
    let mut stream = Vec::new();
    while writer.fill(tree, 1024, &mut stream) {}
    let mut reader = SnapshotReader::packet(Tree::bare(true), LIMITS);
    assert_eq!(reader.push(&stream), Ok(stream.len()));
    assert!(reader.is_complete());
}

/// Corrects the checksums in the trailer of a file: a mutation would never get past them.
fn sealed(file: &[u8]) -> Vec<u8> {
    const TRAILER_BYTES: usize = 67;
    let mut file = file.to_vec();
    for at in file.len().saturating_sub(TRAILER_BYTES)..file.len() {
        if file.get(at + 8..at + 13) == Some(b"\0\0\0\x01/") {
            let sum = u64::from(adler2::adler32_slice(&file[..at]));
            file[at..at + 8].copy_from_slice(&sum.to_be_bytes());
        }
    }
    file
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let files = golden("snapshot");
    let packets = golden("packet");
    assert_eq!(sealed(&files[0]), files[0]);
    let seed = |bytes: &Vec<u8>| [&[200], &bytes[..]].concat();
    files.iter().chain(&packets).map(seed).collect()
}
