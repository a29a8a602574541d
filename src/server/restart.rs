//! Restarts the process after a running member has found damage, so that a self-repair needs no supervisor.
//!
//! A thread of its own does that: the new process inherits the priority of the calling thread, and the checkpoint
//! thread's priority is low.

use std::fs::{File, TryLockError};
use std::io;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc;
use std::time::Duration;

use base::process::{exit, thread};
use storage::java::VERSION_DIR;

static IS_STOPPING: AtomicBool = AtomicBool::new(false);

/// Only for a server that has the process to itself.
pub(crate) fn enable() -> io::Result<()> {
    // Now, because the running program has no path once an upgrade has replaced the file.
    let program = std::env::current_exe();
    let (request, requested) = mpsc::channel();
    thread("restart", move || {
        if requested.recv().is_ok() {
            let error = program.map_or_else(|error| error, |program| replace_process(&program));
            exit(
                1,
                &format!("start the server again to repair the damage: {error}"),
            );
        }
    })?;
    storage::repair::restart_after_damage(move || {
        if !IS_STOPPING.load(Ordering::Relaxed) && request.send(()).is_ok() {
            loop {
                std::thread::park();
            }
        }
    });
    Ok(())
}

/// A server that was told to stop must not come back.
pub(crate) fn disable() {
    IS_STOPPING.store(true, Ordering::Relaxed);
}

/// Locks `version-2` until the process ends. `zkServer.sh restart` does not wait for the old process, so the new one does.
pub(crate) fn announce_stop(data_dir: &Path) {
    if let Ok(dir) = File::open(data_dir.join(VERSION_DIR))
        && !base::hooks::shares_process()
        && dir.try_lock().is_ok()
    {
        std::mem::forget(dir);
    }
}

pub(crate) fn wait_for_previous_stop(data_dir: &Path) {
    if let Ok(dir) = File::open(data_dir.join(VERSION_DIR))
        && let Err(TryLockError::WouldBlock) = dir.try_lock()
    {
        tracing::info!("waiting for the previous server to stop");
        let _ = dir.lock();
        // An exiting process releases its locks and ports in no particular order.
        std::thread::sleep(Duration::from_millis(500));
    }
}

/// Returns only on failure.
fn replace_process(program: &Path) -> io::Error {
    let mut arguments = std::env::args_os();
    let name = arguments.next().unwrap_or_default();
    Command::new(program).arg0(name).args(arguments).exec()
}
