//! Tests for snapshot installs. See `steps` for a crash at each system call.

use super::*;

#[test]
fn snapshot_replaces_all_files_whether_it_is_newer_or_older() {
    for zxid in [2, 4, 9, E3] {
        let server = Server::with_logs(&[&[1, 2], &[3, 4]]);
        let mut storage = server.open();
        storage.snapshot(2, 2);
        storage.checkpoint(3);
        let log = storage.log.handle();
        let reader = log.read_from(Zxid(1));
        storage.install([zxid]);
        assert_eq!(server.listing(), format!("snapshot.{zxid:x}"));
        assert_eq!(storage.files.newest_snapshot(), Some(Zxid(zxid)));
        assert!(storage.state.is_empty());
        assert_eq!(
            log.runs(),
            Runs {
                base: Zxid(zxid),
                runs: Vec::new()
            }
        );
        storage.append([zxid + 1]);
        assert_eq!(drain(reader).unwrap(), [0; 0]);
        assert_eq!(drain(log.read_from(Zxid::ZERO)).unwrap(), [zxid + 1]);
        drop(storage);
        assert_eq!(server.history(), [zxid, zxid + 1]);
        assert!(!server.own("quarantine").exists());
    }
}

#[test]
fn aborted_or_killed_install_leaves_no_files() {
    let server = Server::with_logs(&[&[1, 2]]);
    let before = server.contents();
    let install = server.open().files.stage(&tree_of([9])).unwrap();
    let killed = Server::new();
    copy_dir(server.root.path(), killed.root.path());
    drop(install);
    assert!(server.contents() == before);
    assert_eq!(killed.contents().len(), before.len() + 1);
    assert_eq!(killed.history(), [1, 2]);
    assert_eq!(killed.contents().len(), before.len());
}

#[test]
fn background_work_on_a_tree_that_was_replaced_is_dropped() {
    let server = Server::with_logs(&[&[1, 2, 3]]);
    let mut storage = server.open();
    let old = storage.tree_at(3);
    let generation = storage.generation();
    let staged = storage.staged(&old);
    let mut checkpoint = storage.state.begin(Zxid(3), 0).unwrap();
    checkpoint
        .put(&mut batch_of(&old), || Urgency::Background)
        .unwrap();
    let install = storage.files.stage(&tree_of([2])).unwrap();
    install.switch(&mut storage.log, &storage.state).unwrap();
    assert!(!checkpoint.finish().unwrap());
    assert!(!storage.state.write(batch_of(&old)).unwrap());
    storage
        .files
        .add_snapshot(staged, Zxid(3), generation)
        .unwrap();
    storage.files.purge(Zxid(3), generation, || true).unwrap();
    assert!(
        storage
            .state
            .write_after(1, batch_of(&tree_of([2])))
            .unwrap()
    );
    drop(storage);
    assert_eq!(server.history(), [2]);
    assert_eq!(server.open().state.durable_zxid(), Zxid(2));
}

#[test]
fn old_log_that_a_crash_has_left_is_never_sent_across_the_snapshot() {
    for zxid in [9, E1 + 9] {
        let server = Server::with_logs(&[&[1, 2]]);
        java::write_snapshot(&server.config.data_dir, &tree_of([zxid])).unwrap();
        server.open().append([E2 + 1]);
        assert_eq!(server.history(), [zxid, E2 + 1]);
        let log = server.open().log.handle();
        assert!(
            log.read_after(Zxid(2))
                .is_none_or(|reader| drain(reader).is_err())
        );
    }
}

#[test]
fn epoch_of_the_history_is_announced_to_java_until_it_is_current() {
    let server = Server::new();
    let announced = || {
        Some(
            fs::read_to_string(server.file("currentEpoch.tmp"))
                .ok()?
                .trim()
                .to_owned(),
        )
    };
    let mut storage = server.open();
    storage.join_epoch(1);
    storage.append([E1 + 1]);
    assert_eq!(announced(), None);
    storage.install([E2 + 5]);
    assert_eq!(announced().unwrap(), "2");
    storage.append([E3 + 1]);
    assert_eq!(announced().unwrap(), "3");
    storage.join_epoch(3);
    assert_eq!(announced(), None);
}

/// Installs a leader's snapshot as a member with an ordinary history does.
fn install_beside_history(storage: &mut Storage, zxid: i64) {
    storage.epochs.set_fuzzy(true).unwrap();
    let mut install = storage.files.stage(&tree_of([zxid])).unwrap();
    install.keep_history();
    install.switch(&mut storage.log, &storage.state).unwrap();
    storage.epochs.set_exact_from(Zxid(zxid)).unwrap();
}

#[test]
fn kept_history_is_readable_but_never_offered_to_a_learner() {
    for zxid in [4, 9, E3 + 1] {
        let server = Server::with_logs(&[&[1, 2], &[3, 4]]);
        install_beside_history(&mut server.open(), zxid);
        assert_eq!(server.history(), [zxid]);
        server.open().append([zxid + 1]);
        assert_eq!(server.history(), [zxid, zxid + 1]);
        let storage = server.open();
        assert_eq!(storage.log.handle().runs().base, Zxid(zxid));
        assert_eq!(history(&storage.tree_at(3)), [1, 2, 3]);
        let missed = tree_at(&server.config, Zxid(7));
        assert!(matches!(missed, Err(StorageError::NotRetained { .. })));
    }
}

#[test]
fn history_that_would_continue_the_snapshot_is_not_kept() {
    let server = Server::with_logs(&[&[1, 2], &[3, 4]]);
    install_beside_history(&mut server.open(), 3);
    assert_eq!(server.listing(), "snapshot.3");
}

#[test]
fn kept_history_never_stands_in_for_a_damaged_snapshot() {
    let server = Server::with_logs(&[&[1, 2]]);
    install_beside_history(&mut server.open(), E1 + 9);
    server.open().append([E2 + 1]);
    flip(&server.file("snapshot.100000009"), 100);
    server.assert_damaged("transactions are missing");
    delete(&server.file("snapshot.100000009"));
    server.assert_damaged("transactions are missing");
}

/// Java and older releases ignore the mark.
#[test]
fn install_mark_removes_nothing_after_another_server_has_run() {
    let server = Server::with_logs(&[&[1, 2, 3]]);
    server.open().snapshot(2, 2);
    let before = server.listing();
    let mark = crate::disk::mark::encode([2]);
    fs::write(server.file("ferrokeeper.install-mark"), mark).unwrap();
    assert_eq!(server.history(), [1, 2, 3]);
    assert_eq!(server.listing(), before);
}
