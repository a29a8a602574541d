//! Reads PEM keys and certificates. Corresponds to Java's `PemReader`, and also reads legacy key
//! formats.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use super::contents::{Contents, KeyEntry};
use super::pbe::{self, DecryptError};

/// Why a PEM file cannot be read. Lines are counted from 1.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PemError {
    #[error("not a PEM file: not valid UTF-8")]
    NotUtf8,
    #[error("line {line}: END without a matching BEGIN")]
    UnmatchedEnd { line: usize },
    #[error("the section {label} has no END line")]
    MissingEnd { label: String },
    #[error("the section that ends in line {line} is damaged: {why}")]
    InvalidBase64 {
        line: usize,
        why: base64::DecodeError,
    },
    #[error(
        "line {line}: a private key in the old encrypted form; convert it with openssl pkcs8 -topk8"
    )]
    LegacyEncryption { line: usize },
    #[error("the private key is encrypted, and no password is set")]
    NoPassword,
    #[error("the encrypted private key is damaged")]
    DamagedKey,
    #[error(
        "the private key has an unsupported cipher; convert it with openssl pkcs8 -topk8 -v2 aes-256-cbc"
    )]
    UnsupportedCipher,
    #[error("the private key is too expensive to decrypt; encrypt it with fewer iterations")]
    TooMuchWork,
    #[error("the password does not decrypt the private key")]
    WrongPassword,
}

impl From<DecryptError> for PemError {
    fn from(error: DecryptError) -> PemError {
        match error {
            DecryptError::Malformed => PemError::DamagedKey,
            DecryptError::UnknownCipher => PemError::UnsupportedCipher,
            DecryptError::TooMuchWork => PemError::TooMuchWork,
            DecryptError::WrongPassword => PemError::WrongPassword,
        }
    }
}

/// Reads the certificates and the first key. As in Java, one file can be both key store and trust
/// store.
pub(crate) fn read(file: &[u8], password: &str) -> Result<Contents, PemError> {
    let text = std::str::from_utf8(file).map_err(|_| PemError::NotUtf8)?;

    let mut certificates = Vec::new();
    let mut keys = Vec::new();
    for (label, der) in sections(text)? {
        match label {
            "CERTIFICATE" | "X509 CERTIFICATE" | "TRUSTED CERTIFICATE" => {
                certificates.push(CertificateDer::from(der));
            }
            "PRIVATE KEY" => keys.push(PrivateKeyDer::Pkcs8(der.into())),
            "ENCRYPTED PRIVATE KEY" => keys.push(decrypt(&der, password)?),
            "RSA PRIVATE KEY" => keys.push(PrivateKeyDer::Pkcs1(der.into())),
            "EC PRIVATE KEY" => keys.push(PrivateKeyDer::Sec1(der.into())),
            _ => {}
        }
    }

    let entry = |key| KeyEntry {
        name: "key".to_owned(),
        key,
        chain: certificates.clone(),
    };
    Ok(Contents {
        keys: keys.into_iter().take(1).map(entry).collect(),
        trusted: certificates,
    })
}

fn decrypt(der: &[u8], password: &str) -> Result<PrivateKeyDer<'static>, PemError> {
    if password.is_empty() {
        return Err(PemError::NoPassword);
    }

    let key = pbe::decrypt_key(der, password)?;
    Ok(PrivateKeyDer::Pkcs8(key.into()))
}

/// The decoded bytes of each BEGIN/END section, with its label. Lines outside a section are
/// ignored.
pub(crate) fn sections(text: &str) -> Result<Vec<(&str, Vec<u8>)>, PemError> {
    let mut found = Vec::new();
    let mut open: Option<(&str, String)> = None;
    for (number, line) in (1..).zip(text.lines()) {
        let line = line.trim();
        if let Some(label) = marker(line, "-----BEGIN ") {
            open = Some((label, String::new()));
        } else if let Some(end) = marker(line, "-----END ") {
            let Some((label, base64)) = open.take().filter(|(label, _)| *label == end) else {
                return Err(PemError::UnmatchedEnd { line: number });
            };
            let der = STANDARD
                .decode(&base64)
                .map_err(|why| PemError::InvalidBase64 { line: number, why })?;
            found.push((label, der));
        } else if let Some((_, base64)) = &mut open {
            if line.contains(':') {
                // A header, as in the legacy format for encrypted keys.
                if line.contains("ENCRYPTED") {
                    return Err(PemError::LegacyEncryption { line: number });
                }
                continue;
            }
            base64.push_str(line);
        }
    }

    match open {
        Some((label, _)) => Err(PemError::MissingEnd {
            label: label.to_owned(),
        }),
        None => Ok(found),
    }
}

/// The label of a BEGIN or END line, such as `CERTIFICATE`.
fn marker<'a>(line: &'a str, begin: &str) -> Option<&'a str> {
    line.strip_circumfix(begin, "-----")
}
