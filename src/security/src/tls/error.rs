//! Why a peer's certificate is rejected after the handshake.

use std::fmt::Display;
use std::io;

use super::revocation::LIST_BYTES_MAX;
use super::{PemError, VerifyError};
use crate::IoError;

/// Why a peer's certificate is not accepted: the certificate is missing, untrusted, revoked, or for
/// another host.
#[derive(Debug, PartialEq, thiserror::Error)]
pub enum PeerError {
    #[error("there is no trust store")]
    NoTrustStore,
    #[error("there is no certificate")]
    NoCertificate,
    #[error("the certificate cannot be read")]
    Malformed,
    #[error(transparent)]
    Untrusted(#[from] rustls::Error),
    #[error("the certificate, or a CA in its chain, is revoked")]
    Revoked,
    #[error("the certificate's revocation status is not known: it has no CRL distribution point")]
    NoDistributionPoint,
    /// No distribution point has a usable CRL. Has the reason for each point that was tried.
    #[error("the certificate's revocation status is not known: {}", join_errors(.0))]
    RevocationUnknown(Vec<CrlFailure>),
    #[error("the certificate is for {}, not for <{host}>", names.join(", "))]
    OtherHost { names: Vec<String>, host: String },
    #[error(
        "the certificate is for {name}, not for <{host}>, and has no subject alternative names"
    )]
    OtherCommonName { name: String, host: String },
    #[error("the certificate has no name to match against <{host}>")]
    NoName { host: String },
    /// Neither the peer's address nor its reverse DNS name matches.
    #[error("{0}; {1}")]
    OtherAddressAndName(Box<PeerError>, Box<PeerError>),
    #[error("{0}, which has no verified reverse DNS name")]
    OtherAddress(Box<PeerError>),
}

/// A distribution point that could not tell whether a certificate is revoked.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{url}: {why}")]
pub struct CrlFailure {
    pub url: String,
    pub why: CrlError,
}

/// Why a certificate revocation list (CRL) cannot be fetched, parsed or applied to a certificate.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CrlError {
    #[error("only http and file URLs are supported")]
    UnsupportedUrl,
    #[error("not a regular file")]
    NotAFile,
    #[error("the host name resolves to no address")]
    NoAddress,
    #[error(transparent)]
    Io(IoError),
    #[error("not an HTTP response")]
    NotHttp,
    #[error("HTTP status {0}")]
    HttpStatus(u16),
    #[error("redirected to a location that is not a valid http URL")]
    InvalidRedirect,
    #[error("too many redirects")]
    TooManyRedirects,
    #[error("the CRL is larger than {} MiB", LIST_BYTES_MAX >> 20)]
    TooLarge,
    /// The time for the whole chain was up before this fetch could begin.
    #[error("timed out waiting for the CRL")]
    ChainTimedOut,
    #[error("the CRL fetch thread panicked")]
    ThreadPanicked,
    #[error(transparent)]
    Pem(#[from] PemError),
    #[error("not a valid CRL")]
    Malformed,
    #[error("the CRL is dated in the future")]
    NotValidYet,
    #[error("the CRL has expired")]
    Expired,
    /// AWS-LC rejects the CRL for this certificate, for example for its issuer, signature or scope.
    #[error(transparent)]
    Rejected(#[from] VerifyError),
}

impl From<io::Error> for CrlError {
    fn from(error: io::Error) -> CrlError {
        CrlError::Io(error.into())
    }
}

/// Joins the messages of several errors with semicolons.
pub(super) fn join_errors(errors: &[impl Display]) -> String {
    Vec::from_iter(errors.iter().map(ToString::to_string)).join("; ")
}
