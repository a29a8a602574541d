//! Helpers for the tests of this crate and of the crates above.

#![allow(clippy::unwrap_used)]

use std::fs;
use std::path::Path;
use std::process::Command;

use base::child_process;
use base::ids::Zxid;

use crate::disk::budget;
use crate::java::{JavaError, VERSION_DIR};
use crate::{CheckpointBatch, Log, StateStore, Storage, StorageConfig, StorageError, Urgency};

const GOLDEN: &str = include_str!("../../../compat-tests/protocol/golden/files.txt");

/// A tmpfs. Only a test that runs [`child_process::in_mount_namespace`] can mount one.
pub struct SmallDisk {
    pub dir: tempfile::TempDir,
}

impl SmallDisk {
    pub fn mount(mib: u32) -> Self {
        assert!(
            child_process::directory().is_some(),
            "not in a mount namespace"
        );
        let dir = tempfile::tempdir().unwrap();
        let mount = Command::new("mount")
            .args(["-t", "tmpfs", "-o", &format!("size={mib}m"), "tmpfs"])
            .arg(dir.path())
            .status();
        assert!(mount.unwrap().success());
        Self { dir }
    }

    /// Fills the disk with a file, and leaves `bytes` free.
    pub fn leave(&self, bytes: u64) {
        let free = budget::free_bytes(self.dir.path()).unwrap();
        let others = vec![0; (free - bytes) as usize];
        fs::write(self.dir.path().join("others"), others).unwrap();
    }

    /// Deletes the filler file.
    pub fn leave_all(&self) {
        fs::remove_file(self.dir.path().join("others")).unwrap();
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // Unmount so that `dir` can be removed. The mount itself would go away with the namespace.
        let _ = Command::new("umount")
            .arg("-l")
            .arg(self.dir.path())
            .status();
    }
}

pub(crate) fn golden(kind: &str) -> Vec<u8> {
    let line = GOLDEN
        .lines()
        .find_map(|line| line.strip_prefix(kind))
        .unwrap();
    let hex = line.trim().as_bytes().chunks(2);
    hex.map(|d| u8::from_str_radix(std::str::from_utf8(d).unwrap(), 16).unwrap())
        .collect()
}

/// A directory with these files in version-2.
pub(crate) fn directory(files: &[(&str, &[u8])]) -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    fs::create_dir(dir.path().join(VERSION_DIR)).unwrap();
    for (name, bytes) in files {
        fs::write(dir.path().join(VERSION_DIR).join(name), bytes).unwrap();
    }
    dir
}

pub(crate) fn log_after(dir: &Path, zxid: Zxid) -> Result<Vec<(Zxid, Vec<u8>)>, JavaError> {
    let mut files = StorageConfig::new(dir).logs_after(zxid)?;
    let mut txns = Vec::new();
    while let Some(txn) = files.next()? {
        txns.push(txn);
    }
    Ok(txns)
}

/// The golden log's transactions.
pub fn golden_txns() -> Vec<(Zxid, Vec<u8>)> {
    let dir = directory(&[("log.500000001", &golden("log "))]);
    log_after(dir.path(), Zxid(0x5_0000_0000)).unwrap()
}

impl Storage {
    pub fn split(self) -> (Log, StateStore) {
        (self.log, self.state)
    }
}

impl StateStore {
    /// Writes a checkpoint that consists of a single batch. Returns `false` if the tree was
    /// replaced since startup.
    pub fn write(&self, batch: CheckpointBatch) -> Result<bool, StorageError> {
        self.write_after(0, batch)
    }

    /// As `write`, for a tree that this many snapshot installs have preceded.
    pub(crate) fn write_after(
        &self,
        installs: u64,
        mut batch: CheckpointBatch,
    ) -> Result<bool, StorageError> {
        let mut checkpoint = self.begin(batch.zxid(), installs)?;
        checkpoint.put(&mut batch, || Urgency::Urgent)?;
        checkpoint.finish()
    }
}
