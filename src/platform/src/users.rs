//! Changes the user and the groups of the whole process.

use std::ffi::CStr;
use std::io;
#[cfg(not(linux))]
use std::sync::atomic::{AtomicBool, Ordering};

use nix::errno::Errno;
use nix::unistd::{self, Gid, ROOT, Uid};

/// Becomes another user, as the real and the effective one. Root stays the saved user, which allows
/// the return.
#[cfg(linux)]
pub fn switch(uid: Uid, gid: Gid, groups: &[Gid]) -> io::Result<()> {
    unistd::seteuid(ROOT)?;
    set_groups(groups)?;
    unistd::setresgid(gid, gid, gid)?;
    Ok(unistd::setresuid(uid, uid, ROOT)?)
}

/// Whether root is the saved user, so that [`switch`] is allowed.
pub fn was_root() -> bool {
    cfg_select! {
        linux => unistd::getresuid().is_ok_and(|ids| ids.saved.is_root()),
        _ => unistd::geteuid().is_root() || HAS_SWITCHED.load(Ordering::Relaxed),
    }
}

/// POSIX has no call that reads the saved user.
#[cfg(not(linux))]
static HAS_SWITCHED: AtomicBool = AtomicBool::new(false);

#[cfg(not(linux))]
pub fn switch(uid: Uid, gid: Gid, groups: &[Gid]) -> io::Result<()> {
    unistd::seteuid(ROOT)?;
    HAS_SWITCHED.store(true, Ordering::Relaxed);
    set_groups(groups)?;
    unistd::setgid(gid)?;

    // `setreuid` saves the effective user that it sets, and `seteuid` does not.
    // SAFETY: a system call without pointers.
    Errno::result(unsafe { libc::setreuid(uid.as_raw(), ROOT.as_raw()) })?;
    Ok(unistd::seteuid(uid)?)
}

/// The supplementary groups of this process.
pub fn groups() -> io::Result<Vec<Gid>> {
    // SAFETY: with a size of 0, the call only counts.
    let count = Errno::result(unsafe { libc::getgroups(0, std::ptr::null_mut()) })?;
    let mut groups = vec![0; count as usize];
    // SAFETY: the buffer has room for `count` groups.
    let count = Errno::result(unsafe { libc::getgroups(count, groups.as_mut_ptr()) })?;

    groups.truncate(count as usize);
    Ok(groups.into_iter().map(Gid::from_raw).collect())
}

pub fn set_groups(groups: &[Gid]) -> io::Result<()> {
    let groups = Vec::from_iter(groups.iter().map(|group| group.as_raw()));
    // SAFETY: the call only reads that many groups.
    Errno::result(unsafe { libc::setgroups(groups.len() as _, groups.as_ptr()) })?;
    Ok(())
}

/// The groups of an account. The portable implementation knows only the primary one.
#[cfg(linux)]
pub fn groups_of(name: &CStr, primary: Gid) -> Vec<Gid> {
    unistd::getgrouplist(name, primary).unwrap_or_default()
}

#[cfg(not(linux))]
pub fn groups_of(_name: &CStr, primary: Gid) -> Vec<Gid> {
    vec![primary]
}
