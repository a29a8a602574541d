//! The `ip` scheme: identities are addresses, and ACL entries are addresses with an optional prefix
//! length.
//!
//! Accepts exactly what Java's `IPAuthenticationProvider` accepts: numbers may have a sign and
//! leading zeros, but an IPv6 address with an embedded IPv4 address or a zone is rejected. The
//! crate `ipnet` would reject spellings that existing ACLs have.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

const GROUPS: usize = 8;

/// An address and prefix length from an ACL entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct Pattern {
    address: IpAddr,
    bits: u32,
}

impl Pattern {
    /// Parses `address[/bits]`.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let mut parts = text.splitn(2, '/');
        let address = parse(parts.next()?)?;
        let width = if address.is_ipv4() { 32 } else { 128 };
        let bits = parts.next().map_or(Some(width), decimal)?;
        (bits <= width).then_some(Pattern {
            address,
            bits: bits.into(),
        })
    }

    /// Whether every address of the family matches.
    pub(crate) fn matches_all(&self) -> bool {
        self.bits == 0
    }

    /// Whether `ip` is of the same family and has the same leading bits.
    pub(crate) fn matches(&self, ip: IpAddr) -> bool {
        match (self.address, ip) {
            (IpAddr::V4(mine), IpAddr::V4(other)) => {
                let mask = u32::MAX.checked_shl(32 - self.bits).unwrap_or(0);
                (mine.to_bits() ^ other.to_bits()) & mask == 0
            }
            (IpAddr::V6(mine), IpAddr::V6(other)) => {
                let mask = u128::MAX.checked_shl(128 - self.bits).unwrap_or(0);
                (mine.to_bits() ^ other.to_bits()) & mask == 0
            }
            _ => false,
        }
    }
}

pub(crate) fn parse(text: &str) -> Option<IpAddr> {
    if text.contains(':') {
        v6(text).map(IpAddr::V6)
    } else {
        v4(text).map(IpAddr::V4)
    }
}

/// Parses a number from 0 to 255. Java accepts anything that parses as an int, including +1, -0
/// and 007.
fn decimal(text: &str) -> Option<u8> {
    text.parse::<i32>().ok()?.try_into().ok()
}

fn v4(text: &str) -> Option<Ipv4Addr> {
    let mut parts = text.splitn(4, '.');
    let mut octet = || decimal(parts.next()?);
    Some(Ipv4Addr::new(octet()?, octet()?, octet()?, octet()?))
}

fn v6(text: &str) -> Option<Ipv6Addr> {
    let all = match text.split_once("::") {
        None => groups(text)?,
        Some((head, tail)) => {
            let head = groups(head)?;
            let tail = groups(tail)?;
            // `::` replaces at least one group.
            let zeros = 1 + (GROUPS - 1).checked_sub(head.len() + tail.len())?;
            [head, vec![0; zeros], tail].concat()
        }
    };
    <[u16; GROUPS]>::try_from(all).ok().map(Ipv6Addr::from)
}

/// Parses the colon-separated hexadecimal groups of an IPv6 address, on one side of any `::`.
fn groups(text: &str) -> Option<Vec<u16>> {
    if text.is_empty() {
        return Some(Vec::new());
    }
    // A sign counts as one of the four characters. A negative group is taken as two's complement.
    let group = |digits: &str| {
        let number = i32::from_str_radix(digits, 16).ok()?;
        (digits.len() <= 4).then_some(number as u16)
    };
    text.split(':').map(group).collect()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use base::java_text;
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn valid_patterns() {
        for text in [
            "127.0.0.1",
            "0.0.0.0/0",
            "10.0.0.0/8",
            "255.255.255.255/32",
            "1.2.3.4/+8",
            "01.002.+3.-0",
            "::",
            "::1",
            "1::",
            "1:2:3:4:5:6:7:8",
            "1:2:3:4:5:6:7::",
            "::2:3:4:5:6:7:8",
            "FE80::aBcD",
            "::/0",
            "2001:db8::/32",
            "::1/128",
            "0:0:0:0:0:0:0:1",
        ] {
            assert!(Pattern::parse(text).is_some(), "{text}");
        }
    }

    #[test]
    fn invalid_patterns() {
        for text in [
            "",
            "/",
            "localhost",
            "1",
            "1.2.3",
            "1.2.3.4.5",
            "1.2.3.256",
            "1.2.3.-1",
            "1..3.4",
            "1.2.3.4/",
            "1.2.3.4/33",
            "1.2.3.4/-1",
            "1.2.3.4/8/8",
            "1.2.3.4/x",
            " 1.2.3.4",
            "1.2.3.4 ",
            "1.2.3.4:80",
            ":",
            ":::",
            "1:2:3:4:5:6:7",
            "1:2:3:4:5:6:7:8:9",
            "1::2::3",
            "1:2:3:4:5:6:7:8::",
            ":1",
            "1:",
            "12345::",
            "g::",
            "::1/129",
            "::1/",
            "::ffff:1.2.3.4",
            "fe80::1%eth0",
            "[::1]",
            "::1 ",
        ] {
            assert_eq!(Pattern::parse(text), None, "{text}");
        }
    }

    #[test]
    fn matching() {
        for (pattern, ip, matches) in [
            ("127.0.0.1", "127.0.0.1", true),
            ("127.0.0.1", "127.0.0.2", false),
            ("10.1.2.3/8", "10.200.0.1", true),
            ("10.1.2.3/8", "11.1.2.3", false),
            ("10.1.2.128/25", "10.1.2.200", true),
            ("10.1.2.128/25", "10.1.2.127", false),
            ("0.0.0.0/0", "1.2.3.4", true),
            ("0.0.0.0/0", "::1", false),
            ("::/0", "::1", true),
            ("::/0", "1.2.3.4", false),
            ("::1", "0:0:0:0:0:0:0:1", true),
            ("2001:db8::/33", "2001:db8:7fff::1", true),
            ("2001:db8::/33", "2001:db8:8000::1", false),
        ] {
            let pattern = Pattern::parse(pattern).unwrap();
            assert_eq!(
                pattern.matches(parse(ip).unwrap()),
                matches,
                "{pattern:?} {ip}"
            );
        }
    }

    #[test]
    fn text_format_matches_java() {
        for (ip, text) in [
            ("127.0.0.1", "127.0.0.1"),
            ("::1", "0:0:0:0:0:0:0:1"),
            ("2001:DB8::00a0", "2001:db8:0:0:0:0:0:a0"),
        ] {
            assert_eq!(java_text::ip(ip.parse().unwrap()), text);
        }
        assert_eq!(
            java_text::ip("::ffff:10.0.0.1".parse().unwrap()),
            "10.0.0.1"
        );
    }

    proptest! {
        #[test]
        fn arbitrary_input_never_panics(text in any::<String>(), near in "[0-9a-f:./+-]{0,45}") {
            let _ = Pattern::parse(&text);
            let _ = Pattern::parse(&near);
        }

        #[test]
        fn java_text_round_trips(bits in any::<u128>(), mask in 0..=128u32) {
            let ip = IpAddr::V6(Ipv6Addr::from_bits(bits)).to_canonical();
            prop_assert_eq!(parse(&java_text::ip(ip)), Some(ip));
            let width = if ip.is_ipv4() { 32 } else { 128 };
            let pattern = Pattern::parse(&format!("{}/{}", java_text::ip(ip), mask.min(width))).unwrap();
            prop_assert!(pattern.matches(ip));
        }
    }
}
