//! A few seeds of real servers, and scripts for the simulated disk. `tests/seeds.rs` runs many
//! seeds, and injects bugs.

#![allow(clippy::unwrap_used)]

use std::assert_matches;
use std::path::Path;

use base::child_process;
use base::ids::{SessionId, Zxid};
use base::rng::Rng;
use proto::OpCode;
use proto::txn::TxnHeader;
use storage::StorageConfig;
use storage::view::View;

use super::hooks::{self, Event};
use super::seeds::{Search, run_world_if_asked};
use super::system::threads::{self, Owner};
use super::system::{disks, media};
use crate::workload::MS;

#[test]
fn a_few_seeds_pass() {
    // Each world runs in a child process, which runs this test again.
    run_world_if_asked();
    let search = Search {
        arguments: &["--exact", "--nocapture", "real::tests::a_few_seeds_pass"],
        ..Search::default()
    };
    let found = search.run(0..6);
    assert_eq!(found.failures, []);
    assert!(found.stats.txns > 0, "{}", found.stats);
}

#[test]
fn a_few_recovery_procedures_keep_their_promise() {
    let search = Search {
        arguments: &["--exact", "--nocapture", "real::tests::a_few_seeds_pass"],
        procedures: true,
        ..Search::default()
    };
    let found = search.run(0..6);
    assert_eq!(found.failures, []);
    assert!(found.reached.contains_key("procedure: lost quorum"));
}

#[test]
fn ballast_survives_a_power_failure() {
    in_simulated_system(|config| {
        let ballast_bytes = |dir: &Path| {
            dir.join("ferrokeeper/log/ballast")
                .metadata()
                .unwrap()
                .len()
        };
        let (storage, _) = storage::open(&config).unwrap();
        storage.files.ensure_ballast();
        let expected = ballast_bytes(&config.data_dir);
        assert!(expected > 0);
        after_power_failures(&config.data_dir, |dir| {
            assert_eq!(ballast_bytes(dir), expected)
        });
    });
}

/// Without the mark, read-only mode would apply the whole log, including proposals that never
/// commit.
#[test]
fn commit_mark_survives_a_power_failure() {
    in_simulated_system(|config| {
        let (mut storage, _) = storage::open(&config).unwrap();
        storage.epochs.note_committed(Zxid(1));
        storage.epochs.note_committed(Zxid(2));
        after_power_failures(&config.data_dir, |dir| {
            let committed = storage::Epochs::open(dir).unwrap().committed();
            assert_matches!(committed, Some(Zxid(1 | 2)));
        });
    });
}

#[test]
fn start_replays_only_what_is_durable() {
    in_simulated_system(|config| {
        // A server is killed between a write and its sync. The first group of a file is always
        // synced.
        let (mut storage, _) = storage::open(&config).unwrap();
        storage.log.set_sync_on_append(false).unwrap();
        for zxid in [Zxid(1), Zxid(2)] {
            storage.log.append(zxid, &session_group(zxid)).unwrap();
        }
        drop(storage);
        let dir = config.data_dir.clone();
        let last_durable = || {
            let mut last = Zxid::MAX;
            after_power_failures(&dir, |dir| {
                let view = View::open(&StorageConfig::new(dir)).unwrap();
                last = last.min(view.log.last_zxid());
            });
            last
        };
        assert_eq!(last_durable(), Zxid(1));

        disks::of(0).delay = (10 * MS, 10 * MS);
        threads::spawn(Owner::Server(0), move || {
            drop(storage::open(&config).unwrap())
        });
        let is_applied = |(_, event)| matches!(event, Event::Applies { .. });
        let has_replayed = (0..10_000).any(|_| {
            threads::sleep(MS);
            hooks::take_events().into_iter().any(is_applied)
        });
        assert!(has_replayed);
        assert_eq!(last_durable(), Zxid(2));
    });
}

/// Runs `script` in a child process, as the thread of a world without servers.
fn in_simulated_system(script: impl FnOnce(StorageConfig)) {
    const PASSED: i32 = 42;
    if let Some(dir) = child_process::directory() {
        super::leave_on_panic();
        base::hooks::register(&hooks::Hooks);
        threads::begin(Rng::new(0), 0);
        script(StorageConfig::new(dir.join("data")));
        super::leave(PASSED);
    }
    let dir = tempfile::tempdir().unwrap();
    let child = child_process::command(dir.path()).output().unwrap();
    assert_eq!(child.status.code(), Some(PASSED), "{child:?}");
}

/// Calls `check` with copies of `dir`, as different power failures would leave the directory.
fn after_power_failures(dir: &Path, mut check: impl FnMut(&Path)) {
    for seed in 0..20 {
        let copy = tempfile::tempdir_in(dir.parent().unwrap()).unwrap();
        media::all()
            .copy_after_power_failure(dir, copy.path(), &mut Rng::new(seed))
            .unwrap();
        check(copy.path());
    }
}

/// A group of the log that creates one session.
fn session_group(zxid: Zxid) -> Vec<u8> {
    let header = TxnHeader {
        client_id: SessionId(zxid.0),
        cxid: 0,
        zxid,
        time: 0,
        op: OpCode::CREATE_SESSION,
    };
    let timeout_ms = 10_000_i32;
    let mut group = Vec::new();
    storage::group::push(&mut group, &jute::to_vec(&(header, timeout_ms)).unwrap());
    group
}
