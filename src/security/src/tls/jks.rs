//! Reads JKS, Java's own key store format. The file is protected by a digest, and private keys by a
//! key stream, both derived from the password with SHA-1. Corresponds to Java's
//! `sun.security.provider.JavaKeyStore`.

use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use sha1::{Digest, Sha1};

use super::contents::{Contents, KeyEntry};
use super::der::{OCTET_STRING, Reader, SEQUENCE};

pub(crate) const MAGIC: [u8; 4] = [0xfe, 0xed, 0xfe, 0xed];
/// A similar format, with secret keys and other ciphers. Not supported.
pub(crate) const JCEKS_MAGIC: [u8; 4] = [0xce, 0xce, 0xce, 0xce];

/// The length of the digest at the end of the file, and of the one at the end of a private key.
const DIGEST_BYTES: usize = 20;
/// The text that Java hashes between the password and the data.
const WHITENER: &[u8] = b"Mighty Aphrodite";
/// The DER-encoded OID of the key protector, 1.3.6.1.4.1.42.2.17.1.1.
const PROTECTOR: [u8; 12] = [
    0x06, 0x0a, 0x2b, 0x06, 0x01, 0x04, 0x01, 0x2a, 0x02, 0x11, 0x01, 0x01,
];

/// Why a JKS store cannot be read.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum JksError {
    #[error("the file is truncated")]
    Truncated,
    /// The digest at the end of the file does not match.
    #[error("the password is wrong, or the file was damaged")]
    WrongPassword,
    #[error("not a JKS store")]
    WrongMagic,
    #[error("unsupported JKS version {0}")]
    UnsupportedVersion(u32),
    #[error("unsupported entry type {0}")]
    UnsupportedEntry(u32),
    #[error("unsupported certificate type {0}")]
    UnsupportedCertificate(String),
    #[error("the password does not decrypt the key '{alias}'")]
    WrongKeyPassword { alias: String },
}

/// Reads the keys and certificates of a store. With an empty password the digest is not checked,
/// and only certificates, which are not secret, can be read.
pub(crate) fn read(file: &[u8], password: &str) -> Result<Contents, JksError> {
    // Java hashes the two bytes of each UTF-16 unit.
    let password: Vec<u8> = password.encode_utf16().flat_map(u16::to_be_bytes).collect();
    let (content, digest) = file
        .split_at_checked(file.len().wrapping_sub(DIGEST_BYTES))
        .ok_or(JksError::Truncated)?;
    let expected = Sha1::digest([&password[..], WHITENER, content].concat());
    if !password.is_empty() && expected[..] != *digest {
        return Err(JksError::WrongPassword);
    }

    let mut input = Input(content);
    if input.take(4)? != MAGIC {
        return Err(JksError::WrongMagic);
    }
    let version = input.u32()?;
    if !(1..=2).contains(&version) {
        return Err(JksError::UnsupportedVersion(version));
    }

    let entries = input.u32()?;
    let mut contents = Contents::default();
    for _ in 0..entries {
        let tag = input.u32()?;
        let alias = input.text()?;
        let _creation_time = input.take(8)?;

        match tag {
            1 => {
                let encrypted = input.bytes()?;
                let Some(key) = decrypt_key(encrypted, &password) else {
                    return Err(JksError::WrongKeyPassword { alias });
                };
                let mut chain = Vec::new();
                for _ in 0..input.u32()? {
                    chain.push(input.certificate(version)?);
                }
                contents.keys.push(KeyEntry {
                    name: alias,
                    key: PrivateKeyDer::Pkcs8(key.into()),
                    chain,
                });
            }
            2 => contents.trusted.push(input.certificate(version)?),
            other => return Err(JksError::UnsupportedEntry(other)),
        }
    }

    Ok(contents)
}

/// The unread rest of a store. Numbers are big-endian, as Java's `DataOutputStream` writes them.
struct Input<'a>(&'a [u8]);

impl<'a> Input<'a> {
    fn take(&mut self, count: usize) -> Result<&'a [u8], JksError> {
        self.0.split_off(..count).ok_or(JksError::Truncated)
    }

    fn u32(&mut self) -> Result<u32, JksError> {
        let bytes = self.take(4)?.try_into().expect("take(4) returns 4 bytes");
        Ok(u32::from_be_bytes(bytes))
    }

    fn bytes(&mut self) -> Result<&'a [u8], JksError> {
        let length = self.u32()?;
        self.take(length as usize)
    }

    fn text(&mut self) -> Result<String, JksError> {
        let length = self.take(2)?;
        let length = usize::from(length[0]) << 8 | usize::from(length[1]);
        Ok(String::from_utf8_lossy(self.take(length)?).into_owned())
    }

    fn certificate(&mut self, version: u32) -> Result<CertificateDer<'static>, JksError> {
        if version == 2 {
            let kind = self.text()?;
            if kind != "X.509" {
                return Err(JksError::UnsupportedCertificate(kind));
            }
        }
        Ok(CertificateDer::from(self.bytes()?.to_vec()))
    }
}

/// Decrypts a private key: SEQUENCE { SEQUENCE { protector, NULL }, OCTET STRING { salt, key xor
/// stream, digest } }
fn decrypt_key(encrypted: &[u8], password: &[u8]) -> Option<Vec<u8>> {
    let mut info = Reader::new(encrypted).enter(SEQUENCE)?;
    if !info.take(SEQUENCE)?.contents.starts_with(&PROTECTOR) {
        return None;
    }
    let protected = info.take(OCTET_STRING)?.contents;
    let (salt, rest) = protected.split_at_checked(DIGEST_BYTES)?;
    let (encrypted, check) = rest.split_at_checked(rest.len().checked_sub(DIGEST_BYTES)?)?;

    let mut key = Vec::with_capacity(encrypted.len());
    let mut stream = Sha1::digest([password, salt].concat());
    for block in encrypted.chunks(DIGEST_BYTES) {
        key.extend(block.iter().zip(stream.iter()).map(|(a, b)| a ^ b));
        stream = Sha1::digest([password, &stream[..]].concat());
    }

    let expected = Sha1::digest([password, &key].concat());
    (expected[..] == *check).then_some(key)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const STORES: [&[u8]; 2] = [
        include_bytes!("../../testdata/ca.jks"),
        include_bytes!("../../testdata/server.jks"),
    ];

    proptest! {
        /// Uses no password, so that the digest does not reject the mutated bytes.
        #[test]
        fn corrupt_store_does_not_panic(
            at: prop::sample::Index,
            byte: u8,
            cut: prop::sample::Index,
            bytes in prop::collection::vec(any::<u8>(), 0..200),
        ) {
            for store in STORES {
                let mut store = store.to_vec();
                // Mutate one byte anywhere, and one near the start, where the counts and lengths
                // are.
                for at in [at.index(store.len()), at.index(40)] {
                    store[at] = byte;
                }
                let _ = read(&store, "");
                let _ = read(&store[..cut.index(store.len())], "");
            }
            let _ = read(&[&MAGIC[..], &bytes].concat(), "");
            let _ = decrypt_key(&bytes, &[]);
        }
    }
}
