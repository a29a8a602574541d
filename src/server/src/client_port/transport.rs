//! Client connection setup: TLS detection, the handshake, and the identities from the client's
//! certificate. Corresponds to the handlers of Java's `NettyServerCnxnFactory`, and to the
//! connection-related part of `X509AuthenticationProvider`.

use std::io;
use std::mem::DropGuard;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use context::Context;
use datatree::auth::Id;
use net::fair_semaphore::FairSemaphore;
use net::handshakes::check_peer;
use net::slots::ConnectionSlots;
use security::tls::context::TlsContext;
use security::tls::names;

use super::socket::Socket;

/// Timeout for TLS detection, the handshake and the certificate checks together. The value is
/// Netty's.
const HANDSHAKE_LIMIT: Duration = Duration::from_secs(10);
/// Limit on concurrent certificate checks. The same number of sources get one spare permit each.
/// Together they leave some of tokio's 512 blocking threads free.
pub(crate) const CHECKS_MAX: usize = 192;

/// What a listener accepts.
#[derive(Clone)]
pub(crate) enum Security {
    Plain,
    /// TLS or plaintext, detected from the first bytes.
    Either(Arc<ClientSecurity>),
    Tls(Arc<ClientSecurity>),
}

pub(crate) struct ClientSecurity {
    pub context: Arc<TlsContext>,
    /// Slots for handshakes in progress. `None` means no limit. Java rejects new handshakes at the
    /// limit, so there a few that never finish lock out all other clients.
    pub handshakes: Option<Arc<ConnectionSlots>>,
    /// Limits concurrent certificate checks, which keep running after their connection closes.
    pub checks: FairSemaphore,
    /// Close connections before their handshake while the server is not serving clients.
    pub early_drop: bool,
}

/// Why a connection is closed before it is served.
enum Refused {
    Quietly,
    Io(io::Error),
    Untrusted(io::Error),
}

impl Security {
    /// Sets up a new connection as this listener requires, with TLS detection and the handshake,
    /// within `HANDSHAKE_LIMIT`. Logs and counts a failure. Returns the socket and the identities
    /// from the client's certificate, or `None` if the connection must be closed.
    pub(crate) async fn begin(
        &self,
        socket: Socket,
        remote: SocketAddr,
        context: &Context,
    ) -> Option<(Socket, Vec<Id>)> {
        let (security, is_either) = match self {
            Security::Plain => return Some((socket, Vec::new())),
            Security::Either(security) => (security, true),
            Security::Tls(security) => (security, false),
        };

        // Boxed, so that the connection's task does not retain the handshake's memory.
        let began = Box::pin(security.begin(socket, remote, is_either, context));
        let refused = match tokio::time::timeout(HANDSHAKE_LIMIT, began).await {
            Ok(Ok(begun)) => return Some(begun),
            Ok(Err(refused)) => refused,
            Err(_) => Refused::Io(io::ErrorKind::TimedOut.into()),
        };

        let metrics = &context.stats.metrics;
        match refused {
            Refused::Quietly => {}
            Refused::Io(e) => {
                metrics.unsuccessful_handshake.add(1);
                context.stats.auth_failed.fetch_add(1, Ordering::Relaxed);
                tracing::error!(%remote, "Unsuccessful handshake with session 0x0: {e}");
            }
            Refused::Untrusted(why) => {
                context.stats.auth_failed.fetch_add(1, Ordering::Relaxed);
                tracing::error!(%remote, "Authentication failed for session 0x0: {why}");
            }
        }
        None
    }
}

impl ClientSecurity {
    /// Does the TLS handshake, and checks the client's certificate. Returns the socket, and the
    /// identities from that certificate.
    ///
    /// With `is_either`, the port also accepts plaintext, and such a client is returned without
    /// identities. If handshakes are limited, a newer one may evict this one. A peer that closes
    /// without sending anything is a port probe, and is refused quietly.
    async fn begin(
        &self,
        socket: Socket,
        remote: SocketAddr,
        is_either: bool,
        context: &Context,
    ) -> Result<(Socket, Vec<Id>), Refused> {
        let speaks_tls = !is_either || {
            let found = tokio::time::timeout(HANDSHAKE_LIMIT, socket.begins_with_tls()).await;
            // A client that sends nothing at all is not reported as a failure.
            found.map_err(|_| Refused::Quietly)?.map_err(Refused::Io)?
        };
        if !speaks_tls {
            let counter = if remote.ip().is_loopback() {
                &context.stats.non_mtls_local
            } else {
                &context.stats.non_mtls_remote
            };
            counter.fetch_add(1, Ordering::Relaxed);
            return Ok((socket, Vec::new()));
        }

        let metrics = &context.stats.metrics;
        if self.early_drop && !context.serves_clients() {
            metrics.cnxn_closed_without_zk_server_running.add(1);
            return Err(Refused::Quietly);
        }

        let handshakes = &context.stats.handshakes;
        handshakes.fetch_add(1, Ordering::Relaxed);
        let under_way = DropGuard::new(handshakes, |count| {
            count.fetch_sub(1, Ordering::Relaxed);
        });

        let current = self.context.current();
        let securing = async {
            if socket.is_probe().await {
                Ok(None)
            } else {
                socket.secure(current.server.clone()).await.map(Some)
            }
        };
        let slots = self.handshakes.as_ref();
        let secured = match slots.and_then(|slots| slots.enter(remote.ip())) {
            None => securing.await,
            Some(slot) => slot.wait(HANDSHAKE_LIMIT, securing).await,
        };

        let is_evicted = matches!(&secured, Err(e) if e.kind() == io::ErrorKind::ConnectionAborted);
        if is_evicted {
            metrics.tls_handshake_exceeded.add(1);
        }
        let socket = secured.map_err(Refused::Io)?.ok_or(Refused::Quietly)?;
        drop(under_way);

        let session = socket.tls();
        let ip = remote.ip();
        let checked = check_peer(&self.checks, &self.context, current, session, ip, None);
        checked.await.map_err(Refused::Untrusted)?;

        let chain = session.and_then(|session| session.peer_certificates());
        let Some(chain) = chain.filter(|chain| !chain.is_empty()) else {
            // The client was not asked for a certificate, or needs none.
            return Ok((socket, Vec::new()));
        };
        let subject =
            names::subject_of(&chain[0]).map_err(|e| Refused::Untrusted(io::Error::other(e)))?;
        Ok((socket, context.rules.providers.x509_ids(&subject)))
    }
}
