//! Decides which certificates are trusted: those in the trust store, and those that chain to a CA
//! in it.
//!
//! Does not verify host names: the caller knows the address. Corresponds to the trust manager that
//! Java's `X509Util` creates.

use std::sync::Arc;

use config::ClientAuth;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, OtherError, PeerMisbehaved,
    SignatureScheme,
};

use super::aws_lc::{self, VerifyError, X509};
use super::der::{BIT_STRING, Reader, SEQUENCE};
use super::store::StoreProblem;
use super::x509::Certificate;
use super::{constraints, names};

/// Limit on the length of a peer's chain, as in Java.
const CERTIFICATES_MAX: usize = 10;
/// Size limit for the CA names sent to clients. Above the limit none are sent, and clients choose a
/// certificate without them.
const HINT_BYTES_MAX: usize = 32 << 10;

/// The certificates of a trust store, prepared for verifying the chains of peers.
#[derive(Debug)]
pub(crate) struct Trust {
    /// The subject and the key of each certificate in the store.
    stored: Vec<(Vec<u8>, Vec<u8>)>,
    /// The certificates in the store that may issue others.
    anchors: Vec<X509>,
    /// The subjects that a server sends to clients, so that they can choose a certificate.
    hints: Vec<DistinguishedName>,
    signature_algorithms: WebPkiSupportedAlgorithms,
}

/// The side of a connection for which a certificate is presented.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Purpose {
    Client,
    Server,
}

#[derive(Debug, thiserror::Error)]
#[error("the chain has {shown} certificates; the limit is {allowed}")]
struct TooManyCertificates {
    shown: usize,
    allowed: usize,
}

impl Trust {
    pub(crate) fn new(
        certificates: Vec<CertificateDer<'static>>,
        signature_algorithms: WebPkiSupportedAlgorithms,
    ) -> Result<Trust, StoreProblem> {
        let mut stored = Vec::new();
        let mut anchors = Vec::new();
        let mut hints = Vec::new();
        for (n, der) in certificates.iter().enumerate() {
            let certificate = parse(der)
                .map_err(|why| StoreProblem::MalformedCertificate { number: n + 1, why })?;
            stored.push((certificate.subject.der.to_vec(), certificate.key.to_vec()));
            hints.push(DistinguishedName::from(certificate.subject.der.to_vec()));
            anchors.extend(X509::parse(der).filter(X509::is_ca));
        }

        if hints.iter().map(|hint| hint.as_ref().len()).sum::<usize>() > HINT_BYTES_MAX {
            hints.clear();
        }

        Ok(Trust {
            stored,
            anchors,
            hints,
            signature_algorithms,
        })
    }

    /// The subjects of the self-signed version 1 certificates. They count as CAs, because old roots
    /// look like this, but so does a client's own certificate from `openssl x509 -signkey`.
    pub(crate) fn implicit_cas(&self) -> impl Iterator<Item = String> {
        let old = self.anchors.iter().filter(|anchor| anchor.is_version_1());
        old.filter_map(|anchor| names::subject_of(anchor.der()).ok())
    }

    /// Verifies the certificates that a peer sent, and returns the chain from the leaf to the trust
    /// anchor. The chain is empty if the leaf itself is in the store.
    pub(crate) fn chain(&self, shown: &[CertificateDer<'_>]) -> Result<Vec<X509>, Error> {
        let (leaf, others) = shown.split_first().ok_or(Error::NoCertificatesPresented)?;
        if self.is_in_store(&parse(leaf)?) {
            return Ok(Vec::new());
        }
        Ok(self.verify(leaf, others, UnixTime::now())?)
    }

    /// Fails unless a peer's certificate is trusted. A `leaf` that is in the store always is. Any
    /// other must allow this purpose, and must chain to a CA in the store, by way of `others` if
    /// necessary.
    pub(super) fn check(
        &self,
        leaf: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        purpose: Purpose,
        now: UnixTime,
    ) -> Result<(), Error> {
        let certificate = parse(leaf)?;
        if self.is_in_store(&certificate) {
            return Ok(());
        }

        check_purpose(&certificate, purpose)?;
        self.verify(leaf, others, now)?;
        Ok(())
    }

    /// Whether the store is meant to accept `leaf`, the certificate of the store's own server. That
    /// is so unless the certificate is self-issued, or the store has neither a CA nor the
    /// certificate's issuer. For example, members that exchange their certificates, and use no CA,
    /// may each store only those of the others.
    pub(super) fn is_meant_to_accept(&self, leaf: &CertificateDer<'_>) -> bool {
        parse(leaf).is_ok_and(|leaf| {
            let is_self_issued = leaf.issuer == leaf.subject.der;
            let has_issuer = self
                .stored
                .iter()
                .any(|(subject, _)| subject == leaf.issuer);
            !is_self_issued && (has_issuer || !self.anchors.is_empty())
        })
    }

    /// Whether the store has a certificate with the same subject and key. Java trusts such a
    /// certificate for any purpose, so servers can exchange self-signed certificates.
    fn is_in_store(&self, certificate: &Certificate<'_>) -> bool {
        let mut stored = self.stored.iter();
        stored.any(|(subject, key)| subject == certificate.subject.der && key == certificate.key)
    }

    /// Builds and verifies a chain from `leaf` to any of the anchors, and returns that chain.
    fn verify(
        &self,
        leaf: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<Vec<X509>, CertificateError> {
        let shown = others.len() + 1;
        if shown > CERTIFICATES_MAX {
            let why = TooManyCertificates {
                shown,
                allowed: CERTIFICATES_MAX,
            };
            return Err(CertificateError::Other(OtherError(Arc::new(why))));
        }

        let leaf = X509::parse_leaf(leaf).ok_or(VerifyError::Malformed)?;
        let others: Vec<X509> = others.iter().filter_map(|der| X509::parse(der)).collect();

        // AWS-LC tries only one issuer of a name, but a store has two while a CA's key is being
        // replaced.
        let mut why = VerifyError::UnknownIssuer;
        for anchor in &self.anchors {
            let issuers = issuers_below(anchor, &others);
            if !issuers.iter().any(|issuer| leaf.names_as_issuer(issuer)) {
                continue;
            }

            match aws_lc::verify(&leaf, &issuers[1..], anchor, now.as_secs().cast_signed()) {
                Ok(chain) if constraints::allow_common_name(&chain) => return Ok(chain),
                Ok(_) => why = VerifyError::CommonNameNotPermitted,
                Err(VerifyError::UnknownIssuer) => {}
                Err(other) => why = other,
            }
        }

        Err(why.into())
    }
}

/// Lists the possible issuers in a chain that ends at `anchor`: first `anchor`, then those of
/// `others` whose issuer names lead to `anchor`, the nearest first.
///
/// The other certificates are left out, because AWS-LC takes the first issuer that fits and never
/// backtracks. A CA's cross-certificate from another root would end the search.
fn issuers_below(anchor: &X509, others: &[X509]) -> Vec<X509> {
    let mut found = vec![anchor.clone()];
    let mut rest = others.to_vec();
    let mut next = 0;
    while let Some(issuer) = found.get(next).cloned() {
        found.extend(rest.extract_if(.., |one| one.names_as_issuer(&issuer)));
        next += 1;
    }
    found
}

/// Checks that the key usage extensions allow this purpose. As in Java's `EndEntityChecker`, only
/// the leaf counts.
fn check_purpose(certificate: &Certificate<'_>, purpose: Purpose) -> Result<(), CertificateError> {
    const ANY: &[u8] = &[0x55, 0x1d, 0x25, 0x00];
    const SERVER: &[u8] = &[0x2b, 0x06, 0x01, 0x05, 0x05, 0x07, 0x03, 0x01];
    const CLIENT: &[u8] = &[0x2b, 0x06, 0x01, 0x05, 0x05, 0x07, 0x03, 0x02];
    let (wanted, netscape_bit) = match purpose {
        Purpose::Client => (CLIENT, 0x80),
        Purpose::Server => (SERVER, 0x40),
    };

    let extensions = &certificate.extensions;
    let purposes = extensions.purposes.as_deref();
    let has_purpose = purposes.is_none_or(|all| all.contains(&wanted) || all.contains(&ANY));
    let has_netscape_purpose = extensions
        .netscape_purposes
        .is_none_or(|bits| bits & netscape_bit != 0);
    if has_purpose && has_netscape_purpose && !extensions.forbids_signing {
        Ok(())
    } else {
        Err(CertificateError::InvalidPurpose)
    }
}

/// Splits a SubjectPublicKeyInfo into the algorithm and the key.
fn split_key(info: &[u8]) -> Option<(&[u8], &[u8])> {
    let mut info = Reader::new(info).enter(SEQUENCE)?;
    let algorithm = info.take(SEQUENCE)?.contents;
    // The first byte is the number of unused trailing bits, which must be 0, because keys are whole
    // bytes.
    let key = info.take(BIT_STRING)?.contents.strip_prefix(&[0])?;
    Some((algorithm, key))
}

fn parse<'a>(certificate: &'a CertificateDer<'_>) -> Result<Certificate<'a>, CertificateError> {
    Certificate::parse(certificate).ok_or(CertificateError::BadEncoding)
}

/// Verifies client certificates.
#[derive(Debug)]
pub(crate) struct ClientVerifier {
    pub trust: Arc<Trust>,
    pub client_auth: ClientAuth,
}

impl ClientCertVerifier for ClientVerifier {
    fn client_auth_mandatory(&self) -> bool {
        self.client_auth == ClientAuth::Need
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
        self.trust
            .check(end_entity, intermediates, Purpose::Client, now)?;
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.trust.verify_tls12_signature(message, cert, dss)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.trust.verify_tls13_signature(message, cert, dss)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.trust.signature_algorithms.supported_schemes()
    }
}

/// Verifies the certificate of a server that this one dials.
impl ServerCertVerifier for Trust {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.check(end_entity, intermediates, Purpose::Server, now)?;
        Ok(ServerCertVerified::assertion())
    }

    /// Checks that the peer holds the private key. rustls's own function for this accepts only
    /// version 3 certificates.
    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let (kind, key) = split_key(parse(cert)?.key).ok_or(CertificateError::BadEncoding)?;
        let mut schemes = self.signature_algorithms.mapping.iter();
        let (_, algorithms) = schemes
            .find(|(scheme, _)| *scheme == signed.scheme)
            .ok_or(PeerMisbehaved::SignedHandshakeWithUnadvertisedSigScheme)?;

        // A TLS 1.2 scheme does not name the key's curve.
        let algorithm = algorithms
            .iter()
            .find(|one| one.public_key_alg_id().as_ref() == kind);
        match algorithm.map(|one| one.verify_signature(key, message, signed.signature())) {
            Some(Ok(())) => Ok(HandshakeSignatureValid::assertion()),
            _ => Err(CertificateError::BadSignature.into()),
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature_with_raw_key(
            message,
            &parse(cert)?.key.into(),
            signed,
            &self.signature_algorithms,
        )
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.signature_algorithms.supported_schemes()
    }
}

/// Uses the chains generated by `compat-tests/security/tls/chains.sh`.
#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::tls::tests::{certificates, trusting};

    fn shown(name: &str) -> Vec<CertificateDer<'static>> {
        certificates(&format!("chains/{name}.pem"))
    }

    /// Builds a chain, trusting the first certificate of each file in `store`. Returns its length
    /// without the anchor.
    fn judge_all(
        store: &[&str],
        shown: &[CertificateDer<'static>],
    ) -> Result<usize, CertificateError> {
        let (leaf, others) = shown.split_first().unwrap();
        let chain = trusting(store).verify(leaf, others, UnixTime::now())?;
        Ok(chain.len() - 1)
    }

    fn judge(store: &[&str], name: &str) -> Result<usize, CertificateError> {
        judge_all(store, &shown(name))
    }

    fn assert_refused(store: &[&str], name: &str, reason: &str) {
        let told = judge(store, name).unwrap_err().to_string();
        assert!(told.contains(reason), "{name}: {told}");
    }

    #[test]
    fn every_anchor_with_the_issuers_name_is_tried() {
        assert_eq!(judge(&["impostor", "third"], "old-below"), Ok(1));
        assert_eq!(judge(&["third", "impostor"], "old-below"), Ok(1));
        assert_eq!(
            judge(&["impostor"], "old-below"),
            Err(CertificateError::UnknownIssuer)
        );
    }

    #[test]
    fn path_length_of_an_anchor_is_ignored() {
        assert_eq!(judge(&["last"], "below-beyond"), Ok(2));
    }

    #[test]
    fn chains_are_built_through_intermediate_cas() {
        for (name, length) in [
            ("direct", 1),
            ("below", 3),
            ("itself", 1),
            ("below-last", 2),
        ] {
            assert_eq!(judge(&["authority"], name), Ok(length), "{name}");
        }
        // The peer may send the certificates in any order, and leave out the root.
        let mut mixed = shown("below");
        mixed[1..].reverse();
        assert_eq!(judge_all(&["authority"], &mixed), Ok(3));
        mixed.remove(1);
        assert_eq!(judge_all(&["authority"], &mixed), Ok(3));
        // An intermediate CA can be a trust anchor, just like a root.
        assert_eq!(judge(&["third"], "below"), Ok(1));
        assert_eq!(
            judge(&["second"], "direct"),
            Err(CertificateError::UnknownIssuer)
        );
    }

    #[test]
    fn unauthorized_issuers_are_rejected() {
        let store = ["authority", "alice", "direct"];
        for name in ["by-alice", "by-no-signing"] {
            assert_eq!(
                judge(&store, name),
                Err(CertificateError::UnknownIssuer),
                "{name}"
            );
        }
        assert_refused(&store, "by-leaf", "invalid CA");
        assert_refused(&store, "below-beyond", "path length");
        // The issuer impersonates another CA by using its name.
        let mut forged = shown("below");
        forged[0] = shown("by-impostor").remove(0);
        assert_eq!(
            judge_all(&store, &forged),
            Err(CertificateError::UnknownIssuer)
        );
    }

    #[test]
    fn version_1_is_accepted_for_leaves_and_roots_only() {
        assert_eq!(judge(&["authority"], "old"), Ok(1));
        assert_eq!(judge(&["authority"], "old-below"), Ok(3));
        assert_eq!(judge(&["old-root"], "by-old-root"), Ok(1));
        // Any other version 1 certificate is no CA, even in the store.
        assert_refused(&["authority"], "by-old-between", "invalid CA");
        assert_refused(&["old-between"], "by-old-between", "UnknownIssuer");
        let trust = trusting(&["authority", "old-root", "old-between"]);
        assert_eq!(Vec::from_iter(trust.implicit_cas()), ["CN=old-root"]);
    }

    #[test]
    fn name_constraints_apply_down_the_chain() {
        assert_eq!(judge(&["authority"], "in-team"), Ok(2));
        assert_eq!(judge(&["authority"], "named-in-team"), Ok(2));
        for name in ["no-team", "other-host", "named-elsewhere"] {
            assert_refused(&["authority"], name, "permitted subtree");
        }
    }

    #[test]
    fn p521_chain_is_accepted() {
        assert_eq!(judge(&["p521-authority"], "p521"), Ok(1));
    }

    #[test]
    fn overlong_chain_is_rejected() {
        let mut long = shown("below");
        let more = shown("direct").remove(0);
        long.resize(CERTIFICATES_MAX, more.clone());
        assert_eq!(judge_all(&["authority"], &long), Ok(3));
        long.push(more);
        let told = judge_all(&["authority"], &long).unwrap_err().to_string();
        assert!(told.contains("shown: 11"), "{told}");
    }

    #[test]
    fn unknown_critical_extension_is_rejected() {
        assert_refused(&["authority"], "strange", "critical extension");
    }

    #[test]
    fn certificate_purpose_is_enforced() {
        let may = |name: &str, purpose| {
            let leaf = shown(name).remove(0);
            check_purpose(&parse(&leaf).unwrap(), purpose).is_ok()
        };
        for (name, client, server) in [
            ("direct", true, true),
            ("old", true, true),
            ("for-clients", true, false),
            ("for-servers", false, true),
            ("for-mail", false, false),
            ("netscape-client", true, false),
            ("netscape-server", false, true),
        ] {
            assert_eq!(may(name, Purpose::Client), client, "{name}");
            assert_eq!(may(name, Purpose::Server), server, "{name}");
        }
    }
}
