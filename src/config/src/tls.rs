//! TLS settings. Corresponds to the properties of Java's `X509Util`.

use std::path::PathBuf;
use std::time::Duration;

use crate::Secret;

/// One set of TLS settings. Client and quorum connections each have their own.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Tls {
    pub key_store: TlsStore,
    /// `None` only if no peer certificate is verified against this store.
    pub trust_store: Option<TlsStore>,
    /// Overrides `key_store` for outgoing connections.
    pub client_key_store: Option<TlsStore>,
    /// Overrides `trust_store` for incoming connections.
    pub server_trust_store: Option<TlsStore>,
    pub protocols: TlsProtocols,
    /// Names from [`CIPHER_SUITES`], in order of preference; empty: all.
    pub cipher_suites: Vec<String>,
    pub client_auth: ClientAuth,
    /// The server's certificate must match the host that was dialled.
    pub verify_server_host: bool,
    /// The client's certificate must match the client's address.
    pub verify_client_host: bool,
    /// If a certificate does not match the address, it may match the address's reverse DNS name.
    pub reverse_lookup: bool,
    /// Certificates are checked against the CRLs that they reference.
    pub crl: bool,
    /// How long a unified port waits for the first bytes, which distinguish TLS from plaintext.
    pub detection_timeout: Duration,
    /// Whether clients can resume TLS sessions without resending their certificate. Off for quorum
    /// connections, which are long-lived, so resumption would only cost time.
    pub resumes: bool,
    /// Changed stores are loaded without a restart.
    pub reload: bool,
}

impl Tls {
    pub fn stores(&self) -> impl Iterator<Item = &TlsStore> {
        std::iter::once(&self.key_store)
            .chain(&self.trust_store)
            .chain(&self.client_key_store)
            .chain(&self.server_trust_store)
    }
}

/// A key store or trust store file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TlsStore {
    /// The prefix of the store's configuration keys, such as `ssl.keyStore`.
    pub key: &'static str,
    pub path: PathBuf,
    pub password: Secret,
    /// A file that contains the password.
    pub password_path: Option<PathBuf>,
    pub format: StoreFormat,
    /// Only for the tools' `--key`: a PEM file with the private key, if `path` has only the
    /// certificates.
    pub key_path: Option<PathBuf>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StoreFormat {
    Jks,
    Pkcs12,
    Pem,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TlsProtocols {
    pub v1_2: bool,
    pub v1_3: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClientAuth {
    None,
    Want,
    Need,
}

/// TLS settings for client connections.
#[derive(Debug, Clone)]
pub struct ClientTls {
    pub tls: Tls,
    /// No port uses TLS until a reconfiguration adds one, so the server starts even if the stores
    /// are unusable.
    pub is_spare: bool,
    /// `client.portUnification`: the plaintext port also accepts TLS.
    pub unified: bool,
    /// The maximum number of concurrent handshakes; further connections are closed. `None`: no
    /// limit.
    pub handshakes_max: Option<u32>,
    /// Close connections before the handshake while the server is not serving clients.
    pub early_drop: bool,
}

/// TLS settings for connections between servers.
#[derive(Debug, Clone)]
pub struct QuorumTls {
    pub tls: Tls,
    /// `sslQuorum`: this server uses TLS for outgoing connections.
    pub dials: bool,
    /// `portUnification`: this server also accepts plaintext.
    pub unified: bool,
}

/// Java's names of the supported cipher suites, in order of preference.
pub const CIPHER_SUITES: [&str; 9] = [
    "TLS_AES_256_GCM_SHA384",
    "TLS_AES_128_GCM_SHA256",
    "TLS_CHACHA20_POLY1305_SHA256",
    "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256",
    "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256",
    "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384",
    "TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384",
    "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256",
    "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256",
];
