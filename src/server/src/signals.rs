//! SIGTERM and SIGINT stop the server. SIGHUP reloads certificates and settings and starts a
//! self-check, and SIGQUIT logs what the threads are doing, as a JVM does; the server goes on after
//! both.

use std::fs;
use std::path::Path;
use std::sync::Arc;

use admin::checks::self_check::SelfCheck;
use tokio::signal::unix::{SignalKind, signal};

use crate::error::ServerError;
use crate::reload::ConfigFile;
use crate::tls::Certificates;

/// What SIGHUP acts on.
#[derive(Clone)]
pub(crate) struct Hangup {
    pub certificates: Arc<Certificates>,
    pub file: Option<Arc<ConfigFile>>,
    pub self_check: Option<Arc<SelfCheck>>,
}

impl Hangup {
    /// Blocks. A step that fails does not hold back the others.
    fn handle(&self) {
        self.certificates.reload_all();
        match &self.file {
            Some(file) => file.reload(),
            None => tracing::info!("SIGHUP: no setting is changed: there is no file to reread"),
        }
        if let Some(self_check) = &self.self_check {
            self_check.request();
        }
    }
}

/// Keeps SIGHUP and SIGQUIT from ending a server that is still loading its data.
pub(crate) fn ignore_until_started() {
    for number in [libc::SIGHUP, libc::SIGQUIT] {
        // SAFETY: ignoring a signal installs no code.
        unsafe { libc::signal(number, libc::SIG_IGN) };
    }
}

/// Installs the handlers. The future handles the signals, and completes when one of them stops the
/// server.
pub(crate) fn catch(on_hangup: Hangup) -> Result<impl Future<Output = ()>, ServerError> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut hangup = signal(SignalKind::hangup())?;
    let mut quit = signal(SignalKind::quit())?;

    Ok(async move {
        let name = loop {
            tokio::select! {
                _ = terminate.recv() => break "SIGTERM",
                _ = interrupt.recv() => break "SIGINT",
                _ = hangup.recv() => {
                    let on_hangup = on_hangup.clone();
                    // The files may be on a disk that hangs.
                    tokio::task::spawn_blocking(move || on_hangup.handle());
                }
                _ = quit.recv() => log_threads(),
            }
        };
        tracing::info!("{name}: stopping");
    })
}

/// Logs one line about each thread. Takes none of the server's locks, so this also works when the
/// server is stuck.
fn log_threads() {
    let tasks = fs::read_dir("/proc/self/task").into_iter().flatten();
    let threads: Vec<_> = tasks
        .filter_map(|task| describe_thread(&task.ok()?.path()))
        .collect();

    tracing::info!("SIGQUIT: {} threads", threads.len());
    for thread in threads {
        tracing::info!("{thread}");
    }
}

/// What the kernel knows of the thread with this directory in /proc. `None` if the thread has
/// ended.
fn describe_thread(dir: &Path) -> Option<String> {
    let read = |name| fs::read_to_string(dir.join(name)).ok();
    let stat = read("stat")?;
    // The name may contain any character, but ends at the last parenthesis.
    let (id, rest) = stat.split_once(" (")?;
    let (name, fields) = rest.rsplit_once(") ")?;
    let state = match fields.split(' ').next()? {
        "R" => "running",
        "S" => "sleeping",
        "D" => "blocked on I/O",
        other => other,
    };

    let mut text = format!("thread {id} {name:?}: {state}");
    // Not every kernel shows these two files.
    if let Some(function) = read("wchan").filter(|name| !matches!(name.trim(), "" | "0")) {
        text += &format!(" in {}", function.trim());
    }
    let cpu_ns = read("schedstat").and_then(|text| text.split(' ').next()?.parse::<u64>().ok());
    if let Some(cpu_ns) = cpu_ns {
        text += &format!(", {} ms of CPU time", cpu_ns / 1_000_000);
    }
    Some(text)
}
