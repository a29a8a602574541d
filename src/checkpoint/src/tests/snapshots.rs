//! `version-2` stays complete and bounded, even if files vanish or the disk fills up.

use std::fs;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::Duration;

use base::child_process::in_mount_namespace;
use base::ids::{SessionId, Zxid};
use base::time::WallTime;
use datatree::ops::Write;
use datatree::tree::Tree;
use pipeline::testing::{NO_NODE, Rig, Shorthand, leave, stores};
use proto::OpCode;
use storage::testing::SmallDisk;
use storage::{StorageConfig, java};

use super::checkpoints::{POLICY, Standalone};
use crate::Policy;

const MIB: u64 = 1 << 20;

fn snapshots(server: &Standalone) -> Vec<i64> {
    let found = server.state.files().snapshots().unwrap();
    found.iter().map(|zxid| zxid.0).collect()
}

#[test]
fn snapshot_is_due_by_count_or_size_only_if_set() {
    for (snapshot_txns, snapshot_log_bytes, expected) in [
        (None, None, &[0][..]),
        (Some(2), None, &[0, 2, 4]),
        (None, Some(2500), &[0, 3]),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let mut server = Standalone::at(dir.path());
        server.policy = Policy {
            snapshot_txns,
            snapshot_log_bytes,
            ..POLICY
        };
        for _ in 0..5 {
            server.write(Write::SetData, "/", &[1; 1000]);
            server.run_round();
        }
        assert_eq!(snapshots(&server), expected);
        assert!(!server.has_alarm());
        assert!(
            !server.restart().state.is_empty(),
            "the state keeps up with the snapshots"
        );
    }
}

/// A tree of 9 MB whose state is current, then sets of `changed` of its 30 znodes, a delete, and a
/// snapshot.
fn after_snapshot_of_changes(dir: &Path, changed: usize) -> Standalone {
    let server = Standalone::at(dir);
    for n in 0..30 {
        server.write(Write::Create, &format!("/{n}"), &[1; 300_000]);
    }
    assert_eq!(server.checkpoint(), 30);
    for n in 0..changed {
        server.write(Write::SetData, &format!("/{n}"), &[2; 300_000]);
    }
    server.write(Write::Delete, "/29", &[]);
    server.snapshot();
    server
}

#[test]
fn snapshot_supersedes_only_a_state_of_which_most_has_changed() {
    for (changed, marker) in [(10, 41), (20, 30)] {
        let dir = tempfile::tempdir().unwrap();
        let server = after_snapshot_of_changes(dir.path(), changed);
        assert_eq!(server.state.durable_zxid(), Zxid(marker));
        assert_eq!(server.restart().opened.replayed, 0);
    }
}

#[test]
fn superseded_state_is_replaced_and_compacted_only_once_it_grows() {
    let dir = tempfile::tempdir().unwrap();
    let server = after_snapshot_of_changes(dir.path(), 20);
    let db = dir.path().join("ferrokeeper/state/db");
    let compacts = || {
        let files = fs::read_dir(&db).unwrap().map(|file| file.unwrap().path());
        let options = files.filter(|path| path.to_string_lossy().contains("/OPTIONS-"));
        let newest = fs::read_to_string(options.max().unwrap()).unwrap();
        newest.contains("disable_auto_compactions=false")
    };
    let [(_, old_bytes), ..] = server.state.metrics();
    assert_eq!(server.checkpoint(), 51);
    let [(_, new_bytes), ..] = server.state.metrics();
    assert!(new_bytes < old_bytes, "{old_bytes} became {new_bytes}");
    assert!(!compacts());
    server.write(Write::Delete, "/28", &[]);
    assert_eq!(server.checkpoint(), 52);
    assert!(compacts());
    assert!(!server.has_alarm());
    assert_eq!(server.restart().state.durable_zxid(), Zxid(52));
}

#[test]
fn each_start_writes_one_snapshot_and_purges_nothing() {
    let dir = tempfile::tempdir().unwrap();
    for _ in 0..5 {
        let mut server = Standalone::at(dir.path());
        server.policy.log_end_at_start = server.log.last_zxid();
        server.policy.retained_age = Some(Duration::ZERO);
        for _ in 0..2 {
            server.run_round();
            server.change(1);
        }
    }
    assert_eq!(snapshots(&Standalone::at(dir.path())), [0, 2, 4, 6, 8]);
}

#[test]
fn daily_snapshot_is_due_by_uptime_whatever_the_timestamps_say() {
    for (hours, expected) in [(12, &[0][..]), (25, &[0, 1])] {
        let dir = tempfile::tempdir().unwrap();
        let header = proto::txn::TxnHeader {
            client_id: SessionId(1),
            cxid: 1,
            zxid: Zxid(1),
            time: WallTime::now().as_millis() - 48 * 3_600_000,
            op: OpCode::ERROR,
        };
        let mut group = Vec::new();
        storage::group::push(&mut group, &jute::to_vec(&(header, NO_NODE)).unwrap());
        stores(dir.path()).0.append(Zxid(1), &group).unwrap();
        let server = Standalone::at(dir.path());
        server.round_after(Duration::from_secs(hours * 3600));
        assert_eq!(snapshots(&server), expected);
    }
}

#[test]
fn stop_writes_a_checkpoint_but_no_ordinary_snapshot() {
    let dir = tempfile::tempdir().unwrap();
    let mut server = Standalone::at(dir.path());
    server.policy.snapshot_txns = Some(1);
    server.run_round();
    server.change(10);
    server.stop();
    assert_eq!(snapshots(&server), [0]);
    assert_eq!(server.restart().opened.replayed, 0);
}

#[test]
fn snapshot_during_writes_plus_log_replay_restores_tree() {
    let dir = tempfile::tempdir().unwrap();
    let config = StorageConfig {
        force_sync: false,
        ..StorageConfig::new(dir.path())
    };
    let server = Standalone::of(config.clone());
    server.change(2000);
    // So that the snapshot takes long enough to rest.
    for n in 0..100 {
        server.write(Write::Create, &format!("/large{n}"), &[1; 10_000]);
    }
    let is_fuzzy = || {
        let (zxid, path) = java::snapshots(dir.path()).unwrap().pop().unwrap();
        let read = java::read_snapshot(&path, zxid, config.limits, Tree::bare(false));
        read.unwrap().tree.exact_from() > zxid
    };
    while !is_fuzzy() {
        server.during_writes(|| server.snapshot());
    }
    server.restart();
}

#[test]
fn history_is_retained_by_count_transactions_and_age() {
    for (retained_age, retained_txns, oldest) in [
        (Some(Duration::ZERO), 0, 2),
        (Some(Duration::ZERO), 3, 1),
        (Some(Duration::from_hours(24)), 0, 0),
        (None, 0, 0),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let mut server = Standalone::at(dir.path());
        server.policy = Policy {
            retained_age,
            retained_txns,
            ..POLICY
        };
        for _ in 0..4 {
            server.change(1);
            server.snapshot();
        }
        assert_eq!(snapshots(&server), Vec::from_iter(oldest..=4));
        assert_eq!(server.log.purged_zxid(), Zxid(oldest));
        assert_eq!(dir.path().join("version-2/log.1").exists(), oldest < 2);
        storage::tree_at(&StorageConfig::new(dir.path()), Zxid(oldest)).unwrap();
        assert!(!server.has_alarm());
    }
}

/// Lagging members need the log, but on a full disk no write can succeed.
#[test]
fn only_a_full_disk_purges_log_needed_by_other_members() {
    for (left, purged) in [(1000, 0), (999, 2)] {
        let dir = tempfile::tempdir().unwrap();
        let mut server = Standalone::at(dir.path());
        server.policy.retained_snapshots = 1;
        server.policy.retained_age = Some(Duration::ZERO);
        server.change(2);
        server.may_purge = |purge| purge.is_pressing;
        let pipeline = server.pipeline.clone();

        leave(&Rig { pipeline }, left);
        server.snapshot();
        assert_eq!(server.log.purged_zxid(), Zxid(purged), "{left}");
    }
}

/// Has snapshot.0, log.1, snapshot.100, log.101 and log.201, and a state at the end of the log.
fn with_history(dir: &Path) -> Standalone {
    let server = Standalone::at(dir);
    server.change(0x100);
    server.snapshot();
    server.change(0x100);
    drop(server);
    let server = Standalone::at(dir);
    server.change(0x100);
    assert_eq!(server.checkpoint(), 0x300);
    assert!(!server.has_alarm());
    server
}

#[test]
fn vanished_files_are_written_again_even_at_a_stop() {
    for (name, is_needed, newest) in [
        ("version-2/snapshot.0", false, 0x100),
        ("version-2/log.1", false, 0x100),
        ("version-2/snapshot.100", true, 0x300),
        ("version-2/log.101", true, 0x300),
        ("version-2/log.201", true, 0x100),
        ("version-2", true, 0x300),
        ("ferrokeeper", true, 0x100),
        ("", true, 0x300),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let server = with_history(dir.path());
        let path = dir.path().join(name);
        fs::remove_file(&path)
            .or_else(|_| fs::remove_dir_all(&path))
            .unwrap();
        server.stop();
        assert_eq!(server.has_alarm(), is_needed, "{name}");
        assert_eq!(snapshots(&server).pop(), Some(newest), "{name}");
        assert_eq!(server.restart().state.durable_zxid(), Zxid(0x300), "{name}");
    }
}

#[test]
fn emptied_files_are_replaced_by_a_snapshot_and_writes_continue() {
    for name in ["snapshot.100", "log.101", "log.201"] {
        let dir = tempfile::tempdir().unwrap();
        let server = with_history(dir.path());
        fs::write(dir.path().join("version-2").join(name), b"").unwrap();
        server.run_round();
        assert!(server.has_alarm(), "{name}");
        assert_eq!(snapshots(&server).pop(), Some(0x300), "{name}");
        server.change(10);
        server.restart();
    }
}

#[test]
fn damage_that_a_start_skips_is_replaced_by_a_snapshot() {
    let dir = tempfile::tempdir().unwrap();
    drop(with_history(dir.path()));
    let path = dir.path().join("version-2/log.101");
    let file = fs::File::options().write(true).open(&path).unwrap();
    file.write_all_at(b"damage", 5000).unwrap();
    let server = Standalone::at(dir.path());
    server.state.files().verify(Zxid(0x300), || true).unwrap();
    server.run_round();
    assert!(server.has_alarm() && !path.exists());
    assert_eq!(server.log.purged_zxid(), Zxid(0x200));
    assert_eq!(snapshots(&server).pop(), Some(0x300));
    server.restart();
}

/// Half a MiB that cannot be compressed.
fn large_value() -> Vec<u8> {
    let mut data = vec![0; MIB as usize / 2];
    getrandom::fill(&mut data).unwrap();
    data
}

#[test]
#[ignore = "needs a mount namespace"]
fn tight_disk_runs_without_a_state_until_there_is_space() {
    in_mount_namespace(|| {
        let disk = SmallDisk::mount(30);
        let server = Standalone::at(disk.dir.path());
        assert!(server.write(Write::Create, "/large", &large_value()));
        assert!(server.write(Write::Create, "/other", &large_value()));
        server.change(299);
        assert_eq!(server.checkpoint(), 301);
        disk.leave(6 * MIB);
        for _ in 0..2 {
            server.change(300);
            server.run_round();
            assert!(!disk.dir.path().join("ferrokeeper/state/db").exists());
            assert_eq!(server.pipeline.tree().checkpoint_bytes(), 0);
        }
        disk.leave_all();
        server.run_round();
        assert!(!server.has_alarm());
        assert_eq!(server.restart().state.durable_zxid(), Zxid(901));
    });
}

#[test]
#[ignore = "needs a mount namespace"]
fn full_disk_keeps_a_state_that_is_the_only_complete_copy() {
    in_mount_namespace(|| {
        let disk = SmallDisk::mount(30);
        let server = Standalone::at(disk.dir.path());
        for path in ["/a", "/b", "/c"] {
            assert!(server.write(Write::Create, path, &large_value()));
        }
        assert_eq!(server.checkpoint(), 3);
        std::fs::remove_file(disk.dir.path().join("version-2/snapshot.0")).unwrap();
        disk.leave(MIB);
        server.run_round();
        assert!(server.state.is_empty() && server.has_alarm());
        assert_eq!(server.restart().state.durable_zxid(), Zxid(3));
    });
}

#[test]
#[ignore = "needs a mount namespace"]
fn overwrites_never_fill_the_disk() {
    in_mount_namespace(|| {
        let disk = SmallDisk::mount(12);
        let server = Standalone::at(disk.dir.path());
        let data = large_value();
        for n in 0..30 {
            assert!(server.write(Write::SetData, "/", &data), "{n}");
            server.run_round();
        }
        assert!(!server.has_alarm());
        server.restart();
    });
}

/// A busy checkpoint thread does not see the tree grow.
#[test]
#[ignore = "needs a mount namespace"]
fn writes_resume_on_a_full_disk_after_some_deletes() {
    in_mount_namespace(|| {
        for (is_busy, has_log_disk) in [(false, false), (true, false), (false, true), (true, true)]
        {
            let disks = [20, 100].map(SmallDisk::mount);
            let server = Standalone::of(StorageConfig {
                data_log_dir: disks[usize::from(has_log_disk)].dir.path().to_owned(),
                ..StorageConfig::new(disks[0].dir.path())
            });
            server.run_round();
            let data = large_value();
            let mut count = 0;
            while server.write(Write::Create, &format!("/{count}"), &data) {
                count += 1;
                if !is_busy {
                    server.run_round();
                }
            }
            let case = format!("{count} znodes, {is_busy} {has_log_disk}");
            assert!(
                count >= 8 && server.pipeline.context().disk_space.is_low(),
                "{case}"
            );
            server.snapshot();
            assert_eq!(snapshots(&server).pop(), Some(count), "{case}");
            let server = server.restart();
            for n in 0..4 {
                assert!(server.write(Write::Delete, &format!("/{n}"), &[]), "{case}");
            }
            server.run_round();
            assert!(server.write(Write::Create, "/again", &data), "{case}");
            assert!(!server.has_alarm(), "{case}");
        }
    });
}

#[test]
#[ignore = "needs a mount namespace"]
fn vanished_files_wait_for_disk_space() {
    in_mount_namespace(|| {
        let disk = SmallDisk::mount(12);
        let server = with_history(disk.dir.path());
        server.state.discard().unwrap();
        fs::remove_dir_all(disk.dir.path().join("version-2")).unwrap();
        disk.leave(0);
        server.run_round();
        assert!(server.has_alarm() && snapshots(&server).is_empty());
        disk.leave_all();
        server.run_round();
        server.change(10);
        assert_eq!(server.restart().log.last_zxid(), Zxid(0x30a));
    });
}
