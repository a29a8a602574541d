//! Bare servers: the floor for a workload. They send the messages and do the fdatasyncs that the
//! protocol requires, and keep next to no state. A real server can only add to that work.
//!
//! One thread runs one loop: read all input, send what follows from it, sync all new proposals as
//! one group, and send what follows from the sync. This module has the sockets and the loop;
//! `replica` decides what to send to other members, and `clients` what to send to clients.

mod clients;
mod log;
mod queue;
mod replica;
mod responses;

use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::Parser;
use clients::Clients;
use ferrokeeper_bench::conn::Conn;
use ferrokeeper_bench::poller::{Poller, raise_descriptor_limit};
use ferrokeeper_bench::{SCRATCH_BYTES, address, random_data};
use log::Log;
use replica::Replica;

/// The server's allocator.
#[global_allocator]
static ALLOCATOR: platform::allocator::Allocator = platform::allocator::Allocator;

const CONNECTIONS_MAX: u64 = 2000;
const FOLLOWERS: u8 = 2;

/// Poller tokens below this one are indexes of links.
const LISTENER: usize = FOLLOWERS as usize;
const FIRST_CLIENT: usize = LISTENER + 1;

/// A server that does only what the protocol requires: the floor for zkload's workloads
#[derive(Parser)]
#[command(name = "floor")]
struct Arguments {
    /// The address for clients
    #[arg(long, default_value = "127.0.0.1:2181", value_parser = address)]
    server: SocketAddr,
    /// Bytes of data in a node
    #[arg(long, default_value_t = 100)]
    size: usize,
    /// Sync every write to a file in this directory before the response
    #[arg(long)]
    dir: Option<PathBuf>,
    /// Be the leader of three, and accept the two followers at this address
    #[arg(long, value_name = "ADDRESS", value_parser = address, conflicts_with = "follow")]
    lead: Option<SocketAddr>,
    /// Be a follower of the leader with this --lead
    #[arg(long, value_name = "ADDRESS", value_parser = address)]
    follow: Option<SocketAddr>,
}

fn main() -> Result<()> {
    let arguments = Arguments::parse();
    raise_descriptor_limit(CONNECTIONS_MAX)?;
    let role = match (arguments.lead, arguments.follow) {
        (Some(at), _) => Role::Leader(at),
        (_, Some(at)) => Role::Follower(at),
        _ => Role::Standalone,
    };
    let data = random_data(arguments.size);
    serve(arguments.server, role, arguments.dir.as_deref(), &data)
}

/// The address is the one at which the leader accepts its followers.
#[derive(Clone, Copy)]
enum Role {
    Standalone,
    Leader(SocketAddr),
    Follower(SocketAddr),
}

struct Server {
    poller: Poller,
    listener: TcpListener,
    links: Vec<Conn>,
    replica: Replica,
    clients: Clients,
    log: Option<Log>,
}

/// Serves until the process is killed or a link closes. Every znode contains `data`, whatever
/// clients write. Without a `directory` nothing is written. The client port opens when the ensemble
/// is complete.
fn serve(address: SocketAddr, role: Role, directory: Option<&Path>, data: &[u8]) -> Result<()> {
    let log = directory.map(Log::create).transpose()?;
    let (member, streams, replica) = match role {
        Role::Standalone => (0, Vec::new(), Replica::leader(0)),
        Role::Leader(at) => (0, accept_followers(at)?, Replica::leader(FOLLOWERS.into())),
        Role::Follower(at) => {
            let (member, stream) = join_leader(at)?;
            (member, vec![stream], Replica::follower())
        }
    };
    let poller = Poller::new()?;
    let links = streams.into_iter().enumerate();
    let links = links.map(|(token, stream)| register(&poller, stream, token));
    let links = links.collect::<Result<_>>()?;
    let listener = TcpListener::bind(address).with_context(|| format!("cannot bind {address}"))?;
    listener.set_nonblocking(true)?;
    poller.add(&listener, LISTENER)?;
    let mut server = Server {
        poller,
        listener,
        links,
        replica,
        clients: Clients::new(member, data),
        log,
    };
    server.run()
}

/// Waits for all followers, and then sends each its member number.
fn accept_followers(address: SocketAddr) -> Result<Vec<TcpStream>> {
    let listener = TcpListener::bind(address).with_context(|| format!("cannot bind {address}"))?;
    let streams = listener.incoming().take(FOLLOWERS.into());
    let mut streams = streams.collect::<Result<Vec<_>, _>>()?;
    for (stream, member) in streams.iter_mut().zip(1..) {
        stream.write_all(&[member])?;
    }
    Ok(streams)
}

/// Waits for the leader, which may start later. Returns the member number and the link.
fn join_leader(address: SocketAddr) -> Result<(u8, TcpStream)> {
    let mut stream = loop {
        match TcpStream::connect(address) {
            Err(e) if e.kind() == ErrorKind::ConnectionRefused => {
                thread::sleep(Duration::from_millis(10));
            }
            other => break other.with_context(|| format!("cannot connect to {address}"))?,
        }
    };
    let mut member = [0];
    let greeting = stream.read_exact(&mut member);
    greeting.with_context(|| format!("the leader at {address} did not accept this follower"))?;
    Ok((member[0], stream))
}

fn register(poller: &Poller, stream: TcpStream, token: usize) -> Result<Conn> {
    stream.set_nonblocking(true)?;
    stream.set_nodelay(true)?;
    poller.add(&stream, token)?;
    Ok(Conn::new(stream))
}

impl Server {
    fn run(&mut self) -> Result<()> {
        let mut scratch = vec![0; SCRATCH_BYTES];
        let mut ready = Vec::new();
        loop {
            self.poller.wait(Duration::MAX, &mut ready)?;
            for &(token, _, closed) in &ready {
                match token {
                    ..LISTENER => {
                        let open = self.links[token]
                            .receive(&mut scratch, |_, packet| {
                                self.replica.receive(token, packet)
                            })
                            .context("the link to another member failed")?;
                        ensure!(open && !closed, "another member has ended");
                    }
                    LISTENER => self.clients.accept(&self.listener, &self.poller)?,
                    FIRST_CLIENT.. => {
                        self.clients.receive(
                            token,
                            closed,
                            &mut scratch,
                            &mut self.replica,
                            &self.poller,
                        );
                    }
                }
            }
            // Sends before the sync, so that the members sync at the same time.
            self.apply_and_send()?;
            if !self.replica.group().is_empty() {
                if let Some(log) = &mut self.log {
                    log.sync(self.replica.group())?;
                }
                self.replica.synced();
                self.apply_and_send()?;
            }
        }
    }

    fn apply_and_send(&mut self) -> Result<()> {
        for (token, outbox) in self.replica.outboxes() {
            let link = &mut self.links[token];
            link.out.append(outbox);
            link.flush(&self.poller, token)?;
        }
        self.replica
            .apply(|session, request| self.clients.apply(session, request))?;
        self.clients.flush(&self.poller);
        Ok(())
    }
}
