//! Tests for appending to, reading, truncating and purging the log.

use base::ids::Zxid;

use super::*;

fn read(log: &Log, from: i64) -> Vec<i64> {
    let handle = log.handle();
    let mut reader = handle.read_from(from);
    let mut found = Vec::new();
    while let Some((zxid, txn)) = reader.next().unwrap() {
        assert_eq!(group::zxid_of(txn), Some(zxid));
        found.push(zxid);
    }
    found
}

#[test]
fn a_fresh_store_is_empty_and_what_is_appended_is_replayed_in_order() {
    let dir = tempfile::tempdir().unwrap();
    let (storage, restored) = open_at(dir.path()).unwrap();
    assert_eq!(restored.marker, Some(0));
    assert!(restored.replayed.is_empty());
    let (mut log, state) = storage.split();
    append(&mut log, 1..=3, 10);
    append(&mut log, 4..=4, 10);
    drop((log, state));
    let (storage, restored) = open_at(dir.path()).unwrap();
    assert_eq!(restored.replayed, [1, 2, 3, 4]);
    assert_eq!(storage.opened.replayed, 4);
    assert_eq!(storage.log.last_zxid(), 4);
}

#[test]
fn reading_begins_within_a_group() {
    let dir = tempfile::tempdir().unwrap();
    let (mut storage, _) = open_at(dir.path()).unwrap();
    append(&mut storage.log, 1..=5, 10);
    append(&mut storage.log, 6..=7, 10);
    assert_eq!(read(&storage.log, 0), [1, 2, 3, 4, 5, 6, 7]);
    assert_eq!(read(&storage.log, 4), [4, 5, 6, 7]);
    assert_eq!(read(&storage.log, 6), [6, 7]);
    assert!(read(&storage.log, 8).is_empty());
}

#[test]
fn truncate_within_group_survives_crash_and_allows_appends() {
    let dir = tempfile::tempdir().unwrap();
    let (mut storage, _) = open_at(dir.path()).unwrap();
    append(&mut storage.log, 1..=5, 10);
    append(&mut storage.log, 6..=9, 10);
    storage.log.truncate(3).unwrap();
    assert_eq!(storage.log.last_zxid(), 3);
    assert_eq!(read(&storage.log, 0), [1, 2, 3]);
    let image = crash_image(dir.path());
    assert_eq!(open_at(image.path()).unwrap().1.replayed, [1, 2, 3]);

    append(&mut storage.log, 4..=4, 10);
    append(&mut storage.log, 0x1_0000_0001..=0x1_0000_0002, 10);
    let image = crash_image(dir.path());
    let replayed = open_at(image.path()).unwrap().1.replayed;
    assert_eq!(replayed, [1, 2, 3, 4, 0x1_0000_0001, 0x1_0000_0002]);
}

#[test]
fn truncate_between_groups_and_to_empty() {
    let dir = tempfile::tempdir().unwrap();
    let (mut storage, _) = open_at(dir.path()).unwrap();
    append(&mut storage.log, 1..=2, 10);
    append(&mut storage.log, 3..=6, 10);
    storage.log.truncate(2).unwrap();
    assert_eq!(read(&storage.log, 0), [1, 2]);
    storage.log.truncate(0).unwrap();
    assert_eq!(
        (storage.log.last_zxid(), read(&storage.log, 0)),
        (0, vec![])
    );
    drop(storage);
    assert!(open_at(dir.path()).unwrap().1.replayed.is_empty());
}

#[test]
fn ack_mark_is_synced_periodically_and_on_drop() {
    let dir = tempfile::tempdir().unwrap();
    let (mut storage, _) = open_at(dir.path()).unwrap();
    let handle = storage.log.handle();
    append(&mut storage.log, 1..=5, 10);
    while handle.marked_zxid() != 5 {
        std::thread::yield_now();
    }
    append(&mut storage.log, 6..=9, 10);
    drop(storage);
    assert_eq!(handle.marked_zxid(), 9);
}

#[test]
fn a_failed_write_poisons_the_log() {
    let dir = tempfile::tempdir().unwrap();
    let (mut storage, _) = open_at(dir.path()).unwrap();
    append(&mut storage.log, 1..=2, 10);
    let handle = storage.log.handle();
    handle.fail_next_write();
    let mut bytes = Vec::new();
    group::push(&mut bytes, &txn(3, "/n3", None));
    let error = storage.log.append(3, &bytes).unwrap_err();
    assert_eq!(error.exit_code(), 10, "{error}");
    for _ in 0..2 {
        let error = storage.log.append(3, &bytes).unwrap_err();
        assert!(matches!(error, StorageError::Poisoned { .. }), "{error}");
    }
    assert!(storage.log.truncate(1).is_err());
    assert!(handle.purge(2, 0, |_| true).is_err());
    assert_eq!(storage.log.last_zxid(), 2, "nothing was acknowledged");
    assert_eq!(read(&storage.log, 0), [1, 2], "reads go on");
    drop((storage, handle));
    assert_eq!(open_at(dir.path()).unwrap().1.replayed, [1, 2]);
}

#[test]
#[should_panic(expected = "does not follow")]
fn append_of_older_zxid_panics() {
    let dir = tempfile::tempdir().unwrap();
    let (mut storage, _) = open_at(dir.path()).unwrap();
    append(&mut storage.log, 1..=6, 10);
    append(&mut storage.log, 6..=7, 10);
}

#[test]
#[should_panic(expected = "0x6 is below the state's checkpoint at 0x7")]
fn truncate_below_state_panics() {
    let dir = tempfile::tempdir().unwrap();
    let (mut storage, _) = open_at(dir.path()).unwrap();
    append(&mut storage.log, 1..=9, 10);
    storage.state.write(CheckpointBatch::new(7)).unwrap();
    storage.log.truncate(7).unwrap();
    let _ = storage.log.truncate(6);
}

fn size(dir: &Path) -> u64 {
    files(dir, ".sst")
        .iter()
        .map(|f| fs::metadata(f).map_or(0, |m| m.len()))
        .sum()
}

#[test]
fn last_before_finds_group_by_timestamp() {
    let dir = tempfile::tempdir().unwrap();
    let (mut storage, _) = open_at(dir.path()).unwrap();
    let handle = storage.log.handle();
    assert_eq!(handle.last_before(i64::MAX).unwrap(), 0);
    for (epoch, groups) in [(0, 40), (3, 70)] {
        let first = epoch << 32 | 1;
        for last in (first + 1..first + 2 * groups).step_by(2) {
            let mut group = Vec::new();
            for zxid in [last - 1, last] {
                let mut txn = txn(zxid, "/a", None);
                txn[20..28].copy_from_slice(&((last & 0xffff) + 1000 * epoch).to_be_bytes());
                group::push(&mut group, &txn);
            }
            storage.log.append(last, &group).unwrap();
        }
    }
    for (time, last) in [
        (0, 0),
        (2, 0),
        (3, 2),
        (41, 40),
        (2000, 80),
        (i64::MAX, (3 << 32) + 140),
    ] {
        assert_eq!(handle.last_before(time).unwrap(), last, "{time}");
    }
}

#[test]
fn a_purge_frees_files_and_keeps_what_was_asked_for() {
    let dir = tempfile::tempdir().unwrap();
    let (mut storage, _) = open_at(dir.path()).unwrap();
    for zxid in (1..=4000).step_by(10) {
        append(&mut storage.log, zxid..=zxid + 9, 1000);
    }
    let mut batch = CheckpointBatch::new(3900);
    let mut twin = Model::default();
    for zxid in 1..=3900 {
        let path = twin.apply(&txn(zxid, &format!("/n{zxid}"), Some(&[zxid as u8; 1000])));
        twin.put_into(&path, &mut batch);
    }
    let handle = storage.log.handle();
    assert!(
        !handle
            .purge(storage.state.durable_zxid(), 500, |_| true)
            .unwrap(),
        "nothing is durable yet"
    );
    storage.state.write(batch).unwrap();
    assert_eq!(storage.state.durable_zxid(), 3900);

    let before = size(&log_db(dir.path()));
    // A purge deletes only files below level 0, so RocksDB has to move them down first.
    handle.settle();
    let mut asked = None;
    let refuse = |purge| {
        asked = Some(purge);
        false
    };
    assert!(!handle.purge(3900, 500, refuse).unwrap());
    let up_to = Zxid(3400);
    let is_pressing = false;
    assert_eq!(asked, Some(Purge { up_to, is_pressing }));
    assert_eq!(size(&log_db(dir.path())), before, "somebody needs it");
    assert!(handle.read_after(0).is_some());
    assert!(handle.purge(3900, 500, |_| true).unwrap());
    assert!(handle.read_after(3399).is_none() && handle.read_after(3400).is_some());
    let after = size(&log_db(dir.path()));
    assert!(after * 2 < before, "{before} bytes, then {after}");

    let kept = read(&storage.log, 3401);
    assert_eq!(
        kept,
        (3401..=4000).collect::<Vec<_>>(),
        "500 before the marker, and all after"
    );
    assert_eq!(handle.purged_zxid(), 3400);
    drop((storage, handle));

    let (storage, restored) = open_at(dir.path()).unwrap();
    assert_eq!(restored.twin.nodes.len(), 4000);
    assert_eq!(restored.replayed, (3901..=4000).collect::<Vec<_>>());
    drop(storage);

    // A lost state cannot be rebuilt from a purged log.
    fs::remove_dir_all(dir.path().join("ferrokeeper/state")).unwrap();
    let error = refusal(dir.path()).to_string();
    assert!(error.contains("the log begins after 0xd48"), "{error}");
}

#[test]
fn planning_a_purge_reads_few_groups() {
    use rocksdb::perf::{PerfContext, PerfMetric, PerfStatsLevel, set_perf_stats};

    const EPOCH: i64 = 1 << 32;
    let dir = tempfile::tempdir().unwrap();
    let (mut storage, _) = open_at(dir.path()).unwrap();
    for zxid in (EPOCH + 1..=EPOCH + 100).chain(3 * EPOCH + 1..=3 * EPOCH + 50) {
        append(&mut storage.log, zxid..=zxid, 20_000);
    }
    let handle = storage.log.handle();
    handle.flush();
    handle.settle();
    set_perf_stats(PerfStatsLevel::EnableCount);
    let mut reads = PerfContext::default();
    reads.reset();

    assert_eq!(handle.last_before(i64::MIN).unwrap(), 0);
    for (retained, up_to) in [(49, 3 * EPOCH + 1), (50, EPOCH + 100), (110, EPOCH + 40)] {
        let mut asked = None;
        let refuse = |purge: Purge| {
            asked = Some(purge.up_to);
            false
        };
        handle.purge(handle.last_zxid(), retained, refuse).unwrap();
        assert_eq!(asked, Some(Zxid(up_to)));
    }
    let groups = reads.metric(PerfMetric::BlockReadByte) / 20_000;
    assert!((1..50).contains(&groups), "{groups}");
}

/// The newest table survives a purge, so the next purge finds transactions below the mark.
#[test]
fn a_purge_that_keeps_more_than_the_last_one_does_not_lower_the_mark() {
    let dir = tempfile::tempdir().unwrap();
    let (mut storage, _) = open_at(dir.path()).unwrap();
    for zxid in 1..=20 {
        append(&mut storage.log, zxid..=zxid, 10_000);
    }
    storage.state.write(CheckpointBatch::new(20)).unwrap();
    let handle = storage.log.handle();
    handle.flush();
    assert!(handle.purge(20, 0, |_| true).unwrap());
    handle.purge(20, 1, |_| true).unwrap();
    assert_eq!(handle.purged_zxid(), 20);
    drop((storage, handle));
    let (storage, _) = open_at(dir.path()).unwrap();
    assert_eq!(storage.log.handle().purged_zxid(), 20);
}

#[test]
fn size_cap_retains_newest_entries() {
    let dir = tempfile::tempdir().unwrap();
    let (mut storage, _) = open_at(dir.path()).unwrap();
    for zxid in 1..=4000 {
        append(&mut storage.log, zxid..=zxid, 1000);
    }
    let handle = storage.log.handle();
    storage.log.handle().flush();
    assert_eq!(handle.last_beyond(u64::MAX), 0);
    assert_eq!(handle.surplus(), 0, "there is room");
    for kept in [1000, 3000] {
        // Slightly fewer than `kept`, because each entry has overhead beyond its data.
        let last = handle.last_beyond(kept as u64 * 1000);
        assert!((kept * 7 / 8..=kept).contains(&(4000 - last)), "{last}");
    }
}

#[test]
fn lost_state_is_rebuilt_from_unpurged_log() {
    let dir = tempfile::tempdir().unwrap();
    let (mut storage, _) = open_at(dir.path()).unwrap();
    append(&mut storage.log, 1..=9, 10);
    let mut batch = CheckpointBatch::new(9);
    batch.put_session(1, 1);
    storage.state.write(batch).unwrap();
    drop(storage);
    fs::remove_dir_all(dir.path().join("ferrokeeper/state")).unwrap();
    let (_, restored) = open_at(dir.path()).unwrap();
    assert_eq!(restored.twin.nodes.len(), 9);
}

#[test]
fn without_force_sync_everything_is_still_there_after_a_sigkill() {
    let dir = tempfile::tempdir().unwrap();
    let config = StorageConfig {
        force_sync: false,
        ..config(dir.path())
    };
    let mut storage = open(&config, &mut Restored::default()).unwrap();
    append(&mut storage.log, 1..=9, 10);
    let mut batch = CheckpointBatch::new(4);
    batch.put_acl(1, b"world");
    storage.state.write(batch).unwrap();
    let image = crash_image(dir.path());
    assert_eq!(open_at(image.path()).unwrap().1.replayed, [5, 6, 7, 8, 9]);
}

#[test]
fn sync_on_append_can_be_toggled() {
    let dir = tempfile::tempdir().unwrap();
    let mut storage = open(&config(dir.path()), &mut Restored::default()).unwrap();
    let acknowledged = |dir: &Path| {
        let log = open_at(dir).unwrap();
        (log.0.log.last_zxid(), log.1.replayed.len())
    };
    append(&mut storage.log, 1..=3, 10);
    storage.log.set_sync_on_append(false).unwrap();
    assert!(!storage.log.handle().sync_on_append());
    append(&mut storage.log, 4..=6, 10);
    // The state must not get ahead of the log, even though appends do not sync.
    let mut batch = CheckpointBatch::new(5);
    batch.put_acl(1, b"world");
    storage.state.write(batch).unwrap();
    storage.log.set_sync_on_append(true).unwrap();
    assert!(storage.log.handle().sync_on_append());
    append(&mut storage.log, 7..=9, 10);
    assert_eq!(acknowledged(crash_image(dir.path()).path()), (9, 4));

    let other = tempfile::tempdir().unwrap();
    let never = StorageConfig {
        force_sync: false,
        ..config(other.path())
    };
    let mut storage = open(&never, &mut Restored::default()).unwrap();
    storage.log.set_sync_on_append(true).unwrap();
    assert!(
        !storage.log.handle().sync_on_append(),
        "forceSync=no is for all"
    );
}

#[test]
fn warming_recycles_wals_and_preserves_content() {
    let dir = tempfile::tempdir().unwrap();
    let config = StorageConfig {
        warm_log: true,
        ..config(dir.path())
    };
    let mut storage = open(&config, &mut Restored::default()).unwrap();
    // Append both during and after warm-up.
    append(&mut storage.log, 1..=5, 100);
    let last = |dir: &Path| files(&log_db(dir), ".log").pop().unwrap();
    let deadline = Instant::now() + Duration::from_secs(60);
    // A new WAL is as long as the data written to it; a recycled one is longer.
    while fs::metadata(last(dir.path())).unwrap().len() < 256 << 10 {
        assert!(Instant::now() < deadline, "it never gets warm");
        std::thread::sleep(Duration::from_millis(1));
    }
    append(&mut storage.log, 6..=9, 100);
    let image = crash_image(dir.path());
    let (_, restored) = open_at(image.path()).unwrap();
    assert_eq!(restored.replayed, (1..=9).collect::<Vec<_>>());
    drop(storage);
    let (storage, restored) = open_at(dir.path()).unwrap();
    assert_eq!(restored.replayed, (1..=9).collect::<Vec<_>>());
    assert_eq!(storage.log.last_zxid(), 9);
}
