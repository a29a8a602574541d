//! Restarts the process after a running member has found damage, so that a self-repair needs no
//! supervisor.
//!
//! A thread of its own does that: the new process inherits the priority of the calling thread, and
//! the checkpoint thread's priority is low.

use std::fs::{File, TryLockError};
use std::io;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc;
use std::time::Duration;

use base::threads::spawn_named;
use platform::other_processes::ExitWatch;
use storage::Locks;
use storage::java::VERSION_DIR;
use telemetry::process::exit;

/// How long to wait for the previous server's process to exit. Reached only if the previous server
/// ran in another PID namespace, on Linux before 5.3, or on macOS if nobody has reaped it.
const EXIT_TIMEOUT: Duration = Duration::from_secs(2);

static IS_STOPPING: AtomicBool = AtomicBool::new(false);

/// Starts the thread that restarts the process after damage. Only for a server that has the process
/// to itself.
pub(crate) fn enable() -> io::Result<()> {
    // Now, because the running program has no path once an upgrade has replaced the file.
    let program = std::env::current_exe();
    let (request, requested) = mpsc::channel();
    spawn_named("restart", move || {
        if requested.recv().is_ok() {
            let error = program.map_or_else(|error| error, |program| replace_process(&program));
            exit(
                1,
                &format!("start the server again to repair the damage: {error}"),
            );
        }
    })?;

    storage::restart_after_damage(move || {
        if !IS_STOPPING.load(Ordering::Relaxed) && request.send(()).is_ok() {
            loop {
                std::thread::park();
            }
        }
    });
    Ok(())
}

/// Prevents any later restart, because a server that was told to stop must not come back.
pub(crate) fn disable() {
    IS_STOPPING.store(true, Ordering::Relaxed);
}

/// Locks `version-2` until the process ends. `zkServer.sh restart` does not wait for the old
/// process, so the new one does.
pub(crate) fn announce_stop(data_dir: &Path) {
    if let Ok(dir) = File::open(data_dir.join(VERSION_DIR))
        && !base::hooks::shares_process()
        && dir.try_lock().is_ok()
    {
        std::mem::forget(dir);
    }
}

/// Waits until the previous server's process has exited, if that server has called
/// [`announce_stop`]. Otherwise returns at once.
pub(crate) fn wait_for_previous_stop(data_dir: &Path) {
    if let Ok(dir) = File::open(data_dir.join(VERSION_DIR))
        && let Err(TryLockError::WouldBlock) = dir.try_lock()
    {
        tracing::info!("waiting for the previous server to stop");
        let process = Locks::holder(data_dir).and_then(ExitWatch::open);
        let _ = dir.lock();
        // An exiting process releases its locks and ports in no particular order.
        match process {
            Some(process) => process.wait(EXIT_TIMEOUT),
            None => std::thread::sleep(EXIT_TIMEOUT),
        }
    }
}

/// Executes `program` in place of this process, with the same arguments. Returns only on failure.
fn replace_process(program: &Path) -> io::Error {
    let mut arguments = std::env::args_os();
    let name = arguments.next().unwrap_or_default();
    telemetry::logging::flush();
    Command::new(program).arg0(name).args(arguments).exec()
}
