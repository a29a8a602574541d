//! Restricts a directory to one process at a time.
//!
//! Uses an advisory lock (flock) on a `LOCK` file that also records the holder's PID. The lock is
//! released when the process exits, so a stale file is harmless. Java takes no lock, and two
//! servers on one directory destroy the data.
//!
//! On a file system without locks, the lock counts as taken while the recorded process has the file
//! open.

use std::fs::{File, TryLockError};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};

use base::atomic_file;
use platform::files::is_unsupported;
use platform::other_processes;

use crate::StorageError;

/// The exclusive lock on one directory, held until this is dropped.
#[derive(Debug)]
pub(crate) struct DirectoryLock {
    pub(crate) dir: PathBuf,
    file: File,
    /// The directory itself is locked too, because an operator may delete the `LOCK` file, thinking
    /// it stale.
    directory: File,
}

impl DirectoryLock {
    /// Locks `dir`, or returns an error that names the holder.
    pub(crate) fn take(dir: &Path) -> Result<Self, StorageError> {
        let path = dir.join("LOCK");
        let failed = |source| StorageError::io("taking the lock", &path, source);
        let mut file = File::options()
            .write(true)
            .create(true)
            .truncate(false)
            .open(&path)
            .map_err(failed)?;
        let directory = File::open(dir).map_err(failed)?;

        let is_taken = !try_lock(&file, dir).map_err(failed)?;
        // Some network file systems cannot lock directories: only `WouldBlock` is an error.
        if is_taken || matches!(directory.try_lock(), Err(TryLockError::WouldBlock)) {
            let holder = match holder(dir) {
                Some(pid) => format!("pid {pid}"),
                None => "pid unknown".to_owned(),
            };
            let dir = dir.to_path_buf();
            return Err(StorageError::InUse { dir, holder });
        }

        // The PID is only a hint, so ignore errors: a full disk must not prevent startup.
        if !atomic_file::is_linked(&path) {
            let _ = file
                .set_len(0)
                .and_then(|()| writeln!(file, "{}", std::process::id()));
        }
        Ok(Self {
            dir: dir.to_path_buf(),
            file,
            directory,
        })
    }
}

/// Gives a directory that is not in use a `LOCK` file of its own, so that a server on a hard-linked
/// copy does not lock the original. If that fails, as on a full disk, the shared file serves.
pub(crate) fn unshare(dir: &Path) {
    let path = dir.join("LOCK");
    if atomic_file::is_linked(&path)
        && let Ok(directory) = File::open(dir)
        && try_lock(&directory, dir).unwrap_or(false)
    {
        let _ = atomic_file::replace(&path, b"");
        let _ = directory.unlock();
    }
}

/// The PID of the last process that locked `dir`. `None` if the holder has not written its PID yet.
pub(crate) fn holder(dir: &Path) -> Option<i32> {
    let file = File::open(dir.join("LOCK")).ok()?;
    io::read_to_string(file.take(64)).ok()?.trim().parse().ok()
}

/// Whether the last process that locked `dir` is another one, and still has the `LOCK` file open.
pub(crate) fn is_holder_running(dir: &Path) -> bool {
    holder(dir).is_some_and(|pid| other_processes::has_open(pid, &dir.join("LOCK")))
}

/// Locks `file`, which is `dir` or its `LOCK`. Returns false if another process uses the directory.
fn try_lock(file: &File, dir: &Path) -> io::Result<bool> {
    match file.try_lock() {
        Ok(()) => Ok(true),
        Err(TryLockError::WouldBlock) => Ok(false),
        Err(TryLockError::Error(e)) if is_unsupported(&e) => Ok(!is_holder_running(dir)),
        Err(TryLockError::Error(e)) => Err(e),
    }
}

impl Drop for DirectoryLock {
    fn drop(&mut self) {
        // Closing the file is not enough: a child process that another thread is spawning briefly
        // holds a copy of the descriptor.
        let _ = self.file.unlock();
        let _ = self.directory.unlock();
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::assert_matches;

    use super::*;

    #[test]
    fn drop_releases_lock_despite_duplicated_descriptor() {
        let dir = tempfile::tempdir().unwrap();
        let lock = DirectoryLock::take(dir.path()).unwrap();
        let copy = lock.file.try_clone().unwrap();
        assert_matches!(
            DirectoryLock::take(dir.path()),
            Err(StorageError::InUse { .. })
        );
        drop(lock);
        DirectoryLock::take(dir.path()).unwrap();
        drop(copy);
    }

    #[test]
    fn lock_survives_deletion_of_lock_file() {
        let dir = tempfile::tempdir().unwrap();
        let lock = DirectoryLock::take(dir.path()).unwrap();
        std::fs::remove_file(dir.path().join("LOCK")).unwrap();
        assert_matches!(
            DirectoryLock::take(dir.path()),
            Err(StorageError::InUse { .. })
        );
        drop(lock);
        DirectoryLock::take(dir.path()).unwrap();
    }
}
