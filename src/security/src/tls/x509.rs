//! Reads the names, dates, key and purposes of a certificate (RFC 5280). Validates nothing: that is
//! done in `aws_lc`. Corresponds to Java's `X509CertImpl`, and is as lenient: the crates
//! `x509-cert` and `x509-parser` each reject certificates that Java accepts. A test has examples.

use std::ops::RangeInclusive;

use base::timestamp;

use super::der::{
    BIT_STRING, BOOLEAN, Element, INTEGER, OBJECT_IDENTIFIER, OCTET_STRING, Reader, SEQUENCE, SET,
    field, only, plain_field,
};

const UTC_TIME: u8 = 0x17;
const GENERALIZED_TIME: u8 = 0x18;

/// The fields of a certificate that this crate uses. Borrows from the encoded certificate.
#[derive(Clone, Debug)]
pub(crate) struct Certificate<'a> {
    pub subject: Name<'a>,
    /// The issuer's name, in DER.
    pub issuer: &'a [u8],
    /// The validity period, in Unix seconds.
    pub validity: RangeInclusive<i64>,
    /// The public key, as an encoded SubjectPublicKeyInfo.
    pub key: &'a [u8],
    pub extensions: Extensions<'a>,
}

/// The fields that only version 3 has.
#[derive(Clone, Debug, Default)]
pub(crate) struct Extensions<'a> {
    /// Whether there is a key usage without digitalSignature.
    pub forbids_signing: bool,
    /// Extended key usage OIDs. `None` allows all purposes.
    pub purposes: Option<Vec<&'a [u8]>>,
    /// The legacy nsCertType bits. `None` allows all purposes.
    pub netscape_purposes: Option<u8>,
    pub alternative_names: Vec<GeneralName<'a>>,
    /// The subtrees of the name constraints.
    pub permitted: Vec<GeneralName<'a>>,
    pub excluded: Vec<GeneralName<'a>>,
    /// URLs of the CRL distribution points.
    pub crl_urls: Vec<&'a str>,
}

/// An alternative name, or the base of a name constraint. The tag gives the type of name, such as
/// [`DNS`] or [`ADDRESS`].
pub(crate) type GeneralName<'a> = Element<'a>;

pub(crate) const DNS: u8 = plain_field(2);
const URI: u8 = plain_field(6);
pub(crate) const ADDRESS: u8 = plain_field(7);

/// A distinguished name.
#[derive(Clone, Debug)]
pub(crate) struct Name<'a> {
    pub der: &'a [u8],
    /// The RDNs, the most general first. Each has one or more attributes.
    pub parts: Vec<Vec<Attribute<'a>>>,
}

/// One attribute of a distinguished name, such as `CN=alice`.
#[derive(Clone, Debug)]
pub(crate) struct Attribute<'a> {
    /// An object identifier, in dotted notation.
    pub kind: String,
    pub value: Element<'a>,
}

impl<'a> Certificate<'a> {
    pub(crate) fn parse(der: &'a [u8]) -> Option<Certificate<'a>> {
        let mut inner = Reader::new(only(der, SEQUENCE)?.contents).enter(SEQUENCE)?;
        let _version = inner.enter_if(field(0))?;
        let _serial = inner.take(INTEGER)?;
        let _algorithm = inner.take(SEQUENCE)?;

        let issuer = inner.take(SEQUENCE)?.whole;
        let mut validity = inner.enter(SEQUENCE)?;
        let validity = time(validity.any()?)?..=time(validity.any()?)?;
        let subject = name_of(inner.take(SEQUENCE)?)?;
        let key = inner.take(SEQUENCE)?.whole;

        let extensions = match inner.all()?.iter().find(|rest| rest.tag == field(3)) {
            Some(list) => Extensions::parse(Reader::new(list.contents).enter(SEQUENCE)?)?,
            None => Extensions::default(),
        };

        Some(Certificate {
            subject,
            issuer,
            validity,
            key,
            extensions,
        })
    }
}

/// Converts a UTCTime or a GeneralizedTime to Unix seconds.
fn time(element: Element<'_>) -> Option<i64> {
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
        for extension in list.all()? {
            let mut extension = Reader::new(extension.contents);
            let kind = extension.take(OBJECT_IDENTIFIER)?.contents;
            let _critical = extension.enter_if(BOOLEAN)?;
            found.add(kind, extension.enter(OCTET_STRING)?)?;
        }
        Some(found)
    }

    /// Records the extension with the OID `kind`, or ignores an unknown one. Returns `None` if the
    /// value is malformed.
    fn add(&mut self, kind: &[u8], mut value: Reader<'a>) -> Option<()> {
        match kind {
            [0x55, 0x1d, 15] => {
                // The first byte is the number of unused trailing bits. Bit 0 is the most
                // significant bit of the next byte.
                let bits = value.take(BIT_STRING)?.contents;
                self.forbids_signing = bits.get(1).is_none_or(|bits| bits & 0x80 == 0);
            }
            [0x55, 0x1d, 17] => self.alternative_names = value.enter(SEQUENCE)?.all()?,
            [0x55, 0x1d, 30] => {
                let mut constraints = value.enter(SEQUENCE)?;
                self.permitted = subtrees(constraints.enter_if(field(0))?)?;
                self.excluded = subtrees(constraints.enter_if(field(1))?)?;
            }
            [0x55, 0x1d, 31] => self.crl_urls = distribution_point_urls(value.enter(SEQUENCE)?)?,
            [0x55, 0x1d, 37] => {
                let purposes = value.enter(SEQUENCE)?.all()?;
                self.purposes = Some(purposes.iter().map(|purpose| purpose.contents).collect());
            }
            [0x60, 0x86, 0x48, 0x01, 0x86, 0xf8, 0x42, 1, 1] => {
                let bits = value.take(BIT_STRING).and_then(|bits| bits.contents.get(1));
                self.netscape_purposes = Some(bits.copied().unwrap_or(0));
            }
            _ => {}
        }
        Some(())
    }
}

/// The base name of each subtree.
fn subtrees(list: Option<Reader<'_>>) -> Option<Vec<GeneralName<'_>>> {
    let all = list.map_or(Some(Vec::new()), Reader::all)?;
    all.iter()
        .map(|subtree| Reader::new(subtree.contents).any())
        .collect()
}

/// The URLs among the distribution points.
fn distribution_point_urls(points: Reader<'_>) -> Option<Vec<&str>> {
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

fn name_of(sequence: Element<'_>) -> Option<Name<'_>> {
    let der = sequence.whole;
    let mut rest = Reader::new(sequence.contents);
    let mut parts = Vec::new();
    while !rest.is_empty() {
        let attributes = rest.enter(SET)?.all()?.into_iter().map(attribute_of);
        parts.push(attributes.collect::<Option<_>>()?);
    }
    Some(Name { der, parts })
}

fn attribute_of(element: Element<'_>) -> Option<Attribute<'_>> {
    let mut attribute = Reader::new(only(element.whole, SEQUENCE)?.contents);
    let kind = dotted(attribute.take(OBJECT_IDENTIFIER)?.contents)?;
    let value = attribute.any()?;
    attribute.is_empty().then_some(Attribute { kind, value })
}

/// Formats an OID in dotted notation.
fn dotted(identifier: &[u8]) -> Option<String> {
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
    use crate::tls::names::subject_of;
    use crate::tls::tests::{certificates, written};

    fn der(name: &str) -> Vec<u8> {
        certificates(&format!("{name}.pem")).remove(0).to_vec()
    }

    #[test]
    fn certificate_fields_are_parsed() {
        let der = der("server");
        let server = Certificate::parse(&der).unwrap();
        assert_eq!(server.subject.parts.len(), 2);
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
        assert_eq!(server.extensions.purposes.unwrap().len(), 2);
        assert_eq!(server.extensions.crl_urls.len(), 1);
        let hundred_years = 36_500 * 86_400;
        assert_eq!(
            server.validity.end() - server.validity.start(),
            hundred_years
        );
    }

    /// An unsigned certificate with the given start of its validity, RDN and extension.
    fn unusual(not_before: &[u8], rdn: &[&[u8]], extension: &[&[u8]]) -> Vec<u8> {
        let empty = written(SEQUENCE, &[]);
        let validity = [
            written(UTC_TIME, &[not_before]),
            written(GENERALIZED_TIME, &[b"99991231235959Z"]),
        ];
        let extensions = written(SEQUENCE, &[&written(SEQUENCE, extension)]);
        let fields = [
            written(field(0), &[&[INTEGER, 1, 2]]),
            // A serial number with a leading zero.
            written(INTEGER, &[&[0, 1]]),
            empty.clone(),
            empty.clone(),
            written(SEQUENCE, &[&validity.concat()]),
            written(SEQUENCE, &[&written(SET, rdn)]),
            empty,
            written(field(3), &[&extensions]),
        ];
        written(SEQUENCE, &[&written(SEQUENCE, &[&fields.concat()])])
    }

    /// Java 17 accepts each of these oddities, and prints these subjects. `x509-cert` 0.3 rejects
    /// the date, the serial number, the UniversalString and the BOOLEAN, and sorts the RDN.
    /// `x509-parser` 0.18 rejects the key usage.
    #[test]
    fn oddities_that_java_accepts_are_parsed() {
        let attribute = |kind, tag, value: &[u8]| {
            let kind = [OBJECT_IDENTIFIER, 3, 0x55, 4, kind];
            written(SEQUENCE, &[&kind, &written(tag, &[value])])
        };
        let key_usage: [&[u8]; 3] = [
            &[OBJECT_IDENTIFIER, 3, 0x55, 0x1d, 15],
            // True, but not as 0xff.
            &[BOOLEAN, 1, 1],
            // One of the seven unused bits is set.
            &[OCTET_STRING, 4, BIT_STRING, 2, 7, 0xa0],
        ];
        let universal = attribute(3, 28, b"\0\0\0a");
        let der = unusual(b"691231235959Z", &[&universal], &key_usage);
        let certificate = Certificate::parse(&der).unwrap();
        assert_eq!(*certificate.validity.start(), -1);
        assert!(!certificate.extensions.forbids_signing);
        assert_eq!(subject_of(&der).unwrap(), "CN=#1c0400000061");

        let unsorted = [attribute(10, 12, b"zz"), attribute(3, 12, b"a")].concat();
        let der = unusual(b"200101000000Z", &[&unsorted], &key_usage);
        assert_eq!(subject_of(&der).unwrap(), "O=zz+CN=a");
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
                    for attribute in changed.subject.parts.iter().flatten() {
                        prop_assert!(!attribute.kind.is_empty());
                    }
                }
                prop_assert!(Certificate::parse(&der[..cut.index(der.len())]).is_none());
            }
        }
    }
}
