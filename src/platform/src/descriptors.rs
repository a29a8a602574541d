//! The file descriptors of this process, and their limit.

use std::mem::MaybeUninit;
use std::{fs, io};

use nix::sys::resource::{Resource, getrlimit, setrlimit};

use crate::IS_PORTABLE;

/// macOS starts a process with a soft limit of 256 and no hard limit, but does not grant any
/// number. This is its `OPEN_MAX`.
const PORTABLE_LIMIT: u64 = 10_240;

/// The soft limit.
pub fn limit() -> io::Result<u64> {
    Ok(getrlimit(Resource::RLIMIT_NOFILE)?.0)
}

/// Raises the soft limit as far as the system allows. Returns the new limit.
pub fn raise_limit() -> io::Result<u64> {
    let (soft, hard) = getrlimit(Resource::RLIMIT_NOFILE)?;
    let highest = if IS_PORTABLE {
        hard.min(PORTABLE_LIMIT)
    } else {
        hard
    };

    if soft < highest {
        setrlimit(Resource::RLIMIT_NOFILE, highest, hard)?;
    }
    Ok(soft.max(highest))
}

/// The number of open descriptors, if that is known.
pub fn count_open() -> Option<usize> {
    let dir = if IS_PORTABLE {
        "/dev/fd"
    } else {
        "/proc/self/fd"
    };
    // One of them reads the directory.
    fs::read_dir(dir).ok()?.count().checked_sub(1)
}

/// Whether the descriptor with this number is open, and a socket.
pub fn is_socket(number: u64) -> bool {
    let mut about = MaybeUninit::<libc::stat>::uninit();
    // SAFETY: `fstat` only writes the given struct, and has initialized the struct on success.
    unsafe {
        libc::fstat(number as libc::c_int, about.as_mut_ptr()) == 0
            && about.assume_init().st_mode & libc::S_IFMT == libc::S_IFSOCK
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn the_limit_of_a_mac_is_raised() {
        let (_, hard) = getrlimit(Resource::RLIMIT_NOFILE).unwrap();
        setrlimit(Resource::RLIMIT_NOFILE, 256, hard).unwrap();

        let expected = if IS_PORTABLE { hard.min(10_240) } else { hard };
        assert_eq!(raise_limit().unwrap(), expected);
        assert_eq!(limit().unwrap(), expected);
    }
}
