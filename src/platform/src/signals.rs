//! Changes what the process does at a signal. `tokio::signal` serves those that a task waits for.

use std::sync::atomic::{AtomicBool, Ordering};

use libc::c_int;
pub use nix::sys::signal::Signal;

pub fn ignore(signal: Signal) {
    set_handler(signal, libc::SIG_IGN);
}

pub fn restore_default(signal: Signal) {
    set_handler(signal, libc::SIG_DFL);
}

pub fn is_ignored(signal: Signal) -> bool {
    action(signal).sa_sigaction == libc::SIG_IGN
}

/// Ignores a signal until the result is dropped.
pub fn ignore_for_now(signal: Signal) -> SavedAction {
    let saved = SavedAction(signal, action(signal));
    ignore(signal);
    saved
}

/// Puts the earlier action for a signal back when dropped.
#[must_use]
pub struct SavedAction(Signal, libc::sigaction);

impl Drop for SavedAction {
    fn drop(&mut self) {
        // SAFETY: the action was installed before.
        unsafe { libc::sigaction(self.0 as c_int, &self.1, std::ptr::null_mut()) };
    }
}

static IS_INTERRUPTED: AtomicBool = AtomicBool::new(false);

/// Until the result is dropped, SIGINT only makes [`is_interrupted`] true.
pub fn catch_interrupt() -> SavedAction {
    extern "C" fn note(_: c_int) {
        IS_INTERRUPTED.store(true, Ordering::Relaxed);
    }

    let saved = SavedAction(Signal::SIGINT, action(Signal::SIGINT));
    IS_INTERRUPTED.store(false, Ordering::Relaxed);
    set_handler(Signal::SIGINT, note as *const () as libc::sighandler_t);
    saved
}

/// Whether SIGINT has arrived since the last call of [`catch_interrupt`].
#[inline]
pub fn is_interrupted() -> bool {
    IS_INTERRUPTED.load(Ordering::Relaxed)
}

fn set_handler(signal: Signal, handler: libc::sighandler_t) {
    // SAFETY: the only handler of this module stores an atomic, and does nothing else.
    unsafe { libc::signal(signal as c_int, handler) };
}

fn action(signal: Signal) -> libc::sigaction {
    // SAFETY: the structure may be all zeros, and the call writes only to the structure.
    unsafe {
        let mut action = std::mem::zeroed();
        libc::sigaction(signal as c_int, std::ptr::null(), &mut action);
        action
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn interrupt_is_caught_for_a_while() {
        let _ignored = ignore_for_now(Signal::SIGINT);
        let caught = catch_interrupt();
        assert!(!is_interrupted());

        nix::sys::signal::raise(Signal::SIGINT).unwrap();
        assert!(is_interrupted());
        drop(caught);
        assert!(is_ignored(Signal::SIGINT));
    }
}
