//! SASL authentication, which sends no password: the mechanisms DIGEST-MD5 (user and password) and
//! GSSAPI (Kerberos), and JAAS files, which select the mechanism and hold the accounts.
//!
//! Each mechanism has a server side and a client side. Members use both, and so authenticate as
//! clients do.
//!
//! Knows no sockets or packets: the caller passes in tokens and nonces. Corresponds to the JDK's
//! `DigestMD5Server`, `DigestMD5Client` and `ConfigFile`, and to ZooKeeper's `DigestLoginModule`.

#![deny(clippy::disallowed_methods)]

pub mod digest_md5;
pub mod gssapi;
pub mod jaas;
pub mod service_name;

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
pub use config::Secret as Password;

/// The users that may authenticate, with their passwords.
pub type Accounts = BTreeMap<String, Password>;

/// The credentials with which this process authenticates to a server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Login {
    pub user: String,
    pub password: Password,
}

/// The length of a nonce, as in the JDK.
const NONCE_BYTES: usize = 30;

/// Generates a nonce for one exchange.
pub fn nonce() -> Result<String, getrandom::Error> {
    let mut bytes = [0; NONCE_BYTES];
    getrandom::fill(&mut bytes)?;
    Ok(STANDARD.encode(bytes))
}
