//! Reads the secret that the members share for session passwords, and derives the key from it. Java
//! has no counterpart.
//!
//! Anybody can open a session, and then test guesses of the secret against that session's password.
//! So the secret must be long, and PBKDF2 makes each guess expensive.

use std::io;
use std::num::NonZeroU32;
use std::path::Path;

use aws_lc_rs::pbkdf2;

const SECRET_BYTES_MIN: usize = 32;
const FILE_BYTES_MAX: u64 = 4096;
/// The salt for PBKDF2. All releases must agree on the salt and the rounds, or an upgrade would
/// expire sessions.
const SALT: &[u8] = b"ferrokeeper session key";
const ROUNDS: NonZeroU32 = NonZeroU32::new(100_000).expect("the number is not zero");

/// The contents of a key file, without whitespace at either end. Has no `Debug`, so that nothing
/// can print it.
#[derive(PartialEq, Eq)]
pub struct SessionSecret(Vec<u8>);

/// Why the file with the secret cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum KeyFileError {
    #[error("cannot be read: {0}")]
    Unreadable(#[from] io::Error),
    #[error(
        "must be a file of {SECRET_BYTES_MIN} to {FILE_BYTES_MAX} bytes. Copy the other members' file, or create the \
         first one with `openssl rand -hex 32`"
    )]
    Invalid,
}

impl SessionSecret {
    /// Reads the secret from a key file, and checks the secret's length.
    pub fn read(path: &Path) -> Result<SessionSecret, KeyFileError> {
        let metadata = path.metadata()?;
        if !metadata.is_file() || metadata.len() > FILE_BYTES_MAX {
            return Err(KeyFileError::Invalid);
        }

        let secret = std::fs::read(path)?.trim_ascii().to_vec();
        if secret.len() < SECRET_BYTES_MIN {
            return Err(KeyFileError::Invalid);
        }
        Ok(SessionSecret(secret))
    }

    /// Derives the key, which is slow on purpose.
    pub fn derive_key(&self) -> [u8; 32] {
        let mut key = [0; 32];
        pbkdf2::derive(pbkdf2::PBKDF2_HMAC_SHA256, ROUNDS, SALT, &self.0, &mut key);
        key
    }
}
