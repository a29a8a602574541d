//! Finds out at startup what the file systems of dataDir and dataLogDir cannot do.
//!
//! Java needs no hard links, no fsync of a directory and no locks, so it runs on shared folders,
//! simple FUSE mounts and NFS without a lock service. Our own calls ignore "not supported" where it
//! occurs. RocksDB's calls do not, and its errors carry no code, so the state must know in advance.

use std::collections::BTreeSet;
use std::fs::{self, File, TryLockError};
use std::io::{self, ErrorKind};
use std::path::Path;

use nix::fcntl::{FcntlArg, fcntl};
use nix::libc;
use platform::files::is_unsupported;

use super::layout::Layout;
use crate::StorageError;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Feature {
    HardLinks,
    DirectorySync,
    /// `flock`, which keeps a second server out.
    FileLocks,
    /// The locks of `fcntl`, which RocksDB takes.
    RecordLocks,
}

/// What the file system of the state supports.
#[derive(Debug)]
pub(crate) struct FileSystem {
    missing: BTreeSet<Feature>,
}

impl FileSystem {
    /// Probes both directories, which the caller has claimed, and logs one warning if anything is
    /// weaker there.
    pub(crate) fn probe(layout: &Layout) -> Result<FileSystem, StorageError> {
        let probe =
            |dir| missing_in(dir).map_err(|e| StorageError::io("probing the file system", dir, e));
        let of_state = FileSystem {
            missing: probe(&layout.data.own)?,
        };
        let missing = &of_state.missing | &probe(&layout.log.own)?;

        let mut effects = Vec::from_iter(missing.into_iter().map(Feature::without));
        if !of_state.can_run_rocksdb() {
            effects.push(
                "RocksDB cannot run there, so a start takes longer, and backups must be made from the files",
            );
        }
        if !effects.is_empty() {
            tracing::warn!(
                "the file system of dataDir or dataLogDir is limited: {}. See `ferrokeeper help requirements`",
                effects.join("; ")
            );
        }

        Ok(of_state)
    }

    pub(crate) fn has_hard_links(&self) -> bool {
        !self.missing.contains(&Feature::HardLinks)
    }

    pub(crate) fn can_run_rocksdb(&self) -> bool {
        !self.missing.contains(&Feature::DirectorySync)
            && !self.missing.contains(&Feature::RecordLocks)
    }
}

impl Feature {
    /// What the operator is told if the feature is missing.
    fn without(self) -> &'static str {
        match self {
            Self::HardLinks => "no hard links, so files are copied instead",
            Self::DirectorySync => {
                "no fsync of directories, so a power failure may lose new files, as with ZooKeeper"
            }
            Self::FileLocks => {
                "no flock, so a server or tool in another container or on another machine is not kept out"
            }
            Self::RecordLocks => "no fcntl locks",
        }
    }
}

/// Tries each feature on `dir` or on its file `LOCK`. Other errors, such as a full disk or a lock
/// that is taken, say nothing against a feature.
fn missing_in(dir: &Path) -> io::Result<BTreeSet<Feature>> {
    let mut missing = BTreeSet::new();
    match File::open(dir)?.sync_all() {
        Err(e) if is_unsupported(&e) => missing.extend([Feature::DirectorySync]),
        Err(e) if e.raw_os_error() == Some(libc::EIO) => return Err(e),
        _ => {}
    }

    let path = dir.join("LOCK");
    let file = File::options().write(true).open(&path)?;
    if matches!(file.try_lock(), Err(TryLockError::Error(e)) if is_unsupported(&e)) {
        missing.insert(Feature::FileLocks);
    }
    if try_record_lock(file).is_err_and(|e| is_unsupported(&e)) {
        missing.insert(Feature::RecordLocks);
    }

    // Linux reports EPERM if a file system has no links.
    if try_link(&path).is_err_and(|e| is_unsupported(&e) || e.kind() == ErrorKind::PermissionDenied)
    {
        missing.insert(Feature::HardLinks);
    }

    Ok(missing)
}

/// Takes a lock as RocksDB does, and releases it by closing the file.
fn try_record_lock(file: File) -> io::Result<()> {
    let whole_file = libc::flock {
        l_type: libc::F_WRLCK as _,
        l_whence: libc::SEEK_SET as _,
        l_start: 0,
        l_len: 0,
        l_pid: 0,
    };
    fcntl(&file, FcntlArg::F_SETLK(&whole_file))?;
    Ok(())
}

fn try_link(path: &Path) -> io::Result<()> {
    // After a crash, the next start removes this name with the staged files.
    let link = path.with_file_name("next-link.tmp");
    fs::hard_link(path, &link)?;
    fs::remove_file(link)
}
