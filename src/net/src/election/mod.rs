//! The election port: each pair of servers exchanges notifications over one connection.
//!
//! Knows how connections are made and which one of a pair is kept, but not what a notification
//! means. Messages may be lost: if several are pending for a server, only the newest is kept.
//! Corresponds to Java's `QuorumCnxManager`.
//!
//! Only the server with the larger id may open the connection that a pair uses. The smaller server
//! dials too, because it may be the one that noticed the connection loss. The smaller server sends
//! its id, and the larger server dials back. The smaller server allows a second for that before it
//! dials again.

mod ask;
mod connection;
mod dial;
mod inbox;
mod listen;
mod peers;
mod probe;

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

pub use ask::{About, Executor};
use base::address_family::PreferredFamily;
use base::ids::ServerId;
use base::locks::{Mutex, Rank};
use bytes::{BufMut, Bytes, BytesMut};
pub use inbox::ElectionInbox;
pub(crate) use peers::UNLISTED_MAX;
use peers::{Listing, Peers};
pub use probe::NextSettings;
use proto::election::Notification;
use proto::membership::{Membership, PeerAddress, ServerLine};
use telemetry::logging::RepeatFilter;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;

use self::listen::OwnAddress;
use crate::fair_semaphore::FairSemaphore;
use crate::peer_auth::PeerAuth;
use crate::peer_stream::{PeerSecurity, PeerStream};
use crate::slots::ConnectionSlots;

#[derive(Clone, Debug)]
pub struct ElectionNetConfig {
    pub id: ServerId,
    pub committed: Membership,
    /// The last seen configuration. Its addresses are tried after those of the committed one.
    pub last_seen: Option<Membership>,
    /// Where to listen if neither configuration lists this server.
    pub unlisted: Option<ServerLine>,
    /// `quorumListenOnAllIPs`
    pub listen_on_all_addresses: bool,
    pub family: PreferredFamily,
    /// `cnxTimeout`
    pub connect_timeout: Duration,
    /// `quorumCnxnTimeoutMs`: how long the peer may take to send its id.
    pub handshake_timeout: Duration,
    /// `tcpKeepAlive`
    pub tcp_keepalive: bool,
    /// `electionPortBindRetry`. 0 means retry forever.
    pub bind_attempts_max: u32,
    /// `multiAddress.enabled`: greetings carry all addresses, in a format that servers before 3.6
    /// reject.
    pub multiple_addresses: bool,
    /// `multiAddress.reachabilityCheckTimeoutMs`: how long a server's addresses are tried in
    /// parallel. With `None` (`multiAddress.reachabilityCheckEnabled=false`) they are tried
    /// sequentially.
    pub reachability_check: Option<Duration>,
    /// `sslQuorum`, `portUnification`
    pub security: PeerSecurity,
    /// `None`: members do not authenticate (`quorum.auth.enableSasl`).
    pub auth: Option<Arc<PeerAuth>>,
}

/// The election addresses of each listed server, best first.
type Addresses = BTreeMap<ServerId, Vec<String>>;

impl ElectionNetConfig {
    /// Returns the election addresses of all servers in both configurations, the committed ones
    /// first. Also tells the authentication, which the quorum port shares, who the members are.
    fn adopt(&self, committed: &Membership, last_seen: Option<&Membership>) -> Addresses {
        if let Some(auth) = &self.auth {
            auth.hosts.set(committed, last_seen);
        }

        let mut all = Addresses::new();
        let configs = std::iter::once(committed).chain(last_seen);
        for (id, line) in configs.flat_map(|config| &config.servers) {
            let known = all.entry(*id).or_default();
            for address in line.addresses.iter().map(PeerAddress::election) {
                if !known.contains(&address) {
                    known.push(address);
                }
            }
        }
        all
    }
}

/// Limit on connections that have not sent an id yet. At the limit, a new connection evicts
/// another.
pub(crate) const HANDSHAKES_MAX: usize = 128;

/// Sends notifications and maintains the connections. Clones share the same port.
#[derive(Clone)]
pub struct ElectionNet {
    shared: Arc<Shared>,
}

struct Shared {
    config: ElectionNetConfig,
    /// The parts that a reconfiguration changes.
    configs: Mutex<ElectionAddresses>,
    peers: Mutex<Peers>,
    inbox: Arc<inbox::SharedInbox>,
    handshakes: Arc<ConnectionSlots>,
    /// The tasks of the current listeners.
    listening: Mutex<JoinSet<()>>,
    about: OnceLock<Arc<About>>,
    /// Limits concurrent calls of `about`.
    answering: FairSemaphore,
    /// Limits the relayed requests that are executed, or whose responses are unsent.
    relaying: Semaphore,
    executor: OnceLock<Arc<Executor>>,
    next_settings: OnceLock<Box<NextSettings>>,
    refusals: Mutex<listen::Refusals>,
    /// Limits concurrent DNS lookups of host names from greetings.
    lookups: Arc<FairSemaphore>,
    /// The runtime on which all election tasks are spawned, since any thread may send a message.
    runtime: Handle,
}

/// The election addresses in the current configurations.
struct ElectionAddresses {
    addresses: Addresses,
    /// The addresses where this server listens, or tries to.
    listens: Vec<PeerAddress>,
}

/// Why the election port cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum ElectionNetError {
    #[error("server {0} is not in the configuration, so it has no election address to listen on")]
    NotListed(ServerId),
    #[error("cannot listen on the election address {address} after {attempts} attempts: {error}")]
    Bind {
        address: String,
        attempts: u32,
        error: io::Error,
    },
}

impl ElectionNet {
    /// Binds the election port. Also returns the inbox for incoming notifications.
    pub async fn start(
        config: ElectionNetConfig,
    ) -> Result<(ElectionNet, ElectionInbox), ElectionNetError> {
        let committed = &config.committed;
        let last_seen = config.last_seen.as_ref();
        let line = committed.servers.get(&config.id);
        let line = line.or_else(|| last_seen?.servers.get(&config.id));
        let own = line.or(config.unlisted.as_ref());
        let own = own.ok_or(ElectionNetError::NotListed(config.id))?;

        let configs = ElectionAddresses {
            addresses: config.adopt(committed, last_seen),
            listens: own.addresses.clone(),
        };
        let bound = listen::bind_any(&own.addresses, &config).await?;

        let inbox = ElectionInbox::default();
        let shared = Arc::new(Shared {
            peers: Mutex::new(Peers::new(config.id)),
            configs: Rank::AboveLeaves.mutex(configs),
            inbox: inbox.shared.clone(),
            handshakes: ConnectionSlots::new(HANDSHAKES_MAX),
            listening: Mutex::default(),
            about: OnceLock::new(),
            answering: FairSemaphore::new(ask::ANSWERING_MAX, 0),
            relaying: Semaphore::new(ask::RELAYING_MAX),
            executor: OnceLock::new(),
            next_settings: OnceLock::new(),
            refusals: Mutex::default(),
            lookups: Arc::new(FairSemaphore::new(dial::LOOKUPS_MAX, dial::LOOKUPS_MAX)),
            runtime: Handle::current(),
            config,
        });

        shared.accept_on(bound);
        Ok((ElectionNet { shared }, inbox))
    }

    /// Queues a notification for a server, replacing any that is still pending. Dials if there is
    /// no connection.
    pub fn send(&self, to: ServerId, notification: &Notification) {
        let shared = &self.shared;
        if to == shared.config.id {
            shared.inbox.put(to, notification.clone(), Listing::Listed);
            return;
        }

        let listing = shared.configs.lock().listing(to);
        let has_to_dial = shared.peers.lock().post(to, frame(notification), listing);
        if has_to_dial {
            dial::dial_configured(shared.clone(), to);
        }
    }

    /// Closes the connection to a server, and forgets the last message. The next message dials the
    /// configured address.
    pub fn disconnect(&self, peer: ServerId) {
        self.shared.peers.lock().disconnect(peer);
    }

    /// Forgets the notifications that a new connection would send. Call when a role ends. Otherwise
    /// a former leader that restarts would take the old votes for a quorum, and lead nobody.
    pub fn drop_stale_messages(&self) {
        self.shared.peers.lock().drop_stale_messages();
    }

    /// Installs new configurations. Rebinds if this server's election address changed.
    pub fn reconfigure(&self, committed: &Membership, last_seen: Option<&Membership>) {
        let id = self.shared.config.id;
        self.shared.peers.lock().drop_stale_messages();

        let mut configs = self.shared.configs.lock();
        configs.addresses = self.shared.config.adopt(committed, last_seen);

        // A server that is no longer listed keeps its port open: others may still send queries, and
        // the server may be listed again.
        let line = committed.servers.get(&id);
        let before = configs.listens.iter().map(PeerAddress::election);
        if let Some(own) = line.or_else(|| last_seen?.servers.get(&id))
            && !before.eq(own.addresses.iter().map(PeerAddress::election))
        {
            configs.listens.clone_from(&own.addresses);
            drop(configs);
            let addresses = OwnAddress::all(&own.addresses, &self.shared.config);
            self.shared.accept_on(addresses);
        }
    }
}

impl Shared {
    /// Starts accepting on these addresses, and stops the previous listeners.
    fn accept_on(self: &Arc<Self>, addresses: Vec<OwnAddress>) {
        let mut listening = self.listening.lock();
        // Dropping the previous set aborts its tasks.
        *listening = JoinSet::new();
        for address in addresses {
            listening.spawn_on(address.serve(self.clone()), &self.runtime);
        }
    }

    /// Makes the stream the election connection to `peer`, in place of any older one, and starts
    /// the connection's task. `read_ahead` holds the bytes that followed the handshake. Drops the
    /// stream if there is no room for another unlisted server.
    fn adopt_connection(
        self: &Arc<Self>,
        peer: ServerId,
        stream: PeerStream,
        read_ahead: BytesMut,
    ) {
        let listing = self.configs.lock().listing(peer);
        let (worker, is_back) = {
            let mut peers = self.peers.lock();
            let worker = peers.begin_connection(peer, listing);
            (worker, peers.trouble(peer).is_some_and(RepeatFilter::clear))
        };
        if is_back {
            tracing::info!("server {peer} can be reached");
        }

        match worker {
            Some(worker) => {
                let task = connection::run(self.clone(), peer, worker, stream, read_ahead);
                self.runtime.spawn(task);
            }
            None => tracing::warn!(
                "closing the election connection of server {peer}: too many unlisted servers"
            ),
        }
    }
}

impl ElectionAddresses {
    fn addresses(&self, id: ServerId) -> Vec<String> {
        self.addresses.get(&id).cloned().unwrap_or_default()
    }

    fn is_listed(&self, id: ServerId) -> bool {
        self.addresses.contains_key(&id)
    }

    fn listing(&self, id: ServerId) -> Listing {
        if self.is_listed(id) {
            Listing::Listed
        } else {
            Listing::Unlisted
        }
    }
}

/// Encodes a notification with its length prefix.
fn frame(notification: &Notification) -> Bytes {
    let mut payload = BytesMut::with_capacity(256);
    payload.put_i32(0);
    notification.encode(&mut payload);
    let length = payload.len() - 4;
    let length = i32::try_from(length).expect("a notification is far below 2 GiB");
    payload[..4].copy_from_slice(&length.to_be_bytes());
    payload.freeze()
}

#[cfg(test)]
mod tests;
