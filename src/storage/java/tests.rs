//! Tests for reading Java's logs, and logs that this server wrote in the same format.

#![allow(clippy::unwrap_used)]

use std::fs;

use base::ids::Zxid;
use datatree::ops::{self, Unwatched};
use datatree::tree::Tree;
use proto::OpCode;
use proto::txn::TxnHeader;

use super::log::HEADER;
use super::*;
use crate::snapshot::Limits;
use crate::testing::{directory, golden, log_after};

const FIRST: i64 = 0x5_0000_0001;
const LAST: i64 = 0x5_0000_0017;
const LIMITS: Limits = Limits {
    field_bytes_max: 1 << 20,
};

fn zxids(dir: &Path, zxid: i64) -> Result<Vec<i64>, JavaError> {
    Ok(log_after(dir, zxid)?.into_iter().map(|(z, _)| z).collect())
}

/// A log made of a range of the golden entries, followed by `tail`.
fn log_of(numbers: std::ops::RangeInclusive<i64>, tail: &[u8]) -> Vec<u8> {
    let whole = directory(&[("log.500000001", &golden("log "))]);
    let dir = tempfile::tempdir().unwrap();
    let mut writer = LogWriter::create(dir.path(), FIRST).unwrap();
    for (zxid, txn) in log_after(whole.path(), FIRST - 1).unwrap() {
        if numbers.contains(&(zxid - FIRST + 1)) {
            writer.append(&txn).unwrap();
        }
    }
    writer.finish().unwrap();
    let mut bytes = fs::read(dir.path().join("version-2/log.500000001")).unwrap();
    bytes.extend_from_slice(tail);
    bytes
}

#[test]
fn replaying_java_log_matches_java_snapshot() {
    let dir = directory(&[
        ("log.500000001", &golden("log ")),
        ("snapshot.500000017", &golden("snapshot ")),
        ("acceptedEpoch", b"6"),
        ("currentEpoch", b"5"),
    ]);
    let mut tree = Tree::new(true);
    for (_, txn) in log_after(dir.path(), FIRST - 1).unwrap() {
        ops::apply(&mut tree, &txn, &mut Unwatched).unwrap();
    }
    // Every transaction has the digest that Java computed.
    assert_eq!(tree.digest().unwrap().mismatches(), 0);
    let java = read(dir.path(), dir.path(), LIMITS, || Tree::bare(true)).unwrap();
    assert_eq!(java.zxid, Zxid(LAST));
    assert_eq!(
        (java.accepted_epoch, java.current_epoch),
        (Some(6), Some(5))
    );
    assert_eq!(java.snapshot.tree.digest_sum(), tree.digest_sum());
    assert_eq!(java.snapshot.tree.node_count(), tree.node_count());
    for (id, node) in tree.all() {
        let path = tree.path_of(id);
        let other = java.snapshot.tree.get(&path).unwrap();
        assert_eq!(java.snapshot.tree.stat(other), tree.stat(node), "{path}");
        assert_eq!(other.data(), node.data(), "{path}");
        assert_eq!(java.snapshot.tree.acl(other), tree.acl(node), "{path}");
    }
}

#[test]
fn written_files_match_java_format() {
    assert_eq!(log_of(1..=23, b""), golden("log "));
    let source = directory(&[("snapshot.500000017", &golden("snapshot "))]);
    let tree = || Tree::bare(true);
    let java = read(source.path(), source.path(), LIMITS, tree).unwrap();
    let target = tempfile::tempdir().unwrap();
    let path = write_snapshot(target.path(), &java.snapshot.tree).unwrap();
    assert!(path.ends_with("version-2/snapshot.500000017"));
    write_epochs(target.path(), Some(6), None).unwrap();
    let again = read(target.path(), target.path(), LIMITS, tree).unwrap();
    assert_eq!(again.snapshot.digest, java.snapshot.digest);
    assert_eq!((again.accepted_epoch, again.current_epoch), (Some(6), None));
    // A directory that holds files already is refused.
    assert!(matches!(
        write_snapshot(target.path(), &java.snapshot.tree),
        Err(JavaError::NotEmpty { .. })
    ));
}

#[test]
fn consecutive_logs_are_read_in_order() {
    let (a, b, c) = (
        log_of(1..=9, &[0; 99]),
        log_of(10..=10, b""),
        log_of(11..=23, &[0; 5]),
    );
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

fn write_log(dir: &Path, zxids: &[i64]) {
    let mut log = LogWriter::create(dir, zxids[0]).unwrap();
    for zxid in zxids {
        let header = TxnHeader {
            client_id: 1,
            cxid: 1,
            zxid: *zxid,
            time: 1,
            op: OpCode::ERROR,
        };
        log.append(&jute::to_vec(&header).unwrap()).unwrap();
    }
    log.finish().unwrap();
}

/// A standalone server does not start a new epoch when its zxid counter overflows.
#[test]
fn log_continues_past_counter_overflow() {
    let dir = tempfile::tempdir().unwrap();
    let all: Vec<i64> = (0xffff_fffe..0x1_0000_0003).collect();
    write_log(dir.path(), &all);
    assert_eq!(zxids(dir.path(), all[0] - 1).unwrap(), all);
}

/// Servers before 3.5 write their first snapshot late.
#[test]
fn a_log_from_the_beginning_needs_no_snapshot() {
    for (first, is_whole) in [
        (1, true),
        (2, false),
        (0x1_0000_0001, true),
        (0x2_0000_0001, false),
    ] {
        let dir = tempfile::tempdir().unwrap();
        write_log(dir.path(), &[first, first + 1]);
        match read(dir.path(), dir.path(), LIMITS, || Tree::bare(true)) {
            Ok(mut java) => {
                assert!(is_whole, "0x{first:x}");
                assert_eq!(java.zxid, Zxid(0));
                assert_eq!(
                    java.snapshot.tree.node_count(),
                    Tree::new(true).node_count()
                );
                assert_eq!(java.log.next().unwrap().unwrap().0, first);
            }
            Err(error) => assert!(!is_whole, "{error}"),
        }
    }
}

/// The log of an ensemble that started as a standalone server lacks the standalone server's data.
#[test]
fn ensemble_log_with_unreadable_snapshot_is_incomplete() {
    for (first, is_whole) in [(1, true), (0x1_0000_0001, false)] {
        let dir = tempfile::tempdir().unwrap();
        write_log(dir.path(), &[first, first + 1]);
        let snapshot = dir.path().join(format!("version-2/snapshot.{first:x}.gz"));
        std::fs::write(snapshot, "compressed").unwrap();
        let java = read(dir.path(), dir.path(), LIMITS, || Tree::bare(true));
        assert_eq!(java.is_ok(), is_whole, "0x{first:x}");
    }
}

#[test]
fn the_end_of_the_last_log_is_known() {
    let whole = golden("log ");
    let end = whole.len() as u64;
    let files = |last: &[u8]| directory(&[("log.500000001", &whole), ("log.500000018", last)]);
    for (last, name, offset) in [
        (&b""[..], "log.500000018", 0),
        (b"ZKLG\0\0", "log.500000018", 6),
        (&HEADER, "log.500000018", 16),
    ] {
        let dir = files(last);
        let mut log = LogFiles::after(&dir.path().join(VERSION_DIR), LAST - 1, 1 << 20).unwrap();
        while log.next().unwrap().is_some() {}
        let (path, found) = log.end().unwrap();
        assert!(path.ends_with(name), "{}", path.display());
        assert_eq!(*found, LogEnd::new(offset, &[]));
    }
    let dir = directory(&[("log.500000001", &[&whole[..], &[0; 50]].concat())]);
    let mut log = LogFiles::after(&dir.path().join(VERSION_DIR), 0, 1 << 20).unwrap();
    while log.next().unwrap().is_some() {}
    assert_eq!(*log.end().unwrap().1, LogEnd::new(end, &[]));
}

/// As after a power failure, when parts of the last writes reached the disk in arbitrary order.
#[test]
fn torn_tail_is_not_mistaken_for_new_writes() {
    let whole = golden("log ");
    let (sum, len, nothing) = ([0, 0, 0, 0, 9, 9, 9, 9], [0, 0, 0, 80], [0; 99]);
    for tail in [
        &[&sum[..], &nothing].concat()[..],
        &[&sum[..], &len, &nothing, &sum, &len, &[7; 50], &nothing].concat(),
        &[&sum[..], &len, &[7; 50]].concat(),
        &sum[..6],
    ] {
        let dir = directory(&[("log.500000001", &[&whole, tail].concat())]);
        let mut taken = ImportedFiles::list(dir.path(), dir.path());
        let mut log = LogFiles::after(&dir.path().join(VERSION_DIR), FIRST - 1, 1 << 20).unwrap();
        while log.next().unwrap().is_some() {}
        taken.ends(log.end().unwrap());
        assert_eq!(taken.is_outdated([dir.path(); 2]), None, "{tail:?}");
        fs::create_dir(dir.path().join("ferrokeeper")).unwrap();
        taken.write(dir.path()).unwrap();
        assert_eq!(ImportedFiles::read(dir.path()).unwrap(), taken);
        let more = log_of(1..=1, b"")[HEADER.len()..].to_vec();
        let longer = [&whole[..], &more].concat();
        fs::write(dir.path().join("version-2/log.500000001"), longer).unwrap();
        assert!(taken.is_outdated([dir.path(); 2]).is_some(), "{tail:?}");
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
        match what {
            "gap" => assert!(matches!(error, JavaError::Gap { .. }), "{error}"),
            _ => assert!(error.to_string().contains("torn"), "{error}"),
        }
        // A reader that starts after the gap succeeds.
        assert_eq!(zxids(dir.path(), 0x5_0000_000a).unwrap().len(), 13);
    }
    // The log does not reach back to the snapshot.
    let dir = directory(&[("log.500000005", &log_of(5..=23, b""))]);
    assert!(matches!(
        zxids(dir.path(), FIRST),
        Err(JavaError::Gap { .. })
    ));
    // A flipped bit in an entry.
    let mut bad = whole.clone();
    bad[60] ^= 1;
    let dir = directory(&[("log.500000001", &bad)]);
    let error = zxids(dir.path(), FIRST - 1).unwrap_err();
    assert!(
        matches!(error, JavaError::Log { offset: 16, .. }),
        "{error}"
    );
    let dir = directory(&[
        ("log.500000001", b"no log at all"),
        ("log.500000002", &whole),
    ]);
    assert!(matches!(
        zxids(dir.path(), 0),
        Err(JavaError::Log { offset: 0, .. })
    ));
}

#[test]
fn newest_complete_snapshot_is_used() {
    let good = golden("snapshot ");
    let dir = directory(&[
        ("snapshot.500000017", &good),
        ("snapshot.500000020", &good[..good.len() / 2]),
        ("snapshot.500000021.tmp", b""),
    ]);
    let bare = || Tree::bare(true);
    let java = read(dir.path(), dir.path(), LIMITS, bare).unwrap();
    assert_eq!(java.zxid, Zxid(LAST));
    let (unreadable, path) = java.unreadable[0].clone();
    assert_eq!(unreadable, Zxid(0x5_0000_0020));
    assert!(path.ends_with("snapshot.500000020"));
    let logs = directory(&[("log.500000001", &golden("log "))]);
    let none = read(logs.path(), logs.path(), LIMITS, bare).err().unwrap();
    assert!(matches!(none, JavaError::NoSnapshot { .. }));
    let empty = tempfile::tempdir().unwrap();
    let none = read(empty.path(), empty.path(), LIMITS, bare)
        .err()
        .unwrap();
    assert!(matches!(none, JavaError::Nothing { .. }));
}

#[test]
fn log_in_wrong_directory_is_an_error() {
    let (snapshot, log) = (golden("snapshot "), golden("log "));
    let both = directory(&[("snapshot.500000010", &snapshot), ("log.500000001", &log)]);
    let elsewhere = directory(&[]);
    let refusal = |data: &Path, logs: &Path| {
        let refused = read(data, logs, LIMITS, || Tree::bare(true)).err();
        refused.unwrap().to_string()
    };
    let java = "directory has log files. Check if dataLogDir and dataDir configuration is correct.";
    assert!(refusal(both.path(), elsewhere.path()).contains(java));
    let swapped = refusal(elsewhere.path(), both.path());
    assert!(
        swapped.starts_with("Log directory has snapshot files."),
        "{swapped}"
    );
}
