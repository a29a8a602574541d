//! Starts, signals and queries the process of one member of `dev`.

use std::os::unix::process::{CommandExt, parent_id};
use std::path::PathBuf;
use std::process::{self, Child, Command};
use std::time::Duration;
use std::{fs, io};

use admin::report::Report;
use client::four_letter;
use nix::sys::signal::{Signal, kill};
use nix::sys::wait::{Id, WaitPidFlag, waitid};
use nix::unistd::Pid;
use proto::four_letter::Command as FourLetter;
use tokio::task::{JoinHandle, spawn_blocking};

use super::directory::{Directory, open_log};
use super::port::{Port, port_error};
use super::proxy::{MEMBER_IP, Proxy};
use crate::common::error::{Result, in_file};

/// Short, because this is also the resolution of the times that `dev` reports.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(2);
pub(super) const LOG_FILE: &str = "server.log";

pub(super) struct Member {
    pub id: u16,
    pub home: PathBuf,
    /// For clients, the AdminServer, the quorum and elections.
    pub ports: [u16; 4],
    pub is_frozen: bool,
    /// As the leader reported last. `ensemble remove` takes a vote away.
    pub is_voter: bool,
    command: Command,
    /// With the proxy's listener, so that a dead member refuses connections.
    process: Option<(Child, JoinHandle<()>)>,
    _reservations: [Port; 4],
}

impl Member {
    /// `flags` are for the server's command line.
    pub(super) fn new(
        id: u16,
        port: Port,
        flags: &[String],
        directory: &Directory,
    ) -> Result<Self> {
        let reservations = [port, Port::free()?, Port::free()?, Port::free()?];
        let home = directory.home(id);
        fs::create_dir_all(&home).map_err(in_file(&home))?;

        let mut command = Command::new(std::env::current_exe()?);
        command.arg("server").arg(home.join("zoo.cfg")).args(flags);
        // A shell's `fg` must not thaw the member.
        command.process_group(0);
        command.stdout(directory.pin()?);
        command.stderr(open_log(&home.join(LOG_FILE))?);

        let supervisor = process::id();
        // SAFETY: the closure only makes system calls, and does not allocate.
        unsafe { command.pre_exec(move || die_with(supervisor)) };

        Ok(Member {
            id,
            home,
            ports: reservations.each_ref().map(|port| port.number),
            is_frozen: false,
            is_voter: true,
            command,
            process: None,
            _reservations: reservations,
        })
    }

    pub(super) fn address(&self) -> String {
        format!("127.0.0.1:{}", self.ports[0])
    }

    pub(super) fn dashboard(&self) -> String {
        format!("http://127.0.0.1:{}/", self.ports[1])
    }

    /// Without the client address: Curator would read that from /zookeeper/config, and bypass the
    /// proxy.
    pub(super) fn server_line(&self) -> String {
        let [.., quorum, election] = self.ports;
        format!("server.{}=127.0.0.1:{quorum}:{election}\n", self.id)
    }

    pub(super) fn is_running(&self) -> bool {
        self.process.is_some() && !self.is_frozen
    }

    pub(super) fn start(&mut self, proxy: &Proxy) -> Result<()> {
        if self.process.is_none() {
            let [port, ..] = self.ports;
            let listener = Proxy::bind(port).map_err(port_error(port))?;
            let accept = proxy.clone().accept(self.id, listener);
            self.process = Some((self.command.spawn()?, tokio::spawn(accept)));
        }
        Ok(())
    }

    /// Waits until the signal has stopped or ended all threads of the member.
    pub(super) async fn signal(&mut self, signal: Signal) -> io::Result<()> {
        let Some((child, _)) = &self.process else {
            return Ok(());
        };

        let pid = Pid::from_raw(child.id().cast_signed());
        kill(pid, signal)?;
        self.is_frozen = signal == Signal::SIGSTOP;

        if self.is_frozen {
            let flags = WaitPidFlag::WSTOPPED | WaitPidFlag::WEXITED | WaitPidFlag::WNOWAIT;
            waitid(Id::Pid(pid), flags)?;
        } else if signal != Signal::SIGCONT {
            // A frozen process does not act on SIGTERM.
            kill(pid, Signal::SIGCONT)?;
            while !self.reap().await? {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }
        Ok(())
    }

    /// Returns whether the process has ended since the last call. If so, the member's port is
    /// closed.
    pub(super) async fn reap(&mut self) -> io::Result<bool> {
        if let Some((child, listener)) = &mut self.process
            && child.try_wait()?.is_some()
        {
            listener.abort();
            let _ = listener.await;
            self.process = None;
            self.is_frozen = false;
            return Ok(true);
        }
        Ok(false)
    }

    /// The response to a four-letter command, if the member gives one.
    pub(super) async fn ask(&self, command: FourLetter) -> Option<String> {
        if !self.is_running() {
            return None;
        }

        let port = self.ports[0];
        let ask = move || four_letter::ask((MEMBER_IP, port), None, command);
        spawn_blocking(ask).await.ok()?.ok()
    }

    pub(super) async fn report(&self) -> Option<Report> {
        Report::from_json(&self.ask(FourLetter::Rprt).await?)
    }

    /// For error messages, because the file may be about to be deleted.
    pub(super) fn log_tail(&self) -> String {
        let log = fs::read_to_string(self.home.join(LOG_FILE)).unwrap_or_default();
        let lines = Vec::from_iter(log.lines());
        lines[lines.len().saturating_sub(5)..].join("\n")
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        if let Some((child, _)) = &mut self.process {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

/// Has the kernel kill the calling process, even a frozen one, when its parent ends.
fn die_with(parent: u32) -> io::Result<()> {
    nix::sys::prctl::set_pdeathsig(Signal::SIGKILL)?;
    if parent_id() != parent {
        return Err(io::ErrorKind::NotFound.into());
    }
    Ok(())
}
