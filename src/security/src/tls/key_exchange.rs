//! Chooses the key exchange group of a handshake, so that the handshake takes one round trip.
//!
//! In TLS 1.3 a client lists the groups that it supports, and sends a key share for the first one
//! or two. Java, for example, lists X25519, P-256 and P-384, and sends no key share for P-384. If
//! the server chooses a group without a key share, the client has to send its hello again.
//!
//! rustls ranks P-384 above X25519, whatever the order of the client or of our configuration. So
//! there is one configuration for each group, which omits the groups that rustls would prefer to
//! it, and the client's first group selects the configuration.

use std::sync::Arc;

use rustls::client::{KeyShareSelection, KeyShareSelector};
use rustls::crypto::SupportedKxGroup;
use rustls::crypto::aws_lc_rs::kx_group::{SECP256R1, SECP384R1, X25519, X25519MLKEM768};
use rustls::server::ClientHello;
use rustls::version::TLS13;
use rustls::{NamedGroup, ServerConfig, SupportedProtocolVersion};

pub(super) type Group = &'static dyn SupportedKxGroup;

/// The groups that a server accepts, in the order in which rustls prefers them.
static SERVER_GROUPS: [Group; 4] = [X25519MLKEM768, SECP384R1, X25519, SECP256R1];
/// The groups that a client offers. It sends a key share for the first: see [`FirstGroup`].
pub(super) static CLIENT_GROUPS: [Group; 4] = [X25519, SECP256R1, SECP384R1, X25519MLKEM768];

/// The configurations for inbound connections, which differ only in their key exchange groups.
pub struct ServerConfigs(Vec<(NamedGroup, Arc<ServerConfig>)>);

impl ServerConfigs {
    /// Calls `build` for each configuration, with its groups. Only TLS 1.3 has post-quantum groups,
    /// so without that version a client's next group decides.
    pub fn build(
        versions: &[&SupportedProtocolVersion],
        build: impl Fn(&[Group]) -> Result<ServerConfig, rustls::Error>,
    ) -> Result<ServerConfigs, rustls::Error> {
        let mut configs = Vec::new();
        for (rank, group) in SERVER_GROUPS.iter().enumerate() {
            if !group.name().post_quantum_secure() || versions.contains(&&TLS13) {
                configs.push((group.name(), Arc::new(build(&SERVER_GROUPS[rank..])?)));
            }
        }
        Ok(ServerConfigs(configs))
    }

    /// The configuration for the first of the client's groups that the server supports. If there is
    /// none, any configuration will refuse the client with the right alert.
    pub(super) fn for_hello(&self, hello: &ClientHello<'_>) -> Arc<ServerConfig> {
        let config_of = |offered| self.0.iter().find(|(group, _)| group == offered);
        let mut offered = hello.named_groups().into_iter().flatten();
        let (_, config) = offered.find_map(config_of).unwrap_or(&self.0[0]);
        config.clone()
    }
}

/// Makes a client send a key share only for its first group. By default rustls adds one for a
/// post-quantum group, which costs a key generation and a kilobyte, and which a server that follows
/// the client's order never uses.
#[derive(Debug)]
pub(super) struct FirstGroup;

impl KeyShareSelector for FirstGroup {
    fn select_key_shares(&self, _: Option<usize>, _: &[Group]) -> KeyShareSelection {
        KeyShareSelection::new().with(0)
    }
}
