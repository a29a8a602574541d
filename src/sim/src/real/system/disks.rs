//! Simulated disks. The files are real. This module decides how long an fsync takes, whether it
//! fails, and how much space is free. `media` decides which data survives a power failure.

use std::ffi::{c_char, c_int, c_uint};
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::sync::LazyLock;

use parking_lot::{Mutex, MutexGuard};

use super::{SERVERS_MAX, fail, media, threads};
use crate::real::hooks::{self, End};
use crate::workload::{MS, Time};

const DISK_BYTES: u64 = 48 << 20;
/// The maximum extra fsync latency of a slow disk.
const SLOW: Time = 400 * MS;

#[derive(Default)]
pub(crate) struct Disk {
    /// The minimum and maximum fsync latency.
    pub delay: (Time, Time),
    pub slow_until: Time,
    /// No fsync completes before this time.
    pub hangs_until: Time,
    /// A fault that strikes after this many more fsyncs.
    pub sync_fault: Option<(u64, SyncFault)>,
    /// The disk has failed or been full since the server started, so the server is allowed to exit.
    pub has_failed: bool,
    /// Space used by other programs.
    pub others_bytes: u64,
    /// The server's files count as used space only if their directory is set here, because summing
    /// their sizes is slow.
    pub counted: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum SyncFault {
    SyncFails,
    KilledBeforeSync,
    KilledAfterSync,
}

/// The guard must be dropped before the thread blocks.
pub(crate) fn of(server: usize) -> MutexGuard<'static, Disk> {
    static DISKS: LazyLock<[Mutex<Disk>; SERVERS_MAX]> = LazyLock::new(Default::default);
    DISKS[server].lock()
}

impl Disk {
    /// Makes other programs use all but `left_bytes` of the free space.
    pub(crate) fn fill(&mut self, left_bytes: u64) {
        self.others_bytes += self.free_bytes().unwrap_or(0).saturating_sub(left_bytes);
    }

    /// Call at a start. A power failure may have undone deletions, and a file system reuses blocks
    /// only once their deletion is durable, so other programs cannot have kept that space.
    pub(crate) fn reclaim_undeleted(&mut self) {
        let own_bytes = self.counted.clone().map_or(0, bytes_below);
        self.others_bytes = self.others_bytes.min(DISK_BYTES.saturating_sub(own_bytes));
    }

    /// `None` if usage exceeds the capacity.
    fn free_bytes(&self) -> Option<u64> {
        DISK_BYTES.checked_sub(self.others_bytes + self.counted.clone().map_or(0, bytes_below))
    }

    /// Returns the latency of the next fsync, and the fault that strikes it, if any.
    fn next_sync(&mut self) -> (Time, Option<SyncFault>) {
        let now = threads::now();
        let slow = if now < self.slow_until { SLOW } else { 0 };
        let time = threads::with_rng(|rng| rng.between(self.delay.0, self.delay.1 + slow));

        let sync_fault = self.sync_fault.take_if(|(syncs, _)| *syncs == 0);
        if let Some((syncs, _)) = &mut self.sync_fault {
            *syncs -= 1;
        }
        let hangs = self.hangs_until.saturating_sub(now);
        (hangs + time, sync_fault.map(|(_, sync_fault)| sync_fault))
    }
}

fn bytes_below(path: PathBuf) -> u64 {
    match path.read_dir() {
        Ok(entries) => entries.flatten().map(|e| bytes_below(e.path())).sum(),
        // A table has two hard links while RocksDB ingests it, and takes its space once.
        Err(_) => path
            .metadata()
            .map_or(0, |file| file.len() / file.nlink().max(1)),
    }
}

fn sync(fd: c_int) -> c_int {
    let path = PathBuf::from(format!("/proc/self/fd/{fd}"));
    let pending = media::all().begin_sync(&path);
    let pending = pending.expect("an open file can be read");

    wait_for_disk(|| media::all().complete(pending))
}

/// Takes the time of an fsync, and suffers its faults. Calls `succeed` unless one prevents that.
fn wait_for_disk(succeed: impl FnOnce()) -> c_int {
    let mut sync_fault = None;
    if let Some(server) = threads::server() {
        let time;
        (time, sync_fault) = of(server).next_sync();
        threads::sleep(time);
        match sync_fault {
            Some(SyncFault::KilledBeforeSync) => hooks::end_process(End::Killed),
            Some(SyncFault::SyncFails) => {
                of(server).has_failed = true;
                return fail(libc::EIO);
            }
            _ if of(server).free_bytes().is_none() => return fail(libc::ENOSPC),
            _ => {}
        }
    }

    succeed();
    if let Some(SyncFault::KilledAfterSync) = sync_fault {
        hooks::end_process(End::Killed);
    }
    0
}

replace! {
    fn fsync(fd: c_int) -> c_int {
        sync(fd)
    }

    fn fdatasync(fd: c_int) -> c_int {
        sync(fd)
    }

    /// Makes nothing durable. RocksDB calls this without flags, to learn whether the call exists.
    fn sync_file_range(_fd: c_int, _from: libc::off_t, _length: libc::off_t, flags: c_uint) -> c_int {
        if flags == 0 { 0 } else { wait_for_disk(|| ()) }
    }

    /// Sets the file's length without allocating memory.
    fn fallocate(fd: c_int, mode: c_int, from: libc::off_t, length: libc::off_t) -> c_int {
        if mode == 0 { libc::ftruncate(fd, from + length) } else { 0 }
    }

    fn posix_fallocate(fd: c_int, from: libc::off_t, length: libc::off_t) -> c_int {
        if fallocate(fd, 0, from, length) == 0 { 0 } else { libc::EIO }
    }

    fn statvfs(_path: *const c_char, about: *mut libc::statvfs) -> c_int {
        let free = threads::server().map_or(DISK_BYTES, |server| of(server).free_bytes().unwrap_or(0));
        about.write_bytes(0, 1);
        let about = &mut *about;
        about.f_bsize = 1;
        about.f_frsize = 1;
        about.f_blocks = DISK_BYTES;
        about.f_bfree = free;
        about.f_bavail = free;
        0
    }
}
