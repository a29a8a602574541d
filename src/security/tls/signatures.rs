//! Verifies the signatures of certificates, CRLs and handshakes.
//!
//! Takes keys instead of certificates, because `webpki` parses only version 3 certificates.

use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer};
use rustls::{CertificateError, DigitallySignedStruct, Error, PeerMisbehaved};

use super::der::{BIT_STRING, Reader, SEQUENCE};
use super::x509::Signed;

/// The parts of a public key.
struct Key<'a> {
    algorithm: &'a [u8],
    bits: &'a [u8],
}

impl<'a> Key<'a> {
    fn parse(info: &'a [u8]) -> Option<Key<'a>> {
        let mut info = Reader::new(info).enter(SEQUENCE)?;
        let algorithm = info.take(SEQUENCE)?.contents;
        // The first byte is the number of unused trailing bits, which must be 0, because keys are whole bytes.
        let bits = info.take(BIT_STRING)?.contents.strip_prefix(&[0])?;
        Some(Key { algorithm, bits })
    }

    fn signed(
        &self,
        message: &[u8],
        signature: &[u8],
        algorithm: &dyn SignatureVerificationAlgorithm,
    ) -> bool {
        algorithm.public_key_alg_id().as_ref() == self.algorithm
            && algorithm
                .verify_signature(self.bits, message, signature)
                .is_ok()
    }
}

/// Whether `signed` has a valid signature by `key`, a SubjectPublicKeyInfo.
pub fn is_signed_by(signed: &Signed<'_>, key: &[u8], known: &WebPkiSupportedAlgorithms) -> bool {
    let mut algorithms = known.all.iter();
    Key::parse(key).is_some_and(|key| {
        algorithms.any(|algorithm| {
            algorithm.signature_alg_id().as_ref() == signed.algorithm
                && key.signed(signed.body.whole, signed.signature, *algorithm)
        })
    })
}

/// Checks that the peer holds the private key of the presented certificate.
pub fn check_tls12(
    message: &[u8],
    key: &[u8],
    signature: &DigitallySignedStruct,
    known: &WebPkiSupportedAlgorithms,
) -> Result<HandshakeSignatureValid, Error> {
    let key = Key::parse(key).ok_or(CertificateError::BadEncoding)?;
    let mut schemes = known.mapping.iter();
    let (_, algorithms) = schemes
        .find(|(scheme, _)| *scheme == signature.scheme)
        .ok_or(PeerMisbehaved::SignedHandshakeWithUnadvertisedSigScheme)?;
    // A TLS 1.2 scheme does not name the key's curve, so try all curves.
    let is_right = |algorithm: &&dyn SignatureVerificationAlgorithm| {
        key.signed(message, signature.signature(), *algorithm)
    };
    if algorithms.iter().any(is_right) {
        Ok(HandshakeSignatureValid::assertion())
    } else {
        Err(CertificateError::BadSignature.into())
    }
}

pub fn check_tls13(
    message: &[u8],
    key: &[u8],
    signature: &DigitallySignedStruct,
    known: &WebPkiSupportedAlgorithms,
) -> Result<HandshakeSignatureValid, Error> {
    let key = SubjectPublicKeyInfoDer::from(key);
    verify_tls13_signature_with_raw_key(message, &key, signature, known)
}
