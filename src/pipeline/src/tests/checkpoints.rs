//! The state follows the tree. The tests run the rounds of the checkpoint thread themselves.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use base::ids::Zxid;
use datatree::ops::{Write, encoded};
use storage::{Log, LogHandle, Opened, StateStore, StorageConfig};
use telemetry::alarms::AlarmKind;

use super::*;
use crate::checkpoint::{Checkpointer, Policy, StopReceiver, Worker};

/// No setting asks for a snapshot, and all files are retained.
pub(super) const POLICY: Policy = Policy {
    log_end_at_start: Zxid::ZERO,
    snapshot_txns: None,
    snapshot_log_bytes: None,
    retained_snapshots: 3,
    retained_txns: 0,
    retained_age: None,
};

/// A standalone server without threads. Dropping the server is like a kill.
pub(super) struct Standalone {
    pub pipeline: Arc<Pipeline>,
    pub state: StateStore,
    pub log: LogHandle,
    pub policy: Policy,
    pub opened: Opened,
    config: StorageConfig,
    writer: RefCell<Option<Log>>,
    stop: StopReceiver,
}

impl Standalone {
    pub(super) fn at(dir: &Path) -> Standalone {
        Standalone::of(StorageConfig::new(dir))
    }

    pub(super) fn of(config: StorageConfig) -> Standalone {
        let (store, tree) = storage::open(&config).unwrap();
        let (pipeline, stop) = pipeline_of(tree);
        Standalone {
            pipeline,
            state: store.state,
            log: store.log.handle(),
            policy: POLICY,
            opened: store.opened,
            config,
            writer: RefCell::new(Some(store.log)),
            stop,
        }
    }

    /// Asserts that the same tree comes back, and that `version-2` has this tree without the state.
    pub(super) fn restart(self) -> Standalone {
        let expected = content(&self.pipeline.tree());
        let config = self.config.clone();
        let of_files = storage::tree_at(&config, self.log.last_zxid());
        assert_eq!(content(&of_files.unwrap()), expected);
        drop(self);
        let server = Standalone::of(config);
        assert_eq!(content(&server.pipeline.tree()), expected);
        assert_eq!(server.opened.rolled_back_from, None);
        server
    }

    fn checkpointer(&self) -> Checkpointer<'_> {
        self.pipeline.checkpointer(&self.state, &self.log)
    }

    pub(super) fn round(&self) {
        let checkpointer = self.checkpointer();
        Worker::new(&checkpointer, &self.stop, self.policy)
            .round(false)
            .unwrap();
    }

    /// Runs the checkpoint thread of a server that is stopping.
    pub(super) fn stop(&self) {
        self.pipeline.checkpoints.make_last();
        self.checkpointer().run(&self.stop, self.policy).unwrap();
    }

    pub(super) fn checkpoint(&self) -> i64 {
        self.pipeline.checkpoints.request_checkpoint();
        self.round();
        self.state.durable_zxid().0
    }

    pub(super) fn snapshot(&self) {
        self.pipeline.checkpoints.request_snapshot();
        self.round();
    }

    pub(super) fn has_alarm(&self) -> bool {
        self.pipeline.alarms.is_raised(AlarmKind::FilesLost)
    }

    /// Logs and applies `count` transactions.
    pub(super) fn change(&self, count: usize) {
        change(&self.pipeline, &mut self.writer.borrow_mut(), count);
    }

    /// Returns whether the disk had space for the request.
    pub(super) fn write(&self, op: Write, path: &str, data: &[u8]) -> bool {
        let mut writer = self.writer.borrow_mut();
        self.pipeline.sync.poll_free_space(writer.as_ref().unwrap());
        if self.pipeline.prep.refuses(op, &[], 0) {
            return false;
        }
        submit(&self.pipeline, op, path, data);
        self.pipeline.sync.write_all(&mut writer);
        true
    }

    /// Another thread changes the tree for the duration of `work`.
    pub(super) fn during_writes(&self, work: impl FnOnce()) {
        let pipeline = &*self.pipeline;
        let writer = &mut *self.writer.borrow_mut();
        std::thread::scope(|scope| {
            let (ask, asked) = std::sync::mpsc::sync_channel(0);
            scope.spawn(move || {
                while asked.try_recv() != Err(std::sync::mpsc::TryRecvError::Disconnected) {
                    change(pipeline, writer, 10);
                }
            });
            ask.send(()).unwrap();
            work();
        });
    }
}

fn content(tree: &Tree) -> BTreeMap<String, (String, Option<Vec<u8>>)> {
    let nodes = tree.all().map(|(id, node)| {
        let metadata = format!("{:?} {:?}", node.stat_fields(), tree.acl(node));
        (tree.path_of(id), (metadata, node.data().map(Vec::from)))
    });
    nodes.collect()
}

/// Creates, sets or deletes random znodes.
fn change(pipeline: &Pipeline, log: &mut Option<Log>, count: usize) {
    let mut random = pipeline.tree().applied_zxid().counter();
    for _ in 0..count {
        random = random.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
        let parent = random >> 20 & 15;
        let path = match random >> 12 & 63 {
            0..8 => format!("/{parent}"),
            child => format!("/{parent}/{child}"),
        };
        let op = match random >> 28 {
            0..6 => Write::Create,
            6..13 => Write::SetData,
            _ => Write::Delete,
        };
        submit(pipeline, op, &path, &[random as u8; 100]);
    }
    pipeline.sync.write_all(log);
}

fn submit(pipeline: &Pipeline, op: Write, path: &str, data: &[u8]) {
    let path = Text::from(path);
    let data = Buffer::from(data);
    let version = -1;
    let body = match op {
        Write::Create => {
            let id = Id {
                scheme: Text::from("world"),
                id: Text::from("anyone"),
            };
            let acl = Some(vec![Acl { perms: 15, id }]);
            encoded(&CreateRequest {
                path,
                data,
                acl,
                flags: 0,
            })
        }
        Write::SetData => encoded(&SetDataRequest {
            path,
            data,
            version,
        }),
        _ => encoded(&DeleteRequest { path, version }),
    };
    pipeline.stages().submit_own(SessionId::NONE, op, &body);
}

#[test]
fn checkpoint_during_writes_plus_log_replay_restores_tree() {
    let dir = tempfile::tempdir().unwrap();
    let mut server = Standalone::at(dir.path());
    server.change(2000);
    server.checkpoint();
    for is_whole in [false, true, false] {
        server.during_writes(|| {
            loop {
                if is_whole {
                    server.state.discard().unwrap();
                }
                if server.checkpoint() < server.pipeline.tree().applied_zxid().0 {
                    break;
                }
            }
        });
        server = server.restart();
        assert!(server.state.durable_zxid() >= Zxid(2000) && server.opened.replayed > 0);
    }
}

#[test]
fn released_tree_is_not_written_and_comes_back_whole() {
    for has_state in [true, false] {
        let dir = tempfile::tempdir().unwrap();
        let server = Standalone::at(dir.path());
        server.change(300);
        assert_eq!(server.checkpoint(), 300);
        server.change(300);
        let expected = content(&server.pipeline.tree());

        let in_progress = server.state.begin(Zxid(600), 0).unwrap();
        server.checkpointer().release_tree(Zxid(600));
        assert!(!in_progress.finish().unwrap());
        server.snapshot();
        assert_eq!(server.state.files().newest_snapshot(), Some(Zxid::ZERO));
        assert_eq!(server.checkpoint(), 300);
        {
            let tree = server.pipeline.tree();
            let root_acl = tree.acl(tree.get("/").unwrap());
            assert!(
                !server
                    .pipeline
                    .context
                    .rules
                    .providers
                    .check(root_acl, 1, &[])
            );
        }
        if !has_state {
            fs::remove_dir_all(dir.path().join("ferrokeeper/state/db")).unwrap();
        }
        server.checkpointer().reload_tree(false).unwrap();
        assert_eq!(content(&server.pipeline.tree()), expected);
        assert_eq!(server.checkpoint(), 600);
        assert_eq!(server.restart().state.durable_zxid(), Zxid(600));
    }
}

#[test]
fn installed_tree_gets_a_state_without_the_old_znodes() {
    let dir = tempfile::tempdir().unwrap();
    let server = Standalone::at(dir.path());
    server.change(300);
    server.checkpoint();
    let mut other = Tree::new(true);
    other.restored(Zxid(1000));
    let install = server.state.files().stage(&other).unwrap();
    let mut log = server.writer.take().unwrap();
    server
        .checkpointer()
        .install(other, install, &mut log)
        .unwrap();
    server.round();
    assert!(!server.has_alarm());
    drop(log);
    assert_eq!(server.restart().state.durable_zxid(), Zxid(1000));
}
