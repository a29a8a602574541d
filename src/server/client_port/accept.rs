//! Accepts client connections and enforces the connection limits.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use base::hashing::RandomState;
use base::locks::Mutex;
use base::logging::RepeatFilter;
use hashbrown::HashMap;
use net::listener::ListenSettings;
use net::{FourLetterHandler, descriptors};
use pipeline::Pipeline;
use socket2::Socket as Raw;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

use super::connection;
use super::loops::Loops;
use super::socket::{Socket, watch};
use super::transport::Security;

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

/// Accepts connections until the runtime shuts down.
pub async fn run(
    listener: Raw,
    settings: ListenSettings,
    counts: Arc<Counts>,
    loops: Arc<Loops>,
    pipeline: Arc<Pipeline>,
    commands: Arc<dyn FourLetterHandler>,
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
                let (pipeline, commands) = (pipeline.clone(), commands.clone());
                let security = security.clone();
                loops.serve(|outbox| async move {
                    match Socket::new(socket) {
                        Ok(socket) => {
                            if let Some((socket, tls_ids)) =
                                security.begin(socket, remote, &pipeline).await
                            {
                                connection::serve(
                                    socket, remote, tls_ids, outbox, pipeline, commands,
                                )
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

    use net::Detection;
    use net::fair_semaphore::FairSemaphore;
    use net::listener::{BACKLOG, bind};
    use pipeline::testing::Rig;
    use tokio::runtime::Handle;

    use super::*;

    struct NoWords;

    impl FourLetterHandler for NoWords {
        fn detect(&self, _: &[u8]) -> Detection {
            Detection::NoWord
        }

        fn pool(&self, _: &[u8]) -> Option<Arc<FairSemaphore>> {
            None
        }

        fn respond(&self, _: &[u8], _: SocketAddr) -> String {
            String::new()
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
