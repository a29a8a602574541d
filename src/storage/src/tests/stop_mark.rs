//! Tests for starts with another log directory than the last run had.

use proptest::prelude::*;
use proptest::sample::Index;

use super::*;

/// One run of a server on the same dataDir.
#[derive(Clone, Copy, Debug)]
enum Run {
    Stopped,
    /// Also stands for a stop without `snapshot.atStop`, and for a release that knows no stop mark.
    Killed,
    JavaStandalone,
    JavaFollower,
}

/// The log directory of a run.
#[derive(Clone, Copy, Debug)]
enum LogDir {
    Same,
    New,
    Earlier(Index),
}

fn runs() -> impl Strategy<Value = Vec<(Run, LogDir, i64)>> {
    let run = prop_oneof![
        4 => Just(Run::Stopped),
        2 => Just(Run::Killed),
        1 => Just(Run::JavaStandalone),
        1 => Just(Run::JavaFollower),
    ];
    let log_dir = prop_oneof![
        Just(LogDir::Same),
        Just(LogDir::New),
        any::<Index>().prop_map(LogDir::Earlier),
    ];
    prop::collection::vec((run, log_dir, 0..3_i64), 1..16)
}

impl Server {
    /// A server that has stopped with a final snapshot at zxid 2.
    fn stopped() -> Server {
        let server = Server::with_log_dir();
        server.run(Run::Stopped, 0, 2);
        server
    }

    fn use_log_dir(&mut self, name: &str) {
        self.config.data_log_dir = self.root.path().join(name);
    }

    /// Runs a server that must find the transactions up to `last`, and adds some.
    fn run(&self, run: Run, last: i64, writes: i64) {
        let added = Vec::from_iter(last + 1..=last + writes);
        match run {
            Run::Stopped | Run::Killed => {
                let (mut storage, tree) = open(&self.config).unwrap();
                assert_eq!(history(&tree), Vec::from_iter(1..=last));
                assert_eq!(storage.opened.rolled_back_from, None);
                added.iter().for_each(|zxid| storage.append([*zxid]));
                if matches!(run, Run::Stopped) {
                    let snapshot = storage.files.stage_final(&tree_of(1..=last + writes));
                    snapshot.unwrap().add().unwrap();
                }
                return;
            }
            Run::JavaStandalone => {
                let mut file = File::create(self.file(&format!("snapshot.{last:x}"))).unwrap();
                let write = |bytes: &[u8]| std::io::Write::write_all(&mut file, bytes);
                SnapshotWriter::write_whole_file(&tree_of(1..=last), write).unwrap();
            }
            Run::JavaFollower => fs::write(self.file("currentEpoch"), "0").unwrap(),
        }
        java::tests::write_log(self, &added);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(128))]

    /// A start serves every write if it has the last run's log, or follows a final snapshot. Any
    /// other start is refused.
    #[test]
    fn start_serves_all_writes_or_is_refused(runs in runs()) {
        let mut server = Server::stopped();
        let mut last = 2;
        let mut is_final = true;
        let mut current = "log".to_owned();
        let mut known = vec![current.clone()];
        for (number, (run, log_dir, writes)) in runs.into_iter().enumerate() {
            let name = match log_dir {
                LogDir::Same => current.clone(),
                LogDir::New => format!("log{number}"),
                LogDir::Earlier(index) => index.get(&known).clone(),
            };
            server.use_log_dir(&name);
            if is_final || name == current {
                let is_java = matches!(run, Run::JavaStandalone | Run::JavaFollower);
                let writes = if is_java { writes + 1 } else { writes };
                server.run(run, last, writes);
                last += writes;
                is_final = matches!(run, Run::Stopped);
                current.clone_from(&name);
                if is_java {
                    // Java leaves no trace of which log it has used, so the return of an earlier
                    // one goes unnoticed.
                    known.clear();
                }
            } else {
                server.assert_damaged("files are missing");
            }
            known.push(name);
        }
    }
}

#[test]
fn tree_covers_neither_unconfirmed_proposals_nor_a_fuzzy_range() {
    let server = Server::with_log_dir();
    let mut storage = server.open();
    storage.append([1, 2]);
    let mut tree = tree_of([1, 2]);
    assert!(storage.files.are_covered_by(&tree));
    assert!(!storage.files.are_covered_by(&tree_of([1])));
    tree.extend_fuzzy_range(Zxid(3));
    assert!(!storage.files.are_covered_by(&tree));
}

#[test]
fn empty_tree_of_a_self_repair_covers_nothing() {
    let server = Server::stopped();
    let (storage, tree) =
        crate::repair::open_interim(&server.config, Default::default(), "a test".to_owned())
            .unwrap();
    assert!(!storage.files.are_covered_by(&tree));
}

#[test]
fn self_repair_makes_an_outdated_log_directory_usable() {
    let mut server = Server::stopped();
    server.use_log_dir("new");
    server.run(Run::Killed, 2, 1);
    server.use_log_dir("log");
    server.assert_damaged("another dataLogDir");
    let (mut storage, _) =
        crate::repair::open_interim(&server.config, Default::default(), "a test".to_owned())
            .unwrap();
    storage.install([1, 2, 3]);
    drop(storage);
    assert_eq!(server.history(), [1, 2, 3]);
}

#[test]
fn older_copy_of_the_data_directory_continues_with_the_log() {
    let server = Server::stopped();
    server.run(Run::Stopped, 2, 1);
    for name in ["next-start-needs-no-log.tmp", "snapshot.3"] {
        fs::remove_file(server.file(name)).unwrap();
    }
    assert_eq!(server.history(), [1, 2, 3]);
}

#[test]
fn hard_linked_backup_keeps_its_mark() {
    let server = Server::stopped();
    let backup = Server::with_log_dir();
    let dir = java::version_dir(&backup.config.data_dir).unwrap();
    for file in walk(&server.file("")) {
        fs::hard_link(&file, dir.join(file.file_name().unwrap())).unwrap();
    }
    server.run(Run::Stopped, 2, 1);
    assert_eq!(backup.history(), [1, 2]);
}

#[test]
fn damaged_mark_or_snapshot_needs_the_log() {
    for (name, offset) in [("next-start-needs-no-log.tmp", 5), ("snapshot.2", 100)] {
        let mut server = Server::stopped();
        flip(&server.file(name), offset);
        server.use_log_dir("new");
        server.assert_damaged("is damaged");
        server.use_log_dir("log");
        assert_eq!(server.history(), [1, 2]);
    }
}
