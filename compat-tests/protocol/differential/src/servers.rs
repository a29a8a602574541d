//! One side of the comparison: a standalone server or an ensemble, which `harness/launch supervise`
//! runs.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use anyhow::{Context, Result, ensure};

use crate::admin::Admin;
use crate::profile::{JVMFLAGS, Profile};

pub(crate) struct Server {
    pub kind: String,
    launcher: PathBuf,
    directory: PathBuf,
    profile: Profile,
    starts: usize,
    child: Option<Child>,
    /// The client address of each member, the leader's first.
    addresses: Vec<SocketAddr>,
    /// One superuser session per member.
    admins: Vec<Admin>,
}

impl Server {
    /// A comma-separated `kind` starts an ensemble.
    pub(crate) fn start(
        kind: &str,
        launcher: &Path,
        directory: PathBuf,
        profile: &Profile,
    ) -> Result<Server> {
        let mut server = Server {
            kind: kind.to_string(),
            launcher: launcher.to_path_buf(),
            directory,
            profile: *profile,
            starts: 0,
            child: None,
            addresses: Vec::new(),
            admins: Vec::new(),
        };
        server.restart()?;
        Ok(server)
    }

    /// Stops the previous server, and starts a new one with empty directories.
    pub(crate) fn restart(&mut self) -> Result<()> {
        self.stop();
        self.starts += 1;
        let directory = self
            .directory
            .join(format!("{}-{}", self.profile.name, self.starts));
        let mut child = Command::new(&self.launcher)
            .arg("supervise")
            .arg(&self.kind)
            .arg(&directory)
            .args(self.profile.lines())
            .env("JVMFLAGS", JVMFLAGS)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .context("cannot run the launcher")?;
        let mut line = String::new();
        if let Some(output) = child.stdout.take() {
            BufReader::new(output).read_line(&mut line)?;
        }
        self.child = Some(child);
        let ports: Vec<u16> = line
            .split_whitespace()
            .map(str::parse)
            .collect::<Result<_, _>>()?;
        ensure!(!ports.is_empty(), "{} did not start", self.kind);
        let address = |port: &u16| SocketAddr::from(([127, 0, 0, 1], *port));
        self.addresses = ports.iter().map(address).collect();
        self.admins = self
            .addresses
            .iter()
            .map(|address| Admin::open(*address))
            .collect::<Result<_>>()?;
        Ok(())
    }

    /// The superuser session on the leader.
    pub(crate) fn admin(&mut self) -> Result<&mut Admin> {
        self.admins.first_mut().context("the server is not running")
    }

    pub(crate) fn admins(&mut self) -> &mut [Admin] {
        &mut self.admins
    }

    /// The leader's client address.
    pub(crate) fn address(&self) -> SocketAddr {
        self.addresses[0]
    }

    /// The addresses for a script's clients, rotated by `turn`. Each client gets its own member, if
    /// there are enough.
    pub(crate) fn addresses(&self, turn: u64) -> Vec<SocketAddr> {
        let mut addresses = self.addresses.clone();
        let members = addresses.len().max(1) as u64;
        addresses.rotate_left((turn % members) as usize);
        addresses
    }

    /// Fails if the process has exited on its own.
    pub(crate) fn check(&mut self) -> Result<()> {
        let Some(child) = &mut self.child else {
            anyhow::bail!("not running")
        };
        ensure!(child.try_wait()?.is_none(), "{} ended by itself", self.kind);
        Ok(())
    }

    /// How many transactions carried a digest that differed from the tree's digest after the
    /// transaction was applied.
    pub(crate) fn digest_mismatches(&self) -> Result<u64> {
        let counts = self.addresses.iter().map(digest_mismatches_at);
        Ok(counts.collect::<Result<Vec<u64>>>()?.iter().sum())
    }

    /// Java's `PrepRequestProcessor` computes wrong digests in corner cases that the scripts reach.
    pub(crate) fn has_reliable_digests(&self) -> bool {
        self.kind.starts_with("ferrokeeper")
    }

    /// The launcher stops its servers when its standard input ends.
    fn stop(&mut self) {
        self.admins.clear();
        if let Some(mut child) = self.child.take() {
            drop(child.stdin.take());
            let _ = child.wait();
        }
    }
}

fn digest_mismatches_at(address: &SocketAddr) -> Result<u64> {
    const NAME: &str = "zk_digest_mismatches_count\t";
    let mut stream = TcpStream::connect(address)?;
    stream.write_all(b"mntr")?;
    let mut text = String::new();
    stream.read_to_string(&mut text)?;
    let count = text.lines().find_map(|line| line.strip_prefix(NAME));
    Ok(count
        .context("mntr has no digest_mismatches_count")?
        .trim()
        .parse()?)
}

impl Drop for Server {
    fn drop(&mut self) {
        self.stop();
    }
}
