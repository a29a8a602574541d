//! Reports to systemd, for a unit of `Type=notify`. Java has no equivalent.
//!
//! The server is ready once its ports are open, with or without a quorum: otherwise
//! `systemctl start` would hang on the first member of an ensemble. A thread of its own sends all
//! messages, because a send blocks while systemd is busy.

use std::io;
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::thread::JoinHandle;
use std::time::Duration;

use admin::Status;
use base::threads::spawn_named;
use sd_notify::{NotifyState, notify};

const INTERVAL: Duration = Duration::from_secs(1);
/// How much more time each report asks for during startup. Loading a large tree takes longer than
/// the unit's `TimeoutStartSec`.
const EXTENSION_US: u32 = 90_000_000;

/// A handle to the thread that reports to systemd. The default does nothing, as outside systemd.
#[derive(Default)]
pub(crate) struct Notifier(Option<(Sender<Arc<Status>>, JoinHandle<()>)>);

impl Notifier {
    /// Starts the reporting thread, if `NOTIFY_SOCKET` is set. Only for a server that has the
    /// process to itself.
    pub(crate) fn start() -> io::Result<Notifier> {
        if std::env::var_os("NOTIFY_SOCKET").is_none() {
            return Ok(Notifier::default());
        }

        let (sender, receiver) = mpsc::channel();
        let reporter = spawn_named("systemd", move || {
            if let Err(e) = report(&receiver) {
                tracing::warn!("cannot report to systemd at NOTIFY_SOCKET: {e}");
            }
        })?;
        Ok(Notifier(Some((sender, reporter))))
    }

    pub(crate) fn notify_ready(&self, status: &Arc<Status>) {
        if let Some((sender, _)) = &self.0 {
            let _ = sender.send(status.clone());
        }
    }

    pub(crate) fn notify_stopping(self) {
        if let Some((sender, reporter)) = self.0 {
            drop(sender);
            let _ = reporter.join();
        }
    }
}

/// Sends the server's state to systemd until the server stops. The channel carries one message,
/// when the server is ready, and closes when the server stops.
fn report(channel: &Receiver<Arc<Status>>) -> io::Result<()> {
    let status = loop {
        notify(&[
            NotifyState::Status("loading the data"),
            NotifyState::ExtendTimeoutUsec(EXTENSION_US),
        ])?;
        match channel.recv_timeout(INTERVAL) {
            Ok(status) => break status,
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return Ok(()),
        }
    };

    let mut shown = describe(&status);
    notify(&[NotifyState::Ready, NotifyState::Status(&shown)])?;

    while let Err(RecvTimeoutError::Timeout) = channel.recv_timeout(INTERVAL) {
        let text = describe(&status);
        // After a failure the next round tries again.
        if text != shown && notify(&[NotifyState::Status(&text)]).is_ok() {
            shown = text;
        }
    }

    notify(&[NotifyState::Stopping, NotifyState::Status("stopping")])
}

/// The line that `systemctl status` shows.
fn describe(status: &Status) -> String {
    let mut text = match (status.outage(), status.role()) {
        (Some(outage), _) => outage,
        (None, Some(state)) => format!("serving ({})", state.name()),
        (None, None) => "not serving".to_owned(),
    };

    let alarms = status.context.alarms.list();
    let mut names: Vec<_> = alarms.iter().map(|alarm| alarm.kind.name()).collect();
    names.dedup();
    if !names.is_empty() {
        text += &format!("; alarms: {}", names.join(", "));
    }
    text
}
