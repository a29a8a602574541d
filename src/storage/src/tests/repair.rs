//! Self-repair and the quarantine: what is repaired, what is not, and what is kept.

use std::assert_matches;

use base::ids::Epoch;

use super::*;

/// A member in epoch 3, with four transactions.
fn member() -> Server {
    let mut server = Server::with_log_dir();
    server.config.replay = Replay::None;
    let mut storage = server.open();
    storage.append(1..=4);
    storage.join_epoch(3);
    storage.epochs.set_exact_from(Zxid(1)).unwrap();
    server
}

fn open_member(server: &Server) -> Result<Storage, StorageError> {
    crate::start::repair::open(&server.config).map(|(storage, _)| storage)
}

#[track_caller]
fn open_interim(server: &Server) -> Storage {
    let storage = open_member(server).unwrap();
    assert_eq!(storage.log.last_zxid(), Zxid::ZERO);
    assert!(storage.epochs.record().standing.is_lost() && storage.files.damage().is_some());
    assert_eq!(
        (storage.epochs.accepted(), storage.epochs.current()),
        (Some(Epoch(3)), None)
    );
    storage
}

#[test]
fn damage_of_any_kind_of_file_is_repaired() {
    for (name, offset, readable) in [
        ("log.1", 150, 1),
        ("acceptedEpoch", 0, 4),
        ("currentEpoch", 0, 4),
        ("ferrokeeper.exact-mark", 9, 4),
        ("ferrokeeper.identity", 20, 4),
    ] {
        let server = member();
        flip(&server.file(name), offset);
        let keeps_record = !open_interim(&server).epochs.record().had_data.is_empty();
        assert_eq!(keeps_record, name != "ferrokeeper.identity");
        assert!(!server.own("quarantine").exists(), "{name}");
        let mut storage = open_interim(&server);
        storage.install([20]);
        storage.append([21]);
        assert!(!layout::interim_dir(&server.config).exists());
        drop(storage);
        assert_eq!(server.history(), [20], "{name}");
        assert_eq!(server.open().read_from(0).unwrap(), [21]);
        assert!(server.open().epochs.record().standing.is_lost(), "{name}");
        assert_eq!(server.quarantined("damaged"), Vec::from_iter(1..=readable));
    }
}

#[test]
fn member_has_its_data_again_when_the_log_volume_returns() {
    let server = member();
    let volume = &server.config.data_log_dir;
    let away = volume.with_file_name("away");
    fs::rename(volume, &away).unwrap();
    drop(open_interim(&server));
    let mut storage = open_interim(&server);
    storage
        .epochs
        .set_record(storage.epochs.record().clone())
        .unwrap();
    storage.epochs.set_accepted(Epoch(4)).unwrap();
    drop(storage);
    delete(volume);
    fs::rename(away, volume).unwrap();
    let Storage { log, epochs, .. } = open_member(&server).unwrap();
    assert_eq!(
        (log.last_zxid(), epochs.accepted(), epochs.current()),
        (Zxid(4), Some(Epoch(4)), Some(Epoch(3)))
    );
    assert!(!epochs.record().standing.is_lost());
}

#[test]
fn missing_data_volume_and_newer_format_are_not_repaired() {
    let accidents: [fn(&Server); 2] = [
        |server| delete(&server.config.data_dir),
        |server| fs::write(server.own("state/FORMAT"), "format 3\n").unwrap(),
    ];
    for accident in accidents {
        let server = member();
        server.open().install([20]);
        server.open().append([21]);
        accident(&server);
        for _ in 0..2 {
            assert!(open_member(&server).is_err());
        }
    }
}

#[test]
fn failure_of_the_machine_is_not_damage() {
    let place = Path::new("db");
    for cause in ["Too many open files", "Permission denied"] {
        let why = format!("Corruption: Can't access /000009.sst: IO error: {cause}");
        assert_eq!(
            StorageError::of_state("opening", place, crate::error::StateFault::Corruption, why)
                .damage(),
            None
        );
    }
}

#[test]
fn second_repair_within_an_hour_is_refused_unless_the_operator_has_deleted_the_files() {
    let server = member();
    flip_entry(&server.file("log.1"), 2);
    fs::write(server.own("last-repair"), "1\n1000\nlong ago\n").unwrap();
    assert_eq!(
        open_interim(&server)
            .files
            .repairs()
            .record("a test")
            .unwrap()
            .count,
        2
    );
    assert!(matches!(
        open_member(&server),
        Err(StorageError::RepairedRecently { .. })
    ));
    delete(&server.file("log.1"));
    delete(&server.file(""));
    assert!(
        open_member(&server)
            .unwrap()
            .epochs
            .record()
            .standing
            .is_lost()
    );
}

#[test]
fn missing_log_is_replaced_without_limit_or_copy_only_if_the_settings_expect_that() {
    let mut server = member();
    server.open().files.repairs().record("a test").unwrap();
    server.config.data_log_dir = server.root.path().join("new");
    let refusal = open_member(&server).err();
    assert_matches!(refusal, Some(StorageError::RepairedRecently { .. }));

    server.config.expects_missing_log = true;
    let mut storage = open_interim(&server);
    let without_log = storage.files.history_without_log().unwrap();
    assert_eq!(without_log.committed, Zxid(1));
    storage.install([1, 2, 3, 4]);
    storage.append([5, 6]);
    drop(storage);
    assert!(!server.own("quarantine").exists());

    // Other damage is still limited.
    flip(&server.file("acceptedEpoch"), 0);
    let refusal = open_member(&server).err();
    assert_matches!(refusal, Some(StorageError::RepairedRecently { .. }));
}

#[test]
fn repair_that_ends_before_the_switch_is_repeated() {
    let server = member();
    flip_entry(&server.file("log.1"), 3);
    let mut storage = open_interim(&server);
    storage
        .files
        .stage(&tree_of([2]))
        .unwrap()
        .replace_damaged(&mut storage.epochs)
        .unwrap();
    drop(storage);
    open_interim(&server).install([2]);
    assert_eq!(server.history(), [2]);
    assert_eq!(server.quarantined("damaged"), [1, 2]);
}

#[test]
fn only_the_copy_of_a_diverged_tree_is_displaced() {
    let server = member();
    let mut storage = server.open();
    for (zxid, reason) in [
        (20, Reason::Replaced),
        (30, Reason::Replaced),
        (40, Reason::Diverged),
        (50, Reason::Diverged),
    ] {
        let install = storage.files.stage(&tree_of([zxid])).unwrap();
        install.keep_old(reason, "a test").unwrap();
        install.switch(&mut storage.log, &storage.state).unwrap();
        assert!(storage.files.has_copy(reason));
    }
    storage.install([60]);
    assert_eq!(server.quarantined("replaced-1"), [1, 2, 3, 4]);
    assert_eq!(server.quarantined("replaced"), [20]);
    assert_eq!(server.quarantined("diverged"), [40]);
    assert_eq!(os::list(&server.own("quarantine")).unwrap().len(), 3);
}

#[test]
fn copy_without_a_log_displaces_only_an_older_one() {
    let server = member();
    let mut storage = server.open();
    for zxid in [20, 30, 25, 40] {
        storage.install([zxid]);
        quarantine::make_copy(&server.config, Reason::WithoutLog, "a test").unwrap();
    }
    assert_eq!(server.quarantined("without-log-1"), [30]);
    assert_eq!(server.quarantined("without-log"), [40]);
    assert_eq!(os::list(&server.own("quarantine")).unwrap().len(), 2);
}

#[test]
fn copy_without_a_log_stays_if_its_state_cannot_be_read() {
    for name in ["ferrokeeper/state/db/CURRENT", "ferrokeeper/state/db"] {
        let server = member();
        server.open().checkpoint(2);
        let copy = quarantine::make_copy(&server.config, Reason::WithoutLog, "a test").unwrap();
        // A link to itself is an I/O error, and no sign of damage.
        let unreadable = copy.join(name);
        os::remove(&unreadable).unwrap();
        std::os::unix::fs::symlink(&unreadable, &unreadable).unwrap();

        quarantine::make_copy(&server.config, Reason::WithoutLog, "a test").unwrap();
        let copies = os::list(&server.own("quarantine")).unwrap();
        assert_eq!(copies.len(), 2, "{name}");
    }
}

#[test]
fn reset_leaves_an_empty_server_and_a_copy() {
    let server = member();
    server.open().checkpoint(2);
    quarantine::move_all(&server.config, "a test").unwrap();
    assert!(!is_any_there(&server.config));
    assert_eq!(server.history(), [0; 0]);
    assert_eq!(server.quarantined("reset"), [1, 2, 3, 4]);
}
