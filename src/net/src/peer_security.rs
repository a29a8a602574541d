//! Decides whether a connection between servers uses TLS, and does the TLS handshakes. Corresponds
//! to Java's `UnifiedServerSocket`.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use rustls::pki_types::ServerName;
use security::tls::context::TlsContext;
use tokio::net::TcpStream;

use crate::fair_semaphore::FairSemaphore;
use crate::handshakes::check_peer;
use crate::peer_stream::PeerStream;

/// Concurrent checks of other servers' certificates. The same number of sources get one spare
/// permit each.
const CHECKS_MAX: usize = 32;
/// The TLS record types, and the major version byte.
const RECORDS: std::ops::RangeInclusive<u8> = 20..=24;
const TLS_MAJOR: u8 = 3;
/// Poll interval for a connection that has sent only one byte.
const PEEK_AGAIN: Duration = Duration::from_millis(10);

/// The TLS settings for connections between members. The default is plaintext only.
#[derive(Clone, Default)]
pub struct PeerSecurity {
    /// The certificates, and the pool for checking those of others.
    tls: Option<(Arc<TlsContext>, Arc<FairSemaphore>)>,
    /// `sslQuorum`: outbound connections use TLS.
    dials: bool,
    /// `portUnification`: inbound connections may use plaintext too.
    unified: bool,
}

impl PeerSecurity {
    pub fn new(context: Arc<TlsContext>, dials: bool, unified: bool) -> PeerSecurity {
        let checks = Arc::new(FairSemaphore::new(CHECKS_MAX, CHECKS_MAX));
        PeerSecurity {
            tls: Some((context, checks)),
            dials,
            unified,
        }
    }

    /// Does the TLS handshake and the certificate checks on an outbound connection, if `sslQuorum`
    /// is set. `host` is the name or address that was used to connect.
    pub async fn dialled(&self, tcp: TcpStream, host: &str) -> io::Result<PeerStream> {
        let stream = self.dialled_quietly(tcp, host).await?;
        if stream.tls().is_some() {
            let remote = stream.tcp().peer_addr()?;
            let negotiated = stream.negotiated();
            tracing::info!("SSL handshake complete with {remote} - {negotiated}");
        }
        Ok(stream)
    }

    /// As [`PeerSecurity::dialled`], without a line in the log.
    pub(crate) async fn dialled_quietly(
        &self,
        tcp: TcpStream,
        host: &str,
    ) -> io::Result<PeerStream> {
        let Some((context, checks)) = self.tls.as_ref().filter(|_| self.dials) else {
            return Ok(PeerStream::plain(tcp));
        };

        let remote = tcp.peer_addr()?;
        let current = context.current();
        let client = current.client.clone();
        let client = client.ok_or_else(|| io::Error::other("there is no trust store"))?;
        let ip = remote.ip();
        let host = host.trim_matches(['[', ']']);
        let name = ServerName::try_from(host.to_owned()).unwrap_or(ip.into());

        let stream = PeerStream::connect(tcp, client, name).await?;
        check_peer(checks, context, current, stream.tls(), ip, Some(host)).await?;
        Ok(stream)
    }

    /// Does the TLS handshake and the certificate checks on an inbound connection, if this member
    /// has TLS. Such a member accepts plaintext only with `portUnification`.
    pub async fn accepted(&self, tcp: TcpStream) -> io::Result<PeerStream> {
        let stream = self.accepted_quietly(tcp).await?;
        if let Ok(remote) = stream.tcp().peer_addr() {
            self.log_accepted(&stream, remote);
        }
        Ok(stream)
    }

    pub(crate) fn log_accepted(&self, stream: &PeerStream, remote: SocketAddr) {
        if stream.tls().is_some() {
            let negotiated = stream.negotiated();
            tracing::info!("Accepted TLS connection from {remote} - {negotiated}");
        } else if self.unified {
            tracing::info!("Accepted plaintext connection from {remote}");
        }
    }

    /// As [`PeerSecurity::accepted`], without a line in the log.
    pub(crate) async fn accepted_quietly(&self, tcp: TcpStream) -> io::Result<PeerStream> {
        let Some((context, checks)) = &self.tls else {
            return Ok(PeerStream::plain(tcp));
        };

        let remote = tcp.peer_addr()?;
        if !speaks_tls(&tcp, remote, context.settings().detection_timeout).await? {
            if self.unified {
                return Ok(PeerStream::plain(tcp));
            }
            return Err(io::Error::other("Blocked insecure connection attempt"));
        }

        let ip = remote.ip().to_canonical();
        let current = context.current();
        let stream = PeerStream::accept(tcp, current.server.clone()).await?;
        check_peer(checks, context, current, stream.tls(), ip, None).await?;
        Ok(stream)
    }
}

impl fmt::Debug for PeerSecurity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.tls.is_some() { "Tls" } else { "Plain" })
    }
}

/// Peeks at the first bytes to detect TLS. A peer that sends nothing until the timeout is assumed
/// to speak plaintext.
async fn speaks_tls(tcp: &TcpStream, remote: SocketAddr, limit: Duration) -> io::Result<bool> {
    let look = async {
        let mut first = [0; 2];
        loop {
            match tcp.peek(&mut first).await? {
                // With one byte buffered the socket stays readable, so poll for the second byte.
                1 if RECORDS.contains(&first[0]) => tokio::time::sleep(PEEK_AGAIN).await,
                0 | 1 => return Ok(false),
                _ => return Ok(RECORDS.contains(&first[0]) && first[1] == TLS_MAJOR),
            }
        }
    };

    let found = tokio::time::timeout(limit, look).await;
    found.unwrap_or_else(|_| {
        tracing::warn!(
            "Socket mode detection of {remote} timed out after {} ms, assuming PLAINTEXT",
            limit.as_millis()
        );
        Ok(false)
    })
}
