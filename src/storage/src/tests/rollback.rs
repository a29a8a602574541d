//! Somebody else has worked on `version-2`: Java, one of its tools, or an operator with a copy.

use super::*;
use crate::java::tests::write_log;

fn replace_files(server: &Server, copy: &Server) {
    delete(&server.file(""));
    fs::rename(copy.file(""), server.file("")).unwrap();
}

/// Starts the server, and returns the zxid that was rolled back.
fn rollback(server: &Server) -> Option<i64> {
    server.open().opened.rolled_back_from.map(|zxid| zxid.0)
}

#[test]
fn older_copy_wins_and_a_later_state_is_quarantined() {
    for marker in [1, 3] {
        let server = Server::with_logs(&[&[1, 2, 3, 4]]);
        server.open().checkpoint(marker);
        replace_files(&server, &Server::with_logs(&[&[1, 2]]));
        assert_eq!(rollback(&server), Some(4));
        assert_eq!(server.history(), [1, 2]);
        if marker == 3 {
            assert_eq!(server.quarantined("rolled-back"), [1, 2, 3]);
        } else {
            assert_eq!(server.open().state.durable_zxid(), Zxid(1));
            assert!(!server.own("quarantine").exists());
        }
    }
}

#[test]
fn state_of_another_history_is_not_served() {
    let server = Server::with_logs(&[&[1, 2]]);
    server.open().checkpoint(2);
    let other = Server::new();
    let mut storage = other.open();
    storage.append([1]);
    storage.append_sized([2, 3], 1).unwrap();
    drop(storage);
    replace_files(&server, &other);
    let (storage, tree) = open(&server.config).unwrap();
    assert_eq!(tree.get("/n2").unwrap().data(), Some(&[7][..]));
    assert_eq!(storage.opened.rolled_back_from, Some(Zxid(2)));
    assert_eq!(server.quarantined("rolled-back"), [1, 2]);
}

#[test]
fn state_of_another_snapshot_with_the_same_zxid_is_not_served() {
    let server = Server::new();
    server.open().install([1, 5]);
    server.open().checkpoint(5);
    assert!(!server.open().state.is_empty());
    java::write_snapshot(&server.config.data_dir, &tree_of([2, 5])).unwrap();
    assert_eq!(server.history(), [2, 5]);
}

#[test]
fn log_that_is_cut_at_an_entry_is_a_rollback_unless_a_leader_has_told_java_to() {
    for has_java_run in [false, true] {
        let mut server = Server::with_logs(&[&[1, 2, 3]]);
        server.config.replay = Replay::None;
        server.open().join_epoch(1);
        server
            .open()
            .epochs
            .note_committed(if has_java_run { Zxid(2) } else { Zxid(3) });
        let log = server.file("log.1");
        shorten(&log, entry(&log, 2).end);
        if has_java_run {
            fs::write(server.file("acceptedEpoch"), "2").unwrap();
        }
        assert_eq!(rollback(&server), (!has_java_run).then_some(3));
        let storage = server.open();
        assert_eq!(storage.read_from(0).unwrap(), [1, 2]);
        assert_eq!(
            storage.epochs.record().standing.is_of_unknown_age(),
            !has_java_run
        );
        assert_eq!(storage.epochs.committed(), None);
    }
}

#[test]
fn files_that_were_set_back_are_a_copy_unless_their_member_had_lost_data() {
    for has_lost_data in [false, true] {
        let mut server = Server::with_logs(&[&[1, 2, 3]]);
        server.config.replay = Replay::None;
        server.open().join_epoch(1);
        let mut record = server.open().epochs.record().clone();
        let ensemble = record.identity.unwrap().id;
        let timeline = MemberRecord::decode("timeline=1:a").unwrap().timeline;
        if has_lost_data {
            record.standing = record.standing.lost();
        }
        record.timeline = timeline.clone();
        server.open().epochs.set_record(record).unwrap();
        for last in [2, 1] {
            let log = server.file("log.1");
            shorten(&log, entry(&log, last).end);
            let record = server.open().epochs.record().clone();
            assert!(record.standing.is_of_unknown_age());
            assert_eq!(
                record.standing.copy_of(),
                (!has_lost_data).then_some(ensemble)
            );
            assert_eq!(record.timeline == timeline, !has_lost_data);
        }
    }
}

#[test]
fn log_of_java_continues_the_state_but_a_snapshot_supersedes_the_state() {
    let server = Server::with_logs(&[&[1, 2]]);
    server.open().checkpoint(2);
    write_log(&server, &[3]);
    assert_eq!(server.history(), [1, 2, 3]);
    assert_eq!(server.open().state.durable_zxid(), Zxid(2));
    // A leader's snapshot leaves a gap in Java's log, which no learner may be sent across.
    java::write_snapshot(&server.config.data_dir, &tree_of(1..=4)).unwrap();
    write_log(&server, &[E1 + 1]);
    assert_eq!(server.history(), [1, 2, 3, 4, E1 + 1]);
    for _ in 0..2 {
        let storage = server.open();
        assert!(storage.log.handle().read_after(Zxid(3)).is_none());
        storage.checkpoint(E1 + 1);
    }
}

#[test]
fn member_keeps_its_vote_without_ferrokeeper_and_after_java() {
    let mut server = Server::with_logs(&[&[E1 + 1]]);
    server.config.replay = Replay::None;
    server.open().join_epoch(1);
    let record = || server.open().epochs.record().clone();
    let before = record();
    delete(&server.own(""));
    assert_eq!(record(), before);
    fs::write(server.file("acceptedEpoch"), "2").unwrap();
    fs::write(server.file("currentEpoch"), "2").unwrap();
    assert!(!record().identity.unwrap().is_confirmed && !record().standing.is_of_unknown_age());
    assert!(!server.open().epochs.has_java_run());
    delete(&server.file("ferrokeeper.identity"));
    assert!(record().standing.is_of_unknown_age());
}

#[test]
fn log_that_ends_before_the_ack_mark_is_a_rollback() {
    let restores: [fn(&Path); 4] = [
        delete,
        |log| shorten(log, 0),
        |log| shorten(log, entry(log, 3).end - 1),
        |log| overwrite(log, entry(log, 3).offset, &[0; 200]),
    ];
    for restore in restores {
        let server = Server::with_logs(&[&[1, 2], &[3]]);
        server.open().checkpoint(3);
        restore(&server.file("log.3"));
        assert_eq!(rollback(&server), Some(3));
        assert_eq!(server.history(), [1, 2]);
        assert_eq!(server.quarantined("rolled-back"), [1, 2, 3]);
    }
}

#[test]
fn another_snapshot_before_the_same_log_supersedes_the_state() {
    let server = Server::new();
    server.open().install([1, 5]);
    server.open().append([6]);
    server.open().checkpoint(6);
    java::write_snapshot(&server.config.data_dir, &tree_of([2, 5])).unwrap();
    assert_eq!(server.history(), [2, 5, 6]);
    server.open().checkpoint(6);
    assert!(!server.open().state.is_empty());
}

#[test]
fn initialize_lets_a_server_start_from_an_empty_version_2() {
    let server = Server::with_logs(&[&[1, 2]]);
    server.open().checkpoint(2);
    fs::write(server.config.data_log_dir.join(INITIALIZE), "").unwrap();
    assert_eq!(server.history(), [1, 2]);
    delete(&server.file(""));
    assert_eq!(server.history(), [0; 0]);
    assert_eq!(server.quarantined("reset"), [1, 2]);
}
