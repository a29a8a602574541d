//! What `std::fs` lacks: disk space, the page cache, mounts, and files without a name.

use std::ffi::CStr;
use std::fs::{self, File};
use std::io;
use std::os::fd::{AsRawFd, IntoRawFd, OwnedFd};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use nix::sys::statvfs::statvfs;

use crate::{IS_PORTABLE, procfs};

/// Whether a link, a lock or the fsync of a directory has failed because the file system has no
/// such operation.
pub fn is_unsupported(error: &io::Error) -> bool {
    use libc::{EINVAL, ENOLCK, ENOSYS, ENOTSUP, EOPNOTSUPP};
    // The last two differ on macOS.
    let codes = [EINVAL, ENOLCK, ENOSYS, EOPNOTSUPP, ENOTSUP];
    error
        .raw_os_error()
        .is_some_and(|code| codes.contains(&code))
}

/// The free and the total bytes of the disk that holds `path`, as its file system reports them.
pub fn disk_space(path: &Path) -> io::Result<(u64, u64)> {
    let disk = statvfs(path)?;
    #[allow(clippy::useless_conversion, reason = "macOS counts in 32 bits")]
    let bytes = |blocks: libc::fsblkcnt_t| u64::from(blocks).saturating_mul(disk.fragment_size());
    Ok((bytes(disk.blocks_available()), bytes(disk.blocks())))
}

/// Gives an empty file `len` bytes that take space on the disk.
#[cfg(linux)]
pub fn allocate(file: &File, len: u64) -> io::Result<()> {
    let len = len.try_into().map_err(io::Error::other)?;
    Ok(nix::fcntl::posix_fallocate(file, 0, len)?)
}

#[cfg(not(linux))]
pub fn allocate(file: &File, len: u64) -> io::Result<()> {
    use std::io::{BufWriter, Read, Write};

    let mut file = BufWriter::with_capacity(1 << 20, file);
    io::copy(&mut io::repeat(0).take(len), &mut file)?;
    file.flush()
}

/// Sends the changed data of a file to the disk, and waits until that has arrived. Unlike an fsync,
/// this makes nothing durable. Treat an error like that of an fsync: data was lost, and a later
/// fsync will not report that again.
#[cfg(linux)]
pub fn write_back(file: &File) -> io::Result<()> {
    match sync_range(file, libc::SYNC_FILE_RANGE_WAIT_AFTER) {
        // A sandbox may lack or forbid this system call.
        Err(e) if is_unsupported(&e) || e.kind() == io::ErrorKind::PermissionDenied => {
            file.sync_data()
        }
        result => result,
    }
}

#[cfg(not(linux))]
pub fn write_back(file: &File) -> io::Result<()> {
    file.sync_data()
}

/// Whether one call can wait for the data that is on its way to the disk, and send more without
/// waiting. gVisor has no such call.
#[cfg(linux)]
pub fn can_overlap_write_back(file: &File) -> bool {
    sync_range(file, 0).is_ok()
}

#[cfg(not(linux))]
pub fn can_overlap_write_back(_file: &File) -> bool {
    false
}

/// Waits for the data that is on its way to the disk, and sends the rest of the file.
#[cfg(linux)]
fn sync_range(file: &File, more_flags: libc::c_uint) -> io::Result<()> {
    let flags = libc::SYNC_FILE_RANGE_WAIT_BEFORE | libc::SYNC_FILE_RANGE_WRITE | more_flags;
    // SAFETY: the descriptor is open, and the call takes only integers.
    nix::errno::Errno::result(unsafe { libc::sync_file_range(file.as_raw_fd(), 0, 0, flags) })?;
    Ok(())
}

/// Drops the first `len` bytes of a file from the page cache. Only a hint.
pub fn evict(file: &File, len: u64) {
    if len > 0 {
        drop_clean_pages(file, len);
    }
}

/// Drops all clean pages of a file from the page cache, where the file system supports that.
pub fn evict_all(file: &File) {
    drop_clean_pages(file, 0);
}

/// Advises the kernel to drop the clean pages in the first `len` bytes of a file. A `len` of 0
/// means the whole file.
#[cfg(linux)]
fn drop_clean_pages(file: &File, len: u64) {
    use nix::fcntl::{PosixFadviseAdvice, posix_fadvise};
    let _ = posix_fadvise(file, 0, len as i64, PosixFadviseAdvice::POSIX_FADV_DONTNEED);
}

#[cfg(not(linux))]
fn drop_clean_pages(_file: &File, _len: u64) {}

/// Whether a rename from one directory to the other would fail because they are on two mounts.
pub fn are_on_different_mounts(one: &Path, other: &Path) -> bool {
    if IS_PORTABLE {
        let device = |dir| fs::metadata(dir).map(|dir| dir.dev());
        return matches!((device(one), device(other)), (Ok(one), Ok(other)) if one != other);
    }

    // One device may be mounted twice, so this renames a file that does not exist. Linux reports
    // EXDEV before ENOENT.
    let renamed = fs::rename(one.join(".none"), other.join(".none"));
    renamed.is_err_and(|e| e.kind() == io::ErrorKind::CrossesDevices)
}

/// The mounts of this process, in the format of Linux's `mountinfo`.
pub fn mount_table() -> io::Result<Vec<u8>> {
    fs::read(procfs::path("/proc/self/mountinfo")?)
}

/// Whether [`is_only_open_here`] can be trusted for this file. Only ext4 and XFS qualify, because
/// an overlay or a network file system may not know of all readers.
#[cfg(linux)]
pub fn are_all_readers_known(path: &Path) -> bool {
    use nix::sys::statfs::{EXT4_SUPER_MAGIC, XFS_SUPER_MAGIC, statfs};
    statfs(path)
        .is_ok_and(|found| [EXT4_SUPER_MAGIC, XFS_SUPER_MAGIC].contains(&found.filesystem_type()))
}

#[cfg(not(linux))]
pub fn are_all_readers_known(_path: &Path) -> bool {
    false
}

/// Whether it is certain that no other descriptor or mapping refers to the file. Asks for a write
/// lease, which Linux grants only then. The lease ends when the file is closed.
#[cfg(linux)]
pub fn is_only_open_here(file: &File) -> bool {
    /// The crate `libc` lacks this command of `fcntl`.
    const F_SETSIG: libc::c_int = 10;

    let fd = file.as_raw_fd();
    // An open through /proc would signal the holder of the lease. SIGURG is ignored, whereas the
    // default ends the process.
    // SAFETY: `fd` is open, and both commands take an integer.
    unsafe {
        libc::fcntl(fd, F_SETSIG, libc::SIGURG) == 0
            && libc::fcntl(fd, libc::F_SETLEASE, libc::F_WRLCK) == 0
    }
}

#[cfg(not(linux))]
pub fn is_only_open_here(_file: &File) -> bool {
    false
}

/// Creates a file for writing that never has a name. Not all file systems can.
#[cfg(linux)]
pub fn create_unnamed(dir: &Path) -> io::Result<File> {
    use std::os::unix::fs::OpenOptionsExt;
    File::options()
        .write(true)
        .custom_flags(libc::O_TMPFILE)
        .open(dir)
}

#[cfg(not(linux))]
pub fn create_unnamed(_dir: &Path) -> io::Result<File> {
    Err(io::ErrorKind::Unsupported.into())
}

/// A path to an open directory that does not lead through its ancestors. If there is such a path,
/// the directory stays open for the rest of the process.
pub fn alias_of(dir: File) -> Option<PathBuf> {
    let descriptors = procfs::path("/proc/self/fd").ok()?;
    Some(descriptors.join(dir.into_raw_fd().to_string()))
}

/// A file in memory, which a library in this process can open by its path.
#[derive(Debug)]
pub struct MemoryFile(OwnedFd);

impl MemoryFile {
    /// Creates an empty file in memory, or returns `None` if the system has no such files. `name`
    /// only appears in diagnostics.
    #[cfg(linux)]
    pub fn create(name: &CStr) -> io::Result<Option<MemoryFile>> {
        use nix::sys::memfd::{MFdFlags, memfd_create};
        Ok(Some(MemoryFile(memfd_create(name, MFdFlags::MFD_CLOEXEC)?)))
    }

    #[cfg(not(linux))]
    pub fn create(_name: &CStr) -> io::Result<Option<MemoryFile>> {
        Ok(None)
    }

    pub fn path(&self) -> String {
        format!("/proc/self/fd/{}", self.0.as_raw_fd())
    }
}
