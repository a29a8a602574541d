//! Helpers for the operating system: files, memory and thread priorities. They know nothing about
//! the data.

pub(crate) mod memory;
pub(crate) mod priority;
pub(crate) mod reclaim;

use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use base::atomic_file;

/// Durably creates a directory and its ancestors.
pub(crate) fn create_dir(dir: &Path) -> io::Result<()> {
    let ancestors = dir.ancestors().filter(|dir| !dir.is_empty());
    let missing = Vec::from_iter(ancestors.take_while(|dir| !dir.is_dir()));
    for dir in missing.into_iter().rev() {
        fs::create_dir_all(dir)?;
        match atomic_file::sync_parent(dir) {
            // The parent of dataDir need not be readable.
            Err(e) if e.kind() == ErrorKind::PermissionDenied => {}
            synced => synced?,
        }
    }
    Ok(())
}

/// Whether a file is known to be missing. Unlike `!path.exists()`, this is false if the file cannot
/// be examined.
pub(crate) fn is_gone(path: &Path) -> bool {
    path.metadata().is_err_and(|e| is_not_found(&e))
}

pub(crate) fn is_not_found(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory)
}

/// Whether a call has failed for lack of descriptors or memory, which says nothing about the file.
pub(crate) fn is_shortage(error: &io::Error) -> bool {
    matches!(
        error.raw_os_error(),
        Some(libc::EMFILE | libc::ENFILE | libc::ENOMEM)
    )
}

/// The sorted entries of a directory, which need not exist.
pub(crate) fn list(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let entries = match fs::read_dir(dir) {
        Err(e) if is_not_found(&e) => return Ok(Vec::new()),
        entries => entries?,
    };

    let mut paths = entries
        .map(|entry| Ok(entry?.path()))
        .collect::<io::Result<Vec<_>>>()?;
    paths.sort();
    Ok(paths)
}

/// Removes a file or a directory tree, which need not exist.
pub(crate) fn remove(path: &Path) -> io::Result<()> {
    let removed = if path.is_dir() {
        fs::remove_dir_all(path)
    } else {
        fs::remove_file(path)
    };
    match removed {
        Err(e) if e.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}
