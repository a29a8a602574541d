//! Resolves the host names of members, and remembers the last addresses of each name, so that an
//! election works while DNS is away. A name is still looked up for each connection, because the
//! member may have moved. Corresponds to Java's `QuorumServer.recreateSocketAddresses`.
//!
//! The cache is process-wide, like the resolver, and is lost at a restart. Only names from a
//! configuration are cached.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::sync::Arc;
use std::time::{Duration, Instant};

use base::locks::Mutex;
use tokio::sync::watch;

/// A lookup that has taken this long is not awaited if the name has a last address. An unreachable
/// name server takes longer to time out than a whole connection attempt may.
const PATIENCE: Duration = Duration::from_millis(500);
const REFRESH_INTERVAL: Duration = Duration::from_secs(30);
/// Limit on cached names, because reconfigurations bring new ones. The least recently used name is
/// evicted.
const NAMES_MAX: usize = 1024;

static NAMES: Names = Names::new();

/// The addresses of `host`: the current ones if DNS responds, and otherwise the last known ones.
pub(crate) async fn look_up(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    if let Ok(ip) = host.parse::<IpAddr>() {
        return Ok(vec![SocketAddr::new(ip, port)]);
    }
    let by_resolver = |host: &str| (host, 0).to_socket_addrs().map(Vec::from_iter);
    let mut addresses = NAMES.look_up(host, by_resolver).await?;
    addresses.iter_mut().for_each(|at| at.set_port(port));
    Ok(addresses)
}

/// Resolves `host` as a new process would. Fails if the latest lookup has failed, where [`look_up`]
/// would use the last known addresses. The ports are 0.
pub(crate) async fn look_up_afresh(host: &str) -> io::Result<Vec<SocketAddr>> {
    let addresses = look_up(host, 0).await?;
    let names = NAMES.0.lock();
    match names.get(host).and_then(|name| name.failure.clone()) {
        Some(failure) => Err(io::Error::new(failure.kind(), failure)),
        None => Ok(addresses),
    }
}

/// As [`look_up`], for `host:port`.
pub(crate) async fn look_up_address(address: &str) -> io::Result<Vec<SocketAddr>> {
    if let Ok(address) = address.parse() {
        return Ok(vec![address]);
    }
    let parts = address.rsplit_once(':');
    let parts = parts.and_then(|(host, port)| Some((host, port.parse().ok()?)));
    let (host, port) = parts.ok_or(io::ErrorKind::InvalidInput)?;
    look_up(host, port).await
}

/// Keeps the last addresses up to date, and never completes. A server may have had no reason to
/// dial a member before that member becomes the leader.
pub(crate) async fn keep_resolved<T>(addresses: impl Fn() -> Vec<String>) -> T {
    loop {
        for address in addresses() {
            let _ = look_up_address(&address).await;
        }
        tokio::time::sleep(REFRESH_INTERVAL).await;
    }
}

struct Names(Mutex<BTreeMap<String, Name>>);

struct Name {
    last_addresses: Vec<SocketAddr>,
    /// Why the last lookup failed.
    failure: Option<Arc<io::Error>>,
    asked_at: Instant,
    /// The start of the lookup under way, and a channel that closes at its end. One lookup at a
    /// time, because each blocks a thread.
    lookup: Option<(Instant, watch::Receiver<()>)>,
}

impl Names {
    const fn new() -> Names {
        Names(Mutex::new(BTreeMap::new()))
    }

    /// Refreshes a name, and returns the last known addresses. Waits for the lookup's end if there
    /// are none, and otherwise for at most [`PATIENCE`].
    async fn look_up(
        &'static self,
        host: &str,
        resolver: impl FnOnce(&str) -> io::Result<Vec<SocketAddr>> + Send + 'static,
    ) -> io::Result<Vec<SocketAddr>> {
        let (patience, mut end) = self.begin(host, resolver);
        let _ = tokio::time::timeout(patience, end.changed()).await;

        let names = self.0.lock();
        let name = names.get(host).ok_or(io::ErrorKind::NotFound)?;
        match &name.failure {
            _ if !name.last_addresses.is_empty() => Ok(name.last_addresses.clone()),
            Some(failure) => Err(io::Error::new(failure.kind(), failure.clone())),
            None => Err(io::ErrorKind::NotFound.into()),
        }
    }

    /// Starts a lookup on a blocking thread, unless one is under way. Returns how long to wait for
    /// the lookup's end, and a channel that closes at that end. Evicts the least recently used name
    /// from a full cache.
    fn begin(
        &'static self,
        host: &str,
        resolver: impl FnOnce(&str) -> io::Result<Vec<SocketAddr>> + Send + 'static,
    ) -> (Duration, watch::Receiver<()>) {
        let now = Instant::now();
        let mut names = self.0.lock();
        if names.len() >= NAMES_MAX
            && let Some(oldest) = names.values().map(|name| name.asked_at).min()
        {
            names.retain(|_, name| name.asked_at > oldest);
        }

        let name = names.entry(host.to_owned()).or_insert(Name {
            last_addresses: Vec::new(),
            failure: None,
            asked_at: now,
            lookup: None,
        });
        name.asked_at = now;

        // A runtime that shuts down drops a lookup without running it.
        name.lookup.take_if(|(_, end)| end.has_changed().is_err());
        let (began, end) = name.lookup.get_or_insert_with(|| {
            let host = host.to_owned();
            let (running, end) = watch::channel(());
            tokio::task::spawn_blocking(move || {
                self.record(&host, resolver(&host));
                drop(running);
            });
            (now, end)
        });

        let patience = if name.last_addresses.is_empty() {
            Duration::MAX
        } else {
            PATIENCE.saturating_sub(now.saturating_duration_since(*began))
        };
        (patience, end.clone())
    }

    /// Stores the result of a lookup. A failure keeps the name's last addresses.
    fn record(&self, host: &str, result: io::Result<Vec<SocketAddr>>) {
        let mut names = self.0.lock();
        // An address that now belongs to another name must not be dialled under a name that has
        // vanished.
        if let Ok(found) = &result {
            for name in names.values_mut().filter(|name| name.failure.is_some()) {
                name.last_addresses.retain(|last| !found.contains(last));
            }
        }

        let Some(name) = names.get_mut(host) else {
            return;
        };
        match result {
            Ok(found) => (name.last_addresses, name.failure) = (found, None),
            Err(error) => {
                if name.failure.is_none()
                    && let Some(last) = name.last_addresses.first()
                {
                    let last = last.ip();
                    tracing::warn!("cannot resolve {host}, using its last address {last}: {error}");
                }
                name.failure = Some(Arc::new(error));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(last_byte: u8) -> Vec<SocketAddr> {
        vec![([10, 0, 0, last_byte], 0).into()]
    }

    /// Waits for the lookup, however busy the machine is.
    async fn resolved(
        names: &'static Names,
        host: &str,
        dns: Option<u8>,
    ) -> Option<Vec<SocketAddr>> {
        let resolver = move |_: &str| dns.map(at).ok_or(io::ErrorKind::NotFound.into());
        let _ = names.begin(host, resolver).1.changed().await;
        let found = names.look_up(host, resolver).await.ok();
        let _ = names.begin(host, resolver).1.changed().await;
        found
    }

    #[tokio::test]
    async fn last_address_is_used_only_while_the_name_does_not_resolve() {
        static NAMES: Names = Names::new();
        assert_eq!(resolved(&NAMES, "a", None).await, None);
        assert_eq!(resolved(&NAMES, "a", Some(1)).await, Some(at(1)));
        assert_eq!(resolved(&NAMES, "a", None).await, Some(at(1)));
        assert_eq!(resolved(&NAMES, "a", Some(2)).await, Some(at(2)));
    }

    #[tokio::test]
    async fn address_that_went_to_another_name_is_forgotten() {
        static NAMES: Names = Names::new();
        resolved(&NAMES, "a", Some(1)).await;
        resolved(&NAMES, "a", None).await;
        resolved(&NAMES, "b", Some(1)).await;
        assert_eq!(resolved(&NAMES, "a", None).await, None);
    }

    #[tokio::test]
    async fn hanging_name_server_blocks_one_thread_and_no_connection() {
        static NAMES: Names = Names::new();
        resolved(&NAMES, "a", Some(1)).await;
        let (_hangs, until_dropped) = std::sync::mpsc::channel::<()>();
        let hanging = move |_: &str| Err(io::Error::other(format!("{:?}", until_dropped.recv())));
        assert_eq!(NAMES.look_up("a", hanging).await.ok(), Some(at(1)));
        assert_eq!(NAMES.look_up("a", |_| Ok(at(2))).await.ok(), Some(at(1)));
    }
}
