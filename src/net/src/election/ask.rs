//! Queries a member's status over the election port. Every member has that port, regardless of client ports, and the
//! query requires authentication if elections do. A Java server does not understand the query: it closes the connection
//! and logs an error.

use std::io;
use std::sync::Arc;

use base::ids::ServerId;
use bytes::{Buf, BytesMut};
use proto::election::QUESTION;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::{ElectionNet, ElectionNetConfig, Shared, dial};
use crate::peer_stream::PeerStream;
use crate::reach::Tries;

const RESPONSE_BYTES_MAX: u64 = 4096;
/// Limit on responses generated concurrently. Anybody may query, and the same blocking threads are needed to send
/// snapshots and histories to learners.
pub(super) const ANSWERING_MAX: usize = 1;

/// Generates this server's status text. May block.
pub type About = dyn Fn() -> String + Send + Sync;

impl ElectionNet {
    /// Sets the callback that answers status queries.
    pub fn respond_with(&self, about: Arc<About>) {
        let is_first = self.shared.about.set(about).is_ok();
        assert!(is_first, "the status callback is set only once");
    }

    /// Whether there is an election connection to the member. The connection stays open as long as both servers run.
    pub fn is_connected(&self, member: ServerId) -> bool {
        self.shared.peers.lock().is_connected(member)
    }

    /// Queries a member's status. The response is empty if the member does not understand the query. Dials only
    /// configured addresses. The caller must apply a timeout.
    pub async fn ask(&self, member: ServerId) -> io::Result<String> {
        let addresses = self.shared.configs.lock().addresses(member);
        ask_at(&self.shared.config, &addresses).await
    }
}

impl ElectionNetConfig {
    /// Like [`ElectionNet::ask`], for a process that has no election port.
    pub async fn ask(&self, member: ServerId) -> io::Result<String> {
        let mut addresses = self.adopt(&self.committed, self.last_seen.as_ref());
        ask_at(self, addresses.entry(member).or_default()).await
    }
}

async fn ask_at(config: &ElectionNetConfig, addresses: &[String]) -> io::Result<String> {
    let answer = exchange(config, addresses, &QUESTION, RESPONSE_BYTES_MAX).await?;
    String::from_utf8(answer).map_err(|e| io::Error::new(io::ErrorKind::InvalidData, e))
}

/// Sends a message in place of the greeting, and reads the response until the connection closes.
pub(super) async fn exchange(
    config: &ElectionNetConfig,
    addresses: &[String],
    message: &[u8],
    response_bytes_max: u64,
) -> io::Result<Vec<u8>> {
    let check = config.reachability_check;
    let mut tries = Tries::begin(addresses, check, config.connect_timeout).await;
    let mut last = io::Error::from(io::ErrorKind::NotFound);
    while let Some((address, connected)) = tries.next().await {
        let answer = async {
            let mut stream = dial::secured(config, address, connected?).await?;
            stream.write_all(message).await?;
            if let Some(auth) = &config.auth {
                dial::prove(auth, &mut stream, address).await?;
            }
            let mut answer = Vec::new();
            let mut stream = stream.take(response_bytes_max);
            stream.read_to_end(&mut answer).await?;
            Ok(answer)
        };
        match answer.await {
            Ok(answer) => return Ok(answer),
            Err(error) => last = error,
        }
    }
    Err(last)
}

/// Responds to the status query at the start of `read`.
pub(super) async fn answer(
    shared: &Shared,
    mut stream: PeerStream,
    mut read: BytesMut,
    remote: std::net::SocketAddr,
) -> io::Result<()> {
    read.advance(QUESTION.len());
    if let Some(auth) = &shared.config.auth {
        auth.ask(&mut stream, read, remote).await?;
    }
    if let Some(about) = shared.about.get().cloned() {
        let answer = shared.answering.run(remote.ip(), move || about()).await?;
        stream.write_all(answer.as_bytes()).await?;
    }
    stream.hang_up(shared.config.handshake_timeout).await;
    Ok(())
}
