//! The choice between IPv4 and IPv6, for a host name that has addresses of both families.
//! Corresponds to the JDK's `java.net.preferIPv4Stack` and `java.net.preferIPv6Addresses`.
//!
//! Java uses only the first address of a name. We fall back to the other family, because a member
//! that prefers that family may listen only there.

use std::net::SocketAddr;

/// The address family that is bound and dialled first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum PreferredFamily {
    #[default]
    Ipv4,
    /// Like `Ipv4`, but no port is opened on IPv6 as well.
    Ipv4Only,
    Ipv6,
    /// The family that the system's resolver puts first.
    System,
}

impl PreferredFamily {
    /// Splits the addresses of a name into the family to use first, and the other one. Each keeps
    /// the resolver's order. The first part is empty only if there is no address.
    pub fn split(self, addresses: &[SocketAddr]) -> (Vec<SocketAddr>, Vec<SocketAddr>) {
        let is_ipv6_first = match self {
            Self::Ipv4 | Self::Ipv4Only => addresses.iter().all(SocketAddr::is_ipv6),
            Self::Ipv6 => addresses.iter().any(SocketAddr::is_ipv6),
            Self::System => addresses.first().is_some_and(SocketAddr::is_ipv6),
        };
        addresses
            .iter()
            .partition(|at| at.is_ipv6() == is_ipv6_first)
    }
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, Ipv6Addr};

    use super::PreferredFamily::*;

    #[test]
    fn preference_matters_only_for_names_with_both_families() {
        let v4 = (Ipv4Addr::LOCALHOST, 1).into();
        let v6 = (Ipv6Addr::LOCALHOST, 1).into();
        assert_eq!(Ipv4.split(&[v6, v4]), (vec![v4], vec![v6]));
        assert_eq!(Ipv6.split(&[v4, v6]), (vec![v6], vec![v4]));
        assert_eq!(System.split(&[v4, v6]), (vec![v4], vec![v6]));
        assert_eq!(System.split(&[v6, v4]), (vec![v6], vec![v4]));
        assert_eq!(Ipv4.split(&[v6]), (vec![v6], vec![]));
        assert_eq!(Ipv6.split(&[v4]), (vec![v4], vec![]));
    }
}
