//! `--rotate`: sets a backup aside when the server's history no longer continues it, and keeps
//! reporting that until the operator has looked.
//!
//! The history changes in a planned restore, and also when an ensemble has lost its data. The
//! command cannot tell which, and a warning in one night's log is easily missed. So the old backup
//! gets a marker, a file that the operator deletes, and each run reports the markers that it
//! finds.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use base::atomic_file;
use base::time::WallTime;

use crate::common::error::{Result, in_file};
use crate::common::progress::note;

/// The backup job also writes this file, when it begins a new prefix in a bucket that has others.
const MARKER: &str = "HISTORY_CHANGED";

/// Renames the backup in `dir`, so that a new one can start there. `why` says where the histories
/// differ.
pub(super) fn rotate(dir: &Path, why: &str) -> Result<()> {
    // The marker comes first and moves with the directory, so that no crash can lose it.
    let text = format!(
        "{}: the server has another history: {why}\n",
        WallTime::now()
    );
    let marked = atomic_file::replace(&dir.join(MARKER), text.as_bytes());
    let renamed = marked.and_then(|()| rename_to_next_number(dir));
    let renamed = renamed.map_err(|error| {
        format!(
            "{why}, and {} cannot be renamed: {error}. Use another directory",
            dir.display()
        )
    })?;

    note(format!(
        "warning: this server has another history, because {why}. The old backup is now {old}, and a new one begins. \
         Unless you have just restored or recovered the ensemble, it may have lost its data: compare its tree with \
         `ferrokeeper tree dump / --from {old}`",
        old = renamed.display()
    ));
    Ok(())
}

/// Returns the markers in `dir` and in the backups that were renamed from it. Also renews their
/// modification times, so that a job that deletes old files does not clear them.
pub(super) fn renew_markers(dir: &Path) -> Result<Vec<PathBuf>> {
    let dir = dir.canonicalize().map_err(in_file(dir))?;
    let renamed = match renamed_backups(&dir) {
        // No run could have renamed the directory then.
        Err(e) if e.kind() == io::ErrorKind::PermissionDenied => Vec::new(),
        renamed => renamed.map_err(in_file(&dir.join("..")))?,
    };

    let dirs = renamed.into_iter().map(|(_, path)| path).chain([dir]);
    let markers = dirs.map(|dir| dir.join(MARKER));
    let markers = Vec::from_iter(markers.filter(|marker| marker.is_file()));
    for marker in &markers {
        // The marker may be another user's, and counts all the same.
        let _ = File::open(marker).and_then(|file| file.set_modified(SystemTime::now()));
    }
    Ok(markers)
}

/// Renames `DIR` to `DIR.N`, with a higher number than any beside it, and creates `DIR` again, to
/// which a link may point.
fn rename_to_next_number(dir: &Path) -> io::Result<PathBuf> {
    let dir = dir.canonicalize()?;
    let highest = renamed_backups(&dir)?.pop().map_or(0, |(number, _)| number);

    let renamed = dir.with_added_extension((u64::from(highest) + 1).to_string());
    fs::rename(&dir, &renamed)?;
    fs::DirBuilder::new().mode(0o700).create(&dir)?;
    atomic_file::sync_parent(&dir)?;
    Ok(renamed)
}

/// Each `DIR.N` beside the canonical path `dir` with its number, in ascending order.
fn renamed_backups(dir: &Path) -> io::Result<Vec<(u32, PathBuf)>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir.parent().unwrap_or(dir))? {
        let path = entry?.path();
        let number = path.extension().and_then(|n| n.to_str()?.parse().ok());
        if let Some(number) = number
            && path.file_stem() == dir.file_name()
        {
            found.push((number, path));
        }
    }
    found.sort_unstable();
    Ok(found)
}
