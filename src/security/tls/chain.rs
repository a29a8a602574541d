//! Builds the certificate chain from a peer's leaf certificate to a trust anchor.
//!
//! The search starts at the trust store: a certificate that the peer sent counts as a CA only once a known CA is found
//! to have issued it. So untrusted certificates lead nowhere, and each signature is checked at most once, however many
//! certificates are sent.
//!
//! The rules are those of the JDK (`PKIXValidator`, `ConstraintsChecker`, `EndEntityChecker`), which differ from those
//! of `webpki`: clients, servers and CAs may have version 1 and 2 certificates.

use std::sync::Arc;

use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::{CertificateError, OtherError};

use super::x509::Certificate;
use super::{constraints, policies, signatures};

/// As in Java. A longer chain is rejected immediately.
pub const CERTIFICATES_MAX: usize = 10;

#[derive(Debug, thiserror::Error)]
#[error("the chain has {shown} certificates; the limit is {allowed}")]
struct TooManyCertificates {
    shown: usize,
    allowed: usize,
}

/// A certificate from the trust store.
#[derive(Debug)]
pub struct Trusted {
    pub der: CertificateDer<'static>,
    subject: Vec<u8>,
    key: Vec<u8>,
    is_authority: bool,
}

impl Trusted {
    pub fn new(der: CertificateDer<'static>) -> Result<Trusted, CertificateError> {
        let certificate = parse(&der)?;
        let is_authority = certificate.version < 3 || may_issue(&certificate);
        Ok(Trusted {
            subject: certificate.subject.der().to_vec(),
            key: certificate.key.to_vec(),
            is_authority,
            der,
        })
    }

    /// The DER-encoded subject name, a SEQUENCE.
    pub fn subject(&self) -> &[u8] {
        &self.subject
    }

    /// Whether `certificate` has the same subject and key. Such a certificate needs no issuer.
    pub fn is_of(&self, certificate: &Certificate<'_>) -> bool {
        self.subject == certificate.subject.der() && self.key == certificate.key
    }
}

/// The certificates from the leaf up to the one that the trust anchor issued.
#[derive(Debug)]
pub struct Chain<'a> {
    pub certificates: Vec<&'a CertificateDer<'a>>,
    pub trusted: &'a Trusted,
}

/// A CA certificate.
struct Authority<'a> {
    certificate: Certificate<'a>,
    source: Source<'a>,
    /// The remaining path length: how many CAs may follow below this one.
    below_max: u32,
}

#[derive(Clone, Copy)]
enum Source<'a> {
    Store(&'a Trusted),
    /// Sent by the peer. `issuer` is the index of its issuer among the known CAs.
    Shown {
        der: &'a CertificateDer<'a>,
        issuer: usize,
    },
}

/// `own` is the peer's leaf certificate. `others` are the certificates sent with it, in any order.
pub fn find<'a>(
    own: &'a CertificateDer<'a>,
    others: &'a [CertificateDer<'a>],
    store: &'a [Trusted],
    now: UnixTime,
    known: &WebPkiSupportedAlgorithms,
) -> Result<Chain<'a>, CertificateError> {
    let shown = others.len() + 1;
    if shown > CERTIFICATES_MAX {
        let why = TooManyCertificates {
            shown,
            allowed: CERTIFICATES_MAX,
        };
        return Err(CertificateError::Other(OtherError(Arc::new(why))));
    }
    let now = now.as_secs().cast_signed();
    let certificate = parse(own)?;
    check_by_itself(&certificate, now)?;

    let mut waiting: Vec<(&CertificateDer<'_>, Certificate<'_>)> = others
        .iter()
        .filter_map(|der| Some((der, parse(der).ok()?)))
        .filter(|(_, other)| may_issue(other) && check_by_itself(other, now).is_ok())
        .collect();
    let mut authorities = Vec::new();
    for trusted in store.iter().filter(|trusted| trusted.is_authority) {
        let is_named_by = |one: &Certificate<'_>| one.issuer.der() == trusted.subject;
        if is_named_by(&certificate) || waiting.iter().any(|(_, other)| is_named_by(other)) {
            authorities.push(Authority {
                certificate: parse(&trusted.der)?,
                source: Source::Store(trusted),
                below_max: u32::MAX,
            });
        }
    }

    let mut issuer = 0;
    while issuer < authorities.len() {
        if has_issued(issuer, &authorities, &certificate, known)
            && has_policy(issuer, &authorities, &certificate)
        {
            return Ok(chain_below(issuer, &authorities, own));
        }
        let below_max = authorities[issuer].below_max;
        let (issued, others): (Vec<_>, Vec<_>) = waiting.into_iter().partition(|(_, other)| {
            below_max > 0 && has_issued(issuer, &authorities, other, known)
        });
        waiting = others;
        authorities.extend(issued.into_iter().map(|(der, certificate)| {
            Authority {
                below_max: certificate
                    .extensions
                    .authority
                    .unwrap_or(0)
                    .min(below_max - 1),
                certificate,
                source: Source::Shown { der, issuer },
            }
        }));
        issuer += 1;
    }
    Err(CertificateError::UnknownIssuer)
}

fn chain_below<'a>(
    last: usize,
    authorities: &[Authority<'a>],
    own: &'a CertificateDer<'a>,
) -> Chain<'a> {
    let mut certificates = vec![own];
    let mut at = last;
    loop {
        match authorities[at].source {
            Source::Shown { der, issuer } => {
                certificates.push(der);
                at = issuer;
            }
            Source::Store(trusted) => {
                return Chain {
                    certificates,
                    trusted,
                };
            }
        }
    }
}

/// Whether a CA issued the certificate: the issuer name and the signature match, and the name constraints of this CA
/// and all CAs above it are met.
fn has_issued(
    issuer: usize,
    authorities: &[Authority<'_>],
    certificate: &Certificate<'_>,
    known: &WebPkiSupportedAlgorithms,
) -> bool {
    let authority = &authorities[issuer].certificate;
    if certificate.issuer != authority.subject
        || !signatures::is_signed_by(&certificate.signed, authority.key, known)
    {
        return false;
    }
    let mut at = issuer;
    loop {
        let above = &authorities[at].certificate;
        if !constraints::allow(above, certificate) {
            return false;
        }
        match authorities[at].source {
            // Java does not apply a trust anchor's name constraints to common names.
            Source::Shown { .. } if !constraints::allow_common_name(above, certificate) => {
                return false;
            }
            Source::Shown { issuer, .. } => at = issuer,
            Source::Store(_) => return true,
        }
    }
}

/// Whether the chain down to the leaf has a valid policy, if one is required. Java ignores the policies of trust
/// anchors.
fn has_policy<'a>(issuer: usize, authorities: &[Authority<'a>], own: &Certificate<'a>) -> bool {
    let (mut above, mut at) = (Vec::new(), issuer);
    while let Source::Shown { issuer, .. } = authorities[at].source {
        above.insert(0, &authorities[at].certificate.extensions.policies);
        at = issuer;
    }
    policies::allow(&above, &own.extensions.policies)
}

fn parse(der: &[u8]) -> Result<Certificate<'_>, CertificateError> {
    Certificate::parse(der).ok_or(CertificateError::BadEncoding)
}

/// Whether the certificate's extensions mark it as a CA. Only version 3 has extensions, so older CA certificates must
/// be in the trust store.
fn may_issue(certificate: &Certificate<'_>) -> bool {
    let usage = certificate.extensions.usage;
    certificate.extensions.authority.is_some() && usage.is_none_or(|usage| usage.signs_certificates)
}

/// The checks that do not depend on the issuer.
fn check_by_itself(certificate: &Certificate<'_>, now: i64) -> Result<(), CertificateError> {
    if now < *certificate.validity.start() {
        return Err(CertificateError::NotValidYet);
    }
    if now > *certificate.validity.end() {
        return Err(CertificateError::Expired);
    }
    if certificate.extensions.has_unknown {
        Err(CertificateError::UnhandledCriticalExtension)
    } else {
        Ok(())
    }
}

#[derive(Clone, Copy, Debug)]
pub enum Purpose {
    Client,
    Server,
}

/// Checks that the key usage extensions allow this purpose.
pub fn check_purpose(
    certificate: &Certificate<'_>,
    purpose: Purpose,
) -> Result<(), CertificateError> {
    const ANY: &[u8] = &[0x55, 0x1d, 0x25, 0x00];
    const SERVER: &[u8] = &[0x2b, 0x06, 0x01, 0x05, 0x05, 0x07, 0x03, 0x01];
    const CLIENT: &[u8] = &[0x2b, 0x06, 0x01, 0x05, 0x05, 0x07, 0x03, 0x02];
    let (wanted, netscape_bit) = match purpose {
        Purpose::Client => (CLIENT, 0x80),
        Purpose::Server => (SERVER, 0x40),
    };
    let extensions = &certificate.extensions;
    let purposes = extensions.purposes.as_deref();
    let is_allowed = purposes.is_none_or(|all| all.contains(&wanted) || all.contains(&ANY))
        && extensions
            .netscape_purposes
            .is_none_or(|bits| bits & netscape_bit != 0);
    if is_allowed && extensions.usage.is_none_or(|usage| usage.signs) {
        Ok(())
    } else {
        Err(CertificateError::InvalidPurpose)
    }
}

/// Uses the chains generated by `compat-tests/security/tls/chains.sh`.
#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::tls::p521;
    use crate::tls::tests::certificates;

    fn shown(name: &str) -> Vec<CertificateDer<'static>> {
        certificates(&format!("chains/{name}.pem"))
    }

    /// Builds a chain, trusting the first certificate of each file in `store`. Returns the chain's length.
    fn judge_all(
        store: &[&str],
        shown: &[CertificateDer<'static>],
    ) -> Result<usize, CertificateError> {
        let of = |name: &&str| Trusted::new(self::shown(name).remove(0)).unwrap();
        let store: Vec<Trusted> = store.iter().map(of).collect();
        let (own, others) = shown.split_first().unwrap();
        let chain = find(own, others, &store, UnixTime::now(), &p521::ALGORITHMS)?;
        Ok(chain.certificates.len())
    }

    fn judge(store: &[&str], name: &str) -> Result<usize, CertificateError> {
        judge_all(store, &shown(name))
    }

    #[test]
    fn required_explicit_policy_is_enforced() {
        for (name, is_accepted) in [
            ("with-policy", true),
            ("any-policy", true),
            ("other-policy", false),
            ("named-policy", true),
            ("unnamed-policy", false),
            ("early-policy", true),
            ("no-policy", false),
            ("by-renewed-later", true),
            ("by-renewed-named", true),
            ("by-lax", true),
            ("odd-needs", true),
            ("odd-policy", false),
        ] {
            assert_eq!(judge(&["authority"], name).is_ok(), is_accepted, "{name}");
        }
        assert_eq!(judge(&["needs-policy"], "other-policy"), Ok(1));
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
        for name in ["by-alice", "by-leaf", "by-no-signing", "below-beyond"] {
            assert_eq!(
                judge(&store, name),
                Err(CertificateError::UnknownIssuer),
                "{name}"
            );
        }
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
        // A version 1 intermediate cannot mark itself as a CA.
        assert_eq!(
            judge(&["authority"], "by-old-between"),
            Err(CertificateError::UnknownIssuer)
        );
    }

    #[test]
    fn name_constraints_apply_down_the_chain() {
        assert_eq!(judge(&["authority"], "in-team"), Ok(2));
        assert_eq!(judge(&["authority"], "named-in-team"), Ok(2));
        for name in ["no-team", "other-host", "named-elsewhere"] {
            assert_eq!(
                judge(&["authority"], name),
                Err(CertificateError::UnknownIssuer),
                "{name}"
            );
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
        let refused = Err(CertificateError::UnhandledCriticalExtension);
        assert_eq!(judge(&["authority"], "strange"), refused);
    }

    #[test]
    fn certificate_purpose_is_enforced() {
        let may = |name: &str, purpose| {
            let own = shown(name).remove(0);
            check_purpose(&parse(&own).unwrap(), purpose).is_ok()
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
