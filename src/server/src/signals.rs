//! SIGTERM and SIGINT stop the server. SIGHUP reloads certificates and settings and starts a
//! self-check, and SIGQUIT logs what the threads are doing, as a JVM does; the server goes on after
//! both.

use std::sync::Arc;

use admin::checks::self_check::SelfCheck;
use platform::signals::{Signal, ignore};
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
    /// Reloads the certificates and the settings, and requests a self-check. Blocks. A step that
    /// fails does not hold back the others.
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
    ignore(Signal::SIGHUP);
    ignore(Signal::SIGQUIT);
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
    let threads = match platform::threads::describe_all() {
        Ok(threads) => threads,
        Err(e) => return tracing::info!("SIGQUIT: cannot list the threads: {e}"),
    };

    tracing::info!("SIGQUIT: {} threads", threads.len());
    for thread in threads {
        tracing::info!("{thread}");
    }
}
