//! The keys and certificates of a store, independent of the file format.

use rustls::pki_types::{CertificateDer, PrivateKeyDer};

/// The content of a store.
#[derive(Default)]
pub struct Contents {
    pub keys: Vec<KeyEntry>,
    pub trusted: Vec<CertificateDer<'static>>,
}

/// A private key with the certificates that belong to the key.
pub struct KeyEntry {
    /// The key's alias in the store, for error messages.
    pub name: String,
    pub key: PrivateKeyDer<'static>,
    /// The key's certificate chain, leaf first.
    pub chain: Vec<CertificateDer<'static>>,
}
