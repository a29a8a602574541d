//! Decrypts keys and store contents that are password-protected with PBES2 (RFC 8018).
//!
//! The file itself specifies the CPU and memory cost, and may be replaced while the server runs. So both costs are
//! checked against limits before key derivation starts.

use pkcs8::pkcs5::EncryptionScheme;
use pkcs8::pkcs5::pbes2::Kdf;

/// Limit on key derivation iterations. As in Java, which applies the same limit to the legacy algorithms.
pub(crate) const ROUNDS_MAX: u32 = 5_000_000;
/// Memory limit for scrypt. OpenSSL uses 16 MiB.
const SCRYPT_BYTES_MAX: u64 = 64 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Refused {
    /// The key derivation would exceed the limits.
    TooMuchWork,
    WrongPassword,
}

pub(crate) fn open(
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
        open(&scheme, "secret", &[0; 32])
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
