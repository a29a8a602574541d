//! Resolves the configured listen addresses. Corresponds to Java's `InetAddress.getByName`.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV6, ToSocketAddrs};

use base::address_family::PreferredFamily;
use nix::net::if_::if_nametoindex;
use proto::membership::{ListenAddress, with_zone};
use socket2::{Domain, Socket, Type};

use crate::listener::PerFamily;

#[derive(Debug, thiserror::Error)]
#[error("cannot resolve {host}: {why}")]
pub struct Unresolved {
    host: String,
    why: String,
}

/// Resolves a listen address to the socket addresses to bind, at most one for each family. A
/// wildcard means dual-stack if the kernel has IPv6, and `family` allows it. May block.
pub fn resolve(
    address: &ListenAddress,
    family: PreferredFamily,
) -> Result<PerFamily<SocketAddr>, Unresolved> {
    let Some(host) = address.host.as_deref().filter(|_| !address.is_wildcard()) else {
        let v6 = SocketAddr::from((Ipv6Addr::UNSPECIFIED, address.port));
        let v4 = SocketAddr::from((Ipv4Addr::UNSPECIFIED, address.port));
        let is_dual_stack = family != PreferredFamily::Ipv4Only
            && Socket::new(Domain::IPV6, Type::STREAM, None).is_ok();
        return Ok(PerFamily::from(if is_dual_stack { v6 } else { v4 }));
    };

    let unresolved = |why: String| Unresolved {
        host: host.to_owned(),
        why,
    };

    // The system resolver accepts an interface name only on link-local addresses.
    if let Some((ip, Some(zone))) = with_zone(host) {
        let interface = zone.parse().ok().or_else(|| if_nametoindex(zone).ok());
        let interface = interface.ok_or_else(|| unresolved(format!("no interface {zone}")))?;
        return Ok(SocketAddr::V6(SocketAddrV6::new(ip, address.port, 0, interface)).into());
    }

    let resolved = (host, address.port)
        .to_socket_addrs()
        .map_err(|e| unresolved(e.to_string()))?;
    PerFamily::choose(resolved.as_slice(), family)
        .ok_or_else(|| unresolved("no address found".to_owned()))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn addresses_may_name_their_interface() {
        let resolved = |host| {
            resolve(&ListenAddress::new(Some(host), 2181), PreferredFamily::Ipv4)
                .map(|at| at.preferred)
        };
        let loopback = resolved("::1%lo").or_else(|_| resolved("::1%lo0")).unwrap();
        assert_eq!(loopback.ip(), Ipv6Addr::LOCALHOST);
        assert_eq!(resolved("::1%1").unwrap().port(), 2181);
        let told = resolved("::1%nowhere").unwrap_err().to_string();
        assert!(told.contains("no interface nowhere"), "{told}");
    }
}
