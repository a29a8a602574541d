//! The guard: two false snapshots with the highest zxids, which keep a Java server from starting on `version-2`.
//!
//! Without a snapshot Java starts with an empty tree. Otherwise Java tries the newest one first, logs an `IOException`
//! and goes on to the next, but exits at any other exception. The first file has a znode without a parent, whose path is
//! our advice. The second has a null ACL, so Java exits even where an incremental copy has kept older snapshots.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use base::atomic_file;

use super::{EPOCH_FILES, JavaError, VERSION_DIR, files, io, version_dir};

pub(super) const PREFIX: &str = "snapshot.7ffffffffffffff";
const ADVICE: &str = "/ferrokeeper/ has the data, because Ferrokeeper is running, has not stopped cleanly, or has \
    finished the migration. DO NOT DELETE THIS FILE. Stop Ferrokeeper, and run `ferrokeeper export zoo.cfg`";

pub(super) fn names() -> [String; 2] {
    ['f', 'e'].map(|digit| format!("{VERSION_DIR}/{PREFIX}{digit}"))
}

fn paths(data_dir: &Path) -> [PathBuf; 2] {
    names().map(|name| data_dir.join(name))
}

pub fn exists(data_dir: &Path) -> bool {
    paths(data_dir).iter().any(|path| path.exists())
}

/// Durable on return. Needs no disk space if the guard exists.
pub fn create(data_dir: &Path) -> Result<(), JavaError> {
    /// The magic, the version, the database id, and no sessions.
    const HEADER: &[u8] = b"ZKSN\0\0\0\x02\0\0\0\0\0\0\0\0\0\0\0\0";
    const STAT: &[u8] = &[0; 60];
    let int = i32::to_be_bytes;
    let string = |text: &str| [&int(text.len() as i32), text.as_bytes()].concat();
    let (open_acl, end) = ((-1_i64).to_be_bytes(), string("/"));
    let znode = [&string(ADVICE)[..], &string(""), &open_acl, STAT].concat();
    let advice = [HEADER, &int(0), &znode, &end].concat();
    let null_acl = [HEADER, &int(1), &open_acl, &int(-1), &end].concat();
    version_dir(data_dir)?;
    for (path, content) in paths(data_dir).iter().zip([advice, null_acl]) {
        if !path.exists() {
            atomic_file::replace(path, &content).map_err(io("writing", path))?;
        }
    }
    Ok(())
}

pub fn remove(data_dir: &Path) -> Result<(), JavaError> {
    let remove = |path: &PathBuf| atomic_file::remove(path).map_err(io("removing", path));
    paths(data_dir).iter().rev().try_for_each(remove)
}

/// Durably replaces Java's files with the guard. They move to the directory `keep_in` beside `version-2`, or are deleted.
pub fn replace_files(dirs: [&Path; 2], keep_in: Option<&str>) -> Result<(), JavaError> {
    create(dirs[0])?;
    for base in dirs {
        let dir = version_dir(base)?;
        let data = files(base).into_iter().map(|name| base.join(name));
        let all = data.chain(EPOCH_FILES.map(|name| dir.join(name)));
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
