//! Election addresses: taken from a configuration, and formatted for a greeting.

use base::ids::ServerId;
use proto::membership::{Membership, PeerAddress};

/// This server's listen addresses: from the committed configuration, or else from a proposed one that adds this server.
pub(super) fn own(
    committed: &Membership,
    last_seen: Option<&Membership>,
    id: ServerId,
) -> Option<Vec<PeerAddress>> {
    std::iter::once(committed)
        .chain(last_seen)
        .find_map(|config| config.servers.get(&id))
        .map(|server| server.addresses.clone())
}

/// The addresses of a server, best first.
pub(super) fn of(
    committed: &Membership,
    last_seen: Option<&Membership>,
    id: ServerId,
) -> Vec<String> {
    let mut addresses = Vec::new();
    for config in std::iter::once(committed).chain(last_seen) {
        let server = config.servers.get(&id);
        for address in server.iter().flat_map(|server| &server.addresses) {
            let address = address.election();
            if !addresses.contains(&address) {
                addresses.push(address);
            }
        }
    }
    addresses
}

/// The addresses to advertise in a greeting. Host names are not resolved: the result could be wrong for other servers,
/// or become stale.
pub(super) fn advertised(own: &[PeerAddress], multiple: bool) -> Vec<String> {
    let count = if multiple { own.len() } else { 1 };
    own.iter().take(count).map(PeerAddress::election).collect()
}
