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
    let log = quarantine::open_log(&copy).unwrap().unwrap();
    let (mut reader, mut zxids) = (log.read_from(0), Vec::new());
    while let Some((zxid, _)) = reader.next().unwrap() {
        zxids.push(zxid);
    }
    zxids
}

fn assert_repaired_once(storage: &Storage, case: &str) {
    assert_eq!(storage.log.last_zxid(), 0, "{case}");
    assert!(storage.epochs.record().has_lost_data, "{case}");
    let epochs = (storage.epochs.accepted(), storage.epochs.current());
    assert_eq!(epochs, (Some(3), None), "{case}");
    assert_eq!(storage.places.repairs().last().unwrap().count, 1, "{case}");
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
            assert_repaired_once(&storage, name);
            let keeps_record = !storage.epochs.record().had_data.is_empty();
            assert_eq!(keeps_record, name != "state/identity");
        }
        assert_eq!(
            kept(case.path(), "damaged"),
            Vec::from_iter(1..=10),
            "{name}"
        );
    }
}

#[test]
fn missing_volume_foreign_log_and_newer_format_are_not_damage() {
    let other = member();
    let accidents: [&dyn Fn(&Path); 4] = [
        &|dir| fs::remove_dir_all(own(dir, "log")).unwrap(),
        &|dir| {
            fs::remove_dir_all(own(dir, "state")).unwrap();
            mark::write_purged(&own(dir, "log"), 4).unwrap();
        },
        &|dir| _ = fs::copy(own(other.path(), "log/FORMAT"), own(dir, "log/FORMAT")).unwrap(),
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
    flip(&mark, 9);
    drop(open_member(dir.path()).unwrap());
    flip(&mark, 9);
    let error = open_member(dir.path()).err().unwrap();
    assert!(
        matches!(error, StorageError::RepairedRecently { .. }),
        "{error}"
    );
    assert_eq!(kept(dir.path(), "damaged").len(), 10);

    fs::write(record, "1\n1000\nlong ago\n").unwrap();
    let storage = open_member(dir.path()).unwrap();
    assert_eq!(storage.places.repairs().last().unwrap().count, 2);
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
    assert_repaired_once(&storage, "");
    assert!(
        storage
            .places
            .repairs()
            .last()
            .unwrap()
            .why
            .contains("a block")
    );
}

#[test]
fn interrupted_repair_is_finished() {
    let image = member();
    for moved in 0..3 {
        let dir = crash_image(image.path());
        let (log, state) = layout::roots(&config(dir.path()));
        let copy = Quarantined::of(&log, &state, Reason::Damaged);
        copy.begin("a test").unwrap();
        for name in ["ack-mark", "db"].into_iter().take(moved) {
            copy.take(&log, &log.join(name)).unwrap();
        }
        assert_repaired_once(&open_member(dir.path()).unwrap(), "");
        assert_eq!(kept(dir.path(), "damaged").len(), 10);
    }
}

#[test]
fn install_keeps_the_old_stores_until_the_space_is_needed() {
    let dir = member();
    let mut storage = open_member(dir.path()).unwrap();
    let mut install = storage.places.begin_install(20).unwrap();
    install.keep_old(Reason::Replaced, "a test");
    install.switch(&mut storage.log, &storage.state).unwrap();
    // An ordinary install neither makes nor displaces a copy.
    let install = storage.places.begin_install(30).unwrap();
    install.switch(&mut storage.log, &storage.state).unwrap();
    assert_eq!(kept(dir.path(), "replaced"), Vec::from_iter(1..=10));
    let copy = crash_image(&own(dir.path(), "quarantine/replaced"));
    assert_eq!(open_at(copy.path()).unwrap().1.replayed, [6, 7, 8, 9, 10]);

    storage.places.make_space_for(1);
    assert!(storage.places.has_copy(Reason::Replaced));
    storage.places.make_space_for(1 << 60);
    assert!(!storage.places.has_copy(Reason::Replaced));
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
