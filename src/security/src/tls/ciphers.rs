//! Cipher suites by their Java names.

use std::sync::OnceLock;

use config::CIPHER_SUITES;
use rustls::crypto::aws_lc_rs::ALL_CIPHER_SUITES;
use rustls::{CipherSuiteCommon, SupportedCipherSuite, Tls12CipherSuite};

/// The suites with these names, in the same order; all suites if there are no names.
pub(crate) fn by_name(names: &[String]) -> Vec<SupportedCipherSuite> {
    if names.is_empty() {
        return CIPHER_SUITES.into_iter().filter_map(find).collect();
    }
    names.iter().filter_map(|name| find(name)).collect()
}

fn find(name: &str) -> Option<SupportedCipherSuite> {
    static ALL: OnceLock<Vec<SupportedCipherSuite>> = OnceLock::new();
    let all = ALL.get_or_init(|| ALL_CIPHER_SUITES.iter().map(without_record_limit).collect());
    all.iter().copied().find(|suite| {
        let own = suite.suite().as_str();
        own.is_some_and(|own| own.replace("TLS13_", "TLS_") == name)
    })
}

/// Removes the record limit from a TLS 1.2 suite, as in Java and OpenSSL. TLS 1.2 has no key
/// update, so rustls would close a connection after 2^24 records, however small. A busy leader
/// sends that many within hours.
fn without_record_limit(suite: &SupportedCipherSuite) -> SupportedCipherSuite {
    let SupportedCipherSuite::Tls12(suite) = *suite else {
        return *suite;
    };
    let common = CipherSuiteCommon {
        confidentiality_limit: u64::MAX,
        ..suite.common
    };
    SupportedCipherSuite::Tls12(Box::leak(Box::new(Tls12CipherSuite { common, ..*suite })))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_configuration_knows_the_same_names() {
        assert_eq!(by_name(&[]).len(), CIPHER_SUITES.len());
        assert_eq!(ALL_CIPHER_SUITES.len(), CIPHER_SUITES.len());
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
