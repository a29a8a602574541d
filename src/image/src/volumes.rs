//! Looks at the volumes for `directories`, and gives them to the server's user.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, bail};
use nix::unistd::{Gid, Uid, setgid, setuid};
use platform::users::set_groups;
use storage::Contents;
use storage::java::VERSION_DIR;

use crate::directories::{DATA_DIRS, DirState, LOG_DIRS, RequestedDirs, Volumes};
use crate::log;
use crate::mounts::Mounts;

pub(crate) fn inspect(mounts: &Mounts, request: &RequestedDirs) -> Volumes {
    let requested = match request.clone() {
        RequestedDirs::ZooCfg { data, log } => [Some(data), Some(log)],
        RequestedDirs::Variables { data, log } => [data, log],
    };
    let versioned = in_versioned_homes("data");
    let known = DATA_DIRS.iter().chain(&LOG_DIRS).map(PathBuf::from);
    let all = known
        .chain(versioned.clone())
        .chain(requested.into_iter().flatten());

    Volumes {
        mounts: mounts.clone(),
        states: all
            .filter_map(|dir| state_of(&dir).map(|found| (dir, found)))
            .collect(),
        versioned,
    }
}

fn state_of(dir: &Path) -> Option<DirState> {
    // A directory that is yet to be created is judged by the files that would be beside it.
    let nearest = dir.ancestors().find(|above| above.exists())?;
    let metadata = nearest.metadata().ok()?;
    Some(DirState {
        identity: (metadata.dev(), metadata.ino()),
        contents: Contents::of(dir),
        has_other_files: entries(nearest).iter().any(|path| is_other_file(path)),
    })
}

fn is_other_file(path: &Path) -> bool {
    let name = file_name(path);
    let is_usual =
        name.starts_with('.') || ["myid", "lost+found", "ferrokeeper", VERSION_DIR].contains(&name);
    !is_usual && (path.is_file() || !entries(path).is_empty())
}

/// The directories `/opt/zookeeper-3*/NAME`, which exist only if a volume of
/// `wurstmeister/zookeeper` is mounted.
pub(crate) fn in_versioned_homes(name: &str) -> Vec<PathBuf> {
    let homes = entries(Path::new("/opt"))
        .into_iter()
        .filter(|home| file_name(home).starts_with("zookeeper-3"));
    homes
        .map(|home| home.join(name))
        .filter(|dir| dir.is_dir())
        .collect()
}

/// The sorted entries of a directory, or none if the directory cannot be read.
pub(crate) fn entries(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    let mut paths = Vec::from_iter(entries.map(|entry| entry.path()));
    paths.sort();
    paths
}

pub(crate) fn file_name(path: &Path) -> &str {
    path.file_name()
        .and_then(|name| name.to_str())
        .unwrap_or_default()
}

/// If this process runs as root, switches to the owner of the data, so that the old image can use
/// the volume again. Volumes that the engine has made belong to root, so `data_dir` and `others`
/// are first given to that owner.
pub(crate) fn become_owner(data_dir: &Path, others: &[&Path]) -> Result<()> {
    const OFFICIAL_USER: (u32, u32) = (1000, 1000);
    const BITNAMI_USER: (u32, u32) = (1001, 0);
    if !Uid::effective().is_root() {
        return Ok(());
    }

    let used = [VERSION_DIR, "ferrokeeper"]
        .into_iter()
        .flat_map(|name| data_dir.join(name).metadata());
    let found = used
        .map(|dir| (dir.uid(), dir.gid()))
        .find(|(uid, _)| *uid != 0);
    let default = if data_dir.starts_with("/bitnami") {
        BITNAMI_USER
    } else {
        OFFICIAL_USER
    };
    let (uid, gid) = found.unwrap_or(default);
    let owner = format!("{uid}:{gid}");

    // A child tries first, because a root without capabilities could not write the files after a
    // chown.
    if Command::new("true").uid(uid).gid(gid).status().is_err() {
        if found.is_some() {
            bail!(
                "the data in {} belongs to {owner}, and this container may not change its user: set its user to {owner}",
                data_dir.display()
            );
        }
        return Ok(());
    }

    for dir in [data_dir].iter().chain(others) {
        let changed = Command::new("chown")
            .args(["-R", &owner])
            .arg(dir)
            .stderr(Stdio::null())
            .status();
        if !changed.is_ok_and(|status| status.success()) {
            log(format!(
                "cannot change the owner of everything in {}",
                dir.display()
            ));
        }
    }

    // The user is changed last, because only root may change the groups.
    set_groups(&[])
        .and_then(|()| Ok(setgid(Gid::from_raw(gid))?))
        .and_then(|()| Ok(setuid(Uid::from_raw(uid))?))
        .with_context(|| format!("cannot become the user {owner}"))
}
