//! The guard: a file that keeps a Java server from starting on a `version-2` without data.
//!
//! Java starts with an empty tree if there is no snapshot, but exits if there are snapshots and none can be loaded. The
//! guard is such a snapshot. Its only znode has no parent, and Java logs the znode's path, which is our advice. Beside a
//! real snapshot the guard has no effect.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use base::atomic_file;

use super::{EPOCH_FILES, JavaError, VERSION_DIR, files, io, numbered, version_dir};

pub(super) const NAME: &str = "snapshot.7fffffffffffffff";
const ADVICE: &str = "/ferrokeeper/ has the data, because Ferrokeeper is running, has not stopped cleanly, or has \
    finished the migration. DO NOT DELETE THIS FILE. Stop Ferrokeeper, and run `ferrokeeper export zoo.cfg`";

fn path(data_dir: &Path) -> PathBuf {
    data_dir.join(VERSION_DIR).join(NAME)
}

pub fn exists(data_dir: &Path) -> bool {
    path(data_dir).exists()
}

/// Durable on return. Needs no disk space if the guard exists.
pub fn create(data_dir: &Path) -> Result<(), JavaError> {
    const STAT_BYTES: usize = 60;
    if exists(data_dir) {
        return Ok(());
    }
    let string = |text: &str| [&(text.len() as u32).to_be_bytes(), text.as_bytes()].concat();
    let content: [&[u8]; 8] = [
        b"ZKSN\0\0\0\x02",
        &[0xff; 8], // The database id.
        &[0; 8],    // No sessions and no ACLs.
        &string(ADVICE),
        &string(""),
        &[0xff; 8], // The open ACL.
        &[0; STAT_BYTES],
        &string("/"), // Java skips a snapshot that ends otherwise.
    ];
    let path = version_dir(data_dir)?.join(NAME);
    atomic_file::replace(&path, &content.concat()).map_err(io("writing", &path))
}

pub fn remove(data_dir: &Path) -> Result<(), JavaError> {
    atomic_file::remove(&path(data_dir)).map_err(io("removing", &path(data_dir)))
}

/// Durably replaces Java's files with the guard. They move to the directory `keep_in` beside `version-2`, or are deleted.
/// The snapshots go first, and the newest of them last, so at every step Java has all of its data or does not start.
pub fn replace_files(dirs: [&Path; 2], keep_in: Option<&str>) -> Result<(), JavaError> {
    create(dirs[0])?;
    for base in dirs {
        let dir = version_dir(base)?;
        let snapshots = numbered(&dir, "snapshot")?
            .into_iter()
            .map(|(_, path)| path);
        let others = files(base).into_iter().map(|name| base.join(name));
        let all = snapshots
            .chain(others)
            .chain(EPOCH_FILES.map(|name| dir.join(name)));
        for file in all.filter(|file| file.exists()) {
            let removed = match keep_in {
                None => atomic_file::remove(&file),
                Some(name) => move_into(&file, &base.join(name)).or_else(|e| match e.kind() {
                    ErrorKind::CrossesDevices => move_into(&file, &dir.join(name)),
                    _ => Err(e),
                }),
            };
            removed.map_err(io("moving away", &file))?;
        }
    }
    Ok(())
}

fn move_into(file: &Path, dir: &Path) -> io::Result<()> {
    let target = dir.join(file.file_name().unwrap_or_default());
    fs::create_dir_all(dir)?;
    fs::rename(file, &target)?;
    [dir, &target, file]
        .into_iter()
        .try_for_each(atomic_file::sync_parent)
}
