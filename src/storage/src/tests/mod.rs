//! Test helpers. Each transaction creates one znode, so a tree shows which transactions it
//! reflects.

#![allow(clippy::unwrap_used)]

mod crash;
mod damage;
mod directories;
mod files;
mod full_disk;
mod install;
mod links;
mod log;
mod repair;
mod rollback;
mod salvage;
mod state;
#[cfg(all(target_os = "linux", target_arch = "x86_64"))]
mod steps;
mod stop_mark;

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::Path;

use base::ids::Epoch;
use datatree::auth::AclEntry;
use datatree::ops::{self, Unwatched};
use datatree::tree::acl::to_wire;
use proto::OpCode;
use proto::additions::identity::MemberRecord;
use proto::txn::{CreateTxn, TxnHeader};

use super::*;
use crate::disk::layout::{self, Layout};
use crate::java::log_file::{LogEntry, LogFile};
use crate::quarantine::Reason;
use crate::snapshot::SnapshotWriter;
use crate::view::View;

/// The zxids before the first transactions of three epochs.
pub(crate) const E1: i64 = 1 << 32;
pub(crate) const E2: i64 = 2 << 32;
const E3: i64 = 3 << 32;

/// The directories of one server.
pub(crate) struct Server {
    pub config: StorageConfig,
    root: tempfile::TempDir,
}

impl Server {
    /// A standalone server with one directory. If possible the files are in memory, where a sync
    /// costs nothing.
    pub(crate) fn new() -> Server {
        let memory = Path::new("/dev/shm");
        let root = match disk_space(memory) {
            Some((left, _)) if left >= 4 << 30 => tempfile::tempdir_in(memory).unwrap(),
            _ => tempfile::tempdir().unwrap(),
        };
        Server {
            config: StorageConfig::new(root.path().join("data")),
            root,
        }
    }

    fn with_log_dir() -> Server {
        let mut server = Server::new();
        server.config.data_log_dir = server.root.path().join("log");
        server
    }

    /// A stopped server with one log file for each list.
    fn with_logs(files: &[&[i64]]) -> Server {
        let server = Server::new();
        for file in files {
            server.open().append(file.iter().copied());
        }
        server
    }

    pub(crate) fn open(&self) -> Storage {
        open(&self.config).unwrap().0
    }

    /// Starts and stops the server, which must find no rollback. Returns what the tree reflects,
    /// which must be the same without the directory `ferrokeeper`, if Java could start from the
    /// files.
    #[track_caller]
    pub(crate) fn history(&self) -> Vec<i64> {
        let from_version_2 = self.history_of_version_2();
        let (storage, tree) = open(&self.config).unwrap();
        assert_eq!(storage.opened.rolled_back_from, None);
        if storage
            .files
            .verify(storage.log.last_zxid(), || true)
            .unwrap()
            && self.config.replay == Replay::All
        {
            assert_eq!(from_version_2.unwrap(), history(&tree));
        }
        history(&tree)
    }

    fn history_of_version_2(&self) -> Result<Vec<i64>, StorageError> {
        let mut copy = Server::new();
        copy.config.trusts_missing_snapshot = self.config.trusts_missing_snapshot;
        let Layout { data, log } = Layout::of(&self.config);
        for dir in [data.files, log.files] {
            copy_dir(&dir, &copy.file(""));
        }
        open(&copy.config).map(|(_, tree)| history(&tree))
    }

    #[track_caller]
    fn refusal(&self) -> StorageError {
        open(&self.config)
            .map(|(storage, _)| storage.opened)
            .unwrap_err()
    }

    /// A start must report damage with these words, and change no data.
    #[track_caller]
    pub(crate) fn assert_damaged(&self, words: &str) {
        let before = self.contents();
        let error = self.refusal();
        assert!(
            error.damage().is_some_and(|why| why.contains(words)),
            "{error}"
        );
        assert!(
            self.contents() == before,
            "a refused start has changed files"
        );
    }

    /// A file in `version-2`.
    pub(crate) fn file(&self, name: &str) -> PathBuf {
        let Layout { data, log } = Layout::of(&self.config);
        let dir = if name.starts_with("log.") { log } else { data };
        dir.files.join(name)
    }

    /// A file in the directory `ferrokeeper` of dataDir.
    fn own(&self, name: &str) -> PathBuf {
        self.config.data_dir.join("ferrokeeper").join(name)
    }

    /// The logs and snapshots in dataDir.
    fn listing(&self) -> String {
        java::files(&self.config.data_dir)
            .join(" ")
            .replace("version-2/", "")
    }

    fn state_file(&self, part: &str) -> PathBuf {
        let mut files = walk(&self.own("state/db")).into_iter();
        files
            .find(|path| path.file_name().unwrap().to_str().unwrap().contains(part))
            .unwrap()
    }

    /// All files but the locks.
    fn contents(&self) -> BTreeMap<PathBuf, Vec<u8>> {
        let files = walk(self.root.path())
            .into_iter()
            .filter(|path| !path.ends_with("LOCK"));
        files
            .map(|path| (path.clone(), fs::read(path).unwrap()))
            .collect()
    }

    /// What can be read from a copy in the quarantine.
    fn quarantined(&self, name: &str) -> Vec<i64> {
        salvaged(&StorageConfig {
            data_log_dir: quarantine::dir(&self.config.data_log_dir).join(name),
            ..StorageConfig::new(quarantine::dir(&self.config.data_dir).join(name))
        })
    }
}

/// The steps of the pipeline.
impl Storage {
    /// Appends one group.
    fn append(&mut self, zxids: impl IntoIterator<Item = i64>) {
        self.append_sized(zxids, 10).unwrap();
    }

    fn append_sized(
        &mut self,
        zxids: impl IntoIterator<Item = i64>,
        bytes: usize,
    ) -> Result<Duration, StorageError> {
        let mut group = Vec::new();
        let mut last = 0;
        for zxid in zxids {
            group::push(&mut group, &txn(zxid, bytes));
            last = zxid;
        }
        self.log.append(Zxid(last), &group)
    }

    fn read_from(&self, zxid: i64) -> Result<Vec<i64>, StorageError> {
        drain(self.log.handle().read_from(Zxid(zxid)))
    }

    fn tree_at(&self, zxid: i64) -> Tree {
        tree_at(&self.files.0.config, Zxid(zxid)).unwrap()
    }

    /// Only before the first install.
    fn checkpoint(&self, zxid: i64) {
        assert!(self.state.write(batch_of(&self.tree_at(zxid))).unwrap());
    }

    fn staged(&self, tree: &Tree) -> StagedSnapshot {
        let mut staged = self.files.begin_snapshot(Urgency::Background).unwrap();
        SnapshotWriter::write_whole_file(tree, |bytes| staged.write(bytes)).unwrap();
        staged
    }

    /// Adds a snapshot that was begun at one zxid, and shows all changes up to another.
    fn snapshot(&self, begun: i64, ended: i64) {
        let staged = self.staged(&self.tree_at(ended));
        self.files
            .add_snapshot(staged, Zxid(begun), self.generation())
            .unwrap();
    }

    fn purge(&self, oldest_kept: i64) {
        self.files
            .purge(Zxid(oldest_kept), self.generation(), || true)
            .unwrap();
    }

    fn install(&mut self, zxids: impl IntoIterator<Item = i64>) {
        let install = self.files.stage(&tree_of(zxids)).unwrap();
        install.replace_damaged(&mut self.epochs).unwrap();
        install.switch(&mut self.log, &self.state).unwrap();
    }

    fn join_epoch(&mut self, epoch: i64) {
        self.epochs.set_accepted(Epoch(epoch)).unwrap();
        self.epochs.set_current(Epoch(epoch)).unwrap();
        let record = MemberRecord::decode("identity=ab\nconfirmed=true\nhad-data=1,2\n");
        self.epochs.set_record(record.unwrap()).unwrap();
    }

    fn generation(&self) -> u64 {
        self.log.handle().generation()
    }
}

/// Creates a znode with this much data. The time equals the zxid.
pub(crate) fn txn(zxid: i64, bytes: usize) -> Vec<u8> {
    let header = TxnHeader {
        client_id: SessionId(1),
        cxid: 1,
        zxid: Zxid(zxid),
        time: zxid,
        op: OpCode::CREATE,
    };
    let path = format!("/n{zxid:x}");
    let data = vec![7; bytes];
    let anyone = AclEntry::world(31);
    let record = CreateTxn {
        path: path.as_str().into(),
        data: data[..].into(),
        acl: Some(vec![to_wire(&anyone)]),
        ephemeral: false,
        parent_c_version: -1,
    };
    jute::to_vec(&(header, record)).unwrap()
}

pub(crate) fn tree_of(zxids: impl IntoIterator<Item = i64>) -> Tree {
    let mut tree = Tree::new(false);
    for zxid in zxids {
        ops::apply(&mut tree, &txn(zxid, 10), &mut Unwatched).unwrap();
    }
    tree
}

/// The transactions that a tree reflects.
fn history(tree: &Tree) -> Vec<i64> {
    let created = tree.all().map(|(_, node)| node.stat_fields().czxid.0);
    let mut zxids = Vec::from_iter(created.filter(|zxid| *zxid > 0));
    zxids.sort_unstable();
    zxids
}

fn batch_of(tree: &Tree) -> CheckpointBatch {
    let mut batch = CheckpointBatch::new(tree.applied_zxid());
    for (id, list) in tree.acl_lists() {
        batch.put_acl(
            id,
            &jute::to_vec(&Vec::from_iter(list.iter().map(to_wire))).unwrap(),
        );
    }
    for (id, node) in tree.all() {
        batch.put_node(&tree.path_of(id), &StoredNode::of(node));
    }
    batch
}

fn drain(mut reader: LogReader<'_>) -> Result<Vec<i64>, StorageError> {
    let mut zxids = Vec::new();
    while let Some((zxid, txn)) = reader.next()? {
        assert_eq!(group::zxid_of(txn), Some(zxid));
        zxids.push(zxid.0);
    }
    Ok(zxids)
}

fn viewed(view: &View) -> Vec<i64> {
    let mut tree = view.tree().unwrap();
    replay(&mut tree, &view.log, Zxid(i64::MAX)).unwrap();
    assert_eq!(tree.applied_zxid(), view.log.last_zxid());
    history(&tree)
}

fn salvaged(config: &StorageConfig) -> Vec<i64> {
    viewed(&View::salvage(config).unwrap())
}

pub(crate) fn entry(log: &Path, zxid: i64) -> LogEntry {
    let mut file = LogFile::open(log, 1 << 20).unwrap();
    std::iter::from_fn(|| file.next().unwrap())
        .find(|entry| entry.zxid.0 == zxid)
        .unwrap()
}

/// All files below a directory.
fn walk(dir: &Path) -> Vec<PathBuf> {
    let paths = os::list(dir).unwrap().into_iter();
    paths
        .flat_map(|path| {
            if path.is_dir() {
                walk(&path)
            } else {
                vec![path]
            }
        })
        .collect()
}

fn copy_dir(from: &Path, to: &Path) {
    for file in walk(from) {
        let target = to.join(file.strip_prefix(from).unwrap());
        fs::create_dir_all(target.parent().unwrap()).unwrap();
        fs::copy(file, target).unwrap();
    }
}

#[track_caller]
pub(crate) fn delete(path: &Path) {
    assert!(path.exists(), "{}", path.display());
    os::remove(path).unwrap();
}

pub(crate) fn overwrite(path: &Path, offset: u64, bytes: &[u8]) {
    File::options()
        .write(true)
        .open(path)
        .unwrap()
        .write_all_at(bytes, offset)
        .unwrap();
}

pub(crate) fn shorten(path: &Path, len: u64) {
    File::options()
        .write(true)
        .open(path)
        .unwrap()
        .set_len(len)
        .unwrap();
}

pub(crate) fn flip(path: &Path, offset: u64) {
    overwrite(
        path,
        offset,
        &[fs::read(path).unwrap()[offset as usize] ^ 0x10],
    );
}

fn flip_entry(log: &Path, zxid: i64) {
    flip(log, entry(log, zxid).offset + 20);
}
