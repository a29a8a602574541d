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

/// Why data cannot be decrypted with a password.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DecryptError {
    Malformed,
    UnknownCipher,
    /// The key derivation would exceed the limits.
    TooMuchWork,
    WrongPassword,
}

/// Strips the prefix 1.2.840.113549.1, which nearly all OIDs in a store share. Returns an empty
/// slice for an OID without that prefix.
pub(super) fn strip_pkcs_prefix(identifier: &[u8]) -> &[u8] {
    const PKCS: [u8; 7] = [0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 0x01];
    identifier.strip_prefix(&PKCS).unwrap_or_default()
}

/// Decrypts a PKCS8 key: SEQUENCE { algorithm, bytes }
pub(super) fn decrypt_key(der: &[u8], password: &str) -> Result<Vec<u8>, DecryptError> {
    let mut parts = Reader::new(only(der, SEQUENCE).ok_or(DecryptError::Malformed)?.contents);
    let algorithm = parts.take(SEQUENCE).ok_or(DecryptError::Malformed)?;
    let ciphertext = parts.take(OCTET_STRING).ok_or(DecryptError::Malformed)?;
    let key = decrypt(algorithm, ciphertext.contents, password)?;

    // RC4 has no padding that could show a wrong password.
    only(&key, SEQUENCE).ok_or(DecryptError::WrongPassword)?;
    Ok(key)
}

/// Decrypts bytes with an algorithm: SEQUENCE { scheme, parameters }
pub(super) fn decrypt(
    algorithm: Element<'_>,
    ciphertext: &[u8],
    password: &str,
) -> Result<Vec<u8>, DecryptError> {
    let mut parts = Reader::new(algorithm.contents);
    let scheme = parts
        .take(OBJECT_IDENTIFIER)
        .ok_or(DecryptError::Malformed)?;
    let mut salt_and_rounds = || {
        let mut parameters = parts.enter(SEQUENCE)?;
        Some((
            parameters.take(OCTET_STRING)?.contents,
            parameters.number()?,
        ))
    };

    let decrypted = match strip_pkcs_prefix(scheme.contents) {
        [5, 13] => {
            let scheme = EncryptionScheme::try_from(algorithm.whole);
            return decrypt_pbes2(
                &scheme.map_err(|_| DecryptError::UnknownCipher)?,
                password,
                ciphertext,
            );
        }
        [5, 3] => {
            let (salt, rounds) = salt_and_rounds().ok_or(DecryptError::Malformed)?;
            let derived = derive_with_md5(password, salt, rounds)?;
            let (key, iv) = derived.split_at(8);
            decrypt_cbc::<Des>(key, iv, ciphertext)
        }
        [12, 1, cipher] => {
            let (salt, rounds) = salt_and_rounds().ok_or(DecryptError::Malformed)?;
            let kdf = Pkcs12Kdf::new(password, salt, rounds)?;
            match cipher {
                1 => kdf.decrypt_rc4(16, ciphertext),
                2 => kdf.decrypt_rc4(5, ciphertext),
                3 => kdf.decrypt_block_cipher::<TdesEde3>(24, ciphertext),
                5 => kdf.decrypt_block_cipher::<Rc2>(16, ciphertext),
                6 => kdf.decrypt_block_cipher::<Rc2>(5, ciphertext),
                _ => return Err(DecryptError::UnknownCipher),
            }
        }
        _ => return Err(DecryptError::UnknownCipher),
    };
    decrypted.ok_or(DecryptError::WrongPassword)
}

/// Derives a DES key and an IV from the password by PBKDF1 (RFC 8018, section 5.1). OpenSSL 1.0
/// encrypted PEM keys this way by default.
fn derive_with_md5(password: &str, salt: &[u8], rounds: u32) -> Result<[u8; 16], DecryptError> {
    if rounds > ROUNDS_MAX {
        return Err(DecryptError::TooMuchWork);
    }

    let first = Md5::new().chain_update(password).chain_update(salt);
    let hash = (1..rounds).fold(first.finalize(), |hash, _| Md5::digest(hash));
    Ok(hash.into())
}

fn decrypt_cbc<C: BlockCipherDecrypt + KeyInit>(
    key: &[u8],
    iv: &[u8],
    ciphertext: &[u8],
) -> Option<Vec<u8>> {
    let cipher = Decryptor::<C>::new_from_slices(key, iv).ok()?;
    cipher.decrypt_padded_vec::<Pkcs7>(ciphertext).ok()
}

/// The legacy key derivation function of PKCS12, with the password, the salt and the number of
/// rounds.
pub(super) struct Pkcs12Kdf<'a> {
    password: Vec<u8>,
    salt: &'a [u8],
    rounds: u32,
}

const FOR_KEY: u8 = 1;
const FOR_IV: u8 = 2;
const FOR_MAC: u8 = 3;

impl<'a> Pkcs12Kdf<'a> {
    pub(super) fn new(
        password: &str,
        salt: &'a [u8],
        rounds: u32,
    ) -> Result<Pkcs12Kdf<'a>, DecryptError> {
        if rounds > ROUNDS_MAX {
            return Err(DecryptError::TooMuchWork);
        }

        let units = password.encode_utf16().chain([0]);
        Ok(Pkcs12Kdf {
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

    /// Whether `expected` is the HMAC of `content`, with a key that is derived from the password.
    pub(super) fn is_valid_mac<D: Digest + BlockSizeUser>(
        &self,
        content: &[u8],
        expected: &[u8],
    ) -> bool {
        let key = self.derive::<D>(FOR_MAC, <D as Digest>::output_size());
        let mac = SimpleHmac::<D>::new_from_slice(&key);
        mac.is_ok_and(|mac| mac.chain_update(content).verify_slice(expected).is_ok())
    }

    fn decrypt_block_cipher<C: BlockCipherDecrypt + KeyInit>(
        &self,
        key_bytes: usize,
        ciphertext: &[u8],
    ) -> Option<Vec<u8>> {
        let key = self.derive::<Sha1>(FOR_KEY, key_bytes);
        let iv = self.derive::<Sha1>(FOR_IV, C::block_size());
        decrypt_cbc::<C>(&key, &iv, ciphertext)
    }

    fn decrypt_rc4(&self, key_bytes: usize, ciphertext: &[u8]) -> Option<Vec<u8>> {
        let key = self.derive::<Sha1>(FOR_KEY, key_bytes);
        let mut decrypted = ciphertext.to_vec();
        Rc4::new_from_slice(&key)
            .ok()?
            .apply_keystream(&mut decrypted);
        Some(decrypted)
    }
}

fn decrypt_pbes2(
    scheme: &EncryptionScheme,
    password: &str,
    ciphertext: &[u8],
) -> Result<Vec<u8>, DecryptError> {
    if !is_within_limits(scheme) {
        return Err(DecryptError::TooMuchWork);
    }

    let decrypted = scheme.decrypt(password, ciphertext);
    decrypted.map_err(|_| DecryptError::WrongPassword)
}

/// Whether the scheme's key derivation stays within [`ROUNDS_MAX`] and [`SCRYPT_BYTES_MAX`].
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

    fn decrypted(kdf: Kdf) -> Result<Vec<u8>, DecryptError> {
        let encryption = Cipher::Aes256Cbc { iv: [0; 16] };
        let scheme = EncryptionScheme::Pbes2(Parameters { kdf, encryption });
        decrypt_pbes2(&scheme, "secret", &[0; 32])
    }

    #[test]
    fn excessive_iteration_count_is_rejected() {
        let mut rounds = Pbkdf2Params::hmac_sha256(1, b"salt").unwrap();
        assert_eq!(decrypted(rounds.into()), Err(DecryptError::WrongPassword));
        rounds.iteration_count = ROUNDS_MAX + 1;
        assert_eq!(decrypted(rounds.into()), Err(DecryptError::TooMuchWork));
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
            decrypted(work.into())
        };
        assert_eq!(with(16, 8, 1), Err(DecryptError::WrongPassword));
        for (cost, block_size, parallelization) in [
            (0, 8, 1),
            (1 << 50, 8, 1),
            (u64::MAX, u16::MAX, u16::MAX),
            (2, u16::MAX, u16::MAX),
        ] {
            let refused = with(cost, block_size, parallelization);
            assert_eq!(refused, Err(DecryptError::TooMuchWork), "{cost}");
        }
    }
}
