//! Starts, signals and queries the process of one member of `dev`.

use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;
use std::{fs, io};

use admin::report::Report;
use client::four_letter;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use platform::child::{TiedChild, TiedCommand};
use platform::sockets::SECOND_LOOPBACK;
use proto::four_letter::Command as FourLetter;
use tokio::task::{JoinHandle, spawn_blocking};

use super::directory::{Directory, open_log};
use super::port::{Port, port_error};
use super::proxy::Proxy;
use crate::common::error::{Result, in_file};

/// The interval at which members are polled. Short, because this is also the resolution of the
/// times that `dev` reports.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(2);
pub(super) const LOG_FILE: &str = "server.log";

pub(super) struct Member {
    pub id: u16,
    pub home: PathBuf,
    /// The ports for clients, the AdminServer, the quorum and elections.
    pub ports: [u16; 4],
    /// Where the member itself listens for clients, behind the proxy.
    pub backend: SocketAddr,
    pub is_frozen: bool,
    /// As the leader reported last. `ensemble remove` takes a vote away.
    pub is_voter: bool,
    command: TiedCommand,
    /// The member's process, and the task of the proxy's listener. Both end together, so that a
    /// dead member refuses connections.
    process: Option<(TiedChild, JoinHandle<()>)>,
    _reservations: Vec<Port>,
}

impl Member {
    /// Prepares a member without starting it: reserves the ports, and creates the directory and the
    /// command. `flags` are for the server's command line.
    pub(super) fn new(
        id: u16,
        port: Port,
        flags: &[String],
        directory: &Directory,
    ) -> Result<Self> {
        let reservations = [port, Port::free()?, Port::free()?, Port::free()?];
        let ports = reservations.each_ref().map(Port::number);
        let mut reservations = Vec::from(reservations);
        let backend = match SECOND_LOOPBACK {
            Some(address) => (address, ports[0]),
            None => {
                let port = Port::free()?;
                let number = port.number();
                reservations.push(port);
                (Ipv4Addr::LOCALHOST, number)
            }
        };

        let home = directory.home(id);
        fs::create_dir_all(&home).map_err(in_file(&home))?;

        let mut command = Command::new(std::env::current_exe()?);
        command.arg("server").arg(home.join("zoo.cfg")).args(flags);
        // A shell's `fg` must not thaw the member.
        command.process_group(0);
        command.stdout(directory.pin()?);
        command.stderr(open_log(&home.join(LOG_FILE))?);

        Ok(Member {
            id,
            home,
            ports,
            backend: backend.into(),
            is_frozen: false,
            is_voter: true,
            command: TiedCommand::new(command),
            process: None,
            _reservations: reservations,
        })
    }

    pub(super) fn address(&self) -> String {
        format!("127.0.0.1:{}", self.ports[0])
    }

    pub(super) fn backend_host_and_port(&self) -> (String, u16) {
        (self.backend.ip().to_string(), self.backend.port())
    }

    pub(super) fn dashboard(&self) -> String {
        format!("http://127.0.0.1:{}/", self.ports[1])
    }

    /// Returns the member's `server.N` line. The line has no client address, because Curator would
    /// read that from /zookeeper/config, and bypass the proxy.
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
            let accept = proxy.clone().accept(self.id, self.backend, listener);
            self.process = Some((self.command.spawn()?, tokio::spawn(accept)));
        }
        Ok(())
    }

    /// Sends a signal to the member. Except for SIGCONT, waits until the signal has stopped or
    /// ended all threads of the member.
    pub(super) async fn signal(&mut self, signal: Signal) -> io::Result<()> {
        let Some((child, _)) = &self.process else {
            return Ok(());
        };

        let pid = Pid::from_raw(child.process.id().cast_signed());
        kill(pid, signal)?;
        self.is_frozen = signal == Signal::SIGSTOP;

        if self.is_frozen {
            child.wait_until_stopped()?;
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
            && child.process.try_wait()?.is_some()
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

        let (host, port) = self.backend_host_and_port();
        let ask = move || four_letter::ask((&host, port), None, command);
        spawn_blocking(ask).await.ok()?.ok()
    }

    pub(super) async fn report(&self) -> Option<Report> {
        Report::from_json(&self.ask(FourLetter::Rprt).await?)
    }

    /// Returns the last lines of the member's log. Error messages quote these, because the file may
    /// be about to be deleted.
    pub(super) fn log_tail(&self) -> String {
        let log = fs::read_to_string(self.home.join(LOG_FILE)).unwrap_or_default();
        let lines = Vec::from_iter(log.lines());
        lines[lines.len().saturating_sub(5)..].join("\n")
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        if let Some((child, _)) = &mut self.process {
            let _ = child.process.kill();
            let _ = child.process.wait();
        }
    }
}
