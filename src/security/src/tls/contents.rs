//! The keys and certificates of a store, independent of the file format.

use rustls::pki_types::{CertificateDer, PrivateKeyDer};

/// The content of a store.
#[derive(Default)]
pub struct Contents {
    pub keys: Vec<KeyEntry>,
    pub trusted: Vec<CertificateDer<'static>>,
}

pub struct KeyEntry {
    pub name: String,
    pub key: PrivateKeyDer<'static>,
    /// The key's certificate chain, leaf first.
    pub chain: Vec<CertificateDer<'static>>,
}
