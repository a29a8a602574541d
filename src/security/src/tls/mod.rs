//! TLS for client and server-to-server connections, built from stores and settings.
//!
//! The handshake checks that the peer has a trusted certificate. Host name verification and
//! revocation checks follow before any data is read.
//!
//! Must not know what is sent over a connection. Corresponds to Java's `X509Util` and its
//! subclasses.

mod aws_lc;
mod ciphers;
mod constraints;
mod contents;
pub mod context;
mod der;
mod error;
mod jks;
mod key_exchange;
pub mod names;
mod pbe;
mod pem;
mod pkcs12;
mod revocation;
pub mod session;
mod session_cache;
pub mod store;
mod trust;
mod x509;

pub use aws_lc::VerifyError;
pub use error::{CrlError, CrlFailure, PeerError};
pub use jks::JksError;
pub use key_exchange::ServerConfigs;
pub use pem::PemError;
pub use pkcs12::Pkcs12Error;

#[cfg(test)]
mod tests;
