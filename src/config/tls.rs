//! The settings for TLS. Answers to the properties of `X509Util`.

use std::path::PathBuf;

use super::Secret;

/// One set of settings. There is one for clients, and one for connections between servers.
#[derive(Debug, Clone)]
pub struct Tls {
    pub key_store: TlsStore,
    /// `None` only if no certificate of the other side is checked against it.
    pub trust_store: Option<TlsStore>,
    /// Replaces `key_store` for connections that this server opens.
    pub client_key_store: Option<TlsStore>,
    /// Replaces `trust_store` for connections that this server accepts.
    pub server_trust_store: Option<TlsStore>,
    pub protocols: TlsProtocols,
    /// Names from [`CIPHER_SUITES`], the best first; empty: all.
    pub cipher_suites: Vec<String>,
    pub client_auth: ClientAuth,
    /// The server's certificate has to contain the host that was connected to.
    pub verify_server_host: bool,
    /// The client's certificate has to contain the client's address.
    pub verify_client_host: bool,
    /// If a certificate does not contain the address, it may contain the name that the address has in DNS.
    pub reverse_lookup: bool,
    /// Certificates are checked against the revocation lists that they name.
    pub crl: bool,
    /// How long a port that also accepts plaintext waits for the first bytes, which show what it is.
    pub detection_ms: u32,
    /// Whether clients can resume TLS sessions without sending their certificate again. Between servers this is off:
    /// they stay connected, and it would only cost time.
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

/// A file with keys or certificates.
#[derive(Debug, Clone)]
pub struct TlsStore {
    /// The beginning of its keys: `ssl.keyStore`.
    pub key: &'static str,
    pub path: PathBuf,
    pub password: Secret,
    /// A file that contains the password.
    pub password_path: Option<PathBuf>,
    pub format: StoreFormat,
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

/// The settings for TLS connections of clients.
#[derive(Debug, Clone)]
pub struct ClientTls {
    pub tls: Tls,
    /// No port uses TLS until a reconfiguration adds one, so the server starts even if the stores cannot be used.
    pub is_spare: bool,
    /// `client.portUnification`: the plaintext port also accepts TLS.
    pub unified: bool,
    /// The most handshakes at a time; further connections are closed. `None`: no limit.
    pub handshakes_max: Option<u32>,
    /// While the server does not serve clients, it closes connections before their handshake.
    pub early_drop: bool,
}

/// The settings for connections between servers.
#[derive(Debug, Clone)]
pub struct QuorumTls {
    pub tls: Tls,
    /// `sslQuorum`: this server uses TLS for connections that it opens.
    pub dials: bool,
    /// `portUnification`: this server also accepts plaintext.
    pub unified: bool,
}

/// Java's names of the supported cipher suites, the best first.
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
