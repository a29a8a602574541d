//! Writes the files of a backup. All writes are durable on return.

use std::fs::{self, File};
use std::io::{BufWriter, Write};
use std::path::{Path, PathBuf};

use base::atomic_file;
use base::ids::Zxid;
use datatree::tree::Tree;

use super::log_file::{put_entry, put_header};
use super::{JavaError, VERSION_DIR, io};
use crate::snapshot::SnapshotWriter;

const PIECE: usize = 1 << 20;

/// Returns the `version-2` directory under `base`, creating it if necessary.
pub fn version_dir(base: &Path) -> Result<PathBuf, JavaError> {
    let dir = base.join(VERSION_DIR);
    if !dir.is_dir() {
        fs::create_dir_all(&dir).map_err(io("creating", &dir))?;
        atomic_file::sync_parent(&dir).map_err(io("syncing", &dir))?;
    }
    Ok(dir)
}

/// Writes the tree as `snapshot.<zxid>`. The tree must not change during the write.
pub fn write_snapshot(data_dir: &Path, tree: &Tree) -> Result<PathBuf, JavaError> {
    let dir = version_dir(data_dir)?;
    let path = dir.join(format!("snapshot.{:x}", tree.applied_zxid()));
    let beside = path.with_extension("tmp");

    let mut file = File::create(&beside).map_err(io("creating", &beside))?;
    SnapshotWriter::write_whole_file(tree, |bytes| file.write_all(bytes))
        .map_err(io("writing", &beside))?;

    // The content is durable before the rename, so a power failure leaves a complete snapshot or
    // none.
    file.sync_all().map_err(io("syncing", &beside))?;
    fs::rename(&beside, &path)
        .and_then(|()| atomic_file::sync_parent(&path))
        .map_err(io("renaming", &beside))?;
    Ok(path)
}

/// Writes one `log.<zxid>`, named after its first transaction.
pub struct LogWriter {
    path: PathBuf,
    file: BufWriter<File>,
}

impl LogWriter {
    pub fn create(log_dir: &Path, first_zxid: Zxid) -> Result<LogWriter, JavaError> {
        let dir = version_dir(log_dir)?;
        let path = dir.join(format!("log.{first_zxid:x}"));
        let file = File::create_new(&path).map_err(io("creating", &path))?;
        let mut file = BufWriter::with_capacity(PIECE, file);

        let mut header = Vec::new();
        put_header(&mut header, None);
        file.write_all(&header).map_err(io("writing", &path))?;
        Ok(LogWriter { path, file })
    }

    /// Appends a transaction in the format of this server's log: header, record, digest.
    pub fn append(&mut self, txn: &[u8]) -> Result<(), JavaError> {
        let mut entry = Vec::new();
        put_entry(&mut entry, txn);
        self.file
            .write_all(&entry)
            .map_err(io("writing", &self.path))
    }

    pub fn finish(self) -> Result<(), JavaError> {
        let path = self.path;
        let file = self.file.into_inner().map_err(|e| e.into_error());
        file.and_then(|file| file.sync_all())
            .and_then(|()| atomic_file::sync_parent(&path))
            .map_err(io("writing", &path))
    }
}
