//! Changes the owner of new files to the server's user. Operators run the tools as root but the server as another user,
//! which could not write to root's files.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, lchown};
use std::path::{Path, PathBuf};

use config::Config;
use storage::java::VERSION_DIR;

/// Guards for all directories in which a server keeps data.
pub(super) fn chown_guards(config: &Config) -> Vec<ChownGuard> {
    [&config.data_dir, &config.data_log_dir]
        .into_iter()
        .flat_map(|dir| [dir.join("ferrokeeper"), dir.join(VERSION_DIR)])
        .filter_map(|place| ChownGuard::of(&place))
        .collect()
}

/// On drop, chowns the root-owned files under `place` to the owner of the parent directory.
pub(super) struct ChownGuard {
    place: PathBuf,
    uid: u32,
    gid: u32,
}

impl ChownGuard {
    /// `place` may already exist. Returns `None` if no chown is needed.
    pub(crate) fn of(place: &Path) -> Option<ChownGuard> {
        let is_root = nix::unistd::geteuid().is_root();
        let (place, around) = first_missing(place)?;
        (is_root && around.uid() != 0).then(|| ChownGuard {
            place: place.to_owned(),
            uid: around.uid(),
            gid: around.gid(),
        })
    }

    /// Chowns recursively. The new owner could swap directories concurrently, so each directory is opened once and its
    /// entries are accessed through the descriptor.
    fn give(&self, path: &Path) -> io::Result<()> {
        let found = fs::symlink_metadata(path)?;
        if found.is_dir() {
            let flags = libc::O_NOFOLLOW | libc::O_DIRECTORY;
            let dir: File = OpenOptions::new()
                .read(true)
                .custom_flags(flags)
                .open(path)?;
            let inside = PathBuf::from(format!("/proc/self/fd/{}", dir.as_raw_fd()));
            for entry in fs::read_dir(&inside)? {
                self.give(&inside.join(entry?.file_name()))?;
            }
            if dir.metadata()?.uid() == 0 {
                std::os::unix::fs::fchown(&dir, Some(self.uid), Some(self.gid))?;
            }
        } else if found.uid() == 0 && found.nlink() == 1 {
            lchown(path, Some(self.uid), Some(self.gid))?;
        }
        Ok(())
    }
}

/// The topmost missing ancestor of `place` (or `place` itself, if its parent exists), and the metadata of the directory
/// that contains it.
fn first_missing(mut place: &Path) -> Option<(&Path, fs::Metadata)> {
    loop {
        let parent = place.parent()?;
        let above = if parent.as_os_str().is_empty() {
            Path::new(".")
        } else {
            parent
        };
        match fs::metadata(above) {
            Ok(found) => return Some((place, found)),
            Err(_) => place = parent,
        }
    }
}

impl Drop for ChownGuard {
    fn drop(&mut self) {
        match self.give(&self.place) {
            Err(e) if e.kind() != io::ErrorKind::NotFound => {
                let place = self.place.display();
                let uid = self.uid;
                tracing::warn!("cannot change the owner of {place} from root to user {uid}: {e}");
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn relative_path_resolves_against_current_directory() {
        let place = |path| first_missing(Path::new(path)).map(|(place, _)| place);
        assert_eq!(place("none/here/file"), Some(Path::new("none")));
        assert_eq!(place("none"), Some(Path::new("none")));
        assert_eq!(place("/none/here"), Some(Path::new("/none")));
    }
}
