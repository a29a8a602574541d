//! Why a peer's certificate is rejected after the handshake.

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
    /// With the reason why each distribution point gave no verdict.
    #[error("the certificate's revocation status is not known: {0}")]
    RevocationUnknown(String),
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
