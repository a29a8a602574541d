//! Accepts learners. A leader listens for all learners. A serving follower listens for observers,
//! on a port that is the same across the ensemble.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use net::listener::Listener;
use net::peer_stream::{PeerStream, is_probe};
use net::quorum::{self, Events};
use net::slots::ConnectionSlot;
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;
use zab::{Peer, Status};

use super::{Addresses, Links, addresses};
use crate::driver::{DriverHandle, Task};

/// Retry delay for binding the port.
const LISTEN_PAUSE: Duration = Duration::from_millis(100);

/// The addresses at which learners are accepted, with a task for each. Closed at first, and when
/// dropped.
#[derive(Default)]
pub(crate) struct LearnerPort {
    addresses: Addresses,
    tasks: Vec<Task>,
}

impl LearnerPort {
    /// Opens or moves the port, as the committed configuration says. A leader listens on its quorum
    /// port, and a serving follower on `observerMasterPort`, if that is set. Does nothing in any
    /// other role, or if the addresses are unchanged.
    pub(crate) fn follow(
        &mut self,
        peer: &Peer,
        links: &Arc<Links>,
        feed: &DriverHandle,
        events: Arc<dyn Events>,
    ) {
        let port = match (peer.status(), links.settings.observer_master_port) {
            (Status::Leading, _) => None,
            (Status::Following(_), Some(port)) if peer.serving().is_some() => Some(port),
            _ => return,
        };

        let Some(own) = peer.own_line() else { return };
        let mut addresses = addresses(own, port);
        addresses.dedup();

        if self.addresses != addresses {
            self.tasks.clear();
            for (host, port) in &addresses {
                let accept = links.clone().accept(host.clone(), *port, events.clone());
                self.tasks.push(Task(feed.spawn(accept)));
            }
            self.addresses = addresses;
        }
    }
}

impl Links {
    /// Listens at one address, and runs each accepted connection on a separate task.
    async fn accept(self: Arc<Self>, host: String, port: u16, events: Arc<dyn Events>) {
        let listener = self.bind_with_retry(&host, port).await;
        quorum::accept(listener, &self.inbound, |stream, remote, slot| {
            let links = self.clone();
            let events = events.clone();
            tokio::spawn(async move {
                if let Err(e) = links.serve(stream, remote, slot, events).await {
                    tracing::warn!("closing the connection of a learner at {remote}: {e}");
                }
            });
        })
        .await;
    }

    /// Binds the port for learners. Retries until successful or aborted, because an unreachable
    /// leader is useless.
    async fn bind_with_retry(&self, host: &str, port: u16) -> Listener {
        let on_all = self.settings.listen_on_all_addresses;
        for attempt in 1_u64.. {
            match quorum::listen(host, port, on_all, self.settings.dialling.family).await {
                Ok(listener) => return listener,
                // Ignore the first failure: the previous role's listener may still be closing.
                Err(e) if attempt == 2 => {
                    tracing::error!("cannot listen for learners on {host}:{port}, retrying: {e}");
                }
                Err(_) => {}
            }
            tokio::time::sleep(LISTEN_PAUSE).await;
        }
        unreachable!("the loop retries forever")
    }

    /// Runs an accepted connection as a learner's link, until the link closes. The connection holds
    /// `slot` until the TLS handshake and authentication are done and the first bytes have arrived.
    /// A connection that closes without sending data is no error.
    async fn serve(
        &self,
        stream: TcpStream,
        remote: SocketAddr,
        slot: ConnectionSlot,
        events: Arc<dyn Events>,
    ) -> io::Result<()> {
        let settings = &self.settings;
        let handshake = async {
            if is_probe(&stream).await {
                Ok(None)
            } else {
                self.handshake(stream, remote).await.map(Some)
            }
        };
        let Some((stream, received)) = slot.wait(settings.handshake_limit, handshake).await? else {
            tracing::debug!(
                "{remote} connected to the quorum port and disconnected without sending data"
            );
            return Ok(());
        };

        let learner = self.inbound.enter(remote)?;
        drop(slot);
        let limits = settings.link_limits;
        self.transport
            .run(stream, received, remote, events, limits, Some(learner))
            .await;
        Ok(())
    }

    /// Performs the TLS handshake and authentication, then waits for the start of the learner's
    /// first packet.
    async fn handshake(
        &self,
        stream: TcpStream,
        remote: SocketAddr,
    ) -> io::Result<(PeerStream, BytesMut)> {
        let mut stream = self.settings.security.accepted(stream).await?;
        let mut received = BytesMut::new();
        if let Some(auth) = &self.settings.auth {
            received = auth
                .authenticate_peer(&mut stream, received, remote)
                .await?;
        }

        if received.is_empty() && stream.read_buf(&mut received).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        Ok((stream, received))
    }
}
