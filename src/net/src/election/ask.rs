//! Asks another member one question on its election port, which every member has, whatever its
//! client ports are.
//!
//! A connection carries one question in place of the greeting, and the response ends with the
//! connection. [`QUESTION`] asks for the member's status. [`RELAY`] is followed by one line, a
//! request that this module does not interpret. Both use TLS and SASL if elections do, and are too
//! frequent to log their handshakes. A Java server understands neither: it closes the connection
//! and logs an error.

use std::io;
use std::pin::Pin;
use std::sync::Arc;

use base::ids::ServerId;
use bytes::BytesMut;
use proto::election::{QUESTION, RELAY};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

use super::{ElectionNet, ElectionNetConfig, Shared, dial};
use crate::peer_stream::PeerStream;
use crate::reach::Tries;
use crate::within;

/// Limit on a relayed request. Each holds a handshake slot, so the slots bound the memory of all.
const REQUEST_BYTES_MAX: u64 = 64 << 10;
const RESPONSE_BYTES_MAX: u64 = 8 << 20;
/// Limit on responses generated concurrently. Anybody may query, and the same blocking threads are
/// needed to send snapshots and histories to learners.
pub(super) const ANSWERING_MAX: usize = 1;

/// Limit on the relayed responses in memory. A response can have megabytes, and its reader may
/// never read.
pub(super) const RELAYING_MAX: usize = 4;

/// Generates this server's status text. May block.
pub type About = dyn Fn() -> String + Send + Sync;

/// Executes another member's relayed request, and returns the response.
pub type Executor = dyn Fn(String) -> Pin<Box<dyn Future<Output = String> + Send>> + Send + Sync;

impl ElectionNet {
    /// Sets the callback that answers status queries.
    pub fn respond_with(&self, about: Arc<About>) {
        let is_first = self.shared.about.set(about).is_ok();
        assert!(is_first, "the status callback is set only once");
    }

    /// Sets the callback that executes relayed requests.
    pub fn execute_relayed_with(&self, executor: Arc<Executor>) {
        let is_first = self.shared.executor.set(executor).is_ok();
        assert!(is_first, "the executor is set only once");
    }

    /// Whether there is an election connection to the member. The connection stays open as long as
    /// both servers run.
    pub fn is_connected(&self, member: ServerId) -> bool {
        self.shared.peers.lock().is_connected(member)
    }

    /// Queries a member's status. The response is empty if the member does not understand the
    /// query. Dials only configured addresses. The caller must apply a timeout.
    pub async fn ask(&self, member: ServerId) -> io::Result<String> {
        let addresses = self.shared.configs.lock().addresses(member);
        exchange(&self.shared.config, &addresses, QUESTION, "").await
    }

    /// Has a configured member execute a request of one line. The caller must apply a timeout, and
    /// limit concurrent calls.
    pub async fn relay(&self, member: ServerId, request: String) -> io::Result<String> {
        let addresses = self.shared.configs.lock().addresses(member);
        exchange(&self.shared.config, &addresses, RELAY, &(request + "\n")).await
    }
}

impl ElectionNetConfig {
    /// Like [`ElectionNet::ask`], for a process that has no election port.
    pub async fn ask(&self, member: ServerId) -> io::Result<String> {
        let mut addresses = self.adopt(&self.committed, self.last_seen.as_ref());
        exchange(self, addresses.entry(member).or_default(), QUESTION, "").await
    }

    /// Like [`ElectionNetConfig::ask`], for an election port that the operator has named.
    pub async fn ask_at(&self, address: String) -> io::Result<String> {
        exchange(self, &[address], QUESTION, "").await
    }
}

/// Sends a question to the first of the addresses that works, and returns the response. `kind` is
/// [`QUESTION`] or [`RELAY`]. If no address works, returns the last error.
pub(super) async fn exchange(
    config: &ElectionNetConfig,
    addresses: &[String],
    kind: [u8; 8],
    body: &str,
) -> io::Result<String> {
    let check = config.reachability_check;
    let mut tries = Tries::begin(addresses, config.family, check, config.connect_timeout).await;

    let mut last = io::Error::from(io::ErrorKind::NotFound);
    while let Some((address, connected)) = tries.next().await {
        let answer = async { converse(config, address, connected?, kind, body).await };
        match answer.await {
            Ok(answer) => return Ok(answer),
            Err(error) => last = error,
        }
    }
    Err(last)
}

/// Sends a question, and reads the response until the connection closes. The body follows the
/// authentication.
pub(super) async fn converse(
    config: &ElectionNetConfig,
    address: &str,
    tcp: TcpStream,
    kind: [u8; 8],
    body: &str,
) -> io::Result<String> {
    let mut opening = kind.to_vec();
    let authenticates = config
        .auth
        .as_ref()
        .is_some_and(|auth| auth.learner.is_some());
    // A member with optional SASL waits for the next byte, to see whether an authentication begins.
    if body.is_empty() && !authenticates {
        opening.push(b'\n');
    }

    let host = dial::host_of(address);
    let remote = tcp.peer_addr()?;
    dial::configure(&tcp, config)?;
    let securing = config.security.dialled_quietly(tcp, host);
    let mut stream = within(config.handshake_timeout, securing).await?;

    stream.write_all(&opening).await?;
    if let Some(auth) = &config.auth {
        auth.prove_quietly(&mut stream, host, remote).await?;
    }
    stream.write_all(body.as_bytes()).await?;

    let mut answer = String::new();
    let mut stream = stream.take(RESPONSE_BYTES_MAX);
    stream.read_to_string(&mut answer).await?;
    Ok(answer)
}

/// Responds to the status query or the relayed request at the start of `read`, and closes the
/// connection. Authenticates the peer first. The response is empty if this server has no callback
/// for that kind of question.
pub(super) async fn answer(
    shared: &Shared,
    mut stream: PeerStream,
    mut read: BytesMut,
    remote: std::net::SocketAddr,
) -> io::Result<()> {
    let is_relayed = read.split_to(RELAY.len()) == RELAY[..];
    if let Some(auth) = &shared.config.auth {
        read = auth
            .authenticate_peer_quietly(&mut stream, read, remote)
            .await?;
    }

    let mut permit = None;
    let response = match (shared.about.get().cloned(), shared.executor.get()) {
        (Some(about), _) if !is_relayed => {
            shared.answering.run(remote.ip(), move || about()).await?
        }
        (_, Some(execute)) if is_relayed => {
            let input = (&read[..]).chain(&mut stream).take(REQUEST_BYTES_MAX);
            let mut request = String::new();
            BufReader::new(input).read_line(&mut request).await?;
            permit = shared.relaying.acquire().await.ok();
            execute(request).await
        }
        _ => String::new(),
    };

    stream.write_all(response.as_bytes()).await?;
    // Free the response and its permit first, because the close may wait for the peer.
    drop((response, permit));
    stream.hang_up(shared.config.handshake_timeout).await;
    Ok(())
}
