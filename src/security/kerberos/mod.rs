//! Service-side Kerberos: authenticates clients by the tickets that the key distribution center (KDC) issued for this
//! server.
//!
//! ```text
//! client                                         server
//! ticket, authenticator (AP-REQ)                 ->  Acceptor::accept: keytab, times, replays
//!                                 <- proof of its key (AP-REP), if the client wants one
//! tokens of the context, either way: Context::wrap, Context::unwrap
//! ```
//!
//! Tickets are encrypted with the key in the keytab, so only the KDC and this server can produce a valid one. The
//! server therefore never contacts the KDC and has nothing to renew. Only AES is supported (RFC 3962, RFC 8009); RC4
//! and DES are rejected. Checking a ticket's transited realms is left to the KDC, as on the JVM.
//!
//! Uses no sockets, files or clocks: tokens, keys, times and random bytes are passed in. Corresponds to the acceptor
//! side of the JDK's `sun.security.krb5` and `sun.security.jgss.krb5`, and to ZooKeeper's `KerberosName`.

#![deny(clippy::disallowed_methods)]

pub mod accept;
pub mod crypto;
pub mod keytab;
pub mod krb5_conf;
pub mod local_name;
pub mod principal;
pub mod wrap;

mod der;
mod messages;
mod replay;

#[cfg(test)]
mod tests;

/// Why a token was rejected. Contains no key material and nothing from which a key could be derived.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    #[error("the token has {0} bytes, too many for Kerberos")]
    TooLong(usize),
    #[error("the token is not a Kerberos token")]
    NotKerberos,
    #[error("{0} is malformed")]
    Malformed(&'static str),
    #[error("{0} is not a supported principal name")]
    Unnameable(String),
    #[error(
        "the client requested user-to-user authentication (USE-SESSION-KEY), which is not supported"
    )]
    UserToUser,
    #[error("the ticket is for {asked}, and this server is {own}")]
    OtherService { asked: String, own: String },
    #[error("{what} is encrypted with {enctype}, which is not supported; only AES is supported")]
    UnknownEnctype {
        what: &'static str,
        enctype: crypto::EnctypeName,
    },
    #[error("the keytab has no key of {service} for {enctype} with version {kvno}; it has {has}")]
    NoKey {
        service: String,
        enctype: crypto::EnctypeName,
        kvno: u32,
        has: String,
    },
    #[error("cannot decrypt {0}: wrong key or corrupt data")]
    WrongKey(&'static str),
    #[error("the ticket was issued to {ticket}, but the authenticator names {shown}")]
    OtherClient { ticket: String, shown: String },
    #[error("the ticket of {client} is not valid for another {seconds} s")]
    NotYetValid { client: String, seconds: i64 },
    #[error("the ticket of {client} expired {seconds} s ago")]
    Expired { client: String, seconds: i64 },
    #[error("the ticket of {0} is marked as not valid yet")]
    Invalid(String),
    #[error("the clock of {client} differs by {seconds} s from this server's clock")]
    ClockSkew { client: String, seconds: i64 },
    #[error("replay detected: this authenticator of {0} was already used")]
    Replayed(String),
    #[error(
        "cannot rule out a replay: {0} authenticated too often in the last minutes for the replay cache"
    )]
    TooManyProofs(String),
    #[error("a GSS wrap token is out of sequence")]
    OutOfOrder,
}

/// Random bytes for one exchange. They must be unpredictable and never used twice.
pub struct Randomness {
    pub confounder: [u8; 16],
    pub subkey: [u8; 32],
    pub sequence: [u8; 4],
}

impl Randomness {
    pub fn new() -> Result<Randomness, getrandom::Error> {
        let mut fresh = Randomness {
            confounder: [0; 16],
            subkey: [0; 32],
            sequence: [0; 4],
        };
        getrandom::fill(&mut fresh.confounder)?;
        getrandom::fill(&mut fresh.subkey)?;
        getrandom::fill(&mut fresh.sequence)?;
        Ok(fresh)
    }
}
