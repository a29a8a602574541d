//! Key and trust stores in PEM, JKS and PKCS12 format. Every error names the file and the problem,
//! and none contains a password. Corresponds to Java's `FileKeyStoreLoader` and its subclasses.
//!
//! The readers do not use the crates `p12-keystore`, `jks` and `pem`: a store is reloaded while
//! serving, so the work that a file can demand must be bounded, and an error must say what to do.

use std::io;
use std::path::{Path, PathBuf};

use config::{StoreFormat, TlsStore};
use rustls::CertificateError;
use rustls::pki_types::CertificateDer;

pub use super::contents::{Contents, KeyEntry};
use super::error::join_errors;
use super::x509::Certificate;
use super::{JksError, PemError, Pkcs12Error, jks, pem, pkcs12};

/// Size limit for a store or a password file. A larger file cannot be a key store.
const FILE_BYTES_MAX: u64 = 16 << 20;

/// A key store or a trust store that cannot be used: which setting, which file, and why.
#[derive(Debug, thiserror::Error)]
#[error("{key}: {}: {reason}", file.display())]
pub struct StoreError {
    /// The key of the setting that names the file.
    pub key: String,
    pub file: PathBuf,
    pub reason: Box<StoreProblem>,
}

/// What is wrong with a store, or with the file that holds the store's password.
#[derive(Debug, thiserror::Error)]
pub enum StoreProblem {
    #[error(transparent)]
    Unreadable(#[from] io::Error),
    #[error("not a regular file")]
    NotAFile,
    #[error("the file is too large: {bytes} bytes")]
    TooLarge { bytes: u64 },
    #[error("the file is empty")]
    Empty,
    #[error("not valid UTF-8")]
    PasswordNotUtf8,
    #[error(transparent)]
    Pem(PemError),
    #[error(transparent)]
    Jks(JksError),
    #[error(transparent)]
    Pkcs12(Pkcs12Error),
    #[error(
        "JCEKS is not supported; convert it with keytool -importkeystore -deststoretype PKCS12"
    )]
    Jceks,
    #[error("the store has no private key")]
    NoKey,
    #[error("the key '{name}' has no certificate")]
    KeyWithoutCertificate { name: String },
    /// None of the store's keys can be used. Has the reason for each key.
    #[error("{}", join_errors(.0))]
    NoUsableKey(Vec<UnusableKey>),
    #[error("the store has no trusted certificate")]
    NoTrustedCertificate,
    /// A certificate that should be trusted cannot be parsed. `number` counts from 1.
    #[error("certificate {number}: {why}")]
    MalformedCertificate {
        number: usize,
        why: CertificateError,
    },
    /// rustls cannot build a configuration, for example because none of the cipher suites belongs
    /// to an enabled TLS version.
    #[error(transparent)]
    Rustls(rustls::Error),
}

/// A private key that was read from a store, but cannot be used in a handshake.
#[derive(Debug, thiserror::Error)]
#[error("the key '{name}' cannot be used: {why}")]
pub struct UnusableKey {
    pub name: String,
    pub why: KeyError,
}

/// Why a private key cannot be used in a handshake.
#[derive(Debug, thiserror::Error)]
pub enum KeyError {
    /// rustls cannot load the key, which is malformed or of an unsupported type.
    #[error(transparent)]
    Rejected(rustls::Error),
    #[error("it has no certificate")]
    NoCertificate,
    #[error("its certificate cannot be read")]
    MalformedCertificate,
    #[error("it does not match its certificate")]
    CertificateMismatch,
}

/// Reads a store's keys with their certificates. Fails if there is no key.
pub fn read_keys(store: &TlsStore) -> Result<Vec<KeyEntry>, StoreError> {
    let keys = read(store)?.keys;
    if keys.is_empty() {
        return Err(error(store, StoreProblem::NoKey));
    }
    for KeyEntry { name, chain, .. } in &keys {
        if chain.is_empty() {
            let reason = StoreProblem::KeyWithoutCertificate { name: name.clone() };
            return Err(error(store, reason));
        }
    }
    Ok(keys)
}

/// Reads the trusted certificates, skipping those that cannot be parsed. Fails if none is left.
pub(crate) fn read_trusted(
    store: &TlsStore,
    warnings: &mut Vec<String>,
) -> Result<Vec<CertificateDer<'static>>, StoreError> {
    let mut trusted = read(store)?.trusted;
    let mut number = 0;
    trusted.retain(|certificate| {
        number += 1;
        let is_readable = Certificate::parse(certificate).is_some();
        if !is_readable {
            let file = store.path.display();
            warnings.push(format!(
                "{file}: skipping certificate {number}, which cannot be parsed"
            ));
        }
        is_readable
    });

    if trusted.is_empty() {
        Err(error(store, StoreProblem::NoTrustedCertificate))
    } else {
        Ok(trusted)
    }
}

/// Reads and parses a store, together with the separate key file if there is one.
fn read(store: &TlsStore) -> Result<Contents, StoreError> {
    let password = password(store)?;
    let mut file = read_file(&store.path).map_err(|reason| error(store, reason))?;

    if let Some(path) = &store.key_path {
        let key = read_file(path).map_err(|reason| StoreError {
            file: path.clone(),
            ..error(store, reason)
        })?;
        file.push(b'\n');
        file.extend(key);
    }

    let contents = match store.format {
        StoreFormat::Pem => pem::read(&file, &password).map_err(StoreProblem::Pem),
        // As in Java, the format is detected from the content: Java's tools write PKCS12 into files
        // named .jks.
        _ if file.starts_with(&jks::MAGIC) => {
            jks::read(&file, &password).map_err(StoreProblem::Jks)
        }
        _ if file.starts_with(&jks::JCEKS_MAGIC) => Err(StoreProblem::Jceks),
        StoreFormat::Jks | StoreFormat::Pkcs12 => {
            pkcs12::read(&file, &password).map_err(StoreProblem::Pkcs12)
        }
    };
    contents.map_err(|reason| error(store, reason))
}

/// The store's password: from the password file if one is set, and otherwise from the settings.
fn password(store: &TlsStore) -> Result<String, StoreError> {
    let Some(path) = &store.password_path else {
        return Ok(store.password.reveal().to_owned());
    };

    let fail = |reason: StoreProblem| StoreError {
        key: format!("{}.passwordPath", store.key),
        file: path.clone(),
        reason: Box::new(reason),
    };
    let bytes = read_file(path).map_err(fail)?;
    let text = String::from_utf8(bytes).map_err(|_| fail(StoreProblem::PasswordNotUtf8))?;

    // Strip one trailing newline, because editors add one.
    let text = text.trim_suffix('\n');
    Ok(text.trim_suffix('\r').to_owned())
}

fn read_file(path: &Path) -> Result<Vec<u8>, StoreProblem> {
    let about = std::fs::metadata(path)?;
    if !about.is_file() {
        return Err(StoreProblem::NotAFile);
    }
    if about.len() > FILE_BYTES_MAX {
        return Err(StoreProblem::TooLarge { bytes: about.len() });
    }

    let bytes = std::fs::read(path)?;
    if bytes.is_empty() {
        return Err(StoreProblem::Empty);
    }
    Ok(bytes)
}

/// Builds an error that names the store's file and the setting `location`.
pub(super) fn error(store: &TlsStore, reason: StoreProblem) -> StoreError {
    StoreError {
        key: format!("{}.location", store.key),
        file: store.path.clone(),
        reason: Box::new(reason),
    }
}
