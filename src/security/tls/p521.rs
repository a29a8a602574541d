//! P-521 keys, which `ring` does not support and `keytool` often generates.

use std::sync::{Arc, LazyLock};

use p521::ecdsa::signature::Signer as _;
use p521::ecdsa::signature::hazmat::PrehashVerifier;
use p521::ecdsa::{DerSignature, SigningKey, VerifyingKey};
use p521::pkcs8::DecodePrivateKey;
use rustls::crypto::{WebPkiSupportedAlgorithms, aws_lc_rs};
use rustls::pki_types::{
    AlgorithmIdentifier, InvalidSignature, PrivateKeyDer, SignatureVerificationAlgorithm,
    SubjectPublicKeyInfoDer, alg_id,
};
use rustls::sign::{self, Signer, public_key_to_spki};
use rustls::{Error, SignatureAlgorithm, SignatureScheme};
use sha2::{Digest, Sha256, Sha384, Sha512};

/// The algorithms of `ring`, plus P-521 signatures. Built once per process.
pub static ALGORITHMS: LazyLock<WebPkiSupportedAlgorithms> = LazyLock::new(|| {
    let known = aws_lc_rs::default_provider().signature_verification_algorithms;
    // In TLS 1.2 a scheme names only the hash, and openssl uses the first offered scheme with any curve.
    let with_curve = |(scheme, algorithms): &(SignatureScheme, Verifiers)| {
        let own: Verifiers = match *scheme {
            SignatureScheme::ECDSA_NISTP384_SHA384 => &VERIFIERS[1..2],
            SignatureScheme::ECDSA_NISTP256_SHA256 => &VERIFIERS[2..3],
            _ => &[],
        };
        let all: Verifiers = [*algorithms, own].concat().leak();
        (*scheme, all)
    };
    let own: (SignatureScheme, Verifiers) =
        (SignatureScheme::ECDSA_NISTP521_SHA512, &VERIFIERS[..1]);
    let mapping: Vec<_> = known.mapping.iter().map(with_curve).chain([own]).collect();
    WebPkiSupportedAlgorithms {
        all: [known.all, VERIFIERS].concat().leak(),
        mapping: mapping.leak(),
    }
});

type Verifiers = &'static [&'static dyn SignatureVerificationAlgorithm];

/// With SHA-512, SHA-384 and SHA-256. Certificates may use any of them: `openssl x509` uses SHA-256 for every key.
static VERIFIERS: Verifiers = &[
    &Verifier {
        signature: alg_id::ECDSA_SHA512,
        hash: hash::<Sha512>,
    },
    &Verifier {
        signature: alg_id::ECDSA_SHA384,
        hash: hash::<Sha384>,
    },
    &Verifier {
        signature: alg_id::ECDSA_SHA256,
        hash: hash::<Sha256>,
    },
];

#[derive(Debug)]
struct Verifier {
    signature: AlgorithmIdentifier,
    hash: fn(&[u8]) -> Vec<u8>,
}

fn hash<D: Digest>(message: &[u8]) -> Vec<u8> {
    D::digest(message).to_vec()
}

impl SignatureVerificationAlgorithm for Verifier {
    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        alg_id::ECDSA_P521
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.signature
    }

    fn verify_signature(
        &self,
        public_key: &[u8],
        message: &[u8],
        signature: &[u8],
    ) -> Result<(), InvalidSignature> {
        let key = VerifyingKey::from_sec1_bytes(public_key).map_err(|_| InvalidSignature)?;
        let signature = DerSignature::from_bytes(signature).map_err(|_| InvalidSignature)?;
        key.verify_prehash(&(self.hash)(message), &signature)
            .map_err(|_| InvalidSignature)
    }
}

/// `None` for keys of other types.
pub fn signing_key(key: &PrivateKeyDer<'_>) -> Option<Arc<dyn sign::SigningKey>> {
    let key = match key {
        PrivateKeyDer::Pkcs8(key) => SigningKey::from_pkcs8_der(key.secret_pkcs8_der()).ok(),
        PrivateKeyDer::Sec1(key) => p521::SecretKey::from_sec1_der(key.secret_sec1_der())
            .ok()
            .map(SigningKey::from),
        _ => None,
    };
    Some(Arc::new(Key(Arc::new(key?))))
}

#[derive(Clone, Debug)]
struct Key(Arc<SigningKey>);

impl sign::SigningKey for Key {
    fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn Signer>> {
        let is_offered = offered.contains(&SignatureScheme::ECDSA_NISTP521_SHA512);
        is_offered.then(|| Box::new(self.clone()) as Box<dyn Signer>)
    }

    fn public_key(&self) -> Option<SubjectPublicKeyInfoDer<'_>> {
        let point = self.0.verifying_key().to_sec1_point(false);
        Some(public_key_to_spki(&alg_id::ECDSA_P521, point.as_bytes()))
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        SignatureAlgorithm::ECDSA
    }
}

impl Signer for Key {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, Error> {
        let signature: Result<DerSignature, _> = self.0.try_sign(message);
        let signature = signature.map_err(|_| Error::General("signing failed".to_owned()))?;
        Ok(signature.as_bytes().to_vec())
    }

    fn scheme(&self) -> SignatureScheme {
        SignatureScheme::ECDSA_NISTP521_SHA512
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_ecdsa_scheme_accepts_p521() {
        for wanted in [
            SignatureScheme::ECDSA_NISTP256_SHA256,
            SignatureScheme::ECDSA_NISTP384_SHA384,
            SignatureScheme::ECDSA_NISTP521_SHA512,
        ] {
            let mut schemes = ALGORITHMS.mapping.iter();
            let found = schemes.find(|(scheme, _)| *scheme == wanted);
            let (_, algorithms) = found.expect("it is offered");
            let curves = algorithms.iter().map(|one| one.public_key_alg_id());
            assert!(curves.into_iter().any(|curve| curve == alg_id::ECDSA_P521));
        }
    }
}
