//! Lets Ctrl-C end `--for` with a report.

use std::sync::atomic::{AtomicBool, Ordering};

static HAS_ARRIVED: AtomicBool = AtomicBool::new(false);

pub(crate) fn catch() {
    extern "C" fn note(_: libc::c_int) {
        HAS_ARRIVED.store(true, Ordering::Relaxed);
    }
    // SAFETY: the handler only stores an atomic.
    unsafe { libc::signal(libc::SIGINT, note as *const () as libc::sighandler_t) };
}

pub(crate) fn has_arrived() -> bool {
    HAS_ARRIVED.load(Ordering::Relaxed)
}
