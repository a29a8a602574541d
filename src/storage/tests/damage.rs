//! Corruption must cause an error, never a shorter log or a smaller tree, unless it only affects unacknowledged data.

use super::*;

/// A store with `groups` acknowledged groups in the WAL, as after a crash.
fn image_of(groups: i64) -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    let (mut storage, _) = open_at(dir.path()).unwrap();
    for zxid in 1..=groups {
        append(&mut storage.log, zxid..=zxid, 100);
    }
    crash_image(dir.path())
}

/// The only WAL with content.
fn wal(dir: &Path) -> PathBuf {
    let mut wals = files(&log_db(dir), ".log");
    wals.retain(|path| fs::metadata(path).unwrap().len() > 0);
    assert_eq!(wals.len(), 1, "{wals:?}");
    wals.remove(0)
}

/// The offset of a transaction in a file.
fn find(file: &Path, zxid: i64) -> usize {
    let bytes = fs::read(file).unwrap();
    let needle = txn(zxid, &format!("/n{zxid}"), Some(&[zxid as u8; 100]));
    let found = bytes
        .windows(needle.len())
        .position(|window| window == needle);
    found.expect("the transaction is in the file")
}

#[test]
fn a_torn_tail_loses_nothing_that_was_acknowledged() {
    let image = image_of(21);
    let wal_name = wal(image.path());
    let bytes = fs::read(&wal_name).unwrap();
    // The last group was still being written, so the ack mark does not cover it.
    let (mark, _) =
        mark::AckMark::open(&image.path().join("ferrokeeper/log"), mark::Use::Write).unwrap();
    mark.advance(20).unwrap();
    let end_of_20 = find(&wal_name, 20) + txn(20, "/n20", Some(&[0; 100])).len();
    let end = find(&wal_name, 21) + txn(21, "/n21", Some(&[0; 100])).len();
    // Truncate at every offset of the record's header, and at some offsets of its body.
    let cuts = (end_of_20..end_of_20 + 40).chain((end_of_20 + 40..end).step_by(17));
    for cut in cuts.chain([end - 1]) {
        let mut zeros = bytes[..cut].to_vec();
        zeros.resize(bytes.len() + 5000, 0);
        let mut old = bytes[..cut].to_vec();
        old.extend_from_slice(&bytes[cut / 2..cut]);
        for (name, torn) in [
            ("cut", bytes[..cut].to_vec()),
            ("zeros", zeros),
            ("old", old),
        ] {
            let case = crash_image(image.path());
            fs::write(wal(case.path()), torn).unwrap();
            let (storage, restored) = open_at(case.path()).unwrap();
            let all: Vec<i64> = (1..=20).collect();
            assert_eq!(restored.replayed, all, "{name} at {cut}");
            drop(storage);
        }
    }
    let whole = crash_image(image.path());
    assert_eq!(open_at(whole.path()).unwrap().1.replayed.len(), 21);
}

#[test]
fn a_tail_torn_below_the_mark_is_damage() {
    let image = image_of(20);
    let file = wal(image.path());
    let bytes = fs::read(&file).unwrap();
    for cut in [
        0,
        1,
        200,
        find(&file, 10),
        find(&file, 20) - 1,
        find(&file, 20) + 30,
    ] {
        let case = crash_image(image.path());
        fs::write(wal(case.path()), &bytes[..cut]).unwrap();
        let error = refusal(case.path());
        assert!(
            matches!(error, StorageError::Damaged { .. }),
            "{cut}: {error}"
        );
        let text = error.to_string();
        assert!(text.contains("0x14 was acknowledged"), "{text}");
        assert!(text.contains("`ferrokeeper salvage zoo.cfg`"), "{text}");
        // Reopening must give the same error.
        let again = refusal(case.path());
        assert!(
            matches!(again, StorageError::Damaged { .. }),
            "{cut}: {again}"
        );
    }
}

#[test]
fn bit_flip_anywhere_in_wal_is_detected() {
    let image = image_of(20);
    let file = wal(image.path());
    let end = find(&file, 20) + txn(20, "/n20", Some(&[0; 100])).len();
    for at in (0..end).step_by(end / 60) {
        let case = crash_image(image.path());
        flip(&wal(case.path()), at);
        let error = refusal(case.path());
        assert!(
            matches!(error, StorageError::Damaged { .. }),
            "{at}: {error}"
        );
    }
}

#[test]
fn missing_wal_is_detected() {
    let image = image_of(20);
    fs::remove_file(wal(image.path())).unwrap();
    let error = refusal(image.path());
    assert!(matches!(error, StorageError::Damaged { .. }), "{error}");
}

#[test]
fn missing_or_corrupt_ack_mark_is_detected() {
    let image = image_of(3);
    let mark = image.path().join("ferrokeeper/log/ack-mark");
    flip(&mark, 9);
    assert!(refusal(image.path()).to_string().contains("checksum"));
    fs::remove_file(mark).unwrap();
    assert!(refusal(image.path()).to_string().contains("is missing"));
}

/// A closed store whose log and state are in tables.
fn tables() -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    let (mut storage, _) = open_at(dir.path()).unwrap();
    let mut twin = Model::default();
    let mut batch = CheckpointBatch::new(900);
    for zxid in 1..=1000 {
        append(&mut storage.log, zxid..=zxid, 600);
        let path = twin.apply(&txn(zxid, &format!("/n{zxid}"), Some(&noise(zxid))));
        if zxid <= 900 {
            twin.put_into(&path, &mut batch);
        }
    }
    storage.state.write(batch).unwrap();
    drop(storage);
    dir
}

/// Incompressible data, so that the table has several blocks.
fn noise(seed: i64) -> Vec<u8> {
    let mut x = seed as u64 | 1;
    let next = |_| {
        x ^= x << 13;
        x ^= x >> 7;
        x ^= x << 17;
        x as u8
    };
    (0..100).map(next).collect()
}

#[test]
fn corrupt_state_block_never_yields_partial_tree() {
    let image = tables();
    let table = files(&state_db(image.path()), ".sst").remove(0);
    let name = table.file_name().unwrap();
    let len = fs::metadata(&table).unwrap().len() as usize;
    let whole = open_at(crash_image(image.path()).path()).unwrap().1.twin;
    assert_eq!(whole.nodes.len(), 1000);
    let mut refused = 0;
    for at in (len / 100..len).step_by(len / 25) {
        let case = crash_image(image.path());
        flip(&state_db(case.path()).join(name), at);
        match open_at(case.path()) {
            Err(error) => {
                assert!(
                    matches!(error, StorageError::Damaged { .. }),
                    "{at}: {error}"
                );
                assert!(error.to_string().contains("the state"), "{error}");
                refused += 1;
            }
            // The damaged byte is in a property or in padding, which nothing reads.
            Ok((_, restored)) => assert_eq!(restored.twin, whole, "{at}"),
        }
    }
    assert!(refused >= 20, "{refused}");
}

#[test]
fn missing_or_truncated_table_is_detected() {
    for dir in [state_db, log_db] {
        let image = tables();
        let table = files(&dir(image.path()), ".sst").pop().unwrap();
        let bytes = fs::read(&table).unwrap();
        fs::write(&table, &bytes[..bytes.len() - 100]).unwrap();
        let error = refusal(image.path());
        assert!(matches!(error, StorageError::Damaged { .. }), "{error}");
        fs::remove_file(&table).unwrap();
        let error = refusal(image.path());
        assert!(matches!(error, StorageError::Damaged { .. }), "{error}");
    }
}

#[test]
fn corrupt_manifest_or_missing_current_is_detected() {
    for dir in [state_db, log_db] {
        let image = tables();
        let manifest = files(&dir(image.path()), "MANIFEST").remove(0);
        let name = manifest.file_name().unwrap().to_owned();
        let len = fs::metadata(&manifest).unwrap().len() as usize;
        let mut refused = 0;
        for at in (0..len).step_by(len / 20) {
            let case = crash_image(image.path());
            flip(&dir(case.path()).join(&name), at);
            match open_at(case.path()) {
                Err(error) => {
                    assert!(
                        matches!(error, StorageError::Damaged { .. }),
                        "{at}: {error}"
                    );
                    refused += 1;
                }
                // Either RocksDB opened an older state and the log has the rest, or RocksDB read an old file number.
                Ok((_, restored)) => assert_eq!(restored.twin.nodes.len(), 1000, "{at}"),
            }
        }
        assert!(refused >= 15, "{refused}");
        for cut in [0, len / 3, len / 2, len - 20] {
            let case = crash_image(image.path());
            let path = dir(case.path()).join(&name);
            let bytes = fs::read(&path).unwrap();
            fs::write(&path, &bytes[..cut]).unwrap();
            match open_at(case.path()) {
                Err(error) => {
                    assert!(
                        matches!(error, StorageError::Damaged { .. }),
                        "{cut}: {error}"
                    );
                }
                // RocksDB read an older manifest of the state, and the log has the rest.
                Ok((_, restored)) => assert_eq!(restored.twin.nodes.len(), 1000, "{cut}"),
            }
        }
        fs::remove_file(dir(image.path()).join("CURRENT")).unwrap();
        let error = refusal(image.path());
        assert!(matches!(error, StorageError::Damaged { .. }), "{error}");
        assert!(manifest.exists(), "what could be repaired is still there");
    }
}

#[test]
fn lost_log_is_detected() {
    let image = tables();
    fs::remove_dir_all(log_db(image.path())).unwrap();
    let error = refusal(image.path());
    assert!(
        error.to_string().contains("0x3e8 was acknowledged"),
        "{error}"
    );
    fs::remove_dir_all(image.path().join("ferrokeeper/log")).unwrap();
    let error = refusal(image.path());
    assert!(error.to_string().contains("is missing"), "{error}");
}

#[test]
fn old_log_with_newer_state_is_detected() {
    let image = tables();
    let older = crash_image(image.path());
    let (mut storage, _) = open_at(image.path()).unwrap();
    append(&mut storage.log, 1001..=1100, 600);
    storage.state.write(CheckpointBatch::new(1100)).unwrap();
    drop(storage);
    // The old log, with its old mark, under the new state.
    let log = image.path().join("ferrokeeper/log");
    fs::remove_dir_all(&log).unwrap();
    fs::create_dir(&log).unwrap();
    copy_tree(&older.path().join("ferrokeeper/log"), &log);
    let error = refusal(image.path()).to_string();
    assert!(
        error.contains("ends at zxid 0x3e8, the state is already at 0x44c"),
        "{error}"
    );
}

/// A store with every kind of file: tables, WALs, marks, epochs and the generation file.
fn every_file() -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    let (mut storage, _) = open_at(dir.path()).unwrap();
    append(&mut storage.log, 1..=3, 10);
    let install = storage.places.begin_install(5).unwrap();
    install.switch(&mut storage.log, &storage.state).unwrap();
    storage.epochs.set_accepted(1).unwrap();
    storage.epochs.set_current(1).unwrap();
    let mut twin = Model::default();
    let mut batch = CheckpointBatch::new(900).behind(1);
    for zxid in 6..=1000 {
        append(&mut storage.log, zxid..=zxid, 600);
        let path = twin.apply(&txn(zxid, &format!("/n{zxid}"), Some(&noise(zxid))));
        if zxid <= 900 {
            twin.put_into(&path, &mut batch);
        }
    }
    storage.state.write(batch).unwrap();
    let log = storage.log.handle();
    log.settle();
    assert!(log.purge(900, 100, |_| true).unwrap());
    dir
}

#[test]
fn any_corrupt_file_yields_full_tree_or_error() {
    let image = every_file();
    let whole = open_at(crash_image(image.path()).path()).unwrap().1.twin;
    assert_eq!(whole.nodes.len(), 995);
    let mut refused = 0;
    for (path, len) in lengths(image.path()) {
        let name = path.strip_prefix(image.path()).unwrap();
        if name.ends_with("ballast") {
            continue;
        }
        let bytes = fs::read(&path).unwrap();
        assert_eq!(bytes.len() as u64, len);
        let half = &bytes[..bytes.len() / 2];
        let mut flipped = bytes.clone();
        if let Some(byte) = flipped.get_mut(bytes.len() / 2) {
            *byte ^= 0x10;
        }
        for damaged in [None, Some(&[][..]), Some(half), Some(&flipped)] {
            let case = crash_image(image.path());
            let file = case.path().join(name);
            match damaged {
                None => fs::remove_file(&file).unwrap(),
                Some(bytes) => fs::write(&file, bytes).unwrap(),
            }
            let left = damaged.map(<[u8]>::len);
            match open_at(case.path()) {
                Ok((_, restored)) => assert_eq!(restored.twin, whole, "{name:?}, {left:?}"),
                Err(_) => {
                    refused += 1;
                    if name.extension().is_some_and(|kind| kind == "log") {
                        // RocksDB has already flushed the readable part of the WAL to a table.
                        continue;
                    }
                    // The failed attempt damaged nothing else.
                    fs::write(&file, &bytes).unwrap();
                    let restored = open_at(case.path()).map(|(_, restored)| restored.twin);
                    let restored = restored.unwrap_or_else(|e| panic!("{name:?}, {left:?}: {e}"));
                    assert_eq!(restored, whole, "{name:?}, {left:?}");
                }
            }
        }
    }
    assert!(refused > 20, "{refused}");
}

/// The ack mark does not detect this, because the end of the log is intact.
#[test]
fn gap_in_middle_of_log_is_detected() {
    for (lost, replay) in [(1, Replay::All), (3, Replay::All), (3, Replay::None)] {
        let image = image_of(5);
        open_at(image.path()).unwrap().0.log.handle().lose(lost);
        let config = StorageConfig {
            replay,
            ..config(image.path())
        };
        let error = open(&config, &mut Restored::default()).err().unwrap();
        assert!(error.to_string().contains("are missing"), "{error}");
    }
}

/// RocksDB silently skips a WAL block that starts with zeros. Zxids jump between epochs, so they alone do not reveal
/// the gap.
#[test]
fn gap_at_epoch_boundary_is_detected_or_filled() {
    let zxids = [(1, 1), (1, 2), (1, 3), (2, 1), (4, 1), (4, 2), (5, 1)];
    let zxids = zxids.map(|(epoch, counter): (i64, i64)| epoch << 32 | counter);
    let dir = tempfile::tempdir().unwrap();
    let (mut storage, _) = open_at(dir.path()).unwrap();
    let mut begins = vec![0];
    for zxid in zxids {
        append(&mut storage.log, zxid..=zxid, 100);
        begins.push(fs::metadata(wal(dir.path())).unwrap().len() as usize);
    }
    let bytes = fs::read(wal(dir.path())).unwrap();
    for to in 0..zxids.len() {
        for from in 0..=to {
            let case = crash_image(dir.path());
            let rest = [&bytes[..begins[from]], &bytes[begins[to]..]].concat();
            fs::write(wal(case.path()), rest).unwrap();
            match open_at(case.path()) {
                Ok((_, restored)) => assert_eq!(restored.replayed, zxids, "{from}..{to}"),
                Err(e) => assert!(from < to && e.to_string().contains("are missing"), "{e}"),
            }
        }
    }
}

#[test]
fn new_epoch_does_not_repeat_truncated_flushed_or_large_groups() {
    let dir = tempfile::tempdir().unwrap();
    let (mut storage, _) = open_at(dir.path()).unwrap();
    let (log, [second, third, fourth]) = (&mut storage.log, [2, 3, 4].map(|e| e << 32 | 1));
    append(log, 1..=3, 10_000);
    append(log, 4..=4, 10);
    log.truncate(2).unwrap();
    append(log, second..=second, 10_000);
    log.handle().flush();
    append(log, third..=third, 150_000);
    append(log, fourth..=fourth, 10);
    let written = fs::read(files(&log_db(dir.path()), ".log").pop().unwrap()).unwrap();
    assert!((150_000..160_000).contains(&written.len()));
    drop(storage);
    let replayed = open_at(dir.path()).unwrap().1.replayed;
    assert_eq!(replayed, [1, 2, second, third, fourth]);
}
