//! The client ports. A reconfiguration can open, move or close them at runtime. Existing connections survive a move.
//! Corresponds to Java's `QuorumPeer.processReconfig` and `ServerCnxnFactory.reconfigure`.

mod accept;
mod connection;
#[cfg(test)]
mod handshake_tests;
pub mod loops;
mod socket;
pub mod transport;

use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use base::locks::Mutex;
use base::logging::RepeatFilter;
use net::FourLetterHandler;
use net::listener::{self, ListenSettings};
use pipeline::Pipeline;
use proto::membership::{ListenAddress, ServerLine};
use socket2::Socket;
use tokio::task::AbortHandle;

use crate::client_port::accept::Counts;
use crate::client_port::loops::Loops;
use crate::client_port::transport::Security;

/// Retry delay for binding a new address, which another server may still be releasing.
const BIND_RETRY: Duration = Duration::from_millis(500);

pub struct ClientPort {
    settings: ListenSettings,
    security: Security,
    counts: Arc<Counts>,
    loops: Arc<Loops>,
    pipeline: Arc<Pipeline>,
    commands: Arc<dyn FourLetterHandler>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// `None` while the port is closed.
    address: Option<ListenAddress>,
    /// Whether the address comes from this server's `server.N` line. A port set in zoo.cfg stays open if the line has
    /// none.
    is_of_line: bool,
    accepting: Option<AbortHandle>,
}

/// The addresses at which this server can be reached.
#[derive(Default)]
pub struct ClientPorts {
    pub plain: Option<Arc<ClientPort>>,
    /// `None` without certificates.
    pub secure: Option<Arc<ClientPort>>,
    pub dashboard: Option<String>,
}

impl quorum::Listeners for ClientPorts {
    fn numbers(&self) -> [Option<u16>; 2] {
        [&self.plain, &self.secure].map(|port| port.as_ref()?.number())
    }

    /// A line without client ports changes nothing, as in ZooKeeper 3.9.
    fn follow(&self, own: &ServerLine) {
        if !own.has_client_ports() {
            return;
        }
        if let Some(port) = &self.plain {
            port.follow(own.client.as_ref());
        }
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
        let address = |port: &Option<Arc<ClientPort>>| port.as_ref()?.state.lock().address.clone();
        match (address(&self.plain), address(&self.secure)) {
            (Some(plain), None) => write!(f, "clients on {plain}")?,
            (None, Some(secure)) => write!(f, "clients with TLS on {secure}")?,
            (Some(plain), Some(secure)) => {
                write!(f, "clients on {plain}, with TLS on {secure}")?;
            }
            (None, None) => f.write_str("no port for clients")?,
        }
        match &self.dashboard {
            Some(url) => write!(f, "; dashboard {url}"),
            None => Ok(()),
        }
    }
}

impl ClientPort {
    /// Starts listening if `address` is set. `settings` holds the resolved address.
    pub fn open(
        address: Option<ListenAddress>,
        settings: ListenSettings,
        security: Security,
        loops: Arc<Loops>,
        pipeline: Arc<Pipeline>,
        commands: Arc<dyn FourLetterHandler>,
    ) -> io::Result<Arc<ClientPort>> {
        let port = Arc::new(ClientPort {
            settings,
            security,
            counts: Arc::default(),
            loops,
            pipeline,
            commands,
            state: Mutex::default(),
        });
        if address.is_some() {
            let listener = listener::bind(&port.settings)?;
            log_binding(&listener, port.settings.address, &port.security);
            let accept = port.clone().accept(listener, port.settings.address);
            let mut state = port.state.lock();
            state.address = address;
            state.accepting = Some(port.loops.spawn(accept));
        }
        Ok(port)
    }

    /// Moves to the address from the `server.N` line as soon as that address is free. Closes the port if the line no
    /// longer has an address.
    fn follow(self: &Arc<Self>, address: Option<&ListenAddress>) {
        let mut state = self.state.lock();
        state.is_of_line |= address.is_some();
        if !state.is_of_line || state.address.as_ref() == address {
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
            let mut clients = self.pipeline.connections.all();
            clients.retain(|client| client.is_secure() == is_secure);
            return clients.iter().for_each(|client| client.kill());
        };
        let port = self.clone();
        state.accepting = Some(self.loops.spawn(async move {
            let (listener, at) = port.bind(&address).await;
            log_binding(&listener, at, &port.security);
            port.accept(listener, at).await;
        }));
    }

    /// `None` while the port is closed.
    pub fn number(&self) -> Option<u16> {
        self.state.lock().address.as_ref().map(|at| at.port)
    }

    async fn bind(&self, address: &ListenAddress) -> (Socket, SocketAddr) {
        let mut trouble = RepeatFilter::default();
        loop {
            match self.try_bind(address).await {
                Ok(bound) => return bound,
                Err(error) if trouble.should_log(&error.to_string(), Instant::now()) => {
                    tracing::error!("cannot listen for clients on {address}, retrying: {error}");
                }
                Err(_) => {}
            }
            tokio::time::sleep(BIND_RETRY).await;
        }
    }

    async fn try_bind(&self, address: &ListenAddress) -> io::Result<(Socket, SocketAddr)> {
        let address = address.clone();
        let resolve = move || net::resolve::resolve(&address).map_err(io::Error::other);
        let address = tokio::task::spawn_blocking(resolve).await??;
        let settings = ListenSettings {
            address,
            ..self.settings.clone()
        };
        Ok((listener::bind(&settings)?, address))
    }

    async fn accept(self: Arc<Self>, listener: Socket, address: SocketAddr) {
        let settings = ListenSettings {
            address,
            ..self.settings.clone()
        };
        accept::run(
            listener,
            settings,
            self.counts.clone(),
            self.loops.clone(),
            self.pipeline.clone(),
            self.commands.clone(),
            self.security.clone(),
        )
        .await;
    }
}

fn log_binding(listener: &Socket, pending_command: SocketAddr, security: &Security) {
    let local = listener.local_addr().ok();
    let address = local
        .and_then(|local| local.as_socket())
        .unwrap_or(pending_command);
    match security {
        Security::Tls(_) => tracing::info!("binding to port {address} (TLS)"),
        _ => tracing::info!("binding to port {address}"),
    }
}
