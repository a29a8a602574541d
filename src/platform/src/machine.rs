//! The names of this machine and of its system, and the size of its terminal.

use nix::sys::utsname::{UtsName, uname};

pub fn host_name() -> Option<String> {
    name(UtsName::nodename)
}

/// Such as `Linux`.
pub fn kernel_name() -> Option<String> {
    name(UtsName::sysname)
}

pub fn kernel_release() -> Option<String> {
    name(UtsName::release)
}

fn name(field: fn(&UtsName) -> &std::ffi::OsStr) -> Option<String> {
    field(&uname().ok()?).to_str().map(str::to_owned)
}

/// The columns and rows of the terminal at stdout, if that reports them.
pub fn terminal_size() -> Option<(u16, u16)> {
    // SAFETY: the structure may be all zeros, and the call writes only to it.
    let size = unsafe {
        let mut size: libc::winsize = std::mem::zeroed();
        libc::ioctl(libc::STDOUT_FILENO, libc::TIOCGWINSZ, &mut size);
        size
    };
    (size.ws_col > 0 && size.ws_row > 0).then_some((size.ws_col, size.ws_row))
}
