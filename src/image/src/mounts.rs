//! The container's mounts, which tell whether a directory outlives the container.

use std::path::{Path, PathBuf};

/// What stores the files of a directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Backing {
    /// The container's own file system, or memory.
    Container,
    /// A volume that the engine has made because the image declares it. Only `compose up` passes
    /// such a volume on.
    Anonymous,
    ReadOnly,
    /// A named volume, a directory of the host, or a volume of a pod.
    UserVolume,
}

/// The mount points, in the order in which they were mounted.
#[derive(Clone, Debug, Default)]
pub(crate) struct Mounts(pub Vec<(PathBuf, Backing)>);

impl Mounts {
    pub(crate) fn of_process() -> Mounts {
        let bytes = platform::files::mount_table().unwrap_or_default();
        Mounts::parse(&String::from_utf8_lossy(&bytes))
    }

    fn parse(mountinfo: &str) -> Mounts {
        Mounts(mountinfo.lines().filter_map(parse_line).collect())
    }

    pub(crate) fn backing(&self, dir: &Path) -> Backing {
        let above = self.0.iter().filter(|(point, _)| dir.starts_with(point));
        let nearest = above.max_by_key(|(point, _)| point.components().count());
        nearest.map_or(Backing::Container, |(_, backing)| *backing)
    }

    pub(crate) fn has_any_below(&self, dir: &str) -> bool {
        self.0.iter().any(|(point, _)| point.starts_with(dir))
    }
}

/// Parses `ID PARENT DEVICE SOURCE POINT OPTIONS ... - TYPE ...`.
fn parse_line(line: &str) -> Option<(PathBuf, Backing)> {
    let (mount, file_system) = line.split_once(" - ")?;
    let [_, _, _, source, point, options, ..] = Vec::from_iter(mount.split(' '))[..] else {
        return None;
    };

    // Docker, Podman and containerd all name an anonymous volume with 64 hexadecimal digits.
    let name = source.trim_end_matches("/_data").rsplit('/').next()?;
    let is_anonymous = name.len() == 64 && name.bytes().all(|byte| byte.is_ascii_hexdigit());
    let is_in_memory = source == "/" && file_system.starts_with("tmpfs ");
    let backing = if point == "/" || is_in_memory {
        Backing::Container
    } else if is_anonymous {
        Backing::Anonymous
    } else if options.split(',').any(|option| option == "ro") {
        Backing::ReadOnly
    } else {
        Backing::UserVolume
    };

    Some((point.replace("\\040", " ").into(), backing))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nearest_mount_backs_a_directory() {
        let id = "0123456789abcdef".repeat(4);
        let mounts = Mounts::parse(&format!(
            "1 0 0:5 / / rw master:1 - overlay overlay rw\n\
             2 1 8:1 /docker/volumes/zk/_data /data rw - ext4 /dev/sda rw\n\
             3 1 8:1 /docker/volumes/{id}/_data /datalog rw - ext4 /dev/sda rw\n\
             4 1 8:1 /docker/volumes/{id}/_data/claims/zk-0 /my\\040claim rw - ext4 /dev/sda rw\n\
             5 2 8:1 /containerd/containers/{id}/volumes/{id} /data/inner rw - ext4 /dev/sda rw\n\
             6 1 0:6 / /memory rw - tmpfs tmpfs rw\n\
             7 1 8:1 /scripts /scripts ro,relatime - ext4 /dev/sda rw\n\
             garbage\n"
        ));
        for (dir, backing) in [
            ("/database", Backing::Container),
            ("/data/version-2", Backing::UserVolume),
            ("/datalog", Backing::Anonymous),
            ("/my claim", Backing::UserVolume),
            ("/data/inner/", Backing::Anonymous),
            ("/memory", Backing::Container),
            ("/scripts", Backing::ReadOnly),
        ] {
            assert_eq!(mounts.backing(dir.as_ref()), backing, "{dir}");
        }
    }
}
