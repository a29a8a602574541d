//! Kerberos keys, encryption and checksums: AES with SHA-1 (RFC 3961, RFC 3962) and with SHA-2 (RFC 8009).
//!
//! Three keys are derived from the base key for each key *usage*: one for encryption, one for the integrity of
//! encrypted data, and one for checksums of plaintext. Checksums are compared in constant time (`hmac`).

mod cts;
mod derive;

use std::fmt;

use derive::Purpose;
use hmac::Hmac;
use hmac::digest::{KeyInit, Mac};
use sha1::Sha1;
use sha2::{Sha256, Sha384};

/// Random bytes that precede every plaintext.
pub const CONFOUNDER_BYTES: usize = 16;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Enctype {
    Aes128Sha1,
    Aes256Sha1,
    Aes128Sha256,
    Aes256Sha384,
}

/// An encryption type number, possibly unsupported, that is displayed by name in error messages.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct EnctypeName(pub i32);

#[derive(Clone, PartialEq, Eq)]
pub struct Key {
    enctype: Enctype,
    bytes: Vec<u8>,
}

impl Enctype {
    pub fn from_number(number: i32) -> Option<Enctype> {
        match number {
            17 => Some(Enctype::Aes128Sha1),
            18 => Some(Enctype::Aes256Sha1),
            19 => Some(Enctype::Aes128Sha256),
            20 => Some(Enctype::Aes256Sha384),
            _ => None,
        }
    }

    pub fn number(self) -> i32 {
        match self {
            Enctype::Aes128Sha1 => 17,
            Enctype::Aes256Sha1 => 18,
            Enctype::Aes128Sha256 => 19,
            Enctype::Aes256Sha384 => 20,
        }
    }

    pub fn key_bytes(self) -> usize {
        match self {
            Enctype::Aes128Sha1 | Enctype::Aes128Sha256 => 16,
            Enctype::Aes256Sha1 | Enctype::Aes256Sha384 => 32,
        }
    }

    pub fn checksum_bytes(self) -> usize {
        match self {
            Enctype::Aes128Sha1 | Enctype::Aes256Sha1 => 12,
            Enctype::Aes128Sha256 => 16,
            Enctype::Aes256Sha384 => 24,
        }
    }

    /// Whether the integrity checksum covers the plaintext (SHA-1 types) rather than the ciphertext (SHA-2 types).
    fn protects_plaintext(self) -> bool {
        matches!(self, Enctype::Aes128Sha1 | Enctype::Aes256Sha1)
    }
}

impl fmt::Display for EnctypeName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = match self.0 {
            1 => "des-cbc-crc",
            3 => "des-cbc-md5",
            16 => "des3-cbc-sha1",
            17 => "aes128-cts-hmac-sha1-96",
            18 => "aes256-cts-hmac-sha1-96",
            19 => "aes128-cts-hmac-sha256-128",
            20 => "aes256-cts-hmac-sha384-192",
            23 => "rc4-hmac",
            25 => "camellia128-cts-cmac",
            26 => "camellia256-cts-cmac",
            number => return write!(f, "type {number}"),
        };
        f.write_str(name)
    }
}

impl fmt::Debug for EnctypeName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self}")
    }
}

impl From<Enctype> for EnctypeName {
    fn from(enctype: Enctype) -> EnctypeName {
        EnctypeName(enctype.number())
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Key({})", EnctypeName::from(self.enctype))
    }
}

impl Key {
    /// Returns `None` if the length is wrong for the encryption type.
    pub fn new(enctype: Enctype, bytes: &[u8]) -> Option<Key> {
        (bytes.len() == enctype.key_bytes()).then(|| Key {
            enctype,
            bytes: bytes.to_vec(),
        })
    }

    pub fn enctype(&self) -> Enctype {
        self.enctype
    }

    pub fn reveal(&self) -> &[u8] {
        &self.bytes
    }

    /// Returns `None` if the key or usage is wrong, or the data was tampered with.
    pub fn decrypt(&self, usage: u32, sealed: &[u8]) -> Option<Vec<u8>> {
        let enctype = self.enctype;
        let body = sealed.len().checked_sub(enctype.checksum_bytes())?;
        let (body, tag) = sealed.split_at_checked(body)?;
        if body.len() < CONFOUNDER_BYTES {
            return None;
        }
        let integrity = self.derive(usage, Purpose::Integrity);
        let plain = cts::decrypt(&self.derive(usage, Purpose::Encryption), body);
        let is_genuine = if enctype.protects_plaintext() {
            is_tag(enctype, &integrity, &[&plain], tag)
        } else {
            is_tag(enctype, &integrity, &[&cts::IV, body], tag)
        };
        is_genuine.then(|| plain[CONFOUNDER_BYTES..].to_vec())
    }

    pub fn encrypt(
        &self,
        usage: u32,
        confounder: &[u8; CONFOUNDER_BYTES],
        plain: &[u8],
    ) -> Vec<u8> {
        let integrity = self.derive(usage, Purpose::Integrity);
        let plain = [confounder, plain].concat();
        let mut sealed = cts::encrypt(&self.derive(usage, Purpose::Encryption), &plain);
        let tag = if self.enctype.protects_plaintext() {
            tag(self.enctype, &integrity, &[&plain])
        } else {
            tag(self.enctype, &integrity, &[&cts::IV, &sealed])
        };
        sealed.extend_from_slice(&tag);
        sealed
    }

    pub fn checksum(&self, usage: u32, parts: &[&[u8]]) -> Vec<u8> {
        tag(self.enctype, &self.derive(usage, Purpose::Checksum), parts)
    }

    pub fn verify_checksum(&self, usage: u32, parts: &[&[u8]], given: &[u8]) -> bool {
        let key = self.derive(usage, Purpose::Checksum);
        is_tag(self.enctype, &key, parts, given)
    }

    fn derive(&self, usage: u32, purpose: Purpose) -> Vec<u8> {
        derive::key(self.enctype, &self.bytes, usage, purpose)
    }
}

fn tag(enctype: Enctype, key: &[u8], parts: &[&[u8]]) -> Vec<u8> {
    let mut tag = match enctype {
        Enctype::Aes128Sha1 | Enctype::Aes256Sha1 => whole::<Hmac<Sha1>>(key, parts),
        Enctype::Aes128Sha256 => whole::<Hmac<Sha256>>(key, parts),
        Enctype::Aes256Sha384 => whole::<Hmac<Sha384>>(key, parts),
    };
    tag.truncate(enctype.checksum_bytes());
    tag
}

fn is_tag(enctype: Enctype, key: &[u8], parts: &[&[u8]], given: &[u8]) -> bool {
    // Without the length check, a truncated checksum would be accepted as a prefix.
    given.len() == enctype.checksum_bytes()
        && match enctype {
            Enctype::Aes128Sha1 | Enctype::Aes256Sha1 => begins::<Hmac<Sha1>>(key, parts, given),
            Enctype::Aes128Sha256 => begins::<Hmac<Sha256>>(key, parts, given),
            Enctype::Aes256Sha384 => begins::<Hmac<Sha384>>(key, parts, given),
        }
}

fn mac<M: Mac + KeyInit>(key: &[u8], parts: &[&[u8]]) -> M {
    let mut mac = <M as KeyInit>::new_from_slice(key).expect("HMAC accepts keys of any length");
    for part in parts {
        mac.update(part);
    }
    mac
}

fn whole<M: Mac + KeyInit>(key: &[u8], parts: &[&[u8]]) -> Vec<u8> {
    mac::<M>(key, parts).finalize().into_bytes().to_vec()
}

fn begins<M: Mac + KeyInit>(key: &[u8], parts: &[&[u8]], given: &[u8]) -> bool {
    mac::<M>(key, parts).verify_truncated_left(given).is_ok()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use proptest::prelude::*;

    use super::*;

    const ALL: [Enctype; 4] = [
        Enctype::Aes128Sha1,
        Enctype::Aes256Sha1,
        Enctype::Aes128Sha256,
        Enctype::Aes256Sha384,
    ];

    fn key(enctype: Enctype) -> Key {
        let bytes: Vec<u8> = (0..enctype.key_bytes() as u8).collect();
        Key::new(enctype, &bytes).unwrap()
    }

    #[test]
    fn numbers_and_lengths() {
        for enctype in ALL {
            assert_eq!(Enctype::from_number(enctype.number()), Some(enctype));
            assert_eq!(Key::new(enctype, &vec![0; enctype.key_bytes() - 1]), None);
        }
        assert_eq!(Enctype::from_number(23), None);
        assert_eq!(EnctypeName(23).to_string(), "rc4-hmac");
        assert_eq!(EnctypeName(-7).to_string(), "type -7");
    }

    #[test]
    fn keys_are_not_printed() {
        let printed = format!("{:?}", key(Enctype::Aes128Sha1));
        assert_eq!(printed, "Key(aes128-cts-hmac-sha1-96)");
    }

    proptest! {
        #[test]
        fn decrypt_rejects_tampering_and_wrong_usage(
            which in 0..4_usize,
            usage in 0..40_u32,
            plain in proptest::collection::vec(any::<u8>(), 0..100),
            place: proptest::sample::Index,
            bit in 0..8_u32,
        ) {
            let key = key(ALL[which]);
            let mut sealed = key.encrypt(usage, &[7; 16], &plain);
            prop_assert_eq!(key.decrypt(usage, &sealed), Some(plain));
            prop_assert_eq!(key.decrypt(usage + 1, &sealed), None);
            let place = place.index(sealed.len());
            sealed[place] ^= 1 << bit;
            prop_assert_eq!(key.decrypt(usage, &sealed), None);
            prop_assert_eq!(key.decrypt(usage, &sealed[..place]), None);
        }

        #[test]
        fn checksum_is_bound_to_message_and_usage(
            which in 0..4_usize,
            text in proptest::collection::vec(any::<u8>(), 1..50),
            place: proptest::sample::Index,
        ) {
            let key = key(ALL[which]);
            let mut sum = key.checksum(22, &[&text]);
            let (a, b) = text.split_at(place.index(text.len()));
            prop_assert!(key.verify_checksum(22, &[a, b], &sum));
            prop_assert!(!key.verify_checksum(23, &[&text], &sum));
            prop_assert!(!key.verify_checksum(22, &[&text, &[0]], &sum));
            prop_assert!(!key.verify_checksum(22, &[&text], &sum[..sum.len() - 1]));
            prop_assert!(!key.verify_checksum(22, &[&text], &[]));
            let place = place.index(sum.len());
            sum[place] ^= 1;
            prop_assert!(!key.verify_checksum(22, &[&text], &sum));
        }

        #[test]
        fn random_bytes_do_not_decrypt(which in 0..4_usize, bytes in proptest::collection::vec(any::<u8>(), 0..80)) {
            prop_assert_eq!(key(ALL[which]).decrypt(2, &bytes), None);
        }
    }
}
