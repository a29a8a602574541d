//! Tests for appending to, reading and truncating the log.

use std::assert_matches;

use base::time::WallTime;

use super::*;
use crate::disk::mark::AckMark;

fn acknowledged(server: &Server) -> i64 {
    AckMark::read(&Layout::of(&server.config).log).unwrap().0
}

#[test]
fn appends_are_replayed() {
    let server = Server::new();
    assert_eq!(server.history(), [0; 0]);
    assert_eq!(server.listing(), "snapshot.0");
    server.open().append([1, 2, E1 + 1]);
    assert_eq!(server.history(), [1, 2, E1 + 1]);
    assert_eq!(server.open().opened.replayed, 3);
}

#[test]
fn each_start_epoch_snapshot_and_full_file_begins_a_file_that_names_its_predecessor() {
    let mut server = Server::with_logs(&[&[1]]);
    server.config.log_file_bytes = 1000;
    let mut storage = server.open();
    storage.append([2]);
    storage.append_sized([3], 1000).unwrap();
    storage.append([4]);
    storage.snapshot(4, 4);
    storage.append([5, E2 + 1]);
    let logs = java::logs(&server.config.data_dir).unwrap().into_iter();
    let predecessors = logs.map(|(first, path)| {
        (
            LogFile::open(&path, 0).unwrap().predecessor.unwrap().0,
            first.0,
        )
    });
    assert_eq!(
        Vec::from_iter(predecessors),
        [(0, 1), (1, 2), (3, 4), (4, 5), (5, E2 + 1)]
    );
}

/// This is the figure that `iotop` shows. Only a file system with large folios can inflate it.
#[cfg(target_os = "linux")]
#[test]
fn small_append_is_accounted_as_a_few_pages() {
    const APPENDS: i64 = 200;
    let number = |file, row| -> u64 {
        let text = fs::read_to_string(file).unwrap();
        let (_, rest) = text.split_once(row).unwrap();
        rest.split_whitespace().next().unwrap().parse().unwrap()
    };
    let accounted = || number("/proc/thread-self/io", "write_bytes:");
    let page_bytes = number("/proc/self/smaps", "KernelPageSize:") << 10;
    let mut server = Server::new();
    server.config.force_sync = true;
    let mut storage = server.open();
    let before = accounted();
    for zxid in 1..=APPENDS {
        storage.append_sized([zxid], 1000).unwrap();
    }
    let each = (accounted() - before) / APPENDS as u64;
    assert!(each <= 4 * page_bytes, "{each} bytes");
}

/// A file that ends with an entry would count as cut on purpose.
#[test]
fn file_is_padded_even_if_an_entry_ends_with_a_block() {
    let server = Server::new();
    server
        .open()
        .append_sized([1], 4096 - 16 - 13 - txn(1, 0).len())
        .unwrap();
    let log = server.file("log.1");
    assert_eq!(entry(&log, 1).end, 4096);
    assert!(fs::read(log).unwrap().ends_with(&[0; 12]));
}

#[test]
fn reading_begins_anywhere_also_in_files_that_the_start_has_skipped() {
    let all = Vec::from_iter((1..=20).chain(E2 + 1..=E2 + 8));
    let server = Server::new();
    let check = |storage: &Storage| {
        let log = storage.log.handle();
        for (at, zxid) in all.iter().enumerate().rev().step_by(3) {
            assert_eq!(storage.read_from(*zxid).unwrap(), all[at..]);
            assert_eq!(log.txns_after(Zxid(*zxid)) as usize, all.len() - at - 1);
            assert_eq!(
                log.bytes_from(Zxid(*zxid)) as usize / 20_000,
                all.len() - at
            );
        }
        assert_eq!(storage.read_from(21).unwrap(), all[20..]);
        assert_eq!(storage.read_from(E2 + 9).unwrap(), [0; 0]);
        assert_eq!(
            log.runs().runs,
            [(Zxid(1), Zxid(20)), (Zxid(E2 + 1), Zxid(E2 + 8))]
        );
    };
    let mut storage = server.open();
    storage.append_sized(all.clone(), 20_000).unwrap();
    check(&storage);
    storage.checkpoint(E2 + 6);
    drop(storage);
    check(&server.open());
}

#[test]
fn reader_sees_no_later_append_and_ends_at_a_truncation() {
    let server = Server::with_logs(&[&[1, 2]]);
    let mut storage = server.open();
    let log = storage.log.handle();
    let [early, mut overtaken] = [1, 1].map(|zxid| log.read_from(Zxid(zxid)));
    overtaken.next().unwrap().unwrap();
    storage.append([3]);
    assert_eq!(drain(early).unwrap(), [1, 2]);
    storage.log.truncate(Zxid(1)).unwrap();
    storage.append([2]);
    assert_eq!(drain(overtaken).unwrap(), [0; 0]);
}

#[test]
fn append_behind_the_back_of_a_tool_is_not_damage() {
    let server = Server::new();
    let mut storage = server.open();
    storage.append([1]);
    let (_, mut files) = java::all_logs(&server.config.data_dir, server.config.limits).unwrap();
    files.next().unwrap().unwrap();
    storage.append([2, 3]);
    assert_eq!(files.next().unwrap(), None);
}

#[test]
fn truncation_to_any_zxid_survives_a_restart_and_allows_appends() {
    let files: [&[i64]; 3] = [&[1, 2, 3], &[4, 5], &[E1 + 1, E1 + 2]];
    let all = files.concat();
    for (count, appends) in (0..=all.len()).flat_map(|count| [(count, false), (count, true)]) {
        let server = Server::with_logs(&files[..2]);
        let mut storage = server.open();
        storage.append(files[2].to_vec());
        let mut kept = all[..count].to_vec();
        let last = kept.last().copied().unwrap_or(0);
        storage.log.truncate(Zxid(last)).unwrap();
        assert_eq!(
            (storage.log.last_zxid().0, acknowledged(&server)),
            (last, last)
        );
        assert_eq!(
            storage
                .log
                .handle()
                .runs()
                .runs
                .last()
                .map_or(0, |run| run.1.0),
            last
        );
        if appends {
            storage.append([last + 1, E2 + 1]);
            kept.extend([last + 1, E2 + 1]);
        }
        assert_eq!(storage.read_from(0).unwrap(), kept);
        assert!(storage.files.restore().unwrap().is_empty());
        drop(storage);
        assert_eq!(server.history(), kept);
    }
}

#[test]
fn file_of_java_with_several_epochs_is_truncated() {
    for kept in [&[1, 2][..], &[1, 2, E1 + 1]] {
        let mut server = Server::new();
        server.config.replay = Replay::None;
        java::tests::write_log(&server, &[1, 2, E1 + 1, E1 + 2, E2 + 1]);
        let mut storage = server.open();
        assert_eq!(storage.log.handle().runs().runs.len(), 3);
        storage.log.truncate(Zxid(*kept.last().unwrap())).unwrap();
        drop(storage);
        assert_eq!(server.open().read_from(0).unwrap(), kept);
    }
}

#[test]
#[should_panic(expected = "does not follow")]
fn append_of_older_zxid_panics() {
    Server::with_logs(&[&[1, 2], &[2, 3]]);
}

#[test]
#[should_panic(expected = "0x1 is below the state's checkpoint at 0x2")]
fn truncate_below_state_panics() {
    let server = Server::with_logs(&[&[1, 2, 3]]);
    let mut storage = server.open();
    storage.checkpoint(2);
    storage.log.truncate(Zxid(2)).unwrap();
    let _ = storage.log.truncate(Zxid(1));
}

#[test]
fn files_are_found_by_time() {
    let server = Server::with_logs(&[&[1, 2], &[3, 4], &[5]]);
    let log = server.open().log.handle();
    assert_eq!(
        [1, 2, 5, 99].map(|ms| log.last_before(WallTime::from_millis(ms)).0),
        [0, 1, 3, 5]
    );
}

#[test]
fn ack_mark_covers_only_synced_appends() {
    for (force_sync, marks) in [(true, [1, 2, 3]), (false, [0; 3])] {
        let mut server = Server::new();
        server.config.force_sync = force_sync;
        let mut storage = server.open();
        storage.append([1]);
        storage.log.set_sync_on_append(false).unwrap();
        storage.append([2]);
        assert_eq!(acknowledged(&server), marks[0]);
        storage.log.set_sync_on_append(true).unwrap();
        assert_eq!(acknowledged(&server), marks[1]);
        storage.append([3]);
        assert_eq!(acknowledged(&server), marks[2]);
        assert_eq!(viewed(&View::open(&server.config).unwrap()), [1, 2, 3]);
    }
}

#[test]
fn member_replays_only_what_makes_its_tree_exact() {
    let mut server = Server::with_logs(&[&[1, 2, 3, 4, 5]]);
    server.config.replay = Replay::None;
    assert_eq!(server.history(), [0; 0]);
    server.open().snapshot(1, 2);
    assert_eq!(open(&server.config).unwrap().1.applied_zxid(), Zxid(2));
    server.open().checkpoint(3);
    assert_eq!(server.history(), [1, 2, 3]);
    server.open().epochs.set_exact_from(Zxid(4)).unwrap();
    assert_eq!(server.history(), [1, 2, 3, 4]);
    assert_eq!(server.open().read_from(5).unwrap(), [5]);
}

#[test]
fn malformed_transaction_stops_the_start() {
    let server = Server::new();
    let mut bytes = Vec::new();
    group::push(&mut bytes, &txn(1, 0)[..34]);
    server.open().log.append(Zxid(1), &bytes).unwrap();
    assert_matches!(server.refusal(), StorageError::Restore { .. });
}
