//! On a full disk, every acknowledged transaction survives and the server can restart.

use std::assert_matches;

use base::child_process::{self, in_mount_namespace};
use nix::sys::resource::{Resource, setrlimit};

use super::*;
use crate::testing::SmallDisk;

const MIB: u64 = 1 << 20;

/// Appends until an append fails, which must poison the log.
fn fill(storage: &mut Storage) -> StorageError {
    let mut append = |bytes| storage.append_sized([storage.log.last_zxid().0 + 1], bytes);
    let error = std::iter::repeat_with(|| append(40_000))
        .find_map(Result::err)
        .unwrap();
    assert_matches!(append(0), Err(StorageError::Poisoned { .. }));
    assert!(storage.log.truncate(Zxid(1)).is_err());
    assert_eq!(error.exit_code(), 10, "{error}");
    error
}

/// Runs `test` with dataDir on a disk of 24 MiB, and with the log on that disk or on a large one.
fn on_small_disk(log_dirs: &[LogDir], test: impl Fn(&Server, &SmallDisk)) {
    in_mount_namespace(|| {
        for log_dir in log_dirs {
            let disk = SmallDisk::mount(24);
            let mut server = Server::new();
            server.config.data_dir = disk.dir.path().to_owned();
            if matches!(log_dir, LogDir::Same) {
                server.config.data_log_dir = disk.dir.path().to_owned();
            }
            test(&server, &disk);
        }
    });
}

/// Runs `test` with dataDir on a large disk, and its `version-2` linked to a disk of 24 MiB.
fn with_linked_version_2(test: impl Fn(&Server)) {
    in_mount_namespace(|| {
        let disk = SmallDisk::mount(24);
        let server = Server::new();
        fs::create_dir(&server.config.data_dir).unwrap();
        std::os::unix::fs::symlink(disk.dir.path(), server.config.data_dir.join("version-2"))
            .unwrap();
        test(&server);
    });
}

enum LogDir {
    Same,
    Apart,
}

#[test]
fn a_write_that_fails_half_way_stops_the_log_and_loses_nothing() {
    if let Some(dir) = child_process::directory() {
        let (mut storage, _) = open(&StorageConfig::new(dir)).unwrap();
        platform::signals::ignore(platform::signals::Signal::SIGXFSZ);
        setrlimit(Resource::RLIMIT_FSIZE, 150_000, 150_000).unwrap();
        fill(&mut storage);
        assert_eq!(storage.read_from(0).unwrap(), [1, 2, 3]);
        return;
    }
    let server = Server::new();
    let child = child_process::command(&server.config.data_dir)
        .output()
        .unwrap();
    assert!(child.status.success(), "{child:?}");
    assert_eq!(server.file("log.1").metadata().unwrap().len(), 150_000);
    assert_eq!(server.history(), [1, 2, 3]);
}

/// A startup that finds no leader must not let further log entries use up the ballast's space.
#[test]
fn out_of_space_marker_persists_until_append_or_install() {
    let server = Server::new();
    let ways_on: [fn(&mut Storage); 2] = [
        |storage| storage.append([1]),
        |storage| storage.install([9]),
    ];
    for go_on in ways_on {
        server
            .open()
            .log
            .handle()
            .check_space(usize::MAX / 4)
            .unwrap_err();
        for _ in 0..2 {
            assert!(server.open().opened.ran_out_of_space);
        }
        go_on(&mut server.open());
        assert!(!server.open().opened.ran_out_of_space);
    }
}

#[test]
#[ignore = "needs a mount namespace"]
fn full_disk_stops_log_and_ballast_allows_restart() {
    on_small_disk(&[LogDir::Same], |server, disk| {
        let ballast = server.own("log/ballast");
        let mut storage = server.open();
        storage.files.ensure_ballast();
        disk.leave(2 * MIB);
        assert_matches!(fill(&mut storage), StorageError::NoSpace { .. });
        let last = storage.log.last_zxid();
        assert!(last > Zxid(10) && storage.log.handle().left().bytes < 0 && ballast.exists());
        drop(storage);
        assert!(server.history().starts_with(&Vec::from_iter(1..=last.0)));
        server.open().files.ensure_ballast();
        assert!(!ballast.exists());
        server.open().append([E1 + 1]);
        disk.leave_all();
        server.open().files.ensure_ballast();
        assert!(ballast.exists());
    });
}

#[test]
#[ignore = "needs a mount namespace"]
fn copy_of_a_cut_log_uses_the_ballast_and_skips_the_padding() {
    on_small_disk(&[LogDir::Same], |server, disk| {
        server.open().append_sized(1..=3, 1_000_000).unwrap();
        let log = server.file("log.1");
        shorten(&log, entry(&log, 3).end - 1);
        // As Java pads a log.
        shorten(&log, 32 * MIB);
        let whole = fs::read(&log).unwrap();

        disk.leave(2 * MIB);
        assert_matches!(server.refusal(), StorageError::NoSpace { .. });
        assert!(walk(&server.own("quarantine")).is_empty());

        disk.leave_all();
        View::open(&server.config)
            .unwrap()
            .log
            .budget()
            .ensure_ballast(0);
        disk.leave(2 * MIB);
        assert!(server.open().opened.may_have_cut_writes);
        assert!(fs::read(server.own("quarantine/logs/version-2/log.1")).unwrap() == whole);
    });
}

/// An ensemble member restarts repeatedly while its leader has more transactions to send.
#[test]
#[ignore = "needs a mount namespace"]
fn member_on_full_disk_can_restart_repeatedly() {
    on_small_disk(&[LogDir::Same], |server, disk| {
        disk.leave(2 * MIB);
        let mut last = 0;
        for epoch in 1..4 {
            let mut storage = server.open();
            assert_eq!(storage.log.last_zxid(), Zxid(last));
            storage.join_epoch(epoch);
            while storage.log.handle().check_space(20_100).is_ok() {
                last += 1;
                storage.append_sized([last], 20_000).unwrap();
            }
        }
        assert!(last > 10, "{last}");
    });
}

#[test]
#[ignore = "needs a mount namespace"]
fn start_and_purge_need_no_space() {
    on_small_disk(&[LogDir::Same, LogDir::Apart], |server, disk| {
        server.open().append([1, 2]);
        server.open().snapshot(2, 2);
        server.open().checkpoint(2);
        assert!(!server.open().files.is_history_too_large(Zxid(2)).unwrap());
        disk.leave(0);
        let storage = server.open();
        assert_eq!(storage.state.durable_zxid(), Zxid(2));
        assert!(matches!(
            storage.files.stage(&tree_of([9])),
            Err(StorageError::NoSpace { .. })
        ));
        assert!(storage.files.is_history_too_large(Zxid(2)).unwrap());
        storage.purge(2);
        assert!(!storage.files.is_history_too_large(Zxid(2)).unwrap());
    });
}

#[test]
#[ignore = "needs a mount namespace"]
fn space_of_the_next_snapshot_is_kept_from_writes_and_from_the_state() {
    on_small_disk(&[LogDir::Same, LogDir::Apart], |server, _| {
        let storage = server.open();
        let log = storage.log.handle();
        for (tree_mib, expected) in [
            (24, [false; 3]),
            (20, [true, false, false]),
            (8, [true, true, false]),
            (3, [true; 3]),
        ] {
            storage.files.set_tree_bytes(tree_mib * MIB);
            let takes_writes = log
                .state_disk_headroom()
                .unwrap_or(log.left())
                .spare_bytes()
                > 0;
            let found = [
                storage.files.begin_snapshot(Urgency::Background).is_ok(),
                takes_writes,
                storage.state.fits(),
            ];
            assert_eq!(found, expected, "{tree_mib}");
        }
        storage.files.set_tree_bytes(20 * MIB);
        assert_matches!(
            storage.state.write(batch_of(&tree_of([]))),
            Err(StorageError::NoSpace { .. })
        );
    });
}

#[test]
#[ignore = "needs a mount namespace"]
fn backup_cannot_use_the_space_of_the_next_snapshot() {
    on_small_disk(&[LogDir::Same, LogDir::Apart], |server, disk| {
        let mut storage = server.open();
        storage.append_sized(1..=4, MIB as usize).unwrap();
        storage.snapshot(2, 2);
        disk.leave(11 * MIB);
        let view = View::open(&server.config).unwrap();
        assert_eq!(
            [MIB, 3 * MIB].map(|bytes| view.has_spare_space(disk.dir.path(), bytes)),
            [true, false]
        );
    });
}

#[test]
#[ignore = "needs a mount namespace"]
fn purge_of_old_files_is_predicted_before_the_first_start() {
    on_small_disk(&[LogDir::Same, LogDir::Apart], |server, disk| {
        let files = server.config.data_dir.join("version-2");
        fs::create_dir(&files).unwrap();
        fs::create_dir_all(server.config.data_log_dir.join("version-2")).unwrap();
        fs::write(files.join("snapshot.1"), vec![1; 4 * MIB as usize]).unwrap();

        // The margin and the reserve take 5 MiB, and the ballast will take 4.
        for (free, tree, is_short) in [(14, 0, false), (12, 0, true), (18, 1, false), (16, 1, true)]
        {
            disk.leave(free * MIB);
            let predicted = crate::is_short_of_space_for_history(&server.config, tree * MIB);
            assert_eq!(
                predicted.unwrap(),
                is_short,
                "{free} MiB free, a tree of {tree}"
            );
            disk.leave_all();
        }
    });
}

#[test]
#[ignore = "needs a mount namespace"]
fn purge_of_the_newest_log_is_predicted_on_either_disk() {
    on_small_disk(&[LogDir::Same, LogDir::Apart], |server, disk| {
        let config = StorageConfig {
            data_dir: server.config.data_log_dir.clone(),
            data_log_dir: disk.dir.path().to_owned(),
            ..server.config.clone()
        };
        for dir in [&config.data_dir, &config.data_log_dir] {
            fs::create_dir_all(dir.join("version-2")).unwrap();
        }
        let log = config.data_log_dir.join("version-2/log.1");
        fs::write(log, vec![1; 4 * MIB as usize]).unwrap();

        for (free, is_short) in [(14, false), (12, true)] {
            disk.leave(free * MIB);
            let predicted = crate::is_short_of_space_for_history(&config, 0);
            assert_eq!(predicted.unwrap(), is_short, "{free} MiB free");
            disk.leave_all();
        }
    });
}

#[test]
#[ignore = "needs a mount namespace"]
fn version_2_may_be_on_a_disk_of_its_own() {
    with_linked_version_2(|server| {
        server.open().append([1, 2]);
        quarantine::move_all(&server.config, "a test").unwrap();
        assert_eq!(server.quarantined("reset"), [1, 2]);
    });
}

#[test]
#[ignore = "needs a mount namespace"]
fn checkpoint_needs_no_space_on_the_disk_of_a_linked_version_2() {
    with_linked_version_2(|server| {
        let mut storage = server.open();
        storage.append([1]);
        storage.files.set_tree_bytes(20 * MIB);
        assert_eq!(storage.files.spare_bytes(), 0);
        assert!(storage.state.fits());

        storage.checkpoint(1);
        assert_eq!(storage.state.durable_zxid(), Zxid(1));
    });
}

#[test]
#[ignore = "needs a mount namespace"]
fn start_beside_a_linked_backup_needs_no_space() {
    on_small_disk(&[LogDir::Same], |server, disk| {
        let mut storage = server.open();
        storage.append([1]);
        storage.checkpoint(1);
        let backup = disk.dir.path().join("backup");
        links::link_dir(disk.dir.path(), &backup);
        disk.leave(MIB);
        fill(&mut storage);
        let last = storage.log.last_zxid();
        drop(storage);
        let contents = || Vec::from_iter(walk(&backup).iter().flat_map(fs::read));
        let before = contents();

        // The first start gives up the linked ack mark, and the second finds none.
        drop(server.open());
        let mut storage = server.open();
        assert_eq!(storage.log.last_zxid(), last);
        disk.leave_all();
        storage.append([E1 + 1]);
        storage.files.restore().unwrap();
        let mark = disk::mark::AckMark::read(&Layout::of(&server.config).log);
        assert_eq!(mark, Some(Zxid(E1 + 1)));
        assert!(contents() == before);
    });
}

#[test]
#[ignore = "needs a mount namespace"]
fn member_falls_back_to_the_log_only_beside_a_new_ballast() {
    on_small_disk(&[LogDir::Same], |server, disk| {
        server.open().files.ensure_ballast();
        disk.leave(MIB / 2);
        server
            .open()
            .log
            .handle()
            .check_space(usize::MAX / 4)
            .unwrap_err();
        server.open().files.fall_back_to_log();
        assert!(server.open().opened.ran_out_of_space);

        disk.leave_all();
        disk.leave(7 * MIB);
        server.open().files.fall_back_to_log();
        assert!(!server.open().opened.ran_out_of_space);
        assert!(server.own("log/ballast").exists());
    });
}
