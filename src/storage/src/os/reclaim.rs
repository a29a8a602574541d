//! Frees the blocks of a deleted file in steps.
//!
//! A file system that is mounted with `discard` tells the disk of all blocks that it frees, and the
//! log's syncs wait meanwhile: about 50 ms for a file of 64 MiB. So a purge keeps a file open when
//! it deletes the file, and then truncates the file a little at a time. A backup must not notice
//! that, so a file with another link or reader is only closed.

use std::fs::File;
use std::io;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::Path;

use platform::files::{are_all_readers_known, is_only_open_here};

use crate::error::{StorageError, warn_or_exit};

/// How many files of one purge are kept open. A usual purge has one snapshot and five logs.
pub(crate) const FILES_MAX: usize = 8;
const STEP_BYTES: u64 = 2 << 20;

/// Opens a file that is about to be deleted, if the file is large, and its file system knows of all
/// readers.
pub(crate) fn open(path: &Path) -> Option<File> {
    let is_large = path.metadata().ok()?.len() > STEP_BYTES;
    if !is_large || !are_all_readers_known(path) {
        return None;
    }

    // Without this flag the call would wait for another process's lease.
    File::options()
        .write(true)
        .custom_flags(libc::O_NONBLOCK)
        .open(path)
        .ok()
}

/// Shrinks and closes a file that was deleted from `path`. `pause` is called before each step, and
/// returns `false` if the rest must be freed at once. An I/O error in the fsync stops the server.
///
/// A file that still has a name, or that is open elsewhere, is only closed.
pub(crate) fn free_in_steps(file: File, path: &Path, pause: impl Fn() -> bool) -> io::Result<()> {
    let metadata = file.metadata()?;
    if metadata.nlink() > 0 || !pause() {
        return Ok(());
    }

    // A power failure must not bring back the name of a truncated file. Unlike a failed fsync, a
    // failed open is harmless.
    let directory = path.with_file_name(".");
    if let Err(e) = File::open(&directory)?.sync_all() {
        warn_or_exit("sync a purge", &StorageError::io("syncing", &directory, e));
        return Ok(());
    }

    let mut len = metadata.len();
    while len > 0 && pause() && is_only_open_here(&file) {
        len = len.saturating_sub(STEP_BYTES);
        file.set_len(len)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::cell::RefCell;
    use std::fs;

    use super::*;

    const BYTES: u64 = 3 * STEP_BYTES;

    /// Deletes a large file after `share` has had its path. Returns the file's different sizes at
    /// the pauses, in steps.
    fn sizes_while_deleted<T>(share: impl FnOnce(&Path) -> T, goes_on: bool) -> Vec<u64> {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("log.1");
        let file = File::create(&path).unwrap();
        file.set_len(BYTES).unwrap();
        let _shared = share(&path);
        fs::remove_file(&path).unwrap();
        // A duplicate is the same open file, and so does not prevent the lease.
        let duplicate = file.try_clone().unwrap();
        let sizes = RefCell::new(Vec::new());
        let record = || {
            let len = duplicate.metadata().unwrap().len();
            sizes.borrow_mut().push(len / STEP_BYTES);
            goes_on
        };
        free_in_steps(file, &path, record).unwrap();
        record();
        let mut sizes = sizes.into_inner();
        sizes.dedup();
        sizes
    }

    #[test]
    fn deleted_file_shrinks_in_steps() {
        let expected: &[u64] = if platform::IS_PORTABLE {
            &[3]
        } else {
            &[3, 2, 1, 0]
        };
        assert_eq!(sizes_while_deleted(|_| (), true), expected);
    }

    #[test]
    fn urgent_purge_only_closes_the_file() {
        assert_eq!(sizes_while_deleted(|_| (), false), [3]);
    }

    #[test]
    fn file_with_another_link_is_not_truncated() {
        let link = |path: &Path| fs::hard_link(path, path.with_file_name("backup")).unwrap();
        assert_eq!(sizes_while_deleted(link, true), [3]);
    }

    #[test]
    fn file_that_a_backup_reads_is_not_truncated() {
        let open = |path: &Path| File::open(path).unwrap();
        assert_eq!(sizes_while_deleted(open, true), [3]);
    }
}
