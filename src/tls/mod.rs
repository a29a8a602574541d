//! TLS, for clients and between servers: makes connections from stores and settings.
//!
//! A handshake checks whether the other side has a trusted certificate. Further checks follow before any data is read:
//! whether the certificate belongs to the address, and whether it is revoked.
//!
//! Must not know what is sent over a connection. Answers to `X509Util` and its subclasses.

mod chain;
mod ciphers;
mod constraints;
pub mod context;
mod crl;
mod der;
mod jks;
pub mod names;
mod p521;
mod pbes2;
mod pem;
mod pkcs12;
mod policies;
mod resumable;
mod revocation;
pub mod session;
mod signatures;
pub mod store;
mod trust;
mod x509;

#[cfg(test)]
mod tests;
