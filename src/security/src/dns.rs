//! Reverse DNS, for the host names in certificates and principals. Corresponds to the JDK's
//! `InetAddress`.

use std::net::{IpAddr, ToSocketAddrs};

/// The name that reverse DNS gives to the address of `host`, like Java's
/// `InetAddress.getCanonicalHostName`. Blocks.
pub fn canonical_host(host: &str) -> Option<String> {
    let addresses = (host, 0).to_socket_addrs().ok()?;
    // The JVM prefers IPv4.
    reverse_lookup(addresses.min_by_key(|address| address.is_ipv6())?.ip())
}

/// Returns the reverse DNS name of an address, if that name also resolves to the address. Blocks.
pub(crate) fn reverse_lookup(address: IpAddr) -> Option<String> {
    platform::dns::name_of(address).filter(|name| resolves_to(name, address))
}

/// Whether `name` resolves to `address`. The owner of an address can give it any reverse DNS name,
/// so the name must resolve back to the address, as in `InetAddress.getHostName`. Blocks.
fn resolves_to(name: &str, address: IpAddr) -> bool {
    let found = (name, 0).to_socket_addrs();
    found.is_ok_and(|mut all| all.any(|one| one.ip().to_canonical() == address.to_canonical()))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn the_name_of_an_address_has_to_resolve_to_it() {
        let fits = |name, address: &str| resolves_to(name, address.parse().unwrap());
        assert!(fits("localhost", "127.0.0.1"));
        assert!(fits("localhost", "::ffff:127.0.0.1"));
        assert!(!fits("localhost", "192.0.2.1"));
        assert!(!fits("192.0.2.2", "192.0.2.1"));
    }
}
