//! Finds other processes and their open files, as far as this user may inspect them. The portable
//! implementation lists no processes, and asks `lsof` for the writers of a directory.

use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, process};

use nix::errno::Errno;
use nix::sys::signal::kill;
use nix::unistd::{Gid, Pid, Uid};

use crate::{IS_PORTABLE, procfs};

/// A process that existed when it was listed.
pub struct Process {
    pid: u32,
}

pub fn all() -> impl Iterator<Item = Process> {
    let pids = procfs::ids("/proc").into_iter().flatten();
    pids.map(|pid| Process { pid })
}

impl Process {
    /// The real user, the real group and the supplementary groups.
    pub fn credentials(&self) -> Option<(Uid, Gid, Vec<Gid>)> {
        let status = fs::read_to_string(self.file("status")).ok()?;
        let row = |name| {
            let cells = status.lines().find_map(|line| line.strip_prefix(name))?;
            Some(
                cells
                    .split_whitespace()
                    .filter_map(|cell| cell.parse().ok()),
            )
        };

        Some((
            Uid::from_raw(row("Uid:")?.next()?),
            Gid::from_raw(row("Gid:")?.next()?),
            row("Groups:")?.map(Gid::from_raw).collect(),
        ))
    }

    pub fn command_line(&self) -> Option<Vec<String>> {
        self.strings("cmdline")
    }

    /// The variables with which the process was started, each as `NAME=VALUE`.
    pub fn environment(&self) -> Option<Vec<String>> {
        self.strings("environ")
    }

    /// A path that leads to the working directory, even in another container.
    pub fn working_directory(&self) -> PathBuf {
        self.file("cwd")
    }

    pub fn hard_descriptor_limit(&self) -> Option<u64> {
        procfs::number(self.file("limits"), "Max open files", 1)
    }

    fn strings(&self, name: &str) -> Option<Vec<String>> {
        let bytes = fs::read(self.file(name)).ok()?;
        let text = String::from_utf8_lossy(&bytes);
        Some(text.split_terminator('\0').map(str::to_owned).collect())
    }

    fn file(&self, name: &str) -> PathBuf {
        format!("/proc/{}/{name}", self.pid).into()
    }
}

/// The PID of a process that has a file below `dir` open for writing. Children of this process do
/// not count.
#[cfg(linux)]
pub fn writer_below(dir: &Path) -> Option<u32> {
    use std::os::unix::fs::{MetadataExt, PermissionsExt};

    let dir = dir.canonicalize().ok()?;
    let inode = |path: &Path| path.metadata().map(|file| (file.dev(), file.ino())).ok();
    let writes = |fd: fs::DirEntry| {
        // The permissions of a descriptor's symlink reflect the mode the file was opened with.
        let may_write = fd
            .metadata()
            .is_ok_and(|link| link.permissions().mode() & 0o200 != 0);
        // In another container, the same path names another file.
        let is_here = |file: PathBuf| file.starts_with(&dir) && inode(&file) == inode(&fd.path());
        may_write && fs::read_link(fd.path()).is_ok_and(is_here)
    };

    // A child that another thread is spawning briefly holds copies of this process's descriptors.
    let own = u64::from(process::id());
    let writer = all().find(|other| {
        procfs::list(other.file("fd")).is_ok_and(|mut fds| fds.any(writes))
            && procfs::number(other.file("status"), "PPid:", 0).is_some_and(|parent| parent != own)
    });
    writer.map(|writer| writer.pid)
}

/// The PID of a process that has a file below `dir` open for writing, unless that is a child of
/// this process. Asks `lsof`, which comes with macOS. Finds no writer without that program.
#[cfg(not(linux))]
pub fn writer_below(dir: &Path) -> Option<u32> {
    let mut lsof = process::Command::new("lsof");
    lsof.args(["-w", "-n", "-P", "-FpRa", "+D"]);
    let output = lsof.arg(dir.canonicalize().ok()?).output().ok()?;

    // Each line is a letter and a value. A process and its parent precede its files.
    let mut pid = None;
    for line in String::from_utf8_lossy(&output.stdout).lines() {
        match line.split_at_checked(1) {
            Some(("p", number)) => pid = number.parse().ok(),
            Some(("R", parent)) if parent.parse() == Ok(process::id()) => pid = None,
            Some(("a", "w" | "u")) if pid.is_some() => return pid,
            _ => {}
        }
    }
    None
}

/// Whether `pid` is another process, and has this file open. The portable implementation assumes
/// that any process has.
pub fn has_open(pid: i32, path: &Path) -> bool {
    if IS_PORTABLE {
        return pid != process::id().cast_signed() && exists(pid);
    }

    // In a restarted container, the old PID may belong to one of our own threads.
    if !Path::new(&format!("/proc/self/task/{pid}")).exists()
        && let Ok(path) = path.canonicalize()
        && let Ok(descriptors) = fs::read_dir(format!("/proc/{pid}/fd"))
    {
        let mut open = descriptors
            .flatten()
            .flat_map(|fd| fs::read_link(fd.path()));
        return open.any(|file| file == path);
    }
    false
}

fn exists(pid: i32) -> bool {
    // Other numbers name groups.
    pid > 0 && kill(Pid::from_raw(pid), None) != Err(Errno::ESRCH)
}

/// Tells when a process has ended and closed all its files.
#[cfg(linux)]
pub struct ExitWatch(std::os::fd::OwnedFd);

#[cfg(linux)]
impl ExitWatch {
    /// Begins to watch a process. `None` for an unknown process, and on Linux before 5.3.
    pub fn open(pid: i32) -> Option<ExitWatch> {
        use std::os::fd::{FromRawFd, OwnedFd, RawFd};

        // SAFETY: the call takes no pointers.
        let fd = unsafe { libc::syscall(libc::SYS_pidfd_open, pid, 0) };
        // SAFETY: the descriptor is new, and nobody else owns it.
        (fd >= 0).then(|| ExitWatch(unsafe { OwnedFd::from_raw_fd(fd as RawFd) }))
    }

    /// Blocks until the process has exited, or until the timeout.
    pub fn wait(self, timeout: Duration) {
        use std::os::fd::AsFd;

        use nix::poll::{PollFd, PollFlags, PollTimeout, poll};

        let exit = PollFd::new(self.0.as_fd(), PollFlags::POLLIN);
        let _ = poll(&mut [exit], timeout.try_into().unwrap_or(PollTimeout::MAX));
    }
}

/// Tells when a process has ended, and its parent has waited for it.
#[cfg(not(linux))]
pub struct ExitWatch(i32);

#[cfg(not(linux))]
impl ExitWatch {
    pub fn open(pid: i32) -> Option<ExitWatch> {
        exists(pid).then_some(ExitWatch(pid))
    }

    pub fn wait(self, timeout: Duration) {
        let began = std::time::Instant::now();
        while exists(self.0) && began.elapsed() < timeout {
            std::thread::sleep(Duration::from_millis(5));
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn the_wait_ends_with_the_process() {
        let dir = tempfile::tempdir().unwrap();
        let mut other = process::Command::new("sh")
            .args(["-c", "sleep 0.7 && touch ended"])
            .current_dir(&dir)
            .spawn()
            .unwrap();
        let watch = ExitWatch::open(other.id().cast_signed()).unwrap();
        let parent = std::thread::spawn(move || other.wait());

        watch.wait(Duration::MAX);
        assert!(dir.path().join("ended").exists());
        parent.join().unwrap().unwrap();
    }
}
