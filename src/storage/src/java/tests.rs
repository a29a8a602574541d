//! Tests for reading Java's files, intact and damaged, and for writing the same format.

#![allow(clippy::unwrap_used)]

use std::assert_matches;
use std::fs;
use std::io::Write;

use base::ids::Zxid;
use datatree::ops::{self, Unwatched};
use datatree::tree::Tree;

use super::*;
use crate::start::view::View;
use crate::testing::{directory, golden, golden_txns, log_after};
use crate::tests::{E1, E2, Server, delete, entry, flip, overwrite, shorten, tree_of, txn};

const FIRST: i64 = 0x5_0000_0001;
const LAST: i64 = 0x5_0000_0017;

/// Writes a log as Java does, without a predecessor.
pub(crate) fn write_log(server: &Server, zxids: &[i64]) -> PathBuf {
    let mut log = LogWriter::create(&server.config.data_log_dir, Zxid(zxids[0])).unwrap();
    for zxid in zxids {
        log.append(&txn(*zxid, 10)).unwrap();
    }
    log.finish().unwrap();
    server.file(&format!("log.{:x}", zxids[0]))
}

/// Writes a snapshot that is named after `begun`, which may be before the tree's zxid.
fn add_snapshot(server: &Server, begun: i64, tree: &Tree) -> PathBuf {
    let path = server.file(&format!("snapshot.{begun:x}"));
    fs::rename(
        write_snapshot(&server.config.data_dir, tree).unwrap(),
        &path,
    )
    .unwrap();
    path
}

fn golden_tree(up_to: i64) -> Tree {
    let mut tree = Tree::new(true);
    for (_, txn) in golden_txns()
        .iter()
        .filter(|(zxid, _)| *zxid <= Zxid(up_to))
    {
        ops::apply(&mut tree, txn, &mut Unwatched).unwrap();
    }
    tree
}

fn server_with(name: &str, bytes: &[u8]) -> Server {
    let mut server = Server::new();
    server.config.extended_types = true;
    fs::write(
        version_dir(&server.config.data_dir).unwrap().join(name),
        bytes,
    )
    .unwrap();
    server
}

fn zxids(dir: &Path, zxid: i64) -> Result<Vec<i64>, JavaError> {
    Ok(log_after(dir, Zxid(zxid))?
        .into_iter()
        .map(|(z, _)| z.0)
        .collect())
}

/// A log made of a range of the golden entries, followed by `tail`.
fn log_of(numbers: std::ops::RangeInclusive<i64>, tail: &[u8]) -> Vec<u8> {
    let whole = directory(&[("log.500000001", &golden("log "))]);
    let dir = tempfile::tempdir().unwrap();
    let mut writer = LogWriter::create(dir.path(), Zxid(FIRST)).unwrap();
    for (zxid, txn) in log_after(whole.path(), Zxid(FIRST - 1)).unwrap() {
        if numbers.contains(&(zxid.0 - FIRST + 1)) {
            writer.append(&txn).unwrap();
        }
    }
    writer.finish().unwrap();
    let mut bytes = fs::read(dir.path().join("version-2/log.500000001")).unwrap();
    bytes.extend_from_slice(tail);
    bytes
}

#[test]
fn consecutive_logs_are_read_in_order() {
    let a = log_of(1..=9, &[0; 99]);
    let b = log_of(10..=10, b"");
    let c = log_of(11..=23, &[0; 5]);
    let dir = directory(&[
        ("log.500000001", &a),
        ("log.50000000a", &b),
        ("log.50000000b", &c),
    ]);
    let all: Vec<i64> = (FIRST..=LAST).collect();
    assert_eq!(zxids(dir.path(), FIRST - 1).unwrap(), all);
    assert_eq!(zxids(dir.path(), 0x5_0000_0009).unwrap(), all[9..]);
    assert_eq!(zxids(dir.path(), 0x5_0000_000c).unwrap(), all[12..]);
    assert!(zxids(dir.path(), LAST).unwrap().is_empty());
    // The last log may be empty or end with a torn entry.
    fs::write(dir.path().join("version-2/log.500000018"), b"").unwrap();
    assert_eq!(zxids(dir.path(), FIRST - 1).unwrap(), all);
    for cut in [1, 5, 20] {
        let torn = &golden("log ")[..golden("log ").len() - cut];
        let dir = directory(&[("log.500000001", torn)]);
        assert_eq!(zxids(dir.path(), FIRST - 1).unwrap(), all[..22], "{cut}");
    }
}

#[test]
fn missing_transactions_are_detected() {
    let whole = golden("log ");
    let torn = log_of(1..=9, &[0, 0, 0, 0, 9, 9, 9, 9, 0, 0, 0, 80, 1, 2, 3]);
    for (first, what) in [(&log_of(1..=8, b""), "gap"), (&torn, "torn")] {
        let dir = directory(&[
            ("log.500000001", first),
            ("log.50000000b", &log_of(11..=23, b"")),
        ]);
        let error = zxids(dir.path(), FIRST - 1).unwrap_err();
        assert_matches!(error, JavaError::Gap { .. }, "{what}: {error}");
        // A reader that starts after the gap succeeds.
        assert_eq!(zxids(dir.path(), 0x5_0000_000a).unwrap().len(), 13);
    }
    // The log does not reach back to the snapshot.
    let dir = directory(&[("log.500000005", &log_of(5..=23, b""))]);
    assert_matches!(zxids(dir.path(), FIRST), Err(JavaError::Gap { .. }));
    // A flipped bit in an entry.
    let mut bad = whole.clone();
    bad[60] ^= 1;
    let dir = directory(&[("log.500000001", &bad)]);
    let error = zxids(dir.path(), FIRST - 1).unwrap_err();
    assert_matches!(error, JavaError::Log { offset: 16, .. }, "{error}");
    let dir = directory(&[
        ("log.500000001", b"no log at all"),
        ("log.500000002", &whole),
    ]);
    assert_matches!(zxids(dir.path(), 0), Err(JavaError::Log { offset: 0, .. }));
}

#[test]
fn replaying_java_log_matches_java_snapshot_in_any_compression() {
    let tree = golden_tree(LAST);
    // Every transaction has the digest that Java computed.
    assert_eq!(tree.digest().unwrap().mismatches(), 0);
    let plain = golden("snapshot ");
    let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    gzip.write_all(&plain).unwrap();
    let mut snappy = b"\x82SNAPPY\0\0\0\0\x01\0\0\0\x01".to_vec();
    for chunk in plain.chunks(500) {
        let block = snap::raw::Encoder::new().compress_vec(chunk).unwrap();
        snappy.extend((block.len() as u32).to_be_bytes());
        snappy.extend(block);
    }
    for (suffix, bytes) in [
        ("", plain),
        (".gz", gzip.finish().unwrap()),
        (".snappy", snappy),
    ] {
        let name = format!("snapshot.500000017{suffix}");
        let (_, java) = crate::open(&server_with(&name, &bytes).config).unwrap();
        assert_eq!(
            (java.applied_zxid(), java.node_count()),
            (Zxid(LAST), tree.node_count())
        );
        for (id, node) in tree.all() {
            let path = tree.path_of(id);
            let other = java.get(&path).unwrap();
            assert_eq!(java.stat(other), tree.stat(node), "{path}");
            assert_eq!(other.data(), node.data(), "{path}");
            assert_eq!(java.acl(other), tree.acl(node), "{path}");
        }
        server_with(&name, &bytes[..bytes.len() / 2]).assert_damaged("no snapshot");
    }
}

#[test]
fn written_logs_match_java_format() {
    let java = golden("log ");
    assert_eq!(log_of(1..=23, b""), java);
    let server = Server::new();
    let mut group = Vec::new();
    for (_, txn) in golden_txns() {
        crate::group::push(&mut group, &txn);
    }
    server.open().log.append(Zxid(LAST), &group).unwrap();
    let mut own = fs::read(server.file("log.500000001")).unwrap();
    own[8..16].fill(0);
    assert!(
        own.strip_prefix(&java[..])
            .unwrap()
            .iter()
            .all(|byte| *byte == 0)
    );
}

#[test]
fn log_makes_any_fuzzy_snapshot_exact() {
    let trees = Vec::from_iter((FIRST..=LAST).map(golden_tree));
    let tree = |zxid: i64| &trees[(zxid.min(LAST) - FIRST) as usize];
    let server = server_with("log.500000001", &golden("log "));
    for begun in FIRST..=LAST {
        for ended in [begun, begun + 4, LAST] {
            add_snapshot(&server, begun, tree(ended));
            let view = View::open(&server.config).unwrap();
            let mut found = view.tree().unwrap();
            assert_eq!(
                found.digest_sum(),
                tree(ended).digest_sum(),
                "{begun:x} {ended:x}"
            );
            crate::replay(&mut found, &view.log, Zxid(LAST)).unwrap();
            assert_eq!(found.digest_sum(), tree(LAST).digest_sum());
            assert_eq!(found.digest().unwrap().mismatches(), 0);
        }
    }
}

#[test]
fn fuzzy_snapshot_without_log_advances_zxid() {
    let server = Server::new();
    add_snapshot(&server, 1, &tree_of(1..=3));
    for _ in 0..2 {
        let (storage, tree) = crate::open(&server.config).unwrap();
        assert_eq!([tree.applied_zxid().0, storage.log.last_zxid().0], [3; 2]);
    }
    assert_eq!(server.history(), [1, 2, 3]);
}

/// A standalone server does not start a new epoch when its zxid counter overflows.
#[test]
fn log_continues_past_counter_overflow_and_duplicates() {
    let server = Server::new();
    add_snapshot(&server, E1 - 2, &tree_of([E1 - 2]));
    write_log(&server, &[E1 - 1, E1, E1, E1 + 1]);
    assert_eq!(server.history(), Vec::from_iter(E1 - 2..=E1 + 1));
}

/// Servers before 3.5 write their first snapshot late.
#[test]
fn a_log_from_the_beginning_needs_no_snapshot() {
    for (first, is_trusted, is_whole) in [
        (1, false, true),
        (2, true, false),
        (E1 + 1, false, true),
        (E2 + 1, false, false),
        (E2 + 1, true, true),
    ] {
        let mut server = Server::new();
        server.config.trusts_missing_snapshot = is_trusted;
        write_log(&server, &[first, first + 1]);
        if is_whole {
            assert_eq!(server.history(), [first, first + 1]);
            assert_eq!(snapshots(&server.config.data_dir).unwrap().len(), 1);
        } else {
            server.assert_damaged("snapshot.trust.empty");
        }
    }
}

/// The log of an ensemble that started as a standalone server lacks the standalone server's data.
#[test]
fn ensemble_log_with_unreadable_snapshot_is_incomplete() {
    let [standalone, member] = [1, E1 + 1].map(|first| {
        let server = server_with(&format!("snapshot.{first:x}.gz"), &[7; 99]);
        write_log(&server, &[first, first + 1]);
        server
    });
    assert_eq!(standalone.history(), [1, 2]);
    member.assert_damaged("no snapshot");
}

/// A snapshot that the log does not reach came from a leader. The log continues with that leader's
/// first transaction.
#[test]
fn fallback_to_older_snapshot_requires_complete_log() {
    for damage in [flip, shorten] {
        let server = Server::new();
        add_snapshot(&server, 1, &tree_of([1]));
        write_log(&server, &[2, 3, E1 + 1]);
        for zxid in [9, E1 + 1] {
            damage(&add_snapshot(&server, zxid, &tree_of([zxid])), 100);
            server.assert_damaged("transactions");
            assert!(crate::tree_at(&server.config, Zxid(E1 + 1)).is_err());
            assert_eq!(
                View::salvage(&server.config).unwrap().log.last_zxid(),
                Zxid(3)
            );
        }
        delete(&server.file("snapshot.9"));
        assert_eq!(server.history(), [1, 2, 3, E1 + 1]);
    }
}

#[test]
fn last_log_without_an_entry_is_removed() {
    for len in [0, 6, 16, 30] {
        let server = Server::new();
        write_log(&server, &[1]);
        let last = write_log(&server, &[2]);
        shorten(&last, len);
        assert_eq!(server.history(), [1], "{len}");
        assert!(!last.exists());
    }
}

#[test]
fn damage_in_the_last_log_is_not_taken_for_its_end() {
    let last_byte = 12 + txn(2, 10).len() as u64;
    // The last two make the length hide the rest of the log.
    for (at, bytes) in [
        (0, &[0; 12][..]),
        (last_byte, &[0]),
        (9, &[1]),
        (10, &[0xe7; 30]),
    ] {
        let server = Server::new();
        let log = write_log(&server, &[1, 2, 3, 4]);
        let offset = entry(&log, 2).offset;
        overwrite(&log, offset + at, bytes);
        match crate::start::view::View::attempt(&server.config) {
            // Java starts from such a file too.
            Ok(view) => assert!(bytes[0] == 0xe7 && view.ends[0].may_be_damage),
            Err(_) => server.assert_damaged(&format!("at byte {offset}")),
        }
        // A killed server leaves only zeros after its last write.
        overwrite(&log, offset + at, &[0; 1000]);
        assert_eq!(server.history(), [1]);
    }
}

#[test]
fn corruption_is_detected_without_zxid_gap() {
    let server = Server::new();
    let log = write_log(&server, &[1, 2, 3]);
    let offset = entry(&log, 2).offset;
    overwrite(&log, offset, &[0; 12]);
    let next = write_log(&server, &[E1 + 1]);
    server.assert_damaged(&format!("at byte {offset}"));
    shorten(&next, 16);
    server.assert_damaged(&format!("at byte {offset}"));
    // A Java server that was started on the corrupt log has logged the missing transactions again.
    write_log(&server, &[2]);
    assert_eq!(server.history(), [1, 2]);
}
