//! Stages snapshots and logs in a directory of their own, and moves them into place once all are
//! complete. So a tool that fails or is killed leaves no partial file for a server to read.

use std::fs;
use std::path::{Path, PathBuf};

use base::atomic_file;
use storage::java;

use crate::common::error::{Result, in_file};

pub(crate) const STAGING: &str = "incoming";

/// The staging directory. Removed on drop, so that a failed run does not waste space.
pub(crate) struct Staging(PathBuf);

impl Staging {
    /// Clears the leftovers of a killed run in `dir`. The staging directory is inside `version-2`,
    /// which may be a separate file system and, in a backup, is closed to other users.
    pub(crate) fn begin(dir: &Path) -> Result<Staging> {
        let staging = java::version_dir(dir)?.join(STAGING);
        clear(&staging)?;
        Ok(Staging(staging))
    }

    pub(crate) fn dir(&self) -> &Path {
        &self.0
    }

    /// Durably moves the files to `dir/version-2`. The log moves before the snapshot, because Java
    /// does not start from a log alone.
    pub(crate) fn move_to(self, dir: &Path) -> Result<()> {
        let mut names = java::files(&self.0);
        names.sort_unstable();
        names.iter().try_for_each(|name| self.move_file(name, dir))
    }

    fn move_file(&self, name: &str, dir: &Path) -> Result<()> {
        let staged = self.0.join(name);
        let place = dir.join(name);
        fs::rename(staged, &place)
            .and_then(|()| atomic_file::sync_parent(&place))
            .map_err(in_file(&place))
    }
}

impl Drop for Staging {
    fn drop(&mut self) {
        // If this fails, the next run cleans up.
        let _ = clear(&self.0);
    }
}

fn clear(staging: &Path) -> Result<()> {
    match fs::remove_dir_all(staging) {
        Err(e) if e.kind() != std::io::ErrorKind::NotFound => Err(in_file(staging)(e)),
        _ => Ok(()),
    }
}
