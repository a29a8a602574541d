//! Reads the memory limits of the cgroups that contain this process, such as those of a service or
//! container.

use std::path::{Path, PathBuf};

use crate::procfs;

/// The names in which the two versions of cgroups differ.
struct Names {
    limit: &'static str,
    usage: &'static str,
    /// The rows of `memory.stat` that count the page cache.
    cache: [&'static str; 2],
}

const V1: Names = Names {
    limit: "memory.limit_in_bytes",
    usage: "memory.usage_in_bytes",
    cache: ["total_active_file", "total_inactive_file"],
};
const V2: Names = Names {
    limit: "memory.max",
    usage: "memory.current",
    cache: ["active_file", "inactive_file"],
};

pub(crate) struct Cgroup {
    dir: PathBuf,
    names: &'static Names,
}

impl Cgroup {
    pub(crate) fn limit_bytes(&self) -> Option<u64> {
        self.read(self.names.limit, "")
    }

    /// What the group's processes leave of the limit. The kernel can drop the page cache, so that
    /// counts as free.
    pub(crate) fn free_bytes(&self) -> Option<u64> {
        let rows = self.names.cache.iter();
        let cache = rows.filter_map(|row| self.read("memory.stat", row)).sum();
        let used = self.read(self.names.usage, "")?.saturating_sub(cache);
        Some(self.limit_bytes()?.saturating_sub(used))
    }

    fn read(&self, file: &str, row: &str) -> Option<u64> {
        procfs::number(self.dir.join(file), row, 0)
    }
}

/// The lowest value of `measure` among this process's cgroups and their ancestors.
pub(crate) fn lowest(measure: fn(&Cgroup) -> Option<u64>) -> Option<u64> {
    let groups = procfs::read("/proc/self/cgroup").ok()?;
    lowest_of(Path::new("/sys/fs/cgroup"), &groups, measure)
}

/// Like [`lowest`], for the cgroups below `mounted`. `groups` is the text of `/proc/self/cgroup`,
/// with one line `ID:CONTROLLERS:PATH` for each hierarchy. Version 2 lists no controllers.
fn lowest_of(mounted: &Path, groups: &str, measure: fn(&Cgroup) -> Option<u64>) -> Option<u64> {
    let values = groups.lines().filter_map(|line| {
        let mut parts = line.splitn(3, ':').skip(1);
        let controllers = parts.next()?;
        let group = parts.next()?;
        let (top, names) = match controllers {
            "" => (mounted.to_owned(), &V2),
            _ if controllers.split(',').any(|one| one == "memory") => (mounted.join("memory"), &V1),
            _ => return None,
        };

        let own = top.join(group.trim_start_matches('/'));
        let all = own.ancestors().take_while(|dir| dir.starts_with(&top));
        let dirs = all.map(Path::to_owned);
        dirs.filter_map(|dir| measure(&Cgroup { dir, names })).min()
    });
    values.min()
}

#[cfg(all(test, linux))]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn tightest_cgroup_applies() {
        let dir = tempfile::tempdir().expect("the disk has space");
        let put = |file: &str, text: &str| {
            let path = dir.path().join(file);
            fs::create_dir_all(path.parent().expect("the file is in a directory"))
                .expect("the disk has space");
            fs::write(path, text).expect("the disk has space");
        };
        let limit = |groups| lowest_of(dir.path(), groups, Cgroup::limit_bytes);
        put("system.slice/a.service/memory.max", "max\n");
        assert_eq!(limit("0::/system.slice/a.service\n"), None);
        put("system.slice/memory.max", "3000\n");
        assert_eq!(limit("0::/system.slice/a.service\n"), Some(3000));
        put("system.slice/a.service/memory.max", "2000\n");
        assert_eq!(limit("0::/system.slice/a.service\n"), Some(2000));
        put("memory.max", "1000\n");
        assert_eq!(limit("0::/\n"), Some(1000));
        // cgroup v1: a container sees its own group as the root.
        put("memory/memory.limit_in_bytes", "500\n");
        assert_eq!(limit("5:cpu:/x\n4:memory:/docker/1\n"), Some(500));
        assert_eq!(limit(""), None);

        let free = |groups| lowest_of(dir.path(), groups, Cgroup::free_bytes);
        put("memory.current", "900\n");
        put(
            "memory.stat",
            "anon 870\ninactive_file 10\nactive_file 20\n",
        );
        assert_eq!(free("0::/\n"), Some(130));
        put("system.slice/memory.current", "3001\n");
        assert_eq!(free("0::/system.slice/a.service\n"), Some(0));
        put("memory/memory.usage_in_bytes", "450\n");
        put("memory/memory.stat", "active_file 1\ntotal_active_file 7\n");
        assert_eq!(free("4:memory:/docker/1\n"), Some(57));
    }
}
