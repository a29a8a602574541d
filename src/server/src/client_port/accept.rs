//! Accepts client connections, or rejects those that exceed a limit.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use net::descriptors;
use net::listener::ACCEPT_RETRY;
use socket2::Socket as Raw;
use telemetry::logging::RepeatFilter;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

use super::slots::Slot;
use super::socket::{Socket, watch};
use super::{ClientPort, connection};

/// After accepting this many connections, the task yields to the thread's existing connections.
const ACCEPTED_AT_ONCE: usize = 32;

impl ClientPort {
    /// Accepts connections until the runtime shuts down.
    pub(super) async fn accept(self: Arc<Self>, listener: Raw, address: SocketAddr) {
        let listener = match watch(listener, Interest::READABLE) {
            Ok(listener) => listener,
            Err(e) => return tracing::error!("cannot accept on {address}: {e}"),
        };

        let mut trouble = RepeatFilter::default();
        loop {
            for _ in 0..ACCEPTED_AT_ONCE {
                match next_connection(&listener).await {
                    Ok((socket, remote)) => self.serve(socket, remote),
                    Err(e) => {
                        if trouble.admit(&e.to_string(), Instant::now()) {
                            tracing::warn!("cannot accept on {address}: {e}");
                        }
                        tokio::time::sleep(ACCEPT_RETRY).await;
                    }
                }
            }

            tokio::task::yield_now().await;
        }
    }

    /// Passes the connection to an I/O thread, or rejects it.
    fn serve(self: &Arc<Self>, socket: Raw, remote: SocketAddr) {
        let slot = match self.admit(&socket, remote) {
            Ok(slot) => slot,
            Err(why) => {
                self.pipeline
                    .context()
                    .stats
                    .metrics
                    .connection_rejected
                    .add(1);

                // Closes with a reset, as Java does, so that the client notices at once.
                let _ = socket.set_linger(Some(Duration::ZERO));
                return tracing::warn!("{why}");
            }
        };

        let port = self.clone();
        self.loops.serve(|outbox| async move {
            let begun = match Socket::new(socket) {
                Ok(socket) => {
                    port.security
                        .begin(socket.with_slot(&slot), remote, port.pipeline.context())
                        .await
                }
                Err(e) => return tracing::warn!(%remote, "cannot wait for a connection: {e}"),
            };

            if let Some((socket, tls_ids)) = begun {
                let pipeline = port.pipeline.clone();
                let commands = port.commands.clone();
                connection::serve(socket, remote, tls_ids, outbox, pipeline, commands).await;
            }
            drop(slot);
        });
    }

    /// Takes a connection slot for a new client. Fails with the text for the log if a connection
    /// limit is reached, or if no file descriptor is left for clients.
    fn admit(&self, socket: &Raw, remote: SocketAddr) -> Result<Arc<Slot>, String> {
        let limits = self.pipeline.context().settings.live.get();
        let slot = self.slots.take(
            remote.ip(),
            limits.connections_max as usize,
            limits.connections_per_ip_max as usize,
        )?;
        descriptors::check_for_client(socket)
            .map_err(|e| format!("no file descriptor for a client at {remote}: {e}"))?;
        Ok(Arc::new(slot))
    }
}

async fn next_connection(listener: &AsyncFd<Arc<Raw>>) -> io::Result<(Raw, SocketAddr)> {
    let accept = |raw: &Arc<Raw>| platform::sockets::accept(raw);
    let (socket, remote) = listener.async_io(Interest::READABLE, accept).await?;
    let remote = remote.as_socket().ok_or(io::ErrorKind::InvalidData)?;
    let remote = SocketAddr::new(remote.ip().to_canonical(), remote.port());
    Ok((socket, remote))
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, TcpStream};

    use config::Config;
    use net::fair_semaphore::FairSemaphore;
    use net::listener::{BACKLOG, Keepalive, bind};
    use net::{Detection, FourLetterHandler};
    use pipeline::testing::Rig;
    use proto::four_letter::Command;
    use tokio::runtime::Handle;

    use super::*;
    use crate::client_port::{Loops, Security};

    struct NoWords;

    impl FourLetterHandler for NoWords {
        fn detect(&self, _: &[u8]) -> Detection {
            Detection::NoCommand
        }

        fn pool(&self, _: Command) -> Option<Arc<FairSemaphore>> {
            None
        }

        fn respond(&self, _: Command, _: &[u8], _: SocketAddr) -> String {
            String::new()
        }
    }

    #[tokio::test]
    async fn accept_loop_yields_during_a_connection_burst() -> io::Result<()> {
        const RUSH: usize = 4 * ACCEPTED_AT_ONCE;
        let listener = bind((Ipv4Addr::LOCALHOST, 0).into(), BACKLOG, Keepalive::Off)?;
        let address = listener.local_addr()?.as_socket();
        let address = address.expect("it is one of the loopback interface");
        let rush: io::Result<Vec<_>> = (0..RUSH).map(|_| TcpStream::connect(address)).collect();
        let (config, _) = Config::embedded(&Default::default()).map_err(io::Error::other)?;
        let loops = Loops::inside(&Handle::current());
        let pipeline = Rig::new().pipeline;
        let port = ClientPort::new(
            &config,
            Security::Plain,
            &loops,
            &pipeline,
            Arc::new(NoWords),
        );
        let accepting = tokio::spawn(port.clone().accept(listener, address));
        let accepted = || port.slots.open();
        while accepted() < RUSH {
            let before = accepted();
            tokio::task::yield_now().await;
            assert!(accepted() - before <= ACCEPTED_AT_ONCE);
        }
        accepting.abort();
        rush.map(drop)
    }
}
