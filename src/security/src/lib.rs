//! TLS and SASL as state machines over bytes, and Kerberos by MIT's library. Does not know what the
//! bytes carry.

pub mod dns;
mod io_error;
pub mod kerberos;
pub mod sasl;
pub mod session_key;
pub mod tls;

pub use io_error::IoError;
