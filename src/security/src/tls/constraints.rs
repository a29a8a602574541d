//! Applies name constraints to the common names that AWS-LC exempts: an IP address, or a host name
//! without a dot.
//!
//! Host name verification accepts both, and so do ACLs. Corresponds to a part of Java's
//! `NameConstraintsExtension`.

use std::net::IpAddr;

use super::aws_lc::X509;
use super::names;
use super::x509::{ADDRESS, Certificate, DNS, GeneralName};

/// Whether the intermediate CAs of a verified chain allow the leaf's common name. As in Java, the
/// common name is exempt if the leaf has an alternative name of the same type.
pub(crate) fn allow_common_name(chain: &[X509]) -> bool {
    let [leaf, intermediates @ .., _anchor] = chain else {
        return true;
    };
    let Some(leaf) = Certificate::parse(leaf.der()) else {
        return false;
    };
    let Some((tag, host)) = names::common_name(&leaf.subject).and_then(as_host) else {
        return true;
    };

    let has_type = |name: &&GeneralName<'_>| name.tag == tag;
    let mut alternatives = leaf.extensions.alternative_names.iter();
    if alternatives.any(|name| name.tag == tag) {
        return true;
    }

    let contains_host = |subtree: &GeneralName<'_>| contains(subtree, &host);
    intermediates.iter().all(|ca| {
        Certificate::parse(ca.der()).is_some_and(|Certificate { extensions, .. }| {
            let mut permitted = extensions.permitted.iter().filter(has_type).peekable();
            let mut excluded = extensions.excluded.iter().filter(has_type);
            let is_permitted = permitted.peek().is_none() || permitted.any(contains_host);
            is_permitted && !excluded.any(contains_host)
        })
    })
}

/// Converts a common name that is an IP address, or a host name without a dot, to the tag and the
/// contents of the equivalent alternative name. Returns `None` for any other common name.
fn as_host(common_name: String) -> Option<(u8, Vec<u8>)> {
    let is_label = common_name
        .bytes()
        .all(|b| b.is_ascii_alphanumeric() || b == b'-');
    match common_name.parse() {
        Ok(IpAddr::V4(v4)) => Some((ADDRESS, v4.octets().into())),
        Ok(IpAddr::V6(v6)) => Some((ADDRESS, v6.octets().into())),
        Err(_) => is_label.then(|| (DNS, common_name.into_bytes())),
    }
}

/// Whether a subtree of a name constraint contains a host from [`as_host`]. A subtree of addresses
/// is a network address followed by a mask.
fn contains(subtree: &GeneralName<'_>, host: &[u8]) -> bool {
    if subtree.tag == DNS {
        return subtree.contents.is_empty() || subtree.contents.eq_ignore_ascii_case(host);
    }

    let (network, mask) = subtree.contents.split_at(subtree.contents.len() / 2);
    let mut bytes = host.iter().zip(network).zip(mask);
    host.len() == network.len() && bytes.all(|((byte, network), mask)| (byte ^ network) & mask == 0)
}
