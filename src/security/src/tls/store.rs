//! Key and trust stores in PEM, JKS and PKCS12 format. Every error names the file and the problem,
//! and none contains a password. Corresponds to Java's `FileKeyStoreLoader` and its subclasses.
//!
//! The readers do not use the crates `p12-keystore`, `jks` and `pem`: a store is reloaded while
//! serving, so the work that a file can demand must be bounded, and an error must say what to do.

use std::path::{Path, PathBuf};

use config::{StoreFormat, TlsStore};
use rustls::pki_types::CertificateDer;

pub use super::contents::{Contents, KeyEntry};
use super::x509::Certificate;
use super::{jks, pem, pkcs12};

/// A larger file cannot be a key store.
const FILE_BYTES_MAX: u64 = 16 << 20;

#[derive(Debug, thiserror::Error)]
#[error("{key}: {}: {reason}", file.display())]
pub struct StoreError {
    /// The key of the setting that names the file.
    pub key: String,
    pub file: PathBuf,
    pub reason: String,
}

/// Reads a store's keys with their certificates. Fails if there is no key.
pub fn read_keys(store: &TlsStore) -> Result<Vec<KeyEntry>, StoreError> {
    let keys = read(store)?.keys;
    if keys.is_empty() {
        return Err(error(store, "the store has no private key"));
    }
    for KeyEntry { name, chain, .. } in &keys {
        if chain.is_empty() {
            let reason = format!("the key '{name}' has no certificate");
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
        Err(error(store, "the store has no trusted certificate"))
    } else {
        Ok(trusted)
    }
}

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
        StoreFormat::Pem => pem::read(&file, &password),
        // As in Java, the format is detected from the content: Java's tools write PKCS12 into files
        // named .jks.
        _ if file.starts_with(&jks::MAGIC) => jks::read(&file, &password),
        _ if file.starts_with(&jks::JCEKS_MAGIC) => Err(
            "JCEKS is not supported; convert it with keytool -importkeystore -deststoretype PKCS12"
                .to_owned(),
        ),
        StoreFormat::Jks | StoreFormat::Pkcs12 => pkcs12::read(&file, &password),
    };
    contents.map_err(|reason| error(store, reason))
}

fn password(store: &TlsStore) -> Result<String, StoreError> {
    let Some(path) = &store.password_path else {
        return Ok(store.password.reveal().to_owned());
    };

    let fail = |reason| StoreError {
        key: format!("{}.passwordPath", store.key),
        file: path.clone(),
        reason,
    };
    let bytes = read_file(path).map_err(fail)?;
    let text = String::from_utf8(bytes).map_err(|_| fail("not valid UTF-8".to_owned()))?;

    // Strip one trailing newline, because editors add one.
    let text = text.trim_suffix('\n');
    Ok(text.trim_suffix('\r').to_owned())
}

fn read_file(path: &Path) -> Result<Vec<u8>, String> {
    let about = std::fs::metadata(path).map_err(|e| e.to_string())?;
    if !about.is_file() {
        return Err("not a regular file".to_owned());
    }
    if about.len() > FILE_BYTES_MAX {
        return Err(format!("the file is too large: {} bytes", about.len()));
    }

    let bytes = std::fs::read(path).map_err(|e| e.to_string())?;
    if bytes.is_empty() {
        return Err("the file is empty".to_owned());
    }
    Ok(bytes)
}

pub(super) fn error(store: &TlsStore, reason: impl ToString) -> StoreError {
    StoreError {
        key: format!("{}.location", store.key),
        file: store.path.clone(),
        reason: reason.to_string(),
    }
}
