//! Whatever is salvaged is the exact tree of some zxid, and that zxid is as late as the files allow.

use std::ops::RangeInclusive;

use super::*;
use crate::view::View;

fn write(storage: &mut Storage, zxids: RangeInclusive<i64>) {
    zxids.for_each(|zxid| append(&mut storage.log, zxid..=zxid, 10));
}

/// Writes one table for each node.
fn checkpoint(storage: &Storage, zxid: i64) {
    let mut checkpoint = storage.state.begin(zxid, 0).unwrap();
    for node in storage.state.durable_zxid() + 1..=zxid {
        let mut batch = CheckpointBatch::new(zxid);
        batch.put_node(&format!("/n{node}"), &StoredNode::default());
        checkpoint.put(&mut batch).unwrap();
    }
    checkpoint.finish().unwrap();
}

/// The zxid that can be salvaged. Checks that the tree is complete, and that no file changes.
fn reach(dir: &Path) -> i64 {
    let before = lengths(dir);
    let (view, mut restored) = (View::salvage(&config(dir)).unwrap(), Restored::default());
    view.restore(&mut restored).unwrap();
    let mut reader = view.log.read_from(view.marker() + 1);
    while let Some((zxid, txn)) = reader.next().unwrap() {
        restored.txn(zxid, txn).unwrap();
    }
    assert_eq!(restored.twin.nodes.len() as i64, view.log.last_zxid());
    assert_eq!(lengths(dir), before);
    view.log.last_zxid()
}

/// A state at zxid 2, and a log from there up to zxid 6, partly flushed.
fn running() -> (tempfile::TempDir, Storage) {
    let dir = tempfile::tempdir().unwrap();
    let (mut storage, _) = open_at(dir.path()).unwrap();
    write(&mut storage, 1..=3);
    storage.log.handle().flush();
    write(&mut storage, 4..=6);
    checkpoint(&storage, 2);
    mark::write_purged(&dir.path().join("ferrokeeper/log"), 2).unwrap();
    (dir, storage)
}

#[test]
fn copy_across_a_flush_and_a_checkpoint_has_all_earlier_writes() {
    let (dir, mut storage) = running();
    // Without the state, the log must not suffice.
    storage.log.handle().lose(1);
    let early = crash_image(dir.path());
    write(&mut storage, 7..=9);
    checkpoint(&storage, 8);
    storage.log.handle().flush();
    drop(storage);
    // `cp` lists the files early, and reads some of them late.
    for late in [
        "log/db/MANIFEST",
        "state/db/MANIFEST",
        "ack-mark",
        "ferrokeeper",
    ] {
        let copy = crash_image(early.path());
        for (file, _) in lengths(copy.path()) {
            let name = file.strip_prefix(copy.path()).unwrap();
            if name.to_str().unwrap().contains(late) && dir.path().join(name).exists() {
                fs::copy(dir.path().join(name), &file).unwrap();
            }
        }
        assert!(reach(copy.path()) >= 6, "{late}");
    }
}

#[test]
fn loss_of_any_file_leaves_a_complete_tree() {
    let (dir, storage) = running();
    checkpoint(&storage, 4);
    drop(storage);
    let image = crash_image(dir.path());
    for (file, _) in lengths(image.path()) {
        let name = file.strip_prefix(image.path()).unwrap().to_str().unwrap();
        let expected = if name.contains("log/db/MANIFEST") || name.ends_with(".log") {
            4..=6
        } else {
            6..=6
        };
        let case = crash_image(image.path());
        fs::remove_file(case.path().join(name)).unwrap();
        let found = reach(case.path());
        assert!(expected.contains(&found), "{name}: {found}");
    }
}

#[test]
fn log_counts_up_to_a_gap_and_only_with_its_own_state() {
    let (dir, storage) = running();
    storage.log.handle().lose(5);
    drop(storage);
    assert_eq!(reach(dir.path()), 4);
    let log = dir.path().join("ferrokeeper/log");
    fs::write(
        log.join("FORMAT"),
        "ferrokeeper log\nformat 1\nstore 0123456789abcdef\n",
    )
    .unwrap();
    assert_eq!(reach(dir.path()), 2);
    fs::remove_dir_all(log).unwrap();
    assert_eq!(reach(dir.path()), 2);
}

#[test]
fn purged_log_does_not_continue_an_older_state() {
    let (dir, mut storage) = running();
    let next_epoch = 1 << 32 | 1;
    write(&mut storage, next_epoch..=next_epoch);
    (1..=6).for_each(|zxid| storage.log.handle().lose(zxid));
    drop(storage);
    mark::write_purged(&dir.path().join("ferrokeeper/log"), 6).unwrap();
    assert_eq!(reach(dir.path()), 2);
}

#[test]
fn manifest_record_with_the_type_of_a_recycled_wal_is_damage() {
    for db in [log_db, state_db] {
        let (dir, storage) = running();
        drop(storage);
        let file = files(&db(dir.path()), "MANIFEST").remove(0);
        let mut bytes = fs::read(&file).unwrap();
        bytes.extend([0, 0, 0, 0, 0, 0, 5]);
        fs::write(file, bytes).unwrap();
        assert!(refusal(dir.path()).damage().is_some());
        assert_eq!(reach(dir.path()), 6);
    }
}
