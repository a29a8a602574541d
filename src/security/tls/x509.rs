//! Parses certificates (RFC 5280), as far as validation needs. A certificate that cannot be parsed completely is
//! rejected: the unknown part might forbid its use. Corresponds to Java's `X509CertImpl`.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use base::timestamp;

use super::der::{
    BIT_STRING, BOOLEAN, Element, INTEGER, OBJECT_IDENTIFIER, OCTET_STRING, Reader, SEQUENCE, SET,
    field, only, plain_field,
};
use super::policies::{self, Policies};

const UTC_TIME: u8 = 0x17;
const GENERALIZED_TIME: u8 = 0x18;

#[derive(Clone, Debug)]
pub struct Certificate<'a> {
    /// From 1 to 3.
    pub version: u32,
    pub serial: &'a [u8],
    pub signed: Signed<'a>,
    pub issuer: Name<'a>,
    pub subject: Name<'a>,
    /// In Unix seconds.
    pub validity: RangeInclusive<i64>,
    /// A SubjectPublicKeyInfo.
    pub key: &'a [u8],
    pub extensions: Extensions<'a>,
}

/// The signed envelope of a certificate or a CRL.
#[derive(Clone, Copy, Debug)]
pub struct Signed<'a> {
    /// What the issuer signed.
    pub body: Element<'a>,
    pub algorithm: &'a [u8],
    pub signature: &'a [u8],
}

/// The fields that only version 3 has.
#[derive(Clone, Debug, Default)]
pub struct Extensions<'a> {
    /// Set for a CA: the path length constraint, that is, how many CAs may follow below it.
    pub authority: Option<u32>,
    /// Key usage. `None` allows all uses.
    pub usage: Option<Usage>,
    /// Extended key usage OIDs. `None` allows all purposes.
    pub purposes: Option<Vec<&'a [u8]>>,
    /// The legacy nsCertType bits. `None` allows all purposes.
    pub netscape_purposes: Option<u8>,
    pub alternative_names: Vec<GeneralName<'a>>,
    pub name_constraints: Option<NameConstraints<'a>>,
    pub policies: Policies<'a>,
    /// URLs of the CRL distribution points.
    pub revocation_lists: Vec<&'a str>,
    /// Whether there is an unrecognized critical extension.
    pub has_unknown: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Usage {
    pub signs: bool,
    pub signs_certificates: bool,
    pub signs_lists: bool,
}

/// Limits the names in certificates below a CA. A name must be within a permitted subtree, if there are any of its
/// type, and not within an excluded one.
#[derive(Clone, Debug)]
pub struct NameConstraints<'a> {
    pub permitted: Vec<GeneralName<'a>>,
    pub excluded: Vec<GeneralName<'a>>,
}

/// The tag identifies the type of name.
pub type GeneralName<'a> = Element<'a>;

pub const MAIL: u8 = plain_field(1);
pub const DNS: u8 = plain_field(2);
pub const DIRECTORY: u8 = field(4);
pub const URI: u8 = plain_field(6);
pub const ADDRESS: u8 = plain_field(7);

/// A distinguished name, with the most general RDN first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Name<'a>(Element<'a>);

#[derive(Clone, Copy, Debug)]
pub struct Attribute<'a> {
    /// An object identifier.
    pub kind: &'a [u8],
    pub value: Element<'a>,
}

impl<'a> Signed<'a> {
    pub fn parse(der: &'a [u8]) -> Option<Signed<'a>> {
        let mut outer = Reader::new(only(der, SEQUENCE)?.contents);
        let signed = Signed {
            body: outer.take(SEQUENCE)?,
            algorithm: outer.take(SEQUENCE)?.contents,
            signature: bits(&mut outer)?,
        };
        outer.is_empty().then_some(signed)
    }
}

impl<'a> Certificate<'a> {
    pub fn parse(der: &'a [u8]) -> Option<Certificate<'a>> {
        let signed = Signed::parse(der)?;
        let mut inner = Reader::new(signed.body.contents);
        let version = match inner.enter_if(field(0))? {
            Some(mut version) => version.number()? + 1,
            None => 1,
        };
        let serial = inner.take(INTEGER)?.contents;
        // The certificate contains the algorithm twice, and only this copy is signed.
        if inner.take(SEQUENCE)?.contents != signed.algorithm {
            return None;
        }
        let issuer = Name::parse(inner.take(SEQUENCE)?)?;
        let mut validity = inner.enter(SEQUENCE)?;
        let validity = time(validity.any()?)?..=time(validity.any()?)?;
        let subject = Name::parse(inner.take(SEQUENCE)?)?;
        let key = inner.take(SEQUENCE)?.whole;
        // Skip the optional issuerUniqueID and subjectUniqueID, which nobody uses.
        for number in [1, 2] {
            if inner.next_is(plain_field(number)) {
                inner.any()?;
            }
        }
        let mut extensions = match inner.enter_if(field(3))? {
            Some(mut extensions) if version == 3 => Extensions::parse(extensions.enter(SEQUENCE)?)?,
            Some(_) => return None,
            None => Extensions::default(),
        };
        extensions.policies.is_self_issued = issuer == subject;
        let is_whole = (1..=3).contains(&version) && inner.is_empty();
        is_whole.then_some(Certificate {
            version,
            serial,
            signed,
            issuer,
            subject,
            validity,
            key,
            extensions,
        })
    }
}

/// A bit string of whole bytes.
fn bits<'a>(reader: &mut Reader<'a>) -> Option<&'a [u8]> {
    reader.take(BIT_STRING)?.contents.strip_prefix(&[0])
}

pub fn time(element: Element<'_>) -> Option<i64> {
    match element.tag {
        // The year has two digits and is from 1950 to 2049.
        UTC_TIME => {
            let century = match element.contents.first()? {
                b'0'..=b'4' => "20",
                _ => "19",
            };
            timestamp::utc_seconds(&[century.as_bytes(), element.contents].concat())
        }
        GENERALIZED_TIME => timestamp::utc_seconds(element.contents),
        _ => None,
    }
}

impl<'a> Extensions<'a> {
    fn parse(list: Reader<'a>) -> Option<Extensions<'a>> {
        let mut found = Extensions::default();
        let mut seen: BTreeSet<&[u8]> = BTreeSet::new();
        for extension in list.all()? {
            let (kind, is_critical, value) = extension_of(extension)?;
            if !seen.insert(kind) {
                return None;
            }
            found.add(kind, is_critical, value)?;
        }
        Some(found)
    }

    fn add(&mut self, kind: &'a [u8], is_critical: bool, mut value: Reader<'a>) -> Option<()> {
        match kind {
            [0x55, 0x1d, 15] => {
                // The first byte is the number of unused trailing bits. Bit 0 is the most significant bit of the next
                // byte.
                let bits = value.take(BIT_STRING)?.contents;
                let bits = bits.get(1).copied().unwrap_or(0);
                self.usage = Some(Usage {
                    signs: bits & 0x80 != 0,
                    signs_certificates: bits & 0x04 != 0,
                    signs_lists: bits & 0x02 != 0,
                });
            }
            [0x55, 0x1d, 17] => self.alternative_names = value.enter(SEQUENCE)?.all()?,
            [0x55, 0x1d, 19] => {
                let mut value = value.enter(SEQUENCE)?;
                let is_authority = value.next_is(BOOLEAN) && value.any()?.contents != [0];
                let below_max = if value.is_empty() {
                    u32::MAX
                } else {
                    value.number()?
                };
                self.authority = is_authority.then_some(below_max);
            }
            [0x55, 0x1d, 30] => {
                let mut value = value.enter(SEQUENCE)?;
                self.name_constraints = Some(NameConstraints {
                    permitted: subtrees(value.enter_if(field(0))?)?,
                    excluded: subtrees(value.enter_if(field(1))?)?,
                });
            }
            [0x55, 0x1d, 31] => self.revocation_lists = lists(value.enter(SEQUENCE)?)?,
            [0x55, 0x1d, 32] => match policies::listed(value) {
                Some(listed) => self.policies.own = listed,
                None => self.has_unknown |= is_critical,
            },
            [0x55, 0x1d, 33] if !is_critical => self.policies.is_mapping = true,
            [0x55, 0x1d, 36] => match value.enter(SEQUENCE) {
                Some(fields) => self.policies.needed_after = policies::needed_after(fields),
                None => self.has_unknown |= is_critical,
            },
            [0x55, 0x1d, 37] => {
                let purposes = value.enter(SEQUENCE)?.all()?;
                self.purposes = Some(purposes.iter().map(|purpose| purpose.contents).collect());
            }
            // Java ignores an `inhibitAnyPolicy` that is not critical.
            [0x55, 0x1d, 54] if is_critical => match value.number() {
                Some(count) => self.policies.any_counts_for = Some(count),
                None => self.has_unknown = true,
            },
            [0x60, 0x86, 0x48, 0x01, 0x86, 0xf8, 0x42, 1, 1] if !is_critical => {
                let bits = value.take(BIT_STRING).and_then(|bits| bits.contents.get(1));
                self.netscape_purposes = Some(bits.copied().unwrap_or(0));
            }
            _ => self.has_unknown |= is_critical,
        }
        Some(())
    }
}

/// Returns an extension's OID, critical flag and value.
pub fn extension_of(element: Element<'_>) -> Option<(&[u8], bool, Reader<'_>)> {
    let mut extension = Reader::new(element.contents);
    let kind = extension.take(OBJECT_IDENTIFIER)?.contents;
    let is_critical = if extension.next_is(BOOLEAN) {
        extension.any()?.contents != [0]
    } else {
        false
    };
    let value = Reader::new(extension.take(OCTET_STRING)?.contents);
    Some((kind, is_critical, value))
}

fn subtrees(list: Option<Reader<'_>>) -> Option<Vec<GeneralName<'_>>> {
    let Some(list) = list else {
        return Some(Vec::new());
    };
    let trees = list.all()?;
    let names = trees.iter().map(|tree| Reader::new(tree.contents).any());
    names.collect()
}

/// The URLs among the distribution points.
fn lists(points: Reader<'_>) -> Option<Vec<&str>> {
    let mut found = Vec::new();
    for point in points.all()? {
        let place = Reader::new(point.contents).enter_if(field(0))?;
        let Some(names) = place.and_then(|mut place| place.enter(field(0))) else {
            continue;
        };
        let names = names.all()?;
        let addresses = names.iter().filter(|name| name.tag == URI);
        found.extend(addresses.filter_map(|name| std::str::from_utf8(name.contents).ok()));
    }
    Some(found)
}

impl<'a> Name<'a> {
    /// Validates all RDNs up front, so that reading them later cannot fail.
    fn parse(sequence: Element<'a>) -> Option<Name<'a>> {
        for part in Reader::new(sequence.contents).all()? {
            if part.tag != SET {
                return None;
            }
            for attribute in Reader::new(part.contents).all()? {
                dotted(attribute_of(attribute)?.kind)?;
            }
        }
        Some(Name(sequence))
    }

    /// The directory name within a general name of the kind [`DIRECTORY`].
    pub fn of_general(name: &GeneralName<'a>) -> Option<Name<'a>> {
        Name::parse(only(name.contents, SEQUENCE)?)
    }

    pub fn as_general(&self) -> GeneralName<'a> {
        Element {
            tag: DIRECTORY,
            contents: self.0.whole,
            whole: self.0.whole,
        }
    }

    pub fn der(&self) -> &'a [u8] {
        self.0.whole
    }

    pub fn contents(&self) -> &'a [u8] {
        self.0.contents
    }

    /// The name's RDNs. Each has one or more attributes.
    pub fn parts(&self) -> impl DoubleEndedIterator<Item = Vec<Attribute<'a>>> + use<'a> {
        let parts = Reader::new(self.0.contents).all().unwrap_or_default();
        parts.into_iter().map(|part| {
            let attributes = Reader::new(part.contents).all().unwrap_or_default();
            attributes.into_iter().filter_map(attribute_of).collect()
        })
    }
}

fn attribute_of(element: Element<'_>) -> Option<Attribute<'_>> {
    let mut attribute = Reader::new(only(element.whole, SEQUENCE)?.contents);
    let kind = attribute.take(OBJECT_IDENTIFIER)?.contents;
    let value = attribute.any()?;
    attribute.is_empty().then_some(Attribute { kind, value })
}

/// Formats an OID in dotted notation.
pub fn dotted(identifier: &[u8]) -> Option<String> {
    let mut text = String::new();
    let mut number: u128 = 0;
    for byte in identifier {
        number = number.checked_mul(128)? + u128::from(byte & 0x7f);
        if byte & 0x80 != 0 {
            continue;
        }
        if text.is_empty() {
            // The first two numbers are encoded as one.
            let first = (number / 40).min(2);
            text = format!("{first}.{}", number - first * 40);
        } else {
            text += &format!(".{number}");
        }
        number = 0;
    }
    let is_whole = identifier.last().is_some_and(|last| last & 0x80 == 0);
    is_whole.then_some(text)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use proptest::prelude::*;

    use super::*;
    use crate::tls::tests::certificates;

    fn der(name: &str) -> Vec<u8> {
        certificates(&format!("{name}.pem")).remove(0).to_vec()
    }

    #[test]
    fn certificate_fields_are_parsed() {
        let der = der("server");
        let server = Certificate::parse(&der).unwrap();
        assert_eq!(server.version, 3);
        assert_eq!(server.subject.parts().count(), 2);
        let names = server.extensions.alternative_names.iter();
        let names: Vec<_> = names.map(|name| (name.tag, name.contents)).collect();
        let v6 = std::net::Ipv6Addr::LOCALHOST.octets();
        assert_eq!(
            names,
            [
                (DNS, &b"localhost"[..]),
                (ADDRESS, &[127, 0, 0, 1]),
                (ADDRESS, &v6)
            ]
        );
        assert_eq!(server.extensions.authority, None);
        assert_eq!(server.extensions.purposes.unwrap().len(), 2);
        assert_eq!(server.extensions.revocation_lists.len(), 1);
        let hundred_years = 36_500 * 86_400;
        assert_eq!(
            server.validity.end() - server.validity.start(),
            hundred_years
        );
    }

    #[test]
    fn object_identifiers() {
        for (identifier, text) in [
            (&[0x55, 4, 3][..], Some("2.5.4.3")),
            (
                &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 9, 1],
                Some("1.2.840.113549.1.9.1"),
            ),
            (&[0x88, 0x37, 3], Some("2.999.3")),
            (&[0], Some("0.0")),
            (&[], None),
            (&[0x55, 0x84], None),
            (&[0xff; 30], None),
        ] {
            assert_eq!(dotted(identifier).as_deref(), text, "{identifier:?}");
        }
    }

    proptest! {
        #[test]
        fn corrupt_certificate_does_not_panic(at: prop::sample::Index, byte: u8, cut: prop::sample::Index) {
            for name in ["server", "chains/in-team", "names"] {
                let mut der = der(name);
                let at = at.index(der.len());
                der[at] = byte;
                if let Some(changed) = Certificate::parse(&der) {
                    for attribute in changed.subject.parts().flatten() {
                        prop_assert!(dotted(attribute.kind).is_some());
                    }
                }
                prop_assert!(Certificate::parse(&der[..cut.index(der.len())]).is_none());
            }
        }
    }

    /// Java checks nsCertType only in the leaf, so a CA with a malformed value stays usable.
    #[test]
    fn malformed_netscape_cert_type_allows_no_purpose() {
        let kind = [0x60, 0x86, 0x48, 0x01, 0x86, 0xf8, 0x42, 1, 1];
        let mut found = Extensions::default();
        assert!(found.add(&kind, false, Reader::new(&[5, 0])).is_some());
        assert_eq!(found.netscape_purposes, Some(0));
    }
}
