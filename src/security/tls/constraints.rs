//! Checks name constraints, by which a CA certificate limits the names in the certificates below it.
//!
//! Corresponds to Java's `NameConstraintsExtension`. The subject is checked too, because ACLs refer to subjects.

use std::net::IpAddr;

use super::names;
use super::x509::{
    ADDRESS, Certificate, DIRECTORY, DNS, GeneralName, MAIL, Name, NameConstraints, URI,
};

/// Whether the CA's constraints allow the certificate's subject and all its alternative names.
pub fn allow(authority: &Certificate<'_>, certificate: &Certificate<'_>) -> bool {
    let Some(constraints) = &authority.extensions.name_constraints else {
        return true;
    };
    let subject = certificate.subject.as_general();
    let has_subject = !certificate.subject.contents().is_empty();
    let mut names = certificate.extensions.alternative_names.iter();
    (!has_subject || is_allowed(&subject, constraints))
        && names.all(|name| is_allowed(name, constraints))
}

/// Whether the CA's constraints allow the certificate's common name. The common name is treated as a host if it looks
/// like one and the certificate has no alternative name of that type.
pub fn allow_common_name(authority: &Certificate<'_>, certificate: &Certificate<'_>) -> bool {
    let Some(constraints) = &authority.extensions.name_constraints else {
        return true;
    };
    let common = names::common_name(&certificate.subject)
        .unwrap_or_default()
        .to_lowercase();
    let is_of_host = |c: char| c.is_ascii_alphanumeric() || "-.*".contains(c);
    let (tag, bytes) = match common.parse() {
        Ok(IpAddr::V4(v4)) => (ADDRESS, v4.octets().to_vec()),
        Ok(IpAddr::V6(v6)) => (ADDRESS, v6.octets().to_vec()),
        Err(_) if !common.is_empty() && common.chars().all(is_of_host) => {
            (DNS, common.into_bytes())
        }
        Err(_) => return true,
    };
    let host = GeneralName {
        tag,
        contents: &bytes,
        whole: &bytes,
    };
    let mut names = certificate.extensions.alternative_names.iter();
    names.any(|name| name.tag == tag) || is_allowed(&host, constraints)
}

/// A name is compared only with subtrees of the same type.
fn is_allowed(name: &GeneralName<'_>, constraints: &NameConstraints<'_>) -> bool {
    let is_of_kind = |subtree: &&GeneralName<'_>| subtree.tag == name.tag;
    let mut permitted = constraints.permitted.iter().filter(is_of_kind).peekable();
    let mut excluded = constraints.excluded.iter().filter(is_of_kind);
    (permitted.peek().is_none() || permitted.any(|tree| is_within(name, tree) == Some(true)))
        && excluded.all(|tree| is_within(name, tree) == Some(false))
}

/// `None` if the two cannot be compared.
fn is_within(name: &GeneralName<'_>, subtree: &GeneralName<'_>) -> Option<bool> {
    let texts = || {
        let text = |name: &GeneralName<'_>| str::from_utf8(name.contents).ok().map(str::to_owned);
        Some((text(name)?, text(subtree)?))
    };
    match name.tag {
        DIRECTORY => {
            let (name, subtree) = (Name::of_general(name)?, Name::of_general(subtree)?);
            Some(names::begins_with(&name, &subtree))
        }
        DNS => {
            let (name, subtree) = texts()?;
            let domain = subtree.strip_prefix('.').unwrap_or(&subtree);
            let is_itself = !subtree.starts_with('.') && name.eq_ignore_ascii_case(domain);
            Some(domain.is_empty() || is_itself || is_below(&name, domain))
        }
        ADDRESS => {
            let (address, network) = (name.contents, subtree.contents);
            let (network, mask) = network.split_at_checked(network.len() / 2)?;
            if network.len() != mask.len() || !matches!(address.len(), 4 | 16) {
                return None;
            }
            let mut bytes = address.iter().zip(network).zip(mask);
            let agrees = bytes.all(|((byte, network), mask)| (byte ^ network) & mask == 0);
            Some(address.len() == network.len() && agrees)
        }
        MAIL => {
            let (address, subtree) = texts()?;
            let (_, host) = address.rsplit_once('@')?;
            Some(if subtree.contains('@') {
                address.eq_ignore_ascii_case(&subtree)
            } else {
                is_host_within(host, &subtree)
            })
        }
        URI => {
            let (uri, subtree) = texts()?;
            let (_, rest) = uri.split_once("://")?;
            let authority = rest.split(['/', '?', '#']).next()?;
            let host = authority
                .rsplit_once('@')
                .map_or(authority, |(_, host)| host);
            let host = host.split(':').next()?;
            Some(is_host_within(host, &subtree))
        }
        _ => None,
    }
}

/// Whether a host matches: a subtree is a single host, or all hosts of a domain if it begins with a dot.
fn is_host_within(host: &str, subtree: &str) -> bool {
    match subtree.strip_prefix('.') {
        Some(domain) => is_below(host, domain),
        None => host.eq_ignore_ascii_case(subtree),
    }
}

fn is_below(name: &str, domain: &str) -> bool {
    let Some(at) = name.len().checked_sub(domain.len()) else {
        return false;
    };
    // Compare bytes, because untrusted certificates may contain non-ASCII text.
    let (before, end) = name.as_bytes().split_at(at);
    before.ends_with(b".") && end.eq_ignore_ascii_case(domain.as_bytes())
}
