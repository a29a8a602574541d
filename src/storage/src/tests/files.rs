//! The `version-2` of a running server: snapshots, purges, earlier trees, and files that vanish.

use std::assert_matches;

use super::*;

/// Three logs, and snapshots at 0, at 2 (fuzzy up to 3) and at 4.
fn running() -> (Server, Storage) {
    let server = Server::with_logs(&[&[1, 2], &[3, 4]]);
    let mut storage = server.open();
    storage.snapshot(2, 3);
    storage.snapshot(4, 4);
    storage.append([E1 + 1, E1 + 2]);
    (server, storage)
}

const ALL: [i64; 6] = [1, 2, 3, 4, E1 + 1, E1 + 2];

#[test]
fn purge_keeps_what_the_oldest_snapshot_needs() {
    let (server, storage) = running();
    let log = storage.log.handle();
    let overtaken = log.read_from(Zxid(1));
    storage.purge(4);
    assert_eq!(server.listing(), "log.3 log.100000001 snapshot.4");
    assert_eq!(drain(overtaken).unwrap(), [0; 0], "a reader skips nothing");
    storage.purge(2);
    assert!(log.read_after(Zxid(3)).is_none());
    assert_eq!(drain(log.read_after(Zxid(4)).unwrap()).unwrap(), ALL[4..]);
    assert!(storage.files.restore().unwrap().is_empty());
    assert!(log.lost_file().unwrap().is_none());
    drop(storage);
    assert_eq!(server.history(), ALL);
}

#[test]
fn tree_at_is_exact_or_refused() {
    let (server, mut storage) = running();
    for (at, zxid) in ALL.into_iter().enumerate() {
        assert_eq!(history(&storage.tree_at(zxid)), ALL[..=at]);
    }
    let is_refused = |zxid| {
        matches!(
            tree_at(&server.config, Zxid(zxid)),
            Err(StorageError::NotRetained { .. })
        )
    };
    assert!(is_refused(5) && is_refused(E1 + 3));
    storage.purge(4);
    assert!(is_refused(3) && !is_refused(4));
    // A leader's snapshot does not show how fuzzy it is.
    storage.epochs.set_exact_from(Zxid(E1 + 1)).unwrap();
    assert!(is_refused(4) && !is_refused(E1 + 1));
}

#[test]
fn server_survives_the_deletion_of_its_whole_directory() {
    let (server, mut storage) = running();
    storage.join_epoch(1);
    storage.checkpoint(4);
    storage.state.check().unwrap();
    delete(&server.config.data_dir);
    storage.append([E1 + 3]);
    assert_eq!(
        storage.files.restore().unwrap().join(", "),
        "the newest snapshot, the newest log, acceptedEpoch, currentEpoch, ferrokeeper.identity"
    );
    assert!(storage.files.restore().unwrap().is_empty());
    assert_matches!(server.refusal(), StorageError::InUse { .. });
    assert!(storage.state.check().unwrap_err().damage().is_some());
    assert_eq!(storage.files.newest_snapshot(), None);
    assert_eq!(
        storage.log.handle().lost_file().unwrap().unwrap().last,
        Zxid(4)
    );
    storage.state.discard().unwrap();
    storage.files.stage(&tree_of(1..=4)).unwrap().add().unwrap();
    storage.append([E1 + 4]);
    drop(storage);
    assert_eq!(server.history(), [&ALL[..], &[E1 + 3, E1 + 4]].concat());
    assert_eq!(server.open().epochs.current(), Some(Epoch(1)));
}

#[test]
fn log_that_is_emptied_under_the_writer_is_given_up() {
    let (server, mut storage) = running();
    shorten(&server.file("log.100000001"), 0);
    storage.files.restore().unwrap();
    let lost = storage.log.handle().lost_file().unwrap().unwrap();
    assert_eq!(lost.last, Zxid(E1 + 2));
    storage.append([E1 + 3]);
    storage.files.stage(&tree_of(ALL)).unwrap().add().unwrap();
    storage.files.give_up(&lost, storage.generation()).unwrap();
    drop(storage);
    assert_eq!(server.history(), [&ALL[..], &[E1 + 3]].concat());
}

#[test]
fn failed_write_of_the_snapshot_mark_is_repeated() {
    let (server, mut storage) = running();
    storage.epochs.note_committed(Zxid(E1 + 1));
    let obstacle = server.own("state/snapshot-mark.tmp");
    fs::create_dir(&obstacle).unwrap();
    storage.snapshot(E1 + 1, E1 + 1);
    delete(&obstacle);
    assert!(storage.files.restore().unwrap().is_empty());
    drop(storage);
    assert_eq!(server.open().epochs.committed(), Some(Zxid(E1 + 1)));
}

#[test]
fn compressed_snapshot_is_verified() {
    for is_intact in [true, false] {
        let server = Server::with_logs(&[&[1, 2]]);
        server.open().checkpoint(2);
        let mut bytes = std::fs::read(server.file("snapshot.0")).unwrap();
        bytes[100] ^= u8::from(!is_intact);
        let mut packed = flate2::read::GzEncoder::new(&bytes[..], Default::default());
        let mut file = std::fs::File::create(server.file("snapshot.0.gz")).unwrap();
        std::io::copy(&mut packed, &mut file).unwrap();
        delete(&server.file("snapshot.0"));
        assert_eq!(
            server.open().files.verify(Zxid(2), || true).unwrap(),
            is_intact
        );
    }
}

#[test]
fn replaced_log_is_rewritten_although_the_quarantine_fails() {
    let server = Server::with_logs(&[&[1, 2]]);
    let storage = server.open();
    delete(&server.file("log.1"));
    std::fs::write(server.file("log.1"), "an older copy").unwrap();
    std::fs::write(server.own("quarantine"), "").unwrap();
    assert_eq!(storage.files.restore().unwrap(), ["the newest log"]);
    drop(storage);
    assert_eq!(server.history(), [1, 2]);
}

#[test]
fn log_is_rewritten_once_although_the_ack_mark_fails() {
    let server = Server::with_logs(&[&[1, 2]]);
    let storage = server.open();
    let mark = server.own("log/ack-mark");
    let staged = server.own("log/ack-mark.tmp");
    // The first obstacle makes the server give the mark up, and the second makes each new attempt
    // fail.
    delete(&mark);
    fs::create_dir(&staged).unwrap();
    storage.files.restore().unwrap();
    fs::create_dir(&mark).unwrap();

    delete(&server.file("log.1"));
    assert_eq!(storage.files.restore().unwrap(), ["the newest log"]);
    assert!(storage.files.restore().is_err(), "the mark is tried again");

    delete(&staged);
    delete(&mark);
    assert!(storage.files.restore().unwrap().is_empty());
    assert!(mark.is_file());
    assert!(!server.own("quarantine").exists());
}

#[test]
fn corrupt_snapshot_is_found_after_a_start_from_the_state() {
    let server = Server::with_logs(&[&[1, 2]]);
    server.open().checkpoint(2);
    assert!(server.open().files.verify(Zxid(2), || true).unwrap());
    let mut bytes = std::fs::read(server.file("snapshot.0")).unwrap();
    bytes[100] ^= 1;
    std::fs::write(server.file("snapshot.0"), bytes).unwrap();
    let storage = server.open();
    assert!(!storage.files.verify(Zxid(2), || true).unwrap());
    assert_eq!(storage.files.newest_snapshot(), None);
}

#[test]
fn damage_before_the_checkpoint_is_found_after_the_start_and_given_up() {
    let finders: [fn(&Storage); 2] = [
        |storage| assert!(!storage.files.verify(Zxid(4), || true).unwrap()),
        |storage| assert!(storage.read_from(1).is_err()),
    ];
    for find in finders {
        let server = Server::with_logs(&[&[1, 2, 3], &[4, 5]]);
        server.open().checkpoint(4);
        flip_entry(&server.file("log.1"), 2);
        let (storage, tree) = open(&server.config).unwrap();
        let log = storage.log.handle();
        assert!(log.lost_file().unwrap().is_none());
        find(&storage);
        let lost = log.lost_file().unwrap().unwrap();
        assert_eq!((lost.zxid, lost.last), (Zxid(2), Zxid(3)));
        storage.files.stage(&tree).unwrap().add().unwrap();
        storage.files.give_up(&lost, log.generation()).unwrap();
        assert!(log.lost_file().unwrap().is_none() && log.read_after(Zxid(2)).is_none());
        assert!(server.own("quarantine/logs/version-2/log.1").exists());
        drop(storage);
        delete(&server.own(""));
        assert_eq!(server.history(), [1, 2, 3, 4, 5]);
    }
}

/// The start has not read the file, and takes its last zxid from the next file's header.
#[test]
fn reader_never_skips_the_end_of_an_epoch() {
    let accidents: [fn(&Server); 2] = [
        |server| delete(&server.file("log.3")),
        |server| overwrite(&server.file("log.100000001"), 15, &[4]),
    ];
    for accident in accidents {
        let (server, storage) = running();
        storage.checkpoint(E1 + 2);
        drop(storage);
        accident(&server);
        assert!(server.open().read_from(1).unwrap_err().damage().is_some());
    }
}

#[test]
fn attempts_at_one_snapshot_begin_one_log_file() {
    let server = Server::new();
    let mut storage = server.open();
    for zxid in 1..=4 {
        storage.append([zxid]);
        drop(storage.files.begin_snapshot(Urgency::Background).unwrap());
    }
    for zxid in [4, 5] {
        storage.snapshot(zxid, zxid);
        storage.append([zxid + 1]);
    }
    assert_eq!(
        server.listing(),
        "log.1 log.2 log.6 snapshot.0 snapshot.4 snapshot.5"
    );
}
