//! Closes all sessions of the process before a signal ends the process. Otherwise each session
//! would keep its ephemeral znodes until its timeout, and then be on record as expired.
//!
//! A session that is closed in this way never answers its callers again. So the callers report no
//! errors and open no new sessions, and need no code for signals.

use std::io;
use std::sync::LazyLock;

use platform::signals::{Signal, is_ignored, restore_default};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;
use tokio::time::timeout;

use crate::CLOSE_LIMIT;

/// Whether a signal has arrived. Each connected session holds a receiver until the session is
/// closed.
static IS_INTERRUPTED: LazyLock<watch::Sender<bool>> = LazyLock::new(|| watch::Sender::new(false));

pub(crate) fn subscribe() -> watch::Receiver<bool> {
    IS_INTERRUPTED.subscribe()
}

/// Makes these signals close all sessions, and then end the process. Call once, before the first
/// session. A signal that the parent process has set to be ignored stays ignored.
pub fn close_sessions_at(signals: &[Signal]) -> io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let handle = runtime.handle().clone();
    std::thread::Builder::new()
        .name("interrupt".to_owned())
        .spawn(move || runtime.block_on(std::future::pending::<()>()))?;

    let _context = handle.enter();
    for &number in signals.iter().filter(|number| !is_ignored(**number)) {
        let mut received = signal(SignalKind::from_raw(number as i32))?;
        tokio::spawn(async move {
            received.recv().await;
            // A second signal ends the process at once.
            restore_default(number);

            IS_INTERRUPTED.send_replace(true);
            let _ = timeout(CLOSE_LIMIT, IS_INTERRUPTED.closed()).await;

            // A shell stops its script only if the signal has ended the process.
            let _ = nix::sys::signal::raise(number);
        });
    }
    Ok(())
}
