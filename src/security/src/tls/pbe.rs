//! Decrypts keys and store contents that a password protects: by PBES2 (RFC 8018), or by one of the
//! older schemes that Java reads.
//!
//! The file itself specifies the CPU and memory cost, and may be replaced while the server runs. So
//! both costs are checked against limits before key derivation starts.

use cbc::Decryptor;
use cbc::cipher::block_padding::Pkcs7;
use cbc::cipher::{BlockCipherDecrypt, BlockModeDecrypt, KeyInit, KeyIvInit, StreamCipher};
use des::{Des, TdesEde3};
use hmac::{Mac, SimpleHmac};
use md5::Md5;
use pkcs8::pkcs5::EncryptionScheme;
use pkcs8::pkcs5::pbes2::Kdf;
use rc2::Rc2;
use rc4::Rc4;
use sha1::digest::block_api::BlockSizeUser;
use sha1::{Digest, Sha1};

use super::der::{Element, OBJECT_IDENTIFIER, OCTET_STRING, Reader, SEQUENCE, only};

/// Limit on key derivation iterations. As in Java, which applies the same limit to the legacy
/// algorithms.
const ROUNDS_MAX: u32 = 5_000_000;
/// Memory limit for scrypt. OpenSSL uses 16 MiB.
const SCRYPT_BYTES_MAX: u64 = 64 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Refused {
    Malformed,
    UnknownCipher,
    /// The key derivation would exceed the limits.
    TooMuchWork,
    WrongPassword,
}

/// Strips the prefix 1.2.840.113549.1, which nearly all OIDs in a store share.
pub(super) fn pkcs(identifier: &[u8]) -> &[u8] {
    const PKCS: [u8; 7] = [0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 0x01];
    identifier.strip_prefix(&PKCS).unwrap_or_default()
}

/// Decrypts a PKCS8 key: SEQUENCE { algorithm, bytes }
pub(super) fn decrypt_key(der: &[u8], password: &str) -> Result<Vec<u8>, Refused> {
    let mut parts = Reader::new(only(der, SEQUENCE).ok_or(Refused::Malformed)?.contents);
    let algorithm = parts.take(SEQUENCE).ok_or(Refused::Malformed)?;
    let sealed = parts.take(OCTET_STRING).ok_or(Refused::Malformed)?;
    let key = decrypt(algorithm, sealed.contents, password)?;

    // RC4 has no padding that could show a wrong password.
    only(&key, SEQUENCE).ok_or(Refused::WrongPassword)?;
    Ok(key)
}

/// Decrypts bytes with an algorithm: SEQUENCE { scheme, parameters }
pub(super) fn decrypt(
    algorithm: Element<'_>,
    sealed: &[u8],
    password: &str,
) -> Result<Vec<u8>, Refused> {
    let mut parts = Reader::new(algorithm.contents);
    let scheme = parts.take(OBJECT_IDENTIFIER).ok_or(Refused::Malformed)?;
    let mut salt_and_rounds = || {
        let mut parameters = parts.enter(SEQUENCE)?;
        Some((
            parameters.take(OCTET_STRING)?.contents,
            parameters.number()?,
        ))
    };

    let opened = match pkcs(scheme.contents) {
        [5, 13] => {
            let scheme = EncryptionScheme::try_from(algorithm.whole);
            return open_pbes2(
                &scheme.map_err(|_| Refused::UnknownCipher)?,
                password,
                sealed,
            );
        }
        [5, 3] => {
            let (salt, rounds) = salt_and_rounds().ok_or(Refused::Malformed)?;
            let derived = derive_with_md5(password, salt, rounds)?;
            let (key, start) = derived.split_at(8);
            open_cbc::<Des>(key, start, sealed)
        }
        [12, 1, cipher] => {
            let (salt, rounds) = salt_and_rounds().ok_or(Refused::Malformed)?;
            let secret = Secret::new(password, salt, rounds)?;
            match cipher {
                1 => secret.open_rc4(16, sealed),
                2 => secret.open_rc4(5, sealed),
                3 => secret.open::<TdesEde3>(24, sealed),
                5 => secret.open::<Rc2>(16, sealed),
                6 => secret.open::<Rc2>(5, sealed),
                _ => return Err(Refused::UnknownCipher),
            }
        }
        _ => return Err(Refused::UnknownCipher),
    };
    opened.ok_or(Refused::WrongPassword)
}

/// PBKDF1, as in RFC 8018, section 5.1. OpenSSL 1.0 encrypted PEM keys with it by default.
fn derive_with_md5(password: &str, salt: &[u8], rounds: u32) -> Result<[u8; 16], Refused> {
    if rounds > ROUNDS_MAX {
        return Err(Refused::TooMuchWork);
    }

    let first = Md5::new().chain_update(password).chain_update(salt);
    let hash = (1..rounds).fold(first.finalize(), |hash, _| Md5::digest(hash));
    Ok(hash.into())
}

fn open_cbc<C: BlockCipherDecrypt + KeyInit>(
    key: &[u8],
    start: &[u8],
    sealed: &[u8],
) -> Option<Vec<u8>> {
    let cipher = Decryptor::<C>::new_from_slices(key, start).ok()?;
    cipher.decrypt_padded_vec::<Pkcs7>(sealed).ok()
}

/// Input to the legacy PKCS12 key derivation.
pub(super) struct Secret<'a> {
    password: Vec<u8>,
    salt: &'a [u8],
    rounds: u32,
}

const FOR_KEY: u8 = 1;
const FOR_IV: u8 = 2;
const FOR_MAC: u8 = 3;

impl<'a> Secret<'a> {
    pub(super) fn new(password: &str, salt: &'a [u8], rounds: u32) -> Result<Secret<'a>, Refused> {
        if rounds > ROUNDS_MAX {
            return Err(Refused::TooMuchWork);
        }

        let units = password.encode_utf16().chain([0]);
        Ok(Secret {
            password: units.flat_map(u16::to_be_bytes).collect(),
            salt,
            rounds,
        })
    }

    /// Derives key material from the password, as in RFC 7292, appendix B.2.
    fn derive<D: Digest + BlockSizeUser>(&self, purpose: u8, bytes: usize) -> Vec<u8> {
        let block = D::block_size();
        let fill = |text: &'_ [u8]| {
            let blocks = text.len().div_ceil(block);
            Vec::from_iter(text.iter().copied().cycle().take(blocks * block))
        };
        let mut input = [fill(self.salt), fill(&self.password)].concat();

        let mut out = Vec::new();
        while out.len() < bytes {
            let first = D::new().chain_update(vec![purpose; block]);
            let mut hash = first.chain_update(&input).finalize();
            for _ in 1..self.rounds {
                hash = D::digest(&hash);
            }
            out.extend_from_slice(&hash);

            // Treat each block as a big-endian integer, and add the hash plus one.
            for block in input.chunks_mut(block) {
                let mut carry = 1;
                for (at, byte) in block.iter_mut().enumerate().rev() {
                    carry += u16::from(*byte) + u16::from(hash[at % hash.len()]);
                    *byte = carry as u8;
                    carry >>= 8;
                }
            }
        }

        out.truncate(bytes);
        out
    }

    pub(super) fn verifies<D: Digest + BlockSizeUser>(
        &self,
        content: &[u8],
        expected: &[u8],
    ) -> bool {
        let key = self.derive::<D>(FOR_MAC, <D as Digest>::output_size());
        let mac = SimpleHmac::<D>::new_from_slice(&key);
        mac.is_ok_and(|mac| mac.chain_update(content).verify_slice(expected).is_ok())
    }

    fn open<C: BlockCipherDecrypt + KeyInit>(
        &self,
        key_bytes: usize,
        sealed: &[u8],
    ) -> Option<Vec<u8>> {
        let key = self.derive::<Sha1>(FOR_KEY, key_bytes);
        let start = self.derive::<Sha1>(FOR_IV, C::block_size());
        open_cbc::<C>(&key, &start, sealed)
    }

    fn open_rc4(&self, key_bytes: usize, sealed: &[u8]) -> Option<Vec<u8>> {
        let key = self.derive::<Sha1>(FOR_KEY, key_bytes);
        let mut opened = sealed.to_vec();
        Rc4::new_from_slice(&key).ok()?.apply_keystream(&mut opened);
        Some(opened)
    }
}

fn open_pbes2(
    scheme: &EncryptionScheme,
    password: &str,
    sealed: &[u8],
) -> Result<Vec<u8>, Refused> {
    if !is_within_limits(scheme) {
        return Err(Refused::TooMuchWork);
    }

    let opened = scheme.decrypt(password, sealed);
    opened.map_err(|_| Refused::WrongPassword)
}

fn is_within_limits(scheme: &EncryptionScheme) -> bool {
    // Older schemes are rejected later, without any work.
    let Some(parameters) = scheme.pbes2() else {
        return true;
    };

    match &parameters.kdf {
        Kdf::Pbkdf2(work) => work.iteration_count <= ROUNDS_MAX,
        Kdf::Scrypt(work) => {
            let factors = [work.block_size, work.parallelization, 128].map(u64::from);
            let mut factors = factors.into_iter();
            let bytes = factors.try_fold(work.cost_parameter, u64::checked_mul);
            // The crate panics if the cost is 0.
            work.cost_parameter > 1 && bytes.is_some_and(|bytes| bytes <= SCRYPT_BYTES_MAX)
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use pkcs8::pkcs5::pbes2::{EncryptionScheme as Cipher, Parameters, Pbkdf2Params, ScryptParams};

    use super::*;

    fn opened(kdf: Kdf) -> Result<Vec<u8>, Refused> {
        let encryption = Cipher::Aes256Cbc { iv: [0; 16] };
        let scheme = EncryptionScheme::Pbes2(Parameters { kdf, encryption });
        open_pbes2(&scheme, "secret", &[0; 32])
    }

    #[test]
    fn excessive_iteration_count_is_rejected() {
        let mut rounds = Pbkdf2Params::hmac_sha256(1, b"salt").unwrap();
        assert_eq!(opened(rounds.into()), Err(Refused::WrongPassword));
        rounds.iteration_count = ROUNDS_MAX + 1;
        assert_eq!(opened(rounds.into()), Err(Refused::TooMuchWork));
    }

    #[test]
    fn excessive_scrypt_cost_is_rejected() {
        let with = |cost_parameter, block_size, parallelization| {
            let salt = b"salt".as_slice().try_into().unwrap();
            let work = ScryptParams {
                salt,
                cost_parameter,
                block_size,
                parallelization,
                key_length: None,
            };
            opened(work.into())
        };
        assert_eq!(with(16, 8, 1), Err(Refused::WrongPassword));
        for (cost, block_size, parallelization) in [
            (0, 8, 1),
            (1 << 50, 8, 1),
            (u64::MAX, u16::MAX, u16::MAX),
            (2, u16::MAX, u16::MAX),
        ] {
            let refused = with(cost, block_size, parallelization);
            assert_eq!(refused, Err(Refused::TooMuchWork), "{cost}");
        }
    }
}
