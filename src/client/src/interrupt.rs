//! Closes all sessions of the process before a signal ends the process. Otherwise each session
//! would keep its ephemeral znodes until its timeout, and then be on record as expired.
//!
//! A session that is closed in this way never answers its callers again. So the callers report no
//! errors and open no new sessions, and need no code for signals.

use std::io;
use std::sync::LazyLock;

use libc::c_int;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;
use tokio::time::timeout;

use crate::CLOSE_LIMIT;

/// Each connected session holds a receiver until the session is closed.
static IS_INTERRUPTED: LazyLock<watch::Sender<bool>> = LazyLock::new(|| watch::Sender::new(false));

pub(crate) fn subscribe() -> watch::Receiver<bool> {
    IS_INTERRUPTED.subscribe()
}

/// Call once, before the first session. A signal that the parent process has set to be ignored
/// stays ignored.
pub fn close_sessions_at(signals: &[c_int]) -> io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let handle = runtime.handle().clone();
    std::thread::Builder::new()
        .name("interrupt".to_owned())
        .spawn(move || runtime.block_on(std::future::pending::<()>()))?;

    let _context = handle.enter();
    for &number in signals.iter().filter(|number| !is_ignored(**number)) {
        let mut received = signal(SignalKind::from_raw(number))?;
        tokio::spawn(async move {
            received.recv().await;
            // A second signal ends the process at once. SAFETY: the default action is no handler of
            // ours.
            unsafe { libc::signal(number, libc::SIG_DFL) };

            IS_INTERRUPTED.send_replace(true);
            let _ = timeout(CLOSE_LIMIT, IS_INTERRUPTED.closed()).await;

            // A shell stops its script only if the signal has ended the process. SAFETY: as above.
            unsafe { libc::raise(number) };
        });
    }
    Ok(())
}

fn is_ignored(signal: c_int) -> bool {
    action(signal).sa_sigaction == libc::SIG_IGN
}

/// What the process now does at this signal.
pub(crate) fn action(signal: c_int) -> libc::sigaction {
    // SAFETY: the structure may be all zeros, and the call writes only to the structure.
    unsafe {
        let mut action = std::mem::zeroed();
        libc::sigaction(signal, std::ptr::null(), &mut action);
        action
    }
}
