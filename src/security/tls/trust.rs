//! Decides which certificates are trusted: those in the trust store, and those that chain to a CA in it.
//!
//! Does not verify host names: the caller knows the address. Corresponds to the trust manager that Java's `X509Util`
//! creates.

use std::sync::Arc;

use config::ClientAuth;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};

use super::chain::{self, Chain, Purpose, Trusted};
use super::der::{self, SEQUENCE};
use super::signatures;
use super::x509::Certificate;

/// Size limit for the CA names sent to clients. Above the limit none are sent, and clients choose a certificate without
/// them.
const HINT_BYTES_MAX: usize = 32 << 10;

#[derive(Debug)]
pub struct Trust {
    store: Vec<Trusted>,
    hints: Vec<DistinguishedName>,
    pub(super) known: WebPkiSupportedAlgorithms,
}

impl Trust {
    pub fn new(
        certificates: Vec<CertificateDer<'static>>,
        known: WebPkiSupportedAlgorithms,
    ) -> Result<Trust, String> {
        let mut store = Vec::new();
        for (n, certificate) in certificates.into_iter().enumerate() {
            let trusted = Trusted::new(certificate);
            store.push(trusted.map_err(|e| format!("certificate {}: {e}", n + 1))?);
        }
        let hints = store.iter().filter_map(|one| {
            let subject = der::only(one.subject(), SEQUENCE)?;
            Some(DistinguishedName::in_sequence(subject.contents))
        });
        let mut hints: Vec<DistinguishedName> = hints.collect();
        if hints.iter().map(|hint| hint.as_ref().len()).sum::<usize>() > HINT_BYTES_MAX {
            hints.clear();
        }
        Ok(Trust {
            store,
            hints,
            known,
        })
    }

    /// Whether the store has a certificate with the same subject and key. Java trusts such a certificate for any
    /// purpose, so servers can exchange self-signed certificates.
    pub fn is_in_store(&self, certificate: &Certificate<'_>) -> bool {
        self.store.iter().any(|trusted| trusted.is_of(certificate))
    }

    /// Builds the chain from the certificates that a peer sent, dropping unrelated ones. Returns `None` if the leaf
    /// itself is in the store.
    pub fn chain<'a>(
        &'a self,
        shown: &'a [CertificateDer<'a>],
    ) -> Result<Option<Chain<'a>>, Error> {
        let (own, others) = shown.split_first().ok_or(Error::NoCertificatesPresented)?;
        if self.is_in_store(&parse(own)?) {
            return Ok(None);
        }
        let chain = chain::find(own, others, &self.store, UnixTime::now(), &self.known)?;
        Ok(Some(chain))
    }

    pub(super) fn check(
        &self,
        own: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        purpose: Purpose,
        now: UnixTime,
    ) -> Result<(), Error> {
        let certificate = parse(own)?;
        if self.is_in_store(&certificate) {
            return Ok(());
        }
        chain::check_purpose(&certificate, purpose)?;
        chain::find(own, others, &self.store, now, &self.known)?;
        Ok(())
    }
}

fn parse<'a>(certificate: &'a CertificateDer<'_>) -> Result<Certificate<'a>, CertificateError> {
    Certificate::parse(certificate).ok_or(CertificateError::BadEncoding)
}

/// Verifies client certificates.
#[derive(Debug)]
pub struct ClientVerifier {
    pub trust: Arc<Trust>,
    pub wanted: ClientAuth,
}

impl ClientCertVerifier for ClientVerifier {
    fn client_auth_mandatory(&self) -> bool {
        self.wanted == ClientAuth::Need
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.trust.hints
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let checked = self
            .trust
            .check(end_entity, intermediates, Purpose::Client, now);
        checked.map(|()| ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        signatures::check_tls12(message, parse(cert)?.key, dss, &self.trust.known)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        signatures::check_tls13(message, parse(cert)?.key, dss, &self.trust.known)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.trust.known.supported_schemes()
    }
}

/// Verifies the certificate of a server that this one dials.
#[derive(Debug)]
pub struct ServerVerifier {
    pub trust: Arc<Trust>,
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let checked = self
            .trust
            .check(end_entity, intermediates, Purpose::Server, now);
        checked.map(|()| ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        signatures::check_tls12(message, parse(cert)?.key, dss, &self.trust.known)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        signatures::check_tls13(message, parse(cert)?.key, dss, &self.trust.known)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.trust.known.supported_schemes()
    }
}
