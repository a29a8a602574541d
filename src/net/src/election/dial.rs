//! Dials a server's election port and sends this server's id.

use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::sync::Arc;
use std::time::{Duration, Instant};

use base::address_family::PreferredFamily;
use base::ids::ServerId;
use bytes::BytesMut;
use proto::election::{Greeting, GreetingVersion};
use socket2::SockRef;
use telemetry::logging::RepeatFilter;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;

use super::peers::Listing;
use super::{ElectionNetConfig, Shared};
use crate::fair_semaphore::FairSemaphore;
use crate::peer_auth::PeerAuth;
use crate::peer_stream::PeerStream;
use crate::reach::{Address, Connecting, Tries};
use crate::within;

/// The retries of one task that dials a member begin at least this far apart.
const PAUSE: Duration = Duration::from_secs(1);
/// How long to keep retrying. By then an election has sent a new message.
const RETRY_PERIOD: Duration = Duration::from_mins(1);
/// How many addresses from a greeting are tried. Each attempt costs time and a descriptor.
const ADVERTISED_ADDRESSES_MAX: usize = 4;
/// Limit on concurrent DNS lookups of host names from greetings. The same number of sources get one
/// spare permit each. A lookup blocks a thread as long as the name servers do not respond, even
/// after the dial attempt has ended.
pub(super) const LOOKUPS_MAX: usize = 16;
/// The kernel rejects a longer `TCP_USER_TIMEOUT`.
const USER_TIMEOUT_MAX: Duration = Duration::from_millis(i32::MAX as u64);

/// An election address, as `host:port`.
struct Target {
    address: String,
    /// Set for a host name that is in no configuration: the lookup semaphore, and the address that
    /// advertised the name.
    advertised: Option<(Arc<FairSemaphore>, IpAddr)>,
}

impl Target {
    fn listed(address: String) -> Target {
        Target {
            address,
            advertised: None,
        }
    }
}

impl Address for Target {
    fn connect(&self, family: PreferredFamily) -> Connecting<'_> {
        let Some((lookups, advertiser)) = &self.advertised else {
            return self.address.connect(family);
        };
        Box::pin(async move {
            let address = self.address.clone();
            let look_up = move || address.to_socket_addrs().map(Vec::from_iter);
            let found = lookups.run(*advertiser, look_up).await??;
            let (preferred, other) = family.split(&found);
            TcpStream::connect(&[preferred, other].concat()[..]).await
        })
    }
}

/// Dials a member, retrying for up to `RETRY_PERIOD`. That happens when a message has no
/// connection, to dial back, and after a connection has timed out. An election resends messages
/// with growing backoff, so without these retries members would find each other only long after
/// they are back.
pub(super) fn dial_configured(shared: Arc<Shared>, peer: ServerId) {
    if !shared.configs.lock().is_listed(peer) {
        tracing::warn!("no election address of server {peer} is known");
        return;
    }

    shared.runtime.clone().spawn(async move {
        let mut pause = tokio::time::sleep(PAUSE);
        if try_configured(&shared, peer).await || !shared.peers.lock().begin_retries(peer) {
            return;
        }

        let began = Instant::now();
        while began.elapsed() < RETRY_PERIOD {
            pause.await;
            pause = tokio::time::sleep(PAUSE);
            if try_configured(&shared, peer).await {
                break;
            }
        }
        shared.peers.lock().end_retries(peer);
    });
}

/// Tries the peer's configured addresses once. Returns true on success, and also if a connection
/// exists or another task is dialling.
async fn try_configured(shared: &Arc<Shared>, peer: ServerId) -> bool {
    if !shared.peers.lock().begin_dial(peer, Listing::Listed) {
        return true;
    }
    let addresses = shared.configs.lock().addresses(peer);
    let targets: Vec<_> = addresses.into_iter().map(Target::listed).collect();
    let is_reached = try_targets(shared, peer, &targets).await;
    shared.peers.lock().end_dial(peer);
    is_reached
}

/// Tries the addresses from a greeting once, then the configured ones: a server may advertise a
/// wrong address. Does nothing if a connection exists or another task is dialling.
pub(super) fn dial_advertised(
    shared: Arc<Shared>,
    peer: ServerId,
    mut addresses: Vec<String>,
    advertiser: IpAddr,
) {
    addresses.truncate(ADVERTISED_ADDRESSES_MAX);
    let mut listed = shared.configs.lock().addresses(peer);
    let listing = if listed.is_empty() {
        Listing::Unlisted
    } else {
        Listing::Listed
    };

    let advertised = |address: &String| {
        let is_new_name = !listed.contains(address) && address.parse::<SocketAddr>().is_err();
        Target {
            address: address.clone(),
            advertised: is_new_name.then(|| (shared.lookups.clone(), advertiser)),
        }
    };
    let mut targets: Vec<_> = addresses.iter().map(advertised).collect();
    listed.retain(|address| !addresses.contains(address));
    targets.extend(listed.into_iter().map(Target::listed));

    if shared.peers.lock().begin_dial(peer, listing) {
        shared.runtime.clone().spawn(async move {
            try_targets(&shared, peer, &targets).await;
            shared.peers.lock().end_dial(peer);
        });
    }
}

/// Greets the peer at the first target that works, and returns true if there is a connection now.
/// Names are resolved on each attempt, because the peer may have moved.
///
/// Only the larger id keeps the connection that it has dialled. If server 3 dials server 1, server
/// 3 uses that connection. If server 1 dials server 3, server 1 hangs up after the greeting, and
/// gives server 3 a second to dial back.
async fn try_targets(shared: &Arc<Shared>, peer: ServerId, targets: &[Target]) -> bool {
    let config = &shared.config;
    let is_connected = || shared.peers.lock().is_connected(peer);
    let mut failures = Vec::new();

    // There may be many unlisted servers, so each gets only one socket at a time.
    let is_listed = shared.configs.lock().is_listed(peer);
    let check = config.reachability_check.filter(|_| is_listed);
    let mut tries = Tries::begin(targets, config.family, check, config.connect_timeout).await;

    while let Some((Target { address, .. }, connected)) = tries.next().await {
        // The peer has dialled meanwhile, and a greeting would make it close that connection.
        if is_connected() {
            return true;
        }

        let greeted = async { greet(shared, peer, address, connected?).await };
        match greeted.await {
            Ok(stream) if peer < shared.config.id => {
                tracing::debug!("election connection to server {peer} at {address}");
                shared.adopt_connection(peer, stream, BytesMut::new());
                return true;
            }
            // The peer's id is larger, so the peer closes its connection and dials back. Without
            // the pause, each message would cause another dial, and over a slow link no connection
            // would last until it carries a response.
            Ok(stream) => {
                stream.hang_up(shared.config.handshake_timeout).await;
                tokio::time::sleep(PAUSE).await;
                return is_connected();
            }
            Err(error) => failures.push(format!("{address}: {error}")),
        }
    }

    let why = failures.join(", ");
    let should_log = |trouble: &mut RepeatFilter| trouble.admit(&why, Instant::now());
    if shared.peers.lock().trouble(peer).is_some_and(should_log) {
        tracing::warn!("server {peer} cannot be reached, retrying: election address {why}");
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
    let mut stream = secure(&shared.config, address, stream).await?;

    let mut bytes = BytesMut::new();
    greeting(shared).encode(&mut bytes);
    // A single write, because Java reads the greeting with one call.
    within(shared.config.handshake_timeout, stream.write_all(&bytes)).await?;

    // An unlisted peer is dialled only at the address in its own greeting. If that greeting may
    // have been unauthenticated, the address could be a stranger's, who must not get a response
    // derived from the password. Java never authenticates to an unlisted peer, so a member that
    // missed the peer's reconfiguration stays out for good.
    if let Some(auth) = &shared.config.auth
        && (auth.is_required || shared.configs.lock().is_listed(peer))
    {
        let limit = shared.config.handshake_timeout;
        within(limit, prove(auth, &mut stream, address)).await?;
    }
    Ok(stream)
}

/// The first message on a dialled connection, with this server's id and election addresses.
pub(super) fn greeting(shared: &Shared) -> Greeting {
    let own = &shared.configs.lock().listens;
    let (version, count) = if shared.config.multiple_addresses {
        (GreetingVersion::V2, own.len())
    } else {
        (GreetingVersion::V1, 1)
    };
    Greeting {
        server_id: shared.config.id,
        // Host names are not resolved: the result could be wrong for other servers, or become
        // stale.
        addresses: own.iter().take(count).map(|at| at.election()).collect(),
        version,
    }
}

async fn prove(auth: &PeerAuth, stream: &mut PeerStream, address: &str) -> io::Result<()> {
    let remote = stream.tcp().peer_addr()?;
    auth.prove(stream, host_of(address), remote).await
}

/// Does the TLS handshake, if members use TLS.
async fn secure(
    config: &ElectionNetConfig,
    address: &str,
    stream: TcpStream,
) -> io::Result<PeerStream> {
    configure(&stream, config)?;
    let securing = config.security.dialled(stream, host_of(address));
    within(config.handshake_timeout, securing).await
}

/// The host of `host:port`, without the brackets of an IPv6 address.
pub(super) fn host_of(address: &str) -> &str {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    host.trim_matches(['[', ']'])
}

/// Sets the socket options of an election connection.
pub(super) fn configure(stream: &TcpStream, config: &ElectionNetConfig) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let socket = SockRef::from(stream);
    // By default TCP would retransmit for 15 minutes.
    let timeout = config.handshake_timeout.min(USER_TIMEOUT_MAX);
    platform::sockets::limit_retransmission(&socket, timeout)?;
    socket.set_keepalive(config.tcp_keepalive)
}
