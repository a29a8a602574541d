//! On a full disk, every acknowledged transaction survives and the server can restart.

use std::process::Command;

use base::child_process::{self, in_mount_namespace};
use nix::sys::resource::{Resource, setrlimit};

use super::*;
use crate::testing::SmallDisk;
use crate::view::View;

/// Appends until an append fails; returns the last acknowledged zxid and the error.
fn fill(storage: &mut Storage) -> (i64, StorageError) {
    loop {
        let last = storage.log.last_zxid();
        let mut bytes = Vec::new();
        let path = format!("/n{}", last + 1);
        group::push(&mut bytes, &txn(last + 1, &path, Some(&[7; 20_000])));
        if let Err(error) = storage.log.append(last + 1, &bytes) {
            return (last, error);
        }
    }
}

/// Runs in the child process.
fn append_until_a_write_fails(dir: &Path) {
    let (mut storage, _) = open_at(dir).unwrap();
    // SAFETY: ignoring a signal installs no code.
    unsafe { libc::signal(libc::SIGXFSZ, libc::SIG_IGN) };
    setrlimit(Resource::RLIMIT_FSIZE, 150_000, 150_000).unwrap();
    let (last, error) = fill(&mut storage);
    assert_eq!(error.exit_code(), 10, "{error}");
    let mut bytes = Vec::new();
    group::push(&mut bytes, &txn(last + 1, "/n", None));
    let again = storage.log.append(last + 1, &bytes).unwrap_err();
    assert!(matches!(again, StorageError::Poisoned { .. }), "{again}");
    println!("ack {last}");
}

#[test]
fn a_write_that_fails_half_way_stops_the_log_and_loses_nothing() {
    if let Some(dir) = child_process::directory() {
        return append_until_a_write_fails(&dir);
    }
    let dir = tempfile::tempdir().unwrap();
    let child = child_process::command(dir.path()).output().unwrap();
    let output = String::from_utf8_lossy(&child.stdout);
    assert!(child.status.success(), "{output}");
    let (_, rest) = output.split_once("ack ").unwrap();
    let acknowledged: i64 = rest.lines().next().unwrap().trim().parse().unwrap();
    assert!(acknowledged >= 5, "{acknowledged}");
    let (storage, restored) = open_at(dir.path()).unwrap();
    let last = storage.log.last_zxid();
    assert!(
        last == acknowledged || last == acknowledged + 1,
        "{last} of {acknowledged}"
    );
    assert_eq!(restored.replayed, (1..=last).collect::<Vec<_>>());
}

#[test]
#[ignore = "needs a mount namespace"]
fn full_disk_stops_log_and_ballast_allows_restart() {
    in_mount_namespace(|| {
        let disk = SmallDisk::mount(40);
        let (mut storage, _) = open_at(disk.dir.path()).unwrap();
        let ballast = disk.dir.path().join("ferrokeeper/log/ballast");
        assert!(ballast.exists());
        let handle = storage.log.handle();
        let left = handle.left();
        assert!(left.bytes > left.reserved, "{left:?}");
        let (last, error) = fill(&mut storage);
        assert!(matches!(error, StorageError::NoSpace { .. }), "{error}");
        assert!(error.to_string().contains("Free some space"), "{error}");
        assert!(last > 100, "{last}");
        assert!(handle.left().bytes < 0, "{:?}", handle.left());
        assert!(handle.check_space(1).is_err());
        let mut bytes = Vec::new();
        group::push(&mut bytes, &txn(last + 1, "/n", None));
        let again = storage.log.append(last + 1, &bytes).map(drop);
        assert!(again.is_err(), "a poisoned log takes nothing");
        drop((storage, handle));

        // No data was deleted, but the ballast frees enough space to open the stores.
        let (storage, restored) = open_at(disk.dir.path()).unwrap();
        assert!(!ballast.exists());
        assert!(storage.log.last_zxid() >= last);
        let expected: Vec<i64> = (1..=storage.log.last_zxid()).collect();
        assert_eq!(restored.replayed, expected);
    });
}

/// An export, or a startup that finds no leader, must not let further log entries use up the ballast's space.
#[test]
fn out_of_space_marker_persists_until_append_or_install() {
    let dir = tempfile::tempdir().unwrap();
    let open = || open_at(dir.path()).unwrap().0;
    let ways_on: [fn(&mut Storage); 2] = [
        |storage| append(&mut storage.log, 1..=1, 10),
        |storage| drop(storage.places.begin_install(7).unwrap()),
    ];
    for go_on in ways_on {
        open().log.handle().check_space(usize::MAX / 4).unwrap_err();
        assert!(open().opened.ran_out_of_space);
        let mut storage = open();
        assert!(storage.opened.ran_out_of_space);
        go_on(&mut storage);
        drop(storage);
        assert!(!open().opened.ran_out_of_space);
    }
}

/// An ensemble member restarts repeatedly while its leader has more transactions to send.
#[test]
#[ignore = "needs a mount namespace"]
fn member_on_full_disk_can_restart_repeatedly() {
    in_mount_namespace(|| {
        let disk = SmallDisk::mount(40);
        let mut last = 0;
        for _ in 0..8 {
            let (mut storage, restored) = open_at(disk.dir.path()).unwrap();
            assert_eq!(restored.replayed.len() as i64, last);
            while storage.log.handle().check_space(20_100).is_ok() {
                last += 1;
                append(&mut storage.log, last..=last, 20_000);
            }
        }
    });
}

#[test]
#[ignore = "needs a mount namespace"]
fn purge_works_with_less_than_one_log_file_free() {
    in_mount_namespace(|| {
        let disk = SmallDisk::mount(40);
        let (mut storage, _) = open_at(disk.dir.path()).unwrap();
        for zxid in 1..=50 {
            append(&mut storage.log, zxid..=zxid, 100_000);
        }
        storage.state.write(CheckpointBatch::new(50)).unwrap();
        let handle = storage.log.handle();
        handle.flush();
        handle.settle();
        disk.leave(512 << 10);
        assert!(handle.purge(50, 0, |_| true).unwrap());
        assert!(handle.left().bytes > 0);
    });
}

#[test]
#[ignore = "needs a mount namespace"]
fn checkpoint_without_space_is_retried_and_loses_nothing() {
    in_mount_namespace(|| {
        let disk = SmallDisk::mount(12);
        let log_dir = tempfile::tempdir().unwrap();
        let config = StorageConfig {
            data_log_dir: log_dir.path().to_owned(),
            ..config(disk.dir.path())
        };
        let mut storage = open(&config, &mut Restored::default()).unwrap();
        let batch_of = |zxid: i64| {
            let mut batch = CheckpointBatch::new(zxid);
            let mut data = vec![0; 1 << 20];
            let mut x = zxid as u32;
            data.fill_with(|| {
                x = x.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
                (x >> 24) as u8
            });
            let node = StoredNode {
                stat: proto::StatPersisted {
                    mzxid: zxid,
                    ..Default::default()
                },
                data: Some(&data),
                ..StoredNode::default()
            };
            batch.put_node(&format!("/n{zxid}"), &node);
            batch
        };
        let mut zxid = 0;
        let error = loop {
            zxid += 1;
            append(&mut storage.log, zxid..=zxid, 10);
            storage.state.schedule_compactions((zxid as u64) << 20);
            if let Err(error) = storage.state.write(batch_of(zxid)) {
                break error;
            }
            assert!(zxid < 100, "the disk is never full");
        };
        assert!(matches!(error, StorageError::NoSpace { .. }), "{error}");
        let durable = storage.state.durable_zxid();
        assert_eq!(durable, zxid - 1);
        drop(storage);
        let storage = open(&config, &mut Restored::default()).unwrap();
        let again = storage.state.write(batch_of(zxid)).unwrap_err();
        assert!(matches!(again, StorageError::NoSpace { .. }), "{again}");
        drop(storage);
        // Another file fills the rest of the disk. The ballast frees enough space to open the stores.
        let other = disk.dir.path().join("other");
        assert!(fs::write(other, vec![1; 12 << 20]).is_err());
        let mut storage = open(&config, &mut Restored::default()).unwrap();
        let remount = Command::new("mount")
            // The current options name a user id from outside the namespace.
            .args(["--options-mode=ignore", "-o", "remount,size=40m"])
            .arg(disk.dir.path())
            .status();
        assert!(remount.unwrap().success());
        assert!(storage.state.write(batch_of(zxid)).unwrap());
        zxid += 1;
        append(&mut storage.log, zxid..=zxid, 10);
        drop(storage);
        let mut restored = Restored::default();
        let storage = open(&config, &mut restored).unwrap();
        assert_eq!(storage.log.last_zxid(), zxid);
        assert_eq!(restored.marker, Some(durable + 1));
        assert_eq!(restored.twin.nodes.len() as i64, zxid);
    });
}

const NODE_BYTES: u64 = 1 << 19;

fn checkpoint_of(storage: &mut Storage, nodes: std::ops::Range<u64>, is_deleted: bool) {
    let zxid = storage.log.last_zxid() + 1;
    append(&mut storage.log, zxid..=zxid, 10);
    let batch = batch_of(zxid, nodes, is_deleted);
    assert!(storage.state.write(batch).unwrap());
}

/// Overwrites these nodes with incompressible data, or deletes them.
fn batch_of(zxid: i64, nodes: std::ops::Range<u64>, is_deleted: bool) -> CheckpointBatch {
    let (mut batch, mut data) = (CheckpointBatch::new(zxid), vec![0; NODE_BYTES as usize]);
    getrandom::fill(&mut data).unwrap();
    let node = StoredNode {
        data: Some(&data),
        ..StoredNode::default()
    };
    for path in nodes.map(|n| format!("/n{n}")) {
        if is_deleted {
            batch.delete_node(&path)
        } else {
            batch.put_node(&path, &node)
        }
    }
    batch
}

fn merge(storage: &Storage, nodes: u64) {
    storage.state.schedule_compactions(nodes * NODE_BYTES);
    storage.state.settle();
}

#[test]
#[ignore = "needs a mount namespace"]
fn a_tree_that_is_overwritten_does_not_fill_a_disk_of_five_times_its_size() {
    in_mount_namespace(|| {
        let disk = SmallDisk::mount(30);
        let (mut storage, _) = open_at(disk.dir.path()).unwrap();
        for _ in 0..8 {
            merge(&storage, 12);
            checkpoint_of(&mut storage, 0..12, false);
        }
    });
}

#[test]
#[ignore = "needs a mount namespace"]
fn compressible_tree_larger_than_disk_is_compacted() {
    in_mount_namespace(|| {
        let disk = SmallDisk::mount(30);
        let (mut storage, _) = open_at(disk.dir.path()).unwrap();
        for _ in 0..20 {
            merge(&storage, 200);
            checkpoint_of(&mut storage, 0..4, false);
        }
    });
}

fn takes_writes(storage: &Storage) -> bool {
    let log = storage.log.handle();
    let mut disks = [Some(log.left()), log.state_disk_headroom()]
        .into_iter()
        .flatten();
    disks.all(|left| left.bytes >= left.reserved)
}

#[test]
#[ignore = "needs a mount namespace"]
fn deletes_reclaim_space_on_full_disk() {
    in_mount_namespace(|| {
        let disk = SmallDisk::mount(40);
        fill_and_delete_half(open_at(disk.dir.path()).unwrap().0);
    });
}

#[test]
#[ignore = "needs a mount namespace"]
fn deletes_reclaim_space_on_full_separate_state_disk() {
    in_mount_namespace(|| {
        let (disk, log_disk) = (SmallDisk::mount(40), SmallDisk::mount(40));
        let config = StorageConfig {
            data_log_dir: log_disk.dir.path().to_owned(),
            ..config(disk.dir.path())
        };
        fill_and_delete_half(open(&config, &mut Restored::default()).unwrap());
    });
}

fn fill_and_delete_half(mut storage: Storage) {
    let mut nodes = 0;
    while takes_writes(&storage) {
        merge(&storage, nodes + 2);
        checkpoint_of(&mut storage, nodes..nodes + 2, false);
        nodes += 2;
        merge(&storage, nodes);
    }
    assert!(nodes * NODE_BYTES > 12 << 20, "{nodes}");
    merge(&storage, nodes / 2);
    checkpoint_of(&mut storage, 0..nodes / 2, true);
    merge(&storage, nodes / 2);
    assert!(storage.state.files_bytes() < (nodes / 2 + 1) * NODE_BYTES);
    merge(&storage, nodes / 2);
    assert!(takes_writes(&storage));
}

#[test]
#[ignore = "needs a mount namespace"]
fn compaction_reserve_survives_restart() {
    in_mount_namespace(|| {
        let disk = SmallDisk::mount(60);
        let (mut storage, _) = open_at(disk.dir.path()).unwrap();
        checkpoint_of(&mut storage, 0..32, false);
        disk.leave(32 * NODE_BYTES);
        drop(storage);
        let (storage, _) = open_at(disk.dir.path()).unwrap();
        assert!(!takes_writes(&storage));
        disk.leave_all();
        assert!(takes_writes(&storage));
    });
}

#[test]
fn member_counts_unreplayed_log_as_not_checkpointed() {
    let dir = tempfile::tempdir().unwrap();
    let (mut storage, _) = open_at(dir.path()).unwrap();
    for zxid in 1..=32 {
        append(&mut storage.log, zxid..=zxid, 1 << 16);
    }
    storage.log.handle().flush();
    storage.log.handle().settle();
    drop(storage);
    let config = StorageConfig {
        replay: Replay::None,
        ..config(dir.path())
    };
    let storage = open(&config, &mut Restored::default()).unwrap();
    assert!(storage.state.log_bytes_behind() > 30 << 16);
}

/// Checks whether a backup of each size fits after `fill` has run, with the log both on the state's disk and on a
/// separate disk.
fn backups_fit(sizes: [u64; 2], expected: [bool; 2], fill: impl Fn(&mut Storage, &SmallDisk)) {
    in_mount_namespace(|| {
        let other_disk = tempfile::tempdir().unwrap();
        for is_apart in [false, true] {
            let disk = SmallDisk::mount(60);
            let mut config = config(disk.dir.path());
            if is_apart {
                config.data_log_dir = other_disk.path().to_owned();
            }
            let mut storage = open(&config, &mut Restored::default()).unwrap();
            fill(&mut storage, &disk);
            let view = View::open(&config).unwrap();
            let fits = |bytes| view.has_spare_space(disk.dir.path(), bytes);
            assert_eq!(sizes.map(fits), expected, "{is_apart}");
        }
    });
}

#[test]
#[ignore = "needs a mount namespace"]
fn backup_cannot_use_compaction_reserve() {
    let sizes = [8 * NODE_BYTES, 32 * NODE_BYTES];
    backups_fit(sizes, [true, false], |storage, disk| {
        checkpoint_of(storage, 0..32, false);
        disk.leave(60 * NODE_BYTES);
    });
}

#[test]
#[ignore = "needs a mount namespace"]
fn backup_cannot_use_checkpoint_reserve() {
    backups_fit([1 << 20, 5 << 20], [true, false], |storage, disk| {
        for zxid in 1..=64 {
            append(&mut storage.log, zxid..=zxid, 1 << 16);
        }
        storage.log.handle().flush();
        storage.log.handle().settle();
        disk.leave(16 << 20);
    });
}

#[test]
#[ignore = "needs a mount namespace"]
fn compaction_that_barely_fits_runs_immediately() {
    in_mount_namespace(|| {
        let disk = SmallDisk::mount(60);
        let (mut storage, _) = open_at(disk.dir.path()).unwrap();
        merge(&storage, 32);
        checkpoint_of(&mut storage, 0..32, false);
        merge(&storage, 28);
        checkpoint_of(&mut storage, 0..4, true);
        disk.leave(32 * NODE_BYTES);
        merge(&storage, 28);
        assert!(storage.state.files_bytes() < 29 * NODE_BYTES);
    });
}

/// A checkpoint writes the path of each deleted node before the log can be purged.
#[test]
#[ignore = "needs a mount namespace"]
fn deletes_leave_the_space_that_their_checkpoint_needs() {
    in_mount_namespace(|| {
        let disk = SmallDisk::mount(40);
        let (mut storage, _) = open_at(disk.dir.path()).unwrap();
        let handle = storage.log.handle();
        disk.leave(9 * NODE_BYTES);
        while handle.left().bytes > 1 << 16 {
            let zxid = handle.last_zxid() + 1;
            append(&mut storage.log, zxid..=zxid, 1 << 16);
            handle.flush();
            handle.settle();
        }
        let nodes = handle.appended_bytes() * 7 / 8 / NODE_BYTES;
        assert!(nodes > 0);
        checkpoint_of(&mut storage, 0..nodes, false);
    });
}

#[test]
#[ignore = "needs a mount namespace"]
fn checkpoint_leaves_space_for_running_compaction() {
    in_mount_namespace(|| {
        let disk = SmallDisk::mount(60);
        let (mut storage, _) = open_at(disk.dir.path()).unwrap();
        checkpoint_of(&mut storage, 0..16, false);
        checkpoint_of(&mut storage, 0..16, false);
        let batch = batch_of(2, 0..16, false);
        disk.leave(24 * NODE_BYTES);
        storage.state.schedule_compactions(16 * NODE_BYTES);
        // The checkpoint fits if the compaction has already finished.
        if let Err(error) = storage.state.write(batch) {
            assert!(error.to_string().contains("would use"), "{error}");
        }
        storage.state.settle();
        assert_eq!(storage.state.failed_compactions(), 0);
    });
}

/// Another checkpoint may add a whole tree, after which no compaction would ever fit.
#[test]
#[ignore = "needs a mount namespace"]
fn compaction_precedes_checkpoint_if_only_one_fits() {
    in_mount_namespace(|| {
        let disk = SmallDisk::mount(60);
        let (mut storage, _) = open_at(disk.dir.path()).unwrap();
        checkpoint_of(&mut storage, 0..16, false);
        checkpoint_of(&mut storage, 0..16, false);
        append(&mut storage.log, 3..=18, NODE_BYTES as usize);
        storage.log.handle().flush();
        storage.log.handle().settle();
        disk.leave(24 * NODE_BYTES);
        merge(&storage, 16);
        assert!(storage.state.files_bytes() < 17 * NODE_BYTES);
        assert!(storage.state.is_behind(), "until the next look");
        merge(&storage, 16);
        assert!(!storage.state.is_behind());
    });
}

/// Until the next checkpoint the tables still hold the deleted nodes, and a compaction would rewrite them.
#[test]
#[ignore = "needs a mount namespace"]
fn space_of_deleted_nodes_is_reclaimed_after_checkpoint() {
    in_mount_namespace(|| {
        for is_restarted in [false, true] {
            let disk = SmallDisk::mount(40);
            let (mut storage, _) = open_at(disk.dir.path()).unwrap();
            checkpoint_of(&mut storage, 0..16, false);
            checkpoint_of(&mut storage, 0..16, false);
            disk.leave(6 << 20);
            for _ in 0..14 {
                merge(&storage, 16);
                checkpoint_of(&mut storage, 99..100, true);
            }
            if is_restarted {
                drop(storage);
                (storage, _) = open_at(disk.dir.path()).unwrap();
            }
            let tables = storage.state.waiting_tables();
            merge(&storage, 0);
            assert_eq!(storage.state.waiting_tables(), tables, "a merge began");
            checkpoint_of(&mut storage, 0..16, true);
            merge(&storage, 0);
            assert!(storage.state.files_bytes() < NODE_BYTES);
        }
    });
}

#[test]
#[ignore = "needs a mount namespace"]
fn out_of_space_compaction_does_not_stop_checkpoints() {
    in_mount_namespace(|| {
        let disk = SmallDisk::mount(60);
        let (mut storage, _) = open_at(disk.dir.path()).unwrap();
        checkpoint_of(&mut storage, 0..16, false);
        checkpoint_of(&mut storage, 0..16, false);
        disk.leave(4 << 20);
        // A tree size of zero makes the compaction appear to fit, so it starts.
        storage.state.schedule_compactions(0);
        storage.state.await_failed_compaction();
        disk.leave_all();
        checkpoint_of(&mut storage, 0..1, false);
    });
}

#[test]
#[ignore = "needs a mount namespace"]
fn corruption_during_compaction_stops_checkpoints() {
    in_mount_namespace(|| {
        let disk = SmallDisk::mount(40);
        let (mut storage, _) = open_at(disk.dir.path()).unwrap();
        checkpoint_of(&mut storage, 0..16, false);
        let files = fs::read_dir(disk.dir.path().join("ferrokeeper/state/db")).unwrap();
        let mut files = files.map(|file| file.unwrap().path());
        let table = files.find(|file| file.extension().is_some_and(|end| end == "sst"));
        let table = fs::File::options().write(true).open(table.unwrap());
        std::os::unix::fs::FileExt::write_all_at(&table.unwrap(), &[0; 64], 4 << 20).unwrap();
        checkpoint_of(&mut storage, 0..16, false);
        disk.leave(12 << 20);
        storage.state.schedule_compactions(0);
        storage.state.await_failed_compaction();
        let zxid = storage.log.last_zxid();
        assert!(storage.state.write(CheckpointBatch::new(zxid)).is_err());
    });
}

#[test]
#[ignore = "needs a mount namespace"]
fn log_is_not_warmed_after_install_on_low_space() {
    in_mount_namespace(|| {
        let disk = SmallDisk::mount(64);
        let config = StorageConfig::new(disk.dir.path());
        let mut storage = open(&config, &mut Restored::default()).unwrap();
        let install = storage.places.begin_install(7).unwrap();
        install.switch(&mut storage.log, &storage.state).unwrap();
        assert!(!storage.log.is_warmed());
    });
}
