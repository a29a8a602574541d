//! Parses version 1 and 2 CRLs (RFC 5280, section 5), and decides whether a CRL covers a certificate.
//!
//! Only complete CRLs from the certificate's own issuer count: no delta CRLs, and none limited to some revocation
//! reasons. Corresponds to Java's `X509CRLImpl` and `DistributionPointFetcher.verifyCRL`.

use rustls::crypto::WebPkiSupportedAlgorithms;

use super::der::{Element, INTEGER, Reader, SEQUENCE, field, plain_field};
use super::signatures;
use super::x509::{self, Certificate, Signed, URI};

/// The cRLNumber extension: an issuer's sequence number for its CRLs.
const NUMBER: &[u8] = &[0x55, 0x1d, 20];
/// The issuingDistributionPoint extension, which limits a CRL to some certificates, and two of its fields.
const SCOPE: &[u8] = &[0x55, 0x1d, 28];
const OF_USERS: u8 = plain_field(1);
const OF_AUTHORITIES: u8 = plain_field(2);
/// A CRL stays valid this long after nextUpdate, as in the JDK: clocks differ, and the next CRL has to be fetched.
const GRACE_SECONDS: i64 = 15 * 60;

pub struct Crl<'a> {
    signed: Signed<'a>,
    issuer: &'a [u8],
    /// thisUpdate and nextUpdate, in Unix seconds.
    issued: i64,
    ends: i64,
    entries: Reader<'a>,
    extensions: Vec<Element<'a>>,
}

impl<'a> Crl<'a> {
    /// Also returns `None` if the CRL has no nextUpdate.
    pub fn parse(der: &'a [u8]) -> Option<Crl<'a>> {
        let signed = Signed::parse(der)?;
        let mut inner = Reader::new(signed.body.contents);
        // Version 1 omits the version field, and version 2 is encoded as 1.
        if inner.next_is(INTEGER) && inner.number()? != 1 {
            return None;
        }
        if inner.take(SEQUENCE)?.contents != signed.algorithm {
            return None;
        }
        let issuer = inner.take(SEQUENCE)?.whole;
        let issued = x509::time(inner.any()?)?;
        let ends = x509::time(inner.any()?)?;
        let entries = inner.enter_if(SEQUENCE)?.unwrap_or(Reader::new(&[]));
        let extensions = match inner.enter_if(field(0))? {
            Some(mut extensions) => extensions.enter(SEQUENCE)?.all()?,
            None => Vec::new(),
        };
        inner.is_empty().then_some(Crl {
            signed,
            issuer,
            issued,
            ends,
            entries,
            extensions,
        })
    }

    /// Whether this CRL was issued before another from the same issuer. Within one second, the CRL numbers decide.
    pub fn is_before(&self, other: &Crl<'_>) -> bool {
        (self.issued, self.number()) < (other.issued, other.number())
    }

    /// The CRL number as (length, bytes), which compares numerically. The number may be 20 bytes long.
    fn number(&self) -> Option<(usize, &[u8])> {
        let extensions = self.extensions.iter().copied();
        let mut extensions = extensions.filter_map(x509::extension_of);
        let (.., mut value) = extensions.find(|(kind, ..)| *kind == NUMBER)?;
        let digits = value.take(INTEGER)?.contents;
        Some((digits.len(), digits))
    }

    /// Whether the certificate is revoked. Fails if this CRL is invalid or does not cover the certificate. `key` is the
    /// public key of the certificate's issuer.
    pub fn has(
        &self,
        certificate: &Certificate<'_>,
        key: &[u8],
        now: i64,
        known: &WebPkiSupportedAlgorithms,
    ) -> Result<bool, &'static str> {
        if self.issuer != certificate.issuer.der()
            || !signatures::is_signed_by(&self.signed, key, known)
        {
            return Err("the CRL is not signed by the certificate's issuer");
        }
        if now >= self.ends + GRACE_SECONDS {
            return Err("the CRL has expired");
        }
        let allows = |extension: &Element<'_>| match x509::extension_of(*extension) {
            Some((SCOPE, _, scope)) => is_in_scope(certificate, scope) == Some(true),
            Some((_, is_critical, _)) => !is_critical,
            None => false,
        };
        if !self.extensions.iter().all(allows) {
            return Err("not a complete CRL for this certificate");
        }
        let mut entries = self.entries;
        while !entries.is_empty() {
            let entry = entries.enter(SEQUENCE);
            let serial = entry.and_then(|mut entry| entry.take(INTEGER));
            if serial.ok_or("the CRL is malformed")?.contents == certificate.serial {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// `None` if the scope is not understood.
fn is_in_scope(certificate: &Certificate<'_>, mut scope: Reader<'_>) -> Option<bool> {
    let mut scope = scope.enter(SEQUENCE)?;
    let own = &certificate.extensions;
    if let Some(mut place) = scope.enter_if(field(0))? {
        let names = place.enter(field(0))?.all()?;
        let addresses = names.iter().filter(|name| name.tag == URI);
        let mut addresses = addresses.filter_map(|name| str::from_utf8(name.contents).ok());
        if !addresses.any(|address| own.revocation_lists.contains(&address)) {
            return Some(false);
        }
    }
    let fits = |limit: &Element<'_>| match limit.tag {
        OF_USERS => own.authority.is_none(),
        OF_AUTHORITIES => own.authority.is_some(),
        _ => false,
    };
    let limits = scope.all()?;
    // A flag encoded as false imposes no limit.
    let mut limits = limits.iter().filter(|limit| limit.contents != [0]);
    Some(limits.all(fits))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::tls::p521;
    use crate::tls::tests::{certificates, data};

    #[test]
    fn crl_stays_valid_for_15_minutes_after_next_update() {
        let chain = certificates("chains/listed.pem");
        let listed = Certificate::parse(&chain[0]).unwrap();
        let issuer = certificates("chains/listing.pem");
        let key = Certificate::parse(&issuer[0]).unwrap().key;
        let list = std::fs::read(data("chains/version-1.crl")).unwrap();
        let list = Crl::parse(&list).unwrap();
        let after =
            |minutes: i64| list.has(&listed, key, list.ends + minutes * 60, &p521::ALGORITHMS);
        assert_eq!(after(14), Ok(true));
        assert_eq!(after(16), Err("the CRL has expired"));
    }
}
