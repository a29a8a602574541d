//! Accepts client connections and enforces the connection limits.

use std::io;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use hashbrown::HashMap;
use parking_lot::Mutex;
use socket2::{Domain, Protocol, Socket as Raw, TcpKeepalive, Type};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::net::{TcpListener, ToSocketAddrs};

use super::loops::Loops;
use super::security::Security;
use super::socket::{Socket, watch};
use super::{FourLetterHandler, client, descriptors};
use crate::hashing::RandomState;
use crate::logging::RepeatFilter;
use crate::pipeline::Pipeline;

#[derive(Clone, Debug)]
pub struct ListenSettings {
    pub address: SocketAddr,
    /// Length of the accept queue.
    pub backlog: u32,
    /// `maxClientCnxns`. 0 means no limit.
    pub per_ip_max: usize,
    /// `maxCnxns`. 0 means no limit.
    pub total_max: usize,
    pub keepalive: bool,
}

/// The default accept queue length, equal to Linux's default maximum. Java's default is 50. A client that finds the
/// queue full retries after a second, and when another server stops, thousands connect at once.
pub const BACKLOG: u32 = 4096;
/// After accepting this many connections, the task yields to the thread's existing connections.
const ACCEPTED_AT_ONCE: usize = 32;
/// Delay after a failed accept, when descriptors or memory are exhausted.
const ACCEPT_RETRY: Duration = Duration::from_millis(50);

/// Connection counts of one listener.
#[derive(Default)]
pub struct Counts {
    by_ip: Mutex<HashMap<IpAddr, usize, RandomState>>,
    total: AtomicUsize,
}

/// Counts one connection until dropped.
struct CountGuard {
    counts: Arc<Counts>,
    ip: IpAddr,
}

impl Drop for CountGuard {
    fn drop(&mut self) {
        self.counts.total.fetch_sub(1, Ordering::Relaxed);
        let mut by_ip = self.counts.by_ip.lock();
        if let Some(count) = by_ip.get_mut(&self.ip) {
            *count -= 1;
            if *count == 0 {
                by_ip.remove(&self.ip);
            }
        }
    }
}

impl Counts {
    fn admit(
        self: &Arc<Self>,
        settings: &ListenSettings,
        ip: IpAddr,
    ) -> Result<CountGuard, String> {
        let total = self.total.load(Ordering::Relaxed);
        if settings.total_max > 0 && total >= settings.total_max {
            return Err(format!(
                "Too many connections max allowed is {}",
                settings.total_max
            ));
        }
        let mut by_ip = self.by_ip.lock();
        let count = by_ip.entry(ip).or_default();
        if settings.per_ip_max > 0 && *count >= settings.per_ip_max {
            return Err(format!(
                "Too many connections from {ip} - max is {}",
                settings.per_ip_max
            ));
        }
        *count += 1;
        self.total.fetch_add(1, Ordering::Relaxed);
        Ok(CountGuard {
            counts: self.clone(),
            ip,
        })
    }
}

pub fn bind(settings: &ListenSettings) -> io::Result<Raw> {
    let socket = Raw::new(
        Domain::for_address(settings.address),
        Type::STREAM,
        Some(Protocol::TCP),
    )?;
    socket.set_reuse_address(true)?;
    if settings.address.is_ipv6() {
        // The IPv6 wildcard also accepts IPv4, as in Java.
        socket.set_only_v6(false)?;
    }
    // Accepted connections inherit these two options.
    socket.set_tcp_nodelay(true)?;
    if settings.keepalive {
        socket.set_tcp_keepalive(&TcpKeepalive::new())?;
    }
    socket.set_nonblocking(true)?;
    socket.bind(&settings.address.into())?;
    socket.listen(i32::try_from(settings.backlog).unwrap_or(i32::MAX))?;
    Ok(socket)
}

/// Binds an election port or a quorum port. As in Java, a wildcard address covers both IPv4 and IPv6.
pub(super) async fn for_members(address: impl ToSocketAddrs) -> io::Result<TcpListener> {
    let found = tokio::net::lookup_host(address).await?.next();
    let mut address = found.ok_or(io::ErrorKind::NotFound)?;
    if address.ip().is_unspecified() && has_ipv6() {
        address.set_ip(Ipv6Addr::UNSPECIFIED.into());
    }
    let listener = bind(&ListenSettings {
        address,
        backlog: BACKLOG,
        per_ip_max: 0,
        total_max: 0,
        keepalive: false,
    })?;
    TcpListener::from_std(listener.into())
}

pub(super) fn has_ipv6() -> bool {
    std::net::TcpListener::bind((Ipv6Addr::LOCALHOST, 0)).is_ok()
}

/// Accepts connections until the runtime shuts down.
pub async fn run(
    listener: Raw,
    settings: ListenSettings,
    counts: Arc<Counts>,
    loops: Arc<Loops>,
    pipeline: Arc<Pipeline>,
    words: Arc<dyn FourLetterHandler>,
    security: Security,
) {
    let listener = match watch(listener, Interest::READABLE) {
        Ok(listener) => listener,
        Err(e) => return tracing::error!("cannot accept on {}: {e}", settings.address),
    };
    let mut trouble = RepeatFilter::default();
    let mut accepted_at_once = 0;
    loop {
        if accepted_at_once == ACCEPTED_AT_ONCE {
            accepted_at_once = 0;
            tokio::task::yield_now().await;
        }
        accepted_at_once += 1;
        let (socket, remote) = match accept(&listener).await {
            Ok(accepted) => accepted,
            Err(e) => {
                if trouble.should_log(&e.to_string(), Instant::now()) {
                    tracing::warn!("cannot accept on {}: {e}", settings.address);
                }
                tokio::time::sleep(ACCEPT_RETRY).await;
                continue;
            }
        };
        let admitted = counts.admit(&settings, remote.ip()).and_then(|place| {
            match descriptors::check_for_client(&socket) {
                Ok(()) => Ok(place),
                Err(e) => Err(format!("no file descriptor for a client at {remote}: {e}")),
            }
        });
        match admitted {
            Ok(place) => {
                let (pipeline, words) = (pipeline.clone(), words.clone());
                let security = security.clone();
                loops.serve(|outbox| async move {
                    match Socket::new(socket) {
                        Ok(socket) => {
                            if let Some((socket, proved)) =
                                security.begin(socket, remote, &pipeline).await
                            {
                                client::serve(socket, remote, proved, outbox, pipeline, words)
                                    .await;
                            }
                        }
                        Err(e) => tracing::warn!(%remote, "cannot wait for a connection: {e}"),
                    }
                    drop(place);
                });
            }
            Err(why) => {
                pipeline.stats.metrics.connection_rejected.add(1);
                tracing::warn!("{why}");
                // Closes with a reset, as Java does, so that the client notices at once.
                let _ = socket.set_linger(Some(Duration::ZERO));
            }
        }
    }
}

async fn accept(listener: &AsyncFd<Arc<Raw>>) -> io::Result<(Raw, SocketAddr)> {
    loop {
        let mut ready = listener.readable().await?;
        match ready
            .get_inner()
            .accept4(libc::SOCK_NONBLOCK | libc::SOCK_CLOEXEC)
        {
            Ok((socket, address)) => {
                let Some(remote) = address.as_socket() else {
                    continue;
                };
                let remote = SocketAddr::new(remote.ip().to_canonical(), remote.port());
                return Ok((socket, remote));
            }
            Err(e) if e.kind() == io::ErrorKind::WouldBlock => ready.clear_ready(),
            Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
            Err(e) => return Err(e),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, TcpStream};

    use tokio::runtime::Handle;

    use super::*;
    use crate::net::{Detection, Held};
    use crate::pipeline::tests::Rig;

    /// Uses more connections than Java's backlog of 50, and fewer than any kernel's limit.
    #[test]
    fn backlog_absorbs_a_connection_burst() -> io::Result<()> {
        let listener = bind(&ListenSettings {
            address: (Ipv4Addr::LOCALHOST, 0).into(),
            backlog: BACKLOG,
            per_ip_max: 0,
            total_max: 0,
            keepalive: false,
        })?;
        let address = listener.local_addr()?.as_socket();
        let address = address.expect("it is one of the loopback interface");
        // Nothing calls accept here. If the queue were full, `connect` would hang.
        let rush: io::Result<Vec<_>> = (0..120).map(|_| TcpStream::connect(address)).collect();
        assert_eq!(rush?.len(), 120);
        Ok(())
    }

    struct NoWords;

    impl FourLetterHandler for NoWords {
        fn detect(&self, _: &[u8]) -> Detection {
            Detection::NoWord
        }

        fn takes_long(&self, _: &[u8]) -> bool {
            false
        }

        fn answer(&self, _: &[u8], _: SocketAddr) -> (String, Held) {
            unreachable!("nothing is a word")
        }
    }

    #[tokio::test]
    async fn accept_loop_yields_during_a_connection_burst() -> io::Result<()> {
        const RUSH: usize = 4 * ACCEPTED_AT_ONCE;
        let settings = ListenSettings {
            address: (Ipv4Addr::LOCALHOST, 0).into(),
            backlog: BACKLOG,
            per_ip_max: 0,
            total_max: 0,
            keepalive: false,
        };
        let listener = bind(&settings)?;
        let address = listener.local_addr()?.as_socket();
        let address = address.expect("it is one of the loopback interface");
        let rush: io::Result<Vec<_>> = (0..RUSH).map(|_| TcpStream::connect(address)).collect();
        let counts = Arc::<Counts>::default();
        let accepting = tokio::spawn(run(
            listener,
            settings,
            counts.clone(),
            Loops::inside(&Handle::current()),
            Rig::new().pipeline,
            Arc::new(NoWords),
            Security::Plain,
        ));
        let accepted = || counts.total.load(Ordering::Relaxed);
        while accepted() < RUSH {
            let before = accepted();
            tokio::task::yield_now().await;
            assert!(accepted() - before <= ACCEPTED_AT_ONCE);
        }
        accepting.abort();
        rush.map(drop)
    }
}
