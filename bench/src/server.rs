//! How to reach a server: its address, TLS and credentials. Knows nothing of workloads.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream, ToSocketAddrs};
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use rustls::{ClientConnection, StreamOwned};

use crate::conn::read_frame;
use crate::wire;

const SETUP_TIMEOUT: Duration = Duration::from_mins(1);

type Secured = io::Result<StreamOwned<ClientConnection, TcpStream>>;

#[derive(Clone)]
pub struct Server {
    pub(crate) address: SocketAddr,
    /// Schemes and their credentials.
    pub(crate) auth: Vec<(String, String)>,
    tls_handshake: Option<Rc<dyn Fn(TcpStream) -> Secured>>,
}

/// Prefers IPv4, because `localhost` may have both kinds of address while the server listens on
/// 127.0.0.1.
pub fn address(name: &str) -> Result<SocketAddr> {
    name.to_socket_addrs()
        .map_err(|e| anyhow!("cannot resolve {name}: {e}"))?
        .min_by_key(SocketAddr::is_ipv6)
        .with_context(|| format!("{name} has no address"))
}

impl Server {
    pub fn new(name: &str, auth: &[(String, String)]) -> Result<Server> {
        Ok(Server {
            address: address(name)?,
            auth: auth.to_vec(),
            tls_handshake: None,
        })
    }

    pub fn secure_with(&mut self, handshake: impl Fn(TcpStream) -> Secured + 'static) {
        self.tls_handshake = Some(Rc::new(handshake));
    }

    pub(crate) fn uses_tls(&self) -> bool {
        self.tls_handshake.is_some()
    }

    /// Opens a blocking connection, and asks for a session.
    pub(crate) fn connect(&self, timeout: Duration) -> Result<Stream> {
        let failed = || format!("cannot connect to {}", self.address);
        let tcp = TcpStream::connect_timeout(&self.address, SETUP_TIMEOUT).with_context(failed)?;
        tcp.set_nodelay(true)?;
        tcp.set_read_timeout(Some(SETUP_TIMEOUT))?;

        let mut stream = match &self.tls_handshake {
            None => Stream { tcp, tls: None },
            Some(handshake) => {
                let (tls, tcp) = handshake(tcp).with_context(failed)?.into_parts();
                let tls = Some(Box::new(tls));
                Stream { tcp, tls }
            }
        };

        let mut hello = Vec::new();
        wire::connect(&mut hello, timeout);
        stream.send(&hello)?;
        Ok(stream)
    }

    /// Waits for the session that [`Server::connect`] has asked for, and authenticates.
    pub(crate) fn establish(&self, stream: &mut Stream) -> Result<()> {
        let frame = read_frame(stream).context("no answer to a session's handshake")?;
        wire::check_granted(&frame)?;

        for (scheme, secret) in &self.auth {
            let mut request = Vec::new();
            wire::auth(&mut request, scheme, secret);
            stream.send(&request)?;
            let frame = read_frame(stream).context("no answer to the credentials")?;
            ensure!(
                wire::reply(&frame)?.err == 0,
                "the server rejected the credentials"
            );
        }
        Ok(())
    }
}

/// A connection, blocking or not. Unlike rustls' own stream, a write never reads, which would hide
/// input from the poller.
pub(crate) struct Stream {
    pub tcp: TcpStream,
    pub tls: Option<Box<ClientConnection>>,
}

impl Stream {
    /// For a blocking connection.
    pub(crate) fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.write_all(bytes)?;
        self.flush()
    }
}

impl Read for Stream {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let Some(tls) = &mut self.tls else {
            return self.tcp.read(buffer);
        };
        while tls.wants_read() {
            if tls.read_tls(&mut self.tcp)? == 0 {
                return Ok(0);
            }
            tls.process_new_packets().map_err(io::Error::other)?;
        }
        tls.reader().read(buffer)
    }
}

impl Write for Stream {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.flush()?;
        match &mut self.tls {
            None => self.tcp.write(bytes),
            Some(tls) => tls.writer().write(bytes),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        while let Some(tls) = self.tls.as_mut().filter(|tls| tls.wants_write()) {
            tls.write_tls(&mut self.tcp)?;
        }
        Ok(())
    }
}
