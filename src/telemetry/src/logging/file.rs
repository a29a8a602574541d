//! A copy of the log in a file. Corresponds to Java's `RollingFileAppender`.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::PathBuf;
use std::sync::OnceLock;

/// A larger file gets the suffix `.1`, and replaces its predecessor.
const FILE_BYTES_MAX: u64 = 64 << 20;

static PATH: OnceLock<PathBuf> = OnceLock::new();

/// Appends all later log lines to this file too.
pub fn copy_to(path: PathBuf) {
    let created = path.parent().map_or(Ok(()), fs::create_dir_all);
    let path = PATH.get_or_init(|| path);
    if let Err(e) = created.and_then(|()| append(b"")) {
        let _ = writeln!(io::stderr(), "cannot log to {}: {e}", path.display());
    }
}

/// Appends to the log file, if there is one, and first rotates a file that is too large. Opens the
/// file for each write, so that logrotate may move the file at any time.
pub(super) fn append(line: &[u8]) -> io::Result<()> {
    let Some(path) = PATH.get() else {
        return Ok(());
    };

    if fs::symlink_metadata(path).is_ok_and(|file| file.len() > FILE_BYTES_MAX) {
        // If the directory is not writable, the file grows.
        let _ = fs::rename(path, path.with_added_extension("1"));
    }

    File::options()
        .append(true)
        .create(true)
        .open(path)?
        .write_all(line)
}
