//! The client ports. A reconfiguration can open, move or close them at runtime. Existing
//! connections survive a move. Corresponds to Java's `QuorumPeer.processReconfig` and
//! `ServerCnxnFactory.reconfigure`.

mod accept;
mod connection;
#[cfg(test)]
mod handshake_tests;
pub(crate) mod loops;
mod slots;
mod socket;
pub(crate) mod transport;

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{fmt, io};

use base::address_family::PreferredFamily;
use base::java_text;
use base::locks::Mutex;
use config::Config;
use net::FourLetterHandler;
use net::listener::{self, BACKLOG, Keepalive, PerFamily};
use pipeline::Pipeline;
use proto::membership::{HostText, ListenAddress, ServerLine, with_zone};
use quorum::Listeners;
use socket2::Socket;
use telemetry::logging::RepeatFilter;
use tokio::task::AbortHandle;

use crate::client_port::loops::Loops;
use crate::client_port::slots::Slots;
use crate::client_port::transport::Security;

pub(crate) use self::connection::free_thread_buffers;

/// Retry delay for binding a new address, which another server may still be releasing.
const BIND_RETRY: Duration = Duration::from_millis(500);

/// A listening socket, and its address.
type Bound = (Socket, SocketAddr);

/// The plain or the secure client port, which may be open or closed.
pub(crate) struct ClientPort {
    /// Length of the accept queue.
    backlog: u32,
    keepalive: bool,
    family: PreferredFamily,
    security: Security,
    slots: Arc<Slots>,
    loops: Arc<Loops>,
    pipeline: Arc<Pipeline>,
    commands: Arc<dyn FourLetterHandler>,
    state: Mutex<PortState>,
}

#[derive(Default)]
struct PortState {
    /// `None` while the port is closed.
    address: Option<ListenAddress>,
    /// Whether the address comes from this server's `server.N` line. A port set in zoo.cfg stays
    /// open if the line has none.
    follows_server_line: bool,
    accepting: Option<AbortHandle>,
}

/// The addresses at which this server can be reached.
pub(crate) struct ClientPorts {
    pub plain: Arc<ClientPort>,
    /// `None` without certificates.
    pub secure: Option<Arc<ClientPort>>,
    pub dashboard: Option<String>,
}

impl Listeners for ClientPorts {
    fn addresses(&self) -> [Option<ListenAddress>; 2] {
        [Some(&self.plain), self.secure.as_ref()].map(|port| port?.state.lock().address.clone())
    }

    /// Moves both ports to the addresses of this server's line. A line without client ports changes
    /// nothing, as in ZooKeeper 3.9.
    fn follow(&self, own: &ServerLine) {
        if !own.has_client_ports() {
            return;
        }

        self.plain.follow(own.client.as_ref());
        match (&self.secure, &own.secure_client) {
            (Some(port), address) => port.follow(address.as_ref()),
            (None, Some(address)) => tracing::error!(
                "cannot listen for clients with TLS on {address}: set ssl.keyStore.* and ssl.trustStore.*, and \
                 restart. This server does not start again without them"
            ),
            (None, None) => {}
        }
    }
}

impl fmt::Display for ClientPorts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.addresses() {
            [Some(plain), None] => write!(f, "clients on {plain}")?,
            [None, Some(secure)] => write!(f, "clients with TLS on {secure}")?,
            [Some(plain), Some(secure)] => write!(f, "clients on {plain}, with TLS on {secure}")?,
            [None, None] => f.write_str("no port for clients")?,
        }
        match &self.dashboard {
            Some(url) => write!(f, "; dashboard {url}"),
            None => Ok(()),
        }
    }
}

impl ClientPort {
    /// A closed port.
    pub(crate) fn new(
        config: &Config,
        security: Security,
        loops: &Arc<Loops>,
        pipeline: &Arc<Pipeline>,
        commands: Arc<dyn FourLetterHandler>,
    ) -> Arc<ClientPort> {
        Arc::new(ClientPort {
            backlog: config.listen_backlog.unwrap_or(BACKLOG),
            keepalive: config.client_tcp_keepalive,
            family: config.preferred_family,
            security,
            slots: Arc::default(),
            loops: loops.clone(),
            pipeline: pipeline.clone(),
            commands,
            state: Mutex::default(),
        })
    }

    /// Binds the resolved addresses, and starts accepting clients there. Unlike a move, this does
    /// not retry.
    pub(crate) fn open(
        self: &Arc<Self>,
        address: ListenAddress,
        resolved: PerFamily<SocketAddr>,
    ) -> io::Result<()> {
        let accept = self
            .clone()
            .accept_on_all(resolved.bind(|at| self.bind(&address, at))?);

        let mut state = self.state.lock();
        state.address = Some(address);
        state.accepting = Some(self.loops.spawn(accept));
        Ok(())
    }

    /// Moves to the address from the `server.N` line as soon as that address is free. Closes the
    /// port if the line no longer has an address.
    ///
    /// A move keeps the existing connections. Closing the secure port disconnects the clients with
    /// TLS, and closing the plain port disconnects those without.
    fn follow(self: &Arc<Self>, address: Option<&ListenAddress>) {
        let mut state = self.state.lock();
        state.follows_server_line |= address.is_some();
        if !state.follows_server_line || state.address.as_ref() == address {
            return;
        }

        match (&state.address, address) {
            (Some(old), Some(new)) => {
                tracing::info!("the client port moves from {old} to {new}")
            }
            (Some(old), None) => tracing::info!("closing the client port on {old}"),
            (None, _) => {}
        }

        state.address = address.cloned();
        if let Some(accepting) = state.accepting.take() {
            accepting.abort();
        }
        let Some(address) = address.cloned() else {
            drop(state);
            let is_secure = matches!(self.security, Security::Tls(_));
            let mut clients = self.pipeline.connections().all();
            clients.retain(|client| client.is_secure() == is_secure);
            return clients.iter().for_each(|client| client.shed());
        };

        state.accepting = Some(self.loops.spawn(self.clone().accept_when_free(address)));
    }

    /// Tries to bind `address` until that succeeds, and then accepts clients there.
    async fn accept_when_free(self: Arc<Self>, address: ListenAddress) {
        let mut trouble = RepeatFilter::default();
        loop {
            match self.resolve_and_bind(&address).await {
                Ok(listeners) => return self.accept_on_all(listeners).await,
                Err(error) if trouble.admit(&error.to_string(), Instant::now()) => {
                    tracing::error!("cannot listen for clients on {address}, retrying: {error}");
                }
                Err(_) => {}
            }
            tokio::time::sleep(BIND_RETRY).await;
        }
    }

    async fn accept_on_all(self: Arc<Self>, listeners: PerFamily<Bound>) {
        let accept = |(listener, address)| self.clone().accept(listener, address);
        match listeners.other {
            Some(other) => {
                tokio::join!(accept(other), accept(listeners.preferred));
            }
            None => accept(listeners.preferred).await,
        }
    }

    async fn resolve_and_bind(&self, address: &ListenAddress) -> io::Result<PerFamily<Bound>> {
        let family = self.family;
        let name = address.clone();
        let resolve = move || net::resolve::resolve(&name, family).map_err(io::Error::other);
        let resolved = tokio::task::spawn_blocking(resolve).await??;
        resolved.bind(|at| self.bind(address, at))
    }

    fn bind(&self, name: &ListenAddress, address: SocketAddr) -> io::Result<Bound> {
        let keepalive = if self.keepalive {
            Keepalive::On
        } else {
            Keepalive::Off
        };
        let listener = listener::bind(address, self.backlog, keepalive)?;
        let address = listener.local_addr()?.as_socket().unwrap_or(address);

        // Testcontainers set-ups wait for exactly this line of Java's.
        let host = self.java_host(name, address);
        tracing::info!("binding to port {host}:{}", address.port());
        Ok((listener, address))
    }

    /// Formats a host like Java's `InetSocketAddress`: the name if there is one, a slash, and the
    /// IP address. Java omits the wildcard's name if the port comes from a `server.N` line. Set-ups
    /// wait for the longer form.
    fn java_host(&self, name: &ListenAddress, bound: SocketAddr) -> String {
        let is_literal = |host: &str| host.parse::<Ipv4Addr>().is_ok() || with_zone(host).is_some();
        match name.host.as_deref() {
            Some(host) if is_literal(host) => format!("/{}", HostText(host)),
            Some(host) => format!("{host}/{}", HostText(&java_text::ip(bound.ip()))),
            None if self.family == PreferredFamily::Ipv6 && bound.is_ipv6() => {
                "::/[0:0:0:0:0:0:0:0]".to_owned()
            }
            None => "0.0.0.0/0.0.0.0".to_owned(),
        }
    }
}
