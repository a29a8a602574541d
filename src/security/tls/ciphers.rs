//! Cipher suites by their Java names.

use rustls::crypto::aws_lc_rs::cipher_suite;
use rustls::{CipherSuiteCommon, SupportedCipherSuite, Tls12CipherSuite};

/// All supported suites, in Java's order of preference.
pub const SUITES: [(&str, SupportedCipherSuite); 9] = [
    (
        "TLS_AES_256_GCM_SHA384",
        cipher_suite::TLS13_AES_256_GCM_SHA384,
    ),
    (
        "TLS_AES_128_GCM_SHA256",
        cipher_suite::TLS13_AES_128_GCM_SHA256,
    ),
    (
        "TLS_CHACHA20_POLY1305_SHA256",
        cipher_suite::TLS13_CHACHA20_POLY1305_SHA256,
    ),
    (
        "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256",
        SupportedCipherSuite::Tls12(&without_record_limit(
            cipher_suite::TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256,
        )),
    ),
    (
        "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256",
        SupportedCipherSuite::Tls12(&without_record_limit(
            cipher_suite::TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,
        )),
    ),
    (
        "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384",
        SupportedCipherSuite::Tls12(&without_record_limit(
            cipher_suite::TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384,
        )),
    ),
    (
        "TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384",
        SupportedCipherSuite::Tls12(&without_record_limit(
            cipher_suite::TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384,
        )),
    ),
    (
        "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256",
        cipher_suite::TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256,
    ),
    (
        "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256",
        cipher_suite::TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256,
    ),
];

/// Removes the record limit from a TLS 1.2 suite, as in Java and OpenSSL. TLS 1.2 has no key update, so rustls would
/// close a connection after 2^24 records, however small. A busy leader sends that many within hours.
const fn without_record_limit(suite: SupportedCipherSuite) -> Tls12CipherSuite {
    let SupportedCipherSuite::Tls12(suite) = suite else {
        panic!("TLS 1.3 renews its keys");
    };
    let common = CipherSuiteCommon {
        confidentiality_limit: u64::MAX,
        ..suite.common
    };
    Tls12CipherSuite { common, ..*suite }
}

/// The suites with these names, in the same order; all suites if there are no names.
pub fn by_name(names: &[String]) -> Vec<SupportedCipherSuite> {
    if names.is_empty() {
        return SUITES.iter().map(|(_, suite)| *suite).collect();
    }
    let find = |name: &String| SUITES.iter().find(|(known, _)| known == name);
    names
        .iter()
        .filter_map(find)
        .map(|(_, suite)| *suite)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_configuration_knows_the_same_names() {
        let names: Vec<&str> = SUITES.iter().map(|(name, _)| *name).collect();
        assert_eq!(names, config::CIPHER_SUITES);
    }

    #[test]
    fn tls12_suites_have_no_record_limit() {
        for suite in by_name(&[]) {
            if let SupportedCipherSuite::Tls12(suite) = suite {
                assert_eq!(suite.common.confidentiality_limit, u64::MAX, "{suite:?}");
            }
        }
    }
}
