//! Checkpoint tests. A checkpoint plus a replay of the log after it must reproduce the tree.

use base::ids::SessionId;
use base::time::millis;
use proptest::prelude::*;

use super::*;

#[test]
fn batch_grows_only_when_it_preallocates() {
    for data_bytes in [0, 1000, 100_000, 3 << 20] {
        let data = vec![7; data_bytes];
        let node = StoredNode {
            data: Some(&data),
            ..StoredNode::default()
        };
        let mut batch = CheckpointBatch::new(Zxid(1));
        for _ in 0..10 {
            batch.preallocate(64, 1 << 20);
            let room = batch.capacity();
            while batch.try_put_node("/some/where", &node) {
                assert_eq!(batch.capacity(), room, "with {data_bytes} bytes of data");
            }
        }
        assert!(batch.len() >= 9, "a refused node fits the next time");
    }
}

#[test]
fn install_ends_a_table_after_one_step() {
    if platform::IS_PORTABLE {
        return println!("skipped: tables are not paced");
    }
    let server = Server::with_logs(&[&[1]]);
    let storage = server.open();
    let mut batch = CheckpointBatch::new(Zxid(1));
    let mut rng = base::rng::Rng::new(1);
    let data = Vec::from_iter((0..2 << 20).map(|_| rng.next_u64() as u8));
    let node = StoredNode {
        data: Some(&data),
        ..StoredNode::default()
    };
    batch.put_node("/large", &node);

    let state = &storage.state;
    let mut checkpoint = state.begin(Zxid(1), 0).unwrap();
    std::thread::scope(|scope| {
        let install = std::cell::OnceCell::new();
        let urgency = || {
            install.get_or_init(|| scope.spawn(|| state.abandon_checkpoint()));
            while !state.was_replaced_since(0) {
                std::thread::yield_now();
            }
            Urgency::Background
        };
        checkpoint.put(&mut batch, urgency).unwrap();
    });

    let written = server.own("state/tables/0").metadata().unwrap().len();
    assert!(written <= 256 << 10, "{written}");
    assert!(!checkpoint.finish().unwrap());
}

#[test]
fn start_loads_the_last_change_to_each_key() {
    let server = Server::with_logs(&[&[1]]);
    let storage = server.open();
    let mut batch = batch_of(&tree_of([1]));
    for path in ["/a/b/c", "/a-b", "/a", "/a/b", "/gone"] {
        batch.put_node(path, &StoredNode::default());
    }
    batch.put_session(SessionId(-1), 4000);
    batch.put_session(SessionId(77), 6000);
    batch.put_acl(300, b"malformed");
    storage.state.write(batch).unwrap();
    let mut checkpoint = storage.state.begin(Zxid(1), 0).unwrap();
    let mut batch = CheckpointBatch::new(Zxid(1));
    batch.delete_node("/gone");
    batch.delete_node("/a-b");
    batch.delete_session(SessionId(77));
    batch.delete_acl(300);
    checkpoint.put(&mut batch, || Urgency::Background).unwrap();
    batch.put_node("/a-b", &StoredNode::default());
    checkpoint.put(&mut batch, || Urgency::Background).unwrap();
    checkpoint.finish().unwrap();
    drop(storage);
    let (_, tree) = open(&server.config).unwrap();
    assert_eq!(
        ["/a/b/c", "/a-b", "/gone"].map(|path| tree.get(path).is_some()),
        [true, true, false]
    );
    assert_eq!(
        Vec::from_iter(tree.sessions()),
        [(SessionId(-1), millis(4000))]
    );
}

#[test]
fn unfinished_checkpoint_is_invisible() {
    let server = Server::with_logs(&[&[1, 2, 3]]);
    let storage = server.open();
    storage.checkpoint(1);
    let mut checkpoint = storage.state.begin(Zxid(3), 0).unwrap();
    checkpoint
        .put(&mut batch_of(&tree_of(1..=3)), || Urgency::Background)
        .unwrap();
    assert_eq!(
        history(&View::open(&server.config).unwrap().tree().unwrap()),
        [1]
    );
    assert_eq!(walk(&server.own("state/tables")).len(), 1);
    drop(checkpoint);
    assert!(walk(&server.own("state/tables")).is_empty());
    assert_eq!(storage.state.durable_zxid(), Zxid(1));
}

#[test]
fn log_of_an_earlier_run_counts_until_the_next_checkpoint() {
    let server = Server::new();
    server.open().append_sized(1..=3, 1000).unwrap();
    let storage = server.open();
    assert_eq!(storage.state.log_bytes_behind() / 1000, 3);
    storage.checkpoint(3);
    assert_eq!(storage.state.log_bytes_behind(), 0);
}

#[test]
#[should_panic(expected = "checkpoint 0x2 is not between")]
fn checkpoint_ahead_of_log_panics() {
    let _ = Server::with_logs(&[&[1]])
        .open()
        .state
        .write(CheckpointBatch::new(Zxid(2)));
}

#[test]
fn tree_is_reloaded_with_or_without_the_state() {
    let server = Server::with_logs(&[&[1, 2, 3, 4]]);
    let storage = server.open();
    let keeps_state = || {
        assert_eq!(
            history(&storage.state.reload(Zxid(3), false).unwrap()),
            [1, 2, 3]
        );
        !storage.state.is_empty()
    };
    assert!(!keeps_state());
    storage.checkpoint(1);
    assert!(keeps_state());
    storage.snapshot(2, 3);
    storage.purge(2);
    assert!(!keeps_state());
    storage.checkpoint(3);
    delete(&server.state_file(".sst"));
    assert!(storage.state.check().is_err());
    assert!(!keeps_state());
}

#[derive(Clone, Copy, Debug)]
enum Step {
    Append,
    NewEpoch,
    Truncate,
    Checkpoint,
    Snapshot,
    Purge,
    Install,
    Restart,
}

fn steps() -> impl Strategy<Value = Vec<(Step, usize)>> {
    use Step::{Append, Checkpoint, Install, NewEpoch, Purge, Restart, Snapshot, Truncate};
    let all = vec![
        Append, Append, Append, NewEpoch, Truncate, Checkpoint, Snapshot, Purge, Install, Restart,
        Restart,
    ];
    proptest::collection::vec((proptest::sample::select(all), 0..4usize), 30)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(12))]
    #[test]
    fn any_sequence_of_steps_keeps_the_history(steps in steps()) {
        run(steps);
    }
}

fn run(steps: Vec<(Step, usize)>) {
    let server = Server::new();
    let mut storage = server.open();
    let mut all = Vec::new();
    let mut committed = 0;
    let mut installs = 0;
    for (step, count) in steps {
        let last = storage.log.last_zxid().0;
        let prefix = all.len().saturating_sub(count).max(committed);
        let zxid = all[..prefix].last().copied().unwrap_or(0);
        match step {
            Step::Append | Step::NewEpoch => {
                let first = 1 + if matches!(step, Step::Append) {
                    last
                } else {
                    (last / E1 + 1) * E1
                };
                all.extend(first..=first + count as i64);
                storage.append(first..=first + count as i64);
            }
            Step::Truncate => {
                all.truncate(prefix);
                storage.log.truncate(Zxid(zxid)).unwrap();
            }
            Step::Checkpoint => {
                committed = prefix;
                assert!(
                    storage
                        .state
                        .write_after(installs, batch_of(&storage.tree_at(zxid)))
                        .unwrap()
                );
            }
            Step::Snapshot => {
                committed = prefix;
                storage.snapshot(zxid, zxid);
            }
            Step::Purge => storage.purge(storage.files.newest_snapshot().unwrap().0),
            Step::Install => {
                all.truncate(prefix);
                all.push(zxid + 2);
                committed = all.len();
                installs += 1;
                storage.install(all.clone());
            }
            Step::Restart => {
                drop(storage);
                assert_eq!(server.history(), all);
                storage = server.open();
                installs = 0;
            }
        }
        let log = storage.log.handle();
        let base = log.purged_zxid();
        assert_eq!(
            storage.read_from(base.next().0).unwrap(),
            all[all.partition_point(|zxid| *zxid <= base.0)..]
        );
        assert!(storage.files.restore().unwrap().is_empty() && log.lost_file().unwrap().is_none());
    }
    drop(storage);
    delete(&server.own(""));
    assert_eq!(server.history(), all);
}
