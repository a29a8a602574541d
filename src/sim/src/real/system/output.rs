//! Captures what a thread prints, so that the simulated operator can read the output of a command.

use std::cell::Cell;
use std::ffi::{c_int, c_void};

use parking_lot::Mutex;

thread_local! {
    static IS_CAPTURED: Cell<bool> = const { Cell::new(false) };
}

static CAPTURED: Mutex<Vec<u8>> = Mutex::new(Vec::new());

/// Sets whether the calling thread's stdout and stderr are captured. Returns the previous setting.
pub(crate) fn capture(is_captured: bool) -> bool {
    IS_CAPTURED.replace(is_captured)
}

/// Returns what has been captured since the last call.
pub(crate) fn take() -> String {
    let bytes = std::mem::take(&mut *CAPTURED.lock());
    String::from_utf8_lossy_owned(bytes)
}

replace! {
    fn write(fd: c_int, buffer: *const c_void, length: usize) -> isize {
        if !IS_CAPTURED.get() || !matches!(fd, libc::STDOUT_FILENO | libc::STDERR_FILENO) {
            return real::write(fd, buffer, length);
        }
        CAPTURED.lock().extend(std::slice::from_raw_parts(buffer.cast::<u8>(), length));
        length as isize
    }
}
