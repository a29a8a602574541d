//! Connects to a server, and tells it this server's id.

use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use bytes::BytesMut;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;

use super::{ElectionNetConfig, Shared};
use crate::ids::ServerId;
use crate::logging::Trouble;
use crate::net::peer_stream::PeerStream;
use crate::net::reach::{Address, Connecting, Tries};
use crate::proto::election::{Greeting, GreetingVersion};
use crate::turns::Turns;

/// How long to wait before a member is tried again,
const PAUSE: Duration = Duration::from_secs(1);
/// and for how long it is tried. By then an election has sent a new message.
const TRIED_FOR: Duration = Duration::from_secs(60);
/// So many of the addresses in a greeting are tried. Each attempt takes time, and a descriptor.
const TOLD_ADDRESSES_MAX: usize = 4;
/// Host names from greetings that are looked up at the same time. As many sources get one more each. A lookup keeps its
/// thread as long as name servers are silent, also after the attempt has ended.
pub(super) const LOOKUPS_MAX: usize = 16;

/// An election address, as `host:port`.
struct Target {
    address: String,
    /// For a host name that is in no configuration: the turns to look it up, and who has told it.
    told: Option<(Arc<Turns>, IpAddr)>,
}

impl Target {
    fn listed(address: String) -> Target {
        Target {
            address,
            told: None,
        }
    }
}

impl Address for Target {
    fn connect(&self) -> Connecting<'_> {
        let Some((lookups, teller)) = &self.told else {
            return self.address.connect();
        };
        Box::pin(async move {
            let address = self.address.clone();
            let look_up = move || address.to_socket_addrs().map(Vec::from_iter);
            let found = lookups.run(*teller, look_up).await??;
            TcpStream::connect(&found[..]).await
        })
    }
}

/// Tries to reach a member until it succeeds. An election repeats its messages more and more rarely. Without these
/// attempts, members would find each other long after they are back.
pub(super) fn configured(shared: Arc<Shared>, peer: ServerId) {
    if !shared.configs.lock().is_listed(peer) {
        tracing::warn!("no election address of server {peer} is known");
        return;
    }
    shared.runtime.clone().spawn(async move {
        if try_configured(&shared, peer).await || !shared.peers.lock().begin_trying(peer) {
            return;
        }
        let began = Instant::now();
        while began.elapsed() < TRIED_FOR && !shared.is_stopped.load(Ordering::Relaxed) {
            tokio::time::sleep(PAUSE).await;
            if try_configured(&shared, peer).await {
                break;
            }
        }
        shared.peers.lock().end_trying(peer);
    });
}

/// Tries the addresses of the configuration. Also returns true if another task is already connecting, or there is a
/// connection.
async fn try_configured(shared: &Arc<Shared>, peer: ServerId) -> bool {
    if !shared.peers.lock().begin_dial(peer, true) {
        return true;
    }
    let addresses = shared.configs.lock().addresses(peer);
    let targets: Vec<_> = addresses.into_iter().map(Target::listed).collect();
    let is_reached = attempt(shared, peer, &targets).await;
    shared.peers.lock().end_dial(peer);
    is_reached
}

/// Tries the addresses of a greeting once, then those of the configuration: a server may be wrong about its own. Does
/// nothing if there is a connection or another attempt.
pub(super) fn at(shared: Arc<Shared>, peer: ServerId, mut addresses: Vec<String>, teller: IpAddr) {
    addresses.truncate(TOLD_ADDRESSES_MAX);
    let mut listed = shared.configs.lock().addresses(peer);
    let is_listed = !listed.is_empty();
    let told = |address: &String| {
        let is_new_name = !listed.contains(address) && address.parse::<SocketAddr>().is_err();
        Target {
            address: address.clone(),
            told: is_new_name.then(|| (shared.lookups.clone(), teller)),
        }
    };
    let mut targets: Vec<_> = addresses.iter().map(told).collect();
    listed.retain(|address| !addresses.contains(address));
    targets.extend(listed.into_iter().map(Target::listed));
    if shared.peers.lock().begin_dial(peer, is_listed) {
        shared.runtime.clone().spawn(async move {
            attempt(&shared, peer, &targets).await;
            shared.peers.lock().end_dial(peer);
        });
    }
}

/// Returns true if the server knows now that this one is there. Names are resolved each time, because the server may
/// have moved.
async fn attempt(shared: &Arc<Shared>, peer: ServerId, targets: &[Target]) -> bool {
    let config = &shared.config;
    let mut failures = Vec::new();
    // There may be many servers that are in no configuration, so each of them gets one socket at a time.
    let is_listed = shared.configs.lock().is_listed(peer);
    let check = config.reachability_check.filter(|_| is_listed);
    let mut tries = Tries::begin(targets, check, config.connect_timeout).await;
    while let Some((Target { address, .. }, connected)) = tries.next().await {
        let greeted = async { greet(shared, peer, address, connected?).await };
        match greeted.await {
            Ok(stream) if peer < shared.config.id => {
                tracing::debug!("election connection to server {peer} at {address}");
                shared.connected(peer, stream, BytesMut::new());
                return true;
            }
            // Its id is larger, so it connects back.
            Ok(stream) => {
                stream.hang_up(shared.config.handshake_timeout).await;
                return true;
            }
            Err(error) => failures.push(format!("{address}: {error}")),
        }
    }
    let why = failures.join(", ");
    let is_news = |trouble: &mut Trouble| trouble.is_news(&why, Instant::now());
    if shared.peers.lock().trouble(peer).is_some_and(is_news) {
        tracing::warn!("server {peer} cannot be reached, trying on: election address {why}");
    }
    false
}

/// Sends the greeting, and authenticates if necessary.
async fn greet(
    shared: &Shared,
    peer: ServerId,
    address: &str,
    stream: TcpStream,
) -> io::Result<PeerStream> {
    let mut stream = secured(&shared.config, address, stream).await?;
    let greeting = Greeting {
        server_id: shared.config.id.0,
        addresses: shared.configs.lock().own_addresses.clone(),
        version: match shared.config.multiple_addresses {
            true => GreetingVersion::V2,
            false => GreetingVersion::V1,
        },
    };
    let mut bytes = BytesMut::new();
    greeting.encode(&mut bytes);
    // In one write, because the original reads the greeting with one call.
    within(shared.config.handshake_timeout, stream.write_all(&bytes)).await?;
    // An unlisted peer is dialled only at the address in its own greeting. If that greeting may have been unauthenticated,
    // the address could be a stranger's, who must not get a response derived from the password. Java never authenticates
    // to an unlisted peer, so a member that missed the peer's reconfiguration stays out for good.
    if let Some(auth) = &shared.config.auth
        && (auth.is_required || shared.configs.lock().is_listed(peer))
    {
        let limit = shared.config.handshake_timeout;
        within(limit, auth.prove(&mut stream, address)).await?;
    }
    Ok(stream)
}

/// Does the TLS handshake, if members use TLS.
pub(super) async fn secured(
    config: &ElectionNetConfig,
    address: &str,
    stream: TcpStream,
) -> io::Result<PeerStream> {
    configure(&stream, config)?;
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let securing = config.security.dialled(stream, host);
    within(config.handshake_timeout, securing).await
}

async fn within<T>(time: Duration, work: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    match tokio::time::timeout(time, work).await {
        Ok(done) => done,
        Err(_) => Err(io::ErrorKind::TimedOut.into()),
    }
}

pub(super) fn configure(stream: &TcpStream, config: &ElectionNetConfig) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let socket = SockRef::from(stream);
    // If the other side takes nothing for this long, the connection ends and the message is sent over a new one. TCP
    // alone would try for a quarter of an hour, more and more rarely, and notice late that the network works again.
    socket.set_tcp_user_timeout(Some(config.handshake_timeout))?;
    if config.tcp_keepalive {
        socket.set_tcp_keepalive(&TcpKeepalive::new())?;
    }
    Ok(())
}
