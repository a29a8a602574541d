//! Self-repair and the quarantine: what is repaired, what is not, and what is kept.

use super::*;
use crate::quarantine::{Quarantined, Reason};

/// The directory of a member in epoch 3, with ten transactions and a checkpoint.
fn member() -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    let (mut storage, _) = open_at(dir.path()).unwrap();
    append(&mut storage.log, 1..=10, 10);
    storage.state.write(CheckpointBatch::new(5)).unwrap();
    storage.epochs.set_accepted(3).unwrap();
    storage.epochs.set_current(3).unwrap();
    storage.epochs.set_exact_from(1).unwrap();
    let mut record = storage.epochs.record().clone();
    record.had_data.insert(base::ids::ServerId(2));
    storage.epochs.set_record(record).unwrap();
    drop(storage);
    crash_image(dir.path())
}

fn open_member(dir: &Path) -> Result<Storage, StorageError> {
    crate::repair::open(&config(dir), Restored::default).map(|(storage, _)| storage)
}

fn own(dir: &Path, name: &str) -> PathBuf {
    dir.join("ferrokeeper").join(name)
}

/// The zxids in the log of a copy.
fn kept(dir: &Path, reason: &str) -> Vec<i64> {
    let copy = own(dir, "quarantine").join(reason);
    let log = crate::salvage::open_log(&config(&copy)).unwrap();
    let (mut reader, mut zxids) = (log.read_from(0), Vec::new());
    while let Some((zxid, _)) = reader.next().unwrap() {
        zxids.push(zxid);
    }
    zxids
}

fn assert_interim(storage: &Storage, case: &str) {
    assert_eq!(storage.log.last_zxid(), 0, "{case}");
    assert!(storage.epochs.record().has_lost_data, "{case}");
    let epochs = (storage.epochs.accepted(), storage.epochs.current());
    assert_eq!(epochs, (Some(3), None), "{case}");
}

fn install_snapshot(storage: &mut Storage) {
    let install = storage.places.begin_install(20).unwrap();
    install.replace_damaged(&mut storage.epochs).unwrap();
    install.switch(&mut storage.log, &storage.state).unwrap();
}

#[test]
fn damage_of_any_kind_of_file_is_repaired() {
    let image = member();
    let table = files(&state_db(image.path()), ".sst").remove(0);
    let table = format!("state/db/{}", table.file_name().unwrap().display());
    for (name, at) in [
        (table.as_str(), 3),
        ("state/db/CURRENT", 3),
        ("state/FORMAT", 0),
        ("state/acceptedEpoch", 0),
        ("state/currentEpoch", 0),
        ("state/exact-mark", 9),
        ("state/identity", 20),
        ("log/ack-mark", 9),
        // In the store id.
        ("log/FORMAT", 40),
    ] {
        let case = crash_image(image.path());
        flip(&own(case.path(), name), at);
        for _ in 0..2 {
            let storage = open_member(case.path()).unwrap_or_else(|e| panic!("{name}: {e}"));
            assert_interim(&storage, name);
            let keeps_record = !storage.epochs.record().had_data.is_empty();
            assert_eq!(keeps_record, name != "state/identity");
        }
        assert!(!own(case.path(), "quarantine").exists(), "{name}");
        let view = view::View::salvage(&config(case.path())).unwrap();
        assert_eq!(view.log.last_zxid(), 10, "{name}");

        install_snapshot(&mut open_member(case.path()).unwrap());
        assert!(!own(case.path(), "interim-log").exists(), "{name}");
        let (storage, _) = open_at(case.path()).unwrap();
        assert_eq!(storage.log.last_zxid(), 20, "{name}");
        assert!(storage.epochs.record().has_lost_data, "{name}");
        assert_eq!(
            kept(case.path(), "damaged"),
            Vec::from_iter(1..=10),
            "{name}"
        );
    }
}

#[test]
fn member_has_its_data_again_when_the_log_volume_returns() {
    let dir = member();
    let (log, away) = (own(dir.path(), "log"), dir.path().join("away"));
    fs::rename(&log, &away).unwrap();
    let mut storage = open_member(dir.path()).unwrap();
    assert_interim(&storage, "");
    storage
        .epochs
        .set_record(storage.epochs.record().clone())
        .unwrap();
    storage.epochs.set_accepted(4).unwrap();
    drop(storage);
    fs::remove_dir_all(&log).unwrap();
    fs::rename(away, log).unwrap();
    let Storage { log, epochs, .. } = open_member(dir.path()).unwrap();
    assert_eq!(
        (log.last_zxid(), epochs.accepted(), epochs.current()),
        (10, Some(4), Some(3))
    );
    assert!(!epochs.record().has_lost_data);
}

#[test]
fn missing_state_volume_and_newer_format_are_not_damage() {
    let accidents: [&dyn Fn(&Path); 2] = [
        &|dir| {
            fs::remove_dir_all(own(dir, "state")).unwrap();
            mark::write_purged(&own(dir, "log"), 4).unwrap();
        },
        &|dir| fs::write(own(dir, "log/FORMAT"), "ferrokeeper log\nformat 2\n").unwrap(),
    ];
    let image = member();
    for (number, accident) in accidents.into_iter().enumerate() {
        let case = crash_image(image.path());
        accident(case.path());
        for _ in 0..2 {
            assert!(open_member(case.path()).is_err(), "{number}");
        }
        assert!(!own(case.path(), "quarantine").exists(), "{number}");
    }
}

#[test]
fn failure_of_the_machine_is_not_damage() {
    let why = "Corruption: Can't access /000009.sst: IO error: Too many open files".to_owned();
    let error = StorageError::opening(DirectoryKind::Log, Path::new("db"), false, why);
    assert_eq!(error.damage(), None);
}

#[test]
fn second_repair_within_an_hour_is_refused() {
    let dir = member();
    let (mark, record) = (
        own(dir.path(), "log/ack-mark"),
        own(dir.path(), "last-repair"),
    );
    open_member(dir.path())
        .unwrap()
        .places
        .repairs()
        .record("a test")
        .unwrap();
    flip(&mark, 9);
    let error = open_member(dir.path()).err().unwrap();
    assert!(
        matches!(error, StorageError::RepairedRecently { .. }),
        "{error}"
    );

    fs::write(record, "1\n1000\nlong ago\n").unwrap();
    let storage = open_member(dir.path()).unwrap();
    assert_interim(&storage, "");
}

#[test]
fn damage_reported_at_run_time_is_repaired_at_the_next_start() {
    let dir = member();
    let error = StorageError::store(
        "reading",
        "the log",
        &log_db(dir.path()),
        true,
        "a block".to_owned(),
    );
    crate::repair::report(&error);
    let storage = open_member(dir.path()).unwrap();
    assert_interim(&storage, "");
    assert!(storage.places.damage().unwrap().contains("a block"));
}

#[test]
fn repair_that_ends_before_the_switch_is_repeated() {
    let dir = member();
    flip(&own(dir.path(), "log/ack-mark"), 9);
    let mut storage = open_member(dir.path()).unwrap();
    let install = storage.places.begin_install(20).unwrap();
    install.replace_damaged(&mut storage.epochs).unwrap();
    let image = crash_image(dir.path());
    let mut storage = open_member(image.path()).unwrap();
    assert_interim(&storage, "");
    install_snapshot(&mut storage);
    assert_eq!(kept(image.path(), "damaged").len(), 10);
}

#[test]
fn later_installs_delete_no_copy() {
    let dir = member();
    let mut storage = open_member(dir.path()).unwrap();
    let install = storage.places.begin_install(20).unwrap();
    install.keep_old(Reason::Replaced, "a test").unwrap();
    install.switch(&mut storage.log, &storage.state).unwrap();
    // An ordinary install neither makes nor displaces a copy.
    let install = storage.places.begin_install(30).unwrap();
    install.switch(&mut storage.log, &storage.state).unwrap();
    assert_eq!(kept(dir.path(), "replaced"), Vec::from_iter(1..=10));
    let copy = crash_image(&own(dir.path(), "quarantine/replaced"));
    assert_eq!(open_at(copy.path()).unwrap().1.replayed, [6, 7, 8, 9, 10]);

    for zxid in [40, 50] {
        let install = storage.places.begin_install(zxid).unwrap();
        install.keep_old(Reason::Replaced, "a test").unwrap();
        install.switch(&mut storage.log, &storage.state).unwrap();
    }
    assert_eq!(kept(dir.path(), "replaced-1"), Vec::from_iter(1..=10));
}

#[test]
fn startup_finishes_a_copy_only_if_the_install_had_switched() {
    let before = member();
    let after = crash_image(before.path());
    let mut storage = open_member(after.path()).unwrap();
    let install = storage.places.begin_install(20).unwrap();
    install.switch(&mut storage.log, &storage.state).unwrap();
    drop(storage);
    for has_switched in [false, true] {
        let dir = crash_image(before.path());
        let (log, state) = layout::roots(&config(dir.path()));
        Quarantined::of(&log, &state, Reason::Diverged)
            .begin("a test")
            .unwrap();
        if has_switched {
            copy_tree(&own(after.path(), "log"), &log);
            copy_tree(&own(after.path(), "state"), &state);
        }
        let storage = open_member(dir.path()).unwrap();
        assert_eq!(storage.log.last_zxid(), if has_switched { 20 } else { 10 });
        assert_eq!(storage.places.has_copy(Reason::Diverged), has_switched);
        if has_switched {
            assert_eq!(kept(dir.path(), "diverged").len(), 10);
        }
    }
}
