//! Binds listening sockets.

use std::io;
use std::net::{Ipv6Addr, SocketAddr};

use socket2::{Domain, Protocol, Socket as Raw, TcpKeepalive, Type};
use tokio::net::TcpListener;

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
pub(super) fn for_members(resolved: &[SocketAddr]) -> io::Result<TcpListener> {
    let mut address = *resolved.first().ok_or(io::ErrorKind::NotFound)?;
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

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, TcpStream};

    use super::*;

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
}
