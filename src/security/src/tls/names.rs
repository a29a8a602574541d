//! Names in certificates: the subject as text, and the hosts that a certificate is valid for.
//!
//! The text matches Java's `X500Principal.getName()` byte for byte, because ACLs contain subjects.
//! Hosts are matched as in `ZKHostnameVerifier`.

use std::net::IpAddr;

use super::PeerError;
use super::der::Element;
use super::x509::{self, Attribute, Certificate, GeneralName, Name};

/// The attributes that have a keyword in RFC 2253.
const KEYWORDS: [(&str, &str); 9] = [
    (COMMON_NAME, "CN"),
    ("2.5.4.6", "C"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("2.5.4.9", "STREET"),
    ("0.9.2342.19200300.100.1.25", "DC"),
    ("0.9.2342.19200300.100.1.1", "UID"),
];
const COMMON_NAME: &str = "2.5.4.3";

const UTF8: u8 = 12;
const PRINTABLE: u8 = 19;
const T61: u8 = 20;
const IA5: u8 = 22;
const GENERAL: u8 = 27;
const BMP: u8 = 30;

/// The certificate's subject in RFC 2253 form, with the most specific RDN first.
pub fn subject_of(certificate: &[u8]) -> Result<String, PeerError> {
    let parts = parse(certificate)?.subject.parts.into_iter().rev();
    let parts = parts.map(|part| Vec::from_iter(part.iter().map(format_attribute)).join("+"));
    Ok(Vec::from_iter(parts.skip_while(String::is_empty)).join(","))
}

fn parse(certificate: &[u8]) -> Result<Certificate<'_>, PeerError> {
    Certificate::parse(certificate).ok_or(PeerError::Malformed)
}

/// Formats one attribute of a name, as in `CN=alice`. The value is in hexadecimal if the attribute
/// has no keyword, or the value is not a string.
fn format_attribute(Attribute { kind, value }: &Attribute<'_>) -> String {
    let keyword = KEYWORDS.iter().find(|(known, _)| known == kind);
    let name = keyword.map_or(kind.as_str(), |(_, keyword)| keyword);
    let hex = value.whole.iter().map(|byte| format!("{byte:02x}"));
    match keyword.and_then(|_| string_of(value)) {
        Some(text) => format!("{name}={}", escaped(&text)),
        None => format!("{name}=#{}", String::from_iter(hex)),
    }
}

/// The text of an attribute's value. `None` if Java does not read the value as a string. Java 17
/// decodes every string type as UTF-8, even BMPString and T61String, and existing ACLs contain the
/// result.
fn string_of(value: &Element<'_>) -> Option<String> {
    let is_string = matches!(value.tag, UTF8 | PRINTABLE | T61 | IA5 | GENERAL | BMP);
    is_string.then(|| String::from_utf8_lossy(value.contents).into_owned())
}

/// Escapes an attribute's value for RFC 2253. Blanks are escaped only at the two ends.
fn escaped(value: &str) -> String {
    const BLANKS: [char; 2] = [' ', '\r'];
    let start = value.len() - value.trim_start_matches(BLANKS).len();
    let inner = start..value.trim_end_matches(BLANKS).len();
    let escape = |(at, c): (usize, char)| match c {
        '\0' => "\\00".to_owned(),
        _ if ",=+<>#;\"\\".contains(c) || !inner.contains(&at) => format!("\\{c}"),
        _ => c.to_string(),
    };
    value.char_indices().map(escape).collect()
}

/// Checks that a certificate is valid for a host: by the alternative names or, if there are none,
/// by the common name.
pub fn check_host(certificate: &[u8], host: &str) -> Result<(), PeerError> {
    let certificate = parse(certificate)?;
    let host = host.trim_start_matches('[').trim_end_matches(']');
    let names = certificate.extensions.alternative_names.iter();
    let names: Vec<&GeneralName<'_>> = names
        .filter(|name| matches!(name.tag, x509::DNS | x509::ADDRESS))
        .collect();

    if names.is_empty() {
        return match common_name(&certificate.subject) {
            Some(common) if matches(host, &common) => Ok(()),
            Some(name) => Err(PeerError::OtherCommonName {
                name,
                host: host.to_owned(),
            }),
            None => Err(PeerError::NoName {
                host: host.to_owned(),
            }),
        };
    }

    let address: Option<IpAddr> = host.parse().ok();
    let fits = names.iter().any(|name| match (name.tag, address) {
        (x509::ADDRESS, Some(IpAddr::V4(v4))) => v4.octets() == name.contents,
        (x509::ADDRESS, Some(IpAddr::V6(v6))) => v6.octets() == name.contents,
        (x509::DNS, None) => matches(host, &String::from_utf8_lossy(name.contents)),
        _ => false,
    });
    if fits {
        return Ok(());
    }

    Err(PeerError::OtherHost {
        names: names.into_iter().map(format_host).collect(),
        host: host.to_owned(),
    })
}

/// The most specific common name.
pub(super) fn common_name(subject: &Name<'_>) -> Option<String> {
    let all = subject.parts.iter().flatten();
    let common = all.filter(|one| one.kind == COMMON_NAME);
    common.filter_map(|one| string_of(&one.value)).next_back()
}

/// Formats a host name or an IP address for an error message.
fn format_host(name: &GeneralName<'_>) -> String {
    let bytes = name.contents;
    if name.tag == x509::DNS {
        return String::from_utf8_lossy(bytes).into_owned();
    }
    match (<[u8; 4]>::try_from(bytes), <[u8; 16]>::try_from(bytes)) {
        (Ok(v4), _) => IpAddr::from(v4).to_string(),
        (_, Ok(v6)) => IpAddr::from(v6).to_string(),
        _ => "an address of unknown length".to_owned(),
    }
}

/// Whether a host name matches a name in a certificate, ignoring case. A `*` matches only within
/// one label.
fn matches(host: &str, pattern: &str) -> bool {
    let host = host.to_lowercase();
    let pattern = pattern.to_lowercase();
    let Some((before, after)) = pattern.split_once('*') else {
        return host == pattern;
    };

    let rest = host.strip_prefix(before);
    let matched = rest.and_then(|rest| rest.strip_suffix(after));
    matched.is_some_and(|matched| !matched.contains('.'))
}
