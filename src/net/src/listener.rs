//! Binds listening sockets, and accepts the connections of members.

use std::io;
use std::net::{Ipv6Addr, SocketAddr};
use std::time::{Duration, Instant};

use socket2::{Domain, Protocol, Socket as Raw, Type};
use telemetry::logging::RepeatFilter;
use tokio::net::{TcpListener, TcpStream};

/// Delay after a failed accept, when descriptors or memory are exhausted.
pub const ACCEPT_RETRY: Duration = Duration::from_millis(50);

/// The default accept queue length, equal to Linux's default maximum. Java's default is 50. A client that finds the
/// queue full retries after a second, and when another server stops, thousands connect at once.
pub const BACKLOG: u32 = 4096;

pub fn bind(address: SocketAddr, backlog: u32, keepalive: bool) -> io::Result<Raw> {
    let domain = Domain::for_address(address);
    let socket = Raw::new(domain, Type::STREAM, Some(Protocol::TCP))?;
    socket.set_reuse_address(true)?;
    if address.is_ipv6() {
        // The IPv6 wildcard also accepts IPv4, as in Java.
        socket.set_only_v6(false)?;
    }
    // Accepted connections inherit these two options.
    socket.set_tcp_nodelay(true)?;
    socket.set_keepalive(keepalive)?;
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    socket.listen(i32::try_from(backlog).unwrap_or(i32::MAX))?;
    Ok(socket)
}

/// Binds an election port or a quorum port. As in Java, a wildcard address covers both IPv4 and IPv6.
pub(super) fn for_members(resolved: &[SocketAddr]) -> io::Result<TcpListener> {
    let mut address = *resolved.first().ok_or(io::ErrorKind::NotFound)?;
    if address.ip().is_unspecified() && has_ipv6() {
        address.set_ip(Ipv6Addr::UNSPECIFIED.into());
    }
    TcpListener::from_std(bind(address, BACKLOG, false)?.into())
}

/// The next connection at an election port or a quorum port.
pub(super) async fn accept(
    listener: &TcpListener,
    port: &str,
    trouble: &mut RepeatFilter,
) -> (TcpStream, SocketAddr) {
    loop {
        match crate::descriptors::accept(listener).await {
            Ok(accepted) => return accepted,
            Err(error) if trouble.should_log(&error.to_string(), Instant::now()) => {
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

    /// Uses more connections than Java's backlog of 50, and fewer than any kernel's limit.
    #[test]
    fn backlog_absorbs_a_connection_burst() -> io::Result<()> {
        let listener = bind((Ipv4Addr::LOCALHOST, 0).into(), BACKLOG, false)?;
        let address = listener.local_addr()?.as_socket();
        let address = address.expect("it is one of the loopback interface");
        // Nothing calls accept here. If the queue were full, `connect` would hang.
        let rush: io::Result<Vec<_>> = (0..120).map(|_| TcpStream::connect(address)).collect();
        assert_eq!(rush?.len(), 120);
        Ok(())
    }
}
