//! Asks the kernel whether the owner of the data can reach and use the files.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::unistd::{AccessFlags, access};
use storage::java::VERSION_DIR;

use super::User;
use crate::common::progress::note;

/// What a tool does with a server's files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Access {
    Read,
    Write,
}

impl Access {
    /// The first directory or file of a server for which this process lacks permissions.
    pub(super) fn first_denied(self, base: &Path) -> Option<PathBuf> {
        let read = AccessFlags::R_OK;
        let change = match self {
            Access::Read => read,
            Access::Write => read | AccessFlags::W_OK,
        };

        // Only the locks and the marks are always changed in place.
        let needs = [
            (VERSION_DIR, read),
            ("ferrokeeper/log", change),
            ("ferrokeeper/state", change),
            ("ferrokeeper/state/db", read),
            ("ferrokeeper/quarantine", read),
        ];

        needs.into_iter().find_map(|(name, for_files)| {
            let dir = base.join(name);
            let (existing, _) = split_at_missing(&dir);
            if is_denied(existing, change | AccessFlags::X_OK) {
                return Some(existing.to_owned());
            }

            let mut paths = fs::read_dir(dir).ok()?.flatten().map(|entry| entry.path());
            paths.find(|path| path.is_file() && is_denied(path, for_files))
        })
    }
}

/// A path by which `user` reaches `dir`. A container's volume, or a copy in root's home, lies below
/// a directory that only root may enter. So root opens the user's directory for the rest of the
/// process, and the path names that descriptor.
pub(super) fn reachable_path(user: &User, dir: &Path) -> io::Result<PathBuf> {
    let (existing, missing) = split_at_missing(dir);

    // A user's link could lead root into any closed directory.
    let is_users_link = |path: &Path| {
        path.symlink_metadata()
            .is_ok_and(|found| found.is_symlink() && found.uid() != 0)
    };
    let mut ancestors = existing.components().as_path().ancestors();
    if ancestors.any(is_users_link) {
        return Ok(dir.to_owned());
    }

    let mut options = File::options();
    options.read(true).custom_flags(libc::O_DIRECTORY);
    if user.run(|| is_denied(existing, AccessFlags::F_OK))?
        && let Ok(opened) = options.open(existing)
        && may_write(user, &opened.metadata()?)
        && let Some(alias) = platform::files::alias_of(opened)
    {
        note(format!(
            "note: user {} owns the data but cannot reach {}, so messages call that directory {}",
            user.uid,
            existing.display(),
            alias.display()
        ));
        return Ok(alias.join(missing));
    }
    Ok(dir.to_owned())
}

/// Whether a directory is meant for the user's files. Volumes often belong to root, and are open to
/// a group or to all.
fn may_write(user: &User, dir: &fs::Metadata) -> bool {
    const BY_GROUP_OR_OTHERS: u32 = 0o022;
    dir.uid() == user.uid.as_raw() || dir.mode() & BY_GROUP_OR_OTHERS != 0
}

/// Splits a path into the part that exists, and the rest.
pub(super) fn split_at_missing(path: &Path) -> (&Path, &Path) {
    let mut existing = path.ancestors().filter(|dir| dir.exists());
    let split = existing.find_map(|dir| Some((dir, path.strip_prefix(dir).ok()?)));
    split.unwrap_or((Path::new("."), path))
}

fn is_denied(path: &Path, wanted: AccessFlags) -> bool {
    access(path, wanted) == Err(Errno::EACCES)
}
