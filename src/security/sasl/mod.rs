//! SASL authentication, which sends no password: the mechanisms DIGEST-MD5 (user and password) and GSSAPI (Kerberos),
//! and JAAS files, which select the mechanism and hold the accounts.
//!
//! Each mechanism has a server side and a client side. Members use both, and so authenticate as clients do.
//!
//! Knows no sockets or packets: the caller passes in tokens and nonces. Corresponds to the JDK's
//! `DigestMD5Server`, `DigestMD5Client` and `ConfigFile`, and to ZooKeeper's `DigestLoginModule`.

#![deny(clippy::disallowed_methods)]

pub mod digest_md5;
pub mod gssapi;
pub mod jaas;
pub mod service_name;

use std::collections::BTreeMap;
use std::fmt;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

/// A password, which is never printed.
#[derive(Clone, PartialEq, Eq)]
pub struct Password(String);

impl Password {
    pub fn new(text: String) -> Password {
        Password(text)
    }

    pub fn reveal(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Password(..)")
    }
}

/// The users that may authenticate, with their passwords.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Accounts(BTreeMap<String, Password>);

impl Accounts {
    pub fn password_of(&self, user: &str) -> Option<&Password> {
        self.0.get(user)
    }

    /// Sets a user's password, adding the user if necessary.
    pub fn set(&mut self, user: &str, password: Password) {
        self.0.insert(user.to_owned(), password);
    }
}

impl FromIterator<(String, Password)> for Accounts {
    fn from_iter<I: IntoIterator<Item = (String, Password)>>(accounts: I) -> Accounts {
        Accounts(accounts.into_iter().collect())
    }
}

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
