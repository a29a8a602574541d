//! TLS, SASL and Kerberos, as state machines over bytes. Does not know what the bytes carry.

pub mod kerberos;
pub mod sasl;
pub mod tls;
