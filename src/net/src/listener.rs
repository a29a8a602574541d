//! Binds listening sockets, and accepts the connections of members.

use std::io;
use std::net::{Ipv6Addr, SocketAddr};
use std::time::{Duration, Instant};

use base::address_family::PreferredFamily;
use socket2::{Domain, Protocol, Socket as Raw, Type};
use telemetry::logging::RepeatFilter;
use tokio::net::{TcpListener, TcpStream};

use crate::descriptors;

/// Delay after a failed accept, when descriptors or memory are exhausted.
pub const ACCEPT_RETRY: Duration = Duration::from_millis(50);

/// The default accept queue length, equal to Linux's default maximum. Java's default is 50. A
/// client that finds the queue full retries after a second, and when another server stops,
/// thousands connect at once.
pub const BACKLOG: u32 = 4096;

/// The addresses or sockets of one port. There are two if the host name has both IPv4 and IPv6
/// addresses.
#[derive(Clone, Copy, Debug)]
pub struct PerFamily<T> {
    // Dropped first, so that whoever waits for the preferred address finds both free.
    pub other: Option<T>,
    pub preferred: T,
}

impl<T> From<T> for PerFamily<T> {
    fn from(preferred: T) -> Self {
        PerFamily {
            other: None,
            preferred,
        }
    }
}

impl PerFamily<SocketAddr> {
    /// The first address of each family.
    pub(crate) fn choose(resolved: &[SocketAddr], family: PreferredFamily) -> Option<Self> {
        let (preferred, other) = family.split(resolved);
        Some(PerFamily {
            other: other
                .first()
                .copied()
                .filter(|_| family != PreferredFamily::Ipv4Only),
            preferred: *preferred.first()?,
        })
    }

    /// Binds the preferred address, and the other one if possible. The other one is enough if the
    /// preferred one does not belong to this machine, as behind NAT.
    pub fn bind<T>(self, bind: impl Fn(SocketAddr) -> io::Result<T>) -> io::Result<PerFamily<T>> {
        let PerFamily { other, preferred } = self;
        match (bind(preferred), other) {
            (Ok(socket), Some(other)) => {
                let report = |e: &io::Error| {
                    tracing::info!("listening on {preferred}, but not on {other}: {e}")
                };
                Ok(PerFamily {
                    other: bind(other).inspect_err(report).ok(),
                    preferred: socket,
                })
            }
            (Err(e), Some(other))
                if matches!(
                    e.raw_os_error(),
                    Some(libc::EADDRNOTAVAIL | libc::EAFNOSUPPORT)
                ) =>
            {
                let socket = bind(other)?;
                tracing::warn!(
                    "listening on {other}, but not on {preferred}, which Java would dial: {e}"
                );
                Ok(socket.into())
            }
            (bound, _) => bound.map(PerFamily::from),
        }
    }
}

/// A port for members or for HTTP.
pub struct Listener(PerFamily<TcpListener>);

impl Listener {
    pub(crate) fn bind(addresses: PerFamily<SocketAddr>) -> io::Result<Listener> {
        let listen =
            |address| TcpListener::from_std(bind(address, BACKLOG, Keepalive::Off)?.into());
        addresses.bind(listen).map(Listener)
    }

    pub(crate) fn local_addr(&self) -> io::Result<SocketAddr> {
        self.0.preferred.local_addr()
    }

    pub(crate) async fn accept(&self) -> io::Result<(TcpStream, SocketAddr)> {
        let preferred = descriptors::accept(&self.0.preferred);
        let Some(other) = &self.0.other else {
            return preferred.await;
        };
        tokio::select! {
            accepted = preferred => accepted,
            accepted = descriptors::accept(other) => accepted,
        }
    }
}

/// Whether the accepted connections use TCP keepalive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Keepalive {
    On,
    Off,
}

/// Opens a non-blocking listening socket. `backlog` is the length of the accept queue.
pub fn bind(address: SocketAddr, backlog: u32, keepalive: Keepalive) -> io::Result<Raw> {
    let domain = Domain::for_address(address);
    let socket = Raw::new(domain, Type::STREAM, Some(Protocol::TCP))?;
    socket.set_reuse_address(true)?;
    if address.is_ipv6() {
        // The IPv6 wildcard also accepts IPv4, as in Java.
        socket.set_only_v6(false)?;
    }

    // Accepted connections inherit these two options.
    socket.set_tcp_nodelay(true)?;
    socket.set_keepalive(keepalive == Keepalive::On)?;
    socket.set_nonblocking(true)?;

    socket.bind(&address.into())?;
    socket.listen(i32::try_from(backlog).unwrap_or(i32::MAX))?;
    Ok(socket)
}

/// Binds an election port or a quorum port. As in Java, a wildcard address covers both IPv4 and
/// IPv6.
pub(super) fn bind_for_members(
    resolved: &[SocketAddr],
    family: PreferredFamily,
) -> io::Result<Listener> {
    let mut addresses = PerFamily::choose(resolved, family).ok_or(io::ErrorKind::NotFound)?;
    let is_dual_stack = addresses.preferred.ip().is_unspecified()
        && family != PreferredFamily::Ipv4Only
        && has_ipv6();
    if is_dual_stack {
        addresses.preferred.set_ip(Ipv6Addr::UNSPECIFIED.into());
    }
    Listener::bind(addresses)
}

/// Waits for the next connection. After an error, logs the error and retries. `port` names the port
/// in the log.
pub(super) async fn accept(
    listener: &Listener,
    port: &str,
    trouble: &mut RepeatFilter,
) -> (TcpStream, SocketAddr) {
    loop {
        match listener.accept().await {
            Ok(accepted) => return accepted,
            Err(error) if trouble.admit(&error.to_string(), Instant::now()) => {
                tracing::warn!("cannot accept on the {port} port: {error}");
            }
            Err(_) => {}
        }
        tokio::time::sleep(ACCEPT_RETRY).await;
    }
}

pub(super) fn has_ipv6() -> bool {
    std::net::TcpListener::bind((Ipv6Addr::LOCALHOST, 0)).is_ok()
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, TcpStream};

    use super::*;

    #[tokio::test]
    async fn ipv4_stack_opens_nothing_on_ipv6() -> io::Result<()> {
        let name = [
            (Ipv6Addr::LOCALHOST, 0).into(),
            (Ipv4Addr::LOCALHOST, 0).into(),
        ];
        let wildcard = [(Ipv4Addr::UNSPECIFIED, 0).into()];
        for addresses in [&name[..], &wildcard] {
            let listener = bind_for_members(addresses, PreferredFamily::Ipv4Only)?;
            assert!(listener.local_addr()?.is_ipv4() && listener.0.other.is_none());
        }
        Ok(())
    }

    #[test]
    fn one_family_is_enough_unless_the_preferred_address_is_taken() {
        use libc::{EADDRINUSE, EADDRNOTAVAIL};
        let v4 = SocketAddr::from((Ipv4Addr::LOCALHOST, 1));
        let v6 = SocketAddr::from((Ipv6Addr::LOCALHOST, 1));
        let bound_without = |failing, code| {
            let bind = |at| {
                (at != failing)
                    .then_some(at)
                    .ok_or(io::Error::from_raw_os_error(code))
            };
            let bound = PerFamily::choose(&[v6, v4], PreferredFamily::Ipv4)?
                .bind(bind)
                .ok()?;
            Some((bound.preferred, bound.other))
        };
        assert_eq!(bound_without(v6, EADDRNOTAVAIL), Some((v4, None)));
        assert_eq!(bound_without(v6, EADDRINUSE), Some((v4, None)));
        assert_eq!(bound_without(v4, EADDRNOTAVAIL), Some((v6, None)));
        assert_eq!(bound_without(v4, EADDRINUSE), None);
    }

    /// Uses more connections than Java's backlog of 50, and fewer than any kernel's limit.
    #[test]
    fn backlog_absorbs_a_connection_burst() -> io::Result<()> {
        let listener = bind((Ipv4Addr::LOCALHOST, 0).into(), BACKLOG, Keepalive::Off)?;
        let address = listener.local_addr()?.as_socket();
        let address = address.expect("it is one of the loopback interface");
        // Nothing calls accept here. If the queue were full, `connect` would hang.
        let rush: io::Result<Vec<_>> = (0..120).map(|_| TcpStream::connect(address)).collect();
        assert_eq!(rush?.len(), 120);
        Ok(())
    }
}
