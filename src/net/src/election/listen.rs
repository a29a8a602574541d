//! Listens on the election port, and identifies the server behind each inbound connection.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use base::ids::ServerId;
use bytes::BytesMut;
use proto::election::{Greeting, QUESTION, RELAY};
use proto::membership::PeerAddress;
use telemetry::logging::RepeatFilter;
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;

use super::peers::Tie;
use super::{ElectionNetConfig, ElectionNetError, Shared, ask, dial, probe};
use crate::listener::{self, Listener};
use crate::names;
use crate::peer_stream::{PeerStream, is_probe};

/// Delay between bind attempts: the port of a server that has just exited may stay in use for a
/// while.
const BIND_RETRY: Duration = Duration::from_secs(1);
/// How long [`time_out_if_silent`] waits for a peer whose last connection was silent too. Shorter
/// than the pause between two dials, each of which makes the peer close its connection.
const SILENCE_MAX: Duration = Duration::from_millis(250);

/// One of this server's election addresses, and its listener once the address is bound.
pub(super) struct OwnAddress {
    text: String,
    listener: Option<Listener>,
    trouble: RepeatFilter,
}

impl OwnAddress {
    /// The addresses to listen on, none of them bound yet.
    pub(super) fn all(own: &[PeerAddress], config: &ElectionNetConfig) -> Vec<OwnAddress> {
        let mut all: Vec<OwnAddress> = Vec::new();
        for address in own {
            let text = if config.listen_on_all_addresses {
                format!("0.0.0.0:{}", address.election_port)
            } else {
                address.election()
            };

            if all.iter().all(|earlier| earlier.text != text) {
                all.push(OwnAddress {
                    text,
                    listener: None,
                    trouble: RepeatFilter::default(),
                });
            }
        }
        all
    }

    /// Tries once to bind this address, and logs the result.
    async fn bind(&mut self, config: &ElectionNetConfig) -> io::Result<()> {
        let address = &self.text;
        let resolved = names::look_up_address(address).await;
        let bound =
            resolved.and_then(|resolved| listener::bind_for_members(&resolved, config.family));
        self.listener = Some(bound.inspect_err(|error| {
            if self.trouble.admit(&error.to_string(), Instant::now()) {
                tracing::warn!(
                    "cannot listen on the election address {address}, retrying: {error}"
                );
            }
        })?);
        tracing::info!("listening for elections on {address}");
        Ok(())
    }

    /// Accepts connections until the task is aborted. Binds first if necessary, and retries that
    /// forever: meanwhile this server can still dial others.
    pub(super) async fn serve(mut self, shared: Arc<Shared>) {
        loop {
            if let Some(listener) = self.listener.take() {
                return run(shared, listener).await;
            }
            if self.bind(&shared.config).await.is_err() {
                tokio::time::sleep(BIND_RETRY).await;
            }
        }
    }
}

/// Binds the addresses at the start, and retries until one is bound or `bind_attempts_max` is
/// reached. As in Java, one address is enough: the others may be on a network that is down.
pub(super) async fn bind_any(
    own: &[PeerAddress],
    config: &ElectionNetConfig,
) -> Result<Vec<OwnAddress>, ElectionNetError> {
    let mut addresses = OwnAddress::all(own, config);
    let mut attempts = 0;
    loop {
        attempts += 1;
        let mut failures = Vec::new();
        for address in &mut addresses {
            if let Err(error) = address.bind(config).await {
                failures.push((address.text.clone(), error));
            }
        }
        if failures.is_empty() || failures.len() < addresses.len() {
            return Ok(addresses);
        }

        if config.bind_attempts_max > 0 && attempts >= config.bind_attempts_max {
            let (address, error) = failures.swap_remove(0);
            return Err(ElectionNetError::Bind {
                address,
                attempts,
                error,
            });
        }
        tokio::time::sleep(BIND_RETRY).await;
    }
}

/// Accepts connections forever. Each gets a handshake slot, and a task that reads the greeting
/// within the handshake timeout.
async fn run(shared: Arc<Shared>, listener: Listener) {
    let mut trouble = RepeatFilter::default();
    loop {
        let (stream, remote) = listener::accept(&listener, "election", &mut trouble).await;
        let Some(slot) = shared.handshakes.enter(remote.ip()) else {
            continue;
        };

        let shared = shared.clone();
        shared.runtime.clone().spawn(async move {
            let greeting = read_greeting(&shared, stream, remote);
            if let Err(error) = slot.wait(shared.config.handshake_timeout, greeting).await {
                let why = match error.kind() {
                    io::ErrorKind::TimedOut => "timed out waiting for the handshake".to_owned(),
                    _ => error.to_string(),
                };
                if shared.refusals.lock().note_if_new(remote.ip(), &why) {
                    tracing::warn!("closing the election connection of {remote}: {why}");
                }
            }
        });
    }
}

/// The refusals that were logged recently. While a fault lasts, every probe of another member
/// repeats one.
#[derive(Default)]
pub(super) struct Refusals(BTreeMap<(IpAddr, String), Instant>);

impl Refusals {
    const MEMORY: Duration = Duration::from_mins(1);
    const COUNT_MAX: usize = 64;

    /// Remembers a refusal, and returns true if the refusal should be logged, because none like it
    /// is remembered.
    fn note_if_new(&mut self, source: IpAddr, why: &str) -> bool {
        self.0.retain(|_, at| at.elapsed() < Self::MEMORY);
        let key = (source, why.to_owned());
        let is_new = !self.0.contains_key(&key);
        if is_new && self.0.len() < Self::COUNT_MAX {
            self.0.insert(key, Instant::now());
        }
        is_new
    }
}

/// Handles the start of an inbound connection. A port probe is ignored, and a rehearsal, a status
/// query or a relayed request gets a response.
///
/// Otherwise the peer sends its id, and may authenticate. If that id is larger than this server's,
/// the connection becomes the pair's election connection. If the id is smaller, this server closes
/// the connection and dials back.
async fn read_greeting(
    shared: &Arc<Shared>,
    stream: TcpStream,
    remote: SocketAddr,
) -> io::Result<()> {
    if is_probe(&stream).await {
        tracing::debug!(
            "{remote} connected to the election port and disconnected without sending data"
        );
        return Ok(());
    }

    dial::configure(&stream, &shared.config)?;
    if probe::is_rehearsal(&stream).await {
        let answered = probe::answer_rehearsal(shared, stream, remote).await;
        return answered.map_err(|e| {
            io::Error::other(format!("it would fail after a restart of this server: {e}"))
        });
    }

    let mut stream = shared.config.security.accepted_quietly(stream).await?;
    let mut bytes = BytesMut::with_capacity(256);
    let greeting = loop {
        if bytes.starts_with(&QUESTION) || bytes.starts_with(&RELAY) {
            return ask::answer(shared, stream, bytes, remote).await;
        }
        if let Some(greeting) = Greeting::decode(&mut bytes).map_err(io::Error::other)? {
            break greeting;
        }
        if stream.read_buf(&mut bytes).await? == 0 {
            return Err(io::Error::other("end of stream in the initial message"));
        }
    };

    shared.config.security.log_accepted(&stream, remote);
    tracing::debug!("{remote} identifies as server {}", greeting.server_id);
    let peer = greeting.server_id;

    if let Some(auth) = &shared.config.auth
        && (auth.is_required || !time_out_if_silent(shared, peer, &mut stream, &mut bytes).await?)
    {
        bytes = auth.authenticate_peer(&mut stream, bytes, remote).await?;
    }

    let tie = shared.peers.lock().break_tie(peer);
    match tie {
        Tie::Keep(peer) => shared.adopt_connection(peer, stream, bytes),
        Tie::DialBack => {
            drop(stream);
            if greeting.addresses.is_empty() {
                dial::dial_configured(shared.clone(), peer)
            } else {
                // For an unlisted server, the greeting is the only source of an address.
                dial::dial_advertised(shared.clone(), peer, greeting.addresses, remote.ip())
            }
        }
        Tie::Myself => {
            tracing::warn!("{remote} sent this server's id, {peer}: two servers have the same myid")
        }
    }
    Ok(())
}

/// Waits for the bytes after the greeting, which show whether an optional authentication begins.
/// Returns true if none came in time: the caller then skips the authentication. Returns false at
/// once for a peer with a smaller id.
///
/// For example, server 1 dials server 3, and server 3 dials back. If server 3 is serving and has no
/// SASL, it may have nothing to send until it has the vote of server 1. If server 3 has Kerberos,
/// it may be waiting for its KDC, but does not dial again meanwhile. So the wait is short only
/// after another silent connection.
async fn time_out_if_silent(
    shared: &Shared,
    peer: ServerId,
    stream: &mut PeerStream,
    read: &mut BytesMut,
) -> io::Result<bool> {
    if peer < shared.config.id {
        return Ok(false);
    }

    let was_silent = shared.peers.lock().mark_silent(peer);
    let patience = if was_silent {
        SILENCE_MAX
    } else {
        Duration::MAX
    };

    if read.is_empty()
        && let Ok(count) = tokio::time::timeout(patience, stream.read_buf(read)).await
        && count? == 0
    {
        return Ok(false);
    }

    shared.peers.lock().clear_silent(peer);
    Ok(read.is_empty())
}
